"""An HTTP relay in front of a store or a catalog of the test, which fails or delays the requests that a test picks."""

import http.client
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from enum import Enum, auto
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from harness.waiting import TIMEOUT_SECONDS, wait_for


class Fate(Enum):
    PASS = auto()
    # The request fails with 503, and has no effect.
    REJECT = auto()
    # The request takes effect, and its response is lost.
    LOSE_RESPONSE = auto()
    # The request waits until `Relay.release` is set.
    HOLD = auto()


class Relay(ThreadingHTTPServer):
    """`decide` gets the method and the path of each request."""

    def __init__(self, target_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.target_port = target_port
        self.address = f"127.0.0.1:{self.server_port}"
        self.decide: Callable[[str, str], Fate] = lambda _method, _path: Fate.PASS
        self.release = threading.Event()
        # The fate and the target's status of each request that was not simply passed on.
        self.outcomes: list[tuple[Fate, int]] = []
        self.connections: set[object] = set()

    def verify_request(self, request: Any, _address: Any) -> bool:
        self.connections.add(request)
        return True

    def close_request(self, request: Any) -> None:
        super().close_request(request)
        self.connections.discard(request)

    def await_idle(self) -> None:
        """Waits for the requests of clients that have ended, which can still take effect."""
        wait_for("the end of the relay's connections", lambda: not self.connections)

    def heal(self) -> None:
        self.decide = lambda _method, _path: Fate.PASS

    def once(self, fate: Fate, matches: Callable[[str, str], bool]) -> threading.Event:
        """Gives this fate to the next matching request. The event is set when that request has arrived."""
        arrived = threading.Event()
        first = threading.Lock()

        def decide(method: str, path: str) -> Fate:
            if not matches(method, path) or not first.acquire(blocking=False):
                return Fate.PASS
            arrived.set()
            return fate

        self.release.clear()
        self.decide = decide
        return arrived

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.release.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Relay

    def handle(self) -> None:
        # Tests kill both the clients and the target.
        with suppress(OSError, http.client.HTTPException):
            super().handle()

    def relay(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError
        fate = self.server.decide(self.command, self.path)
        if fate is Fate.HOLD:
            self.server.release.wait()
        status, headers, content = (503, {}, b"") if fate is Fate.REJECT else self.forward(body)
        if fate is not Fate.PASS:
            self.server.outcomes.append((fate, status))
        if fate is Fate.LOSE_RESPONSE:
            raise ConnectionError
        if self.command != "HEAD" or not headers:
            headers["content-length"] = str(len(content))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def forward(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        """`Host` stays as it is, because S3's signature covers it."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.target_port, TIMEOUT_SECONDS)) as target:
            target.request(self.command, self.path, body or None, dict(self.headers))
            response = target.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            headers.pop("transfer-encoding", None)
            return response.status, headers, response.read()

    def __getattr__(self, name: str) -> Any:
        """The base class looks up `do_GET`, `do_PUT` and so on."""
        if name.startswith("do_"):
            return self.relay
        raise AttributeError(name)
