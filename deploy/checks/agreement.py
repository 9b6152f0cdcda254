"""One table of generated cases runs through `vltava apply` and through the operator.

The rule: both accept and reject the same cases for the same reasons, and leave equal objects. Each case exists twice in
the cluster, as `filed-N` for the command and as `watched-N` for the operator.
"""

import json
import random
import subprocess
import sys
from dataclasses import dataclass
from typing import Any

from harness.expectations import expect, expect_equal
from harness.waiting import wait_for
from installation import ADMIN, KINDS, OWNER, Installation, admin, conditions
from processes import await_brokers
from programs import run, vltava
from rendering import Manifest

IS_LONG = "--long" in sys.argv
# Below and above the brokers' defaults.
LIMITS: dict[str, list[object]] = {
    "retention.ms": [86400000, -1],
    "max.message.bytes": [500000, 10485760],
    "cleanup.policy": ["compact", "delete"],
    "segment.ms": [3600000, 7200000],
}


@dataclass
class Case:
    plural: str
    # The object before the run, and who owns it.
    before: Manifest | None
    owner: str | None
    spec: Manifest

    def document(self, name: str, spec: Manifest) -> Manifest:
        header = {"apiVersion": "kafka.strimzi.io/v1", "kind": KINDS[self.plural]}
        return header | {"metadata": {"name": name}, "spec": spec}


def topic_spec(generator: random.Random) -> Manifest:
    config = {key: generator.choice(values) for key, values in LIMITS.items() if generator.random() < 0.4}
    return {"partitions": generator.choice([1, 1, 1, 2]), "replicas": 1, "config": config}


def user_spec(generator: random.Random) -> Manifest:
    rules = [{"resource": {"type": "cluster"}, "operations": [it]} for it in ("Describe", "ClusterAction", "All")]
    rules.append({"resource": {"type": "cluster"}, "operations": ["Alter"], "type": "deny"})
    return {
        "authentication": {"type": "tls"},
        "authorization": {"type": "simple", "acls": [rules[0], *(it for it in rules[1:] if generator.random() < 0.15)]},
        "quotas": {"producerByteRate": generator.choice([1000000, 2000000])} if generator.random() < 0.5 else {},
    }


def generate(generator: random.Random) -> Case:
    plural, spec_of = generator.choice([("kafkatopics", topic_spec), ("kafkausers", user_spec)])
    before = spec_of(generator) if generator.random() < 0.9 else None
    owner = generator.choice([None, None, None, "same", "forced", "other"]) if before else None
    return Case(plural, before, owner, spec_of(generator))


def apply(documents: list[Manifest], *flags: str) -> Any:
    command = [str(vltava()), "apply", "-f", "-", "--json", *flags, *ADMIN]
    done = subprocess.run(command, input=json.dumps(documents), capture_output=True, text=True, check=False)
    expect(done.returncode == 0 or "--dry-run" in flags, done.stdout + done.stderr)
    return json.loads(done.stdout)


def create_objects(cases: list[Case]) -> None:
    documents, transfers = [], dict[tuple[str, bool], list[str]]()
    for side, own in (("filed", "files"), ("watched", OWNER)):
        for index, case in enumerate(cases):
            if case.before:
                documents.append(case.document(f"{side}-{index}", case.before))
            if case.owner:
                flag = "--topic=" if case.plural == "kafkatopics" else "--user=CN="
                transfer = ("other" if case.owner == "other" else own, case.owner == "forced")
                transfers.setdefault(transfer, []).append(f"{flag}{side}-{index}")
    apply(documents)
    for (owner, is_forced), flags in transfers.items():
        admin("owners", "transfer", *flags, f"--to={owner}", *(["--force-adoption"] if is_forced else []))


def rejections_of_apply(cases: list[Case]) -> dict[int, str]:
    """A run changes nothing if it rejects a document, so a second one applies the others."""
    documents = [case.document(f"filed-{index}", case.spec) for index, case in enumerate(cases)]
    rejections = {}
    for failure in apply(documents, "--owner=files", "--dry-run").get("errors", []):
        index = int(failure["name"].rpartition("-")[2])
        rejections[index] = failure["message"].split(": ", 1)[1]
        documents[index]["metadata"]["annotations"] = {"strimzi.io/pause-reconciliation": "true"}
    apply(documents, "--owner=files")
    return rejections


def rejections_of_operator(it: Installation, cases: list[Case]) -> dict[int, str]:
    paths = [f"{case.plural}/watched-{index}" for index, case in enumerate(cases)]
    for path, case in zip(paths, cases, strict=True):
        it.create(path, case.spec)
    it.start_operator()

    def verdict(path: str) -> dict[str, Manifest]:
        return wait_for(f"{path} has a status", lambda: conditions(it.api.call("GET", path)), 120)

    rejections = {}
    for index, path in enumerate(paths):
        failure = verdict(path).get("NotReady=True")
        if failure:
            rejections[index] = failure["message"].replace("watched-", "filed-").replace(OWNER, "files")
        if path.startswith("kafkausers"):
            expect_equal(f"{path} has a certificate", bool(it.secret(f"watched-{index}")), not failure)
    return rejections


def apply_and_the_operator_agree(it: Installation) -> None:
    seed = random.randrange(2**32) if IS_LONG else 1
    print(f"seed {seed}")
    generator = random.Random(seed)
    cases = [generate(generator) for _ in range(200 if IS_LONG else 24)]
    create_objects(cases)

    rejections = rejections_of_apply(cases)
    expect(0 < len(rejections) < len(cases), f"the cases are one-sided: {rejections}")
    expect_equal("the operator's rejections", rejections_of_operator(it, cases), rejections)
    await_brokers()
    exported = json.loads(run(vltava(), "export", "--json", *ADMIN))["items"]
    specs = {document["metadata"]["name"]: document["spec"] for document in exported}
    for index, case in enumerate(cases):
        expect_equal(f"the result of {case}", specs.get(f"watched-{index}"), specs.get(f"filed-{index}"))
