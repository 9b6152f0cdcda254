"""Vltava's client posts the same token requests as Java's, with Kafka's classes and with Strimzi's."""

import json
import time
import uuid
from contextlib import closing

import pytest

from harness.node import Node, combined_settings, voters
from harness.pages import Shell
from harness.server import write_properties
from oauth.nodes import LOGIN, SASL, jaas, listeners, validator, validator_jaas, vltava
from oauth.originals import run_java
from oauth.provider import verified
from security.authority import openssl
from security.node import OAUTH, OAUTH_LOGIN

ASSERTION = "sasl.oauthbearer.assertion"
ENDPOINT = "sasl.oauthbearer.token.endpoint.url"
JWT_BEARER = {"sasl.oauthbearer.jwt.retriever.class": f"{OAUTH}.JwtBearerJwtRetriever"}


@pytest.fixture(scope="module")
def address(module_folder, provider):
    node = Node("logins", module_folder)
    settings, addresses = listeners(node, {"CLIENT": validator_jaas(provider)})
    node.configure(combined_settings([node]), settings)
    node.format()
    with node:
        yield addresses["CLIENT"]


@pytest.fixture(scope="module")
def files(module_folder, provider):
    folder = module_folder / "client"
    folder.mkdir()
    for name, option in [("RSA", "rsa_keygen_bits:2048"), ("EC", "ec_paramgen_curve:P-256")]:
        openssl("genpkey", "-algorithm", name, "-pkeyopt", option, "-out", folder / name)
        openssl("pkey", "-in", folder / name, "-pubout", "-out", folder / f"{name}.pub")
    openssl("pkcs8", "-topk8", "-v1", "PBE-SHA1-3DES", "-in", folder / "RSA", "-passout", "pass:phrase",
            "-out", folder / "encrypted")
    (folder / "bare").write_text("".join((folder / "RSA").read_text().splitlines()[1:-1]))
    template = {"header": {"kid": "k", "typ": "x"}, "payload": {"sub": "template", "exp": 1, "more": [1, {"a": True}]}}
    (folder / "template").write_text(json.dumps(template))
    (folder / "jwt").write_text(provider.access_token("given"))
    (folder / "refresh").write_text("a+refresh/token")
    return folder


def kafka_logins(files):
    signed = {f"{ASSERTION}.private.key.file": files / "RSA", f"{ASSERTION}.claim.iss": "issuer",
              f"{ASSERTION}.claim.sub": "a b", f"{ASSERTION}.claim.aud": "https://a/?b"}
    return {
        "client-assertion": signed | {"sasl.oauthbearer.client.credentials.client.id": "a&b",
                                      "sasl.oauthbearer.scope": "x y"},
        "jwt-bearer": signed | JWT_BEARER | {"sasl.oauthbearer.scope": "x y"},
        "es256": signed | {f"{ASSERTION}.algorithm": "ES256", f"{ASSERTION}.private.key.file": files / "EC",
                           f"{ASSERTION}.claim.jti.include": "true", f"{ASSERTION}.claim.exp.seconds": 77,
                           f"{ASSERTION}.claim.nbf.seconds": 7},
        "template": signed | {f"{ASSERTION}.template.file": files / "template"},
        "passphrase": signed | {f"{ASSERTION}.private.key.file": files / "encrypted",
                                f"{ASSERTION}.private.key.passphrase": "phrase"},
        "key-without-label": signed | {f"{ASSERTION}.private.key.file": files / "bare"},
        "assertion-before-secret": signed | {"sasl.jaas.config": f"{OAUTH_LOGIN} required clientId=i clientSecret=s;"},
        "file": {f"{ASSERTION}.file": files / "jwt"},
        "file-jwt-bearer": signed | JWT_BEARER | {f"{ASSERTION}.file": files / "jwt"},
    }


def strimzi_logins(files):
    return {
        "secret": {"client.secret": "s:/+ t", "scope": "x y", "audience": "kafka", "sasl.extension.trace": "1"},
        "grant-type": {"client.secret": "s", "client.credentials.grant.type": "other", "client.assertion": "unused"},
        "assertion": {"client.assertion.location": files / "jwt"},
        "assertion-type": {"client.assertion": "saml", "client.assertion.type": "urn:saml", "scope": "x"},
        "refresh": {"refresh.token.location": files / "refresh", "refresh.token": "unused"},
        "refresh-with-secret": {"refresh.token": "r", "client.secret": "s", "password.grant.username": "u",
                                "password.grant.password": "p"},
        "password": {"password.grant.username": "u@x", "password.grant.password": "p&q"},
        "access-token": {"access.token.location": files / "jwt", "client.secret": "unused"},
    }


def comparable(request, files):
    """The request, with an assertion that was signed just now replaced by its content. Its times become relative."""
    form = dict(request.form)
    for name in {"assertion", "client_assertion"} & set(form):
        if form[name] not in ("saml", (files / "jwt").read_text()):
            header, payload = verified(form[name], files / ("EC.pub" if "es256" in request.path else "RSA.pub"))
            issued = payload["iat"]
            assert abs(issued - time.time()) < 3600
            payload |= {claim: payload[claim] - issued for claim in ("iat", "exp", "nbf")}
            if "jti" in payload:
                payload["jti"] = uuid.UUID(payload["jti"]).version
            form[name] = (header, payload)
    return request.authorization, form


def test_requests_equal_those_of_java(address, provider, files, checks):
    common = SASL | {"bootstrap.servers": address, "sasl.jaas.config": f"{OAUTH_LOGIN} required;"}
    logins = {}
    for name, keys in kafka_logins(files).items():
        handler = {"sasl.login.callback.handler.class": f"{OAUTH}.OAuthBearerLoginCallbackHandler"}
        logins[f"kafka-{name}"] = common | handler | keys | {ENDPOINT: f"{provider.origin}/kafka-{name}"}
    for name, options in strimzi_logins(files).items():
        module = jaas({"token.endpoint.uri": f"{provider.origin}/strimzi-{name}", "client.id": "a b", **options})
        logins[f"strimzi-{name}"] = common | {"sasl.login.callback.handler.class": LOGIN, "sasl.jaas.config": module}
    paths = {name: write_properties(files / f"{name}.properties", keys) for name, keys in logins.items()}
    urls = ",".join(f"{provider.origin}/{name}" for name in logins)
    run_java([("login", str(path)) for path in paths.values()],
             f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={urls}",
             f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.files={','.join(map(str, files.iterdir()))}")
    for name, path in paths.items():
        done = vltava("topics", "list", "--command-config", path)
        assert done.returncode == 0, f"{name}: {done.stdout}"
        requests = [comparable(request, files) for request in provider.requests if request.path == f"/{name}"]
        is_same = len(requests) == (0 if name == "strimzi-access-token" else 2) and requests[:1] == requests[1:]
        checks.verify(name, is_same, str(requests))


def test_errors_name_the_cause_and_no_secret(address, provider, files):
    signed = {ENDPOINT: provider.url, f"{ASSERTION}.claim.iss": "i", f"{ASSERTION}.private.key.file": files / "RSA"}
    strimzi = {"token.endpoint.uri": provider.url, "client.id": "i", "refresh.token.location": files / "RSA"}
    (files / "large").write_text("a" * 70_000)
    count = len(provider.requests)
    for keys, cause in [
        (signed | {f"{ASSERTION}.algorithm": "ES256"}, "does not match the key"),
        (signed | {f"{ASSERTION}.private.key.file": files / "missing"}, "private.key.file"),
        (signed | {f"{ASSERTION}.private.key.file": files / "encrypted",
                   f"{ASSERTION}.private.key.passphrase": "guess"}, "password"),
        (signed | {f"{ASSERTION}.template.file": files / "RSA"}, "must be a JSON object"),
        (signed | {f"{ASSERTION}.file": files / "RSA"}, "must contain one JWT"),
        (signed | {f"{ASSERTION}.file": files / "large"}, "65536"),
        ({"sasl.login.callback.handler.class": LOGIN, "sasl.jaas.config": jaas(strimzi)}, "must contain one token"),
        (signed | {ENDPOINT: f"{provider.origin}/denied"}, "check the assertion's key and claims"),
    ]:
        file = write_properties(files / "error.properties", SASL | keys)
        done = vltava("topics", "list", "--bootstrap-server", address, "--command-config", file)
        assert done.returncode != 0
        assert cause in done.stdout
        assert not any(secret in done.stdout for secret in ("guess", "PRIVATE KEY", "eyJ")), done.stdout
    assert {request.path for request in provider.requests[count:]} == {"/denied"}


def test_broker_reaches_its_controller_with_an_assertion(folder, provider, files):
    controller = Node("assertion-controller", folder, 0, roles="controller")
    broker = Node("assertion-broker", folder, 1, roles="broker")
    for node in (controller, broker):
        node.configure(voters([controller]), validator("CONTROLLER", validator_jaas(provider)), JWT_BEARER, {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "sasl.mechanism.controller.protocol": "OAUTHBEARER", ENDPOINT: f"{provider.origin}/node",
            f"{ASSERTION}.private.key.file": files / "RSA", f"{ASSERTION}.claim.jti.include": "true"})
        node.format()
    with closing(controller.spawn()), broker:
        done = vltava("topics", "create", "t", "--bootstrap-server", broker.address)
        assert done.returncode == 0, done.stdout
    request = next(request for request in provider.requests if request.path == "/node")
    assert "jti" in verified(request.form["assertion"], files / "RSA.pub")[1]


def test_page(address, provider, folder):
    def adapt(text):
        text = text.replace("https://id.example.com", provider.origin).replace("node-1.example:9092", address)
        return text.replace("SASL_SSL", "SASL_PLAINTEXT")

    with closing(Shell(folder, {}, adapt)) as shell:
        shell.follow("how-to/oauth-assertions.md")
    assert verified(provider.requests[-1].form["client_assertion"], folder / "orders.pub")[1]["sub"] == "orders"
