"""Nodes with Strimzi's validator, and the clients that authenticate to them."""

import os
import socket
import struct
import subprocess
from collections.abc import Mapping
from pathlib import Path

from harness.environment import VLTAVA
from harness.node import Node
from harness.ports import reserve_address
from harness.protocol import array, int32, string
from harness.server import write_properties
from harness.waiting import TIMEOUT_SECONDS, wait_for
from oauth.provider import RecordingProvider
from security.node import OAUTH_LOGIN
from security.provider import ISSUER

VALIDATOR = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler"
LOGIN = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler"
SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "super.users": "User:ANONYMOUS;User:orders"}
# The tag 10053, with which Vltava reports the principal, as a varint.
PRINCIPAL_TAG = b"\xc5\x4e"


def jaas(options: Mapping[str, object]) -> str:
    """A login module with Strimzi's options, which are given without their prefix. `None` leaves one out."""
    written = "".join(f' oauth.{name}="{value}"' for name, value in options.items() if value is not None)
    return f'{OAUTH_LOGIN} required unsecuredLoginStringClaim_sub="unused"{written};'


def validator_jaas(provider: RecordingProvider, options: Mapping[str, object] | None = None) -> str:
    return jaas({"jwks.endpoint.uri": f"{provider.origin}/keys", "valid.issuer.uri": ISSUER, **(options or {})})


def validator(listener: str, module: str) -> dict[str, object]:
    prefix = f"listener.name.{listener.lower()}"
    return {f"{prefix}.sasl.enabled.mechanisms": "OAUTHBEARER", f"{prefix}.oauthbearer.sasl.jaas.config": module,
            f"{prefix}.oauthbearer.sasl.server.callback.handler.class": VALIDATOR}


def listeners(node: Node, modules: Mapping[str, str]) -> tuple[dict[str, object], dict[str, str]]:
    """The settings for further listeners with these login modules, and their addresses."""
    addresses = {name: reserve_address() for name in modules}
    protocols = ["PLAINTEXT:PLAINTEXT", "CONTROLLER:PLAINTEXT", *(f"{name}:SASL_PLAINTEXT" for name in modules)]
    settings: dict[str, object] = {
        "listeners": ",".join([*node.listeners(), *(f"{name}://{address}" for name, address in addresses.items())]),
        "listener.security.protocol.map": ",".join(protocols),
        "principal.builder.class": "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
    }
    for name, module in modules.items():
        settings |= validator(name, module)
    return settings, addresses


def vltava(*words: object, environment: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a command. Its `stdout` includes the errors."""
    return subprocess.run([str(VLTAVA), *map(str, words)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          check=False, timeout=TIMEOUT_SECONDS, env=os.environ | dict(environment or {}))


def with_token(folder: Path, address: str, token: str) -> list[object]:
    """The flags of a command that authenticates with this token."""
    file = write_properties(folder / "token.properties", SASL | {"sasl.oauthbearer.token": token})
    return ["--bootstrap-server", address, "--command-config", file]


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def exchange(address: str, token: str, *requests: bytes) -> bytes:
    """Authenticates on a new connection and sends the requests. Returns the last response."""
    host, port = address.split(":")
    message = f"n,,\x01auth=Bearer {token}\x01\x01".encode()
    handshake = header(17, 1) + string("OAUTHBEARER")
    authenticate = header(36, 2) + b"\0" + varint(len(message) + 1) + message + b"\x01" + PRINCIPAL_TAG + b"\0"
    # A node counts as started when its first listener is open.
    connection = wait_for(address, lambda: socket.create_connection((host, int(port)), TIMEOUT_SECONDS))
    with connection, connection.makefile("rb") as reader:
        for request in (handshake, authenticate, *requests):
            connection.sendall(int32(len(request)) + request)
            response = reader.read(int.from_bytes(reader.read(4)))
    return response


def header(key: int, version: int) -> bytes:
    return struct.pack(">hhi", key, version, 0) + string("")


def user_of(address: str, token: str) -> str:
    """The user that Vltava reports for a token, or `rejected`."""
    response = exchange(address, token)
    return "rejected" if b"invalid_token" in response else response.partition(b"User:")[2].decode()


def create_topic(address: str, token: str, name: str) -> int:
    """The error code of CreateTopics at exactly this broker."""
    topic = string(name) + struct.pack(">ih", 1, 1) + array() + array()
    response = exchange(address, token, header(19, 2) + array(topic) + int32(30_000) + b"\0")
    return int.from_bytes(response.partition(string(name))[2][:2])
