"""On a cluster with ACLs and quotas, an error or a warning says who lacks what."""

import os
import subprocess

import pytest

from connect.servers import Worker
from harness.environment import IS_LONG, VLTAVA
from harness.node import SingleNode
from harness.ports import reserve_address
from harness.topics import command
from harness.waiting import wait_for
from sql.support import NODE_SETTINGS, Record, Sql

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class LoginNode(SingleNode):
    """Its main listener is for a super user."""

    def __init__(self, folder, registry):
        self.login = reserve_address()
        super().__init__(folder, {
            **NODE_SETTINGS,
            "vltava.registry.listener": registry,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
            "listener.name.login.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.login.plain.sasl.jaas.config":
                f'{MODULE} user_admin="secret" user_team="secret" user_worker="secret";',
        })

    def listeners(self):
        return [*super().listeners(), f"LOGIN://{self.login}"]


@pytest.fixture(scope="module")
def sql(module_folder):
    registry = reserve_address()
    with LoginNode(module_folder, registry) as node:
        yield Sql(node, f"http://{registry}")


@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"] if IS_LONG else ["disabled"])
def test_each_denial_of_a_connector_names_its_permission(sql, folder, monkeypatch, exactly_once):
    def allow(operation, *resource):
        command(sql.node, "acls", "add", "--principal", "User:worker", "--operation", operation, *resource)

    def status():
        arguments = [VLTAVA, "connect", "status", target, "--user", "admin", "--password-file", password, "--json"]
        return subprocess.run(arguments, capture_output=True, text=True, check=False).stdout

    group, source, target = (f"{it}-{exactly_once}" for it in ("workers", "source", "target"))
    sql.fill(source, [Record(None, "x")])
    allow("all", "--prefixed", "--topic", group, "--transactional-id", group)
    password = folder / "password"
    password.write_text("secret")
    login = {"bootstrap.servers": sql.node.login, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    settings = {"exactly.once.source.support": exactly_once, "http.authentication": "required",
                **{f"{client}.{key}": value for key, value in login.items()
                   for client in ("http.authentication", "consumer", "producer")},
                **{f"{client}.sasl.jaas.config": f'{MODULE} username="worker" password="secret";'
                   for client in ("consumer", "producer")}}

    with Worker(folder, sql.node, group, settings) as worker:
        monkeypatch.setenv("VLTAVA_CONNECT_URL", worker.url)
        create = [f'SELECT _value FROM "{source}"', "--every", "1s", "--from", "earliest", "--into", target]
        assert "--http-user" in sql.error(*create)
        create += ["--connect-password-file", str(password), "--connect-user"]
        command(sql.node, "acls", "add", "--principal", "User:team", "--operation", "describe",
                "--group", f"connect-{target}")
        for name in ("unknown", target):
            assert "needs ALTER on the cluster" in sql.error(*create, "team", "--name", name)
        assert target not in command(sql.node, "topics", "list")

        created = sql.run(*create, "admin", "-X", "basic.auth.user.info=admin:secret")
        assert f"needs Read on {source}, and Write on {target}" in created.stdout
        assert "credentials for the registry are not passed on" in created.stderr
        wait_for("the denied read", status, until=lambda it: "grant Read on it to User:worker" in it)
        allow("read", "--topic", source)
        wait_for("the denied write", status, until=lambda it: f"User:worker --operation write --topic {target}`" in it)


def test_a_throttled_query_names_the_quota(sql, folder):
    sql.fill("bulky", [Record(None, os.urandom(100_000).hex())] * 3)
    command(sql.node, "quotas", "alter", "--client-id", "slow", "--set", "consumer_byte_rate=1000")
    errors = folder / "errors"
    arguments = sql.command("SELECT count(*) FROM bulky", "-X", "client.id=slow")
    with errors.open("w") as file, subprocess.Popen(arguments, stderr=file) as query:
        try:
            wait_for("the warning", errors.read_text, until=lambda it: "a quota throttles" in it)
        finally:
            query.kill()


def test_a_connector_has_a_lag_before_its_first_position(sql, folder):
    sql.fill("heavy", [Record(None, os.urandom(200_000).hex())] * 3)
    command(sql.node, "quotas", "alter", "--client-id", "connector-consumer-slow-0", "--set", "consumer_byte_rate=1000")
    with Worker(folder, sql.node, "throttled") as worker:
        create = ["SELECT count(*) FROM heavy", "--every", "1s", "--into", "slow", "--connect-url", worker.url]
        assert sql.run(*create).returncode == 0
        wait_for("the lag", lambda: str(worker.request("GET", "/connectors/slow/status").body),
                 until=lambda it: "behind_ms" in it and "a quota throttles" in it)
        assert not worker.call("GET", "/connectors/slow/offsets")["offsets"]
