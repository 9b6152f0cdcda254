"""Follows the requests of one connection on the broker's side of the link, and adds what happens to the journal."""

import time
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from harness.protocol import Response
from unusual import responses
from unusual.brokers import SASL_SESSION_MS
from unusual.control import TICK_MS, ControlClock
from unusual.journal import Event, Journal
from unusual.plans import Client, Library

# A response is delayed if it takes this many ticks longer than its request allows.
DELAY_TICKS = 6
# These wait for the other members.
UNLIMITED_APIS = ("JoinGroup", "SyncGroup")

EXPIRED_SESSION = "after its SASL session had expired"
IDLE_TRANSACTION = "of librdkafka that was idle in a transaction"
UNEXPLAINED = "without a known cause"


class Request(NamedTuple):
    api: str
    version: int


class Connection:
    def __init__(self, clients: Mapping[str, Client], journal: Journal, clock: ControlClock) -> None:
        self.clients = clients
        self.journal = journal
        self.clock = clock
        self.client: Client | None = None
        self.pending: deque[Request] = deque()
        # The tick at which the oldest pending request became the oldest. Responses keep the order of their requests.
        self.oldest_since = 0
        self.authenticated_at: float | None = None
        self.is_in_transaction = False
        self.is_closed = False

    def identify(self, frame: bytes) -> Client:
        header = Response(frame)
        header.fields("hhi")
        self.client = self.clients[header.string()]
        return self.client

    def add(self, event: Event, detail: str = "", comment: str = "") -> None:
        if self.client and not self.is_closed:
            self.journal.add(self.client.name, event, detail, comment)

    def on_request(self, frame: bytes) -> None:
        key, version = Response(frame).fields("hh")
        api = responses.api_name(key)
        if not self.pending:
            self.oldest_since = self.clock.ticks
        self.pending.append(Request(api, version))
        self.add(Event.REQUEST, api)
        if api == "SaslAuthenticate":
            if self.authenticated_at is not None:
                self.add(Event.REAUTHENTICATION)
            self.authenticated_at = time.monotonic()
        elif api in ("AddOffsetsToTxn", "EndTxn"):
            self.is_in_transaction = api == "AddOffsetsToTxn"

    def on_response(self, frame: bytes) -> None:
        self.check_delay()
        api, version = self.pending.popleft()
        self.oldest_since = self.clock.ticks
        for error in responses.errors(api, version, frame[4:]):
            self.add(Event.ERROR_CODE, f"{api} {error}")

    def check_delay(self) -> bool:
        """Records whether the oldest pending request is delayed."""
        if not self.client or not self.pending or self.pending[0].api in UNLIMITED_APIS:
            return False
        api = self.pending[0].api
        allowed = self.client.fetch_wait_ms // TICK_MS if api == "Fetch" else 0
        ticks = self.clock.ticks - self.oldest_since
        if ticks < allowed + DELAY_TICKS:
            return False
        self.add(Event.DELAY, api, f"({ticks} ticks)")
        return True

    def on_client_close(self) -> None:
        if self.check_delay():
            self.add(Event.TIMEOUT, self.pending[0].api)
        self.add(Event.CLIENT_CLOSE, comment=self.describe_pending())
        self.is_closed = True

    def on_broker_close(self) -> None:
        self.add(Event.BROKER_CLOSE, self.cause_of_close(), self.describe_pending())
        self.is_closed = True

    def cause_of_close(self) -> str:
        if self.authenticated_at is not None and time.monotonic() - self.authenticated_at >= SASL_SESSION_MS / 1000:
            return EXPIRED_SESSION
        if self.is_in_transaction and self.client and self.client.library is Library.LIBRDKAFKA:
            return IDLE_TRANSACTION
        return UNEXPLAINED

    def describe_pending(self) -> str:
        return f"(pending: {', '.join(request.api for request in self.pending) or 'nothing'})"
