"""The library with Apache's programs: Kafka as its broker, a Java application before it, and Kafka's tools."""

import re
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.cluster import Cluster, cluster
from harness.environment import IS_LONG, VLTAVA, Kind
from harness.expectations import expect
from harness.kafka_tools import KafkaTools
from harness.waiting import TIMEOUT_SECONDS
from streams.brokers import SHORT_SESSIONS
from streams.kills import Failures
from streams.programs import Instance, example, java
from streams.words import EXACTLY_ONCE, SHORT_TIMEOUTS, WordCount, final_results, results

CLASSES = {
    "kafka-streams-groups": "org.apache.kafka.tools.streams.StreamsGroupCommand",
    "kafka-streams-application-reset": "org.apache.kafka.tools.StreamsResetter",
}


def vltava_tool(nodes: Cluster, tool: str, *words: str) -> str:
    command = [str(VLTAVA), tool, "--bootstrap-server", nodes.bootstrap, *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    expect(done.returncode == 0, f"{' '.join(command)} failed: {done.stderr}")
    return done.stdout


def count_with_failover(nodes: Cluster, name: str, group: list[str]) -> None:
    """Two instances choose their protocol, and one takes over the tasks of the other."""
    with WordCount(nodes, name, "counts-and-sums") as run:
        first, _ = (run.start(example(), it, EXACTLY_ONCE | SHORT_TIMEOUTS) for it in ["first", "second"])
        failures = Failures(run)
        failures.catch_up()
        failures.settle(2)
        expect(run.group()[:2] == group, f"the group is {run.group()}, not {group}")
        first.kill()
        run.instances.remove(first)
        failures.catch_up()
        final_results(run)


def take_over(nodes: Cluster, protocol: str) -> str:
    """Java counts with RocksDB and stops. Rust gets no state directory, and continues each count."""
    with WordCount(nodes, f"takeover-{protocol}", "word-count") as run:
        settings = EXACTLY_ONCE | {"statestore.cache.max.bytes": 0}
        run.send_random(500)
        instance = run.start(java(nodes.folder), "java", settings | {"group.protocol": protocol})
        run.wait_for_counts()
        instance.stop()
        run.wait("an empty group", lambda: run.group()[-1:] == ["Empty"])
        internal_topics, counted = set(nodes.topics()), run.counts().total()
        run.send_random(500)
        instance = run.start(example(), "rust", settings)
        run.wait_for_counts()
        instance.stop()
        expected = {word: list(range(1, count + 1)) for word, count in run.counts().items()}
        expect(results(run.output) == expected, "a count is missing or repeated")
        expect(instance.metric("restored_records") == counted, "the instance did not restore Java's changelog")
        expect(set(nodes.topics()) == internal_topics, "the instance created other internal topics")
    return f"Rust continues the counts of a stopped Java application that had a {protocol} group"


def take_turns(nodes: Cluster) -> str:
    """Java copies Rust's commit metadata into its own commits, although its changelog positions are outdated there."""
    with WordCount(nodes, "turns", "word-count") as run:
        settings = EXACTLY_ONCE | {"statestore.cache.max.bytes": 0, "group.protocol": "classic"}
        for name, program in [("rust", example()), ("java", java(nodes.folder)), ("again", example())]:
            run.send_random(100)
            instance = run.start(program, name, settings)
            run.wait_for_counts()
            instance.stop()
            run.wait("an empty group", lambda: run.group()[-1:] == ["Empty"])
    return "Rust continues its own application after Java has run it"


def change_store(nodes: Cluster) -> str:
    """Replaces a windowed count with a plain one on a new machine, by the command that the error prints."""
    with WordCount(nodes, "changed", "windowed-count") as run:
        run.send_random(20)
        run.flush()
        # The lines have no keys, so this topology skips them.
        first = run.start(example(), "old", {"deserialization.exception.handler": "continue"})
        run.wait("a skipped record", lambda: "skipping a record" in first.log.read_text())
        first.stop()
        run.topology = "word-count"
        command = Instance(nodes, example(), run.topology, run.name, "new", {}).command
        error = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False).stderr
        remedy = re.search(r"store counts was built with .*`vltava (kafka-streams-application-reset [^`]*)`", error)
        expect(remedy, f"the start did not fail with a remedy: {error}")
        assert remedy
        subprocess.run([str(VLTAVA), *remedy[1].split()], capture_output=True, check=True)
        run.wait("the deletion of the topics", lambda: not any(it.startswith("changed-") for it in nodes.topics()))
        run.start(example(), "new", {"group.protocol": "classic"})
        run.wait_for_counts()
    return "a changed store fails the start, and the printed reset lets the application count again"


def check_broker(folder: Path, report: Callable[[str], None]) -> None:
    with cluster("kafka", folder, SHORT_SESSIONS, kind=Kind.KAFKA) as nodes:
        count_with_failover(nodes, "streams", ["Streams", "streams"])
        report("a streams group on Apache Kafka counts exactly once while an instance is killed")
        report(change_store(nodes))
        if IS_LONG:
            report(take_over(nodes, "classic"))
        vltava_tool(nodes, "kafka-features", "disable", "--feature", "streams.version")
        count_with_failover(nodes, "fallback", ["Classic", "vltava-streams"])
        report("without streams.version, the instances fall back to a classic group and do the same")


def check_takeover(folder: Path, report: Callable[[str], None]) -> None:
    # An instance whose session expires restores its stores again, which `take_over` would count.
    with cluster("takeover", folder, SHORT_SESSIONS | {"group.streams.session.timeout.ms": 45000}) as nodes:
        for protocol in ["classic", "streams"] if IS_LONG else ["classic"]:
            report(take_over(nodes, protocol))
        if IS_LONG:
            report(take_turns(nodes))


def check_tools(folder: Path, report: Callable[[str], None]) -> None:
    with cluster("tools", folder, {}) as nodes, WordCount(nodes, "app", "word-count") as run:
        jvm = run.stack.enter_context(KafkaTools(folder))

        def apache_tool(nodes: Cluster, tool: str, *words: str) -> str:
            return jvm.output(CLASSES[tool], "--bootstrap-server", nodes.bootstrap, *words)

        def compare_while_unchanged(words: list[str]) -> bool:
            """A group that has just become stable can still get its tasks, or report their offsets."""
            tools = (vltava_tool, apache_tool, vltava_tool)
            before, theirs, ours = (table(tool(nodes, "kafka-streams-groups", *words)) for tool in tools)
            if before == ours:
                expect(ours == theirs, f"kafka-streams-groups {' '.join(words)} prints {ours}, and Apache's {theirs}")
            return before == ours

        run.send_random(200)
        instance = run.start(example(), "rust", {"commit.interval.ms": 100})
        run.wait_for_counts()
        # The restart commits all offsets, so both tools see the same.
        instance.stop()
        instance.start()
        run.wait("a stable group", lambda: run.group()[-1:] == ["Stable"])
        describe = ["--describe", "--group", run.name]
        for words in [["--list"], ["--list", "--state"], describe, [*describe, "--verbose"], [*describe, "--state"],
                      [*describe, "--members"], [*describe, "--members", "--verbose"]]:
            run.wait("an unchanged group", partial(compare_while_unchanged, words))
        report("both kafka-streams-groups print the same about a running application")
        for tool in (vltava_tool, apache_tool):
            instance.stop()
            run.output.read_to_end().clear()
            tool(nodes, "kafka-streams-application-reset", "--application-id", run.name, "--input-topics", "app.input")
            run.wait("the deletion of the topics", lambda: not any(it.startswith("app-") for it in nodes.topics()))
            instance.start()
            run.wait_for_counts()
        report("after either kafka-streams-application-reset, the application discards its stores and counts again")


def table(text: str) -> list[list[str]]:
    """The cells of a table, without the order of its rows."""
    return sorted(re.split(r"\s+", line.strip()) for line in text.splitlines() if line.strip())
