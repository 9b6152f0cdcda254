"""A secured node, Apache Kafka's or Vltava's, and the settings that what plays on it has in common."""

import contextlib
import subprocess

from harness.cluster import Cluster
from harness.expectations import CheckError
from harness.java import kafka_java
from harness.node import Node, combined_settings
from harness.ports import reserve_port
from harness.waiting import TIMEOUT_SECONDS
from security.provider import AUDIENCE, ISSUER

SCRAM_LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule"
PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
OAUTH = "org.apache.kafka.common.security.oauthbearer"
OAUTH_LOGIN = f"{OAUTH}.OAuthBearerLoginModule"
# Where Kafka may look for keys and tokens; any prefix is refused.
ALLOWED = "org.apache.kafka.sasl.oauthbearer.allowed.urls"


def call(*command, **options):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True,
                          timeout=TIMEOUT_SECONDS, **options)
    if done.returncode != 0:
        raise CheckError(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def passwords_at(listener):
    """A listener takes passwords: with PLAIN those of two users, with SCRAM those that the cluster knows."""
    return f"""\
listener.name.{listener}.plain.sasl.jaas.config={PLAIN_LOGIN} required user_admin="admin-secret" user_alice="alice-secret";
listener.name.{listener}.scram-sha-256.sasl.jaas.config={SCRAM_LOGIN} required;
listener.name.{listener}.scram-sha-512.sasl.jaas.config={SCRAM_LOGIN} required;
"""


def tokens_at(listener, folder):
    """A listener takes tokens of the identity provider in this folder."""
    return f"""\
listener.name.{listener}.oauthbearer.sasl.jaas.config={OAUTH_LOGIN} required;
listener.name.{listener}.oauthbearer.sasl.server.callback.handler.class={OAUTH}.OAuthBearerValidatorCallbackHandler
listener.name.{listener}.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=file://{folder}/keys.json
listener.name.{listener}.oauthbearer.sasl.oauthbearer.expected.issuer={ISSUER}
listener.name.{listener}.oauthbearer.sasl.oauthbearer.expected.audience={AUDIENCE}
"""


@contextlib.contextmanager
def serving(kind, folder, listeners, settings, credentials=()):
    """Runs a node with these listeners, which map names to protocols, and the unauthenticated INSIDE. Yields their ports."""
    node = Node(kind.name.lower(), folder, kind=kind)
    node.jvm = kafka_java("-Xmx512m", f"-D{ALLOWED}=file://{folder}/keys.json")
    protocols = {**listeners, "INSIDE": "PLAINTEXT", "CONTROLLER": "PLAINTEXT"}
    ports = {name: reserve_port() for name in listeners} | {"INSIDE": node.port, "CONTROLLER": int(node.controller.split(":")[1])}
    node.configure(combined_settings([node]), {
        "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
        "inter.broker.listener.name": "INSIDE",
        "auto.create.topics.enable": "false",
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
    }, settings)
    node.format(*(word for text in ["SCRAM-SHA-512=[name=admin,password=admin-secret]", *credentials] for word in ["-S", text]))
    with Cluster(node.name, folder, [node]):
        yield ports
        node.running()
