"""A mock of MSK: a proxy that checks IAM tokens, in front of a node. A session ends when its credentials expire."""

import base64
import contextlib
import hashlib
import hmac
import json
import socket
import struct
import threading
import time
from collections.abc import Callable
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from harness import protocol
from msk.aws import Aws, Key

SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
SASL_AUTHENTICATION_FAILED = 58
ACCEPTED = json.dumps({"version": "2020_10_22", "request-id": "1"}).encode()
SIGNED = ["Action", "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-Security-Token",
          "X-Amz-SignedHeaders"]
PACKAGE = "software.amazon.msk.auth.iam"
BEARER_HANDLER = f"{PACKAGE}.IAMOAuthBearerLoginCallbackHandler"

# The fields of a token in either form, with lower-case names.
Fields = dict[str, str]


def client_settings(mechanism: str, options: str = "") -> dict[str, object]:
    """A client's file as AWS documents it, but without TLS."""
    common = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism}
    if mechanism == "AWS_MSK_IAM":
        return {**common, "sasl.jaas.config": f"{PACKAGE}.IAMLoginModule required {options};",
                "sasl.client.callback.handler.class": f"{PACKAGE}.IAMClientCallbackHandler"}
    module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
    return {**common, "sasl.jaas.config": f"{module} required {options};",
            "sasl.login.callback.handler.class": BEARER_HANDLER, "sasl.client.callback.handler.class": BEARER_HANDLER}


def fields_of(mechanism: str, token: str) -> Fields:
    if mechanism == "AWS_MSK_IAM":
        return dict(json.loads(token))
    url = urlsplit(base64.urlsafe_b64decode(token + "==").decode())
    fields = {name.lower(): value for name, value in parse_qsl(url.query)}
    return fields | {"host": url.netloc, "scheme": url.scheme, "padding": str("=" in token)}


def signature(fields: Fields, key: Key) -> str:
    def sha256(text: str) -> str:
        return hashlib.sha256(text.encode()).hexdigest()

    query = urlencode([(name, fields[name.lower()]) for name in SIGNED if name.lower() in fields], quote_via=quote)
    request = f"GET\n/\n{query}\nhost:{fields['host']}\n\nhost\n{sha256('')}"
    scope = fields["x-amz-credential"].partition("/")[2]
    secret = f"AWS4{key.secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{fields['x-amz-date']}\n{scope}\n{sha256(request)}"]:
        secret = hmac.digest(secret, part.encode(), "sha256")
    return secret.hex()


def compact(data: bytes) -> bytes:
    length, prefix = len(data) + 1, b""
    while length >= 0x80:
        prefix += bytes([length & 0x7F | 0x80])
        length >>= 7
    return prefix + bytes([length]) + data


class Msk(ThreadingTCPServer):
    """Set `node_port` before the first client connects."""

    daemon_threads = True

    def __init__(self, aws: Aws) -> None:
        super().__init__(("127.0.0.1", 0), Session)
        self.aws = aws
        self.port: int = self.socket.getsockname()[1]
        self.address = f"localhost:{self.port}"
        self.node_port = 0
        self.accepted: list[Key] = []
        self.regions: set[str] = set()
        self.reauthentications = 0
        self.rejections: list[str] = []
        # Sees each token first. It may return the error message for it.
        self.intercept: Callable[[Fields], str | None] = lambda _: None
        self.response = ACCEPTED
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Session(StreamRequestHandler):
    server: Msk
    mechanism = ""
    key: Key | None = None

    def handle(self) -> None:
        with (contextlib.suppress(ConnectionError),
              socket.create_connection(("127.0.0.1", self.server.node_port)) as node,
              node.makefile("rb") as responses):
            while request := self.rfile.read(int.from_bytes(self.rfile.read(4))):
                api, _, correlation, client_id_length = struct.unpack_from(">hh4sh", request)
                body = request[10 + max(client_id_length, 0):]
                if api == SASL_HANDSHAKE:
                    self.mechanism = body[2:].decode()
                    response = correlation + b"\0\0" + protocol.array(protocol.string(self.mechanism))
                elif api == SASL_AUTHENTICATE:
                    response = correlation + b"\0" + self.authenticate(body) + b"\0"
                elif api == API_VERSIONS or (self.key and time.time() < self.key.expires):
                    node.sendall(protocol.int32(len(request)) + request)
                    response = responses.read(int.from_bytes(responses.read(4)))
                else:
                    return
                self.wfile.write(protocol.int32(len(response)) + response)

    def authenticate(self, body: bytes) -> bytes:
        """Version 2. The token follows the header's tags and a length of two bytes."""
        token = body[3:-1].decode().removeprefix("n,,\1auth=Bearer ").rstrip("\1")
        fields = fields_of(self.mechanism, token)
        if problem := self.server.intercept(fields) or self.verify(fields):
            self.key = None
            self.server.rejections.append(problem)
            message = compact(f"[id]: {problem}".encode())
            return struct.pack(">h", SASL_AUTHENTICATION_FAILED) + message + b"\1" + bytes(8)
        assert self.key
        lifetime_ms = max(1, int(min(self.key.expires - time.time(), 3600) * 1000))
        response = self.server.response if self.mechanism == "AWS_MSK_IAM" else b""
        return b"\0\0\0" + compact(response) + struct.pack(">q", lifetime_ms)

    def verify(self, fields: Fields) -> str | None:
        key_id, _, region, *_ = fields["x-amz-credential"].split("/")
        key = self.server.aws.keys.get(key_id)
        hosts = ["localhost"] if self.mechanism == "AWS_MSK_IAM" else [f"kafka.{region}.amazonaws.com"]
        if (not key or fields["x-amz-signature"] != signature(fields, key) or fields["host"] not in hosts
                or fields.get("x-amz-security-token", "") != key.token):
            return "Access denied"
        if self.key and self.key.identity != key.identity:
            return "Cannot change principals during re-authentication"
        if key.expires - time.time() < self.server.aws.lifetime_seconds / 4:
            return "Session too short"
        self.server.reauthentications += self.key is not None
        self.server.accepted.append(key)
        self.server.regions.add(region)
        self.key = key
        return None
