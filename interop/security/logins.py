"""Everybody's clients log in to one secured node: who is right gets in, who is wrong hears it, and who is at work is not disturbed.

`CASES` is what each client's program plays from first to last, all programs at the same time. A login is `ok` where a record was written and read;
`authentication` and `tls` mean that the client's own error says so.
"""

import json
import os
import re
import ssl
import subprocess
import sys
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.environment import AGAINST, CACHE, INTEROP, VLTAVA, Kind
from harness.java import client_java
from harness.server import log_tail
from harness.waiting import TIMEOUT_SECONDS, becomes_true, outlasting
from security.authority import Authority
from security.node import ALLOWED, OAUTH, OAUTH_LOGIN, PLAIN_LOGIN, SCRAM_LOGIN, passwords_at, tokens_at

# How many seconds all programs may take for the cases that end by themselves.
LIMIT = 300
# How many seconds a session lasts at the listener BRIEF.
SESSION = outlasting(4000) // 1000
# How many seconds the clients have to show re-authentications. Longer sessions need a longer time.
RENEWAL_LIMIT = max(TIMEOUT_SECONDS, 30 * SESSION)


# ---- what is played ---------------------------------------------------------------------------------------------------------


@dataclass
class Case:
    name: str
    listener: str
    mechanism: str
    user: str
    password: str
    expected: str
    # The certificate that the client shows, and the authority that it believes.
    certificate: str = ""
    authority: str = "first"
    # The client keeps producing and consuming until this file exists.
    until: str = ""


# BRIEF has short sessions, RENEWED a certificate of its own, and EXPIRED a certificate that has ended.
LISTENERS = {"SASL_PLAINTEXT": "SASL_PLAINTEXT", "SASL_SSL": "SASL_SSL", "SSL": "SSL", "BRIEF": "SASL_SSL",
             "RENEWED": "SASL_SSL", "EXPIRED": "SSL"}

PASSWORDS = [
    ("PLAIN", "alice", "alice-secret", "ok"),
    ("PLAIN", "alice", "guess", "authentication"),
    ("SCRAM-SHA-256", "alice", "alice-secret", "ok"),
    ("SCRAM-SHA-256", "alice", "guess", "authentication"),
    ("SCRAM-SHA-512", "alice", "alice-secret", "ok"),
    ("SCRAM-SHA-512", "alice", "guess", "authentication"),
    ("OAUTHBEARER", "alice", "alice-secret", "ok"),
    # The identity provider knows him, and gives him a token that is for others.
    ("OAUTHBEARER", "elsewhere", "elsewhere-secret", "authentication"),
]

ALICE = ("SCRAM-SHA-512", "alice", "alice-secret")
NOBODY = ("", "", "")

NEW_SESSIONS = Case("at work, with new sessions", "BRIEF", *ALICE, "ok", until="sessions-renewed")
# The client does not trust the node's new certificate, so it can continue only on the connections that it has.
NEW_CERTIFICATE = Case("at work, with a new certificate", "RENEWED", *ALICE, "ok", until="certificate-replaced")

CASES = [
    NEW_SESSIONS,
    NEW_CERTIFICATE,
    Case("the new certificate, believed", "RENEWED", *ALICE, "ok", authority="second"),
    Case("the new certificate, not believed", "RENEWED", *ALICE, "tls"),
    *(Case(f"{listener} {mechanism} as {user} with {password}", listener, mechanism, user, password, expected)
      for listener in ["SASL_PLAINTEXT", "SASL_SSL"] for mechanism, user, password, expected in PASSWORDS),
    Case("SSL with a certificate", "SSL", *NOBODY, "ok", certificate="alice"),
    Case("SSL with a certificate without extensions", "SSL", *NOBODY, "ok", certificate="bare"),
    Case("SSL with another authority's certificate", "SSL", *NOBODY, "tls", certificate="stranger"),
    Case("SSL with a certificate that has expired", "SSL", *NOBODY, "tls", certificate="late"),
    Case("SSL where the node's certificate has expired", "EXPIRED", *NOBODY, "tls", certificate="alice"),
]


# ---- the node ---------------------------------------------------------------------------------------------------------------


def certificates(folder):
    first, second = Authority(folder, "first"), Authority(folder, "second")
    first.sign("node", "node")
    first.sign("expired", "node", days=0)
    second.sign("renewed", "node")
    first.sign("alice", "alice")
    first.sign("bare", "alice", extended=False)
    first.sign("late", "alice", days=0)
    second.sign("stranger", "alice")


def node_settings(folder, metrics):
    listeners = [name.lower() for name, protocol in LISTENERS.items() if protocol.startswith("SASL")]
    accepted = "".join(passwords_at(listener) + tokens_at(listener, folder) for listener in listeners)
    return f"""\
vltava.metrics.listener={metrics}
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
{accepted}\
listener.name.brief.connections.max.reauth.ms={SESSION * 1000}
ssl.keystore.type=PEM
ssl.keystore.location={folder}/node.store.pem
listener.name.expired.ssl.keystore.location={folder}/expired.store.pem
ssl.truststore.type=PEM
ssl.truststore.location={folder}/first.pem
ssl.client.auth=required
"""


def replace_certificate(admin, folder, port):
    """The listener RENEWED takes another certificate; returns when it shows it."""
    entry = ConfigEntry("listener.name.renewed.ssl.keystore.location", f"{folder}/renewed.store.pem", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ConfigResource.Type.BROKER, "1", incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_SECONDS)
    new = Path(folder, "renewed.pem").read_text()
    becomes_true(lambda: ssl.get_server_certificate(("127.0.0.1", port)) == new)


def authentications(metrics):
    """The node's numbers of first authentications and of re-authentications."""
    with urllib.request.urlopen(f"http://{metrics}/metrics", timeout=TIMEOUT_SECONDS) as response:
        page = response.read().decode()
    return [float(re.findall(rf"(?m)^\w+_successful_{kind}_total (\S+)$", page)[0])
            for kind in ("authentication", "reauthentication")]


def sessions_are_renewed(metrics):
    """Whether two and a half sessions pass with re-authentications, and without a new connection.

    A request that a busy machine delays past the end of its session closes the connection, so one span may fail.
    """
    # Apache Kafka has these counters only in JMX.
    if AGAINST is Kind.KAFKA:
        time.sleep(2.5 * SESSION)
        return True
    first, repeated = authentications(metrics)
    has_reconnected = becomes_true(lambda: authentications(metrics)[0] != first, 2.5 * SESSION)
    return not has_reconnected and authentications(metrics)[1] > repeated


# ---- the clients ------------------------------------------------------------------------------------------------------------


def programs(url):
    """For each client its program, where it runs, and how it wants its logins."""
    return {
        "kafka-clients": ([*client_java(f"-D{ALLOWED}={url}"), "security/Login.java"], INTEROP, as_words),
        "librdkafka": ([sys.executable, "-m", "security.login_librdkafka"], INTEROP, as_json),
        "franz-go": ([CACHE / "go/login"], INTEROP, as_json),
        "kafka-python": ([sys.executable, "-m", "security.login_kafka_python"], INTEROP, as_json),
        "kafkajs": (["node", "login.js"], INTEROP / "javascript", as_json),
        "vltava": ([sys.executable, "-m", "security.login_vltava"], INTEROP, as_json),
    }


def as_json(logins, folder, client):
    file = Path(folder, f"{client}.json")
    file.write_text(json.dumps(logins))
    return [file]


def as_words(logins, *_):
    return [login[word] for login in logins for word in ["name", "topic", "until", "settings"]]


def logins(folder, ports, identities):
    """What each case means at this node."""
    return [login(case, folder, ports, identities) for case in CASES]


def login(case, folder, ports, identities):
    def file(name, kind):
        return f"{folder}/{name}.{kind}" if name else ""

    login = {
        "name": case.name,
        "server": f"127.0.0.1:{ports[case.listener]}",
        "protocol": LISTENERS[case.listener],
        "mechanism": case.mechanism,
        "user": case.user,
        "password": case.password,
        "token": identities.given_to(case.user) if case.mechanism == "OAUTHBEARER" else "",
        "authority": file(case.authority, "pem"),
        "certificate": file(case.certificate, "pem"),
        "key": file(case.certificate, "key"),
        "until": f"{folder}/{case.until}" if case.until else "",
        "expected": case.expected,
    }
    properties = Path(folder, f"login-{CASES.index(case)}.properties")
    own_keys = kafka_settings(login, file(case.certificate, "store.pem"), identities.url)
    properties.write_text("".join(f"{key}={value}\n" for key, value in own_keys.items()))
    return {**login, "settings": str(properties)}


def kafka_settings(login, store, url):
    """The same in Kafka's own keys, for Java and for Vltava."""
    mechanism, user, password = login["mechanism"], login["user"], login["password"]
    settings = {"bootstrap.servers": login["server"], "security.protocol": login["protocol"], "ssl.truststore.type": "PEM",
                "ssl.truststore.location": login["authority"]}
    if store:
        settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": store}
    if mechanism == "OAUTHBEARER":
        settings |= {"sasl.mechanism": mechanism, "sasl.jaas.config": f'{OAUTH_LOGIN} required clientId="{user}" clientSecret="{password}";',
                     "sasl.login.callback.handler.class": f"{OAUTH}.OAuthBearerLoginCallbackHandler",
                     "sasl.oauthbearer.token.endpoint.url": url}
    elif mechanism:
        module = PLAIN_LOGIN if mechanism == "PLAIN" else SCRAM_LOGIN
        settings |= {"sasl.mechanism": mechanism, "sasl.jaas.config": f'{module} required username="{user}" password="{password}";'}
    return settings


class Player:
    """A client's program, which plays all cases."""

    def __init__(self, client, program, folder, logins):
        command, where, wanted = program
        # A topic of its own.
        words = [*command, *wanted([{**login, "topic": client} for login in logins], folder, client)]
        self.client, self.said, self.log = client, Path(folder, f"{client}.said"), Path(folder, f"{client}.log")
        with open(self.said, "wb") as output, open(self.log, "wb") as errors:
            self.process = subprocess.Popen([str(word) for word in words], cwd=where, env={**os.environ, "VLTAVA": str(VLTAVA)},
                                            stdin=subprocess.DEVNULL, stdout=output, stderr=errors)

    def told(self):
        """The last word on each case."""
        return dict(line.split("\t", 1) for line in self.said.read_text().splitlines() if "\t" in line)

    def has_ended(self):
        return self.process.poll() is not None

    def report(self, checks):
        told = self.told()
        for case in CASES:
            came = told.get(case.name, "nothing")
            checks.verify(f"{self.client}: {case.name}", came == case.expected, f"{came}, not {case.expected}")
        if any(told.get(case.name) != case.expected for case in CASES):
            print(log_tail(self.log, 30))


# ---- the play ---------------------------------------------------------------------------------------------------------------


def play(folder, ports, metrics, chosen, identities, checks):
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{ports['INSIDE']}"})
    for made in admin.create_topics([NewTopic(client, 1, 1) for client in chosen]).values():
        made.result(TIMEOUT_SECONDS)
    players, shared = [], logins(folder, ports, identities)

    def wait_until_at_work(case):
        becomes_true(lambda: all(player.has_ended() or case.name in player.told() for player in players))

    try:
        for client, program in chosen.items():
            players.append(Player(client, program, folder, shared))
        wait_until_at_work(NEW_SESSIONS)
        checks.verify("all clients re-authenticate on their connections",
                      becomes_true(lambda: sessions_are_renewed(metrics), RENEWAL_LIMIT))
        Path(folder, NEW_SESSIONS.until).touch()
        wait_until_at_work(NEW_CERTIFICATE)
        replace_certificate(admin, folder, ports["RENEWED"])
        Path(folder, NEW_CERTIFICATE.until).touch()
        becomes_true(lambda: all(player.has_ended() for player in players), LIMIT)
    finally:
        for player in players:
            player.process.kill()
            player.process.wait()
    for player in players:
        player.report(checks)
