"""One secured server.properties, Apache Kafka and Vltava: other people's clients are let in, refused and denied alike.

Both brokers get the same file but for ports and data directory: listeners for SASL_PLAINTEXT, SSL and SASL_SSL, key stores that Java's
keytool and OpenSSL made, SCRAM and PLAIN users, an identity provider (`provider.py`), access control lists. A script runs against each; what every
step ended with must be the same.
"""

import os
import re
import subprocess
import time
from pathlib import Path

import confluent_kafka
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer, KafkaProducer

from harness.java import client_java
from harness.waiting import TIMEOUT_SECONDS
from security import provider
from security.authority import Authority, openssl
from security.login_kafka_python import Given
from security.node import ALLOWED, OAUTH, OAUTH_LOGIN, SCRAM_LOGIN, call, passwords_at, tokens_at

LISTENERS = {"SASL_PLAINTEXT": "SASL_PLAINTEXT", "SSL": "SSL", "SASL_SSL": "SASL_SSL", "SIGNED": "SASL_PLAINTEXT", "UNSIGNED": "SASL_PLAINTEXT"}
UNSECURED = f"{OAUTH}.internals.unsecured.OAuthBearerUnsecured"


def certificates(folder):
    """An authority; a key store for the broker, made by OpenSSL; a trust store, made by keytool; keys for two clients."""
    authority = Authority(folder, "ca")
    for name in ["broker", "alice", "bob"]:
        authority.sign(name, name)
    openssl("pkcs12", "-export", "-in", "broker.pem", "-inkey", "broker.key", "-certfile", "ca.pem", "-name", "broker",
            "-passout", "pass:store-secret", "-out", "broker.p12", cwd=folder)
    call("keytool", "-importcert", "-noprompt", "-alias", "ca", "-file", "ca.pem", "-keystore", "trust.jks", "-storetype", "JKS",
         "-storepass", "trust-secret", cwd=folder)


def settings(folder):
    return f"""\
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
{passwords_at("sasl_plaintext")}{passwords_at("sasl_ssl")}\
listener.name.signed.sasl.enabled.mechanisms=OAUTHBEARER
{tokens_at("signed", folder)}\
listener.name.unsigned.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.unsigned.oauthbearer.sasl.jaas.config={OAUTH_LOGIN} required;
listener.name.unsigned.oauthbearer.sasl.server.callback.handler.class={UNSECURED}ValidatorCallbackHandler
ssl.keystore.type=PKCS12
ssl.keystore.location={folder}/broker.p12
ssl.keystore.password=store-secret
ssl.key.password=store-secret
ssl.truststore.type=JKS
ssl.truststore.location={folder}/trust.jks
ssl.truststore.password=trust-secret
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^CN=(alice),O=Example$/$1/,DEFAULT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:ANONYMOUS
delegation.token.secret.key=key-of-the-nodes
"""


def ordered(listed):
    return ", ".join(sorted(listed.split(", ")))


class Script:
    """The same steps against one broker; `told` is what each of them ended with."""

    def __init__(self, folder, ports, identities):
        self.folder, self.ports, self.identities, self.told = folder, ports, identities, {}

    def step(self, name, work):
        try:
            done = work()
            self.told[name] = "ok" if done is None else done
        except confluent_kafka.KafkaException as error:
            self.told[name] = error.args[0].name()
        except Exception as error:
            if os.environ.get("SHOW"):
                print(name, repr(error))
            self.told[name] = type(error).__name__

    # ---- Apache Kafka's tools (Java)

    def java(self, name, main, *words, user="admin", password="admin-secret", token=False):
        more = ' tokenauth="true"' if token else ""
        login = f'{SCRAM_LOGIN} required username="{user}" password="{password}"{more};'
        settings = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": login,
                    "ssl.truststore.location": f"{self.folder}/trust.jks", "ssl.truststore.password": "trust-secret"}
        return self.java_with(name, "SASL_SSL", settings, main, *words)

    def java_by_oauth(self, name, listener, options, **settings):
        """Asks for something that only the user `admin` may see."""
        all = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": f"{OAUTH_LOGIN} required {options};",
               **{key.replace("_", "."): value for key, value in settings.items()}}
        self.java_with(name, listener, all, "org.apache.kafka.tools.AclCommand", "--list")
        # What the rules are has been compared before.
        self.told[f"java: {name}"] = self.told[f"java: {name}"][0]

    def java_with(self, name, listener, settings, main, *words):
        config = Path(self.folder, "client.properties")
        limits = {"request.timeout.ms": TIMEOUT_SECONDS * 1000, "default.api.timeout.ms": TIMEOUT_SECONDS * 1000}
        config.write_text("".join(f"{key}={value}\n" for key, value in {**settings, **limits}.items()))
        server = f"127.0.0.1:{self.ports[listener]}"
        allowed = settings.get("sasl.oauthbearer.token.endpoint.url", "")
        command = [*client_java(f"-D{ALLOWED}={allowed}"), main, "--bootstrap-server", server, "--command-config", str(config), *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)
        known = ["UnsupportedByAuthentication", "DelegationTokenNotFound", "DelegationTokenOwnerMismatch", "Unsupported", "ClusterAuthorizationException", "TopicAuthorizationException", "SaslAuthenticationException"]
        seen = next((one for one in known if one in done.stdout + done.stderr), f"exit code {done.returncode}")
        if os.environ.get("SHOW"):
            print(done.stdout[-1500:], done.stderr[-1500:])
        lines = [line.strip() for line in done.stdout.splitlines() if "(principal=" in line or "SCRAM" in line]
        # Java prints a hash map's order: of the lines, and of a user's mechanisms in one.
        self.told[f"java: {name}"] = (seen, sorted(" are ".join(ordered(part) for part in line.split(" are ")) for line in lines))
        return done.stdout

    # ---- librdkafka

    def librdkafka(self, protocol, listener=None, **settings):
        config = {"bootstrap.servers": f"127.0.0.1:{self.ports[listener or protocol]}", "security.protocol": protocol,
                  "ssl.ca.location": f"{self.folder}/ca.pem", "socket.timeout.ms": TIMEOUT_SECONDS * 1000, "log_level": 0}
        return {**config, **{key.replace("_", "."): value for key, value in settings.items()}}

    def rd_produce(self, topic, config):
        failed = []
        producer = confluent_kafka.Producer({**config, "message.timeout.ms": TIMEOUT_SECONDS * 1000}, error_cb=failed.append)
        done = []
        producer.produce(topic, b"value", callback=lambda error, message: done.append(error))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not done and time.monotonic() < deadline:
            producer.poll(0.1)
            refused = [error for error in failed if error.name() in ("_AUTHENTICATION", "_SSL")]
            if refused:
                producer.purge()
                return refused[0].name()
        if not done:
            raise TimeoutError(f"no delivery report for {topic}; errors: {failed}")
        return done[0].name() if done[0] else None

    def rd_by_oauth(self, listener, token):
        """With a token of the program's own, as librdkafka wants it: with its end."""
        config = self.librdkafka("SASL_PLAINTEXT", listener, sasl_mechanism="OAUTHBEARER")
        return {**config, "oauth_cb": lambda _: (token, time.time() + 3600, "", {"traceId": "1"})}

    def rd_create(self, names):
        login = {"sasl_mechanism": "PLAIN", "sasl_username": "admin", "sasl_password": "admin-secret"}
        admin = AdminClient(self.librdkafka("SASL_SSL", **login))
        for done in admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
            done.result(TIMEOUT_SECONDS)

    # ---- kafka-python

    def kafka_python(self, protocol, **settings):
        return {"bootstrap_servers": f"127.0.0.1:{self.ports[protocol]}", "security_protocol": protocol,
                "ssl_cafile": f"{self.folder}/ca.pem", **settings}

    def py_produce(self, topic, config):
        producer = KafkaProducer(**config, acks="all", max_block_ms=TIMEOUT_SECONDS * 1000, retries=0)
        try:
            producer.send(topic, b"value").get(TIMEOUT_SECONDS)
        finally:
            producer.close(1)

    def py_consume(self, topic, group, config):
        consumer = KafkaConsumer(topic, **config, group_id=group, auto_offset_reset="earliest", consumer_timeout_ms=TIMEOUT_SECONDS * 1000)
        try:
            return f"{next(consumer).value}"
        finally:
            consumer.close()


def play(script):
    acls, configs = "org.apache.kafka.tools.AclCommand", "org.apache.kafka.tools.ConfigCommand"
    script.step("librdkafka creates topics", lambda: script.rd_create(["orders", "orders-secret", "other"]))
    for mechanism, user in [("SCRAM-SHA-256", "alice"), ("SCRAM-SHA-512", "alice")]:
        script.java(f"{mechanism} for {user}", configs, "--alter", "--entity-type", "users", "--entity-name", user,
                    "--add-config", f"{mechanism}=[password={user}-secret]")
    script.java("describe users", configs, "--describe", "--entity-type", "users")
    script.java("allow", acls, "--add", "--allow-principal", "User:alice", "--operation", "Read", "--operation", "Write", "--topic",
                "orders", "--resource-pattern-type", "prefixed")
    script.java("allow a group", acls, "--add", "--allow-principal", "User:alice", "--operation", "Read", "--group", "readers")
    script.java("deny", acls, "--add", "--deny-principal", "User:*", "--operation", "Write", "--topic", "orders-secret")
    script.java("list", acls, "--list")
    script.java("list for a topic", acls, "--list", "--topic", "orders-secret", "--resource-pattern-type", "match")
    script.java("a wrong password", acls, "--list", user="admin", password="x")
    script.java("a user that is not there", acls, "--list", user="nobody", password="x")
    script.java("who may not", acls, "--list", user="alice", password="alice-secret")

    keys = {"ssl_certificate_location": f"{script.folder}/alice.pem", "ssl_key_location": f"{script.folder}/alice.key"}
    others = {"ssl_certificate_location": f"{script.folder}/bob.pem", "ssl_key_location": f"{script.folder}/bob.key"}
    login = {"sasl_username": "alice", "sasl_password": "alice-secret"}
    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"]:
        for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]:
            right = script.librdkafka(protocol, sasl_mechanism=mechanism, **login)
            wrong = script.librdkafka(protocol, sasl_mechanism=mechanism, sasl_username="alice", sasl_password="x")
            script.step(f"librdkafka {protocol} {mechanism}", lambda: script.rd_produce("orders", right))
            script.step(f"librdkafka {protocol} {mechanism}, wrong password", lambda: script.rd_produce("orders", wrong))
    one = script.librdkafka("SSL", **keys)
    script.step("librdkafka SSL", lambda: script.rd_produce("orders", one))
    script.step("librdkafka SSL, denied", lambda: script.rd_produce("orders-secret", one))
    script.step("librdkafka SSL, not allowed", lambda: script.rd_produce("other", one))
    script.step("librdkafka SSL, another certificate", lambda: script.rd_produce("orders", script.librdkafka("SSL", **others)))
    script.step("librdkafka topics seen", lambda: sorted(AdminClient(one).list_topics(timeout=TIMEOUT_SECONDS).topics))

    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"]:
        for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]:
            config = script.kafka_python(protocol, sasl_mechanism=mechanism, sasl_plain_username="alice", sasl_plain_password="alice-secret")
            script.step(f"kafka-python {protocol} {mechanism}", lambda: script.py_produce("orders", config))
    config = script.kafka_python("SSL", ssl_certfile=f"{script.folder}/alice.pem", ssl_keyfile=f"{script.folder}/alice.key")
    script.step("kafka-python SSL", lambda: script.py_produce("orders", config))
    script.step("kafka-python SSL, not allowed", lambda: script.py_produce("other", config))
    script.step("kafka-python SSL, reads", lambda: script.py_consume("orders", "readers", config))
    script.step("kafka-python SSL, a group that is not allowed", lambda: script.py_consume("orders", "strangers", config))

    play_oauth(script)

    script.java("remove", acls, "--remove", "--force", "--topic", "orders", "--resource-pattern-type", "prefixed")
    script.step("librdkafka SSL, no longer allowed", lambda: script.rd_produce("orders", one))


def play_oauth(script):
    identities = script.identities
    module, handler = 'clientId="admin" clientSecret="admin-secret"', {"sasl_login_callback_handler_class": f"{OAUTH}.OAuthBearerLoginCallbackHandler"}
    url = {"sasl_oauthbearer_token_endpoint_url": identities.url}
    script.java_by_oauth("a signed token", "SIGNED", module, **handler, **url)
    script.java_by_oauth("a signed token with extensions", "SIGNED", module + ' extension_traceId="1"', **handler, **url)
    script.java_by_oauth("a signed token of who may not", "SIGNED", module.replace("admin", "alice"), **handler, **url)
    script.java_by_oauth("a signed token for others", "SIGNED", module.replace("admin", "elsewhere"), **handler, **url)
    unsigned = {"sasl_login_callback_handler_class": f"{UNSECURED}LoginCallbackHandler"}
    script.java_by_oauth("an unsigned token", "UNSIGNED", 'unsecuredLoginStringClaim_sub="admin"', **unsigned)
    script.java_by_oauth("an unsigned token where signed ones are asked for", "SIGNED", 'unsecuredLoginStringClaim_sub="admin"', **unsigned)
    unsecured = {"sasl_mechanism": "OAUTHBEARER", "enable_sasl_oauthbearer_unsecure_jwt": "true", "sasl_oauthbearer_config": "principal=alice"}
    script.step("librdkafka, an unsigned token", lambda: script.rd_produce("orders", script.librdkafka("SASL_PLAINTEXT", "UNSIGNED", **unsecured)))
    asks = {"sasl_mechanism": "OAUTHBEARER", "sasl_oauthbearer_method": "oidc", "sasl_oauthbearer_token_endpoint_url": identities.url,
            "sasl_oauthbearer_client_id": "alice", "sasl_oauthbearer_client_secret": "alice-secret"}
    script.step("librdkafka, a token it has asked for", lambda: script.rd_produce("orders", script.librdkafka("SASL_PLAINTEXT", "SIGNED", **asks)))
    now = int(time.time())
    tokens = {
        "a signed token": identities.token("alice"),
        "ES256": identities.token("alice", key="ec"),
        "expired": identities.token("alice", iat=now - 200, exp=now - 100),
        "not valid yet": identities.token("alice", nbf=now + 1000),
        "another issuer": identities.token("alice", iss="https://elsewhere.test"),
        "another audience": identities.token("alice", aud="elsewhere"),
        "no audience": identities.token("alice", aud=None),
        "several audiences": identities.token("alice", aud=["elsewhere", provider.AUDIENCE]),
        "no subject": identities.token("alice", sub=None),
        "no end": identities.token("alice", exp=None),
        "no beginning": identities.token("alice", iat=None),
        "a scope": identities.token("alice", scope="read write"),
        "another's key": identities.token("alice", key="stranger"),
        "the public key as a secret": identities.confused("alice"),
        "an unsigned token": identities.unsigned("alice"),
        "a claim twice": identities.twice("alice", "admin"),
        "a key without a name": identities.token("alice", header={"kid": None}, key="ec"),
    }
    for name, token in tokens.items():
        script.step(f"librdkafka OAUTHBEARER, {name}", lambda: script.rd_produce("orders", script.rd_by_oauth("SIGNED", token)))
    python = {"bootstrap_servers": f"127.0.0.1:{script.ports['SIGNED']}", "security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER"}
    config = {**python, "sasl_oauth_token_provider": Given(tokens["a signed token"])}
    script.step("kafka-python OAUTHBEARER", lambda: script.py_produce("orders", config))


def play_tokens(script):
    acls, tokens = "org.apache.kafka.tools.AclCommand", "org.apache.kafka.tools.DelegationTokenCommand"
    alice, bob = {"user": "alice", "password": "alice-secret"}, {"user": "admin", "password": "admin-secret"}
    made = script.java("a token", tokens, "--create", "--max-life-time-period", "-1", **alice)
    token_id, secret = re.search(r"^(\S{22}) +(\S{88}) +User:alice +User:alice", made, re.M).groups()
    by_token = {"user": token_id, "password": secret, "token": True}
    script.java("a login by token, who may not", acls, "--list", **by_token)
    script.java("a wrong token", acls, "--list", **{**by_token, "password": "x"})
    script.java("a token for a password", acls, "--list", **{**by_token, "token": False})
    script.java("a token makes no token", tokens, "--create", "--max-life-time-period", "-1", **by_token)
    script.java("another renews", tokens, "--renew", "--renew-time-period", "-1", "--hmac", secret, **bob)
    script.java("the owner renews", tokens, "--renew", "--renew-time-period", "-1", "--hmac", secret, **alice)
    script.java("the owner ends it", tokens, "--expire", "--expiry-time-period", "-1", "--hmac", secret, **alice)
    script.java("the owner renews what has ended", tokens, "--renew", "--renew-time-period", "-1", "--hmac", secret, **alice)


# What would make the comparison worthless if it did not hold: clients are let in.
MUST = {
    "java: a login by token, who may not": ("ClusterAuthorizationException", []),
    "librdkafka SASL_PLAINTEXT SCRAM-SHA-256": "ok",
    "librdkafka SASL_SSL SCRAM-SHA-512": "ok",
    "librdkafka SSL": "ok",
    "librdkafka SSL, denied": "TOPIC_AUTHORIZATION_FAILED",
    "kafka-python SASL_PLAINTEXT PLAIN": "ok",
    "kafka-python SASL_SSL SCRAM-SHA-256": "ok",
    "kafka-python SSL, reads": "b'value'",
    "java: a signed token": "exit code 0",
    "java: an unsigned token": "exit code 0",
    "librdkafka, a token it has asked for": "ok",
    "librdkafka OAUTHBEARER, a signed token": "ok",
    "librdkafka OAUTHBEARER, expired": "_AUTHENTICATION",
    "kafka-python OAUTHBEARER": "ok",
}
