"""Generates migrations from the clauses of ALTER TABLE in PostgreSQL and MySQL, and writes between them."""

import random
from collections.abc import Callable, Iterator
from functools import partial

# Each common type with two values.
TYPES = {
    "postgres": {
        "boolean": ["true", "false"], "smallint": ["2", "-7"], "int": ["70000", "1"], "bigint": ["5000000000", "3"],
        "real": ["0.1", "2"], "float8": ["0.1", "1e200"], "numeric(9, 2)": ["12.34", "5"],
        "numeric(20, 6)": ["0.000001", "7"], "uuid": ["'00000000-0000-4000-8000-000000000001'"] * 2,
        "text": ["'a-7'", "'é'"], "bytea": [r"'\x00ff80'", r"'\x'"], "date": ["'2026-01-31'", "'1969-12-31'"],
        "time": ["'10:00:00.5'", "'00:00'"], "timestamp": ["'2026-01-31 10:00:00.000001'", "'1999-01-01'"],
        "timestamptz": ["'2026-01-31 10:00+02'", "'2001-01-01Z'"], "int[]": ["'{1,2}'", "'{}'"],
        "bigint[]": ["'{5000000000}'", "'{1}'"], "text[]": ["'{a,b}'", "'{c}'"], "jsonb": ["""'{"k": 1}'""", "'[1]'"],
    },
    "mysql": {
        "tinyint": ["1", "0"], "smallint": ["300", "-7"], "int": ["70000", "1"], "bigint": ["5000000000", "3"],
        "float": ["0.5", "2"], "double": ["0.1", "1e200"], "decimal(9, 2)": ["12.34", "5"],
        "decimal(20, 6)": ["0.000001", "7"], "varchar(40)": ["'a-7'", "'é'"], "varbinary(9)": ["x'00ff80'", "x''"],
        "date": ["'2026-01-31'", "'1969-12-31'"], "time(6)": ["'10:00:00.5'", "'00:00'"],
        "datetime(6)": ["'2026-01-31 10:00:00.000001'", "'1999-01-01'"], "enum('x', 'y')": ["'x'", "'y'"],
        "json": ["""'{"k": 1}'""", "'[1]'"],
    },
}
KEY_TYPES = ["int", "bigint", "varchar(20)"]
# Few names, so that columns take those of earlier ones.
NAMES = ["a", "b", "c", "d"]


class Table:
    """A source table with the key `id`, unless `is_keyed` is false. Its methods return statements."""

    def __init__(self, kind: str, name: str, columns: dict[str, str], chance: random.Random, *,
                 is_keyed: bool = True) -> None:
        self.kind = kind
        self.name = name
        self.columns = columns
        self.chance = chance
        self.is_keyed = is_keyed
        self.all_names = {"id", "n", *columns}
        self.last_id = 0

    def create(self) -> str:
        columns = "".join(f", {name} {kind}" for name, kind in self.columns.items())
        return f"CREATE TABLE {self.name} (id int NOT NULL{' PRIMARY KEY' * self.is_keyed}, n int{columns})"

    def value(self, kind: str) -> str:
        return self.chance.choice(TYPES[self.kind][kind])

    def insert(self, *, has_values: bool = True) -> str:
        self.last_id += 1
        values = "".join(f", {self.value(kind) if has_values else 'NULL'}" for kind in self.columns.values())
        return f"INSERT INTO {self.name} ({', '.join(['id', 'n', *self.columns])}) VALUES ('{self.last_id}', 0{values})"

    def write(self) -> str:
        row = f"WHERE id = '{self.chance.randint(1, self.last_id + 1)}'"
        changes = [f"UPDATE {self.name} SET n = n + 1 {row}", f"DELETE FROM {self.name} {row}"]
        return self.chance.choice(changes) if self.is_keyed and self.chance.random() < 0.5 else self.insert()

    def alter(self, clauses: str) -> str:
        return f"ALTER TABLE {self.name} {clauses}"

    def retype(self, types: dict[str, str], *, has_values: bool = True) -> list[str]:
        """PostgreSQL computes the new values in the statement. MySQL converts only between some types."""
        self.columns |= types
        values = {name: self.value(kind) if has_values else "NULL" for name, kind in types.items()}
        if self.kind == "postgres":
            clauses = (f"ALTER {name} DROP DEFAULT, ALTER {name} TYPE {kind} USING {values[name]}::{kind}"
                       for name, kind in types.items())
            return [self.alter(", ".join(clauses))]
        assignments = ", ".join(f"{name} = {value}" for name, value in values.items())
        return [f"UPDATE {self.name} SET {', '.join(f'{name} = NULL' for name in types)}",
                self.alter(", ".join(f"MODIFY {name} {kind}" for name, kind in types.items())),
                f"UPDATE {self.name} SET {assignments} WHERE n = 0"]

    def migrate(self) -> list[str]:
        """One of the migrations that are possible now."""
        migrations = list(self.migrations())
        return self.chance.choice(migrations)()

    def migrations(self) -> Iterator[Callable[[], list[str]]]:
        is_postgres = self.kind == "postgres"
        kind = self.chance.choice(list(TYPES[self.kind]))
        free = [name for name in NAMES if name not in self.columns]
        used = self.chance.sample(list(self.columns), len(self.columns))

        def add(default: str) -> list[str]:
            self.columns[free[0]] = kind
            self.all_names.add(free[0])
            return [self.alter(f"ADD {free[0]} {kind}{default}")]

        def drop() -> list[str]:
            del self.columns[used[0]]
            return [self.alter(f"DROP {used[0]}")]

        def rename(old: str, new: str) -> list[str]:
            self.columns[new] = self.columns.pop(old)
            self.all_names.add(new)
            return [self.alter(f"RENAME COLUMN {old} TO {new}")]

        def reindex() -> list[str]:
            name = f"{self.name}_n"
            place = f"ON {self.name}"
            return [f"CREATE INDEX {name} {place} (n)", f"DROP INDEX {name} {'' if is_postgres else place}"]

        def require(is_required: bool) -> str:
            if is_postgres:
                return self.alter(f"ALTER n {'SET' if is_required else 'DROP'} NOT NULL")
            return self.alter(f"MODIFY n int{' NOT NULL' * is_required}")

        yield reindex
        yield lambda: [require(is_required=True), *[require(is_required=False)] * (not self.is_keyed)]
        yield lambda: [f"VACUUM FULL {self.name}" if is_postgres else self.alter("FORCE")]
        yield lambda: [f"TRUNCATE {self.name}"]
        if free:
            yield lambda: add("")
            yield lambda: add(f" DEFAULT ({self.value(kind)})" if kind == "json" else f" DEFAULT {self.value(kind)}")
        if used:
            yield drop
        if used and free:
            yield lambda: rename(used[0], free[0])
        if len(used) > 1:
            yield lambda: [*rename(used[0], "spare"), *rename(used[1], used[0]), *rename("spare", used[1])]
        if not self.is_keyed:
            return

        key = self.chance.choice(KEY_TYPES)
        yield lambda: [self.alter(f"ALTER id TYPE {key} USING id::{key}" if is_postgres else f"MODIFY id {key}")]
        columns = self.chance.choice(["id", "id, n"])
        old = f"CONSTRAINT {self.name}_pkey" if is_postgres else "PRIMARY KEY"
        yield lambda: [self.alter(f"DROP {old}, ADD PRIMARY KEY ({columns})")]
        for name in used:
            yield partial(self.retype, {name: kind})
