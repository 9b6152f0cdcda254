"""Builds the image without pulling a base image.

The last stage of deploy/Dockerfile is used unchanged. Its stage `build` is replaced by a given binary, and its stage
`base` by this machine's busybox, bash, curl and time zones.
"""

import re
import shutil
from pathlib import Path

import earlier
from programs import CHART, ROOT, run

VERSION = re.findall(r"^appVersion: (.*)", (CHART / "Chart.yaml").read_text(), re.MULTILINE)[0]
# The full name of the chart's default image.
IMAGE = f"docker.io/library/vltava:{VERSION}"
PAUSE = "localhost/pause:dev"
STAND_INS = "FROM scratch AS build\nCOPY vltava /out/vltava\nFROM scratch AS base\nCOPY base/ /\n"


def lay_out_base(base: Path, binary: Path) -> None:
    for folder in ("bin", "usr/bin", "etc", "tmp"):
        (base / folder).mkdir(parents=True)
    (base / "tmp").chmod(0o1777)
    (base / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
    (base / "etc/group").write_text("root:x:0:\n")
    shutil.copytree("/usr/share/zoneinfo", base / "usr/share/zoneinfo", symlinks=True)
    for program in ("/bin/busybox", "/bin/bash", "/usr/bin/curl"):
        shutil.copy(program, base / "bin")
    for applet in set(run("/bin/busybox", "--list").split()) - {"busybox"}:
        (base / "bin" / applet).symlink_to("busybox")
    for library in set(re.findall(r"(/\S+) \(0x", run("ldd", "/bin/bash", "/usr/bin/curl", binary))):
        (base / library[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, base / library[1:])


def build(work: Path, binary: Path) -> None:
    """Leaves the node's image, that of the earlier commit and Kubernetes' sandbox image as archives in `work`."""
    context = work / "context"
    lay_out_base(context / "base", binary)
    shutil.copytree(ROOT / "deploy/image", context / "deploy/image")
    run("strip", "-o", context / "vltava", binary)
    run("strip", "-o", context / "earlier", earlier.binary(work))
    last_stage = "FROM base\n" + (ROOT / "deploy/Dockerfile").read_text().split("\nFROM base\n")[1]
    pause = 'FROM scratch\nCOPY base/bin/busybox /sleep\nENTRYPOINT ["/sleep", "1000000"]\n'
    buildah = ["buildah", "--root", f"{work}/buildah", "--runroot", f"{work}/buildah-run", "--storage-driver", "vfs"]
    texts = {IMAGE: STAND_INS + last_stage, PAUSE: pause}
    texts[IMAGE.replace(VERSION, earlier.COMMIT)] = f"FROM {IMAGE}\nCOPY earlier /usr/local/bin/vltava\n"
    for index, (name, text) in enumerate(texts.items()):
        (context / "Dockerfile").write_text(text)
        run(*buildah, "bud", "--isolation", "chroot", "--pull-never", "--format", "docker", "-t", name, context)
        run(*buildah, "push", "--disable-compression", name, f"docker-archive:{work}/image-{index}.tar:{name}")
    shutil.rmtree(work / "buildah")
