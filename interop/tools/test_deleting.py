"""What the commands show before they delete, on a terminal and in a script, and docs/how-to/delete-and-offboard.md."""

import contextlib
import json
import os
import pty
import random
import re
import subprocess
import time
from functools import partial

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

from harness.cluster import Cluster
from harness.environment import VLTAVA, Kind
from harness.metadata import await_metadata
from harness.node import Node
from harness.pages import steps
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, wait_for

HOUR_MS = 3_600_000
QUESTION = "[y/N]"


class Site:
    """A cluster whose plain listener has a super user, with a second listener for SCRAM."""

    def __init__(self, folder, kind, nodes):
        self.folder, self.kind = folder, kind
        self.nodes = [Node(f"deleting-{kind.name.lower()}-{number}", folder, number, kind) for number in range(nodes)]
        self.cluster = Cluster("deleting", folder, self.nodes)
        self.address = self.cluster.bootstrap
        self.scram = []
        for node in self.nodes:
            self.scram.append(reserve_address())
            node.listeners = partial(list, [*node.listeners(), f"SASL_PLAINTEXT://{self.scram[-1]}"])
        self.cluster.format({
            "auto.create.topics.enable": "false", "offsets.topic.num.partitions": 1, "log.retention.ms": -1,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512", "super.users": "User:ANONYMOUS",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config":
                "org.apache.kafka.common.security.scram.ScramLoginModule required;"})
        self.environment = {**os.environ, "VLTAVA_BROKERS": self.address, "VLTAVA_CONFIG_DIR": str(folder),
                            "NO_COLOR": "1", "PASSWORD": "secret"}

    def script(self, line, code=0):
        done = subprocess.run([VLTAVA, *line.split()], env=self.environment, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        assert done.returncode == code, done
        await_metadata(self.nodes)
        return done.stdout + done.stderr

    def terminal(self, line, reply, code=0):
        """What a terminal shows of a command. The reply is typed ahead."""
        screen, device = pty.openpty()
        os.write(screen, f"{reply}\n".encode())
        shown = b""
        with subprocess.Popen([VLTAVA, *line.split()], env=self.environment, stdin=device, stdout=device,
                              stderr=device) as process:
            os.close(device)
            # Linux reports the end of the output as an error.
            with contextlib.suppress(OSError):
                while chunk := os.read(screen, 4096):
                    shown += chunk
        os.close(screen)
        assert process.returncode == code, shown
        await_metadata(self.nodes)
        return shown.decode()

    def topics(self):
        return {topic["name"] for topic in json.loads(self.script("topics list --json"))["topics"]}

    def login(self, user):
        return {"bootstrap.servers": ",".join(self.scram), "security.protocol": "SASL_PLAINTEXT", "log_level": 0,
                "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": "secret"}

    def add_team(self, user):
        self.script(f"users set {user} --password-env PASSWORD")
        self.script(f"topics create {user}.events --partitions {len(self.nodes)}")
        self.script(f"acls add --principal User:{user} --operation all --topic {user}. --group {user}. --prefixed")


@pytest.fixture(scope="module")
def vltava(module_folder):
    site = Site(module_folder, Kind.VLTAVA, 3)
    with site.cluster:
        yield site


@pytest.fixture(scope="module")
def kafka(module_folder):
    site = Site(module_folder, Kind.KAFKA, 1)
    with site.cluster:
        yield site


@pytest.fixture(params=["vltava", "kafka"])
def site(request):
    return request.getfixturevalue(request.param)


def write_everywhere(producer, topic, partitions):
    """Returns the errors of one record for each partition."""
    errors = []
    for partition in range(partitions):
        producer.produce(topic, b"x", partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_SECONDS) == 0
    return [error for error in errors if error]


def test_a_terminal_shows_the_users_of_a_topic_and_a_script_deletes_it(site):
    site.script("topics create used other")
    producer = Producer({"bootstrap.servers": site.address, "client.id": "shop\x1b[2J"})
    assert not write_everywhere(producer, "used", 1)
    with contextlib.closing(Consumer({"bootstrap.servers": site.address, "group.id": "billing",
                                      "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["used"])
        wait_for("a record", lambda: consumer.poll(0.1))

        clients = "broker 0 runs Apache Kafka" if site.kind is Kind.KAFKA else "of User:ANONYMOUS at 127.0.0.1 wrote"
        for reply in ["n", "", "yesterday"]:
            shown = wait_for("the clients", partial(site.terminal, "topics delete used other", reply, 1),
                             until=lambda it: clients in it)
            assert "used is in use" in shown and "group 'billing' reads it with 1 member" in shown, shown
            assert "\x1b[2J" not in shown and "nothing was deleted" in shown, shown
        assert "used: would be deleted, and is in use" in site.terminal("topics delete ^use", "")
        assert site.script("topics delete ^use").startswith("used: would be deleted\nnothing")
        shown = site.terminal("topics delete-records --all used", "n", 1)
        assert "group 'billing' reads it" in shown and "Delete all records in 1 partition of used?" in shown, shown
        assert {"used", "other"} <= site.topics()
        assert site.script("topics delete used") == "used: deleted\n"

    # Apache Kafka cannot tell that nobody writes.
    assert (QUESTION in site.terminal("topics delete other", "Y")) == (site.kind is Kind.KAFKA)
    assert QUESTION not in site.terminal("topics delete other", "n", 1)
    assert not {"used", "other"} & site.topics()


def test_the_preview_of_a_retention_counts_the_generated_records(site):
    generator = random.Random(83)
    site.script("topics create aged --partitions 3")
    ages = [sorted((generator.randrange(100) for _ in range(generator.randrange(20, 60))), reverse=True)
            for _ in range(3)]
    producer = Producer({"bootstrap.servers": site.address})
    now_ms = time.time_ns() // 1_000_000
    for partition, hours in enumerate(ages):
        for age in hours:
            producer.produce("aged", b"x" * 1024, partition=partition, timestamp=now_ms - age * HOUR_MS - HOUR_MS // 2)
    assert producer.flush(TIMEOUT_SECONDS) == 0
    committed = [generator.randrange(10), generator.randrange(10), 0]
    for partition in range(2):
        site.script(f"groups reset-offsets late --topic aged:{partition} --to-offset {committed[partition]} --execute")
    site.script("groups reset-offsets done --topic aged --to-latest --execute")

    total = sum(map(len, ages))
    for hours in generator.sample(range(5, 50), 3):
        gone = [sum(age >= hours for age in of_partition) for of_partition in ages]
        unread = sum(max(count - offset, 0) for count, offset in zip(gone, committed, strict=True))
        shown = site.terminal(f"configs alter --topic aged --set retention.ms={hours}h", "n", 1)
        assert f"about {sum(gone)} of {total} records" in shown and f"'late' has not read {unread} of" in shown, shown
        assert "'done'" not in shown
        assert sum(gone) <= float(re.search(r"([\d.]+) KiB per replica", shown)[1]) <= sum(gone) * 1.1

    shown = site.terminal("configs alter --topic aged --set retention.bytes=10900 --validate-only", "n")
    assert re.search(f"about ({total - 30}|{total - 27}) of", shown) and QUESTION not in shown, shown
    assert "aged gets a lower" in site.terminal("configs alter --broker-defaults --set log.retention.ms=9h", "n", 1)
    assert "retention" not in site.script("configs describe --topic aged")

    assert QUESTION not in site.terminal("configs alter --topic aged --set retention.ms=200h", "n")
    assert QUESTION in site.terminal("configs alter --topic aged --set retention.ms=60h", "yes")
    assert QUESTION not in site.terminal("configs alter --topic aged --set retention.ms=50h --yes", "n")
    assert site.script("configs alter --topic aged --set retention.ms=1h") == "topic aged: changed\n"


def test_acls_are_removed_by_principal_after_a_preview(site):
    site.add_team("fraud")
    site.script("acls add --principal User:fraud --principal User:shop --operation read --topic shared")

    def count(user):
        return len(json.loads(site.script(f"acls list --principal User:{user} --json"))["acls"])

    for name in ["fraud.", "fraud.events"]:
        assert "add --prefixed" in site.script(f"acls remove --principal User:fraud --topic {name}")
    assert "add --execute to remove 3 ACLs" in site.script("acls remove --principal User:fraud")
    site.script("acls remove --execute", 2)
    assert count("fraud") == 3
    site.script("acls remove --principal User:fraud --execute")
    assert [count("fraud"), count("shop")] == [0, 1]


def test_apache_kafka_cannot_close_connections(kafka):
    kafka.add_team("ads")
    said = kafka.script("users delete ads --disconnect", 1)
    assert "user ads: deleted" in said and "broker 0 runs Apache Kafka, which cannot close them" in said


def test_a_deleted_user_gets_a_list_of_what_it_leaves_behind(vltava):
    vltava.add_team("ops")
    vltava.script("quotas alter --user ops --set producer_byte_rate=1024")
    vltava.script("groups reset-offsets ops.reader --topic ops.events --to-earliest --execute")
    said = vltava.script("users delete ops")
    for line in ["ACLs on: group ops.*, topic ops.*", "quotas: producer_byte_rate=1024", "topics: ops.events",
                 "groups: ops.reader"]:
        assert line in said, said


def test_top_sorts_by_a_key_and_ends_with_q(vltava):
    vltava.script("topics create top-large top-many")
    producer = Producer({"bootstrap.servers": vltava.address})
    screen, device = pty.openpty()
    os.set_blocking(screen, False)
    shown = bytearray()

    def has_screen(order, first, second):
        for topic, value in [("top-large", b"x" * 100_000), *[("top-many", b"x")] * 50]:
            producer.produce(topic, value)
        assert producer.flush(TIMEOUT_SECONDS) == 0
        with contextlib.suppress(BlockingIOError):
            shown.extend(os.read(screen, 1 << 16))
        screens = shown.decode(errors="replace").split("\x1b[2J")
        # The list of partitions comes first, and names the topics too.
        lists = [re.split(r"TOPIC\s+IN/S", text)[-1] for text in screens if f"sorted by {order};" in text]
        rows = [re.findall(r"(?m)^top-\w+", text) for text in lists]
        return [first, second] in rows

    with subprocess.Popen([VLTAVA, "top", "--rows", "20"], env=vltava.environment, stdin=device, stdout=device,
                          stderr=device) as process:
        try:
            wait_for("the order by traffic", lambda: has_screen("traffic", "top-large", "top-many"))
            os.write(screen, b"r")
            wait_for("the order by records", lambda: has_screen("records", "top-many", "top-large"))
            os.write(screen, b"q")
            assert process.wait(TIMEOUT_SECONDS) == 0
        finally:
            process.kill()
            os.close(screen)
            os.close(device)


def test_a_deletion_stops_the_user_and_only_that_user(vltava):
    producers = {}
    for user in ["bi", "bi2"]:
        vltava.add_team(user)
        producers[user] = Producer(vltava.login(user))
        assert not write_everywhere(producers[user], f"{user}.events", 3)
    assert "the user leaves behind" in vltava.script("users delete bi")
    assert not write_everywhere(producers["bi2"], "bi2.events", 3)
    assert "all connections are closed" in vltava.script("users delete bi2 --disconnect")
    for partition in range(3):
        producers["bi"].produce("bi.events", b"x", partition=partition)
    assert producers["bi"].flush(1) == 3
    producers["bi"].purge()
    assert "RESOURCE_NOT_FOUND" in vltava.script("users delete bi --disconnect", 1)
    assert '"leftovers"' in vltava.script("users delete bi --json", 1)


def test_the_guide_offboards_a_team_and_protects_a_topic(vltava):
    vltava.add_team("risk")
    vltava.script("topics create orders riskless")
    for step in steps("how-to/delete-and-offboard.md"):
        said = "".join(vltava.script(line.removeprefix("vltava ").replace("'", ""))
                       for line in step.commands.splitlines())
        assert all(line.rstrip("…") in said for line in step.output.splitlines()), said
    assert vltava.topics() & {"risk.events", "riskless"} == {"riskless"}
    assert "no ACLs" in vltava.script("acls list --principal User:risk")

    with pytest.raises(KafkaException) as rejected:
        vltava.cluster.admin.delete_topics(["orders"])["orders"].result(TIMEOUT_SECONDS)
    assert rejected.value.args[0].code() == KafkaError.POLICY_VIOLATION
    vltava.script(re.search("`vltava (.*?)`", vltava.terminal("topics delete orders", "n", 1))[1])
    assert vltava.script("topics delete orders") == "orders: deleted\n"


def test_a_terminal_asks_before_apply_executes_a_marked_step(vltava):
    def apply(retention_ms, reply, code=0, flag=""):
        document = {"apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaTopic", "metadata": {"name": "applied"},
                    "spec": {"config": {"retention.ms": retention_ms}}}
        (vltava.folder / "applied.json").write_text(json.dumps(document))
        return vltava.terminal(f"apply -f {vltava.folder}/applied.json {flag}", reply, code)

    assert QUESTION not in apply(3 * HOUR_MS, "n")
    assert "nothing was changed" in apply(2 * HOUR_MS, "n", code=1)
    assert f"{3 * HOUR_MS} -> {2 * HOUR_MS}" in apply(2 * HOUR_MS, "y")
    assert QUESTION not in apply(HOUR_MS, "n", flag="--yes")
    vltava.script("topics delete applied")
