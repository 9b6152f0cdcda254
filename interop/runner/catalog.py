"""Reads suites.toml, and selects suites from it. That file describes the keys."""

import os
import shutil
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.environment import CACHE, INTEROP, ROOT, installed, postgres_programs

AREAS = ("server", "client", "connect", "streams", "services", "cli")
PLACEHOLDERS = {"{root}": str(ROOT), "{cache}": str(CACHE)}
# Cargo reuses the build of ./test only for the same selection of packages.
PACKAGES = os.environ.get("CARGO_PACKAGES", "--workspace").split()
INSTALL = "run `./test --only tools`"
# Under .ci/delays/run with long delays, a suite takes several times as long.
DELAYED_LIMIT_FACTOR = 5


class UsageError(Exception):
    """The command line or suites.toml asks for something that does not exist."""


@dataclass(frozen=True)
class Setup:
    """Something that is downloaded or built before a suite runs."""

    name: str
    folder: str
    needs: list[str] = field(default_factory=list)
    after: list[str] = field(default_factory=list)
    venv: bool = False
    jars: str = ""
    jar_options: list[str] = field(default_factory=list)
    commands: list[list[str]] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    inputs: list[str] = field(default_factory=list)
    outputs: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Suite:
    name: str
    folder: str
    areas: list[str]
    runner: str
    arguments: list[str] = field(default_factory=list)
    short: list[str] = field(default_factory=list)
    python: str = ""
    when: str = "default"
    needs: list[str] = field(default_factory=list)
    # Includes the virtual environment and the setups that these depend on, each after its dependencies.
    setups: list[Setup] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    common_broker: bool = False
    broker_settings: dict[str, str] = field(default_factory=dict)
    shards: int = 1
    seconds: int = 0
    limit: int = 600

    def missing(self, binary: Path | None) -> str:
        """Why the suite cannot run and what enables it, or nothing. Without `binary`, Vltava is not looked for."""
        for need in [*self.needs, *(need for setup in self.setups for need in setup.needs)]:
            if need == "vltava":
                if binary and not binary.is_file():
                    return f"{binary} does not exist; run `cargo build --release`"
            elif not is_installed(need):
                return f"{need} is not installed; {INSTALL}"
        return ""


@dataclass(frozen=True)
class Catalog:
    setups: dict[str, Setup]
    suites: list[Suite]


def is_installed(need: str) -> bool:
    if need == "postgresql":
        return (postgres_programs() / "initdb").exists()
    return installed(need).exists() if "/" in need else shutil.which(need) is not None


def expand(value: Any) -> Any:
    """Replaces the placeholders in all strings of a TOML value."""
    if isinstance(value, dict):
        return {key: expand(item) for key, item in value.items()}
    if isinstance(value, list):
        return [it for item in value for it in (PACKAGES if item == "{packages}" else [expand(item)])]
    if isinstance(value, str):
        for placeholder, path in PLACEHOLDERS.items():
            value = value.replace(placeholder, path)
    return value


def load() -> Catalog:
    document = expand(tomllib.loads((INTEROP / "suites.toml").read_text()))
    setups = {name: Setup(name, **table) for name, table in document["setups"].items()}

    def with_dependencies(names: Sequence[str]) -> list[str]:
        return [found for name in names for found in [*with_dependencies(setups[name].after), name]]

    suites = []
    for name, table in document["suites"].items():
        names = ([table["python"]] if "python" in table else []) + table.pop("setups", [])
        if "MAX_DELAY_MS" in os.environ:
            table["limit"] = table.get("limit", Suite.limit) * DELAYED_LIMIT_FACTOR
        suites.append(Suite(name, setups=[setups[it] for it in dict.fromkeys(with_dependencies(names))], **table))
    return Catalog(setups, suites)


def select(suites: list[Suite], names: Sequence[str], is_long: bool) -> list[Suite]:
    """The suites with these names or in these folders. Without names, the default suites."""
    if not names:
        return [suite for suite in suites if suite.when == "default" or (is_long and suite.when == "long")]
    known = {suite.name for suite in suites} | {suite.folder for suite in suites if suite.when != "named"}
    if unknown := [name for name in names if name not in known]:
        raise UsageError(f"unknown suite: {', '.join(unknown)}; choose from {', '.join(sorted(known))}")
    return [suite for suite in suites if suite.name in names or (suite.folder in names and suite.when != "named")]


def client_suites(suites: list[Suite], selected: list[Suite], names: Sequence[str]) -> list[Suite]:
    """The selected suites that --nodes and --short apply to."""
    others = [suite.name for suite in selected if not suite.short and suite.name in names]
    clients = [suite for suite in selected if suite.short]
    if others or not clients:
        choices = ", ".join(suite.name for suite in suites if suite.short)
        raise UsageError(f"--nodes and --short do not apply to {', '.join(others or names)}; choose from {choices}")
    return clients
