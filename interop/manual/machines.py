"""The machines of the operator's pages: those of `setup.machines`, with a shell on each and Prometheus."""

import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from connect.lake import SECRET_KEY
from harness.environment import INTEROP
from harness.expectations import expect
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step, steps
from setup import machines
from setup.machines import MINIO, STANDBY_HOSTS, WORKSTATION

NODES = (1, 2, 3)
SPARE = 4
TO_PRODUCTION = ["secure-platform.md#start-the-cluster", "secure-platform.md#add-an-application",
                 "secure-platform.md#add-a-connector", "monitor.md", "back-up.md#choose-the-topics"]
AWAIT_METADATA = f"PYTHONPATH='{INTEROP}' '{sys.executable}' -BSm harness.metadata"


def host(node: int) -> str:
    return f"node-{node}.example"


PLACES: dict[str, Sequence[str]] = {
    "the workstation": [WORKSTATION],
    "the spare machine": [host(SPARE)],
    "each node": [host(node) for node in NODES],
    "each standby node": list(STANDBY_HOSTS),
    **{f"node {node}": [host(node)] for node in (*NODES, SPARE)},
    **{f"standby node {node}": [name] for node, name in zip(NODES, STANDBY_HOSTS, strict=True)},
}


def waiting_vltava(*clusters: Sequence[str]) -> Step:
    """A script can reach a broker that has not applied the preceding change yet. A reader types more slowly."""
    addresses = (" ".join(f"{name}:9644" for name in cluster) for cluster in clusters)
    waits = "; ".join(f"{AWAIT_METADATA} {it}" for it in addresses)
    return Step(f"""\
vltava() {{
  command vltava "$@" || return
  case $1 in acls | cluster | configs | partitions | topics | users)
    {waits}
  esac
}}
""")


class Machines:
    def __init__(self, folder: Path, package: Path) -> None:
        self.folder = folder
        self.hosts = machines.Machines(folder, package)
        self.hosts.shell.adapt = self.adapt
        self.home = self.hosts.home
        self.shells = {WORKSTATION: self.hosts.shell}
        self.shell_count = 0
        self.replacements = {"scrape_interval: 15s": "scrape_interval: 1s"}

    def start(self) -> None:
        self.hosts.start()
        self.hosts.start_minio()
        self.run(waiting_vltava([host(node) for node in (*NODES, SPARE)]))

        # The workstation gets the package for its alert rules.
        unit = (f"User=root\nGroup=root\nWorkingDirectory={self.folder}\n"
                f"ExecStart={shutil.which('prometheus')} --config.file=/etc/prometheus/prometheus.yml\n")
        self.hosts.run("apt-get install -qq ./vltava.deb >/dev/null && mkdir -p /etc/prometheus\n"
                       f"printf %s {shlex.quote(unit)} > /usr/lib/systemd/system/prometheus.service")

    def adapt(self, text: str) -> str:
        for shown, own in self.replacements.items():
            text = text.replace(shown, own)

        # `machines.adapt` does the same for the flags of `setup init`. These are lines of a properties file.
        key = "\nvltava.store.secret.access.key="
        text = text.replace(f"{key}MY_SECRET_KEY", f"{key}{SECRET_KEY}\nvltava.store.endpoint=http://{MINIO}")
        settings = "".join(f"{key}={value}\n" for key, value in SLOW_FAILOVER.items())
        return machines.adapt(text.replace("\nlog.dirs=", f"\n{settings}log.dirs="))

    def shell(self, name: str) -> Shell:
        """Root's shell on a machine."""
        if name not in self.shells:
            self.shell_count += 1
            shell = Shell(self.folder / f"shell-{self.shell_count}", {}, self.adapt)
            enter = self.hosts.inside(name, "env", "-C", "/var/root", "HOME=/var/root",
                                      "PATH=/usr/local/sbin:/usr/sbin:/usr/bin", "bash", "-e")
            print(f"exec {shlex.join(enter)}", file=shell.process.stdin, flush=True)
            self.shells[name] = shell
        return self.shells[name]

    def run(self, step: Step) -> str:
        """Runs a step on the machines that its first line names, or else on the workstation. Returns its output."""
        named = re.match(r"# On (.*)\n", step.commands)
        place = named[1] if named else "the workstation"
        expect(place in PLACES, f"there is no machine for `# On {place}`")

        printed = ""
        for number, name in enumerate(PLACES[place], 1):
            commands = step.commands.replace("\nID=1\n", f"\nID={number}\n")
            printed += self.shell(name).run(Step(commands, step.output))
        return printed

    def on(self, node: int, commands: str) -> str:
        return self.run(Step(f"# On node {node}\n{commands}\n"))

    def follow(self, address: str) -> str:
        return "".join(self.run(step) for step in steps(address))

    def kill(self, *nodes: int) -> None:
        """Ends these nodes with SIGKILL, all at once. They stay down."""
        kills = [f"ssh root@{host(node)} 'kill -9 $(cat /run/vltava.pid) || true; systemctl stop vltava' &\n"
                 for node in nodes]
        self.run(Step(f"(\n{''.join(kills)}wait\n)\n"))

    def wipe(self, *nodes: int) -> None:
        """Replaces machines with new ones that have the same names, and only the package."""
        for name in map(host, nodes):
            if shell := self.shells.pop(name, None):
                shell.close()
            self.hosts.lose(name)
        for node in nodes:
            self.hosts.add_host(host(node))
            self.hosts.open_tunnel(host(node))
        self.hosts.install(*nodes)

    def add_standby_hosts(self) -> None:
        """Starts three more machines that have only the package."""
        for name in STANDBY_HOSTS:
            self.hosts.add_host(name)
            self.run(Step(f"scp vltava.deb root@{name}: && ssh root@{name} apt-get install -qq ./vltava.deb\n"))
        self.run(waiting_vltava([host(node) for node in NODES], list(STANDBY_HOSTS)))

    def close(self) -> None:
        for name, shell in self.shells.items():
            if name != WORKSTATION:
                shell.close()
        self.hosts.close()
