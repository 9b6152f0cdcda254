"""What a run of ./test is asked to do, and the areas that it can be limited to."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target"

# The folders under `crates`.
AREAS = ("admin", "base", "cli", "client", "connect", "data", "protocol", "rules", "server", "services", "streams")
# The areas that have suites in `interop`.
SUITE_AREAS = ("cli", "client", "connect", "server", "services", "streams")
# The packages outside an area's folder that belong to its run: the rules and libraries that its crates apply, and their
# tests. For example, the binary's tests kill brokers and fill their disks.
OTHER_FOLDERS = {
    "base": ("crates/rules/state-machine",),
    "server": ("crates/rules", "crates/testkit", "crates/cli/cli", "bench"),
    "services": ("crates/admin", "crates/data/record-filter", "crates/data/topic-sql", "crates/rules/balancing"),
    "streams": ("crates/rules/streams-plan", "python"),
}


@dataclass(frozen=True)
class Options:
    areas: tuple[str, ...] = ()
    only: tuple[str, ...] = ()
    fast: bool = False
    long: bool = False
    install: bool = False
    all: bool = False

    @property
    def is_short(self) -> bool:
        """Every argument chooses from the steps of --all, so only a run without one is the short run."""
        return self == Options()

    def covers(self, areas: tuple[str, ...]) -> bool:
        """Whether the run includes one of these areas."""
        return not self.areas or any(area in self.areas for area in areas)

    def includes(self, package: Path) -> bool:
        """Whether the run includes the package in this folder."""
        folders = [folder for area in self.areas for folder in (f"crates/{area}", *OTHER_FOLDERS.get(area, ()))]
        return not self.areas or any(package.is_relative_to(ROOT / folder) for folder in folders)


def is_ci() -> bool:
    return os.environ.get("CI") == "true"


def is_root() -> bool:
    return os.geteuid() == 0
