"""Chooses loopback ports for the servers of suites that run side by side."""

import atexit
import socket
import sys


def reserve_port() -> int:
    """A port that the kernel gives to no other socket until this process ends, also while its server is down."""
    # On Linux a server can listen on a port that is bound, if both sockets set SO_REUSEADDR.
    reservation = socket.socket()
    atexit.register(reservation.close)
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    port: int = reservation.getsockname()[1]
    if sys.platform != "linux":
        reservation.close()
    return port


def reserve_ports(count: int) -> list[int]:
    return [reserve_port() for _ in range(count)]


def reserve_address() -> str:
    return f"127.0.0.1:{reserve_port()}"
