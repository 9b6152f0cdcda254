"""Runs a case on one broker, removes what each broker chooses freely, and finds the differences that remain."""

import re
from collections.abc import Iterator
from typing import Any

from edges.batches import CONTROL, decode_batches
from edges.broker import Broker, error_codes
from edges.cases import Case
from edges.codec import ZERO_UUID, Struct
from edges.samples import SAMPLES
from edges.scene import Scene

# A member id is the client id or the instance id, and a random UUID. In the consumer protocol it is only the latter.
MEMBER_SUFFIX = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$|^[\w-]{22}$")
MEMBER_FIELDS = {"MemberId", "Leader"}
# The first producer ids are used up before the cases run, so that no edge value is the id of another case's producer.
FIRST_PRODUCER_ID = 3
HANDED_OUT_PRODUCER_IDS = range(FIRST_PRODUCER_ID, 1 << 30)
# Positive values of these fields come from the broker's clock, its address or a random source.
CHOSEN_BY_BROKER = {"Port", "SessionId", "TransactionStartTimeMs", "FinalizedFeaturesEpoch"}
# Kafka returns these arrays in the order of a hash table. They are compared in the order of these fields.
SORT_KEYS = ("GroupId", "Name", "Topic", "TopicName", "ApiKey", "PartitionIndex", "Index", "ProducerId")
# The prefixes of the topic settings that Kafka does not have.
OWN_KEYS = ("vltava.", "confluent.")
MESSAGE_FIELDS = ("ErrorMessage", "BatchIndexErrorMessage", "Documentation")


def normalized(value: Any, scene: Scene, name: str = "") -> Any:
    if isinstance(value, dict):
        return normalized_struct(value, scene)
    if isinstance(value, list):
        items = [normalized(item, scene, name) for item in value]
        is_keyed = bool(items) and isinstance(items[0], dict) and "Magic" not in items[0]
        return sorted(items, key=lambda item: [str(item.get(key)) for key in SORT_KEYS]) if is_keyed else items

    if name == "Records" and value is not None:
        return normalized(decode_batches(value), scene)
    if name == "TopicId" and value not in (ZERO_UUID, (1).to_bytes(16), b"\xff" * 16):
        return scene.aliases.get(value, "another topic's id")
    if name in MEMBER_FIELDS and value:
        return MEMBER_SUFFIX.sub("UUID", value)
    if name == "ProducerId" and value in HANDED_OUT_PRODUCER_IDS:
        return scene.aliases.setdefault(value, f"producer {len(scene.aliases)}")
    if name in CHOSEN_BY_BROKER and value > 0:
        return "positive"
    # The records are a day old, and an edge value is far from either time.
    if name == "LastTimestamp" and scene.timestamp + 1000 < value < 2 * scene.timestamp:
        return "the time of the marker"
    return value


def normalized_struct(values: Struct, scene: Scene) -> Struct:
    result = {name: normalized(value, scene, name) for name, value in values.items()}
    if "Magic" in values and values["Attributes"] & CONTROL:
        del result["BaseTimestamp"], result["MaxTimestamp"]

    if result.get("Configs"):
        result["Configs"] = [config for config in result["Configs"] if not config["Name"].startswith(OWN_KEYS)]

    # Error messages have other words than Kafka's. After a success, a client may test for null.
    for name in MESSAGE_FIELDS:
        if name in result and (values.get("ErrorCode") or name != "ErrorMessage"):
            result[name] = None
    return result


def outcome(broker: Broker, case: Case, name: str, timestamp: int, seed: int) -> Struct:
    """The response to the case's request, and what is stored afterwards."""
    scene = Scene(broker, name, timestamp)
    request = case.apply(SAMPLES[case.sample](scene), name, seed)
    response = broker.send(case.api, case.version, request)
    return normalized_struct({"response": response, "stored": scene.stored(request)}, scene)


def differences(kafka: Any, vltava: Any, path: str = "") -> Iterator[str]:
    """A line for each value that differs, as in `response.Topics.ErrorCode: 3 | 17`. Kafka's value is first."""
    if isinstance(kafka, dict) and isinstance(vltava, dict):
        for name in kafka | vltava:
            yield from differences(kafka.get(name, "absent"), vltava.get(name, "absent"), f"{path}.{name}".lstrip("."))
    elif isinstance(kafka, list) and isinstance(vltava, list) and len(kafka) == len(vltava):
        for theirs, ours in zip(kafka, vltava, strict=True):
            yield from differences(theirs, ours, path)
    elif kafka != vltava:
        yield f"{path}: {summary(kafka)} | {summary(vltava)}"


def summary(value: Any) -> str:
    if not isinstance(value, list | dict):
        return f"{value!r:.60}"
    shape = f"{len(value)} items" if isinstance(value, list) else "a struct"
    code = next(error_codes(value), None)
    return f"{shape} with error {code}" if code else shape
