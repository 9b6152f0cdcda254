"""Waits until every running broker serves a change: a topic, an ACL, a user or a setting.

All changes are records of one metadata log, so it is enough to compare the offsets that the brokers have applied.
The harness's calls that make changes end with this wait. For a shell:

    python -m harness.metadata METRICS_HOST:PORT...
"""

import http.client
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial

from harness import protocol
from harness.environment import Kind
from harness.expectations import CheckError
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, wait_for

APPLIED_OFFSET = re.compile(rb"^kafka_server_brokermetadatametrics_last_applied_record_offset (\S+)$", re.MULTILINE)
CHANGING_COMMANDS = {"acls", "cluster", "configs", "mirrors", "partitions", "quotas", "topics", "users",
                     "kafka-acls", "kafka-configs", "kafka-topics"}
QUERIES = {"check-migration", "conditions", "describe", "health", "list", "offsets",
           "--describe", "--dry-run", "--list"}


def await_metadata(nodes: Sequence[Node]) -> None:
    """Waits until the running brokers among these nodes serve all changes that have had a response.

    The nodes may be of both programs. `port` may need SASL, but not TLS.
    """
    running = [node for node in nodes if node.is_running()]
    brokers = [node for node in running if node.is_broker]
    apache = [broker for broker in brokers if broker.kind is Kind.KAFKA]
    readers = {str(broker): partial(applied_offset, broker) for broker in brokers}
    if not apache:
        # Vltava responds to a change only when it has applied it.
        await_offsets(readers)
        return

    # Apache Kafka responds before it has applied a change, and reports an offset before it has acted on it.
    leader, high_watermark = quorum_status(apache[0])
    if any(node.id == leader and node.kind is Kind.KAFKA for node in running):
        # Its controller appends a record every 500 ms. A broker that reports the next one has acted on all others.
        await_offsets(readers, at_least=high_watermark)
        return
    await_offsets(readers, at_least=high_watermark - 1)
    for broker in apache:
        wait_for(f"{broker} to serve the partitions that it leads", partial(unserved_partitions, broker),
                 until=lambda found: not found)


def await_command(nodes: Sequence[Node], words: Sequence[str]) -> None:
    """Follows a successful subcommand of `vltava`, and waits if that may have changed the metadata."""
    if words[0] in CHANGING_COMMANDS and QUERIES.isdisjoint(words):
        await_metadata(nodes)


def await_metadata_by_metrics(addresses: Sequence[str]) -> None:
    """Like `await_metadata`, for Vltava nodes that the harness has not started. It takes their metrics listeners."""
    await_offsets({address: partial(scraped_offset, address) for address in addresses})


def await_offsets(readers: Mapping[str, Callable[[], int | None]], at_least: int = -1) -> None:
    """Waits until each node has applied all that any has applied now.

    A reader returns `None` for a node that is down or loads its logs. Such a node catches up before it serves.
    """
    offsets = {name: offset for name, read in readers.items() if (offset := read()) is not None}
    latest = max([at_least, *offsets.values()])
    behind = [name for name, offset in offsets.items() if offset < latest]
    wait_for(f"the metadata offset {latest}", lambda: {name: readers[name]() for name in behind},
             until=lambda found: all(it is None or it >= latest for it in found.values()), max_delay=0.05)


def applied_offset(broker: Node) -> int | None:
    try:
        return protocol.metadata_offset(broker.port)
    except ConnectionError:
        return None


def scraped_offset(address: str) -> int | None:
    try:
        with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", "/metrics")
            response = connection.getresponse()
            page = response.read()
    except ConnectionError:
        return None
    if response.status == http.client.SERVICE_UNAVAILABLE:
        return None
    if found := APPLIED_OFFSET.search(page):
        return int(float(found[1]))
    raise CheckError(f"{address} does not report its metadata offset")


def quorum_status(broker: Node) -> tuple[int, int]:
    """The active controller and its high watermark. Both are -1 with ZooKeeper, or if anonymous clients lack access."""

    def describe() -> tuple[int, int, int]:
        try:
            return protocol.describe_quorum(broker.port)
        except ConnectionError:
            return protocol.CLUSTER_AUTHORIZATION_FAILED, -1, -1

    final = (protocol.NONE, protocol.CLUSTER_AUTHORIZATION_FAILED, protocol.ILLEGAL_SASL_STATE)
    _, leader, high_watermark = wait_for(f"{broker} to describe the quorum", describe, until=lambda it: it[0] in final)
    return leader, high_watermark


def unserved_partitions(broker: Node) -> list[str]:
    """The partitions that a broker names itself the leader of, but does not serve yet."""
    try:
        _, topics = protocol.metadata(broker.port)
    except ConnectionError:
        # The broker is down, or its listener needs SASL.
        return []
    return [f"{topic}-{number}" for topic, partitions in topics.items() for number, partition in enumerate(partitions)
            if partition.leader == broker.id and not protocol.leads(broker.port, topic, number)]


if __name__ == "__main__":
    await_metadata_by_metrics(sys.argv[1:])
