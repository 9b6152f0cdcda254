"""The proxy gives the statuses, bodies and stored bytes that Confluent's proxy gave for the same requests."""

import json
import re
from pathlib import Path

from harness.node import Node, combined_settings
from proxy import comparison
from proxy.servers import Proxy
from registry.registries import Registry

RECORDED = dict(map(json.loads, Path(__file__).with_name("confluent.jsonl").read_bytes().splitlines()))
# For each reason, the class of the status that Vltava gives, and the names of the requests.
INTENDED = {
    "numbers keep their digits": (200, r"v2 json value (1\.50|1e3|1E-7|-0|12345678\.5|0\.123\d+|1e400)|v3 .*1\.50}}}"),
    "fields keep their order, and repeated ones stay": (
        200, r'v2 jsonschema (0|9|11|value .*"other".*)|v2 json value {"a":1,"b":2,"a":3}'),
    "more media types are accepted": (
        200, (r"GET /brokers (application/json|text/html|.*kafka\.json\.v2\+json|.*v1\+json)|GET /|.*/records\S+ "
              r"application/json|GET /consumers/read-(?!binary).* \*/\*|v2 type (application/json|APPLICATION.*)")),
    "records of API v2 have headers": (200, r"v2 headers"),
    "null with a schema is a tombstone": (
        200, r"v2 (avro|jsonschema|protobuf) value null|v3 avro with null|v2 avro with a key schema and no key"),
    "more input is accepted": (
        200, (r'v2 avro value (10|15)|v2 jsonschema value {"id":1\.0}|v2 avro with an id and a schema|.*"smallest"}'
              r'|read Protobuf as avro|v3 {"value":{"type":"json".*')),
    "a Protobuf string must be a JSON string": (400, r'v2 protobuf value {"note":1}'),
    "an Avro field that the schema lacks is not dropped": (400, r"v2 avro value 5"),
    "a missing partition is no unknown result": (200, r"v2 a missing partition( in the path)?"),
    "a string with half of a surrogate pair is stored as it is": (200, r'v2 json value "\\ud83d"'),
    "an invalid name or an empty body fails the whole request": (400, r"POST /topics/a%20b|v3 "),
    "a caller's mistake is no server error": (
        400, r'v2 body .*"partition":-1.*|.*/records\S+ idle|POST .*/offsets no offset|.* an invalid pattern'),
    "an error has another code, or a body": (
        400, (r'GET /nothing|DELETE /topics/three|.*"enable\.auto\.commit".*|v3 a batch with no id'
              r"|.*/acls\?operation=X")),
    "an error in a stream has another code, or is reported once": (
        200, r'v3 ({|null|ONE{]ONE|{"partition_id":5}|{"headers":\[{}]}|avro with a (missing version|schema alone))'),
    "the link to a list of reassignments works": (200, r".*/partitions/-/reassignment"),
}


def test_responses_and_stored_bytes_equal_confluents(folder):
    node = Node("compared-node", folder)
    node.configure(combined_settings([node]), comparison.SETTINGS,
                   {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2})
    node.format()
    with (node, Registry(folder, node.address) as registry,
          Proxy("compared-proxy", folder, node.address,
                comparison.PROXY_SETTINGS | {"schema.registry.url": registry.url}) as proxy):
        observed = comparison.observe(proxy.address, node.address, registry.address)
    assert list(observed) == list(RECORDED)
    problems = []
    intended = 0
    for name, found in observed.items():
        differences = list(comparison.differences(RECORDED[name], found))
        status = next((status for status, names in INTENDED.values() if re.fullmatch(names, name)), None)
        if status is None:
            problems += [f"{name!r} {it}" for it in differences[:3]]
        elif not differences or found["status"] // 100 != status // 100:
            problems.append(f"{name!r} no longer differs as listed: {found}")
        intended += status is not None
    print(f"{len(observed)} requests, {intended} with an intended difference")
    assert not problems, "\n".join(problems)
