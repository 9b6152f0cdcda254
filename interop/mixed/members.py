"""The nodes of a cluster that migrates. Apache Kafka formats them, and both programs then use the same files."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.environment import VLTAVA, Kind
from harness.expectations import CheckError
from harness.kafka_tools import KafkaTools
from harness.node import SLOW_FAILOVER
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, heartbeat_interval, outlasting
from kerberos.realm import SERVICE, Realm
from mixed.nodes import MixedNode

DIRECTORY_IDS = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A", "07R5amHmR32VDA6jHkGbTA"]
SETTINGS = f"""\
inter.broker.listener.name=INTERNAL
auto.create.topics.enable=false
default.replication.factor=3
min.insync.replicas=2
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms={heartbeat_interval(500)}
share.coordinator.state.topic.num.partitions=3
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
group.share.min.record.lock.duration.ms=5000
group.share.record.lock.duration.ms={outlasting(5000)}
group.share.delivery.count.limit=10
broker.heartbeat.interval.ms={heartbeat_interval(500)}
initial.broker.registration.timeout.ms={TIMEOUT_SECONDS * 1000}
# An Apache Kafka controller lets a restarted broker register only after its old session has expired.
broker.session.timeout.ms={outlasting(5000)}
# Each program starts from snapshots that the other has written.
metadata.log.max.record.bytes.between.snapshots=4096
log.cleaner.dedupe.buffer.size=4194304
"""
PLAINTEXT = "listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
PASSWORD = "node-secret"
SCRAM = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="{PASSWORD}";'
PLAIN = (f'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="{PASSWORD}" '
         f'user_node="{PASSWORD}";')
# Nodes use mutual TLS and SASL, and authenticate again every few seconds. Clients are anonymous and need ACLs.
SECURE = f"""\
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
listener.name.internal.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.internal.scram-sha-512.sasl.jaas.config={SCRAM}
listener.name.internal.ssl.client.auth=required
sasl.mechanism.controller.protocol=PLAIN
listener.name.controller.sasl.enabled.mechanisms=PLAIN
listener.name.controller.plain.sasl.jaas.config={PLAIN}
listener.name.controller.ssl.client.auth=required
connections.max.reauth.ms={outlasting(10000)}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
"""
# Nodes use GSSAPI, which is the default mechanism, and authenticate again every few seconds.
KERBEROS = f"""\
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
sasl.kerberos.service.name=kafka
sasl.kerberos.principal.to.local.rules=RULE:[2:$1@$0](kafka@.*)s/.+/node/,DEFAULT
connections.max.reauth.ms={outlasting(10000)}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node;User:alice;User:ANONYMOUS
"""


def vltava(*words: object, code: int = 0) -> dict[str, Any]:
    """Runs a subcommand that must exit with this code, and returns its JSON output."""
    command = [str(VLTAVA), *map(str, words), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * TIMEOUT_SECONDS, check=False)
    if done.returncode != code:
        raise CheckError(f"`{' '.join(command[1:])}` exited with {done.returncode}: {done.stdout:.3000}{done.stderr}")
    return dict(json.loads(done.stdout))


def make_stores(folder: Path) -> str:
    """Creates a CA and one certificate for all nodes. Returns the settings that name them."""
    new_key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for command in [f"{new_key} -subj /CN=ca -keyout ca.key -out ca.pem",
                    f"{new_key} -subj /CN=node -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key {extensions}",
                    f"pkcs12 -export -inkey node.key -in node.pem -out node.p12 -passout pass:{PASSWORD}"]:
        subprocess.run(["openssl", *command.split()], cwd=folder, check=True, capture_output=True)
    return (f"ssl.keystore.type=PKCS12\nssl.keystore.location={folder}/node.p12\nssl.keystore.password={PASSWORD}\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={folder}/ca.pem\n")


class Member(MixedNode):
    """A broker, a controller or both. `port` is the clients' listener."""

    def __init__(self, folder: Path, cluster_name: str, node_id: int, roles: str) -> None:
        super().__init__(folder, cluster_name, node_id, Kind.KAFKA, roles)
        self.internal = reserve_address()

    def listeners(self) -> list[str]:
        listeners = [f"CLIENT://{self.address}", f"INTERNAL://{self.internal}"] if self.is_broker else []
        return listeners + ([f"CONTROLLER://{self.controller}"] if self.is_controller else [])

    def prepare(self, tools: KafkaTools, settings: str, flags: list[str]) -> None:
        """Writes the node's file, and formats its directory with Apache Kafka's tool."""
        self.configure(SLOW_FAILOVER, settings)
        self.format(*flags, by=Kind.KAFKA, tools=tools)


def use_realm(realm: Realm, members: list[Member]) -> tuple[str, str]:
    """Gives the JVMs a JAAS file. Returns the same as the value of KAFKA_OPTS, and the nodes' settings."""
    file = realm.folder / "jaas.conf"
    file.write_text(f"KafkaServer {{ {realm.login('kafka', SERVICE)} }};")
    options = [*realm.java_options, f"-Djava.security.auth.login.config={file}"]
    for member in members:
        member.jvm = [*member.jvm, *options]
    return " ".join(options), KERBEROS


@dataclass
class Shape:
    """Three brokers and three voters."""

    is_combined: bool
    is_dynamic: bool
    is_secure: bool = False
    has_kerberos: bool = False

    def members(self, folder: Path, name: str) -> list[Member]:
        if self.is_combined:
            return [Member(folder, name, node_id, "broker,controller") for node_id in [1, 2, 3]]
        controllers = [Member(folder, name, node_id, "controller") for node_id in [11, 12, 13]]
        return controllers + [Member(folder, name, node_id, "broker") for node_id in [1, 2, 3]]

    def settings(self, voters: list[Member], stores: str) -> str:
        if self.is_dynamic:
            quorum = "controller.quorum.bootstrap.servers=" + ",".join(voter.controller for voter in voters)
        else:
            quorum = "controller.quorum.voters=" + ",".join(f"{voter.id}@{voter.controller}" for voter in voters)
        return f"{quorum}\n{SETTINGS}{SECURE + stores if self.is_secure else PLAINTEXT}"

    def format_flags(self, member: Member, voters: list[Member]) -> list[str]:
        flags = ["--add-scram", f"SCRAM-SHA-512=[name=node,password={PASSWORD}]"] if self.is_secure else []
        if self.is_dynamic and member.is_controller:
            initial = [f"{it.id}@{it.controller}:{uuid}" for it, uuid in zip(voters, DIRECTORY_IDS, strict=True)]
            flags += ["--initial-controllers", ",".join(initial)]
        return flags
