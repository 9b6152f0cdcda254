"""Builds the Rust and the Java program, and runs instances of them."""

import functools
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from harness.cluster import Cluster
from harness.environment import CACHE, INTEROP, ROOT
from harness.expectations import CheckError
from harness.java import QUICK_JVM
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS

SOURCE = ROOT / "crates/streams/streams/examples/interop"
STREAMS_LIBS = CACHE / "streams-4.3.1"
MANIFEST = """\
[package]
name = "interop"
edition = "2024"

[dependencies]
vltava-streams = {{ {source} }}
tokio = {{ version = "1", features = ["macros", "rt", "signal"] }}
tracing-subscriber = {{ version = "0.3", default-features = false, features = ["fmt", "std"] }}

[workspace]
"""


@functools.cache
def example() -> list[str]:
    """The command of the Rust program, as `cargo test` builds it."""
    if built := os.environ.get("STREAMS_PROGRAM"):
        return [built]
    build = ["cargo", "build", "--quiet", "--locked", "--workspace", "--example", "interop"]
    subprocess.run(build, cwd=ROOT, check=True)
    return [str(ROOT / "target/debug/examples/interop")]


def package(folder: Path, source: str, profile: str) -> list[str]:
    """Builds the Rust program as a user's package, with Cargo's default profiles. `source` locates the library."""
    shutil.copytree(SOURCE, folder / "src", dirs_exist_ok=True)
    # Cargo keeps these versions, and drops the packages that the program does not need.
    shutil.copy(ROOT / "Cargo.lock", folder)
    (folder / "Cargo.toml").write_text(MANIFEST.format(source=source))
    target = CACHE / "streams-target"
    subprocess.run(["cargo", "build", "--quiet", "--profile", profile, "--target-dir", target], cwd=folder, check=True)
    return [shutil.copy(target / ("debug" if profile == "dev" else profile) / "interop", str(folder))]


def java(folder: Path, flags: tuple[str, ...] = QUICK_JVM) -> list[str]:
    """Compiles the Java program into `folder`, and returns its command."""
    source = INTEROP / "streams/Application.java"
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-cp", f"{STREAMS_LIBS}/*", "-d", folder, source], check=True)
    # RocksDB unpacks its library into the temporary directory.
    options = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", f"-Djava.io.tmpdir={folder}"]
    return ["java", *flags, *options, "-cp", f"{folder}:{STREAMS_LIBS}/*", "Application"]


def arguments(settings: Mapping[str, object]) -> list[str]:
    return [f"{key}={value}" for key, value in settings.items()]


class Instance(Server):
    """One process of an application, with a state directory of its own."""

    def __init__(self, cluster: Cluster, program: list[str], topology: str, application: str, name: str,
                 settings: Mapping[str, object]) -> None:
        super().__init__(f"{cluster.name}-{application}-{name}", cluster.folder)
        self.state = cluster.folder / self.name
        own = {"bootstrap.servers": cluster.bootstrap, "application.id": application, "state.dir": self.state}
        command = [] if program[0] == "java" else ["run"]
        self.command = [*program, *command, topology, *arguments({**own, **settings})]

    def is_ready(self) -> bool:
        return True

    def check(self) -> None:
        if self.process and self.process.poll() is not None:
            raise self.failure(self.process.returncode)

    def failure(self, code: int) -> CheckError:
        return CheckError(f"{self.name} exited with {code}:\n{self.log.read_text(errors='replace')[-2000:]}")

    def stop(self) -> None:
        self.check()
        assert self.process
        self.process.terminate()
        if code := self.process.wait(TIMEOUT_SECONDS):
            raise self.failure(code)
        self.process = None

    def metric(self, name: str) -> int:
        """A counter of the Rust program, which prints its metrics when it stops."""
        return int(self.log.read_text().rpartition(f"\nvltava_streams_{name}_total ")[2].split()[0])
