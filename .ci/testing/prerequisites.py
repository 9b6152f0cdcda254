"""What the short run needs from the machine, which is what the README names. Each check takes less than a second."""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from options import ROOT, TARGET
from shared import Command

FIRST_BUILD_GIGABYTES = 4
# A compiler without the C library's headers, or without a linker, would fail minutes later.
C_PROGRAM = '#include <stdio.h>\nint main(void) { return puts(""); }\n'


def succeeds(command: Command, stdin: str = "") -> bool:
    try:
        return subprocess.run(command, cwd=ROOT, input=stdin, text=True, check=False).returncode == 0
    except OSError:
        return False


def problems(scratch: Path) -> Iterator[str]:
    """Each missing prerequisite, with its remedy."""
    if not succeeds(["cargo", "--version"]):
        yield "Rust does not run; install rustup (https://rustup.rs), then run `rustup toolchain install`"
    if not succeeds(["cc", "-x", "c", "-o", scratch / "program", "-"], C_PROGRAM):
        yield "`cc` cannot build a C program; on Debian or Ubuntu, run `sudo apt-get install gcc libc6-dev`"
    if not importlib.util.find_spec("ensurepip"):
        yield "Python cannot create a virtual environment; on Debian or Ubuntu, run `sudo apt-get install python3-venv`"
    target = Path(os.environ.get("CARGO_TARGET_DIR", TARGET))
    folder = target if target.exists() else ROOT
    gigabytes = shutil.disk_usage(folder).free / 1e9
    if gigabytes < FIRST_BUILD_GIGABYTES and not (target / "debug").exists():
        yield f"the first run needs about {FIRST_BUILD_GIGABYTES} GB, and {folder} has {gigabytes:.1f} GB free"
