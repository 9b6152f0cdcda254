"""A secured node, Apache Kafka's or Vltava's, and the settings that what plays on it has in common."""

import contextlib
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

from provider import AUDIENCE, ISSUER

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "tools"))
from ports import reserve_ports  # noqa: E402

LIBS = Path(os.environ["KAFKA_LIBS"]).resolve()
VLTAVA = Path(os.environ["VLTAVA"]).resolve()
CLUSTER = "MkU3OEVBNTcwNTJENDM2Qg"
SCRAM_LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule"
PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
OAUTH = "org.apache.kafka.common.security.oauthbearer"
OAUTH_LOGIN = f"{OAUTH}.OAuthBearerLoginModule"
# Where Kafka may look for keys and tokens; any prefix is refused.
ALLOWED = "org.apache.kafka.sasl.oauthbearer.allowed.urls"


def call(*command, **options):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=90, **options)
    if done.returncode != 0:
        sys.exit(f"{command}: {done.stdout}{done.stderr}")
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


def properties(data, listeners, ports, settings):
    protocols = {**listeners, "INSIDE": "PLAINTEXT", "CONTROLLER": "PLAINTEXT"}
    return f"""\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{ports["CONTROLLER"]}
controller.listener.names=CONTROLLER
listeners={",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())}
listener.security.protocol.map={",".join(f"{name}:{protocol}" for name, protocol in protocols.items())}
inter.broker.listener.name=INSIDE
log.dirs={data}
auto.create.topics.enable=false
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
broker.session.timeout.ms=90000
vltava.metrics.listener=
{settings}"""


@contextlib.contextmanager
def serving(kind, folder, listeners, settings, credentials=()):
    """A node with these listeners, which are names and their protocols, and INSIDE, where nobody is asked who he is. Gives their ports."""
    names = [*listeners, "INSIDE", "CONTROLLER"]
    ports = dict(zip(names, reserve_ports(len(names))))
    file = Path(folder, f"{kind}.properties")
    file.write_text(properties(Path(folder, kind), listeners, ports, settings))
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1",
            f"-Dlog4j2.configurationFile={HERE.parent / 'kafka/log4j2.xml'}", f"-D{ALLOWED}=file://{folder}/keys.json",
            "-cp", f"{LIBS}/*"]
    if kind == "kafka":
        format, serve = [*java, "kafka.tools.StorageTool", "format"], [*java, "kafka.Kafka", file]
    else:
        format, serve = [VLTAVA, "format"], [VLTAVA, "serve", file]
    users = [word for text in ["SCRAM-SHA-512=[name=admin,password=admin-secret]", *credentials] for word in ["-S", text]]
    call(*format, "-t", CLUSTER, "-c", file, *users, cwd=folder)
    with open(Path(folder, f"{kind}.log"), "wb") as log:
        process = subprocess.Popen([str(word) for word in serve], cwd=folder, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    try:
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline and process.poll() is None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", ports[names[0]]), 1):
                break
            time.sleep(0.1)
        yield ports
        if process.poll() is not None:
            sys.exit(f"{kind} ended:\n{Path(folder, f'{kind}.log').read_text()[-3000:]}")
    finally:
        # Its files are of no more use, and a JVM without memory does not listen to anything milder.
        process.kill()
        process.wait()
