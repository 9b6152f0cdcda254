"""One Apache Kafka node that uses what Vltava does not support, for `vltava cluster check-migration`."""

import subprocess
from pathlib import Path
from typing import Any

from harness import protocol
from harness.environment import INTEROP, KAFKA_LIBS
from harness.expectations import expect_equal
from harness.kafka_tools import KafkaTools
from harness.waiting import TIMEOUT_SECONDS, eventually
from mixed.members import PLAIN, Member, vltava

PLUG_INS = {
    "authorizer.class.name": "PlugIns$Authorizer",
    "principal.builder.class": "PlugIns$Principals",
    "create.topic.policy.class.name": "PlugIns$TopicPolicy",
    "alter.config.policy.class.name": "PlugIns$ConfigPolicy",
    "listener.name.internal.plain.sasl.server.callback.handler.class": "PlugIns$Passwords",
    "metric.reporters": "PlugIns$Reporter",
}
# No client uses the listener INTERNAL, so its GSSAPI needs no key distribution center.
SETTINGS = f"""\
inter.broker.listener.name=CLIENT
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=GSSAPI,PLAIN
sasl.kerberos.service.name=kafka
listener.name.internal.gssapi.sasl.jaas.config={PLAIN}
listener.name.internal.plain.sasl.jaas.config={PLAIN}
super.users=User:ANONYMOUS
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=PlugIns$RemoteStorage
remote.log.metadata.manager.listener.name=CLIENT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
log.cleaner.dedupe.buffer.size=4194304
"""


def errors(document: dict[str, Any]) -> list[str]:
    return [finding["check"] for finding in document["findings"] if finding["severity"] == "error"]


def start(member: Member, tools: KafkaTools, folder: Path) -> None:
    classpath = f"{KAFKA_LIBS}/*:{folder}"
    subprocess.run(["javac", "-proc:none", "-cp", classpath, "-d", folder, INTEROP / "mixed/PlugIns.java"], check=True)
    member.jvm = [*member.jvm, "-cp", classpath]
    # The formatting tool does not have the classes, so their keys are added afterwards.
    member.prepare(tools, f"controller.quorum.voters=1@{member.controller}\n{SETTINGS}", [])
    with member.properties.open("a") as properties:
        properties.writelines(f"{key}={name}\n" for key, name in PLUG_INS.items())
    member.spawn()
    eventually("the brokers", lambda: protocol.brokers(member.port), {1})
    server = ["--bootstrap-server", member.address]
    vltava("topics", "create", "archive", "--config", "remote.storage.enable=true", *server)
    eventually("joining a share group", lambda: protocol.join_share_group(member.port, "queue", "archive"),
               protocol.NONE)
    eventually("joining a streams group", lambda: protocol.join_streams_group(member.port, "counter", "archive"),
               protocol.NONE)


def check(member: Member) -> None:
    words = ["cluster", "check-migration", "--timeout-ms", TIMEOUT_SECONDS * 1000]
    found = vltava(*words, "--bootstrap-server", member.address, code=3)
    plug_ins = {f"{key} names {name} (nodes: 1)" for key, name in PLUG_INS.items()}
    others = {"listener INTERNAL uses Kerberos (GSSAPI) (nodes: 1)", "topics use tiered storage: archive",
              "remote.log.storage.system.enable is true (nodes: 1)"}
    problems = {finding["problem"] for finding in found["findings"]}
    expect_equal("the differing problems", problems ^ (plug_ins | others), set())
    expect_equal("every finding has a remedy", all(finding["remedy"] for finding in found["findings"]), True)
    on_controller = vltava(*words, "--bootstrap-controller", member.controller, code=3)
    missed = plug_ins - {finding["problem"] for finding in on_controller["findings"]}
    expect_equal("the plug-ins that the controller does not report", missed, set())
