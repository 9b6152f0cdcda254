"""The life cycle of an application, with a broker."""

import asyncio
import logging
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager

import pytest
import vltava_streams as vs

from waiting import TIMEOUT_SECONDS, wait_until


@pytest.fixture
def new_app(kafka_broker, tmp_path):
    for topic in ("in", "out"):
        kafka_broker.create_topic(topic)
    for value in "123":
        kafka_broker.produce("in", value, "a")
    return lambda **options: vs.App("app", kafka_broker.bootstrap_servers, state_dir=tmp_path, **options)


def test_failed_function_commits_nothing_twice(new_app, caplog):
    caplog.set_level(logging.INFO)
    app, errors = new_app(exactly_once=True), [KeyError("once")]

    def add(values, value):
        values.append(value)
        if value == 3 and errors:
            raise errors.pop()
        return values

    app.stream("in").group_by_key().aggregate("rows", list, add)
    with pytest.raises(KeyError, match="once") as raised:
        app.run()
    assert (vs.position(raised.value), app.state) == (("in", 0, 2), "failed")
    with app:
        app.wait_until_running()
        wait_until(lambda: app.store("rows").get("a", []), lambda values: 3 in values)
        assert app.store("rows")["a"] == [1, 2, 3]
        assert app.locate_key("rows", "a").is_local
    assert app.metrics().processed > 0
    assert "the task is running" in caplog.text


def test_async_with_uses_the_callers_loop_until_the_last_commit(new_app, kafka_broker):
    async def main():
        app, called, loop = new_app(exactly_once=True), asyncio.Event(), asyncio.get_running_loop()

        async def slow(value):
            if value == 3:
                called.set()
            await asyncio.sleep(0.05)
            return asyncio.get_running_loop() is loop

        app.stream("in").map_values(slow).to("out")
        async with app:
            await app.running()
            await called.wait()
            assert await kafka_broker.consume_async("out", 1, timeout=TIMEOUT_SECONDS)

    asyncio.run(main())
    assert [record.value for record in kafka_broker.consume("out", 3, timeout=TIMEOUT_SECONDS)] == [b"true"] * 3


def test_operator_overflows_the_output_and_closes_the_application(new_app, kafka_broker):
    app, local = new_app(), threading.local()

    def expand(value):
        local.calls = getattr(local, "calls", 0) + 1
        if value == 3:
            app.close()
        return [bytes(100_000)] * 50 if local.calls == 3 else []

    app.stream("in").flat_map_values(expand).to("out", value=bytes)
    app.run()
    assert len(kafka_broker.consume("out")) == 50


@pytest.mark.parametrize("is_table", [True, False])
def test_misplaced_record_always_stops_a_join_with_a_repartition_topic(new_app, kafka_broker, is_table):
    kafka_broker.create_topic("rows", 2)
    for partition in (0, 1):
        kafka_broker.produce("rows", "1", "a", partition=partition)
    app = new_app(check_partitions=False)
    moved = app.stream("in").repartition("moved")
    if is_table:
        moved.join(app.table("rows"), vs.right())
    else:
        moved.join(app.stream("rows"), vs.right(), window=vs.join_window(3600, grace=3600), name="pairs")
    with pytest.raises(vs.StreamsError, match="not in the partition of its key") as raised:
        app.run(60)
    assert vs.position(raised.value).topic == "rows"


@pytest.mark.parametrize("misplaced", ["events", "rows"])
def test_misplaced_record_stops_a_join_until_it_is_repartitioned(new_app, kafka_broker, misplaced):
    for topic in ("events", "rows"):
        kafka_broker.create_topic(topic, 2)
        for partition in (0, 1):
            kafka_broker.produce(topic, "1", "a", partition=partition if topic == misplaced else None)
    app = new_app(on_error="skip")
    app.stream("events").join(app.table("rows"), vs.right())
    with pytest.raises(vs.StreamsError, match="not in the partition of its key") as raised:
        app.run(60)
    assert vs.position(raised.value).topic == misplaced
    app = vs.App("moved", config=app.config)
    left, right = (app.stream(it).repartition(it) if it == misplaced else app.stream(it) for it in ("events", "rows"))
    left.join(right, vs.right(), window=vs.join_window(3600, grace=3600), name="pairs").to("out")
    with app:
        assert len(kafka_broker.consume("out", 4, timeout=TIMEOUT_SECONDS)) == 4


@pytest.mark.parametrize("skew, joined", [(0, [10, None, 50, None]), (10**9, [10, 10, 50, 50])])
def test_deletion_does_not_overtake_a_backlog_or_delay_later_rows(new_app, kafka_broker, skew, joined):
    for at, row in [(10, "10"), (30, None), (31, None), (50, "50"), (70, None)]:
        kafka_broker.produce("rows", row, "a", timestamp=at + skew)
    for at in (20, 40, 60, 80):
        kafka_broker.produce("events", "1", "a", timestamp=at)
    app = new_app()
    app.stream("events").left_join(app.table("rows", timestamp=vs.col()), vs.right()).to("out")
    with app:
        assert [it.value and int(it.value) for it in kafka_broker.consume("out", 4, timeout=TIMEOUT_SECONDS)] == joined
        wait_until(app.metrics, lambda it: it.processed == 9)
        assert app.metrics().tasks[0].stream_time == 80


def test_start_reports_a_missing_topic(new_app):
    app = new_app()
    app.stream("missing").to("out")
    with pytest.raises(vs.StreamsError, match="missing do not exist"):
        app.start()


def windowed(size):
    return lambda groups: groups.windowed_by(vs.tumbling(size, grace=0)).count("rows")


@pytest.mark.parametrize("old, changes", [
    (windowed(60), {windowed(300): "`tumbling 60000 ms`, but now has `tumbling 300000 ms`"}),
    (lambda it: it.agg("rows", n=vs.agg.sum()), {
        lambda it: it.agg("rows", n=vs.agg.max()): r"field n `sum\(col\)`, but now has `max",
        lambda it: it.agg("rows", n=vs.agg.sum(vs.col() * 2)): "field n",
        lambda it: it.agg("rows", n=vs.agg.sum(), value=vs.Pickle()): "value codec `Json`, but now has `Pickle`",
        lambda it: it.reduce("rows", max): "operator `agg`",
        lambda it: it.agg("renamed", n=vs.agg.sum()): "store rows is gone, and store renamed would start empty",
    }),
], ids=["windows", "aggregation"])
def test_changed_store_fails_the_start_on_a_new_machine(new_app, tmp_path, old, changes):
    def build(aggregate, **config):
        app = new_app(config=config)
        aggregate(app.stream("in").group_by_key())
        return app

    with build(old) as app:
        wait_until(app.metrics, lambda it: it.processed == 3)
    for new, message in changes.items():
        with pytest.raises(vs.StreamsError, match=f"{message}.*state.changed.action=accept"):
            build(new, **{"state.dir": tmp_path / "new"}).start()
    for config in [{"state.changed.action": "accept"}, {}]:
        with build(new, **config) as app:
            app.wait_until_running()


def test_new_field_and_edited_function_fail_the_start(new_app):
    def build(add, store="sums", **parts):
        app = new_app()
        groups = app.stream("in").group_by_key()
        groups.agg("rows", total=vs.agg.sum(), **parts)
        groups.aggregate(store, 0, add)
        return app

    def add(total, it):
        return total + it

    with build(add) as app:
        wait_until(app.metrics, lambda it: it.processed == 3)
    with pytest.raises(vs.StreamsError, match="store rows was built without field n"):
        build(add, n=vs.agg.count()).start()
    with pytest.raises(vs.StreamsError, match="store sums was built with another function"):
        build(lambda total, it: total - it).start()
    # Another version of Python compiles the same function to other bytecode.
    with build(add, vs.Materialized("sums", built_for={"function": "other", "interpreter": "cpython-399"})) as app:
        app.wait_until_running()


def test_store_that_a_commit_cannot_describe_is_not_taken_for_a_new_one(new_app, caplog):
    for first in (0, 1):
        app = new_app()
        groups = app.stream("in").group_by_key()
        for number in range(first, 30):
            groups.count(vs.Materialized(f"rows-{number}", in_memory=True))
        with app:
            if not first:
                wait_until(app.metrics, lambda it: it.processed == 3)
    assert "cannot describe so many stores" in caplog.text and "store rows-0 is no longer used" in caplog.text


def test_reset_offsets_beside_old_state_stop_the_application(new_app, kafka_broker, caplog):
    kafka_broker.create_topic("app-rows-changelog", config={"cleanup.policy": "compact"})
    kafka_broker.produce("app-rows-changelog", bytes(8), "a")
    default, at_least_once = new_app(), new_app(exactly_once=False)
    for app in (default, at_least_once):
        app.stream("in").group_by_key().count("rows")
    with pytest.raises(vs.StreamsError, match="offsets have expired or were reset"):
        default.run(60)
    caplog.clear()
    with at_least_once:
        at_least_once.wait_until_running()
    assert "offsets have expired or were reset" in caplog.text


def test_close_waits_for_the_messages_that_are_being_logged(new_app, caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    app = new_app()
    app.stream("in").to("out")
    taken = []

    def delay_first(record):
        if not taken and threading.current_thread().name == "streams-logging":
            taken.append(record)
            wait_until(lambda: app.state, lambda state: state == "stopped")
            time.sleep(0.2)
        return True

    monkeypatch.setattr(logging.getLogger("vltava_streams"), "filters", [delay_first])
    with app:
        wait_until(lambda: taken, bool)
    assert taken[0] in caplog.records


def test_stop_in_a_function_leaves_the_later_records_for_the_next_start(new_app):
    app, seen = new_app(), []
    app.stream("in").for_each(lambda value: seen.append(value) or app.stop())
    for expected in ([1], [1, 2], [1, 2, 3]):
        app.run()
        assert seen == expected


def test_failed_batch_is_not_committed_and_processors_are_closed(new_app):
    written, errors, closed = [], [OSError("the database is down")], []

    async def write(records):
        if errors:
            raise errors.pop()
        written.extend(record.value for record in records)

    class Closing(vs.Processor):
        def process(self, record, context):
            context.forward(record.key, record.value)

        def close(self):
            closed.append(self)

    app = new_app(on_error="skip")
    app.stream("in").process(Closing).for_each_batch(write, size=2)
    with pytest.raises(OSError, match="is down"):
        app.run()
    with app:
        wait_until(app.metrics, lambda it: it.processed == 3)
    assert (written, len(closed)) == ([1, 2, 3], 2)


def test_cell_that_runs_again_can_replace_its_application(new_app):
    first, second = new_app(), new_app()
    for app in (first, second):
        stream = app.stream("in")
    first.start()
    with pytest.raises(vs.StreamsError, match=r"start\(replace=True\)"):
        second.start()
    assert vs.running_apps() == [first]
    second.start(replace=True)
    assert (first.state, vs.running_apps()) == ("stopped", [second])
    second.close()
    assert repr(second).endswith(": stopped>") and "str keys and json values" in repr(stream)
    assert second.to_mermaid() in second._repr_markdown_()


def test_start_can_follow_one_that_timed_out(new_app, kafka_broker):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        app = new_app(config={"bootstrap.servers": f"127.0.0.1:{silent.getsockname()[1]}"})
        app.stream("in").group_by_key().count("rows")
        for _ in range(2):
            with pytest.raises(TimeoutError):
                app.run(0.1)
    app.config["bootstrap.servers"] = kafka_broker.bootstrap_servers
    with app:
        app.wait_until_running()


@pytest.fixture
def script(new_app, kafka_broker, tmp_path):
    @contextmanager
    def start(*lines):
        header = [
            "import os, sys, threading, vltava_streams as vs",
            "config = {'commit.interval.ms': 600_000}",
            "app = vs.App('app', sys.argv[1], exactly_once=False, state_dir=sys.argv[2], config=config)",
            "stream, seen = app.stream('in'), threading.Event()",
            "stream.group_by_key().count('rows').to('out')",
            "last = stream.filter(vs.col() == 4).peek(lambda _: print('seen', flush=True) or seen.set())",
        ]
        command = [sys.executable, "-c", "\n".join([*header, *lines]), kafka_broker.bootstrap_servers, tmp_path]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
            try:
                # After the first commit, only closing commits again.
                kafka_broker.consume("out", 1, timeout=TIMEOUT_SECONDS)
                kafka_broker.produce("in", "4", "a")
                assert process.stdout.readline() == "seen\n"
                yield process
            finally:
                process.kill()

    return start


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_commits_and_returns(script, kafka_broker, number):
    with script("app.run()") as process:
        process.send_signal(number)
        assert process.wait() == 0
    assert kafka_broker.consume("out")[-1].value == b"4"


def test_second_signal_ends_a_stuck_function(script):
    with script("def spin(_):\n while True: pass", "last.for_each(spin)", "app.run()") as process:
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGTERM)
        assert process.wait() == -signal.SIGINT


def test_fork_gets_an_error_and_exit_commits(script, kafka_broker):
    child = "try: app.store('rows').get('a')\nexcept vs.StreamsError as error: print(error)"
    with script("app.start()", "seen.wait()", "if os.fork(): sys.exit(os.wait()[1] != 0)", child) as process:
        assert "cannot be used after fork" in process.stdout.read()
        assert process.wait() == 0
    assert kafka_broker.consume("out")[-1].value == b"4"
