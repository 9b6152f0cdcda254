"""The machines of the operator's pages, as directories and loopback addresses.

Node N is 127.0.9.N. Its shell and its services run in its own directory, so `/etc` and `/var` become relative paths.
The scripts in `bin` stand in for ssh, systemd and the change of users. All other commands are the real ones.
"""

import os
import re
import shutil
import sys
from pathlib import Path

from harness.environment import INTEROP, ROOT, VLTAVA
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step, steps, with_ports
from harness.ports import reserve_port
from harness.server import log_tail

WORKSTATION = 0
NETWORK = "127.0.9."
# A script can reach a broker that has not applied the preceding change yet. A reader's next command comes later.
AWAIT_METADATA = f"PYTHONPATH='{INTEROP}' '{sys.executable}' -BSm harness.metadata"
WAITING_VLTAVA = f"""\
vltava() {{
  command vltava "$@" || return
  case $1 in acls | cluster | configs | partitions | topics | users)
    {AWAIT_METADATA} node-1.example:9644 node-2.example:9644 node-3.example:9644 node-4.example:9644
  esac
}}
"""


class Machines:
    def __init__(self, folder: Path, replacements: dict[str, str]) -> None:
        self.folder = folder
        self.replacements = replacements
        self.ports = {usual: reserve_port() for usual in (8083, 9090, 9092, 9093, 9094, 9644)}
        environment = {
            "PATH": f"{INTEROP / 'manual/bin'}:{VLTAVA.parent}:{os.environ['PATH']}",
            "MACHINES": str(folder),
            "UNIT": str(ROOT / "deploy/vltava.service"),
            "PROMETHEUS_ADDRESS": f"127.0.0.1:{self.ports[9090]}",
            "VLTAVA_CONNECT_URL": f"http://localhost:{self.ports[8083]}",
        }
        self.shells = [Shell(self.install(machine), environment, self.adapt) for machine in range(5)]
        self.shells[WORKSTATION].run(Step(WAITING_VLTAVA))

    def root(self, machine: int) -> Path:
        return self.folder / f"{NETWORK}{machine}"

    def install(self, machine: int) -> Path:
        """Creates what the Debian packages would."""
        root = self.root(machine)
        for path in ("etc/vltava", "etc/prometheus", "var/lib/vltava", "usr/share/vltava"):
            (root / path).mkdir(parents=True)
        shutil.copy(ROOT / "deploy/helm/files/alerts.yaml", root / "usr/share/vltava")
        return root

    def adapt(self, text: str) -> str:
        for shown, own in self.replacements.items():
            text = text.replace(shown, own)
        text = re.sub(r"node-(\$?\w+)\.example", rf"{NETWORK}\1", text).replace("=DNS:", "=IP:")
        text = re.sub(r"/(?=(?:etc|var/lib)/vltava)", "", text)
        # The workstation's shell changes its directory.
        text = re.sub(r"(?=/etc/prometheus|/usr/share/vltava)", str(self.root(WORKSTATION)), text)
        settings = "".join(f"{key}={value}\n" for key, value in SLOW_FAILOVER.items())
        text = text.replace("\nlog.dirs=", f"\n{settings}log.dirs=")
        text = text.replace("scrape_interval: 15s", "scrape_interval: 1s")
        text = text.replace("connect serve", "connect serve --set listeners=http://localhost:8083")
        return with_ports(text, self.ports)

    def run(self, step: Step) -> None:
        """Runs a step on the machines that its first line names."""
        place = re.match(r"# On (?:each node|node (\d))\n", step.commands)
        machines = [WORKSTATION] if not place else [int(place[1])] if place[1] else [1, 2, 3]
        for machine in machines:
            commands = step.commands.replace("\nID=1\n", f"\nID={machine}\n")
            self.shells[machine].run(Step(commands, step.output))

    def follow(self, address: str) -> None:
        for step in steps(address):
            self.run(step)

    def close(self) -> None:
        for shell in self.shells:
            shell.close()
        for log in sorted(self.folder.glob("**/*.journal")):
            print(log, log_tail(log, 15), sep="\n")
