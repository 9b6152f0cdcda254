"""The directories of the checkout, and the options that `interop/run` passes to a suite in environment variables."""

import os
from collections.abc import Collection
from enum import Enum
from pathlib import Path


class Kind(Enum):
    """The program that runs a node."""

    KAFKA = "Apache Kafka"
    VLTAVA = "Vltava"


INTEROP = Path(__file__).resolve().parent.parent
ROOT = INTEROP.parent
CACHE = Path(os.environ.get("INTEROP_CACHE") or INTEROP / ".cache").resolve()
# The output of the servers that this process starts.
LOGS = CACHE / "logs" / os.environ.get("SUITE", "servers")
VLTAVA = Path(os.environ.get("VLTAVA") or ROOT / "target/release/vltava").resolve()
KAFKA_LIBS = Path(os.environ.get("KAFKA_LIBS") or CACHE / "kafka-4.4.0/libs").resolve()
AGAINST = Kind[os.environ.get("AGAINST", "vltava").upper()]
IS_LONG = os.environ.get("LONG") == "true"


def installed(program: str) -> Path:
    """The path of a database program that `./test --only tools` installs, such as `mysql/bin/mysqld`."""
    paths = [ROOT / "target" / program, Path("/opt/vltava-test", program)]
    return next((path for path in paths if path.exists()), paths[0])


def postgres_programs() -> Path:
    """The directory of Debian's newest PostgreSQL, or else of the one that `./test --only tools` installs."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return (found[-1] if found else installed("postgresql-18/bin/initdb")).parent


def chosen(variable: str, names: Collection[str], long_only: Collection[str] = ()) -> list[str]:
    """The names that this environment variable lists. Without it, all names with --long, or else the others."""
    if not os.environ.get(variable):
        return [name for name in names if IS_LONG or name not in long_only]
    selected = os.environ[variable].split(",")
    if unknown := [name for name in selected if name not in names]:
        raise ValueError(f"{variable} has the unknown name {unknown[0]}; choose from {', '.join(names)}")
    return selected
