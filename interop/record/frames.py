"""Records the frames between real clients and a broker, for the tests of the wire format.

    interop/record/record                   the clients, into crates/protocol/wire/tests/captures
    interop/record/record sarama --into D   one client, into the directory D
    interop/record/record --binary FILE     with a binary other than target/release/vltava

The broker advertises the address of a proxy, and the suites of interop/run run through it one at a time. For each API,
version and direction, the script keeps the two shortest frames and the longest one within a size limit.

Each line of a file has `request` or `response`, the API key, the request version, and the frame in hexadecimal without its
length. Text that identifies the recording machine is replaced by other text of the same length.
"""

import argparse
import contextlib
import getpass
import platform
import socket
import struct
import sys
import threading
from pathlib import Path

from harness.environment import ROOT, Kind
from harness.ports import reserve_port
from runner import catalog, session
from runner.broker import common_broker
from runner.summary import print_summary

CAPTURES = ROOT / "crates/protocol/wire/tests/captures"

# Longer frames are kept only where all are longer.
LONGEST = 640
# Even then not longer than this.
LONGEST_ALONE = 4096


# ---- what is kept ---------------------------------------------------------------------------------------------------------


class Frames:
    """The frames of one client."""

    def __init__(self, private):
        self.private = private
        self.kept = {}
        self.lock = threading.Lock()

    def add(self, direction, api, version, frame):
        if len(frame) > LONGEST_ALONE:
            return
        frame = self.scrubbed(frame)
        with self.lock:
            kept = self.kept.setdefault((api, version, direction), {})
            # Of equals in length the first.
            kept.setdefault(len(frame), frame)
            lengths = sorted(kept)
            longest = max((length for length in lengths if length <= LONGEST), default=lengths[0])
            for length in set(lengths[1 if lengths[0] > LONGEST else 2:]) - {longest}:
                del kept[length]

    def scrubbed(self, frame):
        for private in self.private:
            frame = frame.replace(private, bytes(byte if byte in b"/" else ord("x") for byte in private))
        return frame

    def write(self, path, title):
        lines = [f"# {title}"]
        for (api, version, direction), frames in sorted(self.kept.items(), key=lambda item: item[0]):
            lines += [f"{direction} {api} {version} {frame.hex()}" for _, frame in sorted(frames.items())]
        path.write_text("\n".join(lines) + "\n")
        return len(lines) - 1


def private_words(folder):
    """What must not be in the files: longer words first, for they may contain shorter ones."""
    words = {str(folder), str(ROOT), str(Path.home()), platform.node(), socket.getfqdn(), getpass.getuser()}
    plain = {"", "/", "localhost", "127.0.0.1", "root"}
    return sorted((word.encode() for word in words - plain if len(word) > 3), key=len, reverse=True)


# ---- the proxy ------------------------------------------------------------------------------------------------------------


class Proxy:
    """Passes everything on, in both directions, and shows each frame to the recording of the moment."""

    def __init__(self, port, broker_port):
        self.broker = ("127.0.0.1", broker_port)
        self.frames = None
        self.listener = socket.create_server(("127.0.0.1", port), backlog=128)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            broker = socket.create_connection(self.broker)
            for one in (client, broker):
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            asked = {}
            for source, target, see in [(client, broker, self.request), (broker, client, self.response)]:
                threading.Thread(target=self.pass_on, args=(source, target, see, asked), daemon=True).start()

    def pass_on(self, source, target, see, asked):
        with contextlib.suppress(OSError):
            while frame := exactly(source, 4):
                (length,) = struct.unpack(">i", frame)
                body = exactly(source, length)
                if body is None:
                    break
                see(body, asked)
                target.sendall(frame + body)
        for one in (source, target):
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    def request(self, body, asked):
        api, version, correlation = struct.unpack_from(">hhi", body)
        asked[correlation] = (api, version)
        if self.frames:
            self.frames.add("request", api, version, body)

    def response(self, body, asked):
        (correlation,) = struct.unpack_from(">i", body)
        known = asked.pop(correlation, None)
        if self.frames and known:
            self.frames.add("response", *known, body)


def exactly(source, count):
    data = bytearray()
    while len(data) < count:
        some = source.recv(count - len(data))
        if not some:
            return None
        data += some
    return bytes(data)


def main():
    parser = argparse.ArgumentParser("interop/record/record", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("suite", nargs="*", help="a client or a language; default: all")
    parser.add_argument("--binary", default=str(ROOT / "target/release/vltava"), help="Vltava's binary")
    parser.add_argument("--into", default=str(CAPTURES), help="the output directory")
    arguments = parser.parse_args()
    session.set_up_process()
    options = session.Options(Path(arguments.binary).resolve())
    known = catalog.load().suites
    suites = catalog.client_suites(known, catalog.select(known, arguments.suite, is_long=True), arguments.suite)
    into = Path(arguments.into)
    into.mkdir(parents=True, exist_ok=True)
    port = reserve_port()
    options.bootstrap = f"127.0.0.1:{port}"
    advertised = {"advertised.listeners": f"PLAINTEXT://{options.bootstrap}"}
    results = []
    with common_broker(Kind.VLTAVA, options.binary, 1, advertised) as cluster:
        proxy = Proxy(port, cluster.brokers[0].port)
        for suite in suites:
            proxy.frames = Frames(private_words(cluster.folder))
            results += session.run([suite], options)
            frames, proxy.frames = proxy.frames, None
            if frames.kept:
                count = frames.write(into / f"{suite.name}.txt", f"{suite.name}, as locked in interop/{suite.folder}")
                print(f"{suite.name:18} {count} frames of {len({key[:2] for key in frames.kept})} API versions")
    return print_summary(results)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except catalog.UsageError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
