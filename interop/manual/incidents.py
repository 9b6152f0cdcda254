"""The records that must survive an incident, and the incidents that the default suite of this folder causes."""

from harness.pages import Step
from manual.machines import Machines


def read_orders(machines: Machines) -> list[str]:
    return sorted(machines.run(Step("vltava consume orders 2>/dev/null\n")).splitlines())


def write_orders(machines: Machines, prefix: str) -> list[str]:
    """Writes to all partitions of `orders` with `acks=all`. Returns the acknowledged values."""
    values = [f"{prefix}-{number}" for number in range(60)]
    lines = " ".join(f"{value}:{value}" for value in values)
    machines.run(Step(f"printf '%s\\n' {lines} | vltava produce orders --key-separator :\n"))
    return values


def replace_machine(machines: Machines) -> None:
    acknowledged = read_orders(machines) + write_orders(machines, "before")
    machines.wipe(3)
    acknowledged += write_orders(machines, "during")

    machines.follow("how-to/replace-a-machine.md")

    assert read_orders(machines) == sorted(acknowledged)


def survive_bucket_outage(machines: Machines) -> None:
    page = "how-to/bucket-outage.md"
    acknowledged = read_orders(machines)
    machines.hosts.kill_minio()
    acknowledged += write_orders(machines, "without-bucket")
    machines.run(Step("until vltava cluster conditions | grep store-failing; do sleep 1; done\n"))

    printed = machines.follow(f"{page}#1-see-what-is-affected")
    assert printed.count("error: ") == 1, printed
    machines.follow(f"{page}#3-watch-the-disks")
    machines.hosts.restart_minio()
    machines.follow(f"{page}#2-find-the-cause")
    machines.follow(f"{page}#check-the-result")

    assert read_orders(machines) == sorted(acknowledged)
