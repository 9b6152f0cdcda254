"""Earlier commits, whose clusters and Helm releases must upgrade in place."""

import os
import tempfile
from pathlib import Path

from harness.expectations import CheckError
from programs import ROOT, run, skip

# The earliest one.
COMMIT = "02cea58"
VERSION_0_1_0 = "b3100c23"


def export(folder: Path, *paths: str, commit: str = COMMIT) -> Path:
    """Copies files of a commit into a new folder."""
    folder.mkdir()
    try:
        run("git", "-C", ROOT, "archive", "-o", folder / "source.tar", commit, *paths)
    except CheckError:
        skip(f"the Git history does not have the commit {commit}")
    run("tar", "-xf", folder / "source.tar", "-C", folder)
    return folder


def build(work: Path, commit: str) -> Path:
    """A debug build of a commit, without the optional services. Only its binary is kept, for later runs."""
    kept = ROOT / "target" / commit / "debug/vltava"
    if not kept.exists():
        print("building commit", commit, flush=True)
        manifest = export(work / f"source-{commit}", commit=commit) / "Cargo.toml"
        kept.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=kept.parent) as target:
            flags = ["--locked", "--no-default-features", f"--manifest-path={manifest}", f"--target-dir={target}"]
            run("cargo", "build", *flags, seconds=7200)
            Path(target, "debug/vltava").rename(kept)
    return kept


def binary(work: Path) -> Path:
    """$VLTAVA_OLD, or a build of the earliest commit."""
    if named := os.environ.get("VLTAVA_OLD"):
        return Path(named).resolve()
    return build(work, COMMIT)
