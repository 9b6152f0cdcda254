"""Generated states of a team's topics, users and connectors, and their files."""

import base64
import copy
import json
import random
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

# Each value is in the form in which Kafka's tools print it.
TOPIC_KEYS = {
    "retention.ms": ["-1", "3600000", "604800000"],
    "cleanup.policy": ["compact", "delete", "compact,delete"],
    "max.message.bytes": ["1000000", "2097152"],
    "min.cleanable.dirty.ratio": ["0.25", "0.5"],
    "preallocate": ["false"],
    "compression.type": ["lz4", "zstd"],
}
QUOTA_FIELDS = {"producer_byte_rate": "producerByteRate", "consumer_byte_rate": "consumerByteRate",
                "request_percentage": "requestPercentage", "controller_mutation_rate": "controllerMutationRate"}
RESOURCE_TYPES = {"TOPIC": "topic", "GROUP": "group", "TRANSACTIONAL_ID": "transactionalId", "CLUSTER": "cluster"}
CONNECTOR_CLASS = "org.apache.kafka.connect.file.FileStreamSinkConnector"


class Acl(NamedTuple):
    kind: str
    name: str
    pattern: str
    host: str
    operation: str
    permission: str


@dataclass
class Topic:
    partitions: int
    replicas: int
    config: dict[str, str] = field(default_factory=dict)


@dataclass
class User:
    has_password: bool = False
    acls: set[Acl] = field(default_factory=set)
    quotas: dict[str, float] = field(default_factory=dict)
    # Kafka's tools cannot show it.
    password: str = field(default="", compare=False)


@dataclass
class Connector:
    config: dict[str, str]
    state: str


@dataclass
class State:
    topics: dict[str, Topic] = field(default_factory=dict)
    # By the principal's name, such as `alice` or `CN=alice`.
    users: dict[str, User] = field(default_factory=dict)
    connectors: dict[str, Connector] = field(default_factory=dict)

    def having(self, text: str, wanted: bool = True) -> "State":
        """The objects whose names contain this text, or else the others."""
        return State({name: it for name, it in self.topics.items() if (text in name) == wanted},
                     {name: it for name, it in self.users.items() if (text in name) == wanted},
                     {name: it for name, it in self.connectors.items() if (text in name) == wanted})


def some(rng: random.Random, choices: dict[str, Any]) -> dict[str, Any]:
    return {key: rng.choice(values) for key, values in choices.items() if rng.random() < 0.4}


def random_acl(rng: random.Random, team: str) -> Acl:
    kind = rng.choice(["TOPIC", "TOPIC", "GROUP", "TRANSACTIONAL_ID", "CLUSTER"])
    name, pattern = rng.choice([(f"{team}.0", "LITERAL"), (f"{team}.1", "LITERAL"), (team, "PREFIXED")])
    if kind == "CLUSTER":
        name, pattern = "kafka-cluster", "LITERAL"
    operation = rng.choice(["READ", "WRITE", "DESCRIBE_CONFIGS", "ALL"])
    return Acl(kind, name, pattern, rng.choice(["*", "*", "127.0.0.9"]), operation, rng.choice(["ALLOW", "DENY"]))


def next_state(rng: random.Random, team: str, old: State, brokers: int) -> State:
    """A state that can follow `old`. Each object is kept, changed, added or dropped at random."""
    new = State()
    for name in [f"{team}.{number}" for number in range(4)] + [f"{team}_Mixed_Case"]:
        before = old.topics.get(name, Topic(1, 1))
        changed = Topic(before.partitions + rng.choice([0, 0, 1]), rng.randint(1, brokers), some(rng, TOPIC_KEYS))
        if rng.random() < 0.75:
            new.topics[name] = rng.choice([copy.deepcopy(before), changed, changed])

    for number in range(4):
        is_tls = rng.random() < 0.3
        name = f"CN={team}-{number}" if is_tls else f"{team}-{number}"
        kept = {acl for acl in sorted(old.users.get(name, User()).acls) if rng.random() < 0.5}
        acls = kept | {random_acl(rng, team) for _ in range(rng.randint(1, 5))}
        quotas = some(rng, {key: [50.0, 1048576.0] for key in QUOTA_FIELDS})
        if number == 0 or rng.random() < 0.7:
            new.users[name] = User(not is_tls and rng.random() < 0.8, acls, quotas, f"pass word {rng.random()}")

    for name in (f"{team}-sink-{number}" for number in range(2) if rng.random() < 0.6):
        config = {"name": name, "connector.class": CONNECTOR_CLASS, "tasks.max": "1", "topics": "lines",
                  "file": f"{name}.txt", **some(rng, {"errors.retry.timeout": ["1000", "86400000"]})}
        new.connectors[name] = Connector(config, rng.choice(["running", "paused", "stopped"]))
    return new


def resource(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": "kafka.strimzi.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def secret(name: str, password: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
            "data": {"password": base64.b64encode(password.encode()).decode()}}


def rule(acl: Acl) -> dict[str, Any]:
    about = {"type": RESOURCE_TYPES[acl.kind]}
    if acl.kind != "CLUSTER":
        about |= {"name": acl.name, "patternType": "prefix" if acl.pattern == "PREFIXED" else "literal"}
    return {"type": acl.permission.lower(), "resource": about, "host": acl.host,
            "operations": [acl.operation.title().replace("_", "")]}


def user_resources(name: str, user: User) -> list[dict[str, Any]]:
    spec: dict[str, Any] = {"authorization": {"type": "simple", "acls": [rule(acl) for acl in sorted(user.acls)]},
                            "quotas": {QUOTA_FIELDS[key]: int(value) for key, value in user.quotas.items()}}
    if name.startswith("CN="):
        return [resource("KafkaUser", name.removeprefix("CN="), spec | {"authentication": {"type": "tls"}})]
    if not user.has_password:
        return [resource("KafkaUser", name, spec)]
    reference = {"valueFrom": {"secretKeyRef": {"name": f"{name}-login", "key": "password"}}}
    spec["authentication"] = {"type": "scram-sha-512", "password": reference}
    return [resource("KafkaUser", name, spec), secret(f"{name}-login", user.password)]


def resources(state: State) -> list[dict[str, Any]]:
    found = []
    for number, (name, topic) in enumerate(state.topics.items()):
        spec = {"topicName": name, "partitions": topic.partitions, "replicas": topic.replicas, "config": topic.config}
        found.append(resource("KafkaTopic", f"topic-{number}", spec))
    for name, user in state.users.items():
        found += user_resources(name, user)
    for name, connector in state.connectors.items():
        config = {key: value for key, value in connector.config.items()
                  if key not in ("name", "connector.class", "tasks.max")}
        found.append(resource("KafkaConnector", name, {"class": CONNECTOR_CLASS, "tasksMax": 1, "config": config,
                                                       "state": connector.state}))
    return found


def as_stream(documents: list[dict[str, Any]]) -> str:
    """One line for each document, after its `---`. JSON is YAML."""
    return "".join(f"--- {json.dumps(it)}\n" for it in documents)


def write_files(rng: random.Random, state: State, folder: Path) -> Path:
    """Spreads the resources over the files of a new directory, in a random order."""
    documents = resources(state)
    rng.shuffle(documents)
    (folder / "below").mkdir(parents=True)
    (folder / "first.yaml").write_text("# The first part\n" + as_stream(documents[::2]))
    items = {"apiVersion": "v1", "kind": "List", "items": documents[1::2]}
    (folder / "below/second.json").write_text("// The second part\n" + json.dumps(items, indent=2))
    return folder
