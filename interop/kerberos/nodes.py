"""A node with GSSAPI for clients, and the command line as its client."""

import os
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path

from harness.environment import VLTAVA, Kind
from harness.node import Node, combined_settings, new_cluster_id
from harness.ports import reserve_port
from harness.waiting import TIMEOUT_SECONDS
from kerberos.realm import Realm


class KerberosNode(Node):
    """A formatted cluster of one node. `port` needs no authentication, and `secured` needs Kerberos."""

    def __init__(self, realm: Realm, settings: Mapping[str, object] | None = None, kind: Kind = Kind.VLTAVA) -> None:
        super().__init__(kind.name.lower(), realm.folder.parent, kind=kind)
        self.secured = reserve_port()
        self.bootstrap = f"localhost:{self.secured}"
        self.configure(combined_settings([self]), realm.listeners("SASL_PLAINTEXT"), {
            "advertised.listeners": f"PLAINTEXT://{self.address},SASL_PLAINTEXT://{self.bootstrap}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "offsets.topic.num.partitions": 1,
            "connection.failed.authentication.delay.ms": 0,
            "delegation.token.secret.key": "only for tests",
        }, settings or {})
        self.format(cluster_id=new_cluster_id(), by=Kind.VLTAVA)

    def listeners(self) -> list[str]:
        return [*super().listeners(), f"SASL_PLAINTEXT://127.0.0.1:{self.secured}"]

    def is_ready(self) -> bool:
        """A node opens its listeners one after the other."""
        with socket.create_connection(("127.0.0.1", self.secured), 1):
            return super().is_ready()


def vltava(*words: object, stdin: str = "", fails: bool = False, env: Mapping[str, str] | None = None,
           program: Path = VLTAVA) -> str:
    """Returns the output of a command that must succeed, or both outputs of one that must fail."""
    done = subprocess.run([str(program), *map(str, words)], input=stdin, capture_output=True, text=True, check=False,
                          env={**os.environ, **(env or {})}, timeout=3 * TIMEOUT_SECONDS)
    if (done.returncode != 0) != fails:
        raise AssertionError(f"{words} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout + done.stderr if fails else done.stdout
