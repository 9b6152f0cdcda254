"""`vltava consume | vltava produce` keeps the bytes of generated records."""

import base64
import json
import unittest

from harness.environment import IS_LONG
from registry.generated import FORMATS
from registry.registries import Endpoints, call, cluster

SCHEMAS = 60 if IS_LONG else 4


class RoundTrips(unittest.TestCase):
    def copy(self, running: Endpoints, topic: str, kind: str, schema: str, payloads: list[bytes]) -> None:
        _, registered = call(f"{running.url}/subjects/{topic}/versions", {"schemaType": kind, "schema": schema})
        values = [base64.b64encode(registered["id"].to_bytes(5) + payload).decode() for payload in payloads]
        running.vltava("topics", "create", topic)
        running.vltava("produce", topic, "--json-lines",
                       text="".join(json.dumps({"value": {"base64": value}}) + "\n" for value in values))
        running.vltava("produce", topic, "--json-lines", "--subject", topic,
                       text=running.vltava("consume", topic, "--json"))
        lines = running.vltava("consume", topic, "--json", "--raw").split("\n")[:-1]
        stored = [json.loads(line)["value"] for line in lines]
        self.assertEqual((len(stored), stored[len(values):]), (2 * len(values), stored[:len(values)]), topic)

    def test_copies_have_the_same_bytes(self) -> None:
        with cluster() as running:
            self.copy(running, "null-is-no-tombstone", "AVRO", '["null", "int"]', [b"\0", b"\2\2"])
            messages = "syntax = 'proto3'; message Paid { int32 id = 1; } message Refunded { int32 id = 1; }"
            self.copy(running, "two-messages", "PROTOBUF", messages, [b"\0\x08\1", b"\2\2\x08\1"])
            for kind, generate in FORMATS.items():
                for number in range(SCHEMAS):
                    case, indexes = generate(number), b"\0" if kind == "PROTOBUF" else b""
                    self.copy(running, f"generated-{kind}-{number}", kind, case.text,
                              [indexes + payload for payload in case.payloads])
