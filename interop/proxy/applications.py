"""Applications that use proxies through failures, as the manual advises. Each is a thread that notes what it gets."""

import base64
import http.client
import itertools
import json
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any, Self

from harness.expectations import expect
from harness.waiting import TIMEOUT_SECONDS
from proxy.callers import CONNECTION_ERRORS, Caller, StatusError, encode, media

RETRY_SECONDS = 0.2
# A pause after each step keeps the CPU time of a test small.
PAUSE_SECONDS = 0.05


def value_of(record: dict[str, Any]) -> str:
    return base64.b64decode(record["value"] or "").decode()


def events(response: http.client.HTTPResponse) -> Iterator[dict[str, str]]:
    """The fields of each complete block of server-sent events."""
    fields: dict[str, str] = {}
    while (line := response.readline().decode()).endswith("\n"):
        name, _, value = line.rstrip("\r\n").partition(":")
        if name:
            fields[name] = value.removeprefix(" ")
        elif not value:
            yield fields
            fields = {}


class Application(threading.Thread):
    """Repeats `step`. As behind a load balancer without sticky sessions, each request goes to the next proxy."""

    def __init__(self, addresses: Sequence[str]) -> None:
        super().__init__(daemon=True)
        self.all_callers = [Caller(it) for it in addresses]
        self.callers = itertools.cycle(self.all_callers)
        self.values: list[str] = []
        self.last_error = "no error"
        self.failure: Exception | None = None
        self.is_stopping = threading.Event()

    def with_tokens(self, tokens: Callable[[], str]) -> Self:
        for caller in self.all_callers:
            caller.tokens = tokens
        return self

    def step(self) -> None:
        raise NotImplementedError

    def call(self, method: str, path: str, body: object = None, content_type: str = media("binary")) -> Any:
        return next(self.callers).call(method, path, body, content_type)

    def run(self) -> None:
        while not self.is_stopping.wait(PAUSE_SECONDS):
            try:
                self.step()
            except (*CONNECTION_ERRORS, StatusError) as error:
                self.last_error = repr(error)
                self.is_stopping.wait(RETRY_SECONDS)
            except Exception as error:  # noqa: BLE001 - `results` reports it
                self.failure = error
                return

    def results(self) -> list[str]:
        if self.failure:
            raise self.failure
        return list(self.values)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_stopping.set()


class Writer(Application):
    """Sends each value once, by turns with API v2 and in a stream of API v3. It notes the acknowledged ones."""

    def __init__(self, addresses: Sequence[str], cluster_id: str, topic: str) -> None:
        super().__init__(addresses)
        self.topic = topic
        self.stream_path = f"/v3/clusters/{cluster_id}/topics/{topic}/records"
        self.steps = itertools.count()
        self.positions: dict[str, tuple[int, int]] = {}

    def step(self) -> None:
        number = next(self.steps)
        values = [f"{self.name}/{number}/{it}" for it in range(5)]
        if number % 4 < 2:
            records = [{"key": encode(it), "value": encode(it)} for it in values]
            results = self.call("POST", f"/topics/{self.topic}", {"records": records})["offsets"]
        else:
            parts = [{"type": "STRING", "data": it} for it in values]
            body = "".join(json.dumps({"key": it, "value": it}) for it in parts)
            response = next(self.callers).request("POST", self.stream_path, body)
            if response.status != 200:
                raise StatusError(self.stream_path, response)
            results = [json.loads(line) for line in response.text.splitlines()]
        for value, result in zip(values, results, strict=False):
            if result["error_code"] in (None, 200):
                self.positions[value] = (result.get("partition", result.get("partition_id")), result["offset"])
                self.values.append(value)


class GroupMember(Application):
    """A consumer instance with automatic commits, or with a commit after each read."""

    def __init__(self, addresses: Sequence[str], group: str, topics: Sequence[str], commits: bool) -> None:
        super().__init__(addresses)
        self.group = group
        self.topics = list(topics)
        self.commits = commits
        self.instance = ""

    def create_instance(self) -> None:
        settings = {"auto.offset.reset": "earliest", "auto.commit.enable": str(not self.commits).lower()}
        name = self.call("POST", f"/consumers/{self.group}", settings, "application/json")["instance_id"]
        instance = f"/consumers/{self.group}/instances/{name}"
        self.call("POST", f"{instance}/subscription", {"topics": self.topics}, "application/json")
        self.instance = instance

    def step(self) -> None:
        if not self.instance:
            self.create_instance()
        try:
            # With a small limit, the proxy has fetched more than it returns.
            self.values += map(value_of, self.call("GET", f"{self.instance}/records?timeout=500&max_bytes=4000"))
            if self.commits:
                self.call("POST", f"{self.instance}/offsets")
        except StatusError as error:
            if error.response.status == 404:
                # The missing thing may be a topic. An abandoned instance would keep its partitions until it expires.
                next(self.callers).request("DELETE", self.instance)
                self.instance = ""
            raise


class QueueWorker(Application):
    """Acknowledges each job. None may be delivered after its acknowledgement was confirmed."""

    def __init__(self, addresses: Sequence[str], group: str, topic: str) -> None:
        super().__init__(addresses)
        self.path = f"/queues/{group}"
        self.request = {"topic": topic, "format": "binary", "max_records": 50, "timeout": 500}
        self.confirmed: set[str] = set()

    def step(self) -> None:
        jobs = self.call("POST", f"{self.path}/receive", self.request, "application/json")["jobs"]
        values = [value_of(it) for it in jobs]
        expect(self.confirmed.isdisjoint(values), f"finished jobs came again: {self.confirmed.intersection(values)}")
        self.values += values
        if jobs:
            receipts = {"receipts": [it["receipt"] for it in jobs]}
            results = self.call("POST", f"{self.path}/acknowledge", receipts, "application/json")["results"]
            pairs = zip(values, results, strict=True)
            self.confirmed |= {value for value, result in pairs if value and not result["error_code"]}


class Follower(Application):
    """Reads server-sent events, and resumes from the last id as a browser does."""

    def __init__(self, addresses: Sequence[str], topic: str) -> None:
        super().__init__(addresses)
        self.path = f"/topics/{topic}/events?format=binary&from=earliest"
        self.last_id = ""

    def step(self) -> None:
        caller = next(self.callers)
        headers = caller.credentials() | ({"Last-Event-ID": self.last_id} if self.last_id else {})
        with closing(http.client.HTTPConnection(caller.address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", self.path, headers=headers)
            response = connection.getresponse()
            self.last_error = f"the event stream has the status {response.status}"
            with suppress(TimeoutError):
                for event in events(response) if response.status == 200 else ():
                    if self.is_stopping.is_set():
                        return
                    self.last_id = event.get("id", self.last_id)
                    if "event" in event:
                        self.last_error = str(event)
                    elif "data" in event:
                        self.values.append(value_of(json.loads(event["data"])))
