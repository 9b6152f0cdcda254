"""Records the verdicts of protoc, Avro for Java and Node's RegExp on unusual and on generated schemas.

    python record.py AVRO_JAR_DIRECTORY OUTPUT_DIRECTORY [SCALE] [SEED]

It needs `java`, `node` and the Python package grpcio-tools. `../acceptance.rs` compares the results with ours.
"""

import base64
import importlib
import json
import random
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
Case = dict[str, Any]

PATTERN_PARTS = r"""a a b c 1 - _ , é / . . ^ $ | * + ? *? {2} {1,} {0,2} {0} {,2} { } ] \d \D \w \W \s \S \b \B \1 \2
\8 \0 \12 \141 \< \> \- \. \\ \/ \a \e \h \k \k<n> \cJ \c1 \x61 \x6 \u0061 \u00 \n \r \v && ~~ # [ [^ [] [^]"""
BRACKETS = ["(%s)", "(%s)", "(?:%s)", "(?=%s)", "(?!%s)", "(?<n>%s)", "(?<!a)%s", "(?<=b+)%s",
            "[%s]", "[^%s]", "[%s-z]"]
TEXTS = ["", "a", "aa", "ab", "ba", "abab", "b1", "a b", "a-c", "é", "aé", "\n", "a\rb", "\u0661", "\ufeff", "\x85",
         "<a>", "{,2}", "[]", "\\c1", "\0", "\x08", "a@b.cz", "k<n>", "&~#", "8_"]
NODE = """const [patterns, texts] = JSON.parse(require('fs').readFileSync(0, 'utf8'));
const judge = pattern => {
    try { return texts.map(it => +new RegExp(pattern).test(it)).join('') } catch { return null }
};
console.log(JSON.stringify(patterns.map(judge)))"""

FEATURES = {"field_presence": ["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"], "enum_type": ["OPEN", "CLOSED"],
            "repeated_field_encoding": ["PACKED", "EXPANDED"], "message_encoding": ["DELIMITED", "LENGTH_PREFIXED"],
            "utf8_validation": ["NONE", "VERIFY"]}
NAMES = "id ID _id i_d Id_ user_name username userName message option default group reserved to max inf"
VALUES: dict[str, list[Any]] = {"int32": [0, -1], "bool": [False, True], "string": ["", "a"], "E": ["A", "B"],
                                "double": [0.0, 1.5], "map": [{}, {"n": 0}, {"n": 1}]}


def written(name: str) -> list[str]:
    return (HERE / f"{name}.txt").read_text().splitlines()


def run(command: list[str], text: str) -> str:
    return subprocess.run(command, input=text, encoding="utf-8", stdout=subprocess.PIPE, check=True).stdout


def pattern(rng: random.Random, depth: int) -> str:
    return "".join(rng.choice(BRACKETS) % pattern(rng, depth - 1) if depth and rng.random() < 0.3
                   else rng.choice(PATTERN_PARTS.split()) for _ in range(rng.randint(1, 3)))


def pattern_cases(rng: random.Random, count: int) -> Iterator[Case]:
    patterns = written("patterns") + [pattern(rng, 2) for _ in range(count)]
    yield {"texts": TEXTS}
    verdicts = json.loads(run(["node", "-e", NODE], json.dumps([patterns, TEXTS])))
    for source, matches in zip(patterns, verdicts, strict=True):
        if matches:
            yield {"pattern": source, "matches": matches}


def avro_type(rng: random.Random, undefined: list[str], depth: int) -> Any:
    """A type that uses A, B and C, before or after their definitions."""
    kind = rng.choice(["use", "record", "record", "enum", "array", "union"] if depth else ["use"])
    if kind == "array":
        return {"type": "array", "items": avro_type(rng, undefined, depth - 1)}
    if kind == "union":
        return ["null", avro_type(rng, undefined, depth - 1)]
    if kind == "use" or not undefined:
        return rng.choice(["A", "n.B", "m.C", {"type": "n.A"}, "int"])
    named = {"type": kind, "name": undefined.pop(rng.randrange(len(undefined)))}
    if kind == "enum":
        return {**named, "symbols": ["X"]}
    return {**named, "fields": [{"name": name, "type": avro_type(rng, undefined, depth - 1)} for name in "ab"]}


def avro_cases(rng: random.Random, count: int, jars: str) -> Iterator[Case]:
    schemas = written("avro") + [json.dumps(avro_type(rng, ["n.A", "n.B", "m.C"], 4)) for _ in range(count)]
    schemas = list(dict.fromkeys(schemas))
    printed = run(["java", "-cp", f"{jars}/*", str(HERE / "Printer.java")], "\n".join(schemas)).splitlines()
    return ({"schema": schema, "stored": text} for schema, text in zip(schemas, printed, strict=True) if text)


def protobuf_file(rng: random.Random) -> tuple[str, Case]:
    """A file, and a value of its first message."""
    head = rng.choice(['syntax = "proto2";', 'syntax = "proto3";', 'edition = "2023";', 'edition = "2023";'])

    def feature(form: str, name: str) -> str:
        return form % f"features.{name} = {rng.choice(FEATURES[name])}" if "2023" in head and rng.random() < 0.5 else ""

    body, value = "", dict[str, Any]()
    for number, name in enumerate(rng.sample(NAMES.split(), 4), 1):
        kind, shape = rng.choice(list(VALUES)), rng.choice(["plain", "plain", "repeated", "oneof", "map"])
        item = rng.choice(VALUES[kind])
        value[name] = {"repeated": [item, item], "map": {"k": item}}.get(shape, item)
        own = {"plain": "field_presence", "repeated": "repeated_field_encoding"}.get(shape)
        own = "message_encoding" if kind == "map" and shape != "map" else own
        rest = f"{name} = {number}{feature(' [%s]', own) if own else ''};"
        label = "optional " if "proto2" in head or "proto3" in head and rng.random() < 0.3 else ""
        body += {"plain": f" {label}{kind} {rest}", "repeated": f" repeated {kind} {rest}",
                 "oneof": f" oneof o{number} {{ {kind} {rest} }}", "map": f" map<string, {kind}> {rest}"}[shape]
    options = "".join(feature(" option %s;", name) for name in FEATURES)
    label = "optional " if "proto2" in head else ""
    types = f"message map {{ {label}int32 n = 1; }} enum E {{ A = 0; B = 1; }}"
    return f"{head}{options} message M {{{body} }} {types}", value


def protobuf_cases(rng: random.Random, count: int, folder: Path) -> Iterator[Case]:
    protoc = importlib.import_module("grpc_tools.protoc")
    descriptors, factory, json_format, pools = (importlib.import_module(f"google.protobuf.{name}") for name in
                                                ["descriptor_pb2", "message_factory", "json_format", "descriptor_pool"])
    inputs: list[tuple[str, Case]] = [(text, {}) for text in written("protobuf")]
    for text, value in inputs + [protobuf_file(rng) for _ in range(count)]:
        (folder / "default").write_text(text)
        if protoc.main(["protoc", f"-I{folder}", f"-I{files('grpc_tools')}/_proto", f"-o{folder}/out", "default"]):
            continue
        file = descriptors.FileDescriptorSet.FromString((folder / "out").read_bytes()).file[0]
        case: Case = {"schema": text, "descriptor": base64.b64encode(file.SerializeToString()).decode()}
        # Python's library rejects ambiguous JSON names.
        names = [name for it in file.message_type[:1] for field in it.field for name in {field.name, field.json_name}]
        if value and len(set(names)) == len(names):
            message = factory.GetMessages([file], pools.DescriptorPool())["M"]()
            payload = json_format.ParseDict(value, message).SerializeToString()
            decoded = json_format.MessageToDict(message, True, preserving_proto_field_name=True)
            case |= {"value": value, "payload": base64.b64encode(payload).decode(), "decoded": decoded}
        yield case


def main(jars: str, output: str, scale: str = "1", seed: str = "1") -> None:
    rng, factor = random.Random(seed), int(scale)
    with tempfile.TemporaryDirectory() as folder:
        for name, cases in [("node", pattern_cases(rng, 150 * factor)), ("java", avro_cases(rng, 80 * factor, jars)),
                            ("protoc", protobuf_cases(rng, 50 * factor, Path(folder)))]:
            (Path(output) / f"{name}.jsonl").write_text("".join(json.dumps(case) + "\n" for case in cases))


if __name__ == "__main__":
    main(*sys.argv[1:])
