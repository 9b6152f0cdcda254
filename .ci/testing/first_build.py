"""Lints the workspace while its first build compiles it.

`cargo clippy` repeats the compiler's analysis of every crate. Clippy's driver is also a whole compiler, so a build that
must compile everything anyway gets the lints for a fraction of that time. Cargo's fingerprints ignore
`build.rustc-wrapper`, so later commands reuse this build. For the same reason, only a target that this run has compiled
counts as linted.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

WRAPPER = Path(__file__).resolve().with_name("clippy-wrapper")
CARGO_ARGUMENTS = ["--config", f"build.rustc-wrapper={json.dumps(str(WRAPPER), ensure_ascii=False)}"]
OTHER_WRAPPERS = ("RUSTC_WRAPPER", "RUSTC_WORKSPACE_WRAPPER", "CARGO_BUILD_RUSTC_WRAPPER")

# A target's root file, and whether it is compiled with `cfg(test)`.
Unit = tuple[str, bool]


def can_lint(target_folder: Path) -> bool:
    """Whether nothing is compiled yet, clippy is installed, and no other wrapper would replace it."""
    if (target_folder / "debug").exists() or any(name in os.environ for name in OTHER_WRAPPERS):
        return False
    # rustup has a launcher of this name even without the component.
    driver = shutil.which("clippy-driver")
    return driver is not None and subprocess.run([driver, "-V"], capture_output=True, check=False).returncode == 0


def units(target: Mapping[str, Any]) -> set[Unit]:
    """The ways in which a target of `cargo metadata` must be linted."""
    if target["kind"] in (["test"], ["bench"]):
        return {(target["src_path"], True)}
    return {(target["src_path"], False), (target["src_path"], target["test"])}


@dataclass
class Lints:
    """What the cargo commands with `CARGO_ARGUMENTS` have linted."""

    compiled: set[Unit] = field(default_factory=set)
    has_warnings: bool = False

    def read_line(self, line: str) -> None:
        """Reads a line of cargo's standard error. Color codes may surround the word."""
        self.has_warnings |= "warning" in line

    def read_artifact(self, message: Mapping[str, Any]) -> None:
        if not message["fresh"]:
            self.compiled.add((message["target"]["src_path"], message["profile"]["test"]))

    def are_clean(self, packages: Iterable[Mapping[str, Any]]) -> bool:
        """Whether `cargo clippy --all-targets` has nothing left to find in these packages."""
        targets = (target for package in packages for target in package["targets"])
        return not self.has_warnings and all(units(target) <= self.compiled for target in targets)
