"""Causes an incident on the cluster of the production guides, and follows its runbook.

`test_pages.py` replaces a machine.
"""

import os
import shutil
from pathlib import Path

from harness.environment import VLTAVA
from harness.pages import Step, steps
from manual.incidents import read_orders, write_orders
from manual.machines import NODES, Machines
from setup.machines import build_package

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
    production.on(2, "mount -t tmpfs new /var/lib/vltava && mkdir /var/lib/vltava/lost+found")
    acknowledged += write_orders(production, "during")

    production.follow("how-to/replace-a-disk.md")

    assert_orders_work(production, acknowledged)


def test_full_disk(production):
    acknowledged = fill_orders(production)
    production.on(2, f"""\
systemctl stop vltava
cp -a /var/lib/vltava /var/old
mount -t tmpfs -o size={SMALL_DISK_MB}m small /var/lib/vltava
cp -a /var/old/. /var/lib/vltava
systemctl start vltava""")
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
    production.on(1, ": > /var/log/units/vltava.log")
    production.wipe(2, 3)
    production.on(1, "until journalctl -u vltava | grep 'waiting for the controller quorum'; do sleep 1; done")

    production.follow("how-to/repair-the-quorum.md")

    assert_orders_work(production, acknowledged)
    production.follow("reference/node-failures.md#a-node-has-the-wrong-metadata-log")


def test_power_cut(production):
    acknowledged = fill_orders(production)
    production.kill(*NODES)

    production.follow("how-to/power-cut.md")

    assert_orders_work(production, acknowledged)


def running_programs(machines: Machines) -> dict[tuple[int, str], str]:
    """The binary of each node's process."""
    found = {}
    for node in NODES:
        pid = machines.on(node, "cat /run/vltava.pid").strip()
        found[node, pid] = machines.on(node, f"readlink /proc/{pid}/exe").strip()
    return found


def test_upgrade(machines, folder):
    """Without VLTAVA_PREVIOUS, the old version is the binary under test."""
    previous = Path(os.environ.get("VLTAVA_PREVIOUS") or VLTAVA).resolve()
    (folder / "earlier").mkdir()
    earlier = build_package(folder / "earlier", "/run/earlier", version="0.2.0")
    shutil.copy(earlier, machines.home / "earlier.deb")
    shutil.copy(machines.home / "vltava.deb", machines.home / "vltava_0.3.0_amd64.deb")
    machines.run(Step(f"# On each node\ntouch /run/earlier && mount --bind {previous} /run/earlier\n"
                      f"apt-get install -qq {earlier}\n"))
    for step in steps("how-to/security.md#your-own-files")[:3]:
        machines.run(step)
    # This cluster has no registry.
    for step in steps("how-to/secure-platform.md#add-an-application"):
        machines.run(Step(step.commands, step.output.replace(" shop/registry-client.properties,", "")))
    acknowledged = fill_orders(machines)
    before = running_programs(machines)

    machines.follow("how-to/upgrading.md#steps")
    machines.follow("how-to/upgrading.md#check-the-result")

    after = running_programs(machines)
    assert set(after.values()) == {"/run/vltava-binary"}
    assert after.keys().isdisjoint(before)
    assert_orders_work(machines, acknowledged)

    acknowledged = read_orders(machines)
    machines.follow("how-to/upgrading.md#go-back")

    returned = running_programs(machines)
    assert set(returned.values()) == {"/run/earlier"}
    assert returned.keys().isdisjoint(after)
    assert_orders_work(machines, acknowledged)


def test_restart_stops_no_node_whose_file_is_wrong(production):
    before = running_programs(production)
    production.on(1, "echo num.partitions=many >> /etc/vltava/server.properties")

    production.run(Step(steps("how-to/resize-and-restart.md#restart")[0].commands, "…num.partitions…"))

    assert running_programs(production) == before


def test_restart(production):
    acknowledged = fill_orders(production)
    before = running_programs(production)

    production.follow("how-to/resize-and-restart.md#restart")

    assert running_programs(production).keys().isdisjoint(before)
    assert_orders_work(production, acknowledged)
