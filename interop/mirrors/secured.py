"""A source with TLS, each SASL mechanism and ACLs, and a target that checks the operator's permissions."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from harness.cluster import Cluster, cluster
from harness.environment import VLTAVA
from harness.expectations import expect_equal, expect_in
from harness.node import Node
from harness.ports import reserve_address
from harness.server import write_properties
from harness.waiting import wait_for
from mirrors.support import await_end, run, vltava
from security.provider import AUDIENCE, ISSUER, Provider

SECRET = "alice-secret"
SECURITY = "org.apache.kafka.common.security"
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}


def start_source(broker: Node, sasl: str, mutual: str) -> Cluster:
    prefix = "listener.name.sasl_ssl"
    source = Cluster("secured", broker.folder, [broker])
    source.format({
        **AUTHORIZER, "super.users": "User:ANONYMOUS", "auto.create.topics.enable": "false",
        "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3,
        "listeners": f"PLAINTEXT://{broker.address},CONTROLLER://{broker.controller},SASL_SSL://{sasl},SSL://{mutual}",
        "ssl.keystore.type": "PEM", "ssl.keystore.location": "certs/server.pem",
        "ssl.truststore.type": "PEM", "ssl.truststore.location": "certs/ca.pem",
        "listener.name.ssl.ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        f"{prefix}.plain.sasl.jaas.config": f'{SECURITY}.plain.PlainLoginModule required user_alice="{SECRET}";',
        f"{prefix}.oauthbearer.sasl.server.callback.handler.class":
            f"{SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler",
        "sasl.oauthbearer.jwks.endpoint.url": f"file://{broker.folder}/keys.json",
        "sasl.oauthbearer.expected.issuer": ISSUER, "sasl.oauthbearer.expected.audience": AUDIENCE,
    })
    source.start()
    (broker.folder / "password").write_text(SECRET)
    vltava(source, "users set alice --password-file password --mechanism SCRAM-SHA-256 --mechanism SCRAM-SHA-512")
    vltava(source, "topics create orders")
    return source


def logins(sasl: str, mutual: str, token_url: str) -> list[dict[str, str]]:
    common = {"bootstrap.servers": sasl, "security.protocol": "SASL_SSL", "ssl.ca.location": "certs/ca.pem"}
    scram = f'{SECURITY}.scram.ScramLoginModule required username="alice" password="{SECRET}";'
    return [
        common | {"sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": SECRET},
        common | {"sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": scram},
        common | {"sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": scram},
        common | {"bootstrap.servers": mutual, "security.protocol": "SSL", "ssl.keystore.type": "PKCS12",
                  "ssl.keystore.location": "alice.p12", "ssl.keystore.password": SECRET},
        common | {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": token_url,
                  "sasl.oauthbearer.client.id": "alice", "sasl.oauthbearer.client.secret": SECRET},
    ]


def check_security(folder: Path) -> Iterator[str]:
    run(folder, VLTAVA, "certs", "dev", "--client", "alice")
    run(folder, *f"openssl pkcs12 -export -in certs/client-alice.pem -out alice.p12 -passout pass:{SECRET}".split())
    provider, broker = Provider(folder), Node("secured", folder, node_id=0)
    sasl, mutual = (reserve_address() for _ in range(2))
    settings = {**AUTHORIZER, "allow.everyone.if.no.acl.found": "true", "vltava.mirror.allowed.locations": provider.url}
    try:
        with cluster("guarded", folder, settings) as target:
            source = start_source(broker, sasl, mutual)
            yield from check_logins(source, target, logins(sasl, mutual, provider.url))
            yield from check_acls(source, target)
    finally:
        broker.close()


def check_logins(source: Cluster, target: Cluster, files: list[dict[str, str]]) -> Iterator[str]:
    outputs = []

    def configure(words: str, settings: dict[str, str], code: int = 0) -> str:
        write_properties(target.folder / "source.properties", settings)
        outputs.append(vltava(target, f"mirrors {words} --source source.properties", code))
        return outputs[-1]

    vltava(source, "acls add --principal User:alice --operation describe --topic orders")
    output = configure("create old --dry-run", files[0], 1)
    expect_in("principal Read", output)
    expect_in("principal DescribeConfigs", output)
    expect_in("uthentication", configure("create old", files[0] | {"sasl.password": f"{SECRET}-typo"}, 1))
    unlisted = {key: f"{value}s" for key, value in files[-1].items() if key.endswith(".url")}
    expect_in("vltava.mirror.allowed.locations", configure("create old", files[-1] | unlisted, 1))
    expect_in("this cluster's id", configure("create old", {"bootstrap.servers": target.bootstrap}, 1))
    vltava(source, "acls add --principal User:alice --operation read --operation describe-configs --topic orders")
    output = configure("create old --dry-run", files[0], 1)
    for hidden in ("may hide topics:", "hides whether it has the topic _schemas", "may hide groups:"):
        expect_in(hidden, output)
    vltava(source, "acls add --principal User:alice --operation describe --group *")
    selection = "--topics orders --config topics.exclude=_schemas"
    configure(f"create old --dry-run {selection}", files[0])
    expect_equal("the mirrors", vltava(target, "mirrors list"), "no mirrors\n")
    yield "a dry run changes nothing, and wrong rights and settings are named"

    for end, settings in enumerate(files, 1):
        configure("alter old" if end > 1 else f"create old {selection} --config sync.interval.ms=100", settings)
        vltava(source, "produce orders", lines="record\n")
        await_end(target, "old", "orders", end)
        outputs.append(vltava(target, "mirrors describe old --json"))
    yield "PLAIN, both SCRAMs, a client certificate and OAUTHBEARER work with read rights alone"

    segments = [str(path) for path in target.folder.glob("guarded-*-data/__cluster_metadata-0/*.log")]
    for flag in ("--cluster-metadata-decoder", "--print-data-log"):
        outputs.append(run(target.folder, VLTAVA, "kafka-dump-log", flag, "--files", ",".join(segments)))
        expect_in("sasl.password", outputs[-1])
    outputs += [target.brokers[0].log.read_text(), run(target.folder, VLTAVA, "log", "dump", "--records", *segments)]
    expect_equal("secrets", re.findall(f".*(?:{SECRET}|PRIVATE KEY).*", "\n".join(outputs)), [])
    yield "no secret is in a response, the log or a dump of the metadata"


def check_acls(source: Cluster, target: Cluster) -> Iterator[str]:
    def principals() -> set[str]:
        return set(re.findall(r"User:(\w+)", vltava(target, "acls list")))

    vltava(source, "acls add --principal User:alice --operation describe --cluster")
    vltava(source, "acls add --principal User:root --operation all --cluster --topic unrelated")
    vltava(source, "acls add --principal User:bob --principal User:local --operation read --group billing")
    vltava(target, "acls add --principal User:local --operation read --group billing")
    vltava(source, "acls add --principal User:bob --operation read --topic ord --prefixed")
    vltava(target, "topics create ordinary")
    expect_equal("the ACLs without --acls", principals(), {"local"})
    vltava(target, "mirrors alter old --acls")
    wait_for("the ACLs", lambda: principals() == {"alice", "bob", "local"})
    expect_equal("bob's rights on a local topic", "bob" in vltava(target, "acls list --topic ordinary"), False)
    expect_in("bob", vltava(target, "acls list --topic orders"))
    vltava(target, "acls remove --principal User:bob --operation read --group billing")
    vltava(source, "acls add --principal User:carol --operation read --group billing")
    wait_for("the next copy", lambda: "carol" in principals())
    expect_equal("an ACL that was deleted here", "bob" in vltava(target, "acls list --group billing"), False)
    vltava(source, "acls remove --principal User:carol --operation read --group billing")
    vltava(source, "acls remove --principal User:bob --operation read --topic ord --prefixed")
    vltava(source, "acls remove --principal User:bob --principal User:local --operation read --group billing")
    wait_for("the removal", lambda: principals() == {"alice", "local"})
    yield "ACLs follow on request, without those of the cluster, and local ones stay"

    vltava(target, "acls add --principal User:revoked --operation read --topic orders")
    vltava(target, "acls add --principal User:retired --operation read --group billing")
    promote = f"{VLTAVA} mirrors promote old --idle 0 --dry-run -b {target.bootstrap} 2>&1"
    notes = run(target.folder, "sh", "-c", promote)
    expect_in("User:revoked has permissions on orders here", notes)
    expect_in("User:retired has permissions on group billing here", notes)
    expect_equal("a note on a copied ACL", "User:alice has" in notes, False)
    expect_in("not carried: ACLs on the cluster resource", notes)
    yield "a promotion names the permissions that only the target grants, and those that it lacks"

    def commands() -> list[str]:
        described = json.loads(vltava(target, "mirrors describe old --json"))
        return [it["command"] for it in described.get("conditions", []) if it["name"] == "mirror-sync"]

    vltava(source, "acls remove --principal User:alice --operation describe --cluster")
    wait_for("the condition", commands)
    vltava(target, commands()[0].removeprefix("vltava "))
    wait_for("the end of the condition", lambda: not commands())
    yield "a missing right for ACLs raises a condition, and its command ends it"

    vltava(target, "acls add --principal User:ANONYMOUS --operation describe --cluster")
    expect_equal("what Describe shows", re.findall("orders|bootstrap", vltava(target, "mirrors describe old")), [])
    for verb in ("pause", "resume", "promote", "failover", "rejoin", "dismiss", "delete", "alter"):
        expect_in("CLUSTER_AUTHORIZATION_FAILED", vltava(target, f"mirrors {verb} old", code=1))
    yield "changes need Alter on the cluster"
