"""Causes an incident on the cluster of the production guides, and follows its runbook.

`test_pages.py` replaces a machine.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.environment import VLTAVA
from harness.pages import Step, steps
from harness.waiting import outlasting, wait_for
from manual.incidents import read_orders, write_orders
from manual.machines import NODES, WORKSTATION, Machines

SMALL_DISK_MB = 160


def fill_orders(machines: Machines) -> list[str]:
    """Writes records, and returns all that the topic must keep."""
    return sorted(read_orders(machines) + write_orders(machines, "before"))


def assert_orders_work(machines: Machines, acknowledged: list[str]) -> None:
    later = write_orders(machines, "after")
    assert read_orders(machines) == sorted(acknowledged + later)


def test_replace_a_disk(production):
    acknowledged = fill_orders(production)
    production.kill(2)
    disk = production.root(2) / "var/lib/vltava"
    shutil.rmtree(disk)
    (disk / "lost+found").mkdir(parents=True)
    acknowledged += write_orders(production, "during")

    production.follow("how-to/replace-a-disk.md")

    assert_orders_work(production, acknowledged)


@contextmanager
def small_disk(machines: Machines, node: int) -> Iterator[Path]:
    """Moves the data of a stopped node to a tmpfs."""
    disk = machines.root(node) / "var/lib/vltava"
    old = disk.rename(disk.with_name("old"))
    disk.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_MB}m", "tmpfs", disk], check=False).returncode:
        pytest.skip("this user may not mount a tmpfs")
    try:
        shutil.copytree(old, disk, dirs_exist_ok=True)
        yield disk
    finally:
        machines.kill(node)
        subprocess.run(["umount", "--lazy", disk], check=True)


def test_full_disk(production):
    acknowledged = fill_orders(production)
    production.run(Step("# On each node\nsystemctl stop vltava\n"))
    with small_disk(production, 2):
        production.run(Step("# On each node\nsystemctl start vltava\n"))
        production.run(Step(f"""\
vltava cluster health --wait 100
vltava topics create clicks --partitions 1 --config segment.bytes=8388608 --config diskless.enable=false
yes $(head -c 50000 /dev/zero | tr '\\0' x) | head -n {SMALL_DISK_MB * 20} | vltava produce clicks
until vltava cluster conditions | grep full-disk; do sleep 1; done
"""))

        # The page's limit is for a real disk.
        production.replacements["retention.bytes=10000000000"] = "retention.bytes=20000000"
        production.follow("how-to/full-disk.md")

        assert_orders_work(production, acknowledged)


def test_lost_quorum(production):
    acknowledged = fill_orders(production)
    production.kill(2, 3)
    production.wipe(2)
    production.wipe(3)
    journal = production.root(1) / "vltava.journal"
    start = journal.stat().st_size
    wait_for("node 1 to miss the quorum", lambda: b"waiting for the controller quorum" in journal.read_bytes()[start:])

    production.follow("how-to/repair-the-quorum.md")

    assert_orders_work(production, acknowledged)
    production.follow("reference/node-failures.md#a-node-has-the-wrong-metadata-log")


def test_power_cut(production):
    acknowledged = fill_orders(production)
    production.kill(*NODES)

    production.follow("how-to/power-cut.md")

    assert_orders_work(production, acknowledged)


def running_programs(machines: Machines) -> dict[str, Path]:
    pids = [(machines.root(node) / "vltava.pid").read_text().strip() for node in NODES]
    return {pid: Path("/proc", pid, "exe").resolve() for pid in pids}


def test_upgrade(machines):
    """Without VLTAVA_PREVIOUS, the old version is the binary under test."""
    previous = Path(os.environ.get("VLTAVA_PREVIOUS") or VLTAVA).resolve()
    for node in NODES:
        (machines.root(node) / "usr/bin/vltava").symlink_to(previous)
    machines.follow("how-to/cluster.md")
    machines.follow("how-to/security.md")
    acknowledged = fill_orders(machines)
    before = running_programs(machines)
    (machines.root(WORKSTATION) / "vltava_0.3.0_amd64.deb").write_text(str(VLTAVA))

    machines.follow("how-to/upgrading.md#steps")
    machines.follow("how-to/upgrading.md#check-the-result")

    after = running_programs(machines)
    assert set(after.values()) == {VLTAVA}
    assert after.keys().isdisjoint(before)
    assert_orders_work(machines, acknowledged)

    acknowledged = read_orders(machines)
    (machines.root(WORKSTATION) / "earlier.deb").write_text(str(previous))
    machines.follow("how-to/upgrading.md#go-back")

    returned = running_programs(machines)
    assert set(returned.values()) == {previous}
    assert returned.keys().isdisjoint(after)
    assert_orders_work(machines, acknowledged)


def test_restart_stops_no_node_whose_file_is_wrong(production):
    before = running_programs(production)
    production.run(Step("# On node 1\necho num.partitions=many >> /etc/vltava/server.properties\n"))

    production.run(Step(steps("how-to/resize-and-restart.md#restart")[0].commands, "…num.partitions…"))

    assert running_programs(production) == before


def test_rotate_certificates(production):
    acknowledged = fill_orders(production)
    before = running_programs(production)
    page = "how-to/rotate-certificates.md"

    production.follow(f"{page}#steps")
    production.follow(f"{page}#check-the-result")
    acknowledged += write_orders(production, "between")

    production.run(Step("cp ~/secrets/node.pem ~/old-node.pem\n"))
    for section in ("1-create-a-new-ca-and-trust-both", "2-give-each-node-a-new-key-and-certificate",
                    "check-the-result", "3-stop-trusting-the-old-ca"):
        production.follow(f"{page}#{section}")

    old_key = "vltava topics list --profile node -X ssl.keystore.location=$HOME/old-node.pem"
    production.run(Step(f"{old_key} --timeout-ms {outlasting(5000)} || echo rejected\n", "…UnknownCA…\nrejected"))
    assert running_programs(production) == before

    # Open connections keep their certificates. This makes the other two nodes connect with their new files.
    production.run(Step("# On node 3\nsystemctl restart vltava\n"))
    production.run(Step("vltava cluster health --wait 100\nvltava partitions elect --all\n"
                        "vltava cluster health --wait 100\n"))
    assert_orders_work(production, acknowledged)
