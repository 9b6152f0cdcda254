"""Transactions whose end is decided and not carried out: what a coordinator leaves that dies between the two.

That state lasts for a moment only, and no signal would hit it for sure. So it is made by hand, from a transaction that is open: a client that
calls itself `__admin_client` may write to `__transaction_state`, and writes there what the coordinator would write first. Then the first of the
transaction's topics gets its marker, and the others do not. A coordinator reads its log only when it begins: the next one finds that state.
"""

import socket
import struct
import time

from confluent_kafka import Producer

from exchange.node import WAIT
from harness.expectations import CheckError

STATES = "__transaction_state"
ONGOING, PREPARE_COMMIT, PREPARE_ABORT = 1, 2, 3
WRITE_TXN_MARKERS = 27
NO_TAGS = b"\0"
# What stands in front of the partitions in a record: version, producer, epoch, timeout, state.
FRONT = ">hqhib"


def key_of(transactional_id):
    return struct.pack(">hh", 0, len(transactional_id)) + transactional_id.encode()


def prepare(node, last, committed, version, topics):
    """Decides how a transaction ends whose last record is this one, in topics of one partition each. With version 2 of transactions each of them
    ends in the next epoch of its producer."""
    _, producer, epoch, timeout_ms, state = struct.unpack_from(FRONT, last.value())
    if state != ONGOING:
        raise CheckError(f"the transaction of {last.key()} should be open (state {ONGOING}), and is in state {state}")
    epoch += version == 2
    front = struct.pack(FRONT, 1, producer, epoch, timeout_ms, PREPARE_COMMIT if committed else PREPARE_ABORT)
    now_ms = int(time.time() * 1000)
    tags = b"\x01\x02\x02" + struct.pack(">h", version) if version else NO_TAGS
    write(node, last, front + array([first_partition(topic) for topic in topics]) + struct.pack(">qq", now_ms, now_ms) + tags)
    mark(node, struct.pack(">qh?", producer, epoch, committed), topics[0], struct.pack(">ib", last.leader_epoch(), version))


def write(node, last, value):
    """Puts a record behind the last one of a transaction."""
    errors = []
    producer = Producer({**node.settings, "client.id": "__admin_client"})
    producer.produce(STATES, value, last.key(), partition=last.partition(),
                     on_delivery=lambda error, _: errors.append(error) if error else None)
    if producer.flush(WAIT) or errors:
        raise CheckError(f"the state of a transaction could not be written to {STATES}: {errors or 'no answer'}")


def mark(node, ending, topic, coordinator):
    """Writes one marker, as a coordinator does it."""
    marker = ending + array([first_partition(topic)]) + coordinator + NO_TAGS
    client = b"exchange"
    header = struct.pack(">hhih", WRITE_TXN_MARKERS, 2, 0, len(client)) + client + NO_TAGS
    request = header + array([marker]) + NO_TAGS
    with socket.create_connection(("127.0.0.1", node.port), WAIT) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(request)) + request)
        (length,) = struct.unpack(">i", answers.read(4))
        answer = answers.read(length)
    # Behind the name stand the number of partitions and the first one's number.
    (code,) = struct.unpack_from(">h", answer, answer.index(text(topic)) + len(text(topic)) + 1 + 4)
    if code != 0:
        raise CheckError(f"{topic} should take the marker of a transaction, and answers with error {code}")


def first_partition(topic):
    return text(topic) + array([struct.pack(">i", 0)]) + NO_TAGS


def array(items):
    return bytes([len(items) + 1]) + b"".join(items)


def text(value):
    return bytes([len(value) + 1]) + value.encode()
