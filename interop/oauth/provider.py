"""An identity provider on loopback that serves its keys, records token requests and verifies assertions."""

import base64
import json
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from security.authority import openssl
from security.provider import Provider


def decode(part: str) -> bytes:
    return base64.urlsafe_b64decode(part + "==")


def der(tag: int, content: bytes) -> bytes:
    return bytes([tag, len(content)]) + content


def der_integer(number: bytes) -> bytes:
    value = int.from_bytes(number)
    return der(2, value.to_bytes(value.bit_length() // 8 + 1))


def verified(assertion: str, public_key: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    """The header and the payload of a JWT, after OpenSSL has verified its signature."""
    header, payload, encoded = assertion.split(".")
    signature = decode(encoded)
    if json.loads(decode(header))["alg"] == "ES256":
        signature = der(0x30, der_integer(signature[:32]) + der_integer(signature[32:]))
    file = public_key.with_suffix(".signature")
    file.write_bytes(signature)
    openssl("dgst", "-sha256", "-verify", public_key, "-signature", file, input=f"{header}.{payload}".encode())
    return json.loads(decode(header)), json.loads(decode(payload))


@dataclass
class Request:
    path: str
    authorization: str | None
    form: dict[str, str]


class RecordingProvider(Provider):
    """Responds to each POST with a token for `orders`. At `/denied` it rejects the request and quotes it."""

    def __init__(self, folder: Path) -> None:
        self.requests: list[Request] = []
        super().__init__(folder)
        self.origin = self.url.removesuffix("/token")

    def access_token(self, user: str, **changes: object) -> str:
        return str(self.token(user, **{"typ": "Bearer", "preferred_username": user, **changes}))

    def handler(self) -> type[BaseHTTPRequestHandler]:
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.respond(200, (provider.folder / "keys.json").read_text())

            def do_POST(self) -> None:
                form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
                provider.requests.append(Request(self.path, self.headers["Authorization"], form))
                if self.path == "/denied":
                    description = f"{form['client_assertion']} is unknown"
                    self.respond(400, json.dumps({"error": "invalid_client", "error_description": description}))
                else:
                    self.respond(200, json.dumps({"access_token": provider.access_token("orders"), "expires_in": 3600}))

            def respond(self, status: int, body: str) -> None:
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body.encode())

            def log_message(self, *_: object) -> None:
                pass

        return Handler
