"""Runs one program for each library, which runs all clients of that library.

A program reads `start KEY=VALUE...`, with the fields of `plans.Client` and `bootstrap`, and `stop NAME`. It prints
`NAME REPORT DETAIL`:

    acknowledged VALUE   a record was acknowledged, or its transaction committed; VALUE begins with the topic
    aborted VALUE        the transaction of a record was aborted on purpose
    consumed VALUE       a member has got a record
    committed            a member has committed its offsets
    assigned             a member has got partitions
    lost                 a member has lost its partitions without a revocation
    error KIND TEXT      a call has failed; the program replaces a client that cannot continue
    stopped              the client is closed
"""

import dataclasses
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path

from harness.environment import CACHE, INTEROP
from harness.expectations import CheckError
from harness.java import client_java
from harness.server import log_tail
from unusual.journal import Event, Journal
from unusual.plans import Client, Library

COMMANDS = {
    Library.JAVA: [*client_java(classes=[CACHE / "unusual"]), "Clients"],
    Library.LIBRDKAFKA: [sys.executable, "-m", "unusual.clients.with_librdkafka"],
    Library.FRANZ_GO: [str(CACHE / "go/unusual")],
    Library.AIOKAFKA: [sys.executable, "-m", "unusual.clients.with_aiokafka"],
}


class Reports:
    """What the clients of all programs have reported."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        # By client and report.
        self.counts: Counter[tuple[str, str]] = Counter()
        self.values: Mapping[tuple[str, str], set[str]] = defaultdict(set)

    def add(self, line: str) -> None:
        name, report, *details = line.split()
        if report in ("acknowledged", "aborted", "consumed"):
            self.values[name, report].add(details[0])
        elif report == "lost":
            self.journal.add(name, Event.LOST)
        elif report == "error":
            self.journal.add(name, Event.CLIENT_ERROR, details[0], " ".join(details[1:]))
        elif report != "committed":
            self.journal.note(f"{name}: {report}")
        self.counts[name, report] += 1

    def values_of(self, clients: list[Client], report: str) -> set[str]:
        return set().union(*(self.values[client.name, report] for client in clients))


class Program:
    def __init__(self, library: Library, log: Path, reports: Reports) -> None:
        self.library = library
        self.log = log
        self.reports = reports
        with log.open("w") as errors:
            self.process = subprocess.Popen(COMMANDS[library], cwd=INTEROP, stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=errors, text=True)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            self.reports.add(line)

    def start(self, client: Client, bootstrap: str) -> None:
        settings = dataclasses.asdict(client) | {"bootstrap": bootstrap}
        self.send("start", *(f"{key}={str(value).lower()}" for key, value in settings.items()))

    def stop(self, client: Client) -> None:
        self.send("stop", client.name)

    def send(self, *words: str) -> None:
        print(*words, file=self.process.stdin, flush=True)

    def expect_running(self) -> None:
        if self.process.poll() is not None:
            raise CheckError(f"the program of {self.library} has exited:\n{log_tail(self.log, 20)}")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()
