"""Measures the registry and Avro decoding, each against a baseline in the same run. It needs Linux's /proc.

SCALE=0.01 runs a hundredth of the work, which only checks this script.
"""

import io
import json
import os
import resource
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import fastavro  # type: ignore[import-not-found]

from harness.environment import VLTAVA
from harness.expectations import CheckError
from harness.node import Node, SingleNode
from harness.server import Server
from registry.registries import Endpoints, Registry, call

SCALE = float(os.environ.get("SCALE", "1"))
SCHEMA_COUNTS = [int(10_000 * SCALE), int(100_000 * SCALE)]
LOOKUPS, RECORDS, ROUNDS = int(30_000 * SCALE), int(500_000 * SCALE), 3
LOADS = 5
COMPACT, WITH_SPACES = (",", ":"), (", ", ": ")
ORDER = {"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"}, {"name": "customer", "type": "string"}, {"name": "total", "type": "double"},
    {"name": "note", "type": ["null", "string"], "default": None},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "lines", "type": {"type": "array", "items": {"type": "record", "name": "Line", "fields": [
        {"name": "product", "type": "string"}, {"name": "count", "type": "int"}]}}}]}


def proc(server: Server) -> Path:
    if server.process is None:
        raise CheckError(f"{server.name} is not running")
    return Path(f"/proc/{server.process.pid}")


def cpu_seconds(server: Server) -> float:
    return sum(int(file.read_text().split()[0]) for file in proc(server).glob("task/*/schedstat")) / 1e9


def resident_mb(server: Server) -> float:
    return int((proc(server) / "statm").read_text().split()[1]) * resource.getpagesize() / 1e6


def timed(*arguments: str) -> tuple[float, float]:
    """The elapsed time and the CPU time of a subcommand, in seconds."""
    before, start = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    subprocess.run([VLTAVA, *arguments], check=True, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.monotonic() - start, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def request_micros(registry: Registry, paths: list[str]) -> float:
    """The registry's CPU time for each of these requests, which are sent one at a time."""
    with socket.create_connection(("127.0.0.1", registry.port)) as connection:
        before = cpu_seconds(registry)
        for path in paths:
            connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {registry.address}\r\n\r\n".encode())
            response = b""
            while not response.endswith(b"}") and (part := connection.recv(65536)):
                response += part
            if not response.startswith(b"HTTP/1.1 200"):
                raise CheckError(f"GET {path}: {response!r}")
        return (cpu_seconds(registry) - before) / len(paths) * 1e6


def stored_schema(number: int, separators: tuple[str, str]) -> str:
    subject, schema = f"topic-{number}-value", json.dumps({**ORDER, "name": f"Order{number}"}, separators=COMPACT)
    key = {"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}
    value = {"subject": subject, "version": 1, "id": number, "schema": schema, "deleted": False}
    return f"{json.dumps(key, separators=separators)}\t{json.dumps(value, separators=separators)}\n"


def load(folder: Path, node: Node, topic: str, count: int) -> tuple[float, float, float, float]:
    """The seconds of `vltava consume`, of the start and of the first lookup by GUID, and the memory after the start."""
    reading, start = timed("consume", topic, "-b", node.address)[0], time.monotonic()
    with Registry(folder, node.address, topic) as registry:
        status, last = call(f"{registry.url}/schemas/ids/{count}")
        ready, megabytes = time.monotonic(), resident_mb(registry)
        if status != 200 or call(f"{registry.url}/schemas/guids/{last['guid']}")[0] != 200:
            raise CheckError(f"the last schema of {topic} is missing")
        return reading, ready - start, time.monotonic() - ready, megabytes


def measure_loading(folder: Path, node: Node, count: int, separators: tuple[str, str]) -> str:
    """Returns the topic. The registry must remember each key that does not have Confluent's compact spelling."""
    topic, tools = f"schemas-{count}{'' if separators == COMPACT else '-with-spaces'}", Endpoints(node.address, "")
    tools.vltava("topics", "create", topic, "--config", "cleanup.policy=compact")
    records = "".join(stored_schema(number, separators) for number in range(1, count + 1))
    tools.vltava("produce", topic, "--key-separator", "\t", text=records)
    rounds = [load(folder, node, topic, count) for _ in range(LOADS)]
    reading, ready, indexing, megabytes = map(statistics.median, zip(*rounds, strict=True))
    print(f"{topic}: ready in {ready:.2f} s with {megabytes:.0f} MB; vltava consume reads the topic in {reading:.2f} s "
          f"({ready / reading:.1f}x); the first lookup by GUID takes {indexing:.2f} s")
    return topic


def measure_lookups(folder: Path, node: Node, topic: str, count: int) -> None:
    with Registry(folder, node.address, topic) as registry:
        ids = [f"/schemas/ids/{number * 7919 % count + 1}" for number in range(LOOKUPS)]
        rounds = [(request_micros(registry, ids), request_micros(registry, ["/"] * LOOKUPS)) for _ in range(ROUNDS)]
        lookup, constant = map(statistics.median, zip(*rounds, strict=True))
        print(f"  lookup by id: {lookup:.1f} us of CPU; constant: {constant:.1f} us ({lookup / constant:.2f}x)")


def idle_mb(folder: Path, name: str, listener: str) -> float:
    with SingleNode(folder, {"vltava.registry.listener": listener}, name) as node:
        Endpoints(node.address, "").vltava("topics", "list")
        time.sleep(1)
        return resident_mb(node)


def measure_decoding(folder: Path, node: Node) -> None:
    orders = [{"id": number, "customer": f"customer-{number % 997}", "total": number / 4, "state": "PAID",
               "note": None if number % 2 else "leave at the door",
               "lines": [{"product": f"product-{line}", "count": line} for line in range(3)]} for number in range(1000)]
    (folder / "order.avsc").write_text(json.dumps(ORDER))
    with Registry(folder, node.address) as registry:
        lines = "".join(json.dumps(order) + "\n" for order in orders) * (RECORDS // len(orders))
        Endpoints(node.address, registry.url).vltava("produce", "orders", "--schema", f"{folder}/order.avsc",
                                                     text=lines)
        consume = ["consume", "orders", "-b", node.address, "--registry", registry.url]
        ours = statistics.median(timed(*consume)[1] - timed(*consume, "--raw")[1] for _ in range(ROUNDS))
    schema, payloads = fastavro.parse_schema(ORDER), io.BytesIO()
    for order in orders:
        fastavro.schemaless_writer(payloads, schema, order)
    stream, start = io.BytesIO(payloads.getvalue() * (RECORDS // len(orders))), time.process_time()
    for _ in range(RECORDS):
        fastavro.schemaless_reader(stream, schema)
    theirs = time.process_time() - start
    print(f"decoding an Avro record of {payloads.tell() // len(orders)} bytes: {ours / RECORDS * 1e6:.2f} us of CPU to "
          f"JSON text; fastavro to objects: {theirs / RECORDS * 1e6:.2f} us ({ours / theirs:.2f}x)")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="registry-") as name:
        folder = Path(name)
        pairs = [(idle_mb(folder, f"plain{it}", ""), idle_mb(folder, f"idle{it}", "127.0.0.1:0"))
                 for it in range(ROUNDS)]
        plain, idle = map(statistics.median, zip(*pairs, strict=True))
        print(f"an idle node: {plain:.1f} MB; with a registry: {idle:.1f} MB ({idle - plain:+.1f} MB)")
        with SingleNode(folder, {"vltava.durability": "kafka"}) as node:
            for count in SCHEMA_COUNTS:
                measure_lookups(folder, node, measure_loading(folder, node, count, COMPACT), count)
            measure_loading(folder, node, SCHEMA_COUNTS[-1], WITH_SPACES)
            measure_decoding(folder, node)
    print("measured everything")


if __name__ == "__main__":
    main()
