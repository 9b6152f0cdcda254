"""Apache Avro's Java checker and the registry give the same verdicts on random schemas and their mutations.

SEED selects other schemas.
"""

import collections
import json
import os
import random
import subprocess
import unittest
from pathlib import Path
from typing import Any

from harness.environment import CACHE, IS_LONG
from registry.registries import call, cluster

HERE = Path(__file__).resolve().parent
SCHEMAS, MUTATIONS = (400, 25) if IS_LONG else (40, 15)
DEFAULTS = {"null": None, "boolean": True, "int": 1, "long": 1, "float": 1.5, "double": 1.5, "string": "", "bytes": ""}


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.names: list[str] = []

    def name(self) -> str:
        self.names.append(f"{self.random.choice(['a', 'b'])}.N{len(self.names)}")
        return self.names[-1]

    def type(self, depth: int) -> Any:
        choose = self.random.choice
        leaves = ["plain"] * 3 + ["enum", "fixed", "logical", "named"]
        match choose(leaves + ["array", "map", "union", "record"] * depth):
            case "enum":
                return {"type": "enum", "name": self.name(), "symbols": self.random.sample("ABCD", choose([2, 3]))}
            case "fixed":
                return {"type": "fixed", "name": self.name(), "size": choose([2, 4])}
            case "logical":
                return choose([{"type": "int", "logicalType": "date"},
                               {"type": "bytes", "logicalType": "decimal", "precision": choose([4, 6]), "scale": 2}])
            case "named":
                return self.names[0]
            case "array":
                return {"type": "array", "items": self.type(depth - 1)}
            case "map":
                return {"type": "map", "values": self.type(depth - 1)}
            case "union":
                return [*self.random.sample(list(DEFAULTS), choose([1, 2])), *choose([[], [self.record(depth - 1)]])]
            case "record":
                return self.record(depth - 1)
        return choose(list(DEFAULTS))

    def field(self, name: str, depth: int) -> dict[str, Any]:
        field = {"name": name, "type": self.type(depth)}
        first = field["type"][0] if isinstance(field["type"], list) else field["type"]
        if isinstance(first, str) and first in DEFAULTS and self.random.random() < 0.6:
            field["default"] = DEFAULTS[first]
        return field

    def record(self, depth: int) -> dict[str, Any]:
        name = self.name()
        fields = [self.field(f"f{index}", depth) for index in range(self.random.randint(1, 3))]
        return {"type": "record", "name": name, "fields": fields}

    def mutated(self, schema: Any) -> Any:
        """A copy with one or two changes."""
        copy = json.loads(json.dumps(schema))
        for _ in range(self.random.randint(1, 2)):
            self.change(self.random.choice(objects(copy)))
        return copy

    def change(self, node: dict[str, Any]) -> None:
        choose = self.random.choice
        slot = next((key for key in ["items", "values"] if key in node), "type")
        is_field = "name" in node and not node.keys() & {"fields", "symbols", "size"}
        if "name" in node and self.random.random() < 0.25:
            old, node["name"] = node["name"], f"g{choose(range(99))}" if is_field else choose(["c.N1", self.name()])
            node["aliases"] = choose([[], [old], [old.rpartition(".")[2]]])
        elif "fields" in node:
            kept = self.random.sample(node["fields"], max(0, len(node["fields"]) - choose([0, 1])))
            node["fields"] = kept + choose([[], [self.field(f"h{choose(range(99))}", 1)]])
        elif "symbols" in node:
            node["symbols"] = self.random.sample("ABCD", choose([2, 3, 4]))
            node.pop("default", None)
            node.update(choose([{}, {"default": node["symbols"][0]}]))
        elif "size" in node or "precision" in node:
            node["size" if "size" in node else "precision"] = choose([4, 8])
        elif is_field or slot != "type":
            old, other = node[slot], choose(list(DEFAULTS))
            options = [[*old, other], old[1:], old[::-1], *old[-1:]] if isinstance(old, list) else [[other, old], other]
            node[slot] = choose([*options, self.type(1)])
            if self.random.random() < 0.9:
                node.pop("default", None)


def objects(node: Any) -> list[dict[str, Any]]:
    if isinstance(node, dict):
        return [node, *objects(list(node.values()))]
    return [found for item in node for found in objects(item)] if isinstance(node, list) else []


def java_verdicts(pairs: list[tuple[str, str]]) -> list[str]:
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{CACHE}/avro-1.12.1/*",
               str(HERE / "Checker.java")]
    lines = "".join(f"{old}\t{new}\n" for old, new in pairs)
    return subprocess.run(command, input=lines, text=True, stdout=subprocess.PIPE, check=True).stdout.splitlines()


class Compatibility(unittest.TestCase):
    def test_avro_verdicts_are_those_of_java(self) -> None:
        first_seed, pairs = int(os.environ.get("SEED", "0")), []
        for seed in range(first_seed, first_seed + SCHEMAS):
            generator = Generator(seed)
            old = generator.record(2)
            pairs += [(json.dumps(old), json.dumps(generator.mutated(old))) for _ in range(MUTATIONS)]
        expected = java_verdicts(pairs)
        self.assertGreater(min(collections.Counter(expected).values()), 5)
        self.assertEqual(len(set(expected)), 5)

        url = self.enterContext(cluster()).url
        call(f"{url}/config/:.forward:", {"compatibility": "FORWARD"}, "PUT")
        wrong = []
        for index, ((old, new), verdict) in enumerate(zip(pairs, expected, strict=True)):
            subjects = [f"{context}s{index // MUTATIONS}" for context in ["", ":.forward:"]]
            for subject in subjects if index % MUTATIONS == 0 else []:
                self.assertEqual(call(f"{url}/subjects/{subject}/versions", {"schema": old})[0], 200, old)
            responses = [call(f"{url}/compatibility/subjects/{it}/versions", {"schema": new}) for it in subjects]
            found = " ".join(json.dumps(body.get("is_compatible")) for _, body in responses)
            if ("invalid" if responses[0][0] == 422 else found) != verdict:
                wrong.append(f"Java: {verdict}, registry: {responses}\n  old: {old}\n  new: {new}")
        self.assertEqual(len(wrong), 0, "\n".join(sorted(wrong, key=len)[:5]))
