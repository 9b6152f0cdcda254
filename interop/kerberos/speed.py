"""Compares the CPU time that a broker needs for a Kerberos login. It takes about a minute.

    interop/run kerberos-speed

A login is a new connection, SaslHandshake and the exchange of Java's client, with a cached ticket. Apache Kafka runs
with the JVM's optimizing compiler and without logging, and is warmed up first.
"""

import os
import tempfile
import time
from pathlib import Path

from harness.environment import KAFKA_LIBS, Kind
from harness.java import NO_LOGGING
from harness.waiting import wait_for
from kerberos.client import Connection, Context, Credential, Rejected
from kerberos.nodes import KerberosNode
from kerberos.realm import Realm, running_realm

SCALE = float(os.environ.get("SCALE", "1"))
WARM_UP_SECONDS = {Kind.KAFKA: 30, Kind.VLTAVA: 2}
MEASURED_SECONDS = 8


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def log_in_for(seconds: float, node: KerberosNode, credential: Credential) -> int:
    """Returns the number of logins, which is at least one."""
    count = 0
    end = time.monotonic() + seconds * SCALE
    while count == 0 or time.monotonic() < end:
        context = Context(credential)
        with Connection(node.secured) as connection:
            connection.log_in(context)
        context.close()
        count += 1
    return count


def measure(realm: Realm, kind: Kind) -> None:
    credential = Credential(realm.keytab("alice"), "alice")
    node = KerberosNode(realm, kind=kind)
    node.jvm = ["java", "-Xmx1g", *realm.java_options, f"-Dlog4j2.configurationFile={NO_LOGGING}", "-cp",
                f"{KAFKA_LIBS}/*"]
    with node:
        wait_for("a first login", lambda: log_in_for(0, node, credential), transient=(OSError, Rejected))
        log_in_for(WARM_UP_SECONDS[kind], node, credential)
        pid = node.running().pid
        before = cpu_seconds(pid)
        count = log_in_for(MEASURED_SECONDS, node, credential)
        microseconds = (cpu_seconds(pid) - before) / count * 1e6
        print(f"{kind.value:14} {microseconds:6.0f} µs of CPU time per login ({count} logins)")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="kerberos-") as folder, running_realm(Path(folder)) as realm:
        for kind in Kind:
            measure(realm, kind)


if __name__ == "__main__":
    main()
