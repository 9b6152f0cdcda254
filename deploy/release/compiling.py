"""Compiles the binary and the wheel against an old glibc, and checks that they need nothing newer.

A program needs the symbol versions of the glibc that it was linked with. So C code is compiled, and everything is
linked, with conda-forge's GCC, which brings the headers and libraries of a chosen glibc.
"""

import re
import sys
import zipfile
from collections.abc import Sequence
from pathlib import Path

import training
from sources import MACHINE, ROOT, VERSION, commit, from_conda_forge, run

TARGET = f"{MACHINE}-unknown-linux-gnu"
FEATURES = {"connect", "console", "proxy", "registry", "tables", "mongodb", "mysql", "s3", "sqlite"}
# Parts of glibc, and the unwinder. Every distribution with glibc has them.
SYSTEM_LIBRARIES = re.compile(r"(libc|libm|libdl|librt|libutil|libpthread|libgcc_s|ld-linux[\w-]*)\.so\.\d")


def environment(glibc: str) -> dict[str, str]:
    platform = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}[MACHINE]
    tools = from_conda_forge(f"glibc-{glibc}", f"gcc_impl_{platform}=14", f"sysroot_{platform}={glibc}")
    gcc = tools / f"{MACHINE}-conda-linux-gnu-gcc"
    # This GCC's specs add its own library folder to a program's search path.
    specs = Path(run(gcc, "-print-file-name=specs").strip())
    specs.write_text(re.sub(r"%\{!static:-rpath [^}]*}", "", specs.read_text()))
    target = TARGET.replace("-", "_")
    return {
        f"CC_{target}": str(gcc),
        f"AR_{target}": str(tools / f"{MACHINE}-conda-linux-gnu-ar"),
        f"CARGO_TARGET_{target.upper()}_LINKER": str(gcc),
        # Each glibc has its own folder, and the builds of `bench` in target/dist stay valid.
        "CARGO_TARGET_DIR": str(ROOT / f"target/glibc-{glibc}"),
        # The line tables would be stripped.
        "CARGO_PROFILE_DIST_DEBUG": "false",
        "VLTAVA_COMMIT": commit(),
    }


def compile_binary(variables: dict[str, str], flags: str, profile: str, features: Sequence[str]) -> Path:
    # With a target, build scripts and macros do not get the flags.
    run("cargo", "build", "--locked", "--profile", profile, "--target", TARGET, "--package", "vltava", *features,
        env=variables | {"CARGO_ENCODED_RUSTFLAGS": flags})
    return Path(variables["CARGO_TARGET_DIR"], TARGET, profile, "vltava")


def binary(glibc: str, work: Path, profile: str = "dist",
           features: Sequence[str] = ("--features", "all-connectors")) -> Path:
    """Compiles twice: to record where a broker spends its time, and with that profile."""
    variables = environment(glibc)
    run("rustup", "component", "add", "llvm-tools")
    profdata = Path(run("rustc", "--print", "target-libdir").strip()).parent / "bin/llvm-profdata"
    instrumented = compile_binary(variables, "-Cprofile-generate", profile, features)
    # Cargo compiles again when this path changes, and each run has its own.
    merged = work / "merged.profdata"
    # A sparse profile omits what the training did not run, such as Connect. That would be optimized for size otherwise.
    run(profdata, "merge", "--sparse", "--output", merged, *training.train(instrumented, work))
    return compile_binary(variables, f"-Cprofile-use={merged}", profile, features)


def wheel(glibc: str, work: Path) -> Path:
    run(sys.executable, "python/check", "--prepare")
    maturin = ROOT / f"target/python/{sys.implementation.cache_tag}/bin/maturin"
    run(maturin, "build", "--profile", "dist", "--compatibility", f"manylinux_{glibc.replace('.', '_')}",
        "--out", work / "wheel", cwd=ROOT / "python", env=environment(glibc))
    return next((work / "wheel").glob("*.whl"))


def as_numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]


def check_portable(file: Path, glibc: str) -> None:
    text = run("readelf", "--dynamic", "--version-info", "--wide", file, env={"LC_ALL": "C"})
    needed = max(re.findall(r"Name: GLIBC_([\d.]+)", text), key=as_numbers, default="0")
    if as_numbers(needed) > as_numbers(glibc):
        sys.exit(f"{file.name} needs glibc {needed}, not {glibc}; let this script compile it, or pass --glibc {needed}")
    others = [it for it in re.findall(r"\(NEEDED\).*\[(.*)\]", text) if not SYSTEM_LIBRARIES.fullmatch(it)]
    if others := others + re.findall(r"\((?:RPATH|RUNPATH)\).*\[(.*)\]", text):
        sys.exit(f"{file.name} uses {', '.join(others)}, which other machines lack; link it statically")


def check_wheel(file: Path, glibc: str, work: Path) -> None:
    if not file.name.startswith(f"vltava_streams-{VERSION}-"):
        sys.exit(f"{file.name} is not a wheel of vltava-streams {VERSION}")
    with zipfile.ZipFile(file) as contents:
        for library in (name for name in contents.namelist() if name.endswith(".so")):
            check_portable(Path(contents.extract(library, work / "unpacked-wheel")), glibc)
