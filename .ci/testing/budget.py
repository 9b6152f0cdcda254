#!/usr/bin/env python3
"""Compares the code that the profile `quick` generates for each crate with the budget in budget.txt.

The measure is the number of LLVM instructions that the compiler turns into machine code. The build's time follows it,
and it depends on the sources and the compiler's version, not on the machine's speed. It leaves out C code, and it is
recorded for x86-64 Linux: a few libraries have other code on other platforms.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

from options import ROOT, TARGET

BUDGET = Path(__file__).with_name("budget.txt")
# Another flag would make cargo compile target/quick again.
BUILD_DIRECTORY = TARGET / "budget"
BINARY = BUILD_DIRECTORY / "quick/vltava"
HEADER = "# Thousands of LLVM instructions in the profile `quick`. `.ci/testing/budget.py --record` writes this file.\n"
LIBRARIES = "(libraries)"
TOTAL = "(total)"
# A crate may grow by a tenth, or by a few functions if it is small. The total may grow less, so that many small
# increases cannot add up unnoticed.
CRATE_GROWTH = 0.10
TOTAL_GROWTH = 0.03
MIN_GROWTH_THOUSANDS = 5


def count_instructions(ir: bytes) -> int:
    """Instructions are indented by two spaces. Their continuation lines are indented further."""
    return ir.count(b"\n  ") - ir.count(b"\n   ")


def ir_files(artifact: Path) -> Iterator[Path]:
    """The IR of each code generation unit. An earlier build with other units may have left older files."""
    stem = artifact.stem.removeprefix("lib") if artifact.suffix else artifact.stem
    started = artifact.with_name(f"{stem}.d").stat().st_mtime
    return (file for file in artifact.parent.glob(f"{stem}.*ll") if file.stat().st_mtime >= started)


def original(artifact: Path) -> Path:
    """Cargo links an executable to a name without its hash. Its IR lies beside the first name."""
    if artifact.parent.name == "deps":
        return artifact
    candidates = [*artifact.parent.glob("*-*"), *artifact.parent.glob("deps/*")]
    return next(file for file in candidates if file != artifact and file.samefile(artifact))


def measure() -> dict[str, int]:
    """Builds the binary, and returns thousands of instructions for each of the workspace's crates."""
    command = ["cargo", "build", "--locked", "--profile", "quick", "--message-format", "json-render-diagnostics"]
    env = {**os.environ, "CARGO_TARGET_DIR": str(BUILD_DIRECTORY), "CARGO_ENCODED_RUSTFLAGS": "--emit=llvm-ir"}
    built = subprocess.run(command, cwd=ROOT, env=env, stdout=subprocess.PIPE, text=True, check=False)
    if built.returncode != 0:
        sys.exit(f"`{' '.join(command)}` failed")

    counts: Counter[str] = Counter()
    for message in map(json.loads, built.stdout.splitlines()):
        if message["reason"] != "compiler-artifact":
            continue
        folder = Path(message["manifest_path"]).parent
        name = folder.name if folder.is_relative_to(ROOT / "crates") else LIBRARIES
        for file in ir_files(original(Path(message["filenames"][0]))):
            counts[name] += count_instructions(file.read_bytes())
    counts[TOTAL] = sum(counts.values())
    return {name: round(count / 1000) for name, count in counts.items()}


def recorded() -> dict[str, int]:
    rows = (line.split() for line in BUDGET.read_text().splitlines() if not line.startswith("#"))
    return {name: int(thousands) for name, thousands in rows}


def excesses(measured: Mapping[str, int], budget: Mapping[str, int]) -> Iterator[str]:
    for name, thousands in sorted(measured.items()):
        if name not in budget:
            yield f"{name} has no budget"
            continue
        growth = TOTAL_GROWTH if name == TOTAL else CRATE_GROWTH
        if thousands - budget[name] > max(budget[name] * growth, MIN_GROWTH_THOUSANDS):
            yield f"{name} has {thousands} thousand instructions, and its budget is {budget[name]}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="make the measured figures the new budget")
    options = parser.parse_args()

    measured = measure()
    if options.record:
        BUDGET.write_text(HEADER + "".join(f"{name:<20} {count:>6}\n" for name, count in sorted(measured.items())))
    found = list(excesses(measured, recorded()))
    print(*found, f"{measured[TOTAL]} thousand instructions in total", sep="\n")
    if found:
        print('See "Keeping the build cheap" in docs/contributing/building.md. If the code must grow, pass --record.')
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
