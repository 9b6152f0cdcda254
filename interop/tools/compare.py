"""Runs Apache Kafka's own tools and Vltava's with the same arguments against the same broker, and compares what they print.

Standard output must be the same line for line, and so must be the exit code. What is about the moment or about chance is
replaced on both sides. Where a tool changes something, each side gets a topic or a group of its own, with names of one length.
"""

import contextlib
import os
import re
import secrets
import shutil
import subprocess
import time
from difflib import unified_diff
from pathlib import Path

from harness.checks import Checks
from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.kafka_tools import KafkaTools
from harness.node import Node, voters
from harness.ports import reserve_address, reserve_ports
from harness.waiting import TIMEOUT_SECONDS, becomes_true, outlasting
from tools.by_hand import write_by_hand

# What an error means is said in words of our own where the broker gives none.
WORDS = [r"(?<=Exception): .*"]
RUN = secrets.token_hex(4)

PARTITION_OF_LOG_DIR = r'\{"partition":[^{}]*\}'
CLASSES = {
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-dump-log": "org.apache.kafka.tools.DumpLogSegments",
    "kafka-groups": "org.apache.kafka.tools.GroupsCommand",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-delegation-tokens": "org.apache.kafka.tools.DelegationTokenCommand",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "kafka-reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "kafka-features": "org.apache.kafka.tools.FeatureCommand",
    "kafka-cluster": "org.apache.kafka.tools.ClusterTool",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "connect-internal-topics": "org.apache.kafka.tools.ConnectInternalTopics",
    "kafka-storage": "kafka.tools.StorageTool",
    "kafka-server-start": "kafka.Kafka",
    "kafka-producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "kafka-consumer-perf-test": "org.apache.kafka.tools.ConsumerPerformance",
    "kafka-transactions": "org.apache.kafka.tools.TransactionsCommand",
    "kafka-client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
    "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "kafka-console-share-consumer": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "kafka-share-consumer-perf-test": "org.apache.kafka.tools.ShareConsumerPerformance",
}


def in_order(pattern, line):
    found = iter(sorted(re.findall(pattern, line)))
    return re.sub(pattern, lambda _: next(found), line)


class Comparison:
    """Each comparison is one of the `checks`. As a context manager, it ends its JVM on exit."""

    def __init__(self, servers: str, folder: Path, checks: Checks) -> None:
        self.servers = servers
        self.folder = folder
        self.checks = checks
        self.java = KafkaTools(folder)

    def __enter__(self) -> "Comparison":
        return self

    def __exit__(self, *_: object) -> None:
        self.java.close()

    def write(self, name, text):
        Path(self.folder, name).write_text(text)

    def ours(self, tool, words, text=None):
        done = subprocess.run([VLTAVA, tool, *words], cwd=self.folder, input=text, capture_output=True, text=True,
                              timeout=TIMEOUT_SECONDS)
        return done.returncode, done.stdout, done.stderr

    def theirs(self, tool, words, text=None):
        words = [*words, "<", text] if text is not None else list(words)
        return self.java.run(CLASSES[tool], *words)

    def same(self, tool, *words, servers=True, hide=(), code=True, text=None, sort=False, first=None,
             unordered=None, live=False):
        """Both sides print the same: all lines, or the first ones; in order, or sorted. `hide` are patterns that are replaced;
        what `unordered` matches may stand in any order within its line; `{own}` in a word is a name for each side.
        A `live` step reads what changes by itself: the whole broker, where the sessions and transactions of earlier suites
        still expire, or the files of a log that the broker may close."""
        where = ["--bootstrap-server", self.servers] if servers else []

        def result(side, run):
            named = [*where, *(word.replace("{own}", f"{side}-{RUN}") for word in words)]
            # Tools with sub-commands want the server in front or behind; in front is right for all but one.
            if tool == "kafka-cluster":
                named = [*named[2:], *named[:2]] if servers else named
            status, out, err = run(tool, named, text)
            if any("{own}" in word for word in words):
                out = out.replace(f"{side}-{RUN}", "OWN")
            for pattern in hide:
                out = re.sub(pattern, "HIDDEN", out)
            if unordered:
                out = "\n".join(in_order(unordered, line) for line in out.splitlines())
            lines = out.splitlines()[:first]
            return sorted(lines) if sort else lines, status, err

        before, own = result("a", self.theirs), result("b", self.ours)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        # A difference counts unless the output of Kafka's own tool has changed meanwhile.
        while live and before[0] != own[0] and time.monotonic() < deadline and (after := result("a", self.theirs))[0] != before[0]:
            before, own = after, result("b", self.ours)
        (theirs, their_code, their_err), (ours, our_code, our_err) = before, own
        report = [f"exit codes {their_code} and {our_code}", *unified_diff(theirs, ours, "Apache Kafka", "Vltava", lineterm="", n=1),
                  *(f"! {line}" for line in [*their_err.splitlines()[:3], "--", *our_err.splitlines()[:5]])]
        is_same = theirs == ours and (not code or their_code == our_code)
        self.checks.verify(" ".join([tool, *words]), is_same, "\n    ".join(report))

    def holds(self, what, outcome):
        """Something that Kafka's tools do as shell scripts, which are no part of its packages."""
        self.checks.verify(what, outcome)

    def prepare(self, *words):
        self.java.output(words[0], self.servers, *words[1:])


def topics(it):
    it.same("kafka-topics", "--create", "--topic", "topic-{own}", "--partitions", "3", "--config", "segment.ms=86400000",
            "--config", "cleanup.policy=compact")
    it.same("kafka-topics", "--create", "--topic", "with.dot-{own}", "--partitions", "1")
    it.same("kafka-topics", "--create", "--topic", "topic-{own}")
    it.same("kafka-topics", "--create", "--topic", "topic-{own}", "--if-not-exists")
    it.same("kafka-topics", "--describe", "--topic", "topic-{own}", hide=[r"TopicId: \S+"])
    it.same("kafka-topics", "--alter", "--topic", "topic-{own}", "--partitions", "5")
    it.same("kafka-topics", "--alter", "--topic", "topic-{own}", "--partitions", "1")
    it.same("kafka-topics", "--list")
    it.same("kafka-topics", "--list", "--exclude-internal", "--topic", "topic.*")
    it.same("kafka-topics", "--describe")
    it.same("kafka-topics", "--describe", "--under-replicated-partitions")
    it.same("kafka-topics", "--describe", "--unavailable-partitions")
    it.same("kafka-topics", "--describe", "--at-min-isr-partitions")
    it.same("kafka-topics", "--describe", "--topics-with-overrides")
    it.same("kafka-topics", "--describe", "--topic", "absent")
    it.same("kafka-topics", "--describe", "--topic", "absent", "--if-exists")
    it.same("kafka-topics", "--list", "--describe")
    it.same("kafka-topics", "--delete", "--topic", "with.dot-{own}")
    it.same("kafka-topics", "--delete", "--topic", "absent-{own}")


def configs(it):
    it.same("kafka-configs", "--describe", "--entity-type", "topics", "--entity-name", "topic-{own}")
    it.same("kafka-configs", "--describe", "--topic", "topic-{own}", "--all")
    it.same("kafka-configs", "--alter", "--topic", "topic-{own}", "--add-config", "retention.ms=100,cleanup.policy=[compact,delete]")
    it.same("kafka-configs", "--alter", "--topic", "topic-{own}", "--delete-config", "retention.ms")
    it.same("kafka-configs", "--alter", "--topic", "topic-{own}", "--add-config", "nonsense=1", hide=[r"(?s).+"])
    it.same("kafka-configs", "--describe", "--topic", "topic-{own}")
    it.same("kafka-configs", "--describe", "--topic", "absent")
    it.same("kafka-configs", "--describe", "--entity-type", "topics")
    it.same("kafka-configs", "--describe", "--entity-type", "brokers")
    it.same("kafka-configs", "--describe", "--broker-defaults")
    it.same("kafka-configs", "--alter", "--broker-defaults", "--add-config", "log.cleaner.threads=2")
    it.same("kafka-configs", "--alter", "--broker-defaults", "--delete-config", "log.cleaner.threads")
    it.same("kafka-configs", "--describe", "--entity-type", "nonsense")


def quotas(it):
    limits = "producer_byte_rate=1048576,request_percentage=12.5,controller_mutation_rate=20000000"
    whom = (["--entity-type", "users", "--entity-name", "user-{own}"], ["--user-defaults"], ["--client", "client-{own}"],
            ["--entity-type", "clients", "--entity-name", "client-{own}", "--entity-type", "users", "--entity-default"])
    # Lists stand in the order in which the broker gives them.
    any_order = {"unordered": r"[\w-]+=(?:iterations=)?[\d.E]+", "sort": True}
    for owner in whom:
        it.same("kafka-configs", "--alter", *owner, "--add-config", limits)
        it.same("kafka-configs", "--describe", *owner, **any_order)
    it.same("kafka-configs", "--alter", "--ip", "10.0.0.1", "--add-config", "connection_creation_rate=5")
    it.same("kafka-configs", "--alter", "--ip", "10.0.0.1", "--add-config", "producer_byte_rate=5")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--delete-config", "consumer_byte_rate")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--add-config", "producer_byte_rate=much")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--add-config", "nonsense=1")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--add-config", "SCRAM-SHA-256=[iterations=8192,password=secret]")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--add-config", "SCRAM-SHA-512=[password=secret]")
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--add-config", "SCRAM-SHA-256=[iterations=100,password=secret]")
    it.same("kafka-configs", "--alter", "--user-defaults", "--add-config", "SCRAM-SHA-256=[password=secret]")
    it.same("kafka-configs", "--describe", "--user", "user-{own}", **any_order)
    it.same("kafka-configs", "--alter", "--user", "user-{own}", "--delete-config", "SCRAM-SHA-256")
    for kinds in (["users"], ["clients"], ["ips"], ["users", "clients"]):
        it.same("kafka-configs", "--describe", *(word for kind in kinds for word in ("--entity-type", kind)), **any_order)
    every = "producer_byte_rate,request_percentage,controller_mutation_rate"
    for owner in (whom[0], whom[2], whom[3]):
        it.same("kafka-configs", "--alter", *owner, "--delete-config", every)
    # Both sides have set the same ones here; nobody may be limited who comes after.
    it.ours("kafka-configs", ["--bootstrap-server", it.servers, "--alter", "--user-defaults", "--delete-config", every], None)
    it.same("kafka-configs", "--describe", "--entity-type", "users", "--entity-type", "ips")


@contextlib.contextmanager
def secured(it):
    """A broker of its own that asks who may do what; whoever connects without a name may do everything."""
    node = Node("secured", it.folder)
    login = reserve_address()
    node.configure(voters([node]), f"""\
listeners=PLAINTEXT://{node.address},SASL_PLAINTEXT://{login},CONTROLLER://{node.controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:ANONYMOUS
delegation.token.secret.key=key-of-the-nodes
""")
    node.format("-S", "SCRAM-SHA-256=[name=admin,password=secret]")
    usual = it.servers
    with Cluster("secured", it.folder, [node]):
        it.servers = node.address
        try:
            yield login
        finally:
            it.servers = usual


def tokens(it, login):
    it.write("admin.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=org.apache.kafka.common."
             'security.scram.ScramLoginModule required username="admin" password="secret";\n')
    it.servers = login
    words = ("--command-config", "admin.properties")
    # Ids, secrets and dates.
    chance = [r"(?m)(^| : )[\w-]{22}\b", r"\S{86}==", r"\d{4}-\d\d-\d\dT\d\d:\d\d"]
    it.same("kafka-delegation-tokens", "--create", "--max-life-time-period", "-1", *words, hide=chance)
    it.same("kafka-delegation-tokens", "--create", "--max-life-time-period", "3600000", "--renewer-principal", "User:bob", "--renewer-principal",
            "User:carol", "--owner-principal", "User:alice", *words, hide=chance)
    it.same("kafka-delegation-tokens", "--describe", "--owner-principal", "User:bob", *words, hide=chance)
    made = it.ours("kafka-delegation-tokens", ["--bootstrap-server", login, "--create", "--max-life-time-period", "-1", *words])[1]
    secret = re.search(r"\S{86}==", made).group()
    it.same("kafka-delegation-tokens", "--renew", "--renew-time-period", "3600000", "--hmac", secret, *words, hide=chance)
    it.same("kafka-delegation-tokens", "--renew", "--renew-time-period", "3600000", "--hmac", "AAAA", *words, hide=chance)
    it.same("kafka-delegation-tokens", "--renew", *words)
    it.same("kafka-delegation-tokens", "--describe", "--create", *words)


def rights(it):
    # Entries stand in sets: their order is chance, and the first has a space in front.
    entries = {"hide": [r"(?m)^ ?\t"], "sort": True}
    with secured(it) as login:
        alice = ["--allow-principal", "User:alice-{own}"]
        it.same("kafka-acls", "--add", *alice, "--operation", "Read", "--operation", "Describe", "--topic", "orders", **entries)
        it.same("kafka-acls", "--add", *alice, "--operation", "Read", "--topic", "orders", **entries)
        it.same("kafka-acls", "--add", *alice, "--allow-host", "10.0.0.1", "--deny-principal", "User:bob-{own}", "--group", "g", **entries)
        it.same("kafka-acls", "--add", *alice, "--producer", "--topic", "t-{own}", "--idempotent", "--transactional-id", "x", **entries)
        it.same("kafka-acls", "--add", *alice, "--consumer", "--topic", "p-{own}", "--group", "p", "--resource-pattern-type", "prefixed", **entries)
        it.same("kafka-acls", "--add", "--topic", "orders")
        it.same("kafka-acls", "--add", *alice, "--operation", "Read", "--cluster")
        it.same("kafka-acls", "--add", *alice)
        it.same("kafka-acls", "--add", *alice, "--topic", "orders", "--resource-pattern-type", "match")
        it.same("kafka-acls", "--list", **entries)
        it.same("kafka-acls", "--list", "--topic", "orders", **entries)
        it.same("kafka-acls", "--list", "--topic", "p-a-anything", "--resource-pattern-type", "match", **entries)
        it.same("kafka-acls", "--list", "--principal", "User:alice-{own}", "--cluster", **entries)
        it.same("kafka-acls", "--remove", *alice, "--operation", "Read", "--topic", "orders", "--force")
        it.same("kafka-acls", "--remove", "--topic", "t-{own}", "--force")
        it.same("kafka-acls", "--list", **entries)
        it.same("kafka-acls", "--list", "--remove")
        tokens(it, login)
    it.same("kafka-acls", "--list", first=1)


def groups(it):
    topic, group = f"read-{RUN}", f"group-{RUN}"
    it.same("kafka-topics", "--create", "--topic", "read-{own}", "--partitions", "2")
    # The records are old on purpose: the broker's retention must not come by while they are looked at.
    it.ours("kafka-topics", ["--bootstrap-server", it.servers, "--create", "--topic", topic, "--partitions", "3", "--config",
                             "retention.ms=-1"])
    it.prepare("produce", topic, "20")
    for partition, offset in ((0, 7), (1, 0)):
        it.prepare("commit", group, topic, str(partition), str(offset))
        for side in "ab":
            it.prepare("commit", f"group-{side}-{RUN}", topic, str(partition), str(offset))
    # Groups in one bucket of Java's map stand in the order of the broker's answer.
    it.same("kafka-consumer-groups", "--list", sort=True, live=True)
    it.same("kafka-consumer-groups", "--list", "--state", sort=True, live=True)
    it.same("kafka-consumer-groups", "--list", "--state", "Empty", "--type", sort=True, live=True)
    it.same("kafka-consumer-groups", "--list", "--state", "nonsense", code=False)
    it.same("kafka-groups", "--list", sort=True, live=True)
    it.same("kafka-groups", "--list", "--consumer", sort=True, live=True)
    it.same("kafka-consumer-groups", "--describe", "--group", group)
    it.same("kafka-consumer-groups", "--describe", "--group", group, "--verbose")
    it.same("kafka-consumer-groups", "--describe", "--group", group, "--members")
    it.same("kafka-consumer-groups", "--describe", "--group", group, "--state")
    it.same("kafka-consumer-groups", "--describe", "--group", "absent")
    it.same("kafka-consumer-groups", "--describe", "--all-groups", live=True)
    reset = ["--reset-offsets", "--group", group, "--topic", topic]
    for how in (["--to-earliest"], ["--to-latest"], ["--to-current"], ["--to-offset", "5"], ["--to-offset", "99"],
                ["--to-datetime", "2023-11-14T22:13:20.005"], ["--by-duration", "P7D"], ["--to-earliest", "--dry-run"],
                ["--to-earliest", "--export"]):
        it.same("kafka-consumer-groups", *reset, *how)
    it.same("kafka-consumer-groups", "--reset-offsets", "--group", group, "--topic", f"{topic}:0", "--shift-by", "-2")
    it.same("kafka-consumer-groups", "--reset-offsets", "--group", "group-{own}", "--all-topics", "--to-latest", "--execute")
    it.write("offsets.csv", f"{topic},0,3\n")
    it.same("kafka-consumer-groups", "--reset-offsets", "--group", group, "--from-file", "offsets.csv", servers=True)
    it.same("kafka-consumer-groups", "--reset-offsets", "--group", group, "--to-latest", code=False)
    it.same("kafka-consumer-groups", "--delete-offsets", "--group", "group-{own}", "--topic", f"{topic}:0")
    it.same("kafka-consumer-groups", "--delete-offsets", "--group", "group-{own}", "--topic", "absent", hide=WORDS)
    it.prepare("join", f"member-{RUN}", topic)
    for more in ([], ["--members"], ["--members", "--verbose"], ["--state"], ["--state", "--verbose"]):
        it.same("kafka-consumer-groups", "--describe", "--group", f"member-{RUN}", *more)
    it.same("kafka-consumer-groups", "--reset-offsets", "--group", f"member-{RUN}", "--topic", topic, "--to-latest", "--execute")
    it.same("kafka-consumer-groups", "--delete", "--group", f"member-{RUN}", hide=WORDS)
    it.prepare("leave")
    it.same("kafka-consumer-groups", "--delete", "--group", "group-{own}")
    it.same("kafka-consumer-groups", "--delete", "--group", "absent", hide=WORDS)
    it.same("kafka-consumer-groups", "--list", "--describe")


def records(it):
    it.same("kafka-get-offsets", live=True)
    it.same("kafka-get-offsets", "--topic", f"read-{RUN}", "--time", "earliest")
    it.same("kafka-get-offsets", "--topic", f"read-{RUN}", "--time", "-3")
    it.same("kafka-get-offsets", "--topic", f"read-{RUN}", "--time", "1700000000005")
    it.same("kafka-get-offsets", "--topic-partitions", f"read-{RUN}:1-3,topic.*:0", "--exclude-internal-topics")
    it.same("kafka-get-offsets", "--topic", "absent")
    it.same("kafka-get-offsets", "--time", "soon")
    # Apache Kafka's tool retries a partition that does not exist until its timeout, by default for a minute.
    timeout_ms = outlasting(3000)
    it.write("impatient.properties", f"request.timeout.ms={timeout_ms}\ndefault.api.timeout.ms={timeout_ms}\n")
    for partition, offset in ((0, 4), (0, 99), (9, 1)):
        text = f'{{"partitions": [{{"topic": "read-{RUN}", "partition": {partition}, "offset": {offset}}}], "version": 1}}'
        it.write("offsets.json", text)
        config = ["--command-config", "impatient.properties"] if partition == 9 else []
        it.same("kafka-delete-records", "--offset-json-file", "offsets.json", *config,
                hide=[] if offset == 4 else [r"error: .*Exception: .*"])
    it.same("kafka-log-dirs", "--describe", "--topic-list", f"read-{RUN}")
    # Java prints a hash map's order.
    it.same("kafka-log-dirs", "--describe", unordered=PARTITION_OF_LOG_DIR, live=True)
    it.same("kafka-log-dirs", "--describe", "--broker-list", "9")


def cluster(it):
    it.same("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
    it.same("kafka-leader-election", "--election-type", "PREFERRED", "--topic", f"read-{RUN}", "--partition", "0")
    it.same("kafka-leader-election", "--election-type", "preferred", "--topic", "absent", "--partition", "0", hide=[r"Exception: .*"])
    it.same("kafka-metadata-quorum", "describe", "--status", hide=[r"HighWatermark: .*"])
    it.same("kafka-metadata-quorum", "describe", "--replication", hide=[r"\d+\s+\t(\d+)\s+\t\d{13}\s+\t\d{13}\s+\t"])
    it.same("kafka-metadata-quorum", "describe")
    it.same("kafka-features", "describe", hide=[r"Epoch: \d+"])
    it.same("kafka-features", "version-mapping")
    it.same("kafka-features", "version-mapping", "--release-version", "4.0-IV3")
    it.same("kafka-features", "feature-dependencies", "--feature", "eligible.leader.replicas.version=1")
    it.same("kafka-features", "feature-dependencies", "--feature", "metadata.version=25")
    it.same("kafka-features", "upgrade", "--feature", "eligible.leader.replicas.version=1", "--dry-run")
    it.same("kafka-features", "upgrade", "--feature", "nonsense")
    it.same("kafka-features", "disable")
    it.same("kafka-cluster", "cluster-id")
    it.same("kafka-cluster", "api-versions")
    it.same("kafka-cluster", "unregister-controller", "--id", "99")
    it.same("kafka-metadata-quorum", "remove-controller", "-i", "99", "-d", "JEXY6aqzQY-32P5TStzaFg", "--unregister", "--dry-run")
    it.same("kafka-cluster", "list-endpoints")
    it.same("kafka-cluster", "list-endpoints", "--include-fenced-brokers")
    it.same("kafka-broker-api-versions")
    for own in (f"a-{RUN}", f"b-{RUN}"):
        keys = [f"{kind}.storage.{key}" for kind in ("offset", "config", "status")
                for key in (f"topic={kind}-{own}", "replication.factor=1")]
        it.write(f"{own}.properties", "\n".join([f"bootstrap.servers={it.servers}", "offset.storage.partitions=2", *keys]))
    for _ in range(2):
        it.same("connect-internal-topics", "create", "--worker-config", "{own}.properties", servers=False,
                hide=[r"(?s)\A.*?(?=Created|Internal)."])
    it.same("kafka-transactions", "list", sort=True, live=True)
    it.same("kafka-transactions", "describe-producers", "--topic", f"read-{RUN}", "--partition", "0")
    it.same("kafka-transactions", "find-hanging", "--topic", f"read-{RUN}")
    it.same("kafka-transactions", "find-hanging")
    it.same("kafka-transactions", "abort", "--topic", f"read-{RUN}", "--partition", "0", "--start-offset", "1")
    it.same("kafka-storage", "random-uuid", servers=False, hide=[r"\S{22}"])
    it.same("kafka-storage", "version-mapping", servers=False)


def hanging(it):
    """Transactions that nobody will end."""
    verifies = "transaction.partition.verification.enable"
    defaults = ["--bootstrap-server", it.servers, "--alter", "--broker-defaults"]
    it.ours("kafka-configs", [*defaults, "--add-config", f"{verifies}=false"])
    an_hour_ago_ms = int(time.time() * 1000) - 3_600_000
    for side in "ab":
        topic = f"hanging-{side}-{RUN}"
        it.ours("kafka-topics", ["--bootstrap-server", it.servers, "--create", "--topic", topic, "--partitions", "2"])
        it.holds("a transaction hangs", becomes_true(lambda name=topic: write_by_hand(it.servers, name, an_hour_ago_ms, transactional=True)[0] == 0))
    it.ours("kafka-configs", [*defaults, "--delete-config", verifies])
    partition = ["--topic", "hanging-{own}", "--partition", "0"]
    # The minutes that have passed, and when it was aborted.
    times = [r"\b6\d\b", r"\b\d{13}\b"]
    it.same("kafka-transactions", "describe-producers", *partition)
    it.same("kafka-transactions", "find-hanging", "--topic", "hanging-{own}", hide=times)
    it.same("kafka-transactions", "abort", *partition, "--start-offset", "0")
    it.same("kafka-transactions", "find-hanging", "--topic", "hanging-{own}")
    it.same("kafka-transactions", "describe-producers", *partition, hide=times)
    for side in "ab":
        it.prepare("open", f"open-{side}-{RUN}", "value", f"hanging-{side}-{RUN}")
    it.same("kafka-transactions", "forceTerminateTransaction", "--transactionalId", "open-{own}")
    for side in "ab":
        _, told, _ = it.ours("kafka-transactions", ["--bootstrap-server", it.servers, "describe", "--transactional-id", f"open-{side}-{RUN}"])
        it.holds("a transaction that was terminated is over", "Empty" in told)


def moves(it):
    it.same("kafka-reassign-partitions", "--list")
    it.write("topics.json", f'{{"topics": [{{"topic": "read-{RUN}"}}], "version": 1}}')
    it.same("kafka-reassign-partitions", "--generate", "--topics-to-move-json-file", "topics.json", "--broker-list", "1")
    partitions = ", ".join(f'{{"topic": "read-{RUN}", "partition": {number}, "replicas": [1]}}' for number in range(3))
    it.write("plan.json", f'{{"version": 1, "partitions": [{partitions}]}}')
    it.same("kafka-reassign-partitions", "--execute", "--reassignment-json-file", "plan.json")
    it.same("kafka-reassign-partitions", "--verify", "--reassignment-json-file", "plan.json")
    it.same("kafka-reassign-partitions", "--cancel", "--reassignment-json-file", "plan.json")
    it.write("wrong.json", f'{{"version": 1, "partitions": [{{"topic": "read-{RUN}", "partition": 0, "replicas": [7]}}]}}')
    # Apache Kafka's tool goes on with a trace of its stack.
    it.same("kafka-reassign-partitions", "--execute", "--reassignment-json-file", "wrong.json", first=1)


def console(it):
    for side in "ab":
        it.ours("kafka-topics", ["--bootstrap-server", it.servers, "--create", "--topic", f"console-{side}-{RUN}", "--partitions", "1"])
    it.same("kafka-console-producer", "--topic", "console-{own}", text="plain\nlines\n")
    it.same("kafka-console-producer", "--topic", "console-{own}", "--reader-property", "parse.key=true", "--reader-property",
            "key.separator=:", "--reader-property", "parse.headers=true", "--reader-property", "null.marker=NULL",
            text="a:1,b:NULL\tkey:value\nNULL\tNULL:NULL\n")
    it.same("kafka-console-producer", "--topic", "console-{own}", "--reader-property", "parse.key=true", text="no key\n", code=False)
    everything = ["print.partition", "print.offset", "print.headers", "print.key"]
    properties = [word for name in everything for word in ("--formatter-property", f"{name}=true")]
    it.same("kafka-console-consumer", "--topic", "console-{own}", "--partition", "0", "--offset", "earliest", "--max-messages", "4",
            *properties)
    it.same("kafka-console-consumer", "--topic", "console-{own}", "--partition", "0", "--offset", "1", "--max-messages", "2",
            "--property", "print.key=true", "--property", "key.separator=|", "--property", "null.literal=nothing")
    it.same("kafka-console-consumer", "--topic", f"read-{RUN}", "--from-beginning", "--max-messages", "10", "--group", "console-{own}",
            "--property", "print.timestamp=true")
    it.same("kafka-consumer-groups", "--describe", "--group", "console-{own}", hide=[r" +"])
    it.same("kafka-console-consumer", "--topic", f"read-{RUN}", "--partition", "0", "--offset", "soon")
    # This partition is empty, so the output does not depend on what arrives before the timeout.
    it.same("kafka-console-consumer", "--topic", f"read-{RUN}", "--partition", "2", "--timeout-ms", "1000")


def coordinators(it):
    """What stands in the coordinators' own topics."""
    described = it.ours("kafka-topics", ["--bootstrap-server", it.servers, "--describe", "--topic", "__consumer_offsets"])[1]
    code = 0
    for letter in f"group-{RUN}":
        code = (31 * code + ord(letter)) & 0xFFFFFFFF
    # Java's numbers have a sign.
    partition = min(code, 2**32 - code) % int(re.search(r"PartitionCount: (\d+)", described).group(1))
    source = ["--partition", str(partition)]
    listing = ["__consumer_offsets", *source, "--format", r"%o\n", "--bootstrap-server", it.servers]
    count = len(it.ours("consume", listing)[1].splitlines())
    it.holds("the group's partition has records", count > 0)
    read = ["kafka-console-consumer", "--topic", "__consumer_offsets", *source, "--offset", "earliest"]
    for formatter in ("OffsetsMessageFormatter", "GroupMetadataMessageFormatter"):
        it.same(*read, "--max-messages", str(count), "--timeout-ms", "30000", "--formatter",
                f"org.apache.kafka.tools.consumer.{formatter}")


def performance(it):
    """The words and the columns; what is measured is another matter."""
    numbers = {"hide": [r"-?\d+(\.\d+)?(E-?\d+)?"]}
    it.ours("kafka-topics", ["--bootstrap-server", it.servers, "--create", "--topic", f"performance-{RUN}", "--partitions", "1"])
    no_progress = ["--reporting-interval", "600000"]
    send = ["--topic", f"performance-{RUN}", "--num-records", "1000", "--throughput", "-1", *no_progress]
    it.same("kafka-producer-perf-test", *send, "--record-size", "100", **numbers)
    keys = ["--key-distribution", "random", "--record-key-range", "5", "--random-seed", "3"]
    it.same("kafka-producer-perf-test", *send, "--record-size", "100", *keys, **numbers)
    it.same("kafka-producer-perf-test", *send, "--payload-monotonic", "--command-property", "acks=1", **numbers)
    it.same("kafka-producer-perf-test", "--topic", f"performance-{RUN}", code=False, **numbers)
    read = ["--topic", f"performance-{RUN}", "--num-records", "1000"]
    it.same("kafka-consumer-perf-test", *read, **numbers)
    it.same("kafka-consumer-perf-test", *read, "--hide-header", "--group", "performance-{own}", **numbers)


def storage(it):
    for side in "ab":
        it.write(f"storage-{side}-{RUN}.properties", f"""\
process.roles=broker,controller
node.id=7
controller.quorum.bootstrap.servers=localhost:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
log.dirs={it.folder}/one-{side}-{RUN},{it.folder}/two-{side}-{RUN}
""")
    config = ["-c", "storage-{own}.properties"]
    # Directories stand in the order of a hash map, and have names of their own.
    shown = {"servers": False, "sort": True, "hide": [r"directory\.id=\S{22}"]}
    name = ["format", "-t", "my-cluster", *config]
    it.same("kafka-storage", "info", *config, **shown)
    it.same("kafka-storage", *name, **shown)
    it.same("kafka-storage", *name, "--standalone", **shown)
    it.same("kafka-storage", *name, "--standalone", **shown)
    it.same("kafka-storage", *name, "--standalone", "--ignore-formatted", **shown)
    it.same("kafka-storage", "format", "-t", "another", *config, "--standalone", "--ignore-formatted", **shown)
    it.same("kafka-storage", "info", *config, **shown)


def server(it):
    it.same("kafka-server-start", "--version", servers=False)
    port, controller = reserve_ports(2)
    # No other node of this machine has this number, and none else is to be stopped.
    number = 100_000 + port
    it.write("started.properties", f"""\
process.roles=broker,controller
node.id={number}
controller.quorum.voters={number}@127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:{controller}
log.dirs={it.folder}/started
vltava.metrics.listener=
""")
    it.ours("kafka-storage", ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "started.properties"])
    file = str(Path(it.folder, "started.properties"))
    listeners = f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}"
    # As it may be installed: under the tool's own name.
    named = shutil.copy(VLTAVA, Path(it.folder, "kafka-server-start.sh"))
    begun = subprocess.run([named, "-daemon", file, "--override", listeners], cwd=it.folder, timeout=TIMEOUT_SECONDS)
    asked = ["describe", "--bootstrap-server", f"127.0.0.1:{port}", "--timeout-ms", "1000"]
    it.holds("kafka-server-start -daemon starts a node", begun.returncode == 0 and becomes_true(lambda: it.ours("cluster", asked)[0] == 0))
    stopped = it.ours("kafka-server-stop", ["--node-id", str(number)])
    clean = Path(it.folder, "started", ".kafka_cleanshutdown")
    it.holds("kafka-server-stop stops it", stopped[0] == 0 and becomes_true(clean.exists))
    it.holds("kafka-server-stop finds none then", becomes_true(lambda: it.ours("kafka-server-stop", ["--node-id", str(number)])[0] == 1))


def files(it):
    data = os.environ.get("DATA")
    if data is None:
        print("the files of the broker are not known: DATA names its directory")
        return
    partition = Path(data, f"read-{RUN}-0").resolve()
    segment = next(iter(sorted(partition.glob("*.log"))))
    for more in ([], ["--deep-iteration"], ["--print-data-log"], ["--print-data-log", "--skip-record-metadata"], ["--max-bytes", "500"]):
        it.same("kafka-dump-log", "--files", str(segment), *more, servers=False, live=True)
    offsets = [path for path in sorted(Path(data).resolve().glob("__consumer_offsets-*/*.log")) if path.stat().st_size > 0]
    for path in offsets:
        it.same("kafka-dump-log", "--files", str(path), "--offsets-decoder", servers=False, live=True)
    # A copy: Apache Kafka appends to this log twice a second, also between the two who read it.
    growing = sorted(Path(data).resolve().glob("__cluster_metadata-0/*.log"))[0]
    metadata = Path(it.folder, growing.parent.name, growing.name)
    metadata.parent.mkdir()
    metadata.write_bytes(growing.read_bytes())
    it.same("kafka-dump-log", "--files", str(metadata), "--cluster-metadata-decoder", servers=False)
    it.same("kafka-dump-log", "--files", f"{metadata},{segment}", "--deep-iteration", servers=False, live=True)
    for path in sorted(Path(data).resolve().glob("**/*.checkpoint")):
        it.same("kafka-dump-log", "--files", str(path), "--cluster-metadata-decoder", servers=False)
    for pattern in ("*.index", "*.timeindex"):
        for path in sorted(partition.glob(pattern)):
            it.same("kafka-dump-log", "--files", str(path), servers=False, live=True)
    it.write("notes.txt", "nothing of Kafka's")
    it.same("kafka-dump-log", "--files", "notes.txt", servers=False)


SCENES = {scene.__name__: scene for scene in (topics, configs, quotas, rights, groups, records, cluster, hanging, moves, console,
                                              coordinators, performance, storage, server, files)}
