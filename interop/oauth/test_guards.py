"""Whoever creates a mirror or a connector cannot send the node's assertion or token to a host of their choice."""

import json
import urllib.error
import urllib.request

from harness.node import Node, SingleNode, combined_settings
from harness.ports import reserve_address
from harness.server import write_properties
from harness.waiting import TIMEOUT_SECONDS, wait_for
from oauth.nodes import LOGIN, SASL, jaas, listeners, validator_jaas, vltava

ASSERTION_FILE = "sasl.oauthbearer.assertion.file"
ENDPOINT = "sasl.oauthbearer.token.endpoint.url"


def test_mirror_uses_the_nodes_assertion_only_for_listed_hosts(folder, provider):
    source = Node("mirror-source", folder)
    settings, addresses = listeners(source, {"LISTED": validator_jaas(provider), "OTHER": validator_jaas(provider)})
    source.configure(combined_settings([source]), settings, {"inter.broker.listener.name": "PLAINTEXT"})
    source.format()
    assertion = folder / "assertion"
    assertion.write_text(provider.access_token("node"))
    url = f"{provider.origin}/mirror"
    allowed = f"{assertion},{url},{addresses['LISTED']}"
    target = SingleNode(folder, {"vltava.mirror.allowed.locations": allowed}, "mirror")
    login = SASL | {"bootstrap.servers": addresses["LISTED"], ENDPOINT: url, ASSERTION_FILE: assertion}
    strimzi = {"token.endpoint.uri": f"{provider.origin}/other", "client.id": "i",
               "client.assertion.location": assertion}

    def create(changes):
        file = write_properties(folder / "source.properties", login | changes)
        return vltava("mirrors", "create", "m", "--source", file, "-b", target.address)

    with source, target:
        for changes in [{"bootstrap.servers": addresses["OTHER"]}, {ENDPOINT: f"{provider.origin}/other"},
                        {"sasl.login.callback.handler.class": LOGIN, "sasl.jaas.config": jaas(strimzi)}]:
            assert "vltava.mirror.allowed.locations" in create(changes).stdout
        assert not provider.requests
        done = create({})
        assert done.returncode == 0, done.stdout
    assert {request.path for request in provider.requests} == {"/mirror"}


def post(url, document):
    request = urllib.request.Request(url, json.dumps(document).encode(), {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_connector_cannot_redirect_the_workers_assertion(folder, provider):
    node = Node("worker", folder)
    settings, addresses = listeners(node, {"CLIENT": validator_jaas(provider)})
    assertion = folder / "assertion"
    assertion.write_text(provider.access_token("worker"))
    (folder / "lines").write_text("a line\n")
    worker = reserve_address()
    login = SASL | {"bootstrap.servers": addresses["CLIENT"], ENDPOINT: f"{provider.origin}/worker",
                    ASSERTION_FILE: assertion}
    node.configure(combined_settings([node]), settings, {"vltava.connect.listener": worker},
                   {f"vltava.connect.producer.{key}": value for key, value in login.items()})
    node.format()
    other = f"{provider.origin}/other"
    strimzi = jaas({"token.endpoint.uri": other, "client.id": "i", "client.assertion.location": assertion})

    def create(overrides):
        config = {"connector.class": "FileStreamSource", "file": str(folder / "lines"), "topic": "lines"}
        config |= {f"producer.override.{key}": value for key, value in overrides.items()}
        return post(f"http://{worker}/connectors", {"name": "lines", "config": config})

    with node:
        wait_for("the worker", lambda: vltava("connect", "list", "--url", f"http://{worker}").returncode == 0)
        for overrides, problem in [
            ({ENDPOINT: other}, "client.credentials.client.id"),
            ({"bootstrap.servers": node.address}, "client.credentials.client.id"),
            ({ENDPOINT: other, ASSERTION_FILE: str(assertion)}, "may not use a worker's"),
            ({"sasl.login.callback.handler.class": LOGIN, "sasl.jaas.config": strimzi}, "may not use a worker's"),
        ]:
            status, body = create(overrides)
            assert status == 400
            assert problem in body
        assert create({})[0] == 201
        wait_for("the worker's request", lambda: any(request.path == "/worker" for request in provider.requests))
    assert all(request.path != "/other" for request in provider.requests)
