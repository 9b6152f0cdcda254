"""Vltava's commands for queues: docs/how-to/queues.md, `consume --share`, `groups`, and Kafka's share tools."""

import json
import random
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

import confluent_kafka

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.pages import Shell
from harness.waiting import TIMEOUT_SECONDS, wait_for
from queues.deliveries import IS_APACHE, SEED
from queues.workers import Queue, Worker
from tools import compare


def check_page(nodes: Cluster, report: Callable[[str], None]) -> None:
    with closing(Shell(nodes.folder, {"VLTAVA_BOOTSTRAP_SERVER": nodes.bootstrap})) as shell:
        shell.follow("how-to/queues.md")
    report("the commands of docs/how-to/queues.md print what it shows")


def reject(queue: Queue, count: int) -> None:
    before = len(queue.records("dlq."))
    queue.run(f"consume {queue.name} --share --group {queue.name} --follow --count {count} --ack reject --json")
    wait_for("the dead letters", lambda: len(queue.records("dlq.")) == before + count)


def contents(records: list[Any]) -> list[str]:
    return sorted(json.dumps([it["partition"], it["key"], it["value"], it["headers"]]) for it in records)


def redrive(queue: Queue, flags: str, expected: int, error: str = "") -> None:
    # Apache Kafka's dead letters have no topic id.
    if IS_APACHE and "recreated" not in error and "--skip-missing" not in flags:
        flags += " --allow-unverified"
    result = json.loads(queue.run(f"groups redrive {queue.name} --json {flags}", error))
    expect(result["records"] == expected, f"redrive {flags} of {queue.name}: {result}")


def check_redrive(nodes: Cluster, report: Callable[[str], None]) -> None:
    chance, count = random.Random(SEED), 620

    def field() -> bytes | None:
        return chance.choice([None, b"", chance.randbytes(chance.randrange(1, 300))])

    for copies in (False, True):
        queue = Queue(nodes, f"redrive-{copies}", 3, copies)
        producer = queue.producer({"compression.type": "zstd", "batch.num.messages": 40})
        for _ in range(count):
            headers = [(name, field()) for name in chance.choices(["a", "é", "__dlq.errors.offset"], k=3)]
            producer.produce(queue.name, field(), field(), chance.randrange(3), headers=headers[chance.randrange(4):])
        producer.flush(TIMEOUT_SECONDS)
        originals = queue.records()
        reject(queue, count)
        queue.run(f"produce dlq.{queue.name}", text="not a dead letter\n")
        for flags, expected in [("", count), ("--execute -n 7", 7), ("--execute", count - 7), ("--execute", 0)]:
            redrive(queue, flags, expected)
        marked = [it | {"headers": [*it["headers"], {"key": "vltava.redrive", "value": f"{queue.name}:{it['offset']}"}]}
                  for it in originals]
        expect(contents(queue.records()) == contents(originals + marked), "redrive has changed or lost records")
        check_failed_redrive(Queue(nodes, f"missing-{copies}", 1, copies), copies)
    if not IS_APACHE:
        check_unverified_redrive(Queue(nodes, "unverified", 1, False))
    report("redrive restores generated records once, and stops at those that it cannot restore")


def check_killed_redrive(nodes: Cluster, report: Callable[[str], None]) -> None:
    queue, count = Queue(nodes, "killed", 1, False), 1500
    queue.run("configs alter --group vltava-redrive.killed --set consumer.session.timeout.ms=2000")
    queue.run("produce killed", text="".join(f"{number}\n" for number in range(count)))
    reject(queue, count)
    command = [str(VLTAVA), "groups", "redrive", "killed", "--execute", "--allow-unverified", "-b", nodes.bootstrap]
    with closing(confluent_kafka.Consumer(nodes.client_settings | {"group.id": "unused"})) as watcher:
        def end() -> int:
            return watcher.get_watermark_offsets(confluent_kafka.TopicPartition("killed", 0), TIMEOUT_SECONDS)[1]

        def kill_two_runs() -> bool:
            """Starts two runs at once, and kills them as soon as one has stored a record."""
            before, runs = end(), [subprocess.Popen(command, stderr=subprocess.DEVNULL) for _ in range(2)]
            while end() == before and any(run.poll() is None for run in runs):
                time.sleep(0.001)
            for run in runs:
                run.kill()
                run.wait()
            return end() > before

        wait_for("a run that sends a record", kill_two_runs)
    wait_for("a whole run", lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0)
    values = sorted(int(it["value"]) for it in queue.records())
    expect(values == sorted([*range(count)] * 2), f"{count} jobs were redriven as {len(values) - count} records")

    # A new leader can write a dead letter again.
    source = {"topic": "killed", "partition": "0", "offset": str(count - 1), "group": "killed"}
    producer = queue.producer()
    producer.produce("dlq.killed", headers={f"__dlq.errors.{key}": it for key, it in source.items()})
    producer.flush(TIMEOUT_SECONDS)
    redrive(queue, "--execute" if IS_APACHE else "--execute --allow-unverified", 0)
    queue.run("groups delete vltava-redrive.killed")
    report("redrives that overlap or are killed send each record once")


def check_unverified_redrive(queue: Queue) -> None:
    queue.run(f"produce {queue.name}", text="a\nb\n")
    producer, flags = queue.producer(), f"--execute --allow-topic {queue.name}"
    for offset, more in [("0", {}), ("1", {"vltava.dlq.leader.epoch": "99"})]:
        source = {"topic": queue.name, "partition": "0", "offset": offset, "group": queue.name}
        producer.produce(f"dlq.{queue.name}", headers={f"__dlq.errors.{key}": it for key, it in source.items()} | more)
    producer.flush(TIMEOUT_SECONDS)
    redrive(queue, flags, 0, "--allow-unverified")
    redrive(queue, f"{flags} --allow-unverified", 1, "the log was truncated")


def check_failed_redrive(queue: Queue, copies: bool) -> None:
    alter = f"configs alter --topic {queue.name}"
    queue.run(f"produce {queue.name}", text=f"{random.Random(SEED).randbytes(2000).hex()}\nb\nc\n")
    reject(queue, 3)
    queue.run(f"{alter} --set max.message.bytes=1000")
    redrive(queue, "--execute -n 1", 0, "stopped at offset 0")
    queue.run(f"{alter} --delete max.message.bytes --set cleanup.policy=compact")
    redrive(queue, "--execute", 0, "--allow-compacted")
    queue.run(f"{alter} --delete cleanup.policy")
    redrive(queue, "--execute -n 1", 1)
    queue.run(f"kafka-topics --delete --topic {queue.name}")
    queue.run(f"topics create {queue.name}")
    redrive(queue, "--execute", 0, "was deleted")
    # These records are older than the dead letters, as they are in a restored topic.
    producer, earlier_ms = queue.producer(), int(time.time() - 3600) * 1000
    for value in "xy":
        producer.produce(queue.name, value, timestamp=earlier_ms)
    producer.flush(TIMEOUT_SECONDS)
    redrive(queue, "--execute", 0, "differs" if copies else "recreated")
    if copies:
        redrive(queue, "--execute --use-copies", 0, "--allow-topic")
    redrive(queue, f"--execute --use-copies --skip-missing --allow-topic {queue.name}", 2 if copies else 0)
    redrive(queue, "--execute", 0)
    values = "".join(it["value"] for it in queue.records())
    expect(values == ("xybc" if copies else "xy"), f"the recreated topic has {values}")


def check_groups(nodes: Cluster, report: Callable[[str], None]) -> None:
    queue, consume = Queue(nodes, "tasks"), "consume tasks --share --group new"
    queue.run("produce tasks", text="a\nb\nc\n")
    queue.run("groups reset-offsets new --share --topic tasks --to-offset 1 --execute")
    queue.run(f"{consume} --count 1 --ack release")
    records = [json.loads(line) for line in queue.run(f"{consume} --json").splitlines()]
    expect([(it["value"], it["delivery_count"]) for it in records] == [("b", 2), ("c", 1)], str(records))
    queue.run("groups reset-offsets new --all-topics --to-earliest --execute")
    described = queue.run("groups describe new")
    *position, _seconds, members = described.split()[-7:]
    expect((position, members) == (["tasks", "0", "0", "3", "3"], "0"), described)
    expect(queue.run(consume) == "a\nb\nc\n", "the reset had no effect")
    queue.run(f"{consume} --from earliest", "share.auto.offset.reset")
    queue.run("groups delete-offsets new tasks:0", "whole topics")
    queue.run("groups delete-offsets new tasks")
    expect("no offsets" in queue.run("groups describe new"), "the offsets were not deleted")
    queue.run("groups delete new")
    queue.run("consume tasks --group classic")
    queue.run("consume tasks --share --group classic", "GROUP_ID_NOT_FOUND")
    report("vltava groups describes, resets and deletes a share group")


def check_verifiable(nodes: Cluster, report: Callable[[str], None]) -> None:
    queue = Queue(nodes, "verified")
    queue.run("produce verified", text="a\nb\nc\n")
    tool = "kafka-verifiable-share-consumer --topic verified --group-id fresh --acknowledgement-mode sync --verbose"
    queue.run(f"{tool} --ack-pattern renew", "besides renew")
    output = queue.run(f"{tool} --ack-pattern accept,renew,reject --max-messages 4 --offset-reset-strategy earliest")
    events = [json.loads(line) for line in output.splitlines()]
    counts = [sum(it.get("ackTypeCounts", {}).get(kind, 0) for it in events) for kind in ("ACCEPT", "RENEW", "REJECT")]
    values = sorted(it["value"] for it in events if it["name"] == "record_data")
    expect(counts == [1, 1, 2] and values == list("abbc") and events[-1]["name"] == "shutdown_complete", output)
    report("kafka-verifiable-share-consumer follows its pattern")


def check_tools(nodes: Cluster, both: compare.Comparison) -> None:
    queue = Queue(nodes, "tools")

    def groups(*lines: str) -> None:
        for line in lines:
            both.same("kafka-share-groups", *line.split(), hide=[*compare.WORDS, r"(?<=Error: )(?!Exec|Delet).*"])

    queue.run("produce tools", text="a\nb\nc\n")
    both.write("offsets.csv", "tools,0,2\n")
    reset, describe = "--reset-offsets --group {own}", "--describe --group {own}"
    groups(f"{reset} --topic tools --to-earliest", f"{reset} --topic tools --to-offset 9 --dry-run",
           f"{reset} --topic tools:0 --to-offset 1 --execute", describe,
           f"{reset} --all-topics --to-current --export --dry-run", f"{reset} --from-file offsets.csv --execute")
    for flags in (["--release"], ["--reject"]):
        both.same("kafka-console-share-consumer", "--topic", "tools", "--group", "{own}", "--max-messages", "1",
                  "--formatter-property", "print.delivery=true", *flags)
    groups(f"{reset} --all-topics --to-datetime 2020-01-01T00:00:00.000 --execute")
    both.same("kafka-share-consumer-perf-test", "--topic", "tools", "--group", "{own}", "--num-records", "3",
              "--show-consumer-stats", "--timeout", "60000", hide=[r"\d+-[-\d :]+|\d+\.\d+|\d+(?=\n)"])
    with Worker(queue, "librdkafka"):
        queue.wait_until_finished()
        groups(*(f"--describe --group tools {view} {verbose}" for view in ("", "--members", "--state")
                 for verbose in ("", "--verbose")))
        # The order is unspecified: Java's depends on hash collisions of the random group names.
        for flags in ([], ["--state", "empty"]):
            both.same("kafka-share-groups", "--list", *flags, sort=True, live=True)
        groups("--delete --group tools --group none",
               "--reset-offsets --group tools --all-topics --to-latest --execute",
               "--delete-offsets --group tools --topic tools", "--describe --group none")
        both.same("kafka-consumer-groups", "--describe", "--group", "tools", hide=compare.WORDS)
    groups("--delete-offsets --group {own} --topic tools", describe, f"{describe} --members",
           "--delete --group {own}")
