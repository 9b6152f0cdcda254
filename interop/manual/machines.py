"""The machines of the operator's pages, as directories and loopback addresses.

Machine N is 127.0.9.N. The workstation is 0, the nodes are 1 to 3, the spare is 4, and standby node N is 10 + N.
A machine's shell and services run in its own directory, so `/etc` and `/var` become relative paths.
The scripts in `bin` stand in for ssh, systemd, apt and the change of users. All other commands are the real ones.
"""

import os
import re
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from connect.lake import ACCESS_KEY, BUCKET, SECRET_KEY, Minio
from harness.environment import INTEROP, ROOT, VLTAVA
from harness.expectations import expect
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step, steps, with_ports
from harness.ports import reserve_port
from harness.server import log_tail

WORKSTATION = 0
NODES = (1, 2, 3)
SPARE = 4
STANDBY_NODES = (11, 12, 13)
NETWORK = "127.0.9."
PLACES: dict[str, Sequence[int]] = {
    "the workstation": [WORKSTATION],
    "the spare machine": [SPARE],
    "each node": NODES,
    "each standby node": STANDBY_NODES,
    **{f"node {node}": [node] for node in (*NODES, SPARE)},
    **{f"standby node {node - 10}": [node] for node in STANDBY_NODES},
}
TO_PRODUCTION = ["cluster.md", "security.md", "monitor.md", "back-up.md#connect-the-bucket",
                 "resize-and-restart.md#restart", "back-up.md#choose-the-topics"]
AWAIT_METADATA = f"PYTHONPATH='{INTEROP}' '{sys.executable}' -BSm harness.metadata"


def waiting_vltava(*clusters: Sequence[int]) -> Step:
    """A script can reach a broker that has not applied the preceding change yet. A reader types more slowly."""
    addresses = (" ".join(f"{NETWORK}{node}:9644" for node in cluster) for cluster in clusters)
    waits = "; ".join(f"{AWAIT_METADATA} {it}" for it in addresses)
    return Step(f"""\
vltava() {{
  command vltava "$@" || return
  case $1 in acls | cluster | configs | partitions | topics | users)
    {waits}
  esac
}}
""")


def for_standby(commands: str) -> str:
    """The commands of a production guide with the standby's hosts, profiles and files."""
    commands = re.sub(r"\bnode-(?=\$?\w+\.example)", "standby-", commands)
    commands = commands.replace("# On each node", "# On each standby node")
    commands = re.sub(r"profile create (setup|node)", r"profile create standby-\1", commands)
    commands = commands.replace("profile create admin", "profile create standby")
    return commands.replace("admin.password", "standby-admin.password")


class Machines:
    def __init__(self, folder: Path, minio: Minio) -> None:
        self.folder = folder
        self.minio = minio
        self.replacements = {"my-bucket": BUCKET, "MY_KEY_ID": ACCESS_KEY,
                             "MY_SECRET_KEY": f"{SECRET_KEY}\nvltava.store.endpoint=http://{minio.address}"}
        self.ports = {usual: reserve_port() for usual in (8083, 9080, 9090, 9092, 9093, 9094, 9644)}
        environment = {
            "PATH": f"{INTEROP / 'manual/bin'}:{VLTAVA.parent}:{os.environ['PATH']}",
            "MACHINES": str(folder),
            "UNIT": str(ROOT / "deploy/vltava.service"),
            "PROMETHEUS_ADDRESS": f"127.0.0.1:{self.ports[9090]}",
            "VLTAVA_CONNECT_URL": f"http://localhost:{self.ports[8083]}",
        }
        machines = (WORKSTATION, *NODES, SPARE, *STANDBY_NODES)
        self.shells = {machine: Shell(self.install(machine), environment, self.adapt) for machine in machines}
        self.run(waiting_vltava([*NODES, SPARE]))

    def root(self, machine: int) -> Path:
        return self.folder / f"{NETWORK}{machine}"

    def install(self, machine: int) -> Path:
        """Creates what the Debian packages would."""
        root = self.root(machine)
        for path in ("etc/vltava", "etc/prometheus", "var/lib/vltava", "usr/bin", "usr/share/vltava"):
            (root / path).mkdir(parents=True)
        shutil.copy(ROOT / "deploy/helm/files/alerts.yaml", root / "usr/share/vltava")
        return root

    def adapt(self, text: str) -> str:
        for shown, own in self.replacements.items():
            text = text.replace(shown, own)
        text = re.sub(r"standby-(\$?\w+)\.example", rf"{NETWORK}1\1", text)
        text = re.sub(r"node-(\$?\w+)\.example", rf"{NETWORK}\1", text).replace("=DNS:", "=IP:")
        text = re.sub(r"/(?=(?:etc|var/lib)/vltava)", "", text)
        # The workstation's shell changes its directory.
        text = re.sub(r"(?=/etc/prometheus|/usr/share/vltava)", str(self.root(WORKSTATION)), text)
        settings = "".join(f"{key}={value}\n" for key, value in SLOW_FAILOVER.items())
        text = text.replace("\nlog.dirs=", f"\n{settings}log.dirs=")
        text = text.replace("scrape_interval: 15s", "scrape_interval: 1s")
        text = text.replace("connect serve", "connect serve --set listeners=http://localhost:8083")
        # The machines share `localhost`. Each shell's directory has its machine's address as its name.
        text = text.replace("console.listener=localhost", "console.listener=${PWD##*/}")
        return with_ports(text, self.ports)

    def run(self, step: Step) -> str:
        """Runs a step on the machines that its first line names, or else on the workstation. Returns its output."""
        named = re.match(r"# On (.*)\n", step.commands)
        place = named[1] if named else "the workstation"
        expect(place in PLACES, f"there is no machine for `# On {place}`")

        printed = ""
        for machine in PLACES[place]:
            commands = step.commands.replace("\nID=1\n", f"\nID={machine % 10}\n")
            printed += self.shells[machine].run(Step(commands, step.output))
        return printed

    def follow(self, address: str) -> str:
        return "".join(self.run(step) for step in steps(address))

    def kill(self, *machines: int) -> None:
        """Ends the nodes of these machines with SIGKILL, all at once. They stay down."""
        files = [self.root(machine) / "vltava.pid" for machine in machines]
        pids = " ".join(file.read_text().strip() for file in files if file.exists())
        if pids:
            self.run(Step(f"kill -9 {pids} || true\n"))
        for machine in machines:
            self.run(Step(f"ssh root@{NETWORK}{machine} systemctl stop vltava\n"))

    def wipe(self, machine: int) -> None:
        """Replaces a machine with a new one that has the same name, and only the packages."""
        self.kill(machine)
        for path in self.root(machine).iterdir():
            if path == self.shells[machine].files:
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.install(machine)

    def build_standby(self) -> None:
        """Builds a second secured cluster with the same CA. It has no topics, and no user but `admin`.

        Its profile is `standby`, with the password in `standby-admin.password`. The current profile stays `admin`.
        """
        self.run(waiting_vltava([*NODES, SPARE], STANDBY_NODES))
        for step in steps("how-to/cluster.md") + steps("how-to/security.md"):
            is_only_for_primary = "-keyout ca.key" in step.commands or "orders" in step.commands
            if not is_only_for_primary:
                self.run(Step(for_standby(step.commands), step.output))
        self.run(Step("vltava profile use admin\n"))

    def close(self) -> None:
        for shell in self.shells.values():
            shell.close()
        for log in sorted(self.folder.glob("**/*.journal")):
            print(log, log_tail(log, 15), sep="\n")
