"""A GSSAPI client that shows each token, on MIT's library. Client libraries cannot hold back or change a token."""

import ctypes
import socket
import struct
from collections.abc import Callable
from ctypes import byref, c_char_p, c_size_t, c_uint32, c_void_p
from pathlib import Path
from typing import Self

from harness import protocol
from harness.expectations import CheckError, expect_equal
from harness.waiting import TIMEOUT_SECONDS
from kerberos.realm import SERVICE

GSS = ctypes.CDLL("libgssapi_krb5.so.2")
PRINCIPAL_NAME = c_void_p.in_dll(GSS, "GSS_KRB5_NT_PRINCIPAL_NAME")
INITIATE = 1
MUTUAL, SEQUENCE_AND_INTEGRITY = 2, 8 | 32
SASL_HANDSHAKE, SASL_AUTHENTICATE, CREATE_DELEGATION_TOKEN = 17, 36, 38
NO_SECURITY_LAYER = b"\1\0\0\0"


class Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))


class Store(ctypes.Structure):
    _fields_ = (("count", c_uint32), ("elements", ctypes.POINTER(c_char_p)))


def buffer(data: bytes) -> object:
    """An input, which keeps its bytes alive."""
    return byref(Buffer(len(data), ctypes.cast(ctypes.create_string_buffer(data), c_void_p)))


def call(name: str, *arguments: object) -> None:
    minor = c_uint32()
    major = getattr(GSS, f"gss_{name}")(byref(minor), *arguments)
    if major > 1:
        raise CheckError(f"gss_{name} failed with {major:#x}, {ctypes.c_int32(minor.value).value}")


def output(fill: Callable[[object], None]) -> bytes:
    filled = Buffer()
    fill(byref(filled))
    data = ctypes.string_at(filled.value, filled.length)
    call("release_buffer", byref(filled))
    return data


def name_of(principal: str) -> c_void_p:
    name = c_void_p()
    call("import_name", buffer(principal.encode()), PRINCIPAL_NAME, byref(name))
    return name


class Credential:
    """A principal with a cache of tickets, which the credentials of one keytab and principal share."""

    def __init__(self, keytab: Path, principal: str, service: str = SERVICE) -> None:
        self.handle = c_void_p()
        self.service = name_of(service)
        entries = (c_char_p * 4)(b"client_keytab", bytes(keytab), b"ccache", f"MEMORY:{keytab} {principal}".encode())
        call("acquire_cred_from", name_of(principal), 0, None, INITIATE, byref(Store(2, entries)), byref(self.handle),
             None, None)


class Context:
    def __init__(self, credential: Credential, is_mutual: bool = False) -> None:
        self.credential = credential
        self.is_mutual = is_mutual
        self.handle = c_void_p()
        self.first = self.step(b"")

    def step(self, token: bytes) -> bytes:
        flags = SEQUENCE_AND_INTEGRITY | (MUTUAL if self.is_mutual else 0)
        return output(lambda out: call("init_sec_context", self.credential.handle, byref(self.handle),
                                       self.credential.service, None, flags, 0, None, buffer(token), None, out, None,
                                       None))

    def wrap(self, message: bytes) -> bytes:
        return output(lambda out: call("wrap", self.handle, 0, 0, buffer(message), None, out))

    def unwrap(self, token: bytes) -> bytes:
        return output(lambda out: call("unwrap", self.handle, buffer(token), out, None, None))

    def close(self) -> None:
        call("delete_sec_context", byref(self.handle), None)


class Rejected(Exception):
    """The broker's error message, or `closed`."""


class Connection:
    """It has sent SaslHandshake. After version 0, or without a handshake, tokens have no request around them."""

    def __init__(self, port: int, handshake_version: int | None = 1) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.stream = self.socket.makefile("rb")
        self.is_bare = not handshake_version
        if handshake_version is not None:
            code = self.request(SASL_HANDSHAKE, handshake_version, protocol.string("GSSAPI")).int16()
            expect_equal("the error code of SaslHandshake", code, protocol.NONE)

    def send(self, frame: bytes) -> None:
        self.socket.sendall(protocol.int32(len(frame)) + frame)

    def exchange(self, frame: bytes) -> bytes:
        self.send(frame)
        if not (length := self.stream.read(4)):
            raise Rejected("closed")
        return self.stream.read(int.from_bytes(length))

    def request(self, key: int, version: int, body: bytes) -> protocol.Response:
        return protocol.Response(self.exchange(struct.pack(">hhih", key, version, 1, -1) + body)[4:])

    def token(self, token: bytes) -> bytes:
        if self.is_bare:
            return self.exchange(token)
        response = self.request(SASL_AUTHENTICATE, 1, protocol.int32(len(token)) + token)
        code, message = response.int16(), response.string()
        if code != protocol.NONE:
            raise Rejected(message)
        return bytes(response.fields(f"{response.int32()}s")[0])

    def offer(self, context: Context) -> bytes:
        """Presents the ticket, and returns the security layers that the broker offers."""
        token = self.token(context.first)
        return context.unwrap(self.token(context.step(token)) if context.is_mutual else token)

    def log_in(self, context: Context, choice: bytes = NO_SECURITY_LAYER) -> Self:
        self.offer(context)
        (self.send if self.is_bare else self.token)(context.wrap(choice))
        return self

    def user(self) -> str:
        """The name that the broker has given this client. It is the owner of a new delegation token."""
        response = self.request(CREATE_DELEGATION_TOKEN, 1, protocol.array() + struct.pack(">q", 1))
        code, kind = response.int16(), response.string()
        expect_equal("the response to CreateDelegationToken", (code, kind), (protocol.NONE, "User"))
        return response.string()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()
        self.socket.close()
