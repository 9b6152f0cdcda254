"""What the relay and the clients have observed in one run."""

import time
from collections import Counter
from enum import StrEnum
from typing import NamedTuple, TextIO


class Event(StrEnum):
    # The detail is the API.
    REQUEST = "request"
    DELAY = "delayed response"
    TIMEOUT = "client gave up a delayed request"
    # The detail is the API and the error code.
    ERROR_CODE = "error code"
    CLIENT_CLOSE = "client closed a connection"
    # The detail is the cause.
    BROKER_CLOSE = "broker closed a connection"
    REAUTHENTICATION = "re-authentication"
    # The clients report these.
    LOST = "lost assignment"
    CLIENT_ERROR = "client error"
    # After one timeout, a member can fail again and again until its old session has expired.
    FURTHER_ERROR = "client error before a recovery"


class Entry(NamedTuple):
    step: int
    client: str
    event: Event
    detail: str


class Journal:
    """Several threads add entries. The log has all of them but the requests."""

    def __init__(self, log: TextIO) -> None:
        self.log = log
        self.started = time.monotonic()
        self.step = 0
        self.entries: list[Entry] = []
        self.stalled_steps: set[int] = set()
        # These clients were told to stop, so they close their connections.
        self.stopping: set[str] = set()
        self.is_closed = False

    def note(self, text: str) -> None:
        self.log.write(f"{time.monotonic() - self.started:7.2f} {text}\n")

    def add(self, client: str, event: Event, detail: str = "", comment: str = "") -> None:
        if self.is_closed or (event is Event.CLIENT_CLOSE and client in self.stopping):
            return
        self.entries.append(Entry(self.step, client, event, detail))
        if event is not Event.REQUEST:
            self.note(f"{client}: {event} {detail} {comment}".rstrip())

    def add_stall(self) -> None:
        if self.step not in self.stalled_steps:
            self.note("the machine stalls")
        self.stalled_steps.add(self.step)

    def close(self) -> None:
        """Ignores the errors that the end of the run causes."""
        self.note("the end")
        self.is_closed = True

    def counts(self) -> Counter[tuple[Event, str]]:
        """How often each event has happened with each detail."""
        return Counter((entry.event, entry.detail) for entry in self.entries)
