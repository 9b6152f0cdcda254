"""A connection to one broker that sends any request, and says what came of it."""

import io
import socket
from collections.abc import Iterator
from typing import Any

from edges.batches import encode_batch
from edges.codec import MESSAGES, Struct, decode_response, encode_request
from harness.environment import Kind
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, wait_for

CLOSED = "the connection is closed"
NO_RESPONSE = "no response"
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, CONCURRENT_TRANSACTIONS and
# NOT_LEADER_OR_FOLLOWER: the broker has not yet acted on an earlier request.
TRANSIENT = {14, 15, 16, 51, 6}


def error_codes(value: Any) -> Iterator[int]:
    """The error codes at all levels of a response, except 0."""
    if isinstance(value, list):
        for item in value:
            yield from error_codes(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if name.endswith("ErrorCode") and item:
                yield item
            yield from error_codes(item)


def with_encoded_batches(value: Any) -> Any:
    if isinstance(value, list):
        return [with_encoded_batches(item) for item in value]
    if not isinstance(value, dict):
        return value
    if "Magic" in value:
        return encode_batch(value)
    return {name: with_encoded_batches(item) for name, item in value.items()}


class Broker:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.stream: io.BufferedRWPair | None = None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
            self.stream = None

    def connect(self) -> io.BufferedRWPair:
        if not self.stream:
            # The socket stays open until its stream is closed.
            with socket.create_connection(("127.0.0.1", self.node.port), TIMEOUT_SECONDS) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.stream = connection.makefile("rwb")
        return self.stream

    def send(self, api: str, version: int, request: Struct) -> Struct | str:
        """Returns the response, `CLOSED` or `NO_RESPONSE`."""
        frames = encode_request(api, version, 1, with_encoded_batches(request))
        is_silent = request.get("Acks") == 0
        if is_silent:
            # The response to a second request shows that the first got none.
            frames += encode_request("ApiVersions", 0, 2, {})

        stream = self.connect()
        try:
            stream.write(frames)
            stream.flush()
            frame = stream.read(int.from_bytes(stream.read(4)))
        except ConnectionError:
            frame = b""
        except TimeoutError:
            self.close()
            raise
        if is_silent or not frame:
            self.close()

        if not frame:
            return CLOSED
        return decode_response(api, version, frame[4:]) if int.from_bytes(frame[:4]) == 1 else NO_RESPONSE

    def read(self, api: str, version: int, request: Struct) -> Any:
        """Repeats a request while its response has a transient error."""
        return wait_for(f"{self.node} to serve {api}", lambda: self.send(api, version, request),
                        until=lambda response: TRANSIENT.isdisjoint(error_codes(response)), transient=())

    def call(self, api: str, version: int, request: Struct) -> Struct:
        """Like `read`, for a request that must succeed."""
        response = self.read(api, version, request)
        if not isinstance(response, dict) or any(error_codes(response)):
            raise AssertionError(f"{self.node} fails {api} {version}: {request!r:.500} gets {response!r:.500}")
        return response

    def versions(self) -> dict[int, range]:
        keys = self.call("ApiVersions", 0, {})["ApiKeys"]
        versions = {key["ApiKey"]: range(key["MinVersion"], key["MaxVersion"] + 1) for key in keys}
        # Produce is advertised from version 0, and supported from 3.
        produce = MESSAGES["ProduceRequest"].key
        return versions | {produce: range(3, versions[produce].stop)}

    def await_metadata(self) -> None:
        """Apache Kafka responds to a change before it has applied it.

        The harness's function also waits for the controller's next record, which would take 500 ms for each case. Here
        `read` covers that time.
        """
        if self.node.kind is Kind.VLTAVA:
            return
        topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]
        end = self.call("DescribeQuorum", 0, {"Topics": topics})["Topics"][0]["Partitions"][0]["HighWatermark"]
        software = {"ClientSoftwareName": "edges", "ClientSoftwareVersion": "1"}
        wait_for(f"{self.node} to apply the offset {end - 1}",
                 lambda: self.call("ApiVersions", 3, software).get("FinalizedFeaturesEpoch", -1) >= end - 1)
