"""ACLs for groups: the manual's page, the Schema Registry, the console, and a cluster with Apache Kafka."""

import json
import re
import urllib.error
import urllib.parse
import urllib.request
from contextlib import closing

from harness import protocol
from harness.environment import Kind
from harness.java import kafka_java
from harness.node import Node, combined_settings
from harness.pages import Shell, steps
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, eventually, wait_for
from oauth.nodes import AUTHORIZER, create_topic, listeners, validator_jaas, vltava, with_token
from oauth.originals import STRIMZI_JARS

CLAIM = {"vltava.acl.groups.claim": "groups"}
TOPIC_AUTHORIZATION_FAILED = 29
CLUSTER_AUTHORIZATION_FAILED = 31


def add_acl(node, principal, *words):
    return vltava("acls", "add", "--principal", principal, "--operation", "all", *words, "-b", node.address)


def test_page(folder, provider):
    node = Node("server", folder)
    address = reserve_address()
    node.configure(combined_settings([node]), AUTHORIZER, {
        "listeners": ",".join([*node.listeners(), f"CLIENT://{address}"]),
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT"})
    node.format()
    *settings, acls = steps("how-to/strimzi-oauth.md")
    with closing(Shell(folder, {"VLTAVA_BROKERS": node.address},
                       lambda text: text.replace("https://id.example.com", provider.origin))) as shell:
        for step in settings:
            shell.run(step)
        with node:
            shell.run(acls)
            assert vltava("acls", "add", "--principal", "User:alice", "--operation", "describe,describe-configs",
                          "--cluster", "-b", node.address).returncode == 0
            token = provider.access_token("id-7", iss=provider.origin, preferred_username="alice", groups=["billing"])
            done = vltava("acls", "explain", "--operation", "write,delete", "--topic", "orders", "--json",
                          *with_token(folder, address, token))
    explained = json.loads(done.stdout)
    assert (explained["principal"], explained["groups"]) == ("User:alice", ["billing"])
    assert [(it["allowed"], bool(it["acl"])) for it in explained["decisions"]] == [(True, True), (False, False)]


def status(url, token):
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
            return response.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_registry_has_the_brokers_principal_and_groups(folder, provider):
    node = Node("registry", folder)
    module = validator_jaas(provider, {"username.claim": "preferred_username", "username.prefix": "idp-"})
    settings, addresses = listeners(node, {"CLIENT": module})
    registry = reserve_address()
    node.configure(combined_settings([node]), settings, AUTHORIZER, CLAIM, {
        "vltava.registry.listener": registry,
        "vltava.registry.http.authentication.bootstrap.servers": addresses["CLIENT"],
        "vltava.registry.http.authentication.security.protocol": "SASL_PLAINTEXT"})
    node.format()
    with node:
        for words in [["Group:guests", "--deny"], ["User:idp-alice"], ["Group:staff"]]:
            assert add_acl(node, *words, "--cluster").returncode == 0

        def mode(user, *groups):
            return status(f"http://{registry}/mode", provider.access_token(user, groups=groups))

        wait_for("the registry", lambda: mode("bob", "staff") == 200)
        assert (mode("bob"), mode("alice")) == (403, 200)
        assert (mode("alice", "guests"), mode("bob", "staff", "guests")) == (403, 403)


def topics_in_console(address, token):
    """The list of topics, after a login with this token."""
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    browser.addheaders = [("Origin", f"http://{address}")]

    def page(path, form=None):
        body = form and urllib.parse.urlencode(form).encode()
        with browser.open(f"http://{address}{path}", body, TIMEOUT_SECONDS) as response:
            return response.read().decode()

    hidden = dict(re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', page("/login")))
    page("/login", hidden | {"token": token})
    return set(re.findall(r"topic-for-\w+", page("/topics")))


def test_console_follows_the_groups(folder, provider):
    node = Node("console", folder)
    settings, addresses = listeners(node, {"CLIENT": validator_jaas(provider)})
    console = reserve_address()
    node.configure(combined_settings([node]), settings, AUTHORIZER, CLAIM, {
        "vltava.console.listener": console, "vltava.console.bootstrap.servers": addresses["CLIENT"],
        "vltava.console.security.protocol": "SASL_PLAINTEXT", "vltava.console.sasl.enabled.mechanisms": "OAUTHBEARER"})
    node.format()
    with node:
        assert vltava("topics", "create", "topic-for-all", "topic-for-staff", "-b", node.address).returncode == 0
        for words in [["Group:staff", "--topic", "*", "--include-internal"],
                      ["Group:guests", "--deny", "--topic", "topic-for-staff"]]:
            assert add_acl(node, *words).returncode == 0

        def topics(*groups):
            return topics_in_console(console, provider.access_token("alice", groups=groups))

        eventually("the topics of staff", lambda: topics("staff"), {"topic-for-all", "topic-for-staff"})
        assert (topics("staff", "guests"), topics()) == ({"topic-for-all"}, set())


def test_apache_kafka_as_controller_grants_no_more_than_the_acls(folder, provider):
    kafka = Node("groups-kafka", folder, 1, Kind.KAFKA)
    kafka.jvm = kafka_java("-Xmx512m", classes=[STRIMZI_JARS])
    broker = Node("groups-broker", folder, 2, roles="broker")
    for node in (kafka, broker):
        settings, addresses = listeners(node, {"CLIENT": validator_jaas(provider)})
        node.configure(combined_settings([kafka]), settings, AUTHORIZER, CLAIM, {"log.cleaner.enable": "false"})
        node.format(by=Kind.VLTAVA)

    def findings():
        done = vltava("cluster", "check-migration", "--json", "-b", kafka.address)
        return {it["check"]: it["severity"] for it in json.loads(done.stdout)["findings"]}

    with kafka:
        eventually("the brokers", lambda: protocol.brokers(kafka.port), {1})
        assert findings() == {"strimzi-options": "warning"}
        for words in [["Group:guests", "--deny", "--topic", "denied"],
                      ["User:alice", "--topic", "*", "--include-internal"]]:
            assert add_acl(kafka, *words).returncode == 0
        with broker:
            eventually("the brokers", lambda: protocol.brokers(kafka.port), {1, 2})
            assert findings()["group-acls"] == "error"
            token = provider.access_token("alice", groups=["guests"])
            assert create_topic(addresses["CLIENT"], token, "denied") == TOPIC_AUTHORIZATION_FAILED
            assert create_topic(addresses["CLIENT"], token, "allowed") == CLUSTER_AUTHORIZATION_FAILED
            token = provider.access_token("alice", groups=["staff"])
            assert create_topic(addresses["CLIENT"], token, "allowed") == protocol.NONE
            conditions = ["cluster", "conditions", "-b", broker.address]
            wait_for("the condition", lambda: "broker 1 ignores" in vltava(*conditions).stdout)
