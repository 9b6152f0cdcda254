"""The chart with its operator: installed in a real API server, with its pods as processes."""

import base64
import json
import re
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import stages
import workers
from api_server import NAMESPACE, ApiServer, kubectl
from harness.expectations import expect
from harness.ports import reserve_ports
from harness.waiting import wait_for
from processes import HOSTS, SHIFT, await_brokers, servers, three_nodes
from programs import CHART, run, vltava
from rendering import Manifest, of_kind, password_in, render

VALUES = ["-f", f"{CHART}/ci/strimzi-values.yaml", r"--set=config.log\.retention\.hours=720"]
OWNER = "operator:shop/shop"
LEASE = "leases/kafka-vltava-operator"
CLUSTER_LABEL = "strimzi.io/cluster"
KINDS = {"kafkatopics": "KafkaTopic", "kafkausers": "KafkaUser", "kafkaconnectors": "KafkaConnector"}
ADMIN = stages.login(servers(9094), "PLAIN", "admin", password_in("admin"))


def admin(*arguments: str) -> Any:
    """The JSON report of a command, after all brokers have the latest metadata."""
    await_brokers()
    return json.loads(run(vltava(), *arguments, "--json", *ADMIN))


def topic_names() -> set[str]:
    return {it["name"] for it in admin("topics", "list")["topics"]}


def overrides(topic: str) -> dict[str, str]:
    [described] = admin("configs", "describe", f"--topic={topic}")["resources"]
    return {it["name"]: it["value"] for it in described["configs"] if it["source"] == "DYNAMIC_TOPIC_CONFIG"}


def replicas(topic: str) -> list[int]:
    """The number of replicas of each partition."""
    return [len(it["replicas"]) for it in admin("topics", "describe", topic)["topics"][0]["partitions"]]


def acls(principal: str) -> set[str]:
    listed = admin("acls", "list", f"--principal={principal}")["acls"]
    return {
        f"{it['permission']} {it['operation']} {it['resource'].upper()} {it['pattern']} {it['name']}" for it in listed
    }


def orphans() -> set[str]:
    return {it["name"] for it in admin("owners", "list", "--orphaned")["objects"]}


def user_names() -> set[str]:
    return {it["name"] for it in admin("users", "list")["users"]}


def scram(user: str, password: str) -> list[str]:
    return stages.login(servers(9092), "SCRAM-SHA-512", user, password)


def conditions(resource: Manifest) -> dict[str, Manifest]:
    """The conditions of the resource's current generation, by `TYPE=STATUS`."""
    status = resource.get("status", {})
    is_current = status.get("observedGeneration") == resource["metadata"]["generation"]
    return {f"{it['type']}={it['status']}": it for it in status.get("conditions", []) if is_current}


def make_ca(name: str) -> None:
    """Writes NAME.key and NAME.crt, in the form of Strimzi's CAs."""
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-days", "365"]
    request += ["-addext", "keyUsage=critical,keyCertSign,cRLSign", "-subj", f"/O=io.strimzi/CN={name} v0"]
    run(*request, "-keyout", f"{name}.key", "-out", f"{name}.crt")


class Installation:
    def __init__(self, stack: ExitStack, work: Path) -> None:
        self.stack, self.work = stack, work
        self.api = ApiServer(stack, work)
        self.metrics_port = 0
        self.operators: list[subprocess.Popen[bytes]] = []
        run(vltava(), "certs", "dev", *(f"--host={host}" for host in HOSTS))
        make_ca("clients-ca")
        stack.enter_context(three_nodes(work, vltava(), *VALUES))
        self.manifests = render(work, *VALUES)

        self.api.wait()
        kubectl("create", "namespace", NAMESPACE)
        run("helm", "install", "kafka", CHART, *VALUES)
        kubectl("wait", "--for=condition=Established", "customresourcedefinitions", "--all")
        self.api.collect_garbage()
        (work / "token").write_text(kubectl("create", "token", "kafka-vltava-operator"))
        self.put_ca("clients-ca")

    def start_pod(self, manifests: list[Manifest], name: str, *arguments: str) -> subprocess.Popen[bytes]:
        [owner] = [it for it in manifests if it["metadata"]["name"] == name and "template" in it.get("spec", {})]
        text = json.dumps(owner["spec"]["template"]["spec"])
        spec = json.loads(re.sub(r"kafka-vltava-connect\.[a-z.]+:8083", f"{HOSTS[0]}:{8083 + SHIFT}", text))
        spec["containers"][0].setdefault("args", []).extend(arguments)
        files, *others = (it["data"] for it in of_kind(manifests, "ConfigMap"))
        files |= {f"../vltava-provision/{file}": text for other in others for file, text in other.items()}
        return workers.start(self.stack, self.work, files, spec, HOSTS[0])

    def start_operator(self, *arguments: str, removal_delay: str = "1s") -> subprocess.Popen[bytes]:
        """It has only the chart's Role, and the ACLs that the chart gives it."""
        flags = [f"--kubernetes-url={self.api.url}", f"--kubernetes-ca-file={self.api.ca_file}"]
        [self.metrics_port] = reserve_ports(1)
        flags += [f"--metrics-listener=127.0.0.1:{self.metrics_port}"]
        flags += [f"--kubernetes-token-file={self.work}/token", f"--removal-delay={removal_delay}", *arguments]
        self.operators.append(self.start_pod(self.manifests, "kafka-vltava-operator", *flags))
        # The user `operator` exists now, so later starts can skip the container that creates it.
        [deployment] = [it for it in of_kind(self.manifests, "Deployment") if "operator" in it["metadata"]["name"]]
        deployment["spec"]["template"]["spec"]["initContainers"] = []
        return self.operators[-1]

    def stop_operators(self) -> None:
        while self.operators:
            process = self.operators.pop()
            if process.poll() is None:
                process.terminate()
                expect(process.wait(60) == 0, "the operator did not stop cleanly")

    def connect_flags(self) -> list[str]:
        flags = [f"--url=https://{HOSTS[0]}:{8083 + SHIFT}", "--ca-file=certs/ca.pem"]
        return [*flags, "--user=operator", "--password-env=PASSWORD"]

    def log(self) -> str:
        return (self.work / "workers.log").read_text()

    def holder(self) -> str | None:
        return (self.api.call("GET", LEASE) or {}).get("spec", {}).get("holderIdentity")  # type: ignore[no-any-return]

    def create(self, path: str, spec: Manifest, **metadata: Any) -> Manifest:
        plural, name = path.split("/")
        labels = {CLUSTER_LABEL: "shop-connect" if plural == "kafkaconnectors" else "shop"}
        metadata = {"name": name, "labels": labels} | metadata
        resource = {"apiVersion": "kafka.strimzi.io/v1", "kind": KINDS[plural], "metadata": metadata, "spec": spec}
        created: Manifest = self.api.call("POST", plural, resource)
        return created

    def change(self, path: str, **patch: Any) -> None:
        self.api.call("PATCH", path, patch)

    def annotate(self, path: str, key: str, value: str | None) -> None:
        self.change(path, metadata={"annotations": {f"strimzi.io/{key}": value}})

    def wait(self, path: str, condition: str = "Ready=True", message: str = "") -> Manifest:
        """Returns the status when it has the condition, whose message must contain the text."""

        def is_met(resource: Manifest) -> bool:
            found = conditions(resource).get(condition)
            return found is not None and message in found.get("message", "")

        what = f"{path} has {condition} {message}"
        status: Manifest = wait_for(what, lambda: self.api.call("GET", path), until=is_met, max_delay=0.05)["status"]
        return status

    def put_secret(self, name: str, data: dict[str, bytes], **metadata: Any) -> None:
        encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
        self.api.call("DELETE", f"secrets/{name}")
        self.api.call("POST", "secrets", {"metadata": {"name": name, **metadata}, "data": encoded})

    def put_ca(self, name: str) -> None:
        self.put_secret(f"shop-{name}", {"ca.key": Path(f"{name}.key").read_bytes()})
        self.put_secret(f"shop-{name}-cert", {"ca.crt": Path(f"{name}.crt").read_bytes()})

    def secret(self, name: str) -> dict[str, bytes]:
        found = self.api.call("GET", f"secrets/{name}") or {"data": {}}
        return {key: base64.b64decode(value) for key, value in found["data"].items()}

    def client_of(self, user: str) -> list[str]:
        """The arguments of an application that takes its credentials from the user's Secret."""
        data, store = self.secret(user), self.work / f"{user}.p12"
        pairs = ["ssl.truststore.type=PEM", "ssl.truststore.location=certs/ca.pem"]
        if "password" in data:
            pairs += ["security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512"]
            pairs += [f"sasl.jaas.config={data['sasl.jaas.config'].decode()}"]
        else:
            store.write_bytes(data["user.p12"])
            pairs += ["security.protocol=SSL", "ssl.keystore.type=PKCS12", f"ssl.keystore.location={store}"]
            pairs += [f"ssl.keystore.password={data['user.password'].decode()}"]
        await_brokers()
        return ["--bootstrap-server", servers(9092 if "password" in data else 9096), *(f"-X{it}" for it in pairs)]


def user_spec(authentication: str, topic: str, *operations: str) -> Manifest:
    rules = [{"resource": {"type": "topic", "name": topic}, "operations": list(operations)}]
    return {"authentication": {"type": authentication}, "authorization": {"type": "simple", "acls": rules}}
