"""An HTTP caller of a proxy. It uses only the standard library, so that other suites can import it."""

import base64
import http.client
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Self

V2 = "application/vnd.kafka.v2+json"
JSON = "application/json"
# What a caller sees of a proxy that is killed or not yet listening.
CONNECTION_ERRORS = (OSError, http.client.HTTPException)


def media(record_format: str) -> str:
    return f"application/vnd.kafka.{record_format}.v2+json"


def encode(data: bytes | str) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class StatusError(Exception):
    """A response has a status that the caller did not expect."""

    def __init__(self, request: str, response: "Response") -> None:
        super().__init__(f"{request} returned {response.status}: {response.text:.1000}")
        self.response = response


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text) if self.text else None


class Caller:
    """Keeps one connection, and opens another after an error. `login` is USER:PASSWORD."""

    def __init__(self, address: str, login: str = "", timeout: float = 150) -> None:
        self.address = address
        self.headers = {"Authorization": f"Basic {encode(login)}"} if login else {}
        self.connection = http.client.HTTPConnection(address, timeout=timeout)
        # Returns the bearer token for a request, which replaces the login.
        self.tokens: Callable[[], str] | None = None

    def credentials(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens()}"} if self.tokens else self.headers

    def request(self, method: str, path: str, body: object = None, content_type: str | None = JSON,
                headers: Mapping[str, str] | None = None) -> Response:
        """A string or bytes is sent as it is, and any other body as JSON."""
        text = body if body is None or isinstance(body, str | bytes) else json.dumps(body)
        typed = {"Content-Type": content_type} if content_type and text is not None else {}
        try:
            self.connection.request(method, path, text.encode() if isinstance(text, str) else text,
                                    self.credentials() | typed | dict(headers or {}))
            response = self.connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())
        except CONNECTION_ERRORS:
            self.connection.close()
            raise

    def call(self, method: str, path: str, body: object = None, content_type: str = JSON,
             headers: Mapping[str, str] | None = None) -> Any:
        """The body of a response that must have succeeded."""
        response = self.request(method, path, body, content_type, headers)
        if response.status >= 300:
            raise StatusError(f"{method} {path}", response)
        return response.json

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()
