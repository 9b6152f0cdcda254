"""Generates PostgreSQL tables and changes from a seed, for `copies.py`."""

import itertools
from dataclasses import dataclass, field
from random import Random

PRELUDE = """
CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('sad', 'so, so', ''); CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(8,3); CREATE DOMAIN words AS text[];
"""
TEXTS = ["", " ", "NULL", "\\N", "a\tb\r\nc\\", "ž😀\"'{,}", "\x01\x7f\u2028"]
TIMESTAMPS = ["1969-12-31 23:59:59.999999", "1970-01-01", "9999-12-31 23:59:59.999999", "4713-01-01 01:02:03 BC",
              "0001-02-29 BC", "200000-02-29 00:00:00.000001", "infinity", "-infinity"]
# Values that must arrive unchanged, by type.
EXACT = {
    "boolean": ["t", "f"], "smallint": ["-32768", "0", "32767"], "integer": ["-2147483648", "0", "2147483647"],
    "bigint": ["-9223372036854775808", "9007199254740993", "9223372036854775807"], "oid": ["0", "4294967295"],
    "real": ["0.1", "-0", "1e-45", "3.4028235e38", "NaN", "-Infinity"],
    "float8": ["0.30000000000000004", "-0", "5e-324", "1.7976931348623157e308", "NaN", "Infinity"],
    "numeric": ["0", "-1.28", "1e300", "1e-300", "9" * 39], "numeric(38,10)": ["0", "-1e-10", "9" * 28 + ".9999999999"],
    "money": ["0", "-92233720368547758.08", "92233720368547758.07"], "price": ["0", "-99999.999"],
    "text": TEXTS, "varchar(9)": TEXTS, "char(9)": TEXTS, "name": TEXTS, '"char"': ["", "a"],
    "bytea": ["", "\\x00", "\\xff5c80"], "bit(1)": ["0", "1"], "bit(9)": ["000000000", "010000001"],
    "varbit": ["0", "1", "100000000"],
    "date": ["1970-01-01", "1582-10-10", "0001-12-31 BC", "4713-01-01 BC", "5874897-12-31", "infinity", "-infinity"],
    "time": ["00:00", "23:59:59.999999"], "time(3)": ["00:00", "01:02:03.004"], "timetz": ["24:00Z", "01:02:03.4Z"],
    "timestamp": TIMESTAMPS, "timestamp(3)": TIMESTAMPS, "timestamptz": [*TIMESTAMPS, "294276-12-31 23:59:59.999999"],
    "interval": ["0", "00:00:01.000001", "-00:00:00.000001", "2000000000:59:59.999999"],
    "uuid": ["0" * 32, "f" * 32], "xml": ["<a b='c'/>", "text"], "mood": ["sad", "so, so", ""],
    "json": ["null", '"1"', ' {"a": 1, "a": 1e999}', '"\\ud800"', "[" * 150 + "]" * 150],
    "jsonb": ["null", '""', '{"a": [0.10000000000000000000001]}'], "jsonpath": ["$.a[*]"],
    "inet": ["::1", "192.0.2.1/8"], "cidr": ["0.0.0.0/0"], "macaddr": ["ff:ff:ff:ff:ff:ff"], "macaddr8": ["0" * 16],
    "point": ["(0,0)", "(1e308,-5e-324)"], "line": ["{0,-1,0.1}"], "lseg": ["[(0,0),(1,0.1)]"], "box": ["(3,4),(1,2)"],
    "path": ["[(0,0),(1,1)]", "((0,0),(1,1))"], "polygon": ["((0,0),(1,1),(2,0))", "((1,1))"], "circle": ["<(1,2),0>"],
    "int4range": ["empty", "(,)"], "int8range": ["[1,9223372036854775807)"], "numrange": ["(0.10,1]"],
    "tsrange": ["[-infinity,2024-01-01)"], "tstzrange": ["[2024-01-01 00:00+02,)"], "daterange": ["[2024-02-29,)"],
    "tsvector": ["", "a:1A b"], "tsquery": ["a & !b"], "pg_lsn": ["FFFFFFFF/0"], "pg_snapshot": ["10:20:14"],
    "txid_snapshot": ["10:20:"], "tid": ["(1,2)"], "xid": ["7"], "xid8": ["18446744073709551615"], "cid": ["1"],
    "regclass": ["pg_class"], "regtype": ["int"], "pair": ["(,)", '(1,"a b")'], "hstore": ["", 'a=>NULL, "b\\""=>""'],
}
EXACT_SINCE_17 = {"int4multirange": ["{}", "{[1,2),[4,)}"], "tstzmultirange": ["{[2024-01-01,)}"],
                  "numeric(3,-2)": ["0", "-99900"], "numeric(2,5)": ["0.00099"]}
# Values that Debezium's format cannot hold in every mode. Each must arrive unchanged or be reported.
EDGES = [
    ("numeric", "NaN"), ("numeric(5,2)", "NaN"), ("varbit", "0010"), ("varbit", ""), ("varbit(1)", ""),
    ("timetz", "01:00+02"), ("time", "24:00"), ("timestamp", "294276-12-31"), ("interval", "1 mon"),
    ("interval", "1 day"), ("interval", "178000000 years"), ("int[]", "{{1},{2}}"), ("int[]", "[0:0]={1}"),
    ("mood[]", "{NULL}"), ("timetz[]", "{01:00+02}"), ("polygon", "((0,0),(1,1),(0,0))"),
    ("text", "__debezium_unavailable_value"), ("numeric", "1.50"),
]
EDGES_SINCE_17 = [("numeric", "-Infinity"), ("interval", "infinity")]
KEYS = {"int": "{}", "text": "'k ' || {}", "uuid": "md5({}::text)::uuid", "date": "date '2024-01-01' + {}",
        "numeric(9,1)": "{} / 10.0", "bytea": "int4send({})"}
LARGE = {"text": "repeat('{}', 3000)", "bytea": "repeat('{}', 3000)::bytea", "jsonb": "to_jsonb(repeat('{}', 3000))",
         "int[]": "array_fill({}, ARRAY[900])"}
COLUMNS_PER_TABLE = 14
# The number of each table's last row.
LAST = 9999


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


@dataclass
class Table:
    """A table whose column `n` numbers the rows. The key is computed from `n`."""

    name: str
    key: dict[str, str]
    # The type of each column, and its values in SQL.
    columns: dict[str, tuple[str, list[str]]]
    rows: list[int] = field(default_factory=list)

    def create(self, suffix: str = "") -> str:
        types = {**self.key, **{name: kind for name, (kind, _) in self.columns.items()}}
        columns = ", ".join(f"{name} {kind}" for name, kind in types.items())
        return f"CREATE TABLE {self.name} (n int, {columns}, PRIMARY KEY ({', '.join(self.key)})) {suffix};"

    def key_of(self, number: int) -> dict[str, str]:
        """Rows share the first column of a composite key."""
        numbers = [number % 2, number][-len(self.key):]
        pairs = zip(self.key.items(), numbers, strict=True)
        return {"n": str(number), **{name: KEYS[kind].format(it) for (name, kind), it in pairs}}

    def insert(self, number: int) -> str:
        self.rows.append(number)
        row = self.key_of(number) | {name: values[number % len(values)] for name, (_, values) in self.columns.items()}
        return f"INSERT INTO {self.name} ({', '.join(row)}) VALUES ({', '.join(row.values())});"

    def change(self, random: Random, kind: str, fresh: int, has_moves: bool) -> str:
        if kind == "insert" or not self.rows:
            return self.insert(fresh)
        if kind == "add":
            self.columns[f"added{fresh}"] = ("bigint", [*EXACT["bigint"], "NULL"])
            return f"ALTER TABLE {self.name} ADD added{fresh} bigint;"
        if kind == "drop":
            del self.columns["spare"]
            return f"ALTER TABLE {self.name} DROP spare;"
        number = self.rows.pop(random.randrange(len(self.rows)))
        if kind == "delete":
            return f"DELETE FROM {self.name} WHERE n = {number};"
        self.rows.append(fresh if kind == "key" else number)
        name = random.choice(list(self.columns))
        row = self.key_of(self.rows[-1]) | {name: random.choice(self.columns[name][1])}
        if kind == "key" and not has_moves:
            row["big"] = random.choice(self.columns["big"][1])
        return f"UPDATE {self.name} SET {', '.join(f'{it} = {row[it]}' for it in row)} WHERE n = {number};"


@dataclass
class Workload:
    tables: list[Table] = field(default_factory=list)
    # SQL for the copy, for the source before the snapshot, and for the source after it.
    copy: str = ""
    before: str = ""
    after: str = ""


def all_columns(version: int, has_null_arrays: bool) -> list[tuple[str, list[str]]]:
    """Each type, and an array of each."""
    columns = [("words", ["'{a,\"\"}'"])]
    for kind, texts in (EXACT | (EXACT_SINCE_17 if version >= 17 else {})).items():
        values = [f"{literal(text)}::{kind}" for text in texts]
        arrays = [f"ARRAY[{', '.join(values)}]", "'{}'"]
        if has_null_arrays:
            arrays += ["NULL"] if kind == "mood" else ["NULL", "'{NULL}'"]
        columns += [(kind, [*values, "NULL"]), (f"{kind}[]", arrays)]
    return columns


def add_unique(work: Workload, random: Random) -> None:
    """A table that is truncated and filled again, and whose rows exchange their unique values."""
    table = Table("codes", {"k": "int"}, {"code": ("int UNIQUE", ["NULL"])})
    work.tables.append(table)
    work.copy += table.create()
    work.before += table.create() + "INSERT INTO codes SELECT n, n, n FROM generate_series(0, 11) n;"
    for first in (100, 200):
        work.after += "TRUNCATE codes;"
        work.after += f"INSERT INTO codes SELECT n + {first}, n + {first}, n FROM generate_series(0, 11) n;"
        for step in range(8):
            one, other = random.sample(range(12), 2)
            moves = [(one, -1 - step), (other, one), (-1 - step, other)]
            work.after += "".join(f"UPDATE codes SET code = {new} WHERE code = {old};" for old, new in moves)
    work.after += table.insert(LAST)


def generate(seed: int, version: int, has_null_arrays: bool, has_moves: bool) -> Workload:
    """`has_moves` allows key updates that lack a TOAST value, which need a topic with one partition."""
    random, work = Random(seed), Workload()
    pool = all_columns(version, has_null_arrays)
    random.shuffle(pool)
    shapes = itertools.cycle(itertools.product(["DEFAULT", "FULL", "USING INDEX {}_pkey"], [False, True]))
    for start in range(0, len(pool), COLUMNS_PER_TABLE):
        name, large, (identity, is_partitioned) = f"t{start}", random.choice(list(LARGE)), next(shapes)
        own = {f"c{index}": column for index, column in enumerate(pool[start:start + COLUMNS_PER_TABLE])}
        key = {f"k{index}": random.choice(list(KEYS)) for index in range(random.randint(1, 2))}
        big = (large, [LARGE[large].format(digit) for digit in range(7)])
        table = Table(name, key, {"spare": ("text", ["'x'"]), "big": big, **own})
        work.tables.append(table)
        work.copy += table.create()
        work.before += table.create("PARTITION BY HASH (k0)" if is_partitioned else "")
        work.before += f"ALTER TABLE {name} ALTER big SET STORAGE EXTERNAL;"
        work.before += f"ALTER TABLE {name} ADD twice int GENERATED ALWAYS AS (n * 2) STORED;"
        for column, (_, values) in own.items():
            if random.random() < 0.3:
                work.before += f"ALTER TABLE {name} ALTER {column} SET DEFAULT {random.choice(values)};"
        parts = [f"{name}_{index}" for index in range(2 * is_partitioned)]
        for index, part in enumerate(parts):
            work.before += f"CREATE TABLE {part} PARTITION OF {name} FOR VALUES WITH (MODULUS 2, REMAINDER {index});"
        work.before += "".join(f"ALTER TABLE {it} REPLICA IDENTITY {identity.format(it)};" for it in [name, *parts])
        # Every value is in a row of the snapshot and in a row of the stream that no later change touches.
        count = max(len(values) for _, values in own.values())
        work.before += "".join(map(table.insert, range(count + 3)))
        table.rows = table.rows[count:]
        kinds = ["add", "drop", "key", "update", "delete", *random.choices(["insert", "update", "key", "delete"], k=6)]
        random.shuffle(kinds)
        work.after += "".join(table.change(random, kind, fresh, has_moves) for fresh, kind in enumerate(kinds, 100))
        work.after += "".join(map(table.insert, range(LAST - count + 1, LAST + 1)))
    edges = enumerate(EDGES + (EDGES_SINCE_17 if version >= 17 else []))
    table = Table("edges", {"k": "int"}, {f"c{index}": (kind, [literal(text)]) for index, (kind, text) in edges})
    work.tables.append(table)
    work.copy += table.create()
    work.before += table.create() + table.insert(0)
    work.after += table.insert(LAST)
    add_unique(work, random)
    return work
