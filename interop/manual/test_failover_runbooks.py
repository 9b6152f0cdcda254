"""Sets up a standby beside the production cluster, rehearses, loses the primary, fails over and fails back."""

import json

from harness.pages import Step, steps
from harness.waiting import wait_for
from manual.incidents import read_orders, write_orders
from manual.machines import NODES, Machines

FAIL_BACK = "how-to/fail-back.md"
SAVED = [f"saved-{number}" for number in range(10)]


def test_failover_and_failback(production):
    acknowledged = read_orders(production) + write_orders(production, "before")
    production.add_standby_hosts()
    production.follow("how-to/disaster-recovery.md")
    wait_for("the standby without the rehearsal's record", lambda: on_standby(production) == sorted(acknowledged))

    lose_primary(production)
    production.follow("how-to/fail-over.md")
    assert on_standby(production) == sorted(acknowledged)
    production.run(Step("echo on-standby | vltava produce orders --partition 0 --profile standby\n"))

    production.follow(FAIL_BACK)
    expected = sorted([*acknowledged, "on-standby", *SAVED])
    assert read_orders(production) == expected
    assert [it for it in consume(production, "prod") if it in ("on-standby", *SAVED)] == ["on-standby", *SAVED]
    assert copies(production) == []
    wait_for("the saved records on the standby", lambda: on_standby(production) == expected)


def test_resend_while_a_broker_is_down(production):
    acknowledged = read_orders(production)
    production.add_standby_hosts()
    production.follow("how-to/disaster-recovery.md#prepare")
    lose_primary(production)
    production.follow("how-to/fail-over.md")
    all_steps = steps(FAIL_BACK)
    resend = next(step for step in all_steps if "--delete" in step.commands)
    for step in all_steps[:all_steps.index(resend)]:
        production.run(step)

    # This creates the transaction coordinators' topic, which can need all three brokers.
    production.run(Step("vltava transactions describe none --profile prod || true\n"))
    production.kill(3)
    printed = production.run(Step(resend.commands.rstrip() + " || echo failed\n", "failed"))
    assert "10 records sent; copies deleted: 0 of 2" in printed
    assert "cannot list its copies" in printed
    assert len(copies(production)) == 3

    production.run(Step("# On node 3\nsystemctl start vltava\n"))
    production.run(Step('until [ "$(vltava cluster describe | grep -c alive)" = 3 ]; do sleep 1; done\n'))
    production.run(Step(resend.commands, "0 records sent; copies deleted: 3 of 3"))
    assert read_orders(production) == sorted(acknowledged + SAVED)


def lose_primary(machines: Machines) -> None:
    """The primary acknowledges `SAVED`, which the standby sees but does not copy."""
    offsets = Step("vltava groups describe shop --profile standby || true\n")
    wait_for("the group's offsets", lambda: "orders" in machines.run(offsets))
    machines.run(Step("vltava mirrors pause primary --profile standby\n"))
    wait_for("the pause", lambda: mirrored(machines)["state"] == "paused")
    machines.run(Step(f"printf '%s\\n' {' '.join(SAVED)} | vltava produce orders --partition 0\n"))
    wait_for("the lag", lambda: mirrored(machines)["lag"] == len(SAVED))

    machines.kill(*NODES)
    machines.run(Step("vltava mirrors resume primary --profile standby\n"))
    wait_for("the stall", lambda: mirrored(machines)["state"] == "stalled")


def mirrored(machines: Machines) -> dict:
    printed = machines.run(Step("vltava mirrors describe primary --profile standby --json 2>/dev/null\n"))
    return next(topic for topic in json.loads(printed)["mirrors"][0]["topics"] if topic["name"] == "orders")


def consume(machines: Machines, profile: str) -> list[str]:
    return machines.run(Step(f"vltava consume orders --profile {profile} 2>/dev/null\n")).splitlines()


def on_standby(machines: Machines) -> list[str]:
    return sorted(consume(machines, "standby"))


def copies(machines: Machines) -> list[str]:
    listed = "".join(machines.on(node, "ls /var/lib/vltava") for node in NODES)
    return [name for name in listed.split() if name.endswith("-stray")]
