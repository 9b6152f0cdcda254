"""The clients that run during a migration, and their history checker: crates/cli/cli/tests/histories/migration.rs."""

import json
import os
import subprocess
from functools import cache
from pathlib import Path

from harness.environment import ROOT
from harness.expectations import CheckError

TEST = "histories::migration::clients_see_no_anomaly_while_nodes_are_replaced"
REPORTED_LINES = 40


@cache
def test_binary() -> str:
    """Builds the test, unless HISTORIES_BINARY names it."""
    if given := os.environ.get("HISTORIES_BINARY"):
        return given
    build = ["cargo", "test", "--locked", "--workspace", "--test", "cli", "--no-run", "--message-format=json"]
    messages = subprocess.run(build, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout.splitlines()
    artifacts = [message for message in map(json.loads, messages) if message.get("executable")]
    return next(str(it["executable"]) for it in artifacts if it["target"]["name"] == "cli")


class Load:
    """Idempotent and transactional producers, a group of each protocol, and exactly-once copiers."""

    def __init__(self, servers: str, with_librdkafka: bool, log: Path) -> None:
        env = {"MIGRATION_BOOTSTRAP": servers, **({"MIGRATION_LIBRDKAFKA": "true"} if with_librdkafka else {})}
        self.log = log
        with log.open("wb") as errors:
            self.process = subprocess.Popen([test_binary(), "--ignored", "--exact", TEST, "--nocapture"], text=True,
                                            env={**os.environ, **env}, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                            stderr=errors)

    def await_running(self) -> None:
        """The test limits the wait itself: it fails if the clients make no progress."""
        if not any(line == "load: running\n" for line in self.process.stdout or []):
            raise self.failure()

    def expect_progress(self) -> None:
        """Waits until every partition has new committed records, both originals and copies."""
        print(file=self.process.stdin, flush=True)
        self.await_running()

    def finish(self) -> str:
        """Stops the clients and checks their history. Returns the counts of their operations."""
        output = self.process.communicate()[0]
        if self.process.returncode != 0:
            raise self.failure()
        return next(line.partition(": ")[2] for line in output.splitlines() if "operations" in line)

    def failure(self) -> CheckError:
        return CheckError("\n".join(["the clients failed:", *self.log.read_text().splitlines()[-REPORTED_LINES:]]))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
