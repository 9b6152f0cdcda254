"""The caller's own credentials and ACLs decide, on either of two proxies."""

import json
import subprocess
from contextlib import ExitStack

import pytest

from harness.environment import VLTAVA
from harness.node import CLUSTER_ID, Node, combined_settings
from harness.ports import reserve_address
from harness.server import write_properties
from harness.waiting import wait_for
from proxy import journeys
from proxy.callers import JSON, media
from proxy.servers import Proxy
from queues import workers

V3 = f"/v3/clusters/{CLUSTER_ID}"
USERS = ("admin", "proxy", "alice", "bob", "carol")
ALICE, BOB = "alice:alice-secret", "bob:bob-secret"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
ONE = {"records": [{"value": 1}]}


def login(user, prefix=""):
    module = f'{SCRAM} required username="{user}" password="{user}-secret";'
    keys = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": module}
    return {prefix + key: value for key, value in keys.items()}


class Secured(Node):
    """Alice may use the topics and groups whose names begin with `shop`. Bob may only write `shop-inbox`."""

    def __init__(self, folder):
        super().__init__("secured-node", folder)
        self.registry = reserve_address()
        self.admin_file = write_properties(folder / "admin.properties", login("admin"))
        self.configure(combined_settings([self]), workers.settings(1), {
            "listeners": f"SASL_PLAINTEXT://{self.address},CONTROLLER://{self.controller}",
            "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": login("admin")["sasl.jaas.config"],
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "offsets.topic.num.partitions": 2,
            "transaction.state.log.num.partitions": 2,
            "vltava.registry.listener": self.registry,
        }, login("admin", "vltava.registry.kafkastore."))
        self.format(*(f"--add-scram=SCRAM-SHA-512=[name={it},password={it}-secret]" for it in USERS))

    def vltava(self, line):
        command = [VLTAVA, *line.split(), "-b", self.address, "--command-config", self.admin_file]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def grant(self):
        # The permissions that the reference page lists for the proxy's own principal.
        self.vltava("acls add --principal User:proxy --operation describe,describe-configs --cluster")
        self.vltava("acls add --principal User:proxy --operation read --group vltava-proxy")
        self.vltava("acls add --principal User:alice --operation read,write --prefixed --topic shop")
        self.vltava("acls add --principal User:alice --operation read --prefixed --group shop")
        self.vltava("acls add --principal User:bob --operation write --topic shop-inbox")
        self.vltava("acls add --principal User:carol --operation write --topic shop-inbox")


@pytest.fixture(scope="module")
def node(module_folder):
    with Secured(module_folder) as started:
        started.grant()
        started.vltava("topics create shop-orders shop-inbox shop-jobs shop-typed salaries")
        started.vltava("configs alter --group shop-workers --set share.auto.offset.reset=earliest")
        yield started


@pytest.fixture(scope="module")
def proxies(node, module_folder):
    settings = login("proxy", "client.") | {"peer.secret": "a-secret-of-the-proxies",
                                            "http.authentication.cache.ms": 500,
                                            "schema.registry.url": f"http://{node.registry}"}
    with ExitStack() as stack:
        started = [stack.enter_context(Proxy(f"secured-proxy-{it}", module_folder, node.address, settings))
                   for it in range(2)]
        for proxy in started:
            with proxy.caller(ALICE) as alice:
                wait_for("the ACLs", lambda it=alice: it.request("GET", "/topics/salaries").status == 403)
                wait_for("the topics", lambda it=alice: len(it.call("GET", "/topics")) == 4)
        yield started


def test_every_described_route_needs_a_login(proxies):
    with proxies[0].caller() as anonymous, proxies[0].caller("alice:wrong") as guesser:
        paths = anonymous.call("GET", "/openapi.json")["paths"]
        open_routes = set()
        for path, operations in paths.items():
            for method in operations.keys() - {"parameters"}:
                concrete = path.replace("{", "").replace("}", "")
                if anonymous.request(method.upper(), concrete, None if method == "get" else {}).status != 401:
                    open_routes.add(f"{method} {path}")
        assert len(paths) > 50
        assert open_routes == {"get /", "post /", "get /openapi.json"}
        assert guesser.request("POST", "/topics/shop-orders", ONE).status == 401


def test_acls_of_the_caller_decide(node, proxies):
    with proxies[0].caller(ALICE) as alice, proxies[0].caller(BOB) as bob:
        journeys.produce(bob, "shop-inbox", "from Bob")
        assert journeys.next_event(alice, "shop-inbox")[1] == "from Bob"
        assert bob.call("GET", "/topics") == ["shop-inbox"]
        acl = {"resource_type": "TOPIC", "resource_name": "salaries", "pattern_type": "LITERAL",
               "principal": "User:bob", "host": "*", "operation": "ALL", "permission": "ALLOW"}
        for caller, method, path, body in [
            (alice, "POST", "/topics/salaries", ONE),
            (alice, "GET", "/topics/salaries/events", None),
            (alice, "POST", "/queues/shop-workers/receive", {"topic": "salaries"}),
            (alice, "POST", "/queues/payroll/receive", {"topic": "shop-jobs"}),
            (bob, "POST", "/topics/shop-orders", ONE),
            (bob, "GET", "/topics/shop-inbox/events?from=earliest", None),
            (bob, "GET", "/metrics", None),
            (bob, "POST", f"{V3}/topics", {"topic_name": "new"}),
            (bob, "DELETE", f"{V3}/topics/shop-inbox", None),
            (bob, "PUT", f"{V3}/topics/shop-inbox/configs/retention.ms", {"value": "1"}),
            (bob, "POST", f"{V3}/acls", acl),
            (bob, "GET", f"{V3}/acls", None),
        ]:
            response = caller.request(method, path, body)
            assert response.status == 403 and "40301" in response.text, f"{method} {path}: {response.text}"
        streamed = bob.request("POST", f"{V3}/topics/salaries/records", {"value": {"type": "JSON", "data": 1}})
        assert streamed.json["error_code"] == 40301
        instance = journeys.subscribe(alice, "shop-spies", "salaries")
        wait_for("the denial", lambda: alice.request("GET", f"{instance}/records").status, until=lambda it: it == 403)
    assert node.vltava("consume salaries") == ""


def test_schema_is_registered_with_the_permissions_of_the_caller(proxies):
    body = {"value_schema": '"int"', **ONE}
    with proxies[0].caller(ALICE) as alice, proxies[0].caller(BOB) as bob:
        wait_for("the registry", lambda: alice.request("POST", "/topics/shop-typed", body, media("avro")).status == 200)
        foreign = {"value": {"type": "AVRO", "schema": '"int"', "subject": "shop-typed-value", "data": 1}}
        assert alice.call("POST", f"{V3}/topics/shop-inbox/records", foreign)["error_code"] == 200
        # The proxy has cached the subject for Alice.
        assert bob.request("POST", f"{V3}/topics/shop-inbox/records", foreign).json["error_code"] == 40301


@pytest.mark.parametrize("index", [0, 1], ids=["own proxy", "other proxy"])
def test_instances_and_receipts_belong_to_their_principal(proxies, index):
    with proxies[0].caller(ALICE) as owner, proxies[index].caller(ALICE) as alice, proxies[index].caller(BOB) as bob:
        journeys.produce(owner, "shop-orders", "private")
        instance = journeys.subscribe(owner, f"shop-{index}", "shop-orders")
        for method, path in (("GET", "/records"), ("GET", "/subscription"), ("POST", "/offsets"), ("DELETE", "")):
            assert bob.request(method, instance + path).status in (403, 404)
        assert journeys.read(alice, instance)[0] == "private"
        journeys.produce(owner, "shop-jobs", index)
        job = journeys.receive(owner, "shop-workers", "shop-jobs")
        stolen = bob.request("POST", "/queues/shop-workers/acknowledge", {"receipts": [job["receipt"]]}, JSON)
        assert stolen.status == 403 or stolen.json["results"][0]["error_code"], stolen.text
        assert journeys.settle(alice, "shop-workers", "acknowledge", job) is None


def test_deleted_user_is_rejected_despite_a_cached_client(node, proxies):
    with proxies[0].caller("carol:carol-secret") as carol:
        journeys.produce(carol, "shop-inbox", "from Carol")
        node.vltava("users delete carol")
        wait_for("the rejection", lambda: carol.request("POST", "/topics/shop-inbox", json.dumps(ONE)).status == 401)
