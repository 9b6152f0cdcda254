"""Runs Apache's Connect worker as the chart and the compose file start it, beside a secured cluster.

The jars and Debezium's plug-in are those that `interop/run --fetch-connect` downloads from Maven Central.
"""

import hashlib
import re
import shutil
import tarfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.environment import CACHE, IS_LONG
from harness.expectations import CheckError, expect
from harness.java import QUICK_JVM
from processes import HOSTS, servers
from programs import CHART, ROOT, error_of, run, vltava, wait_until
from rendering import Manifest, from_yaml, of_kind, password_in, render
from workers import PORTS, responds, start

APACHE = CACHE / "connect-4.3.1"
PORT = PORTS["connect"]
USER = "apache-connect"
# The certificate must cover the names below this one.
POD_DOMAIN = "kafka-vltava-apache-connect.shop.svc.cluster.local"
# The plug-in's transform renames the topic.
SOURCE = ["connector.class=FileStreamSource", "file=in.txt", "topic=lines", "transforms=route",
          "transforms.route.type=io.debezium.transforms.ByLogicalTableRouter", "transforms.route.topic.regex=.*",
          "transforms.route.topic.replacement=routed", "transforms.route.key.enforce.uniqueness=false"]
SINK = ["connector.class=FileStreamSink", "file=out.txt", "topics=routed"]


def install(work: Path) -> str:
    """Lays out the start script of Apache's image and an archive of the plug-in. Returns the values that name it."""
    script = work / "opt/kafka/bin/connect-distributed.sh"
    script.parent.mkdir(parents=True)
    (work / "hosts").write_text("".join(f"{host} {host.replace('.', '-')}.{POD_DOMAIN}\n" for host in HOSTS))
    options = " ".join([*QUICK_JVM, f"-Djdk.net.hosts.file={work}/hosts"])
    java = f"java {options} $KAFKA_LOG4J_OPTS ${{KAFKA_OPTS:-}} -cp '{APACHE}/libs/*'"
    script.write_text(f'#!/bin/sh\nexec {java} org.apache.kafka.connect.cli.ConnectDistributed "$@"\n')
    script.chmod(0o755)
    archive = work / "debezium.tar.gz"
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        tar.add(APACHE / "plugins/debezium-connector-postgres", "debezium")
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    fields = {"name": "debezium", "url": archive.as_uri(), "sha256": digest}
    return ",".join(f"apacheConnect.plugins[0].{key}={value}" for key, value in fields.items())


def connect(url: str, user: str) -> list[str]:
    """The flags of `vltava connect` for a user whose Secret has the same name."""
    Path(f"{user}.password").write_text(password_in(user))
    ca_file = ["--ca-file=certs/ca.pem"] if url.startswith("https") else []
    return [f"--url={url}", f"--user={user}", f"--password-file={user}.password", *ca_file]


def copied(lines: str) -> None:
    Path("in.txt").write_text(lines)
    wait_until("the sink has all lines", lambda: Path("out.txt").exists() and Path("out.txt").read_text() == lines)


def check_chart(work: Path, files: dict[str, str], pod: Manifest) -> None:
    """In a long run, a second pod must forward the changes to the leader, by the name of its pod."""
    flags = connect(f"https://{HOSTS[0]}:{PORT}", "bob")
    with ExitStack() as stack:
        for address in [HOSTS[1], HOSTS[0]] if IS_LONG else HOSTS[:1]:
            start(stack, work, files, pod, address)
            is_ready = partial(responds, 200, address, PORT, "/health", login=f"bob:{password_in('bob')}")
            wait_until("Apache's worker is ready", is_ready)
        expect(responds(401, HOSTS[0], PORT, "/connectors"), "the REST API needs no login")
        expect(responds(401, HOSTS[0], PORT, "/connectors", login="alice:secret"), "every user may call it")
        expect("PostgresConnector" in run(vltava(), "connect", "plugins", *flags), "the plug-in is missing")
        for name, keys in {"source": SOURCE, "sink": SINK}.items():
            run(vltava(), "connect", "create", f"--set=name={name}", *(f"--set={key}" for key in keys), *flags)
        copied("a\nb\n")


def compose_pod(work: Path) -> Manifest:
    """The worker's service in the compose file as a pod, with the variables for a secured cluster."""
    [compose] = from_yaml(work, ROOT / "deploy/compose-apache-connect.yaml")
    service = compose["services"]["apache-connect"]
    given = {"BOOTSTRAP_SERVERS": servers(9192), "SECURITY_PROTOCOL": "SASL_SSL", "USER": USER,
             "PASSWORD": password_in(USER)}
    variables = {
        name: re.sub(r"\$\{CONNECT_(\w+):-(.*?)\}", lambda it: given.get(it[1], it[2]), value)
        for name, value in service["environment"].items()
    }
    variables["POD_IP"] = HOSTS[0]
    # A directory of the host takes the place of the download.
    properties = variables["PROPERTIES"].replace("=/plugins", f"={APACHE}/plugins")
    variables["PROPERTIES"] = f"{properties}plugin.discovery=service_load"
    mounts = [{"mountPath": it.split(":")[-2].removesuffix("/ca.crt")} for it in service["volumes"]]
    env = [{"name": name, "value": value} for name, value in variables.items()]
    return {"initContainers": [], "containers": [{"command": service["command"], "env": env, "volumeMounts": mounts}]}


def check_compose(work: Path, files: dict[str, str]) -> None:
    """It has the group and the topics of the chart's worker, so it finds that one's connectors."""
    url = f"http://{HOSTS[0]}:{PORT}"
    with ExitStack() as stack:
        start(stack, work, files, compose_pod(work), HOSTS[0])
        wait_until("the connectors are listed", lambda: "source" in run(vltava(), "connect", "ls", *connect(url, USER)))
        expect("requires authentication" in error_of(vltava(), "connect", "ls", f"--url={url}"), "no login is needed")


def check(work: Path, values: str, admin: list[str]) -> None:
    if not all(map(shutil.which, ("java", "keytool", "mvn", "openssl", "curl"))):
        print("skipped: Apache's worker, which needs Java, Maven, openssl and curl")
        return
    run(ROOT / "interop/run", "--fetch-connect")
    secrets = f"apacheConnect.tlsSecretName=https,apacheConnect.passwordSecretName={USER},connect.enabled=false"
    users = "auth.users[0].name=bob,auth.users[0].secretName=bob,apacheConnect.restUsers={bob}"
    settings = f"--set={values},{secrets},{users},{install(work)}"
    manifests = render(work, "-f", f"{CHART}/ci/apache-values.yaml", settings)
    files = of_kind(manifests, "ConfigMap")[0]["data"]
    [deployment] = of_kind(manifests, "Deployment")
    run(vltava(), "topics", "create", "routed", "--if-not-exists", *admin)
    run(vltava(), "acls", "add", f"--principal=User:{USER}", "--operation=read,write", "--topic=routed", *admin)
    try:
        check_chart(work, files, deployment["spec"]["template"]["spec"])
        check_compose(work, files)
    except CheckError:
        print(*(log.read_text()[-6000:] for log in work.glob("workers.log")))
        raise
