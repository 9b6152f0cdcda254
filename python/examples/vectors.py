"""Runs one of the topologies in crates/streams/streams/tests/vectors in the test driver, and prints its results.

    python python/examples/vectors.py crates/streams/streams/tests/vectors/count.json [--expressions]

The file names a topology and lists input records as `[topic, key, value, timestamp]`. Each result is printed as
`[topic, key, value, timestamp, cause]`, where `cause` is the index of the input record that produced it.
"""

import argparse
import json
import logging
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import vltava_streams as vs
from vltava_streams import DELETE, App, Expr, Materialized, acc, col, key, lit, when
from vltava_streams.testing import TestDriver


def n(value: str | None) -> int:
    return int(value or 0)


def number(value: Expr) -> Expr:
    return when(value, value.cast(int), 0)


def fold(aggregate: str, value: str | None, offset: int = 0) -> str:
    return str((n(aggregate) * 31 + n(value) + offset) % 1009)


FUNCTIONS = SimpleNamespace(
    is_even=lambda value: n(value) % 2 == 0,
    is_low=lambda value: n(value) < 30,
    is_high=lambda value: n(value) >= 50,
    triple=lambda key, value: (key and key.upper(), None if value is None else str(n(value) * 3)),
    increment=lambda value: n(value) + 1,
    words=lambda line: line.split(" ") if line else [],
    same=lambda value: value,
    text=str,
    sum=lambda aggregate, value: str(n(aggregate) + n(value)),
    fold=fold,
    unfold=lambda aggregate, value: fold(aggregate, value, 500),
    fold_or_delete=lambda aggregate, value: DELETE if n(value) >= 85 else fold(aggregate, value),
    group=lambda value: None if n(value) % 10 == 9 else f"g{n(value) % 3}",
    foreign=lambda value: None if n(value) % 10 == 9 else "abcde"[n(value) % 5],
    pair=lambda left, right: "+".join("-" if side is None else side for side in (left, right)),
    label=vs.with_key(lambda window, _: f"{window.key}@{window.start}/{window.end}"),
)

N = number(col())
FOLD = ((number(acc()) * 31 + N) % 1009).cast(str)
EXPRESSIONS = SimpleNamespace(
    is_even=N % 2 == 0,
    is_low=N < 30,
    is_high=N >= 50,
    triple=(when(key(), key().upper(), key()), when(col().is_null(), None, (N * 3).cast(str))),
    increment=N + 1,
    words=when(col(), col().split(" "), []),
    same=col(),
    text=col().cast(str),
    sum=(number(acc()) + N).cast(str),
    fold=FOLD,
    unfold=((number(acc()) * 31 + N + 500) % 1009).cast(str),
    fold_or_delete=when(N >= 85, DELETE, FOLD),
    group=when(N % 10 == 9, None, "g" + (N % 3).cast(str)),
    foreign=when(N % 10 == 9, None, lit(list("abcde"))[N % 5]),
    pair=vs.left().fill_null("-") + "+" + vs.right().fill_null("-"),
    label=key("key") + "@" + key("start").cast(str) + "/" + key("end").cast(str),
)


class Sums(vs.Processor[str, str]):
    """Adds up the values of each key, and emits and deletes the sums every 250 ms of stream time."""

    def init(self, context: vs.Context) -> None:
        context.schedule(0.25)

    def process(self, record: vs.Record[str, str], context: vs.Context) -> None:
        if record.key is not None:
            context.state[record.key] = context.state.get(record.key, 0) + n(record.value)

    def punctuate(self, timer: vs.Timer, context: vs.Context) -> None:
        for name, total in context.state.items():
            context.forward(name, str(total))
        context.state.clear()


class Topologies:
    """`f` is `FUNCTIONS` or `EXPRESSIONS`. Each family maps a name to the function that builds its result."""

    def __init__(self, f: SimpleNamespace) -> None:
        # Kafka Streams skips a record whose key is null where an operator needs one.
        self.app, self.f = App("app", on_error=lambda error: "skip" if "has a null key" in str(error) else "fail"), f

    def stream(self, topic: str = "left") -> vs.Stream[str, str]:
        return self.app.stream(topic, value=str)

    def table(self, topic: str = "left", history: float | None = None) -> vs.Table[str, str]:
        return self.app.table(topic, Materialized(topic, versioned=history), value=str)

    def cogroup(self) -> vs.Cogroup[str, str]:
        left, right = self.stream().group_by_key(), self.stream("right").group_by_key()
        return left.cogroup("0", self.f.fold).with_(right, self.f.sum)

    def branches(self) -> vs.Stream[str, str]:
        low, others = self.stream().merge(self.stream("right")).branch(self.f.is_low)
        even, rest = others.branch(self.f.is_even)
        low.to("low")
        rest.to("rest")
        return even

    def streams(self) -> dict[str, Callable[[], vs.Stream[Any, Any]]]:
        f, stream, table = self.f, self.stream, self.table

        def within(before: float, after: float, grace: float) -> dict[str, Any]:
            return {"window": vs.join_window(before, after, grace=grace), "name": "join"}

        def global_table() -> vs.GlobalTable[str, str]:
            return self.app.global_table("right", value=str)

        return {
            "filter-map": lambda: stream().filter(f.is_even).map(f.triple),
            "flat-map": lambda: stream().flat_map_values(f.words).select_key(f.same),
            "branch-merge": self.branches,
            "repartition": lambda: stream().key_by(f.group, name="groups"),
            "punctuate": lambda: stream().process(Sums, store="sums"),
            "stream-join": lambda: stream().join(stream("right"), f.pair, **within(0.1, 0.1, 0.05)),
            "stream-join-skewed": lambda: stream().join(stream("right"), f.pair, **within(0.02, 0.15, 0.3)),
            "stream-left-join": lambda: stream().left_join(stream("right"), f.pair, **within(0.1, 0.1, 0.3)),
            "stream-outer-join": lambda: stream().outer_join(stream("right"), f.pair, **within(0.1, 0.1, 0.3)),
            "stream-table-join": lambda: stream().join(table("right"), f.pair),
            "stream-table-left-join": lambda: stream().left_join(table("right"), f.pair),
            "global-join": lambda: stream().join(global_table(), f.pair, on=f.foreign),
            "global-left-join": lambda: stream().left_join(global_table(), f.pair, on=f.foreign),
            "versioned-stream-join": lambda: stream().left_join(table("right", 0.2), f.pair),
            "versioned-stream-join-grace": lambda: stream().join(table("right", 0.2), f.pair, grace=0.08, name="late"),
        }

    def tables(self) -> dict[str, Callable[[], vs.Table[Any, Any]]]:
        f, stream, table = self.f, self.stream, self.table
        return {
            "word-count": lambda: stream().flat_map_values(f.words).group_by(f.same).count("result"),
            "count": lambda: stream().group_by_key().count("result"),
            "reduce": lambda: stream().group_by(f.group).reduce("result", f.fold),
            "aggregate-delete": lambda: stream().group_by_key().aggregate("result", "7", f.fold_or_delete),
            "cogroup": lambda: self.cogroup().aggregate("result"),
            "table-filter": lambda: table().filter(f.is_high).map_values(f.increment),
            "table-count": lambda: stream().to_table("left").group_by(f.group).count("result"),
            "table-aggregate": lambda: table().group_by(f.group).aggregate("result", "0", f.fold, f.unfold),
            "suppress-time-limit": lambda: table().suppress("held", 0.1, max_records=3),
            "table-join": lambda: table().join(table("right"), f.pair),
            "table-left-join": lambda: table().left_join(table("right"), f.pair),
            "table-outer-join": lambda: table().outer_join(table("right"), f.pair),
            "versioned-table-join": lambda: table("left", 0.2).join(table("right", 0.2), f.pair),
            "foreign-key-join": lambda: table().join(table("right"), f.pair, on=f.foreign, name="join"),
            "foreign-key-left-join": lambda: table().left_join(table("right"), f.pair, on=f.foreign, name="join"),
        }

    def windows(self) -> dict[str, Callable[[], vs.Table[Any, Any]]]:
        f, retained = self.f, Materialized("result", retention=3600)
        tumbling, session = vs.tumbling(0.1, grace=0.05), vs.session(0.06, grace=0.15)

        def by(windows: vs.Windows) -> vs.WindowedStream[str, str]:
            return self.stream().group_by_key().windowed_by(windows)

        return {
            "tumbling-count": lambda: by(vs.tumbling(0.1, grace=0)).count("result"),
            "tumbling-grace": lambda: by(tumbling).aggregate("result", "0", f.fold),
            "hopping-grace": lambda: by(vs.hopping(0.1, 0.04, grace=0.05)).aggregate("result", "0", f.sum),
            "sliding-count": lambda: by(vs.sliding(0.1, grace=0)).count("result"),
            "sliding-grace": lambda: by(vs.sliding(0.1, grace=0.15)).aggregate("result", "0", f.sum),
            "session-count": lambda: by(vs.session(0.06, grace=0)).count("result"),
            "session-grace": lambda: by(session).aggregate("result", "0", f.fold, merge=f.fold),
            "cogroup-tumbling": lambda: self.cogroup().windowed_by(vs.tumbling(0.1, grace=0.3)).aggregate("result"),
            "tumbling-final": lambda: by(tumbling).count(retained, final=True),
            "session-final": lambda: by(session).count(retained, final=True),
            "sliding-final": lambda: by(vs.sliding(0.1, grace=0.3)).count(retained, final=True),
            "suppress-tumbling": lambda: by(tumbling).count("result").suppress_until_window_closes("held"),
            "suppress-session": lambda: by(session).count("result").suppress_until_window_closes("held"),
        }

    def build(self, name: str) -> App:
        if stream := self.streams().get(name):
            stream().to("out", value=str)
        elif table := self.tables().get(name):
            table().map_values(self.f.text).to("out", value=str)
        elif table := self.windows().get(name):
            table().map_values(self.f.text).to_stream().select_key(self.f.label).to("out", value=str)
        else:
            raise ValueError(f"unknown topology {name}")
        return self.app


def results(app: App, records: list[list[Any]]) -> Iterator[list[object]]:
    with TestDriver(app) as driver:
        for cause, record in enumerate(records):
            driver.send(*record)
            for result in driver.read_raw():
                texts = [None if data is None else data.decode() for data in (result.key, result.value)]
                yield [result.topic, *texts, result.timestamp, cause]


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs a vector, and prints its results.")
    parser.add_argument("file", type=Path)
    parser.add_argument("--expressions", action="store_true", help="use expressions instead of functions")
    options = parser.parse_args()
    logging.getLogger("vltava_streams").setLevel(logging.ERROR)
    try:
        vector = json.loads(options.file.read_bytes())
        app = Topologies(EXPRESSIONS if options.expressions else FUNCTIONS).build(vector["topology"])
    except (OSError, ValueError) as error:
        sys.exit(f"vectors: {error}")
    for result in results(app, vector["input"]):
        print(json.dumps(result, ensure_ascii=False, separators=(",", ":")))


if __name__ == "__main__":
    main()
