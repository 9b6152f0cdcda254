"""A workstation and hosts, each in network, mount and process namespaces of its own.

A bridge in the workstation's namespace connects them, and nothing leads out of it. Each has a real `sshd`, real users
and `apt-get`. `boot` prepares a machine, and `systemctl` stands in for systemd. All machines share the directory
`/var/lake`, which can be an object store.
"""

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from connect.lake import ACCESS_KEY, BUCKET, SECRET_KEY
from harness.environment import LOGS, ROOT, VLTAVA
from harness.expectations import expect
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step
from harness.server import log_tail

HERE = Path(__file__).parent
WORKSTATION = "workstation"
HOSTS = {f"node-{number}.example": f"192.0.2.{number}" for number in range(1, 5)}
STANDBY_HOSTS = {f"standby-{number}.example": f"192.0.2.1{number}" for number in range(1, 4)}
ADDRESSES = {WORKSTATION: "192.0.2.100", **HOSTS, **STANDBY_HOSTS}
MINIO = "127.0.0.1:9000"
BUILD_PACKAGE = """
import re, sys
from pathlib import Path
import packages
binary, work, link = map(Path, sys.argv[1:4])
root = packages.debian_tree(packages.lay_out(binary, "", work), "2.17", work)
(root / "usr/bin/vltava").unlink()
(root / "usr/bin/vltava").symlink_to(link)
if version := sys.argv[4]:
    control = root / "DEBIAN/control"
    control.write_text(re.sub("(?m)^Version: .*", f"Version: {version}", control.read_text()))
packages.run("dpkg-deb", "--root-owner-group", "-Znone", "--build", root, work / "vltava.deb")
"""


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def build_package(work: Path, link: str = "/run/vltava-binary", version: str = "") -> Path:
    """The Debian package as a release builds it, except that its binary is a link, by default to the one under test."""
    # Packaging runs the binary and copies it twice. A script is much smaller.
    script = work / "vltava"
    script.write_text(f'#!/bin/sh\nexec {shlex.quote(str(VLTAVA))} "$@"\n')
    script.chmod(0o755)
    subprocess.run([sys.executable, "-Bc", BUILD_PACKAGE, script, work, link, version], cwd=ROOT / "deploy/release",
                   check=True)
    return work / "vltava.deb"


def adapt(commands: str) -> str:
    """Fills in the manual's placeholders for the bucket, and keeps a busy machine from causing failovers."""
    settings = "".join(f" --set {key}={value}" for key, value in SLOW_FAILOVER.items())
    commands = commands.replace("my-lake", f"{BUCKET}/tables").replace("my-bucket", BUCKET)
    commands = commands.replace("MY_KEY_ID", ACCESS_KEY)
    commands = commands.replace("MY_SECRET_KEY", f"{SECRET_KEY} --set vltava.store.endpoint=http://{MINIO}")
    return commands.replace("vltava setup init", f"vltava setup init{settings}")


class Machines:
    def __init__(self, folder: Path, package: Path) -> None:
        self.folder = folder
        self.home = folder / "home"
        self.running: dict[str, subprocess.Popen[str]] = {}
        self.links = 0
        # All output of the workstation's commands.
        self.printed = ""
        self.write_shared_files()
        self.home.mkdir()
        shutil.copy(package, self.home)
        self.shell = Shell(self.home, {}, adapt)

    def write_shared_files(self) -> None:
        folder = self.folder
        (folder / "lake").mkdir()
        (folder / "lake").chmod(0o777)
        lines = [f"{address} {name}\n" for name, address in ADDRESSES.items()]
        (folder / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        for key in ("host", "user"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / key)
        (folder / "known_hosts").write_text(f"*.example {(folder / 'host.pub').read_text()}")
        # The default key exchange takes a fifth of a second.
        (folder / "ssh_config").write_text(f"IdentityFile {folder}/user\nUserKnownHostsFile {folder}/known_hosts\n"
                                           "BatchMode yes\nKexAlgorithms curve25519-sha256\n")
        (folder / "sshd_config").write_text(f"HostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\n"
                                            "StrictModes no\nPasswordAuthentication no\nSubsystem sftp internal-sftp\n")

    def start(self) -> None:
        self.boot(WORKSTATION)
        self.ip(WORKSTATION, "link add eth0 type bridge", f"address add {ADDRESSES[WORKSTATION]}/24 dev eth0",
                "link set eth0 up")
        for name in HOSTS:
            self.add_host(name)
        print(f"exec {shlex.join(self.on_workstation('bash', '-e'))}", file=self.shell.process.stdin, flush=True)

    def boot(self, name: str) -> None:
        (self.folder / name).mkdir(exist_ok=True)
        namespaces = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc", "--kill-child"]
        process = subprocess.Popen([*namespaces, str(HERE / "boot"), str(self.folder), name, str(VLTAVA)], text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.running[name] = process
        expect(process.stdout and process.stdout.readline() == "ready\n", f"{name} did not boot")

    def ip(self, name: str, *commands: str) -> None:
        for command in commands:
            run("nsenter", f"--target={self.running[name].pid}", "--net", "ip", *command.split())

    def add_host(self, name: str) -> None:
        """Starts a machine on which nothing is installed."""
        self.boot(name)
        # The kernel removes the link of a lost host only some time later.
        self.links += 1
        link = f"link{self.links}"
        mac = f"02:00:00:00:00:{int(ADDRESSES[name].split('.')[-1]):02x}"
        self.ip(WORKSTATION, f"link add {link} type veth peer name eth0 address {mac} netns {self.running[name].pid}",
                f"link set {link} master eth0 up")
        self.ip(name, f"address add {ADDRESSES[name]}/24 dev eth0", "link set eth0 up")

    def lose(self, name: str) -> None:
        """Ends a machine with all its processes and files."""
        self.running.pop(name).communicate()

    def inside(self, name: str, *command: str | Path) -> list[str]:
        """The command that runs another on a machine."""
        pid = self.running[name].pid
        return ["nsenter", f"--target={pid}", "--net", "--mount", f"--pid=/proc/{pid}/ns/pid_for_children",
                *map(str, command)]

    def on_workstation(self, *command: str | Path) -> list[str]:
        return self.inside(WORKSTATION, "env", "-C", self.home, *command)

    def run(self, commands: str, output: str = "") -> str:
        """Runs commands on the workstation. They must succeed, and print the lines of `output`."""
        printed = self.shell.run(Step(f"{commands}\n", output))
        self.printed += printed
        return printed

    def follow(self, *steps: Step) -> None:
        for step in steps:
            self.run(step.commands, step.output)

    def start_minio(self) -> None:
        """Runs an S3 server on the workstation. A tunnel brings it to the loopback address of each host."""
        self.restart_minio()
        for name in HOSTS:
            self.open_tunnel(name)

    def restart_minio(self) -> None:
        self.run(f"""mkdir -p minio/{BUCKET} && : >minio.log
MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER={ACCESS_KEY} MINIO_ROOT_PASSWORD={SECRET_KEY} \\
  minio server minio --address {MINIO} >minio.log 2>&1 & minio=$!
until grep -q API: minio.log; do sleep 0.1; done""")

    def kill_minio(self) -> None:
        self.run("kill -9 $minio && { wait $minio || true; }")

    def open_tunnel(self, name: str) -> None:
        self.run(f"ssh -fN -R {MINIO}:{MINIO} root@{name} >>tunnels.log 2>&1")

    def fail(self, command: str, output: str) -> None:
        """Runs a command that must fail."""
        self.run(f"if {command}; then false; fi", output)

    def install(self, *numbers: int) -> None:
        for number in numbers:
            host = f"root@node-{number}.example"
            self.run(f"scp vltava.deb {host}: && ssh {host} apt-get install -qq ./vltava.deb >/dev/null")

    def process_ids(self, *numbers: int) -> list[str]:
        """Those of the node and the worker on each of these hosts."""
        commands = [f"ssh root@node-{number}.example cat /run/vltava.pid /run/vltava-connect.pid" for number in numbers]
        return self.run("\n".join(commands)).split()

    def close(self) -> None:
        self.shell.close()
        for name in list(self.running):
            self.lose(name)
        LOGS.mkdir(parents=True, exist_ok=True)
        for log in sorted(self.folder.glob("*/vltava*.log")):
            shutil.copy(log, LOGS / f"{log.parent.name}-{log.name}")
            print(log, log_tail(log, 5), sep="\n")
