"""The processes of a mixed cluster and their files. Apache Kafka and Vltava get the same settings."""

import contextlib
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from enum import Enum
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "tools"))
from compare import Java  # noqa: E402

LIBS = Path(os.environ["KAFKA_LIBS"]).resolve()
VLTAVA = Path(os.environ["VLTAVA"]).resolve()
LOGS = HERE.parent / ".cache/logs/mixed"
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
TIMEOUT_SECONDS = 90
LOG_LINES = 12
METADATA_PARTITION = "__cluster_metadata-0"
JVM = ["java", "-Xms128m", "-Xmx384m", f"@{HERE.parent}/kafka/quick.args", "-cp", f"{LIBS}/*",
       f"-Dlog4j2.configurationFile={HERE / 'log4j2.xml'}"]
SETTINGS = """\
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
default.replication.factor=2
offsets.topic.num.partitions=4
offsets.topic.replication.factor=2
transaction.state.log.num.partitions=4
transaction.state.log.replication.factor=2
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
group.consumer.min.heartbeat.interval.ms=200
group.consumer.heartbeat.interval.ms=200
group.consumer.assignment.interval.ms=0
# A leader removes a paused follower from the ISR after 4 to 6 s, before the controller fences it.
replica.lag.time.max.ms=4000
broker.session.timeout.ms=8000
broker.heartbeat.interval.ms=500
replica.fetch.wait.max.ms=200
replica.fetch.backoff.ms=100
# A JVM that starts on a busy machine must not cause an election.
controller.quorum.fetch.timeout.ms=5000
metadata.log.max.record.bytes.between.snapshots=4096
log.cleaner.dedupe.buffer.size=4194304
vltava.metrics.listener=
"""


class CheckError(Exception):
    """The cluster did not behave as expected."""


def chosen(variable: str, names: list[str], long_only: list[str]) -> list[str]:
    """The names that this environment variable lists. Without it, all names with --long, or else the others."""
    default = [name for name in names if os.environ.get("LONG") == "true" or name not in long_only]
    selected = os.environ.get(variable, ",".join(default)).split(",")
    if unknown := [name for name in selected if name not in names]:
        sys.exit(f"{variable} names the unknown cluster {unknown[0]}; choose from {', '.join(names)}")
    return selected


def is_full(variable: str) -> bool:
    """Whether clusters run all their steps: with --long, or if this environment variable names them."""
    return os.environ.get("LONG") == "true" or variable in os.environ


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise CheckError(f"{what}: expected {wanted!r:.300}, found {found!r:.300}")


def eventually(what: str, query: Callable[[], object], wanted: object) -> None:
    """Repeats a query until it returns the wanted value. A broker that is starting may refuse the connection."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            found = query()
        except OSError as error:
            found = error
        if found == wanted or time.monotonic() > deadline:
            return expect(f"{what}, after {TIMEOUT_SECONDS} s", found, wanted)
        time.sleep(0.05)


class Kind(Enum):
    KAFKA = "Apache Kafka"
    VLTAVA = "Vltava"


class Tools:
    """Apache Kafka's tools and Java producer, in one JVM."""

    def __init__(self) -> None:
        self.java = Java(LIBS, HERE)

    def run(self, *words: str) -> str:
        code, out, err = self.java.run(*words)
        if code != 0:
            raise CheckError(f"{' '.join(words)} failed: {out[-1000:]}{err[:2000]}")
        return str(out)

    def close(self) -> None:
        self.java.process.kill()
        self.java.process.wait()


class Node:
    """A broker or a controller."""

    def __init__(self, folder: Path, node_id: int, kind: Kind, role: str) -> None:
        self.id, self.role = node_id, role
        self.kind = Kind.KAFKA if os.environ.get("AGAINST") == "kafka" else kind
        self.data = folder / f"data-{node_id}"
        self.properties = folder / f"{node_id}.properties"
        self.output = LOGS / f"{folder.name}-{node_id}.log"
        self.output.unlink(missing_ok=True)
        self.process: subprocess.Popen[bytes] | None = None
        self.reservations: list[socket.socket] = []
        self.port = self.reserve_port()
        self.jvm = JVM
        self.address = f"127.0.0.1:{self.port}"

    def __str__(self) -> str:
        return f"{self.kind.value} {self.role} {self.id}"

    def reserve_port(self) -> int:
        # While this socket is bound, the kernel gives the port to nobody else, also when the node is stopped. On Linux
        # the node can still listen on it, because both set SO_REUSEADDR.
        reservation = socket.socket()
        self.reservations.append(reservation)
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        port: int = reservation.getsockname()[1]
        if sys.platform != "linux":
            reservation.close()
        return port

    def format(self, tools: Tools, quorum: str, flags: list[str]) -> None:
        """Formats an empty directory with the node's own program. `quorum` is the line that names the controllers."""
        shutil.rmtree(self.data, ignore_errors=True)
        listener = f"{'PLAINTEXT' if self.role == 'broker' else 'CONTROLLER'}://{self.address}"
        self.properties.write_text(f"process.roles={self.role}\nnode.id={self.id}\nlog.dirs={self.data}\n{quorum}\n"
                                   f"listeners={listener}\nadvertised.listeners={listener}\n{SETTINGS}")
        words = ["format", "-t", CLUSTER_ID, "-c", str(self.properties), *flags]
        if self.kind is Kind.KAFKA:
            tools.run("kafka.tools.StorageTool", *words)
            return
        done = subprocess.run([VLTAVA, *words], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        if done.returncode != 0:
            raise CheckError(f"cannot format {self}: {done.stdout}{done.stderr}")

    def start(self) -> None:
        program = [*self.jvm, "kafka.Kafka"] if self.kind is Kind.KAFKA else [str(VLTAVA), "serve"]
        with self.output.open("ab") as output:
            self.process = subprocess.Popen([*program, str(self.properties)], stdin=subprocess.DEVNULL, stdout=output,
                                            stderr=output)

    def running(self) -> "subprocess.Popen[bytes]":
        if self.process is None or self.process.poll() is not None:
            raise CheckError(f"{self} is not running")
        return self.process

    def pause(self) -> None:
        process = self.running()
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)

    def resume(self) -> None:
        self.running().send_signal(signal.SIGCONT)

    def stop(self) -> None:
        """Sends SIGTERM and waits for a clean exit. A JVM reports that as 128 plus the signal number."""
        process = self.running()
        process.terminate()
        clean = 128 + signal.SIGTERM if self.kind is Kind.KAFKA else 0
        expect(f"the exit code of {self}", process.wait(TIMEOUT_SECONDS), clean)
        self.process = None

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def close(self) -> None:
        self.kill()
        for reservation in self.reservations:
            reservation.close()

    def print_log(self) -> None:
        if self.output.exists():
            lines = self.output.read_text(errors="replace").splitlines()[-LOG_LINES:]
            print(f"  {self}, {self.output}:", *(f"    {line:.300}" for line in lines), sep="\n")

    def segments(self, partition: str) -> list[Path]:
        return sorted((self.data / partition).glob("*.log"))

    def batches(self, partition: str) -> list[bytes]:
        """Returns the record batches in a replica's files, without the zero padding that Vltava may append."""
        batches = []
        for segment in self.segments(partition):
            with contextlib.suppress(FileNotFoundError):
                data = segment.read_bytes()
                while len(data) >= 12 and (length := struct.unpack_from(">i", data, 8)[0]) > 0:
                    batches.append(data[:12 + length])
                    data = data[12 + length:]
        return batches

    def has_snapshot(self) -> bool:
        """Whether the metadata log has a snapshot other than the one that formatting writes at offset 0."""
        return any(int(file.name.split("-")[0]) > 0 for file in (self.data / METADATA_PARTITION).glob("*.checkpoint"))

    def started_from_snapshot(self) -> bool:
        """Whether the metadata log begins after offset 0. In a new directory only a downloaded snapshot causes that."""
        batches = self.batches(METADATA_PARTITION)
        return self.has_snapshot() and bool(batches) and struct.unpack_from(">q", batches[0])[0] > 0
