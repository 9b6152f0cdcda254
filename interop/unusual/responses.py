"""Finds the error codes in a response, with kafka-python's decoders."""

import struct
from collections.abc import Iterator
from functools import lru_cache
from importlib import import_module
from typing import Any

from kafka.errors import for_code  # type: ignore[import-not-found]

# The module of kafka-python that decodes each API, by key.
DECODED = {
    0: ("Produce", "producer"),
    1: ("Fetch", "consumer"),
    2: ("ListOffsets", "consumer"),
    3: ("Metadata", "metadata"),
    8: ("OffsetCommit", "consumer"),
    9: ("OffsetFetch", "consumer"),
    10: ("FindCoordinator", "metadata"),
    11: ("JoinGroup", "consumer"),
    12: ("Heartbeat", "consumer"),
    13: ("LeaveGroup", "consumer"),
    14: ("SyncGroup", "consumer"),
    17: ("SaslHandshake", "sasl"),
    22: ("InitProducerId", "producer"),
    23: ("OffsetForLeaderEpoch", "consumer"),
    24: ("AddPartitionsToTxn", "producer"),
    25: ("AddOffsetsToTxn", "producer"),
    26: ("EndTxn", "producer"),
    28: ("TxnOffsetCommit", "producer"),
    36: ("SaslAuthenticate", "sasl"),
}
DECODERS = {api: getattr(import_module(f"kafka.protocol.{module}"), f"{api}Response")
            for api, module in DECODED.values()}
APIS = {key: api for key, (api, _) in DECODED.items()} | {18: "ApiVersions", 68: "ConsumerGroupHeartbeat"}
# kafka-python has the former name of this code.
RENAMED = {6: "NOT_LEADER_OR_FOLLOWER"}


def api_name(key: int) -> str:
    return APIS.get(key, f"API {key}")


def nested_codes(value: Any) -> Iterator[int]:
    if isinstance(value, list):
        for item in value:
            yield from nested_codes(item)
    elif isinstance(value, dict):
        for name, field in value.items():
            if name.endswith("error_code"):
                yield field
            else:
                yield from nested_codes(field)


def codes(api: str, version: int, body: bytes) -> set[int]:
    if api == "ConsumerGroupHeartbeat":
        # The code follows the header's tags and the throttle time.
        return set(struct.unpack_from(">5xh", body))
    if api == "TxnOffsetCommit" and version == 6:
        # kafka-python lacks this version, which has the same layout.
        return codes("OffsetCommit", 10, body)
    if api not in DECODERS:
        return set()
    response = DECODERS[api].decode(bytes(4) + body, version=version, header=True)
    return set(nested_codes(response.to_dict(json=False)))


# Most responses are empty fetches and heartbeats that repeat.
@lru_cache(maxsize=256)
def errors(api: str, version: int, body: bytes) -> list[str]:
    """The names of the error codes in a response. `body` begins after the correlation id."""
    return [RENAMED.get(code) or for_code(code).message for code in sorted(codes(api, version, body) - {0})]
