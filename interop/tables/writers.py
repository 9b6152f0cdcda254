"""The table service as a process of its own, and the keys that make its background work happen within a test."""

from collections.abc import Mapping
from pathlib import Path

from harness.environment import VLTAVA
from harness.server import Server, write_properties
from harness.waiting import outlasting

QUICK: dict[str, object] = {
    "table.commit.interval.ms": 1000,
    "session.timeout.ms": outlasting(3000),
    "maintenance.interval.ms": 500,
    "merge.min.files": 3,
}
# The brokers' keys that go with these.
BROKER_SETTINGS: dict[str, object] = {"group.min.session.timeout.ms": 1000}


def in_node(address: str, folder: Path, settings: Mapping[str, object] | None = None) -> dict[str, object]:
    """The keys of a node that runs the service."""
    own = QUICK | {"listener": address, "state.dir": folder / f"state-{address}", **(settings or {})}
    return BROKER_SETTINGS | {f"vltava.tables.{key}": value for key, value in own.items()}


class Writer(Server):
    """`vltava tables serve`. A change of `settings` applies from its next start."""

    def __init__(self, name: str, folder: Path, bootstrap: str, settings: Mapping[str, object]) -> None:
        super().__init__(name, folder)
        self.url = f"http://{self.address}"
        own = {"listeners": self.url, "bootstrap.servers": bootstrap, "state.dir": folder / f"{name}-state"}
        self.settings = QUICK | own | dict(settings)

    def command_line(self) -> list[str]:
        file = write_properties(self.folder / f"{self.name}.properties", self.settings)
        return [str(VLTAVA), "tables", "serve", str(file)]
