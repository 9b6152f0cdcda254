"""Measures the web console, each figure against a baseline in the same run. It needs Linux's /proc.

SCALE=0.01 runs a hundredth of the work, which only checks this script. SEARCH_GB sets the size of the long search,
which needs that much disk space.
"""

import http.client
import json
import os
import re
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

from harness.environment import VLTAVA
from harness.expectations import CheckError
from harness.node import Node, SingleNode
from harness.ports import reserve_address, reserve_port
from harness.waiting import wait_for

SCALE = float(os.environ.get("SCALE", "1"))
FEW, MANY = 100, max(200, int(10_000 * SCALE))
PARTITIONS_PER_TOPIC = 1
SEARCH_GB = float(os.environ.get("SEARCH_GB", 10 * SCALE))
SUBJECTS, LONG_RECORD_BYTES = 100, 10_000
BUSY_TOPICS = 30
RECORDS = max(10, int(3000 * SCALE)) * 1000
ROUNDS, PAGE_REQUESTS = 3, 31
PRODUCER_RATE, PRODUCER_RECORDS = 2000, max(500, int(10_000 * SCALE))
PAGES = ["/", "/topics", "/topics?q=topic-1", "/groups", "/groups?q=group-1", "/topics/topic-1/groups",
         "/flow", "/flow?q=topic-12", "/topics/topic-1", "/groups/group-1", "/groups/group-1/dead-letters", "/clients",
         "/topics/topic-1/connectors", "/topics/topic-1/schemas", "/topics/topic-1/acls",
         "/records/topic-1?columns=value.id&expand=true", "/records/topic-1/produce", "/records/topic-1/0/0/edit",
         "/schemas", "/schemas/topic-1-value/manage", "/brokers", "/brokers/1", "/operations/reassignments",
         "/move-replicas?goal=factor&topic=topic-1&factor=1", "/move-replicas?goal=rebalance"]
# No record matches, so each search reads the whole topic.
SEARCHES = {"text": {"value": "needle"}, "JSON path": {"filter": "value.total < 0"},
            "regular expression": {"filter": r'value matches "customer-\d+x"'}}
OFFSET_COMMIT, FIND_COORDINATOR, CREATE_TOPICS = 8, 10, 19


class Console(SingleNode):
    """A node with a console."""

    def __init__(self, folder: Path, name: str, is_enabled: bool = True, has_services: bool = False) -> None:
        super().__init__(folder, {"vltava.durability": "kafka"}, name)
        self.console_port = reserve_port()
        self.registry = reserve_address()
        if is_enabled:
            with (folder / f"{name}.properties").open("a") as file:
                file.write(f"vltava.console.listener=127.0.0.1:{self.console_port}\n")
                if has_services:
                    file.write(f"vltava.registry.listener={self.registry}\n"
                               f"vltava.connect.listener=127.0.0.1:{reserve_port()}\n"
                               "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
                               "super.users=User:ANONYMOUS\n")

    def is_ready(self) -> bool:
        return super().is_ready() and "Stop with Ctrl-C." in self.log.read_text()

    def vltava(self, *arguments: str, text: str = "") -> str:
        command = [str(VLTAVA), *arguments, "-b", self.address]
        return subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout

    @contextmanager
    def get(self, path: str) -> Iterator[http.client.HTTPResponse]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.console_port, timeout=120)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                if response.status != http.HTTPStatus.OK:
                    raise CheckError(f"GET {path}: {response.status} {response.read()[:2000]!r}")
                yield response

    def proc(self) -> Path:
        if self.process is None:
            raise CheckError(f"{self.name} is not running")
        return Path(f"/proc/{self.process.pid}")

    def resident_mb(self) -> float:
        return int((self.proc() / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6

    def cpu_seconds(self) -> float:
        fields = (self.proc() / "stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def request(node: Node, api: int, version: int, bodies: list[bytes]) -> list[bytes]:
    """Sends Kafka requests and returns their responses. A process for each topic or group would take minutes."""
    responses = []
    with socket.create_connection(("127.0.0.1", node.port)) as connection, connection.makefile("rb") as stream:
        for body in bodies:
            frame = struct.pack(">hhi", api, version, 0) + string("console-speed") + body
            connection.sendall(struct.pack(">i", len(frame)) + frame)
            responses.append(stream.read(int.from_bytes(stream.read(4)))[4:])
    return responses


def populate(node: Console, count: int) -> None:
    """Creates `count` topics, `count` groups with one committed offset each, and some subjects and records."""
    names = [f"topic-{number}" for number in range(count // PARTITIONS_PER_TOPIC)]
    topics = [string(name) + struct.pack(">ihii", PARTITIONS_PER_TOPIC, 1, 0, 0) for name in names]
    chunks = [topics[start:start + 500] for start in range(0, len(topics), 500)]
    request(node, CREATE_TOPICS, 2, [struct.pack(">i", len(it)) + b"".join(it) + struct.pack(">i?", 60_000, False)
                                     for it in chunks])
    request(node, FIND_COORDINATOR, 0, [string("group-0")])
    commits = [string(f"group-{number}") + struct.pack(">i", -1) + string("") + struct.pack(">qi", -1, 1)
               + string(names[number % len(names)]) + struct.pack(">iiq", 1, 0, 0) + string("")
               for number in range(count)]

    def commit_the_rest() -> bool:
        responses = request(node, OFFSET_COMMIT, 2, commits)
        commits[:] = [commit for commit, it in zip(commits, responses, strict=True) if not it.endswith(b"\0\0")]
        return not commits

    wait_for("the commits of all groups", commit_the_rest)
    schema = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]})
    registry = f"--registry=http://{node.registry}"
    for name in names[:SUBJECTS]:
        node.vltava("schemas", "register", f"{name}-value", "-", registry, text=schema)
    node.vltava("produce", "topic-1", "--subject=topic-1-value", registry, text='{"id": 7}\n' * 500)
    # More groups are behind than the overview and the flow examine.
    for name in names[2:BUSY_TOPICS]:
        node.vltava("produce", name, text="a record\n" * 100)


def seconds(action: Callable[[], object]) -> float:
    start = time.monotonic()
    action()
    return time.monotonic() - start


def page_ms(node: Console, path: str) -> float:
    def load() -> None:
        with node.get(path) as response:
            response.read()

    return seconds(load) * 1e3


def measure_pages(folder: Path) -> None:
    with Console(folder, "few", has_services=True) as few, Console(folder, "many", has_services=True) as many:
        populate(few, FEW)
        populate(many, MANY)
        print(f"pages with {MANY} topics and groups (at most 50 ms), against {FEW}:")
        for path in PAGES:
            start = many.cpu_seconds()
            rounds = [(page_ms(many, path), page_ms(few, path)) for _ in range(PAGE_REQUESTS)]
            cpu_ms = (many.cpu_seconds() - start) * 1e3 / PAGE_REQUESTS
            large, small = map(statistics.median, zip(*rounds, strict=True))
            print(f"  {path:50} {large:6.1f} ms against {small:.1f} ms ({large / small:.1f}x); "
                  f"CPU time: {cpu_ms:.1f} ms; "
                  f"the first request: {rounds[0][0]:.1f} ms against {rounds[0][1]:.1f} ms")


def idle_mb(folder: Path, name: str, is_enabled: bool) -> float:
    with Console(folder, name, is_enabled) as node:
        node.vltava("topics", "list")
        time.sleep(1)
        return node.resident_mb()


def measure_idle_memory(folder: Path) -> None:
    rounds = [(idle_mb(folder, f"plain-{it}", False), idle_mb(folder, f"idle-{it}", True)) for it in range(ROUNDS)]
    plain, idle = map(statistics.median, zip(*rounds, strict=True))
    print(f"an idle node: {plain:.1f} MB; with an unused console: {idle:.1f} MB ({idle - plain:+.1f} MB, less than 3)")


def search_path(query: dict[str, str]) -> str:
    return f"/records/orders/search?{urlencode(query)}"


def search(node: Console, query: dict[str, str]) -> None:
    with node.get(search_path(query)) as response:
        last_event = response.read().decode().rpartition("event: ")[2]
    scanned = re.search(r'"scanned":(\d+)', last_event)
    if not last_event.startswith("done") or not scanned or int(scanned[1]) != RECORDS:
        raise CheckError(f"the search did not read {RECORDS} records: {last_event[:2000]}")


@contextmanager
def repeating(action: Callable[[], object]) -> Iterator[None]:
    """Repeats an action on another thread while the block runs."""
    stop, errors = threading.Event(), []

    def repeat() -> None:
        try:
            while not stop.is_set():
                action()
        except (CheckError, OSError) as error:
            errors.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if errors:
        raise errors[0]


def measure_search_memory(node: Console) -> None:
    page_ms(node, "/topics")
    samples = [node.resident_mb()]

    def sample() -> None:
        samples.append(node.resident_mb())
        time.sleep(0.002)

    with repeating(sample):
        for query in SEARCHES.values():
            search(node, query)
    print(f"the node's memory during searches: at most {max(samples) - samples[0]:+.1f} MB (the limit is 64 MiB)")


def measure_search_speed(node: Console) -> None:
    def consume() -> None:
        subprocess.run([VLTAVA, "consume", "orders", "-b", node.address], check=True, stdout=subprocess.DEVNULL)

    def rate(action: Callable[[], None]) -> float:
        return RECORDS / statistics.median(seconds(action) for _ in range(ROUNDS)) / 1e6

    baseline = rate(consume)
    print(f"vltava consume reads {baseline:.2f} million records/s; a search (at least 0.5x):")
    for name, query in SEARCHES.items():
        ours = rate(partial(search, node, query))
        print(f"  {name:20} {ours:.2f} million records/s ({ours / baseline:.2f}x)")


def measure_leaving(node: Console) -> None:
    start = node.cpu_seconds()
    search(node, SEARCHES["JSON path"])
    whole = node.cpu_seconds() - start
    with node.get(search_path(SEARCHES["JSON path"])) as response:
        response.readline()
    start = node.cpu_seconds()
    time.sleep(1)
    print(f"CPU time after the browser leaves a search: {node.cpu_seconds() - start:.2f} s; a whole one: {whole:.2f} s")


def measure_producer(node: Console) -> None:
    def p99_ms() -> float:
        report = node.vltava("bench", "produce", "--topic", "events", "--rate", str(PRODUCER_RATE), "--records",
                             str(PRODUCER_RECORDS), "--client", "linger.ms=0", "--json")
        return float(json.loads(report)["acknowledged_after_ms"]["p99"])

    def during_search() -> float:
        with repeating(partial(search, node, SEARCHES["JSON path"])):
            return p99_ms()

    node.vltava("topics", "create", "events")
    alone, during = map(statistics.median, zip(*[(p99_ms(), during_search()) for _ in range(ROUNDS)], strict=True))
    print(f"a producer's p99 at {PRODUCER_RATE} records/s: {alone:.2f} ms alone, {during:.2f} ms during searches "
          f"({during / alone:.2f}x, at most 2x)")


def measure_searches(folder: Path) -> None:
    orders = [{"id": number, "customer": f"customer-{number % 997}", "state": "PAID", "note": "leave at the door",
               "lines": [{"product": f"product-{line}", "count": line} for line in range(3)], "total": number / 4}
              for number in range(1000)]
    lines = "".join(json.dumps(order, separators=(",", ":")) + "\n" for order in orders)
    with Console(folder, "search") as node:
        node.vltava("topics", "create", "orders", "--partitions", "6")
        node.vltava("produce", "orders", text=lines * (RECORDS // len(orders)))
        print(f"{RECORDS} JSON records of {len(lines) // len(orders)} bytes in 6 partitions")
        # A restart frees the memory of producing, which a search could otherwise reuse unnoticed.
        node.stop()
        node.start()
        wait_for("the partitions", lambda: node.vltava("consume", "orders", "--last", "1"))
        measure_search_memory(node)
        measure_search_speed(node)
        measure_leaving(node)
        measure_producer(node)


def measure_long_search(folder: Path) -> None:
    with Console(folder, "long") as node:
        node.vltava("topics", "create", "orders", "--partitions", "6")
        records = int(SEARCH_GB * 1e9 / LONG_RECORD_BYTES)
        node.vltava("bench", "produce", "--topic=orders", f"--records={records}", f"--size={LONG_RECORD_BYTES}")
        node.stop()
        node.start()
        wait_for("the console", lambda: page_ms(node, "/records/orders"))
        path, memory, times, last = search_path({"value": "a needle?"}), [node.resident_mb()], [time.monotonic()], b""
        with node.get(path) as response:
            for line in response:
                if line.startswith(b"data:"):
                    last = line
                    memory.append(node.resident_mb())
                    times.append(time.monotonic())
        if json.loads(last.removeprefix(b"data:")).get("scanned") != records:
            raise CheckError(f"the search did not read {records} records: {last[:2000]!r}")
        with node.get(path) as response:
            response.readline()
        start = node.cpu_seconds()
        time.sleep(1)
        print(f"a search through {SEARCH_GB} GB: {times[-1] - times[0]:.1f} s, {len(times) - 1} progress events, "
              f"{max(memory) - memory[0]:+.1f} MB; CPU time after cancelling: {node.cpu_seconds() - start:.2f} s")


def main() -> None:
    for measure in [measure_idle_memory, measure_pages, measure_searches, measure_long_search]:
        with tempfile.TemporaryDirectory(prefix="console-") as folder:
            measure(Path(folder))
    print("measured everything")


if __name__ == "__main__":
    main()
