"""Debian's kcat, whose librdkafka repeats its nonce in SCRAM's final message. Apache Kafka 4 rejects that."""

import subprocess

import pytest

from harness.node import Node, combined_settings, new_cluster_id
from harness.ports import reserve_address
from harness.topics import create_topic
from harness.waiting import TIMEOUT_SECONDS

MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")


class ScramNode(Node):
    """`address` needs no authentication, and `secured` needs SCRAM."""

    def __init__(self, folder):
        super().__init__("scram", folder)
        self.secured = reserve_address()
        self.configure(combined_settings([self]), {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        })
        logins = [f"--add-scram={mechanism}=[name=alice,password=secret]" for mechanism in MECHANISMS]
        self.format(*logins, cluster_id=new_cluster_id())

    def listeners(self):
        return [*super().listeners(), f"SASL_PLAINTEXT://{self.secured}"]


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_kcat_authenticates_with_scram(folder, mechanism):
    with ScramNode(folder) as node:
        create_topic(node, "orders")
        kcat = ["kcat", "-b", node.secured, "-t", "orders", "-X", "security.protocol=SASL_PLAINTEXT",
                "-X", f"sasl.mechanism={mechanism}", "-X", "sasl.username=alice", "-X", "sasl.password=secret"]
        subprocess.run([*kcat, "-P"], input="first\n", text=True, check=True, timeout=TIMEOUT_SECONDS)
        assert subprocess.check_output([*kcat, "-C", "-c", "1"], text=True, timeout=TIMEOUT_SECONDS) == "first\n"
