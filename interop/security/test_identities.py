"""Each service has an identity of its own from `vltava.identity.dir`, and none lends it to a caller or a connector."""

import json
import shlex
import shutil
import socket
import ssl
from contextlib import ExitStack, closing

import pytest

from harness.environment import Kind
from harness.ports import reserve_address
from harness.waiting import wait_for
from security.identities import OtherServer, Platform, issue, principal

AVRO = "application/vnd.kafka.avro.v2+json"
SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]})


@pytest.fixture(scope="module")
def platform(module_folder):
    platform = Platform(module_folder, Kind.VLTAVA)
    with platform.node:
        platform.grant_services()
        wait_for("the registry", lambda: platform.call(f"GET {platform.urls['registry']}/subjects")[0] == 200)
        yield platform


@pytest.fixture(scope="module")
def worker(platform):
    with platform.separate("connect") as server:
        yield ready(platform, server)


def ready(platform, worker):
    url = f"https://{worker.address}"
    wait_for("the worker", lambda: worker.running() and platform.call(f"GET {url}/health")[0] == 200)
    return url


def succeeds(platform, *request, **options):
    """Repeats a request until the service has read the ACLs that allow it."""
    return wait_for(request[0], lambda: platform.call(*request, **options), until=lambda it: it[0] < 300)[1]


def file_source(platform, name, **keys):
    (platform.folder / f"{name}.txt").write_text("one\n")
    return {"connector.class": "file-source", "file": f"{name}.txt", "topic": name, **keys}


def failure(platform, worker, name):
    def traces():
        tasks = platform.call(f"GET {worker}/connectors/{name}/status")[1].get("tasks", [])
        return [task["trace"] for task in tasks if task["state"] == "FAILED"]
    return wait_for(f"the failure of {name}", traces)[0]


def check_all_services(platform, worker):
    """An Avro record goes through the proxy into a table and a sink, and an exactly-once source writes another."""
    urls = platform.urls
    platform.as_admin("topics", "create", "orders", "lines")
    platform.grant("User:alice", "orders")
    platform.grant(principal("connectors"), "orders", "lines")
    records = {"value_schema": SCHEMA, "records": [{"value": {"item": "pear"}}]}
    succeeds(platform, f"POST {urls['proxy']}/topics/orders", records, user="alice", media_type=AVRO)
    assert platform.call(f"POST {urls['proxy']}/topics/lines", records, user="alice", media_type=AVRO)[0] == 403
    assert platform.call(f"GET {urls['proxy']}/topics", user=None)[0] == 401

    sink = {"connector.class": "file-sink", "topics": "orders", "file": "orders.out", "value.converter": "avro"}
    succeeds(platform, f"PUT {worker}/connectors/orders/config", sink)
    source = file_source(platform, "lines", **{"value.converter": "avro", "exactly.once.support": "required"})
    succeeds(platform, f"PUT {worker}/connectors/lines/config", source)
    wait_for("the sink", lambda: "pear" in (platform.folder / "orders.out").read_text())
    wait_for("the source", lambda: "one" in platform.as_admin("consume", "lines", "--from", "earliest", "--raw"))

    def rows():
        status, table = platform.call(f"GET {urls['tables']}/v1/namespaces/kafka/tables/orders", user="alice")
        return status == 200 and table["metadata"].get("snapshots") and json.dumps(table["metadata"]["schemas"])
    assert "item" in wait_for("the table", rows)


def test_services_in_a_node_and_a_worker_need_one_key(platform, worker):
    check_all_services(platform, worker)

    query = {"connector.class": "sql-query", "query": "SELECT item, :end AS step FROM orders", "topic": "items",
             "every.ms": "1000", "window.ms": "600000",
             # As `vltava sql --into` writes it from a profile that has a newer node than the worker's file.
             "schema.registry.url": f"https://{reserve_address()},{platform.urls['registry']}"}
    platform.as_admin("topics", "create", "items")
    platform.grant(principal("connectors"), "items")
    succeeds(platform, f"PUT {worker}/connectors/items/config", query)
    wait_for("the query", lambda: "pear" in platform.as_admin("consume", "items", "--from", "earliest"))
    succeeds(platform, f"DELETE {worker}/connectors/items")

    page = platform.console_page("alice", "schemas")
    assert "orders-value" in page and "lines-value" not in page


def test_services_run_against_apache_kafka(folder):
    platform = Platform(folder, Kind.KAFKA)
    with ExitStack() as stack:
        stack.enter_context(platform.node)
        platform.grant_services()
        for name in ["registry", "proxy", "tables"]:
            platform.urls[name] = f"https://{stack.enter_context(platform.separate(name)).address}"
        check_all_services(platform, ready(platform, stack.enter_context(platform.separate("connect"))))
        assert "rights of a super user" in start_as_node(platform, "registry", "registry")


def test_check_prints_the_expansion_without_the_secret(platform, worker):
    beside = platform.run("serve", platform.node.properties, "--check")
    assert "all other checks passed" in beside.stderr
    for key, file in [("listener.name.client.ssl.keystore.location", "public"), ("vltava.ssl.crl.location", "crl"),
                      ("vltava.registry.kafkastore.ssl.keystore.location", "registry"),
                      ("vltava.tables.schema.registry.ssl.keystore.location", "tables")]:
        assert f"{key}={platform.node_files}/{file}.pem" in beside.stderr
    assert "vltava.proxy.peer.secret=" in beside.stderr and "the proxies' secret" not in beside.stderr

    done = platform.run(*platform.separate("connect").command[1:], "--check", "--json")
    report = json.loads(done.stdout)
    assert (done.returncode, report["warnings"]) == (0, [])
    assert report["inherited"]["admin.ssl.keystore.location"] == f"{platform.worker_files}/connectors.pem"
    assert report["inherited"]["vltava.ssl.crl.location"] == f"{platform.worker_files}/crl.pem"
    assert report["inherited"]["group.id"] == "vltava-connect"


def test_the_client_listener_presents_the_public_certificate(platform):
    context = ssl.create_default_context(cafile=platform.company)
    with context.wrap_socket(socket.create_connection(("127.0.0.1", platform.node.port)),
                             server_hostname="127.0.0.1") as connection:
        assert "public" in str(connection.getpeercert()["subject"])


def start_as_node(platform, service, file):
    """Starts a service whose file has a node's certificate, and returns its error."""
    directory = platform.folder / f"super-{file}"
    shutil.copytree(platform.worker_files if service == "connect" else platform.node_files, directory)
    shutil.copy(platform.node_files / "node.pem", directory / f"{file}.pem")
    command = platform.separate(service, directory).command[1:]
    assert platform.run(*command, "--check").returncode == 1
    done = platform.run(*command)
    assert done.returncode == 1
    return done.stderr


@pytest.mark.parametrize(("service", "file"), [("proxy", "proxy"), ("connect", "connect"), ("connect", "connectors")])
def test_no_process_starts_as_a_super_user(platform, service, file):
    assert f"{file}.pem has the rights of a super user" in start_as_node(platform, service, file)


def test_no_service_in_a_node_starts_as_a_super_user(folder):
    platform = Platform(folder, Kind.VLTAVA)
    https = "vltava.proxy.listeners.https.ssl.keystore"
    with platform.node.properties.open("a") as file:
        file.write(f"super.users=User:admin;{principal('node')};{principal('registry')}\n")
        file.write(f"{https}.type=PEM\n{https}.location={platform.node_files}/node.pem\n")
    with platform.node:
        wait_for("the console", lambda: platform.call(f"GET {platform.urls['console']}/login"))
        causes = ["rights of a super user", "never loads a node's certificate"]
        wait_for("both causes", lambda: all(cause in platform.node.log.read_text() for cause in causes))
        for name in ["registry", "proxy"]:
            with pytest.raises(OSError, match="refused"):
                platform.call(f"GET {platform.urls[name]}/")


def test_only_the_registry_accepts_certificates_and_only_of_the_cluster(platform, worker):
    node = platform.node_files / "node.pem"
    assert platform.call(f"GET {platform.urls['registry']}/subjects", certificate=node)[0] == 200
    for url in [f"{platform.urls['proxy']}/topics", f"{platform.urls['tables']}/v1/namespaces", f"{worker}/connectors"]:
        assert platform.call(f"GET {url}", certificate=node)[0] == 401
    foreign = issue(platform.company, "node", platform.folder / "foreign.pem")
    with pytest.raises(OSError, match="alert|reset|Broken pipe|EOF"):
        platform.call(f"GET {platform.urls['registry']}/subjects", certificate=foreign)


def test_a_registry_forwards_a_caller_with_a_certificate(platform):
    shop = issue(platform.authority, "shop", platform.folder / "shop.pem")
    platform.grant(principal("shop"), "first", "second")

    def announcements():
        return platform.as_admin("consume", "_schemas", "--from", "earliest", "--json").count("NOOP")
    writer = platform.urls["registry"]
    succeeds(platform, f"POST {writer}/subjects/first/versions", {"schema": '"int"'}, certificate=shop)
    before = announcements()
    with platform.separate("registry") as second:
        url = f"https://{second.address}"
        succeeds(platform, f"POST {url}/subjects/second/versions", {"schema": '"long"'}, certificate=shop)
        assert platform.call(f"POST {url}/subjects/third/versions", {"schema": '"long"'}, certificate=shop)[0] == 403
    assert announcements() == before > 0


def test_proxies_forward_to_each_other_with_the_shared_secret(platform):
    v2 = "application/vnd.kafka.v2+json"
    succeeds(platform, f"POST {platform.urls['proxy']}/consumers/readers", {"name": "first"}, media_type=v2)
    with platform.separate("proxy") as second:
        succeeds(platform, f"DELETE https://{second.address}/consumers/readers/instances/first", media_type=v2)


@pytest.mark.parametrize("keys", [{}, {"consumer.override.group.id": "vltava-connect", "topics": "open"}])
def test_a_connector_cannot_read_the_config_topic_or_join_the_workers(platform, worker, keys):
    name = f"peek-{len(keys)}"
    platform.as_admin("topics", "create", "open", "--if-not-exists")
    platform.grant(principal("connectors"), "open")
    sink = {"connector.class": "file-sink", "topics": "connect-configs", "file": f"{name}.out", **keys}
    succeeds(platform, f"PUT {worker}/connectors/{name}/config", sink)
    assert "AUTHORIZATION_FAILED" in failure(platform, worker, name)
    succeeds(platform, f"DELETE {worker}/connectors/{name}")


def test_a_connector_cannot_use_the_identity_directory(platform, worker):
    (platform.worker_files / "note.txt").write_text("key=value\n")
    (platform.folder / "link.txt").symlink_to(platform.worker_files / "note.txt")
    certificate = str(platform.worker_files / "connectors.pem")
    for keys in [{"file": "connect/note.txt"}, {"file": "link.txt"},
                 {"topic": f"${{file:{platform.worker_files}/note.txt:key}}"},
                 {"producer.override.ssl.keystore.location": certificate},
                 {"value.converter": "avro", "value.converter.schema.registry.ssl.keystore.location": certificate}]:
        status, body = platform.call(f"PUT {worker}/connectors/files/config", file_source(platform, "files", **keys))
        assert (status, "connectors may not" in body["message"]) == (400, True), (keys, body)


def test_a_worker_in_a_node_inherits_nothing_and_denies_the_directory(folder):
    platform = Platform(folder, Kind.VLTAVA)
    address = reserve_address()
    keys = {"listener": address, "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": "admin",
            "ssl.ca.location": shutil.copy(platform.node_files / "trust.pem", folder), "offset.storage.partitions": 1}
    with platform.node.properties.open("a") as file:
        file.writelines(f"vltava.connect.{key}={value}\n" for key, value in keys.items())
    inherited = json.loads(platform.run("serve", platform.node.properties, "--check", "--json").stdout)["inherited"]
    assert not any(key.startswith("vltava.connect.") for key in inherited)

    source = file_source(platform, "files", file="node/proxy.secret")
    with platform.node:
        request = f"PUT http://{address}/connectors/files/config"
        _, body = wait_for("a response", lambda: platform.call(request, source), until=lambda it: it[0] != 503)
    assert "connectors may not" in body["message"]


def test_an_override_that_loses_the_identity_gets_a_warning(platform, worker):
    source = file_source(platform, "warned", **{"producer.override.ssl.protocol": "TLSv1.3"})
    _, body = platform.call(f"PUT {worker}/connector-plugins/file-source/config/validate", {"name": "warned", **source})
    assert "inherits no identity" in json.dumps(body)


@pytest.mark.parametrize("key", ["producer.override.bootstrap.servers", "value.converter.schema.registry.url"])
def test_the_connectors_certificate_goes_to_no_other_address(platform, worker, key):
    name = key.split(".")[0]
    platform.as_admin("topics", "create", name)
    platform.grant(principal("connectors"), name)
    with closing(OtherServer(platform)) as other:
        address = f"https://{other.address}" if key.endswith("url") else other.address
        source = file_source(platform, name, **{"value.converter": "avro", key: address})
        succeeds(platform, f"PUT {worker}/connectors/{name}/config", source)
        wait_for("two connections", lambda: len(other.presented) >= 2)
        succeeds(platform, f"DELETE {worker}/connectors/{name}")
        assert not any(other.presented)


def test_services_without_acls_fail_health_until_their_remedies_are_pasted(tmp_path):
    platform = Platform(tmp_path, Kind.VLTAVA)

    def denied():
        listed = platform.try_as_admin("cluster", "conditions", "--name", "service-denied", "--json").stdout
        return {found["subject"]["key"]: found for found in json.loads(listed or "{}").get("conditions", [])}

    def paste_remedies(*services):
        found = wait_for("the conditions", denied, until=lambda it: set(services) <= set(it))
        assert platform.try_as_admin("cluster", "health").returncode == 3
        for condition in found.values():
            platform.as_admin(*shlex.split(condition["command"])[1:])
        wait_for("a healthy cluster", lambda: platform.try_as_admin("cluster", "health").returncode == 0)

    with platform.node, platform.separate("connect") as server:
        paste_remedies("registry", "tables", "connect")
        platform.grant_services()
        worker = ready(platform, server)
        check_all_services(platform, worker)
        assert not denied()

        for service in ["registry", "tables", "connect"]:
            platform.as_admin("acls", "remove", "--principal", principal(service), "--execute")
        paste_remedies("registry", "tables", "connect")
        succeeds(platform, f"POST {platform.urls['registry']}/subjects/later/versions", {"schema": SCHEMA})
        succeeds(platform, f"PUT {worker}/connectors/later/config", file_source(platform, "later", topic="lines"))

        # One missing ACL is found too, and a deny ACL has another remedy.
        denial = ["--principal", principal("connect"), "--operation", "read", "--topic", "connect-configs", "--deny"]
        platform.as_admin("acls", "add", *denial)
        condition = wait_for("the denied worker", lambda: denied().get("connect"))
        explained = platform.try_as_admin(*shlex.split(condition["command"])[1:])
        assert "connect-configs" in explained.stdout, explained


def test_broker_validates_schema_ids_with_the_nodes_certificate(platform):
    platform.as_admin("topics", "create", "validated", "--config", "confluent.value.schema.validation=true")
    url = f"POST {platform.urls['proxy']}/topics/validated"
    records = {"value_schema": SCHEMA, "records": [{"value": {"item": "pear"}}]}
    assert succeeds(platform, url, records, media_type=AVRO)["offsets"][0]["offset"] == 0

    # The id 9999 in front of an empty payload.
    unknown = {"records": [{"value": "AAAAJw8="}]}
    _, body = platform.call(url, unknown, media_type="application/vnd.kafka.binary.v2+json")
    assert "schema id 9999, which is not registered" in str(body)
