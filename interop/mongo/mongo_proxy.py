"""A proxy for one MongoDB server that delays requests, as a network partition does."""

import contextlib
import socket
import socketserver
import threading
from typing import Any


class DelayingProxy(socketserver.ThreadingTCPServer):
    """Delays the requests that contain `marker` until `released` is set."""

    daemon_threads = True

    def __init__(self, port: int, marker: bytes) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.marker = port, marker
        self.uri = f"mongodb://127.0.0.1:{self.server_address[1]}/?directConnection=true&serverMonitoringMode=poll"
        self.delayed, self.released, self.completed = threading.Event(), threading.Event(), threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, _: Any) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as server:
            while message := receive(request):
                if self.marker in message:
                    self.delayed.set()
                    self.released.wait()
                server.sendall(message)
                request.sendall(receive(server))
                if self.marker in message:
                    self.completed.set()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


def receive(connection: socket.socket) -> bytes:
    """One message, or nothing at the end of the connection."""
    size = connection.recv(4, socket.MSG_WAITALL)
    return size and size + connection.recv(int.from_bytes(size, "little") - 4, socket.MSG_WAITALL)
