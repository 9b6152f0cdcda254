"""Runs the commands of the standby's pages on two small clusters, and mirrors schemas and a tiered topic."""

import re
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from harness.cluster import cluster
from harness.environment import VLTAVA
from harness.expectations import expect_equal, expect_in
from harness.pages import Shell
from harness.ports import reserve_address
from harness.topics import await_leaders
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.standby_pages import Commands, without_security
from mirrors.support import await_end, batches, client_file, describe, run, vltava


def page(address: str) -> str:
    with urllib.request.urlopen(f"http://{address}", timeout=TIMEOUT_SECONDS) as response:
        return str(response.read().decode())


def check_runbook(folder: Path) -> Iterator[str]:
    pages = Commands()
    terminal = Shell(folder, {}, without_security)
    shell = terminal.run
    with (closing(terminal), cluster("primary", folder, {}) as primary,
          cluster("standby", folder, {}) as standby):
        client_file(primary, "primary")
        client_file(standby, "standby")
        vltava(primary, "topics create orders")
        vltava(primary, "produce orders", lines="a\nb\nc\n")
        expect_equal("the first record", vltava(primary, "consume orders --group billing --count 1"), "a\n")
        expect_in("1 group with offsets", shell(pages.prepare))
        await_end(standby, "primary", "orders", 3)
        wait_for("the group", lambda: re.search(r"orders +0 +1 ", vltava(standby, "groups describe")))
        expect_in("mirror 'primary'", vltava(standby, "produce orders", code=1, lines="early\n"))
        yield "the standby has the records and the group, and names the mirror to a producer"

        shell(pages.rehearse)
        expect_in("rejoined", shell(pages.rejoin))
        wait_for("the copy", lambda: describe(standby, "primary")["orders"]["state"] == "mirroring")
        yield "the standby follows again after a rehearsal"

        vltava(standby, "mirrors pause primary")
        vltava(primary, "produce orders", lines="unmirrored\n")
        wait_for("the lag", lambda: describe(standby, "primary")["orders"]["lag"] == 1)
        primary.brokers[0].kill()
        output = shell(pages.fail_over)
        expect_in("may be lost: 1 record seen", output)
        vltava(standby, "produce orders", lines="d\n")
        expect_equal("the standby's records", vltava(standby, "consume orders --group billing --count 3"), "b\nc\nd\n")
        expect_in("are suspended", output)
        expect_in("has records of orders that are not here", shell(pages.accept))
        expect_equal("the suspension", "suspended" in vltava(standby, "mirrors describe primary"), False)
        yield "a failover reports the loss, and the group continues"

        primary.brokers[0].start()
        await_leaders(primary, "orders")
        vltava(primary, "topics create retired")
        output = shell(pages.go_back)
        expect_in("save and truncate 1 record", output)
        expect_in("topic retired exists only here", output)
        expect_in("`vltava topics delete retired`", vltava(primary, "mirrors promote standby --dry-run", code=1))
        vltava(primary, "topics delete retired")
        shell(pages.promote)
        vltava(primary, "produce orders", lines="e\n")
        expect_equal("the group's next record", vltava(primary, "consume orders --group billing --count 1"), "e\n")
        expect_in("1 record sent", shell(pages.resend))
        expect_in("continue the existing topic", shell(pages.protect))
        wait_for("the saved record", lambda: "unmirrored" in vltava(standby, "consume orders"))
        for nodes in (primary, standby):
            records = vltava(nodes, "consume orders")
            expect_equal(f"the records of the {nodes.name}", records, "a\nb\nc\nd\ne\nunmirrored\n")
        yield "the way back saves the truncated record, and the standby follows again"

        vltava(standby, "mirrors alter primary --config sync.interval.ms=200")
        wait_for("the group", lambda: re.search(r"orders +0 +7 ", vltava(standby, "groups describe")))
        vltava(primary, "groups delete billing")
        # The progress of `log resend` is a lower offset of the same topic, in a group that stays.
        wait_for("the deletion", lambda: not re.search(r"orders +0 +7 ", vltava(standby, "groups describe")))
        yield "the deletion of a group follows, although the group once had members on the standby"


def check_services(folder: Path) -> Iterator[str]:
    old, new, console, metrics = (reserve_address() for _ in range(4))
    services = {"vltava.registry.listener": new, "vltava.console.listener": console,
                "vltava.metrics.listener": metrics, "vltava.store.url": f"file://{folder}/store",
                "log.retention.check.interval.ms": 200, "remote.log.manager.task.interval.ms": 200}

    def register(address: str, kind: str, code: int = 0) -> str:
        (folder / "schema.avsc").write_text(f'"{kind}"')
        return run(folder, VLTAVA, "schemas", "register", kind, "schema.avsc", "--registry", f"http://{address}",
                   code=code)

    with (cluster("old", folder, {"vltava.registry.listener": old}) as source,
          cluster("new", folder, services) as target):
        client_file(source, "old")
        wait_for("the registries", lambda: page(f"{old}/subjects") and page(f"{new}/subjects"))
        register(old, "string")
        vltava(source, "topics create events --config segment.bytes=1048576")
        vltava(target, "mirrors create old --source old.properties --topics events")
        wait_for("the schema", lambda: "string" in page(f"{new}/schemas/ids/1"))
        expect_in("mirror 'old'", register(new, "int", code=1))
        lag = 'vltava_mirror_lag_records{mirror="old",topic="_schemas"} 0'
        wait_for("the metric", lambda: lag in page(f"{metrics}/metrics"))
        expect_in('href="topics/events"', page(f"{console}/mirrors"))
        yield "the registry serves mirrored schemas, and the metrics and the console show the mirror"

        vltava(target, "configs alter --topic events --set remote.storage.enable=true --set local.retention.bytes=1")
        lines = "".join(f"{number:09999}\n" for number in range(400))
        vltava(source, "produce events", lines=lines)
        await_end(target, "old", "events", 400)
        wait_for("the move to the store", lambda: 0 not in batches(target.brokers[0], "events-0"))
        vltava(target, "mirrors promote old --idle 0")
        vltava(target, "produce events", lines="last\n")
        expect_equal("the tiered topic", vltava(target, "consume events"), lines + "last\n")
        register(new, "long")
        expect_in("long", page(f"{new}/schemas/ids/2"))
        yield "a mirrored topic can be tiered, and the registry continues after the switch"

        register(old, "double")
        expect_in("double", page(f"{old}/schemas/ids/2"))
        client_file(target, "new")
        vltava(source, "mirrors create new --source new.properties --topics _schemas --truncate")
        wait_for("the reload", lambda: "long" in page(f"{old}/schemas/ids/2"))
        vltava(source, "mirrors promote new --idle 0")
        register(old, "float")
        expect_in("float", page(f"{old}/schemas/ids/3"))
        yield "the registry drops the schemas that the way back truncates"
