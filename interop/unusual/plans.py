"""Draws the clients, their settings and the order of the steps from a seed."""

import random
from dataclasses import dataclass, replace
from enum import StrEnum

# Producers write to the busy and the wide topic. Members of the quiet one only send heartbeats and parked fetches.
BUSY = "busy"
QUIET = "quiet"
WIDE = "wide"
# The seed of the short form. `test_short.py` lists the settings that it must have.
SHORT_SEED = 494


class Library(StrEnum):
    JAVA = "java"
    LIBRDKAFKA = "librdkafka"
    FRANZ_GO = "franz-go"
    AIOKAFKA = "aiokafka"


class Role(StrEnum):
    PRODUCER = "producer"
    TRANSACTIONAL = "transactional"
    MEMBER = "member"


class Step(StrEnum):
    START = "the clients start"
    JOIN = "members join"
    MOVE_PARTITIONS = "partitions move"
    CHANGE_LEADERS = "leaders change"
    MOVE_COORDINATORS = "coordinators move"
    LEAVE = "members leave"
    RESTART = "static members restart"
    DRAIN = "the producers stop"


@dataclass(frozen=True)
class Client:
    """The settings of one client. Each program translates those that its library has."""

    # Also the client id, and the transactional id or the group instance id.
    name: str
    library: Library
    role: Role
    round_trip_ms: int
    reauthenticates: bool
    request_timeout_ms: int
    max_in_flight: int
    # How long one transaction stays idle before it ends.
    idle_ms: int = 0
    topic: str = ""
    group: str = ""
    protocol: str = ""
    is_static: bool = False
    heartbeat_ms: int = 0
    fetch_wait_ms: int = 0


@dataclass(frozen=True)
class Plan:
    seed: int
    # The interval of the consumer protocol, which is a setting of the brokers.
    heartbeat_ms: int
    producers: list[Client]
    members: list[Client]
    # Members that join a group of `members`, and leave it again.
    visitors: list[Client]
    wide_member: Client
    steps: list[Step]

    def clients(self) -> list[Client]:
        return [*self.producers, *self.members, *self.visitors, self.wide_member]


def draw_client(source: random.Random, library: Library, role: Role, suffix: str) -> Client:
    return Client(
        name=f"{library}-{suffix}",
        library=library,
        role=role,
        round_trip_ms=source.choice([0, 80, 80]),
        # aiokafka cannot re-authenticate.
        reauthenticates=library is not Library.AIOKAFKA and source.choice([False, True]),
        request_timeout_ms=source.choice([2000, 3000, 5000]),
        max_in_flight=source.choice([1, 5]),
        idle_ms=source.choice([0, 6000]) if role is Role.TRANSACTIONAL else 0,
    )


def draw_member(source: random.Random, library: Library, topic: str) -> Client:
    client = draw_client(source, library, Role.MEMBER, topic)
    protocols = ["classic", "consumer"] if library in (Library.JAVA, Library.LIBRDKAFKA) else ["classic"]
    return replace(
        client,
        topic=topic,
        group=client.name,
        protocol=source.choice(protocols),
        is_static=source.choice([False, False, True]),
        heartbeat_ms=source.choice([500, 3000, 10000]),
        fetch_wait_ms=source.choice([5, 50] if topic == WIDE else [100, 500, 1000]),
    )


def generate(seed: int) -> Plan:
    source = random.Random(seed)
    producers = [draw_client(source, library, role, role) for library in Library
                 for role in (Role.PRODUCER, Role.TRANSACTIONAL)]
    members = [draw_member(source, library, topic) for library in Library for topic in (BUSY, QUIET)]
    # A static member would keep its partitions after it has left.
    visitors = [replace(member, name=f"{member.name}-visitor", is_static=False)
                for member in members if member.topic == BUSY]
    # Java always uses a fetch session.
    wide_member = draw_member(source, source.choice([it for it in Library if it is not Library.JAVA]), WIDE)
    with_visitors = source.sample([Step.MOVE_PARTITIONS, Step.CHANGE_LEADERS, Step.MOVE_COORDINATORS], 3)
    afterwards = source.sample([Step.MOVE_PARTITIONS, Step.RESTART], 2)
    steps = [Step.START, Step.JOIN, *with_visitors, Step.LEAVE, *afterwards, Step.DRAIN]
    return Plan(seed, source.choice([2000, 5000]), producers, members, visitors, wide_member, steps)
