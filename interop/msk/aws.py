"""A mock of the AWS services that issue credentials: STS, a container's endpoint and the instance metadata service."""

import itertools
import json
import secrets
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

ROLE = "arn:aws:iam::123456789012:role/mirror"
WEB_IDENTITY, CONTAINER_TOKEN, METADATA_TOKEN = "web-identity", "container-token", "metadata-token"
ROLES_PATH = "/latest/meta-data/iam/security-credentials/"


@dataclass
class Key:
    id: str
    secret: str
    token: str
    # MSK's principal. For a role, it includes the session's name.
    identity: str
    expires: float


@dataclass
class StsRequest:
    headers: dict[str, str]
    body: str


class Aws(ThreadingHTTPServer):
    """As a context manager, it serves on a thread."""

    def __init__(self, lifetime_seconds: float = 3600) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.lifetime_seconds = lifetime_seconds
        self.user = Key("AKIDSTATIC", "static-secret", "", "user", float("inf"))
        self.keys = {self.user.id: self.user}
        # Requests are concurrent, so the size of `keys` would give two of them the same id.
        self.key_numbers = itertools.count(1)
        self.sts_requests: list[StsRequest] = []
        self.is_down = False
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def environment(self) -> dict[str, str]:
        """Static keys, and endpoints on loopback only."""
        return {"AWS_ACCESS_KEY_ID": self.user.id, "AWS_SECRET_ACCESS_KEY": self.user.secret,
                "AWS_REGION": "eu-central-1", "AWS_ENDPOINT_URL_STS": self.url, "AWS_EC2_METADATA_DISABLED": "true",
                "AWS_EC2_METADATA_SERVICE_ENDPOINT": self.url}

    def issue(self, identity: str) -> dict[str, str]:
        key = Key(f"ASIA{next(self.key_numbers)}", secrets.token_hex(), f"{secrets.token_hex()}+/=", identity,
                  time.time() + self.lifetime_seconds)
        self.keys[key.id] = key
        return {"AccessKeyId": key.id, "SecretAccessKey": key.secret, "Token": key.token, "SessionToken": key.token,
                "Expiration": datetime.fromtimestamp(key.expires, UTC).isoformat()}


class Handler(BaseHTTPRequestHandler):
    server: Aws

    def log_message(self, *_: object) -> None:
        pass

    def respond(self, status: int, body: str = "") -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.sts_requests.append(StsRequest({name.lower(): it for name, it in self.headers.items()}, body))
        form = dict(parse_qsl(body))
        is_known = "authorization" in self.headers or form.get("WebIdentityToken") == WEB_IDENTITY
        if self.server.is_down:
            self.respond(503)
        elif form["RoleArn"] != ROLE or not is_known:
            token = self.headers["x-amz-security-token"]
            self.respond(403, f"<Error><Code>AccessDenied</Code><Message>not for {token}</Message></Error>")
        else:
            fields = self.server.issue(f"role/{form['RoleSessionName']}").items()
            self.respond(200, "<Credentials>" + "".join(f"<{k}>{v}</{k}>" for k, v in fields) + "</Credentials>")

    def do_PUT(self) -> None:
        self.respond(200 if self.path == "/latest/api/token" else 404, METADATA_TOKEN)

    def do_GET(self) -> None:
        if self.path == "/container" and self.headers["authorization"] == CONTAINER_TOKEN:
            self.respond(200, json.dumps(self.server.issue("container")))
        elif self.headers["x-aws-ec2-metadata-token"] != METADATA_TOKEN:
            self.respond(403)
        elif self.path == f"{ROLES_PATH}node":
            self.respond(200, json.dumps(self.server.issue("instance")))
        else:
            self.respond(200, {ROLES_PATH: "node", "/latest/meta-data/placement/region": "sa-east-1"}[self.path])
