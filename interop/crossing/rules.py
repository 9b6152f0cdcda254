"""The checks at the end of each round, when the faults have ended and the producers are finishing."""

import json
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from confluent_kafka import KafkaException

from crossing.mistakes import Mistake
from crossing.rig import Rig
from crossing.servers import CommandError, Unreadable
from crossing.violations import Leftovers, Violation, WorkStopped, WrongRecords
from harness.expectations import CheckError

# Generous, because many suites share a few cores. A passing round never waits this long.
LIMIT_SECONDS = 300
POLL_SECONDS = 0.5
MAX_POLL_SECONDS = 3
NOTE_SECONDS = 15
MAX_LOCAL_SEGMENTS = 2
# The nodes share the disk of this machine, whose free space is no part of a test.
IGNORED_CHECKS = ("disk-low", "disk-full")


@dataclass(frozen=True)
class Condition:
    name: str
    # The subject, the problem and the cause.
    text: str
    command: str
    remedy: str

    def command_for(self, mistake: Mistake) -> str:
        return first_command(self.remedy, mistake.choice) if mistake.choice else self.command


def first_command(remedy: str, start: str = "vltava ") -> str:
    return next((it for it in re.findall(r"`([^`]*)`", remedy) if it.startswith(start)), "")


def conditions(rig: Rig) -> list[Condition]:
    """All that `cluster health` reports, with the warnings."""
    found = []
    for finding in rig.servers.query("cluster health", codes=(0, 3))["findings"]:
        for it in finding.get("conditions", []):
            text = f"{json.dumps(it['subject'])}: {it['problem']}: {it['cause']}"
            found.append(Condition(it["name"], text, it["command"], it["remedy"]))
        if "conditions" not in finding and finding["check"] not in IGNORED_CHECKS:
            # A check of the whole cluster has its command only in the remedy.
            text = f"{finding['problem']}: {finding['cause']}"
            found.append(Condition(finding["check"], text, first_command(finding["remedy"]), finding["remedy"]))
    return found


def attend(rig: Rig) -> None:
    """The operator, who runs the command of each condition that names a mistake, once, or that stops the sink."""
    has_deleted = any(it.was_recreated or any(entry.is_deleted for entry in it.ledger.entries) for it in rig.topics)
    if not (rig.mistakes or has_deleted) or not rig.servers.main.is_in_sync():
        return
    for condition in conditions(rig):
        if is_deletion_under_sink(rig, condition):
            rig.servers.note(f"  {condition.name}: {condition.text}")
            rig.servers.shell(condition.command)
        for slip, mistake in list(rig.mistakes.items()):
            if all(clue in condition.text for clue in mistake.clues):
                del rig.mistakes[slip]
                apply_remedy(rig, condition, mistake)


def apply_remedy(rig: Rig, condition: Condition, mistake: Mistake) -> None:
    rig.servers.note(f"  {condition.name}: {condition.text}")
    command = condition.command_for(mistake)
    if not command:
        raise WorkStopped(f"the remedy of {condition.name} lacks the command: {condition.remedy}")
    with mistake.around_command():
        rig.servers.note(f"  remedy: {command}")
        try:
            rig.servers.shell(command)
        except CommandError as error:
            # After a change of the controller, the client repeats a CreateTopics that may have taken effect.
            if "TOPIC_ALREADY_EXISTS" not in str(error):
                raise WorkStopped(f"the remedy of {condition.name} fails: {error}") from None


def await_none(rig: Rig, problems: Callable[[], list[str]], violation: type[Violation], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    next_note = time.monotonic() + NOTE_SECONDS
    delay = POLL_SECONDS
    while True:
        for process in rig.processes():
            try:
                process.running()
            except CheckError as error:
                raise WorkStopped(str(error)) from None
        found = []
        for query in (lambda: attend(rig), problems):
            try:
                found += query() or []
            except (CommandError, Unreadable, KafkaException) as error:
                found.append(str(error))
        if not found:
            return
        if time.monotonic() > deadline:
            unnamed = [f"no condition has the texts {it.clues}" for it in rig.mistakes.values()]
            raise violation(*found, *unnamed)
        if time.monotonic() > next_note:
            next_note += NOTE_SECONDS
            rig.servers.note(f"  waiting: {found[0]:.200}")
        time.sleep(delay)
        delay = min(delay * 1.1, MAX_POLL_SECONDS)


def untiered_segments(rig: Rig) -> Iterator[str]:
    """Each tiered topic has `local.retention.bytes=1`, so only the newest segments may stay on a disk."""
    for topic in rig.servers.query(f"topics describe {' '.join(it.name for it in rig.topics)}")["topics"]:
        for partition in (it for it in topic["partitions"] if "local_start_offset" in it):
            for broker in rig.servers.main.brokers:
                name = f"{topic['name']}-{partition['partition']}"
                if (count := len(broker.segments(name))) > MAX_LOCAL_SEGMENTS:
                    yield f"{broker} keeps {count} segments of the tiered partition {name}"


def check_work_continues(rig: Rig, seconds: float = LIMIT_SECONDS) -> None:
    """Rule 2. Each partition accepts new records, each reader gets all that it must, and tiering catches up."""
    waiting = list(rig.readers)

    def unfinished() -> list[str]:
        if found := [problem for topic in rig.topics for problem in topic.unfinished()]:
            return found
        while waiting:
            if found := list(waiting[0].unfinished()):
                return found
            waiting.pop(0)
        losses = [f"no condition reports the loss from {slip}" for slip, it in rig.mistakes.items() if it.is_loss]
        return [*losses, *untiered_segments(rig)]

    await_none(rig, unfinished, WorkStopped, seconds)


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


def is_compaction_of_jobs(rig: Rig, condition: Condition) -> bool:
    """With `compact,delete`, a broker cannot tell whether compaction or retention has emptied the start of a log."""
    compacted = [it.name for it in rig.topics if it.ledger.is_compacted]
    return condition.name == "share-records-deleted" and any(f'"topic": "{it}"' in condition.text for it in compacted)


def is_deletion_under_sink(rig: Rig, condition: Condition) -> bool:
    """A sink reports a recreated topic, and records that were deleted before it had committed their offsets."""
    keys = [f"{it.name} (recreated)" for it in rig.topics if it.was_recreated]
    keys += [f"{it.name} (gap)" for it in rig.topics if any(entry.is_deleted for entry in it.ledger.entries)]
    return condition.name == "copy-unverified" and any(f'"key": "{it}"' in condition.text for it in keys)


def is_expiry_under_table(condition: Condition) -> bool:
    """After a delay beyond `delete.retention.ms`, the log says nothing about rows below its start."""
    return condition.name == "table-differs" and "delete.retention.ms" in condition.text


def leftovers(rig: Rig) -> Iterator[str]:
    servers = rig.servers
    for condition in conditions(rig):
        # Rule 2 has shown that the queue and the tables got every record that they had to.
        if is_compaction_of_jobs(rig, condition) or is_expiry_under_table(condition):
            servers.note(f"  {condition.name}: {condition.text}")
            servers.shell(condition.command)
        yield f"{condition.name}: {condition.text}"
    for transaction in servers.query("transactions list --state Ongoing")["transactions"]:
        yield f"a transaction is open: {transaction}"
    topics = servers.main.topics().values()
    for broker in servers.main.brokers:
        assigned = {f"{topic.topic}-{it.id}" for topic in topics for it in topic.partitions.values()
                    if broker.id in it.replicas}
        logs = {it.parent.name for it in broker.data.glob("*/*.log")} - {"__cluster_metadata-0"}
        yield from (f"{broker} keeps the directory {it}" for it in sorted(logs - assigned))


def check_nothing_is_left(rig: Rig, seconds: float = LIMIT_SECONDS) -> None:
    """Rule 3. No condition, no warning, no open transaction and no log without a replica remains."""
    await_none(rig, lambda: list(leftovers(rig)), Leftovers, seconds)
