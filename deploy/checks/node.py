"""One real Kubernetes node. It must run in network, mount, UTS and PID namespaces of its own, and ends with them."""

import json
import os
import secrets
import socket
import subprocess
from pathlib import Path
from typing import Any

from harness.expectations import expect
from images import PAUSE
from programs import http_get, run, wait_until

IS_IPV6 = os.environ.get("VLTAVA_KUBERNETES_FAMILY") == "IPv6"
FAMILY = socket.AF_INET6 if IS_IPV6 else socket.AF_INET
ADDRESS, SERVICES, POD_RANGE, ANYWHERE = (
    ("fd77::1", "fd78::/112", "fd79::/64", "::/0")
    if IS_IPV6
    else ("10.77.0.1", "10.78.0.0/24", "10.79.0.0/24", "0.0.0.0/0")
)
HOST = f"[{ADDRESS}]" if IS_IPV6 else ADDRESS
SPAWNED: dict[str, subprocess.Popen[bytes]] = {}
ZONE = "zone-a"
VOLUMES = 13
# The kubelet would set these for the whole machine. It finds files with the wanted values in their place.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}


def kubectl(*arguments: str | Path, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin)


def get(path: str, api: str = "api/v1") -> Any:
    """Reads a resource through `kubectl proxy`, which costs less than a command for each poll."""
    body = http_get("127.0.0.1", 8001, f"/{api}/namespaces/default/{path}")
    expect(body, f"cannot read {path}")
    return json.loads(body or "")


def apply(kind: str, name: str, version: str = "v1", **fields: Any) -> None:
    manifest = {"apiVersion": version, "kind": kind, **fields}
    manifest["metadata"] = {"name": name, **fields.get("metadata", {})}
    kubectl("apply", "-f", "-", stdin=json.dumps(manifest))


def spawn(command: str) -> None:
    """Starts a program in the working directory. Its output goes to a log file of its name."""
    words = command.split()
    with open(f"{words[0]}.log", "w") as log:
        SPAWNED[words[0]] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def cover(target: str, text: str) -> None:
    """Replaces a file, in this mount namespace only."""
    file = Path(target.replace("/", "-")[1:])
    file.write_text(text)
    run("mount", "--bind", file, target)


def isolate() -> None:
    expect(os.getpid() == 1, "the node must run in namespaces of its own")
    run("hostname", "localhost")
    for command in (
        "link set lo up",
        "link add n0 type veth peer name n1",
        # Packets to the address of a deleted pod vanish without an error.
        "link set n0 arp off",
        f"address add {ADDRESS}/24 dev n0",
        "link set n0 up",
        "link set n1 up",
        f"route add {ANYWHERE} dev n0",
    ):
        run("ip", *command.split())
    run("mount", "--make-rshared", "/")
    for folder in ("/proc/sys/fs", "/proc/sys/kernel", "/proc/sys/vm"):
        run("mount", "--bind", "-o", "ro", folder, folder)
    for name, value in KUBELET_SYSCTLS.items():
        cover(f"/proc/sys/{name}", f"{value}\n")
    cover("/etc/resolv.conf", f"nameserver {ADDRESS}\n")
    for folder in ("/run", "/var/log", "/var/lib"):
        run("mount", "-t", "tmpfs", "none", folder)


def start_control_plane(work: Path) -> None:
    token = secrets.token_hex(16)
    Path("tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    run("openssl", "genrsa", "-out", "accounts.key", "2048")
    cluster = {"server": f"https://{HOST}:6443", "certificate-authority": f"{work}/api/apiserver.crt"}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    Path("kubeconfig").touch(0o600)
    Path("kubeconfig").write_text(json.dumps(kubeconfig))
    spawn("etcd --data-dir /run/etcd")
    spawn(
        f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --cert-dir api"
        " --token-auth-file tokens.csv --authorization-mode RBAC --service-account-key-file accounts.key"
        " --service-account-signing-key-file accounts.key --service-account-issuer https://localhost"
        f" --service-cluster-ip-range {SERVICES} --kubelet-preferred-address-types Hostname"
    )
    wait_until("the API server is ready", lambda: kubectl("get", "--raw", "/readyz"))
    shared = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    spawn(
        f"kube-controller-manager {shared} --service-account-private-key-file accounts.key"
        f" --root-ca-file api/apiserver.crt --flex-volume-plugin-dir {work}/flex"
    )
    spawn(f"kube-scheduler {shared}")
    spawn("kubectl proxy")


def start_containerd(work: Path) -> None:
    Path("cni").mkdir()
    addresses = {"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": ANYWHERE}]}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    Path("cni/pods.conflist").write_text(json.dumps(network))
    Path("containerd.toml").write_text(f"""version = 2
        root = "{work}/containerd"
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE}"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{work}/cni" }}
    """)
    spawn("containerd -c containerd.toml")
    wait_until("containerd responds", lambda: run("ctr", "version"))
    for archive in work.glob("image-*.tar"):
        run("ctr", "-n", "k8s.io", "images", "import", archive)


def start_dns(cache_seconds: int) -> None:
    if running := SPAWNED.get("coredns"):
        running.kill()
        running.wait()
    plugin = f"kubernetes {{\nkubeconfig {os.environ['KUBECONFIG']} test\nttl {cache_seconds}\n}}\n"
    cache = f"cache {cache_seconds}\n" if cache_seconds else ""
    Path("Corefile").write_text(f"cluster.local {{\n{plugin}{cache}}}\n")
    spawn("coredns")
    wait_until("DNS responds", lambda: run("getent", "hosts", "kubernetes.default.svc.cluster.local"))


def start_kubelet(work: Path) -> None:
    configuration = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": "127.0.0.1",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "failSwapOn": False,
        "failCgroupV1": False,
        "oomScoreAdj": 0,
        "makeIPTablesUtilChains": False,
        "resolvConf": "",
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "evictionHard": {"memory.available": "10Mi"},
        "imageGCHighThresholdPercent": 100,
        "syncFrequency": "10s",
        "volumePluginDir": f"{work}/flex",
    }
    Path("kubelet.json").write_text(json.dumps(configuration))
    spawn(
        f"kubelet --config kubelet.json --kubeconfig kubeconfig --root-dir {work}/kubelet --cert-dir {work}/kubelet-tls"
        f" --node-ip {ADDRESS} --node-labels topology.kubernetes.io/zone={ZONE}"
    )
    # The zeros keep kube-proxy from changing the machine's connection tracking.
    spawn(
        "kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --oom-score-adj 0 --conntrack-max-per-core 0"
        " --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0"
    )
    start_dns(cache_seconds=0)
    wait_until("the node is ready", lambda: kubectl("wait", "--for=condition=Ready", "node/localhost"))
    wait_until("pods can be created", lambda: kubectl("get", "serviceaccount", "default"))


def create_volumes(work: Path) -> None:
    default = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    fields = {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
    apply("StorageClass", "local", "storage.k8s.io/v1", metadata=default, **fields)
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for index in range(VOLUMES):
        (work / f"volume-{index}").mkdir()
        # Small enough to be filled.
        run("mount", "-t", "tmpfs", "-o", "size=512m,mode=755", "none", work / f"volume-{index}")
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"{work}/volume-{index}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        apply("PersistentVolume", f"volume-{index}", spec=spec)


def start(work: Path) -> None:
    os.chdir(work)
    os.environ.update(KUBECONFIG=f"{work}/kubeconfig", HOME=str(work))
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    isolate()
    start_control_plane(work)
    start_containerd(work)
    start_kubelet(work)
    create_volumes(work)
    # The chart must pass the strictest Pod Security Standard.
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
