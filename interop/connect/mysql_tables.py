"""Generates MySQL and MariaDB tables. The server's own functions compute the value that a record must have."""

import base64
import ipaddress
import json
import struct
import uuid
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from connect.mysql_servers import Pipeline
from harness.expectations import expect

# These modes keep every value.
LOSSLESS = {"decimal.handling.mode": "string", "bigint.unsigned.handling.mode": "precise",
            "binary.handling.mode": "hex", "enable.time.adjuster": False, "json.string.formatting.mode": "database",
            "time.precision.mode": "microseconds", "event.converting.failure.handling.mode": "fail"}
LETTERS = "aB ?'\"\\\0\n\x1f\x7f,éŽ€ж中表ｱ한丂😀"


class Type(NamedTuple):
    sql: str
    literal: Callable[[], object]
    # The expression for the expected value, and the function that makes a record's value comparable with it.
    expected: str = "{}"
    read: Callable[[Any], object] = lambda value: value
    is_key: bool = True


class Generator(Random):
    def within(self, low: int, high: int) -> int:
        return self.choice([low, high, max(low, 0), max(low, -1), self.randint(low, high), self.randint(low, high)])

    def letters(self, length: int) -> str:
        return "".join(self.choices(LETTERS, k=self.within(0, length)))

    def real(self, exponent: int) -> float:
        power = self.choice([self.randint(-17, 17), self.within(-exponent, exponent)])
        return float(f"{self.choice([1, -1.5, self.random()])}e{power}")

    def clock(self, hours: int) -> str:
        return f"{self.within(0, hours)}:{self.within(0, 59)}:{self.within(0, 58)}.{self.within(0, 999_999):06}"

    def day(self, first: int, last: int) -> str:
        return f"{self.within(first, last):04}-{self.within(1, 12):02}-{self.within(1, 28):02}"

    def document(self, depth: int) -> object:
        if depth == 0 or self.random() < 0.2:
            bound = 2 ** self.choice([15, 16, 31, 32, 63])
            return self.choice([None, True, False, self.within(-bound, bound), self.real(300), self.letters(150)])
        items = {self.letters(3): self.document(depth - 1) for _ in range(self.within(0, 6))}
        return self.choice([items, list(items.values())])

    def integers(self, name: str, bits: int) -> list[Type]:
        return [Type(name, lambda: self.within(-2 ** (bits - 1), 2 ** (bits - 1) - 1)),
                Type(f"{name} unsigned", lambda: self.within(0, 2 ** bits - 1))]

    def decimal(self, precision: int) -> Type:
        scale = self.within(0, min(precision, 30))
        return Type(f"decimal({precision},{scale})",
                    lambda: f"'{self.within(1 - 10 ** precision, 10 ** precision - 1)}e-{scale}'", "CAST({} AS char)")

    def times(self, digits: int) -> list[Type]:
        return [Type(f"time({digits})", lambda: f"'{self.choice(['', '-'])}{self.clock(838)}'",
                     "TIMESTAMPDIFF(MICROSECOND, '2000-01-01', ADDTIME(TIMESTAMP '2000-01-01 00:00:00', {}))"),
                Type(f"datetime({digits})", lambda: f"'{self.day(1, 9999)} {self.clock(23)}'",
                     "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', {})"),
                Type(f"timestamp({digits})", lambda: f"'{self.day(1971, 2037)} {self.clock(23)}'",
                     "CONCAT(REPLACE({}, ' ', 'T'), 'Z')")]

    def text(self, name: str, charset: str) -> Type:
        return Type(f"{name} CHARACTER SET {charset}", lambda: quoted(self.letters(70)), is_key="char" in name)

    def types(self, is_mariadb: bool, charsets: list[str]) -> list[Type]:
        def binary() -> str:
            return f"x'{self.randbytes(self.within(0, 14)).hex()}{self.choice(['', '00', '20'])}'"

        def wkb(value: Any) -> bytes:
            return base64.b64decode(value["wkb"])

        labels = [f"'{-number}'" for number in range(1, 301)]
        integers = [("tinyint", 8), ("smallint", 16), ("mediumint", 24), ("int", 32), ("bigint", 64)]
        opaque = ("JSON_ARRAY(-1.50, DATE '2024-02-29', TIME '-100:02:03.4', TIMESTAMP '2024-02-29 01:02:03', "
                  "UNHEX(REPEAT('41', 114)), 70000, REPEAT('x', 66000))")
        own = [Type("uuid", lambda: f"'{uuid.UUID(bytes=self.randbytes(16), version=self.choice([1, 4]))}'"),
               Type("inet6", lambda: f"x'{self.within(0, 2 ** 128 - 1):032x}'", "HEX({})",
                    lambda it: ipaddress.ip_address(it).packed.hex().upper()),
               Type("inet4", lambda: f"'{ipaddress.ip_address(self.within(0, 2 ** 32 - 1))}'"),
               *(Type(f"{it} COMPRESSED", lambda: quoted(self.letters(3) * 50), is_key=False)
                 for it in ("text", "varchar(255)"))] if is_mariadb else [
               Type("vector(2)", lambda: f"TO_VECTOR('[{self.real(30)}, 1]')", "HEX({})",
                    lambda it: struct.pack("<2f", *it).hex().upper(), False)]
        return [
            *own, *(it for name, bits in integers for it in self.integers(name, bits)),
            *(self.decimal(it) for it in (1, 9, 18, 36, 65, self.randint(1, 65))),
            *(it for digits in range(7) for it in self.times(digits)),
            *(self.text(it, "utf8mb4") for it in ("char(3)", "char(255)", "varchar(63)", "varchar(64)", "longtext")),
            *(self.text(self.choice(["char(70)", "varchar(70)", "tinytext", "mediumtext"]), it) for it in charsets),
            *(Type(it, binary, "LOWER(HEX({}))", is_key="(" in it) for it in ("binary(16)", "varbinary(300)", "blob")),
            *(Type(f"bit({bits})", lambda: self.within(0, 2 ** 64 - 1) >> self.within(0, 60), "CAST({} AS UNSIGNED)",
                   lambda it: int.from_bytes(base64.b64decode(it), "little")) for bits in (9, 64)),
            *(Type(it, lambda: self.within(0, 1), "{} + 0") for it in ("bit(1)", "boolean", "int(5) zerofill")),
            Type("float", lambda: self.real(37), "{} * 1e0", lambda it: struct.unpack("f", struct.pack("f", it))[0]),
            Type("double", lambda: self.real(307)),
            Type("year", lambda: self.within(1900, 2155), "{} + 0"),
            Type("date", lambda: f"'{self.day(1, 9999)}'", "DATEDIFF({}, '1970-01-01')"),
            Type("enum('z', 'é', 'a,b', 'it''s') CHARACTER SET latin1", lambda: self.within(0, 4)),
            Type(f"enum({','.join(labels)})", lambda: self.within(1, 300)),
            Type("set('z', 'é', 'a') CHARACTER SET utf16", lambda: self.within(0, 7)),
            Type(f"set({','.join(labels[:64])})", lambda: self.within(0, 2 ** 64 - 1)),
            Type("json", lambda: opaque if self.random() < 0.1 else quoted(json.dumps(self.document(2))), is_key=False),
            Type("point", lambda: f"POINT({self.real(9)}, 2)", "ST_X({})", lambda it: it["x"], False),
            Type("geometry", lambda: "ST_GeomFromText('LINESTRING(0 0, 1 2)', 3857)", "ST_AsWKB({})", wkb, False),
        ]


def quoted(text: str) -> str:
    return f"_utf8mb4 x'{text.encode().hex()}'"


class Table:
    """Its primary key starts with one or two of the generated columns."""

    def __init__(self, name: str, random: Generator, types: list[Type]) -> None:
        self.name, self.random, self.rows = name, random, 0
        self.columns = {f"c{index}": it for index, it in enumerate(types)}
        self.key = [name for name, it in self.columns.items() if it.is_key][random.randint(0, 1)::-1]

    def create(self) -> str:
        columns = "".join(f"{name} {it.sql} {'NOT' * (name in self.key)} NULL, " for name, it in self.columns.items())
        return f"""CREATE TABLE {self.name} ({columns} id int, twice int AS (id * 2) VIRTUAL,
                   hidden int DEFAULT 5 INVISIBLE, PRIMARY KEY ({', '.join([*self.key, 'id'])}));"""

    def assignment(self, name: str) -> str:
        is_null = name not in self.key and self.random.random() < 0.1
        return f"{name} = {'NULL' if is_null else self.columns[name].literal()}"

    def insert(self) -> str:
        self.rows += 1
        return f"INSERT INTO {self.name} SET id = {self.rows}, {', '.join(map(self.assignment, self.columns))};"

    def change(self) -> str:
        row, column = self.random.randint(1, self.rows), self.random.choice(list(self.columns))
        return self.random.choice([self.insert(), f"DELETE FROM {self.name} WHERE id = {row};",
                                   f"UPDATE {self.name} SET {self.assignment(column)} WHERE id % 9 = {row % 9};"])

    def check(self, pipeline: Pipeline, copy: list[Any]) -> None:
        columns = self.columns | dict.fromkeys(["twice", "hidden", "id"], Type("int", int))
        selected = ", ".join(it.expected.format(name) for name, it in columns.items())
        source = pipeline.sql(f"SELECT {selected} FROM {self.name} ORDER BY id")
        ids = [row["id"] for row in copy]
        expect(ids == [row[-1] for row in source], f"the copy has the rows {ids} of {len(source)}: {self.create()}")
        wrong = {f"{it.sql:.50}": f"{row[name]!r:.300} != {value!r:.300}"
                 for row, values in zip(copy, source, strict=True)
                 for (name, it), value in zip(columns.items(), values, strict=True)
                 if (None if row[name] is None else it.read(row[name])) != value}
        expect(not wrong, f"values of {self.name} differ: {wrong}")
