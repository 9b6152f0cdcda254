"""A PostgreSQL table under seeded migrations, and its comparison with the rows of its Iceberg table."""

import itertools
import json
import random
from collections.abc import Iterable, Iterator
from typing import Any

from connect.servers import Postgres
from harness.expectations import CheckError
from tables.engines import Row

# The types to which ALTER COLUMN can change each type, and some of its values.
TYPES = {
    "int": (["bigint", "numeric(12, 2)", "text", "float8"], ["0", "-7", "12345"]),
    "bigint": (["numeric", "text"], ["1", "9007199254740993"]),
    "numeric(12, 2)": (["numeric(16, 2)", "numeric(16, 4)", "numeric"], ["1.25", "-0.5"]),
    "numeric(16, 2)": (["numeric(20, 4)"], ["12345678901234.56"]),
    "numeric(16, 4)": (["numeric"], ["1.2345"]),
    "numeric(20, 4)": (["numeric"], ["0.0001"]),
    "numeric": ([], ["1.23456789", "1e30"]),
    "float8": ([], ["0.1", "NaN"]),
    "date": (["timestamp", "timestamptz"], ["2024-02-29"]),
    "timestamp": (["timestamptz"], ["2024-01-01 10:00:00.000001"]),
    "timestamptz": ([], ["2024-01-02 10:00+02", "infinity"]),
    "boolean": (["text"], ["true", "false"]),
    "text": ([], ["01234", ""]),
}
KINDS = ("retype", "rename", "rename the large value", "replace the last column", "rename the key")
# Each of these runs twice on the same names, so only the columns' ids tell the events apart.
REPEATED_KINDS = ("swap", "replace by a copy", "rename, drop and add again", "reuse names within savepoints")
IDS = 10
SOURCE_FIELD = "Source field: "


class Items:
    """The table `items`. Its large value is stored out of line, so an update's event omits it."""

    def __init__(self, postgres: Postgres, chance: random.Random) -> None:
        self.postgres = postgres
        self.chance = chance
        self.names = (f"c{number}" for number in itertools.count())
        self.key = "id"
        self.large = "body"
        self.columns = {next(self.names): kind for kind in ("int", "numeric(12, 2)", "date", "timestamp", "boolean")}
        # Another engine has deleted these rows from the Iceberg table. They do not change until the next snapshot.
        self.erased: set[int] = set()
        columns = ", ".join(f"{name} {kind}" for name, kind in self.columns.items())
        postgres.sql(f"CREATE TABLE items (id int PRIMARY KEY, body text, {columns});"
                     "ALTER TABLE items ALTER body SET STORAGE EXTERNAL")

    def change(self, count: int = 8) -> None:
        statements: list[str] = []
        for number in self.chance.choices(sorted(set(range(IDS)) - self.erased), k=count):
            values = [self.chance.choice(["NULL", *(f"'{it}'" for it in TYPES[kind][1] * 2)])
                      for kind in self.columns.values()]
            # A delete does not show the table its new columns, so another change follows.
            if self.chance.random() < 0.1 and len(statements) < count - 1:
                statements.append(f"DELETE FROM items WHERE {self.key} = {number};")
                continue
            updates = ", ".join(f"{name} = excluded.{name}" for name in self.columns)
            statements.append(f"INSERT INTO items VALUES ({number}, '{self.chance.randbytes(2000).hex()}', "
                              f"{', '.join(values)}) ON CONFLICT ({self.key}) DO UPDATE SET {updates};")
        self.postgres.sql("".join(statements))

    def migrate(self, kind: str) -> None:
        new = next(self.names)
        changeable = [name for name, own in self.columns.items() if TYPES[own][0]]
        if kind == "retype" and changeable:
            chosen = self.chance.sample(changeable, min(3, len(changeable)))
            self.columns |= {name: self.chance.choice(TYPES[self.columns[name]][0]) for name in chosen}
            action = ", ".join(f"ALTER {name} TYPE {self.columns[name]}" for name in chosen)
        elif kind == "rename":
            old = self.chance.choice(list(self.columns))
            self.columns = {new if name == old else name: own for name, own in self.columns.items()}
            action = f"RENAME {old} TO {new}"
        elif kind == "rename the large value":
            action = f"RENAME {self.large} TO {new}"
            self.large = new
        elif kind == "rename the key":
            action = f"RENAME {self.key} TO {new}"
            self.key = new
        else:
            # In the events, this looks like a rename.
            old, own = self.columns.popitem()
            self.columns[new] = own if changeable else "int"
            action = f"DROP {old}, ADD {new} {self.columns[new]}"
        self.postgres.sql(f"ALTER TABLE items {action}")

    def migrate_twice(self, kind: str) -> Iterator[None]:
        """Yields after each round, and after the changes that follow it."""
        a, b = self.chance.sample(list(self.columns), 2)
        for _ in range(2):
            if kind == "swap":
                self.columns = {{a: b, b: a}.get(name, name): own for name, own in self.columns.items()}
                self.alter(f"RENAME {a} TO other", f"RENAME {b} TO {a}", f"RENAME other TO {b}")
            elif kind == "replace by a copy":
                self.columns[a] = self.columns.pop(a)
                # The update would bring the erased rows back. Half of the copies are null, unlike their originals.
                self.postgres.sql(f"DELETE FROM items WHERE {self.key} = ANY (ARRAY{sorted(self.erased)}::int[])")
                self.alter(f"ADD other {self.columns[a]}", f"UPDATE items SET other = {a} WHERE {self.key} % 2 = 0",
                           f"DROP {a}", f"RENAME other TO {a}")
            elif kind == "reuse names within savepoints":
                self.reuse_names(a, b)
            else:
                own = self.columns.pop(a)
                self.alter(f"RENAME {a} TO other")
                self.postgres.sql(f"UPDATE items SET other = other WHERE {self.key} = {self.any_key()}")
                self.alter("DROP other", f"ADD {a} {own}")
                self.columns[a] = own
            self.change(4)
            yield

    def reuse_names(self, a: str, b: str) -> None:
        """Drops, adds and swaps two columns in one transaction, with changes of rows in between."""
        statements: list[str] = []
        for _ in range(4):
            if self.chance.random() < 0.5:
                self.columns[a] = self.columns.pop(a)
                steps = [f"RENAME {a} TO other", f"ADD {a} {self.columns[a]}", "DROP other"]
            else:
                self.columns = {{a: b, b: a}.get(name, name): own for name, own in self.columns.items()}
                steps = [f"RENAME {a} TO other", f"RENAME {b} TO {a}", f"RENAME other TO {b}"]
            statements += [f"ALTER TABLE items {it}" for it in steps]
            value = self.chance.choice(TYPES[self.columns[a]][1])
            statements.append(f"UPDATE items SET {a} = '{value}' WHERE {self.key} = {self.any_key()}")
            statements += self.chance.choice([[], ["SAVEPOINT step"]])
        self.postgres.sql(f"BEGIN; {'; '.join(statements)}; COMMIT;")

    def any_key(self) -> int:
        return self.chance.choice(sorted(set(range(IDS)) - self.erased))

    def alter(self, *steps: str) -> None:
        """Runs them in one transaction, or each in its own."""
        statements = "".join(f"{it};" if it.startswith("UPDATE") else f"ALTER TABLE items {it};" for it in steps)
        self.postgres.sql(self.chance.choice([statements, f"BEGIN; {statements} COMMIT;"]))

    def differences(self, schema: Any, rows: Iterable[Row]) -> list[str]:
        """The rows that only one side has. PostgreSQL compares them, so a value of an earlier type is cast."""
        fields = {it.name: source_field(it) for it in schema.fields if it.name != "_kafka"}
        rows = list(rows)
        if errors := [row["_kafka"]["error"] for row in rows if row["_kafka"]["error"]]:
            return errors
        # Of a field's columns, at most one has a value.
        values = [{field: text(row[name]) for name, field in fields.items() if row.get(name) is not None}
                  for row in rows]
        table = f"SELECT * FROM json_populate_recordset(NULL::items, $${json.dumps(values)}$$)"
        source = f"SELECT * FROM items WHERE {self.key} <> ALL (ARRAY{sorted(self.erased)}::int[])"
        try:
            found = self.postgres.sql(f"({source} EXCEPT ALL {table}) UNION ALL ({table} EXCEPT ALL {source})")
        except CheckError as error:
            # Until the table has followed a swap, its values can have the other column's type.
            return [str(error)]
        return [f"{it[:12]}…{it[-120:]}" for it in found]


def text(value: object) -> str:
    """As PostgreSQL casts a value to text."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def source_field(column: Any) -> str:
    names = [it.removeprefix(SOURCE_FIELD) for it in (column.doc or "").splitlines() if it.startswith(SOURCE_FIELD)]
    return str(json.loads(names[0]) if names else column.name)
