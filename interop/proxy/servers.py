"""`vltava proxy serve` as a process of its own, and a load balancer."""

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness.environment import VLTAVA
from harness.server import Server, write_properties
from proxy.callers import Caller


class Proxy(Server):
    def __init__(self, name: str, folder: Path, bootstrap: str, settings: Mapping[str, object] | None = None) -> None:
        super().__init__(name, folder)
        self.url = f"http://{self.address}"
        # The default registry is at a fixed port, which may belong to another program.
        keys = {"listeners": self.url, "bootstrap.servers": bootstrap, "schema.registry.url": "http://127.0.0.1:1"}
        file = write_properties(folder / f"{name}.properties", keys | dict(settings or {}))
        self.command = [str(VLTAVA), "proxy", "serve", str(file)]

    def caller(self, login: str = "") -> Caller:
        return Caller(self.address, login)


class Haproxy(Server):
    """It has HAProxy's defaults, and the two settings of docs/reference/rest-proxy.md."""

    def __init__(self, name: str, folder: Path, proxies: Sequence[Proxy]) -> None:
        super().__init__(name, folder)
        lines = ["global", "maxconn 200", "nbthread 1",
                 "defaults", "mode http", "timeout connect 60s", "timeout client 150s", "timeout server 150s",
                 "http-reuse always", "option abortonclose",
                 "listen proxies", f"bind {self.address}", *(f"server {it.name} {it.address}" for it in proxies)]
        file = folder / f"{name}.cfg"
        file.write_text("\n".join(lines) + "\n")
        self.command = [shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", str(file)]
