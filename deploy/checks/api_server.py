"""A real Kubernetes API server on loopback, without nodes. Pods do not run, but roles and garbage collection work."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from harness.expectations import expect
from harness.ports import reserve_ports
from harness.waiting import wait_for
from programs import run

NAMESPACE = "shop"
PROGRAMS = {
    "etcd": "etcd",
    "kube-apiserver": "kubernetes-server=1.34",
    "kubectl": "kubernetes-client=1.34",
}


def kubectl(*arguments: str | Path, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin)


class ApiServer:
    def __init__(self, stack: ExitStack, work: Path) -> None:
        self.stack, self.work = stack, work
        self.port, self.etcd_port, peer_port = reserve_ports(3)
        self.url = f"https://127.0.0.1:{self.port}"
        self.ca_file = work / "api/apiserver.crt"
        self.token = secrets.token_hex(16)
        self.write_credentials()

        clients, peers = f"http://127.0.0.1:{self.etcd_port}", f"http://127.0.0.1:{peer_port}"
        self.spawn(
            f"etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls {clients} --advertise-client-urls {clients}"
            f" --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} --initial-cluster default={peers}"
        )
        self.process = self.spawn_server()

    def write_credentials(self) -> None:
        (self.work / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        run("openssl", "genrsa", "-out", self.work / "accounts.key", "2048")
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": str(self.ca_file)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        (self.work / "kubeconfig").touch(0o600)
        (self.work / "kubeconfig").write_text(json.dumps(kubeconfig))
        os.environ.update(KUBECONFIG=f"{self.work}/kubeconfig", KUBECACHEDIR=f"{self.work}/cache")
        # No program may find another API server, or reach this one through a proxy.
        for name in [it for it in os.environ if it.lower().endswith("_proxy") or it.startswith("KUBERNETES_")]:
            del os.environ[name]

    def spawn(self, command: str) -> subprocess.Popen[bytes]:
        words = command.split()
        with (self.work / f"{words[0]}.txt").open("a") as log:
            process = subprocess.Popen(words, cwd=self.work, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.stack.callback(self.stack.enter_context(process).kill)
        return process

    def spawn_server(self) -> subprocess.Popen[bytes]:
        return self.spawn(
            f"kube-apiserver --etcd-servers http://127.0.0.1:{self.etcd_port} --secure-port {self.port} --cert-dir api"
            " --permit-address-sharing --bind-address 127.0.0.1 --advertise-address 127.0.0.1"
            " --endpoint-reconciler-type none --token-auth-file tokens.csv --authorization-mode RBAC"
            " --service-account-key-file accounts.key --service-account-signing-key-file accounts.key"
            " --service-account-issuer https://localhost --service-cluster-ip-range 10.78.0.0/24"
            " --enable-admission-plugins OwnerReferencesPermissionEnforcement"
        )

    def wait(self) -> None:
        def is_ready() -> bool:
            if self.process.poll() is not None:
                expect(False, (self.work / "kube-apiserver.txt").read_text()[-2000:])
            return self.exchange("GET", "/readyz")[0] == 200

        wait_for("the API server is ready", is_ready, 300)

    def restart(self) -> None:
        self.process.kill()
        self.process.wait()
        self.process = self.spawn_server()
        self.wait()

    def collect_garbage(self) -> None:
        """Starts the controllers that delete objects. They discover later definitions only every 30 seconds."""
        controllers = "garbage-collector-controller,namespace-controller"
        self.controllers = self.spawn(
            f"kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0"
            f" --controllers {controllers} --flex-volume-plugin-dir {self.work}/flex"
        )

    def stop_collecting_garbage(self) -> None:
        self.controllers.kill()
        self.controllers.wait()

    def exchange(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        context = ssl.create_default_context(cafile=self.ca_file)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        with closing(http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=context)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """A request for a path such as `secrets/alice`. It costs less than kubectl. A missing object gives None."""
        groups = {"secrets": "api/v1", "events": "api/v1", "leases": "apis/coordination.k8s.io/v1"}
        group = groups.get(path.split("/")[0], "apis/kafka.strimzi.io/v1")
        status, text = self.exchange(method, f"/{group}/namespaces/{NAMESPACE}/{path}", body)
        expect(status < 300 or (status == 404 and method in ("GET", "DELETE")), f"{method} {path}: {text!r}")
        return json.loads(text) if status < 300 else None
