"""Makes the archive, the Debian package, the image and the chart from a finished binary."""

import gzip
import json
import os
import re
import shutil
import tarfile
from collections import defaultdict
from pathlib import Path

from sources import MACHINE, ROOT, VERSION, commit_time, from_conda_forge, run

COMPLETIONS = {
    "bash": "share/bash-completion/completions/vltava",
    "zsh": "share/zsh/site-functions/_vltava",
    "fish": "share/fish/vendor_completions.d/vltava.fish",
}
DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
UNITS = ("vltava.service", "vltava-connect.service")
# Paths in the archive, and their sources in the checkout.
FILES = {
    **{f"lib/systemd/system/{unit}": f"deploy/{unit}" for unit in UNITS},
    "share/vltava/alerts.yaml": "deploy/helm/files/alerts.yaml",
    "share/vltava/grafana-dashboard.json": "deploy/grafana-dashboard.json",
    "share/vltava/single-node/server.properties": "deploy/single-node/server.properties",
    "share/vltava/three-nodes/server.properties": "deploy/three-nodes/server.properties",
}
# Messages name pages of the manual, so it is installed too.
DOCUMENTS = ("README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "docs")


def write(file: Path, content: str | bytes, mode: int = 0o644) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    file.chmod(mode)


def third_party_licenses() -> str:
    """The license files of the crates in the binary. A text that several crates share appears once."""
    tree = run("cargo", "tree", "--locked", "--package", "vltava", "--features", "all-connectors", "--edges", "normal",
               "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = run("cargo", "metadata", "--locked", "--format-version", "1", "--features", "vltava/all-connectors",
                   "--filter-platform", f"{MACHINE}-unknown-linux-gnu")
    users: dict[str, list[str]] = defaultdict(list)
    for crate in json.loads(metadata)["packages"]:
        if crate["source"] and (crate["name"], f"v{crate['version']}") in linked:
            files = [it for it in sorted(Path(crate["manifest_path"]).parent.iterdir())
                     if it.is_file() and it.name.upper().startswith(("LICEN", "COPYING", "NOTICE", "UNLICENSE"))]
            for text in [it.read_text(errors="replace").strip() for it in files] or [f"License: {crate['license']}"]:
                users[text].append(f"{crate['name']} {crate['version']}")
    return "".join(f"{'=' * 80}\n{', '.join(names)}\n\n{text}\n\n" for text, names in users.items())


def lay_out(binary: Path, licenses: str, work: Path) -> Path:
    """The archive's folder. It is laid out like /usr/local."""
    os.umask(0o022)
    tree = work / f"vltava-{VERSION}-linux-{MACHINE}"
    write(tree / "bin/vltava", binary.read_bytes(), 0o755)
    # Confluent's names have no suffix, and Apache's have one.
    for tool in set(re.findall(r"(?:kafka|connect)-[a-z-]*[a-z]", run(binary, "kafka-tools"))):
        (tree / "bin" / tool).symlink_to("vltava")
        (tree / "bin" / f"{tool}.sh").symlink_to("vltava")
    for shell, path in COMPLETIONS.items():
        write(tree / path, run(binary, "completion", shell))
    for path, source in FILES.items():
        write(tree / path, (ROOT / source).read_bytes())
    for path in run("git", "ls-files", "--", *DOCUMENTS).splitlines():
        if (ROOT / path).exists():
            write(tree / "share/doc/vltava" / path, (ROOT / path).read_bytes())
    write(tree / "share/doc/vltava/THIRD-PARTY-LICENSES", licenses)
    return tree


def archive(tree: Path, out: Path) -> None:
    time = commit_time()

    def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = "root"
        entry.mtime = time
        return entry

    with (gzip.GzipFile(out / f"{tree.name}.tar.gz", "wb", compresslevel=6, mtime=time) as compressed,
          tarfile.open(fileobj=compressed, mode="w") as tar):
        tar.add(tree, tree.name, filter=owned_by_root)


def debian_tree(tree: Path, glibc: str, work: Path) -> Path:
    """The contents of the Debian package, with its control files."""
    root = work / "debian"
    usr = root / "usr"
    shutil.copytree(tree / "share", usr / "share")
    write(usr / "bin/vltava", (tree / "bin/vltava").read_bytes(), 0o755)
    # Confluent's packages own Kafka's tool names in /usr/bin, and may stay installed during a migration.
    (usr / "lib/vltava/bin").mkdir(parents=True)
    for tool in (it for it in (tree / "bin").iterdir() if it.is_symlink()):
        (usr / "lib/vltava/bin" / tool.name).symlink_to("../../../bin/vltava")
    (usr / "share/zsh/site-functions").rename(usr / "share/zsh/vendor-completions")
    (usr / "share/doc/vltava/LICENSE").rename(usr / "share/doc/vltava/copyright")
    for name in UNITS:
        unit = (ROOT / "deploy" / name).read_text()
        write(usr / "lib/systemd/system" / name, unit[unit.index("[Unit]"):].replace("/usr/local/", "/usr/"))
    write(root / "etc/vltava/server.properties", (ROOT / "deploy/single-node/server.properties").read_text())

    architecture = DEBIAN_ARCHITECTURES[MACHINE]
    size = sum(it.lstat().st_size for it in root.rglob("*")) // 1024
    templates = ROOT / "deploy/release/debian"
    control = (templates / "control").read_text()
    write(root / "DEBIAN/control", control.format(version=VERSION, architecture=architecture, glibc=glibc, size=size))
    write(root / "DEBIAN/conffiles", "/etc/vltava/server.properties\n")
    for script in ("postinst", "prerm", "postrm"):
        write(root / "DEBIAN" / script, (templates / script).read_text(), 0o755)
    return root


def debian_package(tree: Path, glibc: str, work: Path, out: Path) -> None:
    root = debian_tree(tree, glibc, work)
    architecture = DEBIAN_ARCHITECTURES[MACHINE]
    # Debian's dpkg reads zstd only from Debian 12 on.
    run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build", root,
        out / f"vltava_{VERSION}_{architecture}.deb", env={"SOURCE_DATE_EPOCH": str(commit_time())})


def image(binary: Path, base: str | None, work: Path, out: Path) -> None:
    """Builds deploy/Dockerfile with the binary in place of its stage `build`, as a file for `docker load`."""
    context = work / "image"
    shutil.copytree(ROOT / "deploy/image", context / "deploy/image")
    shutil.copy(binary, context / "vltava")
    _, default_base, rest = re.split(r"(?m)^FROM (\S+) AS base$", (ROOT / "deploy/Dockerfile").read_text())
    first_stage = "FROM scratch AS build\nCOPY vltava /out/vltava\n"
    write(context / "Dockerfile", f"{first_stage}FROM {base or default_base} AS base{rest}")
    name = f"docker.io/library/vltava:{VERSION}"
    tar = work / "image.tar"
    # With its own storage, buildah leaves nothing behind. With chroot, it also works inside a container.
    buildah: list[str | Path] = ["buildah", "--root", work / "storage", "--runroot", work / "run", "--storage-driver",
                                 "vfs"]
    try:
        run(*buildah, "bud", "--isolation", "chroot", "--format", "docker", "--tag", name, context)
        run(*buildah, "push", "--quiet", "--disable-compression", name, f"docker-archive:{tar}:{name}")
    finally:
        # Without root, the layers belong to subordinate user ids, and only buildah can delete them.
        run(*buildah, "rmi", "--all", "--force")
    with tar.open("rb") as plain, gzip.open(out / f"vltava-image-{VERSION}-linux-{MACHINE}.tar.gz", "wb", 6) as file:
        shutil.copyfileobj(plain, file)


def chart(work: Path, out: Path) -> None:
    helm = shutil.which("helm") or from_conda_forge("helm", "kubernetes-helm") / "helm"
    run(helm, "package", "--app-version", VERSION, "--destination", work / "chart", ROOT / "deploy/helm")
    # The chart has a version of its own, which `vltava-` would present as Vltava's.
    package = next((work / "chart").iterdir())
    package.rename(out / package.name.replace("vltava-", "vltava-chart-"))
