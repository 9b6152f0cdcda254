"""`vltava proxy serve`, as a process of its own."""

from collections.abc import Mapping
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
