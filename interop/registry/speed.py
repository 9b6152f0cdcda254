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
from servers import VLTAVA, CheckError, Node, Server, wait_for

from registries import Cluster, Registry, call

SCALE = float(os.environ.get("SCALE", "1"))
SCHEMA_COUNTS = [int(10_000 * SCALE), int(100_000 * SCALE)]
LOOKUPS, RECORDS, ROUNDS = int(30_000 * SCALE), int(500_000 * SCALE), 3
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


def stored_schema(number: int) -> str:
    subject, schema = f"topic-{number}-value", json.dumps({**ORDER, "name": f"Order{number}"}, separators=(",", ":"))
    key = {"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}
    value = {"subject": subject, "version": 1, "id": number, "schema": schema, "deleted": False}
    return f"{json.dumps(key)}\t{json.dumps(value)}\n"


def measure_registry(folder: Path, node: Node, count: int) -> None:
    topic, tools = f"schemas-{count}", Cluster(node.address, "")
    tools.vltava("topics", "create", topic, "--config", "cleanup.policy=compact")
    tools.vltava("produce", topic, "--key-separator", "\t", text="".join(map(stored_schema, range(1, count + 1))))
    reading = statistics.median(timed("consume", topic, "-b", node.address)[0] for _ in range(ROUNDS))
    start = time.monotonic()
    with Registry(folder, node.address, topic) as registry:
        wait_for("the last schema", lambda: call(f"{registry.url}/schemas/ids/{count}")[0] == 200)
        ready = time.monotonic() - start
        print(f"{count} schemas: ready in {ready:.2f} s with {resident_mb(registry):.0f} MB; "
              f"vltava consume reads the topic in {reading:.2f} s ({ready / reading:.1f}x)")
        ids = [f"/schemas/ids/{number * 7919 % count + 1}" for number in range(LOOKUPS)]
        rounds = [(request_micros(registry, ids), request_micros(registry, ["/"] * LOOKUPS)) for _ in range(ROUNDS)]
        lookup, constant = map(statistics.median, zip(*rounds, strict=True))
        print(f"  lookup by id: {lookup:.1f} us of CPU; constant: {constant:.1f} us ({lookup / constant:.2f}x)")


def idle_mb(folder: Path, name: str, listener: str) -> float:
    with Node(folder, {"vltava.registry.listener": listener}, name) as node:
        Cluster(node.address, "").vltava("topics", "list")
        time.sleep(1)
        return resident_mb(node)


def measure_decoding(folder: Path, node: Node) -> None:
    orders = [{"id": number, "customer": f"customer-{number % 997}", "total": number / 4, "state": "PAID",
               "note": None if number % 2 else "leave at the door",
               "lines": [{"product": f"product-{line}", "count": line} for line in range(3)]} for number in range(1000)]
    (folder / "order.avsc").write_text(json.dumps(ORDER))
    with Registry(folder, node.address) as registry:
        lines = "".join(json.dumps(order) + "\n" for order in orders) * (RECORDS // len(orders))
        Cluster(node.address, registry.url).vltava("produce", "orders", "--schema", f"{folder}/order.avsc", text=lines)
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
        plain, idle = idle_mb(folder, "plain", ""), idle_mb(folder, "idle", "127.0.0.1:0")
        print(f"an idle node: {plain:.1f} MB; with a registry: {idle:.1f} MB ({idle - plain:+.1f} MB)")
        with Node(folder, {"vltava.durability": "kafka"}) as node:
            for count in SCHEMA_COUNTS:
                measure_registry(folder, node, count)
            measure_decoding(folder, node)
    print("measured everything")


if __name__ == "__main__":
    main()
