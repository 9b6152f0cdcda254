"""A TCP relay in front of the brokers. It delays frames by half of each client's round trip, and shows them to a
`Connection`."""

import asyncio
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Self

from harness.protocol import int32
from harness.waiting import TIMEOUT_SECONDS
from unusual.connections import Connection


async def read_frame(reader: asyncio.StreamReader) -> bytes | None:
    """Returns `None` when the peer has closed the connection."""
    try:
        length = await reader.readexactly(4)
        return await reader.readexactly(int.from_bytes(length))
    except (asyncio.IncompleteReadError, OSError):
        return None


class Link:
    """One direction of a connection. Frames overlap in it, as on a long cable. `None` stands for the close."""

    def __init__(self, delay_seconds: float, writer: asyncio.StreamWriter) -> None:
        self.delay_seconds = delay_seconds
        self.writer = writer
        self.frames: asyncio.Queue[tuple[float, bytes | None]] = asyncio.Queue()

    def send(self, frame: bytes | None) -> None:
        self.frames.put_nowait((time.monotonic() + self.delay_seconds, frame))

    async def deliver(self, on_arrival: Callable[[bytes | None], None]) -> None:
        while True:
            due, frame = await self.frames.get()
            await asyncio.sleep(due - time.monotonic())
            on_arrival(frame)
            if frame is None:
                self.writer.close()
                return
            if not self.writer.is_closing():
                self.writer.write(int32(len(frame)) + frame)

    async def fill(self, reader: asyncio.StreamReader, on_departure: Callable[[bytes | None], None]) -> None:
        while True:
            frame = await read_frame(reader)
            on_departure(frame)
            self.send(frame)
            if frame is None:
                return


def ignore(_frame: bytes | None) -> None:
    pass


async def pass_frames(connection: Connection, broker_port: int, from_client: asyncio.StreamReader,
                      to_client: asyncio.StreamWriter) -> None:
    def reaches_broker(frame: bytes | None) -> None:
        if frame is None:
            connection.on_client_close()
        else:
            connection.on_request(frame)

    def leaves_broker(frame: bytes | None) -> None:
        if frame is None:
            connection.on_broker_close()
        else:
            connection.on_response(frame)

    first = await read_frame(from_client)
    if first is None:
        return
    delay_seconds = connection.identify(first).round_trip_ms / 2000
    from_broker, to_broker = await asyncio.open_connection("127.0.0.1", broker_port)
    requests = Link(delay_seconds, to_broker)
    responses = Link(delay_seconds, to_client)
    requests.send(first)
    with closing(to_broker):
        await asyncio.gather(requests.fill(from_client, ignore), requests.deliver(reaches_broker),
                             responses.fill(from_broker, leaves_broker), responses.deliver(ignore))


class Relay:
    """As a context manager, it runs in a thread. On exit, it raises the first error that it has had."""

    def __init__(self, routes: Mapping[int, int], new_connection: Callable[[], Connection]) -> None:
        """`routes` has the broker's port for each port of the relay."""
        self.routes = routes
        self.new_connection = new_connection
        self.errors: list[Exception] = []
        self.listening = threading.Event()
        self.stopped: Future[None] = Future()
        self.thread = ThreadPoolExecutor(1)

    async def accept(self, broker_port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = self.new_connection()
        with closing(writer), suppress(asyncio.CancelledError):
            try:
                await pass_frames(connection, broker_port, reader, writer)
            except Exception as error:  # noqa: BLE001 - raised again on exit
                self.errors.append(error)
            finally:
                connection.is_closed = True

    async def serve(self) -> None:
        servers = [await asyncio.start_server(partial(self.accept, broker_port), "127.0.0.1", port)
                   for port, broker_port in self.routes.items()]
        self.listening.set()
        await asyncio.wrap_future(self.stopped)
        for server in servers:
            server.close()

    def __enter__(self) -> Self:
        self.serving = self.thread.submit(asyncio.run, self.serve())
        if not self.listening.wait(TIMEOUT_SECONDS):
            self.serving.result(0)
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set_result(None)
        self.thread.shutdown()
        self.serving.result()
        if self.errors:
            raise self.errors[0]
