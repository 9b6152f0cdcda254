"""The checks at the end of each round, when the faults have ended and the producers are finishing."""

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from confluent_kafka import KafkaException

from crossing.rig import Rig
from crossing.servers import CommandError, Unreadable
from crossing.steps import Mistake
from crossing.violations import Leftovers, Violation, WorkStopped, WrongRecords
from harness.expectations import CheckError

# Generous, because many suites share a few cores. A passing round never waits this long.
LIMIT_SECONDS = 180
POLL_SECONDS = 0.5
MAX_POLL_SECONDS = 3
# The nodes share the disk of this machine, whose free space is no part of a test.
IGNORED_CHECKS = ("disk-low", "disk-full")


@dataclass(frozen=True)
class Condition:
    name: str
    # The subject, the problem and the cause.
    text: str
    command: str


def conditions(rig: Rig) -> list[Condition]:
    """All that `cluster health` reports, with the warnings."""
    found = []
    for finding in rig.servers.query("cluster health", codes=(0, 3))["findings"]:
        for it in finding.get("conditions", []):
            text = f"{json.dumps(it['subject'])}: {it['problem']}: {it['cause']}"
            found.append(Condition(it["name"], text, it["command"]))
        if "conditions" not in finding and finding["check"] not in IGNORED_CHECKS:
            # A check of the whole cluster has its command only in the remedy.
            command = re.search(r"`(vltava [^`]*)`", finding["remedy"])
            text = f"{finding['problem']}: {finding['cause']}"
            found.append(Condition(finding["check"], text, command[1] if command else ""))
    return found


class Operator:
    """Knows nothing but the conditions. It runs the command of each that names a mistake, once."""

    def __init__(self, rig: Rig, mistakes: Sequence[Mistake] = ()) -> None:
        self.rig = rig
        self.mistakes = list(mistakes)

    def attend(self) -> None:
        servers = self.rig.servers
        if not self.mistakes or not servers.main.is_in_sync():
            return
        for condition in conditions(self.rig):
            for mistake in [it for it in self.mistakes if all(clue in condition.text for clue in it.clues)]:
                self.mistakes.remove(mistake)
                servers.note(f"  {condition.name}: {condition.text}")
                if not condition.command:
                    raise WorkStopped(f"the remedy of {condition.name} has no command")
                if mistake.remove_cause:
                    mistake.remove_cause()
                servers.note(f"  remedy: {condition.command}")
                try:
                    servers.shell(condition.command)
                except CommandError as error:
                    raise WorkStopped(f"the remedy of {condition.name} fails: {error}") from None


def await_none(operator: Operator, problems: Callable[[], list[str]], violation: type[Violation],
               seconds: float) -> None:
    deadline = time.monotonic() + seconds
    delay = POLL_SECONDS
    while True:
        for process in operator.rig.processes():
            try:
                process.running()
            except CheckError as error:
                raise WorkStopped(str(error)) from None
        found = []
        for query in (operator.attend, problems):
            try:
                found += query() or []
            except (CommandError, Unreadable, KafkaException) as error:
                found.append(str(error))
        if not found:
            return
        if time.monotonic() > deadline:
            unnamed = [f"no condition has the texts {it.clues}" for it in operator.mistakes]
            raise violation(*found, *unnamed)
        time.sleep(delay)
        delay = min(delay * 1.1, MAX_POLL_SECONDS)


def check_work_continues(operator: Operator, seconds: float = LIMIT_SECONDS) -> None:
    """Rule 2. Each partition accepts new records, and each reader gets all that it must."""
    rig = operator.rig
    waiting = list(rig.readers)

    def unfinished() -> list[str]:
        if found := [problem for topic in rig.topics for problem in topic.unfinished()]:
            return found
        while waiting:
            if found := list(waiting[0].unfinished()):
                return found
            waiting.pop(0)
        return []

    try:
        await_none(operator, unfinished, WorkStopped, seconds)
    except WorkStopped:
        # Readers also wait for records that are lost, and then the loss is the better report.
        if not any(it.producer and it.producer.is_alive() for it in rig.topics):
            for topic in rig.topics:
                try:
                    differences = list(topic.ledger.compare(rig.servers.read(topic.name, topic.ledger.ends(), 5)))
                except Unreadable as error:
                    differences = [str(error)]
                for difference in differences[:3]:
                    rig.servers.note(f"  {topic.name}: {difference}")
        raise


def check_records(rig: Rig, seconds: float = LIMIT_SECONDS) -> None:
    """Rule 1. A new consumer reads each topic from its start. A wrong record is a failure at once."""
    problems = [problem for reader in rig.readers for problem in reader.wrong_records()]
    for topic in rig.topics:
        try:
            log = rig.servers.read(topic.name, topic.ledger.ends(), seconds)
        except Unreadable as error:
            problems.append(str(error))
        else:
            problems += [f"{topic.name}: {it}" for it in topic.ledger.compare(log)]
    if problems:
        raise WrongRecords(*problems)


def leftovers(rig: Rig) -> Iterator[str]:
    servers = rig.servers
    yield from (f"{it.name}: {it.text}" for it in conditions(rig))
    for transaction in servers.query("transactions list --state Ongoing")["transactions"]:
        yield f"a transaction is open: {transaction}"
    topics = servers.main.topics().values()
    for broker in servers.main.brokers:
        assigned = {f"{topic.topic}-{it.id}" for topic in topics for it in topic.partitions.values()
                    if broker.id in it.replicas}
        logs = {it.parent.name for it in broker.data.glob("*/*.log")} - {"__cluster_metadata-0"}
        yield from (f"{broker} keeps the directory {it}" for it in sorted(logs - assigned))


def check_nothing_is_left(operator: Operator, seconds: float = LIMIT_SECONDS) -> None:
    """Rule 3. No condition, no warning, no open transaction and no log without a replica remains."""
    await_none(operator, lambda: list(leftovers(operator.rig)), Leftovers, seconds)
