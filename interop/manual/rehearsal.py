"""Follows the runbook for rehearsing a restore, while the production cluster runs."""

from harness.expectations import expect
from harness.pages import Step, steps
from manual.machines import SPARE, Machines

ON_SPARE = "# On the spare machine\n"
# The reader leaves the command running in a terminal of its own.
IN_OWN_TERMINAL = """\
{ exec COMMAND } > terminal.log 2>&1 & rehearsal=$!
until grep -qs '^stop it with' terminal.log || ! kill -0 $rehearsal; do sleep 0.2; done
cat terminal.log
"""
STOP = "kill $rehearsal\nwait $rehearsal\ncat terminal.log\nrm terminal.log\n"
LIST_FILES = "ls -A . /etc/vltava"
CONSUME = "vltava consume orders --command-config vltava-rehearsal/client.properties\n"


def rehearse(production: Machines) -> list[str]:
    """Returns the records of `orders` that the rehearsal had."""
    before = production.on(SPARE, LIST_FILES)
    copy, start, read, clean_up, compare = steps("how-to/rehearse-a-restore.md")

    production.run(copy)
    command = start.commands.removeprefix(ON_SPARE)
    production.run(Step(ON_SPARE + IN_OWN_TERMINAL.replace("COMMAND", command), start.output))
    production.run(read)
    records = production.run(Step(ON_SPARE + CONSUME)).splitlines()
    expect(records.count("hello") == 1, f"the rehearsal has the first record {records.count('hello')} times")

    production.run(Step(ON_SPARE + STOP, "the rehearsal has ended…"))
    production.run(clean_up)
    after = production.on(SPARE, LIST_FILES)
    expect(after == before, f"the rehearsal has left files: {after}")

    production.run(compare)
    production.run(Step("vltava cluster health --wait 120\n", "the cluster is healthy"))
    return records
