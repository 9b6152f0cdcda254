"""Renders the chart without Kubernetes, and lays out a rendered pod in a folder."""

import json
import os
import re
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from programs import CHART, run

Manifest = dict[str, Any]
TEMPLATE = ["helm", "template", "kafka", str(CHART), "--namespace", "shop", "--kube-version", "1.34.0"]
DOMAIN = "kafka-vltava-nodes.shop.svc.cluster.local"

# A chart that converts YAML documents to JSON, because Python's standard library cannot read YAML.
TO_JSON = """{{- $all := list }}
{{- range splitList "\\n---\\n" .Values.text }}{{ with fromYaml . }}{{ $all = append $all . }}{{ end }}{{ end }}
{{ dict "items" $all | toJson }}"""


def render(work: Path, *arguments: str) -> list[Manifest]:
    (work / "rendered").write_text(run(*TEMPLATE, *arguments))
    return from_yaml(work, work / "rendered")


def from_yaml(work: Path, file: Path) -> list[Manifest]:
    converter = work / "converter"
    (converter / "templates").mkdir(parents=True, exist_ok=True)
    (converter / "Chart.yaml").write_text("{apiVersion: v2, name: converter, version: 1.0.0}")
    (converter / "templates/json.yaml").write_text(TO_JSON)
    converted = run("helm", "template", converter, "--set-file", f"text={file}")
    manifests: list[Manifest] = json.loads(converted[converted.index("{") :])["items"]
    return manifests


def of_kind(manifests: list[Manifest], kind: str) -> list[Manifest]:
    return [manifest for manifest in manifests if manifest["kind"] == kind]


def password_in(secret: str) -> str:
    return f"the secret {secret}; with $igns"


def write_certificate(work: Path, folder: Path) -> None:
    """Lays out the development certificate as a Secret's volume."""
    folder.mkdir()
    for name, made in {"tls.key": "server.pem", "tls.crt": "server.pem", "ca.crt": "ca.pem"}.items():
        label = "PRIVATE KEY" if name == "tls.key" else "CERTIFICATE"
        blocks = re.findall(f"-----BEGIN {label}.*?END {label}-----", (work / "certs" / made).read_text(), re.DOTALL)
        (folder / name).write_text("\n".join(blocks))


def mount(
    work: Path, stateful_set: Manifest, ordinal: int, binary: Path, localize: Callable[[str], str]
) -> tuple[list[str], dict[str, str]]:
    """Lays out a pod's volumes, and returns its command and environment. `localize` rewrites each file's addresses."""
    pod, template = Path(tempfile.mkdtemp(dir=work)), stateful_set["spec"]["template"]
    volumes = {volume["name"]: volume for volume in template["spec"]["volumes"]}
    for folder in ("etc/vltava", "run/vltava", "bin"):
        (pod / folder).mkdir(parents=True)
    for item in volumes["files"]["downwardAPI"]["items"]:
        text = localize(template["metadata"]["annotations"][item["fieldRef"]["fieldPath"].split("'")[1]])
        text = re.sub(r"/etc/vltava|/run/vltava|/var/lib/kafka", rf"{pod}\g<0>", text)
        (pod / "etc/vltava" / item["path"]).write_text(text)
    if "tls" in volumes:
        write_certificate(work, pod / "etc/vltava-tls")
    if "clients-ca" in volumes:
        (pod / "etc/vltava-clients-ca").mkdir()
        shutil.copy(work / "clients-ca.crt", pod / "etc/vltava-clients-ca/ca.crt")
        (work / "revocations").mkdir(exist_ok=True)
        (pod / "etc/vltava-revocations").symlink_to(work / "revocations")
    (pod / "bin/vltava").symlink_to(binary)
    container = template["spec"]["containers"][0]
    env = {"PATH": f"{pod}/bin:{os.environ['PATH']}", "POD_NAME": f"{stateful_set['metadata']['name']}-{ordinal}"}
    for variable in container["env"]:
        if "value" in variable:
            env[variable["name"]] = variable["value"].replace("$(HOST_IP)", "::1" if ordinal else "127.0.0.1")
        elif secret := variable["valueFrom"].get("secretKeyRef"):
            env[variable["name"]] = ("id" if secret["key"] == "accessKeyId" else password_in(secret["name"])) + "\n"
    shell, script = container["command"]
    return [shell, f"{pod}{script}"], env


def upgrade_from(work: Path, installed: list[Manifest]) -> list[str]:
    """A `helm template` command for a copy of the chart, whose `lookup` finds these resources."""
    chart = shutil.copytree(CHART, Path(tempfile.mkdtemp(dir=work)) / "chart")
    (chart / "installed.json").write_text(json.dumps({it["kind"] + it["metadata"]["name"]: it for it in installed}))
    found = 'get ((first .).Files.Get "installed.json" | fromJson) (print (index . 2) (last .)) | default dict '
    file = chart / "templates/_installed.tpl"
    file.write_text(re.sub(r"lookup \(index[^|]*", found, file.read_text()))
    return [str(chart) if word == str(CHART) else word for word in TEMPLATE]
