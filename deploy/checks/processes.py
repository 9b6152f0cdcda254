"""The chart's three default pods as processes, each on a loopback address of its own. It needs Linux."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.expectations import CheckError, expect
from harness.metadata import await_metadata_by_metrics
from harness.waiting import TIMEOUT_SECONDS
from programs import http_get, vltava, wait_until
from rendering import DOMAIN, mount, of_kind, render

HOSTS = [f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.{1 + ordinal}" for ordinal in range(3)]
# Added to the chart's ports, which another server may have on all addresses.
SHIFT = 5000


def servers(port: int) -> str:
    return ",".join(f"{host}:{port + SHIFT}" for host in HOSTS)


def passes(ordinal: int, path: str = "/ready?in-sync") -> bool:
    return http_get(HOSTS[ordinal], 9644 + SHIFT, path) is not None


def await_brokers() -> None:
    """Waits until the last change has reached all brokers."""
    await_metadata_by_metrics([f"{host}:{9644 + SHIFT}" for host in HOSTS])


class Pods:
    def __init__(self, work: Path, *values: str) -> None:
        self.work, self.data = work, Path(tempfile.mkdtemp(dir=work))
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.stateful_set = of_kind(render(work, *values), "StatefulSet")[0]

    def start(self, ordinal: int, binary: Path) -> None:
        host = HOSTS[ordinal]

        def localize(text: str) -> str:
            text = re.sub(rf"kafka-vltava-broker-(\d)\.{DOMAIN}", lambda it: HOSTS[int(it[1])], text)
            text = re.sub(r"\b(9[01]9[2-6]|9644)\b", lambda it: str(int(it[0]) + SHIFT), text)
            text = text.replace("$POD_NAME.$POD_DOMAIN", host).replace("0.0.0.0", host).replace("://:", f"://{host}:")
            return re.sub(r"log\.dirs=.*", f"log.dirs={self.data}/{ordinal}", text)

        command, env = mount(self.work, self.stateful_set, ordinal, binary, localize)
        with (self.data / f"{ordinal}.log").open("a") as log:
            self.nodes[ordinal] = subprocess.Popen(command, env=env, stdout=log, stderr=log)

    def wait(self) -> None:
        def has_ended() -> bool:
            return any(node.poll() is not None for node in self.nodes.values())

        wait_until("all nodes are ready", lambda: has_ended() or all(map(passes, self.nodes)))
        expect(not has_ended(), "a node has ended")

    def roll(self, values: str = "", binary: Path | None = None) -> None:
        """Replaces the nodes as a StatefulSet does, by default with the current binary."""
        self.stateful_set = of_kind(render(self.work, "--set", values), "StatefulSet")[0]
        for ordinal in sorted(self.nodes, reverse=True):
            self.nodes[ordinal].terminate()
            expect(self.nodes[ordinal].wait(TIMEOUT_SECONDS) == 0, f"node {ordinal} did not stop cleanly")
            self.start(ordinal, binary or vltava())
            self.wait()


@contextmanager
def three_nodes(work: Path, binary: Path, *values: str) -> Iterator[Pods]:
    cluster = Pods(work, *values)
    try:
        for ordinal in range(len(HOSTS)):
            cluster.start(ordinal, binary)
        cluster.wait()
        yield cluster
    except CheckError:
        for log in sorted(cluster.data.glob("*.log")):
            print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n")
        raise
    finally:
        for node in cluster.nodes.values():
            node.kill()
            node.wait()
