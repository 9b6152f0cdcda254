"""`vltava apply` and `vltava export` on Vltava and on Apache Kafka. Kafka's own tools show the results."""

import copy
import itertools
import json
import os
import pty
import random
import re
import subprocess
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from connect.servers import Worker
from harness.cluster import Cluster, replicated_topics
from harness.environment import IS_LONG, VLTAVA, Kind
from harness.metadata import await_metadata
from harness.node import Node, SingleNode
from harness.pages import Shell
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, eventually, wait_for
from manifests.sites import Site, start_site
from manifests.states import (
    CONNECTOR_CLASS,
    Acl,
    State,
    Topic,
    User,
    as_stream,
    next_state,
    resource,
    resources,
    write_files,
)

SEED = int(os.environ.get("MANIFESTS_SEED", "1"))
ROUNDS = int(os.environ.get("MANIFESTS_ROUNDS", "30" if IS_LONG else "4"))
ADMINISTRATION = {Acl("CLUSTER", "kafka-cluster", "LITERAL", "*", "ALL", "ALLOW"),
                  Acl("TOPIC", "*", "LITERAL", "*", "ALL", "ALLOW")}


def topic(name, **spec):
    return resource("KafkaTopic", name, {"partitions": 1, "replicas": 1, **spec})


def users(**by_name):
    return resources(State(users=by_name))


def reads(name):
    return {Acl("TOPIC", name, "LITERAL", "*", "READ", "ALLOW")}


def granted(acls, team):
    """What these ACLs allow, of all that generated ACLs are about."""
    def matches(acl, kind, name, host, operation):
        is_named = name.startswith(acl.name) if acl.pattern == "PREFIXED" else name == acl.name
        return acl.kind == kind and is_named and acl.host in ("*", host) and acl.operation in ("ALL", operation)

    requests = itertools.product(["TOPIC", "GROUP", "TRANSACTIONAL_ID", "CLUSTER"],
                                 [f"{team}.0", f"{team}.1", f"{team}.2", "kafka-cluster"], ["127.0.0.1", "127.0.0.9"],
                                 ["READ", "WRITE", "DESCRIBE_CONFIGS", "ALTER"])
    return {it for it in requests if {acl.permission for acl in acls if matches(acl, *it)} == {"ALLOW"}}


def kill_at_random(site, rng, words):
    """Kills a run at a random time after it has printed its plan. Returns whether it was still running."""
    with subprocess.Popen(site.command(*words), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        process.stdout.readline()
        # The first requests take milliseconds, and new replicas take seconds.
        time.sleep(0.004 * 2 ** rng.uniform(0, 8))
        process.kill()
        return process.wait() < 0


def test_killed_runs_end_in_the_second_state(site, folder):
    rng = random.Random(SEED)
    brokers = len(site.nodes)
    site.apply(as_stream(resources(next_state(rng, "other", State(), brokers))), "--owner", "other")
    site.apply(as_stream(resources(next_state(rng, "unowned", State(), brokers))))
    others = wait_for("the connectors", site.state, until=lambda it: "unassigned" not in str(it)).having("team", False)

    old = State()
    kills = 0
    undeclared = set()
    for number in range(ROUNDS):
        new = next_state(rng, "team", old, brokers)
        deletes = rng.random() < 0.5
        words = ["apply", "-f", write_files(rng, new, folder / str(number)), "--owner", "team"]
        words += ["--delete-topics"] if deletes else []
        # A topic whose document returns is adopted again, and its new keys may delete records.
        words += ["--force-adoption"] if undeclared & new.topics.keys() else []
        undeclared = set() if deletes else old.topics.keys() - new.topics.keys()
        if not deletes:
            new.topics = old.topics | new.topics
        print(f"seed {SEED}, round {number}:\n{site.run(*words, '--dry-run', code=3).stdout}")

        for _ in range(3):
            kills += kill_at_random(site, rng, words)
            for name, acls in site.acls().items():
                before, after = (granted(it.users.get(name, User()).acls, "team") for it in (old, new))
                assert "team" not in name or granted(acls, "team") <= before | after
        site.run(*words)

        eventually("the second state", site.state, State(others.topics | new.topics, others.users | new.users,
                                                         others.connectors | new.connectors))
        assert "no differences" in site.run(*words, "--dry-run").stdout
        assert "throttled" not in site.tool("ConfigCommand", "--describe", "--entity-type", "brokers")
        for name, user in new.users.items():
            if user.has_password:
                site.run("topics", "list", login=(name, user.password))
        old = new
    print(f"{kills} of {3 * ROUNDS} runs were killed before their end")


def test_export_applies_to_its_cluster_and_to_an_empty_one(site, folder, kafka_tools):
    state = next_state(random.Random(SEED), "exported", State(), 1)
    site.apply(as_stream(resources(state)), "--owner", "exported")
    site.tool("AclCommand", "--add", "--allow-principal", "Group:exported o'brien", "--allow-principal",
              "User:CN=exported,O=b", "--operation", "CreateTokens", "--user-principal", "User:exported")
    site.run("acls", "add", "--principal=User:CN=exported-0", "--principal=User:exported-0", "--operation=read",
             "--group=exported")
    site.run("quotas", "alter", "--client-id", "exported", "--set", "producer_byte_rate=1000000")
    await_metadata(site.nodes)

    expected = wait_for("the connectors", site.state, until=lambda it: "unassigned" not in str(it))
    exported = site.run("export")
    assert "cannot express the quotas of client-id exported" in exported.stderr
    assert "pass word" not in exported.stdout and "_vltava_owners" not in exported.stdout
    assert "no differences" in site.apply(exported.stdout, "--dry-run")
    assert "no differences" in site.apply(site.run("export", "--json").stdout, "--dry-run")

    for user in expected.users.values():
        user.has_password = False
    with start_site("empty", folder, Kind.VLTAVA, len(site.nodes), kafka_tools) as empty:
        empty.apply(exported.stdout)
        eventually("the same state", empty.state, expected)


@pytest.mark.parametrize(("invalid", "message"), [
    (topic("invalid", config={"retention.mss": 1}), "retention.mss"),
    (topic("invalid", config={"retention.ms": "soon"}), "retention.ms"),
    (topic("invalid", replicas=9), "INVALID_REPLICATION_FACTOR"),
    (topic("valid_first"), "collides"),
    (topic("lines", replicas=9), "cannot change replicas"),
    (resource("KafkaUser", "invalid", {"quotas": {"producerByteRate": 1.5}}), "producer_byte_rate"),
    (resource("KafkaConnector", "invalid", {"class": "NoSuchClass"}), "NoSuchClass"),
    (resource("KafkaConnector", "invalid", {"class": CONNECTOR_CLASS, "config": {"errors.tolerance": "x"}}), "errors."),
], ids=["key", "value", "replicas", "collision", "more-replicas", "quota", "class", "connector"])
def test_one_invalid_document_changes_nothing(site, invalid, message):
    output = site.apply(as_stream([topic("valid.first"), *users(valid=User(acls=reads("a"))), invalid]), code=1)
    assert "standard input:3: " in output and message in output and "nothing was changed" in output
    assert "valid" not in site.run("export").stdout


def test_owners_are_kept_apart(site):
    documents = [topic("shared"), *users(shared=User(acls=reads("shared")))]
    site.apply(as_stream(documents), "--owner", "first")
    for flags in (["--owner", "second"], []):
        output = site.apply(as_stream(users(shared=User(acls=reads("more")))), *flags, code=1)
        assert "belongs to the owner first" in output
    added = site.apply(as_stream(users(shared=User(acls=reads("more")))), "--add-only")
    assert "left alone because it belongs to the owner first" in added
    site.apply("", "--owner", "second", "--allow-empty", "--delete-topics")
    expected = State({"shared": Topic(1, 1)}, {"shared": User(acls=reads("shared"))})
    assert site.state().having("shared") == expected

    released = copy.deepcopy(documents)
    for document in released:
        document["metadata"]["annotations"] = {"strimzi.io/managed": "false"}
    site.apply(as_stream(released), "--owner", "first", "--delete-topics")
    assert "+ owner: second" in site.apply(as_stream(documents), "--owner", "second")
    site.apply("", "--owner", "first", "--allow-empty", "--delete-topics")
    assert site.state().having("shared") == expected


def test_retention_that_was_raised_by_hand_stays(site):
    def apply(retention, code=0):
        documents = [topic("incident", config={"retention.ms": retention})]
        return site.apply(as_stream(documents), "--owner", "duty", code=code)

    def set_by_hand(retention):
        site.run("configs", "alter", "--topic", "incident", "--set", f"retention.ms={retention}")
        await_metadata(site.nodes)

    apply(7200000)
    apply(3600000)
    # The owner has had this value before, but not last.
    set_by_hand(7200000)
    assert "configs alter --topic incident --set retention.ms=3600000" in apply(3600000, code=1)
    assert site.topics()["incident"].config == {"retention.ms": "7200000"}
    apply(7200000)
    apply(3600000)
    set_by_hand(60000)
    apply(3600000)
    assert site.topics()["incident"].config == {"retention.ms": "3600000"}


def test_owners_are_shown_and_transferred(site):
    documents = [topic("moved"), topic("moved-orphan"), *users(moved=User(True, reads("moved"), password="secret"))]
    site.apply(as_stream(documents), "--owner", "leaving")
    del documents[1]
    site.apply(as_stream(documents), "--owner", "leaving")
    assert site.run("owners", "list", "leaving", "--orphaned").stdout.split()[-2:] == ["moved-orphan", "gone"]
    assert "owner: leaving" in site.run("topics", "describe", "moved").stdout
    for words in (["configs", "alter", "--topic", "moved", "--set", "retention.ms=-1"],
                  ["quotas", "alter", "--user", "moved", "--set", "producer_byte_rate=1000000"]):
        assert "belongs to the owner leaving" in site.run(*words).stderr
    tool = [VLTAVA, "kafka-configs", "--bootstrap-server", site.nodes[0].address, "--alter", "--topic", "moved"]
    altered = subprocess.run([*tool, "--add-config", "retention.ms=-1"], capture_output=True, text=True, check=True)
    assert "belongs to the owner leaving" in altered.stderr

    assert "owners transfer --topic=moved --to=new" in site.apply(as_stream(documents), "--owner", "new", code=1)
    assert "CN=movd" in site.run("owners", "transfer", "--user=movd", "--to=new", code=1).stderr
    doubts = site.run("owners", "transfer", "--connector=movd", "--to=operator:shop").stderr
    assert "may not exist" in doubts and "operator:NAMESPACE/CLUSTER" in doubts
    site.apply("", "--owner", "operator:shop", "--allow-empty")
    site.run("owners", "transfer", "--from", "leaving", "--to", "new")
    assert "owns nothing" in site.run("owners", "transfer", "--from", "leaving", "--to", "new", code=1).stderr
    await_metadata(site.nodes)
    assert "adopting it would" in site.apply(as_stream(documents), "--owner", "new", code=1)
    site.run("owners", "transfer", "--topic=moved", "--user=moved", "--to=new", "--force-adoption")
    assert "! deletes records" in site.apply(as_stream(documents), "--owner", "new", "--reject-risky", code=1)
    assert site.topics()["moved"].config == {"retention.ms": "-1"}
    assert "changed 2, removed 0" in site.apply(as_stream(documents), "--owner", "new", "--delete-topics")
    assert "moved-orphan" in site.topics()


@pytest.mark.parametrize("flags", [["--owner", "compared"], []], ids=["owner", "no-owner"])
def test_password_is_set_only_if_it_differs(site, flags):
    name = f"compared-{len(flags)}"

    def apply(password, *more, **options):
        output = site.apply(as_stream(users(**{name: User(True, reads("a"), password=password)})), *flags, *more,
                            **options)
        await_metadata(site.nodes)
        return output

    apply("first")
    assert ("cannot be compared" in apply("first")) == site.is_kafka
    assert ("~ password" in apply("second", "--dry-run", code=0 if site.is_kafka else 3)) != site.is_kafka
    site.run("users", "set", name, "--password-env=PASSWORD", "--mechanism=SCRAM-SHA-256",
             variables={"PASSWORD": "by hand"})
    await_metadata(site.nodes)
    command = ["owners", "transfer", f"--user={name}", "--to=compared", "--force-adoption"]
    if flags:
        rejection = apply("first", code=1)
        assert "replaced by hand" in rejection and " ".join(command) in rejection
        site.run(*command)
    assert ("~ password" in apply("first")) != site.is_kafka
    site.run("topics", "list", login=(name, "first"))
    if not flags:
        return

    assert "whose runs can fail" in site.run("users", "delete", name).stderr
    await_metadata(site.nodes)
    assert " ".join(command) in apply("first", code=1)
    site.run(*command)
    apply("third")
    site.run("topics", "list", login=(name, "third"))


def test_claims_have_nothing_of_a_secret(site):
    def latest_claim():
        records = site.run("consume", "_vltava_owners", "--json").stdout.splitlines()
        return [it for it in records if "User:hashed" in it][-1]

    def apply(password):
        site.apply(as_stream(users(hashed=User(True, reads("a"), password=password))), "--owner", "hashed")
        await_metadata(site.nodes)
        return latest_claim()

    assert apply("first") == apply("second")
    earlier = '["user","User:hashed","hashed"]|{"id":"","since":0,"secrets":"c2FsdA=="}\n'
    site.run("produce", "_vltava_owners", "--key-separator=|", text=earlier)
    assert "secrets" in latest_claim() and "secrets" not in apply("second")


def test_adoption_keeps_the_inherited_retention_of_a_topic_with_records(site):
    for name in ("inherited-empty", "inherited-used"):
        site.run("topics", "create", name, "--partitions=1", "--replication-factor=1")
    site.run("produce", "inherited-used", text="record\n")
    await_metadata(site.nodes)
    for name, code in (("inherited-empty", 0), ("inherited-used", 1)):
        site.apply(as_stream([topic(name, config={"retention.ms": 3600000})]), "--owner", name, code=code)


def test_one_of_several_simultaneous_owners_wins(site, folder):
    processes = []
    for number in range(4):
        (folder / f"{number}.yaml").write_text(as_stream(users(raced=User(acls=reads(f"of-{number}")))))
        command = site.command("apply", "-f", folder / f"{number}.yaml", "--owner", f"racer-{number}")
        processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    codes = [process.wait() for process in processes]
    assert sorted(codes) == [0, 1, 1, 1]
    eventually("the winner's ACL", lambda: site.acls().get("raced"), reads(f"of-{codes.index(0)}"))


def test_confirmed_plan_spares_objects_that_were_transferred_meanwhile(site, folder):
    documents = [topic("split-stays"), topic("split"), *users(split=User(acls=reads("split")))]
    site.apply(as_stream(documents), "--owner=split")
    (folder / "split.yaml").write_text(as_stream([topic("split-stays")]))
    command = site.command("apply", "-f", folder / "split.yaml", "--owner=split", "--delete-topics", "--allow-empty")
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal) as job:
        os.close(terminal)
        try:
            screen = b""
            while b"[y/N]" not in screen:
                screen += os.read(keyboard, 4096)
            site.run("owners", "transfer", "--topic=split", "--user=split", "--to=split-off")
            os.write(keyboard, b"y\n")
            assert job.wait(TIMEOUT_SECONDS) == 0
        finally:
            os.close(keyboard)
    assert "split" in site.run("topics", "list").stdout.split()
    assert "User:split" in site.run("acls", "list").stdout


@pytest.mark.parametrize(("has_crashed", "replicas"), [(True, "3"), (False, "[23]")])
def test_owners_topic_gets_all_possible_replicas_while_a_broker_is_down(folder, kafka_tools, has_crashed, replicas):
    """The controller places no replica on a broker that is still in its controlled shutdown."""
    nodes = [Node(f"degraded-{number}", folder, number) for number in range(3)]
    cluster = Cluster("degraded", folder, nodes)
    cluster.format(replicated_topics(3))
    with cluster:
        site = Site(folder, nodes[:2], kafka_tools)
        (nodes[2].kill if has_crashed else nodes[2].stop)()
        tool = [VLTAVA, "kafka-broker-api-versions", "--bootstrap-server", nodes[0].address]
        wait_for("the fencing", lambda: subprocess.run(tool, capture_output=True, text=True, check=False).stdout,
                 until=lambda it: it.count("(id: ") == 2)
        site.apply(as_stream([topic("first")]), "--owner=first")
        assert re.search(f"replication factor {replicas}", site.run("topics", "describe", "_vltava_owners").stdout)


def test_missing_input_and_failed_listings_remove_nothing(site, folder):
    ci = User(True, {it for it in ADMINISTRATION if it.kind == "TOPIC"}, password="secret")
    site.apply(as_stream(users(limited=ci)))
    site.apply(as_stream([topic("kept"), *users(kept=User(acls=reads("kept")))]), "--owner", "kept")
    words = ["apply", "--owner", "kept", "--delete-topics", "-f"]

    assert "has no YAML or JSON file" in site.run(*words, folder, code=1).stderr
    assert "has no KafkaTopic" in site.run(*words, "-", text="# nothing", code=1).stderr
    assert "cannot read" in site.run(*words, folder / "missing", code=1).stderr
    (folder / "topics.yaml").write_text(as_stream([topic("kept")]))
    (folder / "users").mkdir()
    assert "users has no YAML" in site.run(*words, folder, "-f", folder / "users", code=1).stderr
    assert "has no KafkaUser" in site.run(*words, folder, "-f", folder / "topics.yaml", code=1).stderr
    site.run(*words, folder, "-f", folder / "topics.yaml", "--dry-run", "--allow-empty", code=3)
    assert "cannot list ACLs" in site.run(*words, folder, code=1, login=("limited", "secret")).stderr
    (folder / "users.yaml").symlink_to("missing.yaml")
    assert "users.yaml" in site.run(*words, folder, code=1).stderr
    (folder / "missing.yaml").touch()
    assert "is empty" in site.run(*words, folder, code=1).stderr
    assert site.state().having("kept") == State({"kept": Topic(1, 1)}, {"kept": User(acls=reads("kept"))})


def test_mistyped_label_removes_nothing(site):
    documents = [topic("labelled"), *users(labelled=User(acls=reads("a")))]
    flags = ["--owner", "labelled", "--cluster", "main"]
    for document in documents:
        document["metadata"]["labels"] = {"strimzi.io/cluster": "main"}
    site.apply(as_stream(documents), *flags)

    documents[1]["metadata"]["labels"] = {"strimzi.io/cluster": "mian"}
    output = site.apply(as_stream(documents), *flags, code=1)
    assert "skipped user labelled" in output and "correct the label" in output
    assert site.acls()["labelled"] == reads("a")
    assert "! removes the user" in site.apply(as_stream(documents[:1]), *flags, "--allow-empty")


def test_adoption_removes_acls_only_if_forced(site):
    site.apply(as_stream(users(adopted=User(acls=reads("a")))))
    text = as_stream(users(adopted=User(acls=reads("b"))))
    assert "--force-adoption" in site.apply(text, "--owner", "adopter", code=1)
    assert site.acls()["adopted"] == reads("a")
    assert "! takes it from a user" in site.apply(text, "--owner", "adopter", "--force-adoption")

    config = site.tool("ConfigCommand", "--describe", "--topic", "_vltava_owners")
    assert ("vltava.deletion.protection.enable=true" in config) != site.is_kafka


def test_export_reports_what_the_caller_may_not_describe(site):
    acls = {Acl("TOPIC", "partial", "PREFIXED", "*", "DESCRIBE", "ALLOW"),
            Acl("TOPIC", "partial-open", "LITERAL", "*", "DESCRIBE_CONFIGS", "ALLOW")}
    site.apply(as_stream([topic("partial-open"), topic("partial-closed"),
                          *users(partial=User(True, acls, password="secret"))]))
    await_metadata(site.nodes)
    done = site.run("export", login=("partial", "secret"))
    assert "partial-open" in done.stdout and "partial-closed" not in done.stdout
    assert "topic partial-closed is left out" in done.stderr and "users are left out" in done.stderr


def test_export_fails_if_the_secret_keys_are_unknown(site, folder):
    bodies = {"/connectors": ["a"], "/connectors/a/config": {"connector.class": "C", "pin": "hunter2"},
              "/connectors/a/status": {}}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path in bodies else 500)
            self.end_headers()
            self.wfile.write(json.dumps(bodies.get(self.path, {})).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        done = Site(folder, site.nodes, site.tools).run("export", "--connect-url", url, code=None)
        server.shutdown()
    assert done.returncode == 1 and "which keys of C are secrets" in done.stderr and "hunter2" not in done.stdout


def test_topic_is_deleted_only_on_request_and_by_its_id(site):
    site.apply(as_stream([topic("doomed-a"), topic("doomed-b")]), "--owner", "doomed")
    assert "--delete-topics deletes it" in site.apply("", "--owner", "doomed", "--allow-empty")
    site.run("topics", "delete", "doomed-b")
    site.run("topics", "create", "doomed-b")
    output = site.apply("", "--owner", "doomed", "--allow-empty", "--delete-topics")
    assert "! deletes all records" in output and "not the one that was recorded" in output
    eventually("the topics", lambda: [name for name in site.topics() if "doomed" in name], ["doomed-b"])


def test_caller_keeps_its_own_access(site):
    login = ("deployer", "secret")
    site.apply(as_stream(users(deployer=User(True, ADMINISTRATION, password="secret"))), "--owner", "ci")
    await_metadata(site.nodes)
    denial = Acl("TOPIC", "_vltava", "PREFIXED", "*", "WRITE", "DENY")
    for documents, message in [
        (users(deployer=User(True, reads("a"), password="secret")), "would lose ALTER on Cluster"),
        (users(deployer=User(True, ADMINISTRATION, password="other")), "own password"),
        (users(deployer=User(True, ADMINISTRATION, password="secret"), **{"*": User(acls={denial})}), "lose WRITE"),
        ([topic("lines")], "own password"),
    ]:
        assert message in site.apply(as_stream(documents), "--owner", "ci", code=1, login=login)
    site.apply(as_stream(users(deployer=User(True, ADMINISTRATION | reads("a"), password="secret"))), "--owner", "ci",
               login=login)


def test_principal_that_only_reads_gets_a_plan_and_changes_nothing(site):
    operations = ["DESCRIBE", "DESCRIBE_CONFIGS", "READ"]
    acls = {it._replace(operation=operation) for it in ADMINISTRATION for operation in operations}
    acls.add(Acl("TOPIC", "permitted", "LITERAL", "*", "CREATE", "ALLOW"))
    site.apply(as_stream(users(reviewer=User(True, acls, password="secret"))))
    await_metadata(site.nodes)
    login = ("reviewer", "secret")

    # A principal that may not set a password may not test one either.
    guess = as_stream(users(reviewer=User(True, acls, password="secret")))
    assert "cannot be compared" in site.apply(guess, "--dry-run", login=login)
    assert "not validated it" in site.apply(as_stream([topic("reviewed")]), "--dry-run", code=3, login=login)
    assert "nothing was changed" in site.apply(as_stream([topic("reviewed")]), code=1, login=login)
    both = as_stream([topic("permitted"), *users(permitted=User(acls=reads("a")))])
    assert "needs Alter on the cluster" in site.apply(both, code=1, login=login)
    assert "permitted" not in site.topics()


def test_plan_marks_risks_and_accepts_other_spellings(site):
    config = {"retention.ms": -1, "min.cleanable.dirty.ratio": "0.50", "preallocate": "FALSE",
              "cleanup.policy": ["delete"], "segment.ms": 6.048e8}
    site.apply(as_stream([topic("risky", config=config)]))
    site.run("configs", "alter", "--topic", "risky", "--set", "leader.replication.throttled.replicas=0:0")
    site.run("produce", "risky", text="record\n")
    assert "no differences" in site.apply(as_stream([topic("risky", config=config)]), "--dry-run")

    changed = as_stream([topic("risky", partitions=2, config={"cleanup.policy": "compact"})])
    [planned] = json.loads(site.run("apply", "-f", "-", "--dry-run", "--json", text=changed, code=3).stdout)["objects"]
    assert [it["text"] for it in planned["changes"] if it["risk"]] == [
        "partitions: 1 -> 2", "cleanup.policy: delete -> compact",
        "retention.ms: -1 (the brokers' default is 604800000)"]
    assert planned["usage"] is None if site.is_kafka else "written" in planned["usage"]


def test_connector_secrets_stay_out_of_plans_and_exports(site):
    def connector(password):
        config = {"topics": "lines", "file": "hidden.txt", "database.password": password}
        spec = {"class": CONNECTOR_CLASS, "tasksMax": 1, "state": "stopped", "config": config}
        return as_stream([resource("KafkaConnector", "hidden", spec)])

    assert "from an export" in site.apply(connector("[hidden]"), code=1)
    output = site.apply(connector("first-secret"), "--owner", "hidden")
    output += site.apply(connector("second-secret"), "--owner", "hidden") + site.run("export").stdout
    assert "-secret" not in output
    assert "secrets" not in site.apply(connector("second-secret"), "--owner", "hidden")
    assert "~ database.password" in site.apply(connector("first-secret"), "--owner", "hidden", "--dry-run", code=3)
    stop = [VLTAVA, "connect", "stop", "hidden", "--url", site.worker.url]
    environment = os.environ | {"VLTAVA_BROKERS": site.nodes[0].address}
    stopped = subprocess.run(stop, env=environment, capture_output=True, text=True, check=True)
    assert "the owner hidden" in stopped.stderr
    assert "no differences" in site.apply(connector("[hidden]"), "--owner", "hidden")
    stored = site.run("consume", "connect-config").stdout
    assert "second-secret" in stored and "[hidden]" not in stored


# Kafka has three brokers only with --long.
@pytest.mark.parametrize("site", [Kind.VLTAVA, Kind.KAFKA] if IS_LONG else [Kind.VLTAVA], indirect=True)
def test_throttled_change_of_replicas_is_resumed(site):
    site.apply(as_stream([topic("copied")]))
    for _ in range(4):
        site.run("produce", "copied", text=("x" * 9999 + "\n") * 80)
    words = ["apply", "-f", site.folder / "copied.yaml", "--throttle"]
    words[2].write_text(as_stream([topic("copied", replicas=3, config={"min.insync.replicas": 2})]))

    with subprocess.Popen(site.command(*words, "1K"), stdout=subprocess.DEVNULL) as process:
        try:
            wait_for("the reassignment", lambda: "Adding Replicas: " in site.tool("TopicCommand", "--describe"))
        finally:
            process.kill()
    assert "finishing an interrupted change" in site.run(*words, "100M").stdout
    eventually("the topic", lambda: site.topics()["copied"], Topic(1, 3, {"min.insync.replicas": "2"}))
    assert "throttled" not in site.tool("ConfigCommand", "--describe", "--entity-type", "brokers")

    fewer = as_stream([topic("copied", config={"min.insync.replicas": 2})])
    assert "below min.insync.replicas" in site.apply(fewer, code=1)


def test_caller_with_a_certificate_keeps_its_own_access(site):
    site.apply(as_stream(users(**{"CN=robot": User(acls=ADMINISTRATION)})))
    await_metadata(site.nodes)
    settings = ["security.protocol=SSL", f"ssl.ca.location={site.certificates}/ca.pem", "ssl.keystore.type=PEM",
                f"ssl.keystore.location={site.certificates}/client-robot.pem"]
    command = [VLTAVA, "apply", "-f", "-", "-b", site.nodes[0].tls, *(word for it in settings for word in ("-X", it))]
    command.append("--force-adoption")
    text = as_stream(users(**{"CN=robot": User(acls=reads("a"))}))
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "the caller User:CN=robot would lose" in done.stderr


def test_backup_mirror_and_protection_are_respected(site, folder):
    site.apply(as_stream([topic("mirrored", config={"segment.ms": 3600000})]))
    (folder / "source.properties").write_text(f"bootstrap.servers={site.nodes[0].address}\n")
    settings = {"vltava.store.url": f"file://{folder}/bucket", "vltava.backup.all.topics": "true"}
    with SingleNode(folder, settings, name="target") as node:
        target = Site(folder, [node], site.tools)
        protected = topic("protected", config={"vltava.deletion.protection.enable": True})
        target.apply(as_stream([protected]), "--owner", "a")
        assert target.topics()["protected"].config["diskless.enable"] == "true"
        assert "no differences" in target.apply(as_stream([protected]), "--owner", "a")
        assert "forbids its deletion" in target.apply("", "--owner", "a", "--allow-empty", "--delete-topics", code=1)

        assert "diskless.enable" not in target.run("export").stdout

        target.run("mirrors", "create", "old", "--source", "source.properties", "--topics", "mirrored")
        wait_for("the copy", lambda: "mirrored" in target.topics())
        assert "until the switch of the mirror old" in target.apply(as_stream([topic("mirrored")]), "--dry-run")
        target.run("mirrors", "failover", "old")
        assert "- segment.ms" in target.apply(as_stream([topic("mirrored")]), "--dry-run", code=3)


def test_forced_transfer_of_an_owner_accepts_mirrored_copies(site, folder):
    documents = as_stream([topic("failed-over")])
    site.apply(documents, "--owner=standby")
    (folder / "source.properties").write_text(f"bootstrap.servers={site.nodes[0].address}\n")
    with SingleNode(folder, {"log.retention.hours": 1}, name="standby") as node:
        standby = Site(folder, [node], site.tools)
        standby.run("mirrors", "create", "old", "--source=source.properties", "--topics=failed-over|_vltava_owners")
        wait_for("the claim", lambda: "failed-over" in standby.run("owners", "list", code=None).stdout)
        standby.run("mirrors", "failover", "old")
        assert "adopting it would" in standby.apply(documents, "--owner=standby", code=1)
        standby.run("owners", "transfer", "--from=standby", "--to=standby", "--force-adoption")
        standby.apply(documents, "--owner=standby")


def test_worker_with_tls_and_a_login(site, folder):
    site.apply(as_stream(users(caller=User(True, ADMINISTRATION, password="secret"))))
    await_metadata(site.nodes)
    secure = reserve_address()
    settings = {"listeners": f"https://{secure}", "listeners.https.ssl.keystore.type": "PEM",
                "listeners.https.ssl.keystore.location": site.certificates / "server.pem",
                "http.authentication": "required", "http.authentication.bootstrap.servers": site.nodes[0].login,
                "http.authentication.security.protocol": "SASL_PLAINTEXT",
                "http.authentication.sasl.mechanism": "SCRAM-SHA-512"}
    plain = Site(folder, site.nodes, site.tools)
    words = ["export", "--connect-url", f"https://{secure}", "--connect-ca-file", site.certificates / "ca.pem"]
    login = ["--connect-user", "caller", "--connect-password-env", "PASSWORD"]
    with closing(Worker(folder, site.nodes[0], "connect-secure", settings).spawn()):
        wait_for("the worker", lambda: plain.run(*words, *login, code=None, variables={"PASSWORD": "secret"}),
                 until=lambda done: done.returncode == 0)
        assert "401" in plain.run(*words, code=1).stderr
        site.apply(as_stream(users(onlooker=User(True, reads("a"), password="secret"))))
        await_metadata(site.nodes)
        text = as_stream([resource("KafkaConnector", "reviewed", {"class": CONNECTOR_CLASS})])
        dry_run = ["apply", "-f", "-", "--dry-run", *words[1:], "--connect-user=onlooker", *login[2:]]
        assert "not validated it" in plain.run(*dry_run, text=text, code=3, variables={"PASSWORD": "secret"}).stdout
        assert "certificate" in plain.run(*words[:3], code=1).stderr


def test_guide(site, folder):
    environment = {"VLTAVA_BROKERS": site.nodes[0].address}
    with closing(Shell(folder, environment)) as shell:
        shell.follow("how-to/apply.md")
