"""The earliest commit whose clusters and Helm releases must upgrade in place."""

import os
from pathlib import Path

from harness.expectations import CheckError
from programs import ROOT, run, skip

COMMIT = "02cea58"


def export(folder: Path, *paths: str) -> Path:
    """Copies files of that commit into a new folder."""
    folder.mkdir()
    try:
        run("git", "-C", ROOT, "archive", "-o", folder / "source.tar", COMMIT, *paths)
    except CheckError:
        skip(f"the Git history does not have the commit {COMMIT}")
    run("tar", "-xf", folder / "source.tar", "-C", folder)
    return folder


def binary(work: Path) -> Path:
    """$VLTAVA_OLD, or a debug build of that commit, which is kept for later runs."""
    if named := os.environ.get("VLTAVA_OLD"):
        return Path(named).resolve()
    target = ROOT / "target" / COMMIT
    if not (target / "debug/vltava").exists():
        print("building commit", COMMIT, flush=True)
        manifest = export(work / "earlier-source") / "Cargo.toml"
        run("cargo", "build", "--locked", "--manifest-path", manifest, "--target-dir", target, seconds=7200)
    return target / "debug/vltava"
