"""Kafka's ACL tool changes ACLs over SASL_SSL, and they apply to librdkafka, kafka-python and the Java client.

This is a short form of check.py, with its node and its clients. AGAINST=kafka checks the expected results.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from harness.environment import AGAINST
from security.check import LISTENERS, Script, certificates, settings
from security.node import serving
from security.provider import Provider

ACL_TOOL = "org.apache.kafka.tools.AclCommand"
DENIED = "TOPIC_AUTHORIZATION_FAILED"
ORDERS = ["--topic", "orders", "--resource-pattern-type", "prefixed"]

# The name, the expected result, and the action.
Step = tuple[str, str, Callable[[], object]]


def steps(script: Any) -> Iterator[Step]:
    def tool(*words: str, user: str = "admin") -> object:
        script.java("tool", ACL_TOOL, *words, user=user, password=f"{user}-secret")
        return script.told["java: tool"][0]

    def produce(user: str, topic: str) -> object:
        files = f"{script.folder}/{user}"
        config = script.librdkafka("SSL", ssl_certificate_location=f"{files}.pem", ssl_key_location=f"{files}.key")
        return script.rd_produce(topic, config)

    alice = script.kafka_python("SASL_SSL", sasl_mechanism="SCRAM-SHA-512", sasl_plain_username="alice",
                                sasl_plain_password="alice-secret")
    consume = partial(script.py_consume, "orders", config=alice)
    allow = ["--allow-principal", "User:alice", "--producer", "--consumer", "--group", "readers", *ORDERS]
    deny = ["--deny-principal", "User:*", "--operation", "Write", "--topic", "orders-secret"]
    yield "a super user creates topics", "ok", partial(script.rd_create, ["orders", "orders-secret", "other"])
    yield "Java allows a prefix", "exit code 0", partial(tool, "--add", *allow)
    yield "Java denies a topic", "exit code 0", partial(tool, "--add", *deny)
    yield "Java as another user", "ClusterAuthorizationException", partial(tool, "--list", user="alice")
    yield "librdkafka, allowed topic", "ok", partial(produce, "alice", "orders")
    yield "librdkafka, denied topic", DENIED, partial(produce, "alice", "orders-secret")
    yield "librdkafka, topic without ACLs", DENIED, partial(produce, "alice", "other")
    yield "librdkafka, another certificate", DENIED, partial(produce, "bob", "orders")
    yield "kafka-python, allowed group", "b'value'", partial(consume, "readers")
    yield "kafka-python, another group", "GroupAuthorizationFailedError", partial(consume, "others")
    yield "Java removes the prefix", "exit code 0", partial(tool, "--remove", "--force", *ORDERS)
    yield "librdkafka, after the removal", DENIED, partial(produce, "alice", "orders")


def test_acls_apply_to_all_clients(folder, checks):
    certificates(folder)
    provider = Provider(folder)
    users = ["SCRAM-SHA-512=[name=alice,password=alice-secret]"]
    with serving(AGAINST, folder, LISTENERS, settings(folder), users) as ports:
        script = Script(folder, ports, provider)
        for name, expected, action in steps(script):
            script.step(name, action)
            checks.verify(name, script.told[name] == expected, f"{script.told[name]}, not {expected}")
