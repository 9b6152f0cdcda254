"""The checkout that a release is built from, and the programs that build it."""

import os
import platform
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
MACHINE = platform.machine()


def run(*command: str | Path, cwd: Path = ROOT, env: dict[str, str] | None = None) -> str:
    """Returns the standard output of a command that must succeed."""
    done = subprocess.run(command, cwd=cwd, env=os.environ | (env or {}), stdout=subprocess.PIPE, text=True,
                          check=False)
    if done.returncode != 0:
        sys.exit(f"{done.stdout}`{' '.join(map(str, command))}` failed")
    return done.stdout


def commit() -> str:
    is_modified = run("git", "--no-optional-locks", "status", "--porcelain")
    return run("git", "rev-parse", "--short=8", "HEAD").strip() + ("-modified" if is_modified else "")


def commit_time() -> int:
    """The time of all packaged files, so that the same binary gives the same archive and Debian package."""
    return int(run("git", "log", "-1", "--format=%ct"))


def from_conda_forge(name: str, *packages: str) -> Path:
    """Installs the packages once, and returns the folder of their programs."""
    prefix = ROOT / "target/release-tools" / name
    if not (prefix / "bin").exists():
        run("micromamba", "create", "-y", "-q", "-p", prefix, "--override-channels", "-c", "conda-forge", *packages)
    return prefix / "bin"
