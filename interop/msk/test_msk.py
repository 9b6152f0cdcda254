"""IAM authentication in both forms. AWS itself is not tested: MSK and its sources of credentials are mocks."""

import json
import os
import random
import string
import subprocess
import time
from contextlib import closing, contextmanager
from datetime import datetime
from urllib.error import HTTPError
from urllib.parse import parse_qsl
from urllib.request import Request, urlopen

import pytest

from harness import protocol
from harness.environment import CACHE, INTEROP, IS_LONG, VLTAVA
from harness.java import client_java
from harness.node import SingleNode
from harness.pages import Shell
from harness.server import Server, write_properties
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from kerberos.nodes import vltava
from msk.aws import CONTAINER_TOKEN, ROLE, WEB_IDENTITY, Aws
from msk.broker import Msk, client_settings, fields_of

FORMS = ["AWS_MSK_IAM", "OAUTHBEARER"]
REGIONS = ["us-east-1", "eu-central-2", "ap-southeast-3", "us-gov-west-1", "cn-north-1"]
ALLOWED = "vltava.mirror.allowed.locations"
# The lifetime of credentials that expire during a test.
BRIEF_LIFETIME_SECONDS = outlasting(2000) // 1000
WITH_ROLE = f'awsRoleArn="{ROLE}"'
NO_KEYS = {"AWS_ACCESS_KEY_ID": ""}
# AWS's library decodes its own token twice, and fails on these two.
TOKEN_ALPHABET = string.ascii_letters + string.digits + string.punctuation.replace("%", "").replace("&", "")
SERVERLESS = "boot-abc123.c1.kafka-serverless.eu-central-1.amazonaws.com:9098"


@pytest.fixture
def aws(folder, monkeypatch):
    for name in [it for it in os.environ if it.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with Aws() as mock:
        for name, value in mock.environment().items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("HOME", str(folder))
        yield mock


@pytest.fixture
def msk(aws, folder):
    with Msk(aws) as mock, SingleNode(folder, {"advertised.listeners": f"PLAINTEXT://{mock.address}"}, "msk") as node:
        mock.node_port = node.port
        yield mock


@pytest.fixture
def command(msk, folder):
    def run(form=FORMS[0], options="", *words, server=msk.address, **more):
        file = write_properties(folder / "client.properties", client_settings(form, options))
        return vltava(*(words or ["topics", "list"]), "-b", server, "--command-config", file, **more)

    return run


@contextmanager
def aws_library():
    """Yields a function that returns the output of `Signer.java` for one line."""
    command = [*client_java(classes=[CACHE / "msk/*"]), INTEROP / "msk/Signer.java"]
    # The library would prefer the keys and the region of the environment to those of a line.
    unset = {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"}
    env = {name: value for name, value in os.environ.items() if name not in unset}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8", env=env) as java:
        def sign(*fields):
            print(*fields, sep="\t", file=java.stdin, flush=True)
            return java.stdout.readline().strip()

        # A client would not wait for its response while the JVM starts.
        for form in FORMS:
            sign(form, "id", "secret", "", REGIONS[0], "localhost")
        yield sign


def test_signatures_equal_those_of_aws(aws, msk, command):
    chance = random.Random(1)

    def text(alphabet, longest):
        return "".join(chance.choices(alphabet, k=chance.randint(1, longest)))

    def compare(form, keys, host):
        """False if the two have signed in different seconds."""
        pair = []
        msk.intercept = lambda ours: pair.extend([ours, fields_of(form, sign(form, *keys, host))]) or "Access denied"
        env = dict(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"], keys,
                       strict=True))
        command(form, server=f"{host}:{msk.port}", env=env, fails=True)
        ours, theirs = (it | {"user-agent": bool(it["user-agent"])} for it in pair[:2])
        if ours["x-amz-date"] != theirs["x-amz-date"] or theirs["x-amz-expires"] == "899":
            return False
        assert ours == theirs
        command(form, f'{WITH_ROLE} awsStsRegion="{keys[3]}" awsRoleExternalId="a b+ř"', env=env, fails=True)
        request = aws.sts_requests[-1]
        signed = datetime.fromisoformat(request.headers["x-amz-date"]).isoformat()
        assert request.headers["authorization"] == sign("STS", *keys, aws.url, signed, request.body)
        assert dict(parse_qsl(request.body))["ExternalId"] == "a b+ř"
        return True

    with aws_library() as sign:
        for number in range(200 if IS_LONG else 16):
            token = text(TOKEN_ALPHABET, 900) if number % 3 else ""
            keys = [text(string.ascii_uppercase + string.digits, 20), text(string.ascii_letters + "+/=ř", 90), token,
                    chance.choice(REGIONS)]
            case = [FORMS[number % 2], keys, chance.choice(["localhost", "127.0.0.1"])]
            wait_for("two signatures of the same second", lambda case=case: compare(*case))


def test_sources_of_credentials(aws, msk, command, folder):
    (folder / "web").write_text(WEB_IDENTITY + "\n")
    (folder / "container").write_text(CONTAINER_TOKEN)
    key = aws.issue("profile")
    (folder / "profiles").write_text(
        f"[other]\nsso_session = x\n[named]\naws_access_key_id = {key['AccessKeyId']} # a comment\n"
        f"aws_secret_access_key={key['SecretAccessKey']}\naws_session_token = {key['Token']}\n")
    profiles = {"AWS_SHARED_CREDENTIALS_FILE": str(folder / "profiles")}
    for form, options, env, identity in [
        (FORMS[0], "", {}, "user"),
        (FORMS[1], WITH_ROLE, {}, "role/aws-msk-iam-auth"),
        (FORMS[0], f"{WITH_ROLE} awsRoleSessionName=own awsRoleAccessKeyId=a awsRoleSecretAccessKey=b", {}, "role/own"),
        (FORMS[1], "awsProfileName=named", profiles, "profile"),
        (FORMS[0], "", NO_KEYS | profiles | {"AWS_PROFILE": "named"}, "profile"),
        (FORMS[1], "", NO_KEYS | {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": str(folder / "web")},
         "role/vltava"),
        (FORMS[0], "", NO_KEYS | {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{aws.url}/container",
                                  "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(folder / "container")}, "container"),
        (FORMS[1], "", NO_KEYS | {"AWS_EC2_METADATA_DISABLED": "false", "AWS_REGION": ""}, "instance"),
    ]:
        msk.accepted.clear()
        command(form, options, env=env)
        assert {key.identity for key in msk.accepted} == {identity}
    assert msk.regions == {"eu-central-1", "sa-east-1"}
    assert "export-credentials" in command(FORMS[0], "awsProfileName=other", env=profiles, fails=True)
    assert "remove awsProfileName" in command(FORMS[0], "awsProfileName=absent", fails=True)
    assert "set AWS_ACCESS_KEY_ID" in command(env=NO_KEYS, fails=True)
    assert "set AWS_REGION" in command(env={"AWS_REGION": ""}, fails=True)


def test_errors_name_the_cause_and_no_secret(msk, command):
    assert "Access denied; check the credentials of" in command(env={"AWS_SECRET_ACCESS_KEY": "wrong"}, fails=True)
    denied = command(FORMS[0], "awsRoleArn=other", env={"AWS_SESSION_TOKEN": "never-shown"}, fails=True)
    assert "AccessDenied" in denied and "never-shown" not in denied
    for response, cause in [(b"", "not AWS_MSK_IAM"), (b"[" * 10_000, "not AWS_MSK_IAM"),
                            (b" " * 16_385, "larger than")]:
        msk.response = response
        assert cause in command(fails=True)


def test_short_session_makes_the_client_renew_and_reconnect(aws, msk, command):
    msk.intercept = lambda fields: "Session too short" if fields["x-amz-credential"].startswith("ASIA1/") else None
    command(FORMS[0], WITH_ROLE)
    assert (set(msk.rejections), len(aws.sts_requests)) == ({"Session too short"}, 2)


def test_mirrors_survive_ten_renewals(aws, msk, command, folder):
    aws.lifetime_seconds = 60 if IS_LONG else BRIEF_LIFETIME_SECONDS
    written = []

    def create(form, options, server=msk.address, **more):
        file = write_properties(folder / "source", client_settings(form, options) | {"bootstrap.servers": server})
        return vltava("mirrors", "create", form.lower().replace("_", "-"), "--topics", form, "--source", file, "-b",
                      target.address, **more)

    def write_and_read():
        written.append(f"record-{len(written)}")
        for form in FORMS:
            command(form, "", "produce", form, stdin=written[-1] + "\n")
        for form in FORMS:
            copied = vltava("consume", form, "--from", "earliest", "--follow", "--count", len(written),
                            "-b", target.address)
            assert copied.split() == written

    def generations(form):
        """How many times in a row the mirror has used credentials that were issued after its earlier ones."""
        count, next_at = 0, 0
        for expires in sorted({key.expires for key in msk.accepted if key.identity == f"role/{form}"}):
            if expires >= next_at:
                count, next_at = count + 1, expires + aws.lifetime_seconds / 2.2
        return count

    with SingleNode(folder, {ALLOWED: msk.address}) as target:
        assert ALLOWED in create(FORMS[0], "", f"127.0.0.1:{msk.port}", fails=True)
        assert ALLOWED in create(FORMS[1], WITH_ROLE, f"127.0.0.1:{msk.port}", fails=True)
        assert not msk.accepted and not msk.rejections and not aws.sts_requests
        for form in FORMS:
            command(form, "", "topics", "create", form)
            create(form, f"{WITH_ROLE} awsRoleSessionName={form}")
            wait_for("the copy", lambda form=form: protocol.partitions(target.port, form))
        for wanted in (3, 7, 11):
            wait_for("renewals", lambda wanted=wanted: min(map(generations, FORMS)) >= wanted,
                     TIMEOUT_SECONDS + 4 * aws.lifetime_seconds)
            write_and_read()
        if IS_LONG:
            assert not msk.rejections
        else:
            # The credentials expire during this outage.
            aws.is_down = True
            time.sleep(aws.lifetime_seconds + 0.5)
            aws.is_down = False
            write_and_read()
        assert set(msk.rejections) <= {"Session too short"}
        log = target.log.read_text()
        # The mirrors still get new keys.
        assert not any(key.secret in log for key in aws.keys.copy().values())


def test_connect_reauthenticates_and_keeps_its_role_from_other_servers(aws, msk, command, folder):
    aws.lifetime_seconds = BRIEF_LIFETIME_SECONDS
    worker = Server("worker", folder)
    login = client_settings(FORMS[0], WITH_ROLE)
    converter = "org.apache.kafka.connect.storage.StringConverter"
    lines = folder / "lines"
    lines.touch()
    source = {"connector.class": "FileStreamSource", "file": str(lines), "topic": "lines"}
    files = [write_properties(folder / "worker.properties", {
        "bootstrap.servers": msk.address, "listeners": f"http://{worker.address}", "key.converter": converter,
        "value.converter": converter, "offset.storage.file.filename": folder / "offsets", **login,
        **{f"producer.{key}": value for key, value in login.items()}, "http.authentication": "none",
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        "config.providers.file.param.allowed.paths": folder,
    }), write_properties(folder / "source.properties", source | {"name": "lines"})]
    (folder / "connect-standalone.sh").symlink_to(VLTAVA)
    worker.command = [str(folder / "connect-standalone.sh"), *map(str, files)]
    command(FORMS[0], "", "topics", "create", "lines")
    written = []

    def write():
        written.append(f"line-{len(written)}")
        with lines.open("a") as file:
            print(written[-1], file=file)
        return msk.reauthentications >= 2

    def problems(config):
        url = f"http://{worker.address}/connector-plugins/{config['connector.class']}/config/validate"
        body = json.dumps(config | {"name": "other"}).encode()
        with urlopen(Request(url, body, {"content-type": "application/json"}, method="PUT")) as response:
            return response.read().decode()

    with worker:
        wait_for("two re-authentications", write)
        copied = command(FORMS[0], "", "consume", "lines", "--from", "earliest", "--follow", "--count", len(written))
        assert copied.split() == written
        other = f"127.0.0.1:{msk.port}"
        mirror = {"connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
                  "source.cluster.alias": "a", "target.cluster.alias": "b", "source.cluster.bootstrap.servers": other,
                  "target.cluster.bootstrap.servers": msk.address,
                  **{f"{side}.cluster.{key}": it for side in ("source", "target") for key, it in login.items()}}
        for config in [source | {"producer.override.bootstrap.servers": other}, mirror]:
            assert f"would send credentials of the worker to {other}" in problems(config)

        # A provider's value changes after the validation.
        servers = write_properties(folder / "servers", {"list": msk.address})
        sink = {"connector.class": "FileStreamSink", "file": str(folder / "copy"), "topics": "lines",
                "admin.override.bootstrap.servers": f"${{file:{servers}:list}}"}
        body = json.dumps({"name": "sink", "config": sink, "initial_state": "STOPPED"}).encode()
        urlopen(Request(f"http://{worker.address}/connectors", body, {"content-type": "application/json"})).close()
        write_properties(servers, {"list": other})
        with pytest.raises(HTTPError) as rejected:
            urlopen(f"http://{worker.address}/connectors/sink/offsets")
        assert "would send credentials of the worker" in rejected.value.read().decode()
    # The mock rejects a token for that address.
    assert "Access denied" not in msk.rejections


def test_page(aws, msk, command, folder):
    def adapt(text):
        return text.replace("SASL_SSL", "SASL_PLAINTEXT").replace(SERVERLESS, msk.address)

    command(FORMS[0], "", "topics", "create", "orders")
    with (SingleNode(folder, {ALLOWED: msk.address}) as target,
          closing(Shell(folder, aws.environment() | {"VLTAVA_BROKERS": target.address}, adapt)) as shell):
        shell.follow("how-to/msk.md")
        wait_for("the copy", lambda: protocol.partitions(target.port, "orders"))
