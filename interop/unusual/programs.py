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
import io
import signal
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, cast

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
        # The clients that have had no success since their last error.
        self.failing: set[str] = set()

    def add(self, line: str) -> None:
        name, report, *details = line.split()
        if report in ("acknowledged", "aborted", "consumed"):
            self.values[name, report].add(details[0])
        elif report == "lost":
            self.journal.add(name, Event.LOST)
        elif report == "error":
            event = Event.FURTHER_ERROR if name in self.failing else Event.CLIENT_ERROR
            self.journal.add(name, event, details[0], " ".join(details[1:]))
            self.failing.add(name)
        elif report != "committed":
            self.journal.note(f"{name}: {report}")
        if report in ("acknowledged", "committed", "assigned"):
            self.failing.discard(name)
        self.counts[name, report] += 1

    def values_of(self, clients: list[Client], report: str) -> set[str]:
        return set().union(*(self.values[client.name, report] for client in clients))


class Program:
    def __init__(self, library: Library, log: Path, reports: Reports) -> None:
        self.library = library
        self.log = log
        self.reports = reports
        # The start command of each client that has not stopped yet.
        self.running: dict[str, list[str]] = {}
        log.write_text("")
        self.spawn()

    def spawn(self) -> None:
        with self.log.open("a") as errors:
            self.process = subprocess.Popen(COMMANDS[self.library], cwd=INTEROP, stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=errors, bufsize=0)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self) -> None:
        for line in io.TextIOWrapper(cast(BinaryIO, self.process.stdout)):
            name, report, *_ = line.split()
            if report == "stopped":
                del self.running[name]
            self.reports.add(line)

    def start(self, client: Client, bootstrap: str) -> None:
        settings = dataclasses.asdict(client) | {"bootstrap": bootstrap}
        self.running[client.name] = ["start", *(f"{key}={str(value).lower()}" for key, value in settings.items())]
        self.reports.journal.stopping.discard(client.name)
        self.send(self.running[client.name])

    def stop(self, client: Client) -> None:
        self.reports.journal.stopping.add(client.name)
        self.send(["stop", client.name])

    def send(self, words: list[str]) -> None:
        # `keep_running` deals with a program that has exited.
        with suppress(BrokenPipeError):
            cast(BinaryIO, self.process.stdin).write(f"{' '.join(words)}\n".encode())

    def keep_running(self) -> None:
        """Fails if the program has exited, except for a known crash that a stall can cause with any broker.

        librdkafka 2.16 dereferences a null pointer if OffsetFetch fails without a response, as after a timeout of the
        re-authentication.
        """
        code = self.process.poll()
        if code is None:
            return
        if self.library is not Library.LIBRDKAFKA or code != -signal.SIGSEGV:
            raise CheckError(f"the program of {self.library} exited with code {code}:\n{log_tail(self.log, 20)}")

        self.reader.join()
        self.reports.journal.add(self.library, Event.CLIENT_ERROR, "SIGSEGV")
        self.spawn()
        for name, command in list(self.running.items()):
            self.send(command)
            if name in self.reports.journal.stopping:
                self.send(["stop", name])

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()
