"""A MongoDB replica set, and generated documents and changes for it."""

import contextlib
import functools
import random
import shutil
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import bson
import pymongo
from bson.raw_bson import RawBSONDocument
from pymongo.errors import PyMongoError

from connect.servers import Worker
from harness.environment import CACHE, installed
from harness.expectations import expect
from harness.server import Server
from harness.waiting import outlasting, wait_for

# `./test --only tools` installs the server, and `interop/run` downloads MongoDB's own connector.
MONGOD = installed("mongodb/bin/mongod")
PLUGINS = CACHE / "mongo-kafka-2.0.1"
PACKAGE = "com.mongodb.kafka.connect"
STRINGS = {f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")}
# Values that every format and an inferred schema can carry.
COMMON: list[Any] = [
    None, True, 0, -2**31, 2**31 - 1, bson.Int64(1), -2**63, 2**63 - 1, 0.0, -0.0, 0.1, 1e7, 1e-4,
    1.7976931348623157e308,
    "", "a\"\\/\b\f\n\r\t\0\x0b\x7f", "žluťoučký 日本ー e\u0301 \u00a0\u00ad\u2028\ufeff😀", b"", b"\0\xff",
    bson.Binary(b"0123456789abcdef", 4), bson.Binary(b"old", 2), bson.Binary(b"x", 0xAB),
    bson.ObjectId(b"0123456789ab"),
    *map(bson.DatetimeMS, [0, -1, 1_700_000_000_120, 253_402_300_800_000, -2**63, 2**63 - 1]),
    *map(bson.Decimal128, ["0", "1.50", "-1E+3", "1E-10", "9" * 34]), bson.Timestamp(1_700_000, 7),
    bson.Regex("^a/\"b", "im"), bson.Code("f()"), bson.Code("g()", {"a": 1}), bson.MinKey(), bson.MaxKey(), [], {},
]
RARE = [float("nan"), float("inf"), float("-inf"), bson.Timestamp(2**32 - 1, 2**32 - 1),
        *map(bson.Decimal128, ["NaN", "-Infinity", "-0", "1E-6176"])]


def raw(elements: bytes) -> RawBSONDocument:
    return RawBSONDocument(struct.pack("<i", len(elements) + 5) + elements + b"\0")


# Undefined, a symbol and a DBPointer, which PyMongo does not write.
DEPRECATED = raw(b"\x06u\0" + b"\x0es\0\x02\0\0\0s\0" + b"\x0cp\0\x04\0\0\0a.b\0" + b"0123456789ab")


def connect(uri: str, **options: Any) -> Any:
    return pymongo.MongoClient(uri, datetime_conversion="DATETIME_MS", heartbeatFrequencyMS=500, **options)


class Mongod(Server):
    def __init__(self, folder: Path, name: str, *options: str) -> None:
        super().__init__(name, folder)
        (folder / name).mkdir()
        self.command = [str(MONGOD), f"--dbpath={name}", f"--port={self.port}", "--bind_ip=127.0.0.1", "--nounixsocket",
                        "--quiet", "--wiredTigerCacheSizeGB=0.25",
                        "--wiredTigerEngineConfigString=log=(file_max=4MB,prealloc=false)",
                        "--setParameter=diagnosticDataCollectionEnabled=false", "--setParameter=enableTestCommands=1",
                        # By default, a transaction aborts if it waits 5 ms for a lock.
                        "--setParameter=maxTransactionLockRequestTimeoutMillis=60000",
                        "--setParameter=indexBuildMinAvailableDiskSpaceMB=0", *options]

    def close(self) -> None:
        super().close()
        shutil.rmtree(self.folder / self.name, ignore_errors=True)


class ReplicaSet:
    def __init__(self, members: list[Mongod]) -> None:
        self.members = members
        self.uri = f"mongodb://{','.join(it.address for it in members)}/?replicaSet=rs0&heartbeatFrequencyMS=500"
        with connect(members[0].address, directConnection=True) as first:
            hosts = [{"_id": number, "host": it.address} for number, it in enumerate(members)]
            settings = {"electionTimeoutMillis": outlasting(4000), "heartbeatIntervalMillis": 500}
            first.admin.command("replSetInitiate", {"_id": "rs0", "members": hosts, "settings": settings})
        self.client = connect(self.uri, serverSelectionTimeoutMS=120_000)
        self.primary()

    def primary(self) -> Mongod:
        def address() -> Any:
            with contextlib.suppress(PyMongoError):
                return self.client.admin.command("hello").get("primary")

        return {it.address: it for it in self.members}[wait_for("a primary", address)]

    def connector(self, kind: str, database: str, collection: str = "") -> dict[str, object]:
        """`kind` is `Source` or `Sink`."""
        return {"connector.class": f"{PACKAGE}.Mongo{kind}Connector", "connection.uri": self.uri, "database": database,
                "collection": collection}

    def dump(self, database: str, collection: str) -> list[bytes]:
        """The documents as BSON, so that a comparison includes their types and the order of their fields."""
        found = self.client[database].get_collection(collection, bson.CodecOptions(RawBSONDocument)).find()
        return [bytes(it.raw) for it in found.sort("_id")]


@contextlib.contextmanager
def replica_set(folder: Path, name: str, count: int = 1, oplog_megabytes: int = 1000) -> Iterator[ReplicaSet]:
    with contextlib.ExitStack() as stack:
        # The oplog is truncated only up to a checkpoint.
        options = ["--replSet=rs0", f"--oplogSize={oplog_megabytes}", "--syncdelay=3"]
        mongo = ReplicaSet([stack.enter_context(Mongod(folder, f"{name}-{it}", *options)) for it in range(count)])
        with mongo.client:
            yield mongo


@contextlib.contextmanager
def sharded_cluster(folder: Path) -> Iterator[ReplicaSet]:
    """The config server and a second replica set are the shards. The URI and the client are those of `mongos`."""
    router = Server("mongos", folder)
    with (Mongod(folder, "config-shard", "--replSet=rs0", "--configsvr", "--setParameter=writePeriodicNoops=true",
                 "--setParameter=periodicNoopIntervalSecs=1") as config,
          Mongod(folder, "shard", "--replSet=rs1", "--shardsvr", "--setParameter=periodicNoopIntervalSecs=1") as shard):
        mongo = ReplicaSet([config])
        mongo.client.close()
        with connect(shard.address, directConnection=True) as client:
            client.admin.command("replSetInitiate", {"_id": "rs1", "members": [{"_id": 0, "host": shard.address}]})
        router.command = [str(MONGOD.with_name("mongos")), f"--configdb=rs0/{config.address}", f"--port={router.port}",
                          "--bind_ip=127.0.0.1", "--nounixsocket", "--quiet"]
        mongo.uri = f"mongodb://{router.address}/"
        with router, connect(mongo.uri, serverSelectionTimeoutMS=120_000) as mongo.client:
            for command in [{"transitionFromDedicatedConfigServer": 1}, {"addShard": f"rs1/{shard.address}"}]:
                wait_for("a shard", functools.partial(mongo.client.admin.command, command), transient=(PyMongoError,))
            yield mongo


def offset(worker: Worker, name: str) -> Any:
    """A connector's only offset, or an empty one."""
    return next((it["offset"] for it in worker.call("GET", f"/connectors/{name}/offsets")["offsets"]), {})


def expect_no_failure(worker: Worker, name: str) -> None:
    status = worker.request("GET", f"/connectors/{name}/status").body
    expect("'FAILED'" not in str(status), f"{name} has failed: {status}")


def stop(worker: Worker, name: str) -> None:
    worker.call("PUT", f"/connectors/{name}/stop")
    worker.wait_for_states(name, "STOPPED")


class Generator:
    def __init__(self, seed: int, values: list[Any]) -> None:
        self.random, self.values = random.Random(seed), values
        self.ids = [*range(8), "ž😀", bson.Int64(2**40), bson.ObjectId(b"an object id"), {"b": 1, "a": "x"}, 2.5]

    def value(self, depth: int = 0) -> Any:
        kind, size = self.random.randrange(6) if depth < 3 else 5, self.random.randrange(4)
        if kind == 0:
            return [self.value(depth + 1) for _ in range(size)]
        if kind == 1:
            return {name: self.value(depth + 1) for name in self.random.sample(["a", "B", "c d", "ü", "_id"], size)}
        return self.random.choice(self.values)

    def document(self) -> dict[str, Any]:
        return {"seat": self.random.getrandbits(62), "x": self.value(),
                "list": [f"item {it:40}" for it in range(6)], "inner": {"y": self.value()}}

    def every_value(self, key: str) -> dict[str, Any]:
        return {"_id": key, "seat": key} | {f"v{number}": value for number, value in enumerate(self.values)}

    def change(self, collection: Any, session: Any = None) -> None:
        key, kind = {"_id": self.random.choice(self.ids)}, self.random.randrange(11)
        # The server reports the last of these as a truncated array.
        updates = [{"$set": {"x": self.value(), "inner.y": self.value()}}, {"$unset": {"inner.y": 1}},
                   {"$push": {"list": self.value()}}, [{"$set": {"list": {"$slice": ["$list", 4]}}}]]
        if kind < len(updates):
            collection.update_one(key, updates[kind], session=session)
        elif kind >= 9:
            self.exchange(collection, session)
        elif kind == 4:
            collection.delete_one(key, session=session)
        else:
            collection.replace_one(key, self.document(), upsert=True, session=session)

    def exchange(self, collection: Any, session: Any) -> None:
        """Two documents exchange their `seat`, which a unique index allows only by way of a third value."""
        found = [collection.find_one({"_id": it}, session=session) for it in self.random.sample(self.ids, 2)]
        if all(found):
            one, other = found
            for document, seat in [(one, self.random.getrandbits(62)), (other, one["seat"]), (one, other["seat"])]:
                collection.update_one({"_id": document["_id"]}, {"$set": {"seat": seat}}, session=session)

    def changes(self, collection: Any, count: int) -> None:
        """Half of them are in one transaction."""
        def half(session: Any = None) -> None:
            for _ in range(count // 2):
                self.change(collection, session)

        half()
        with collection.database.client.start_session() as session:
            session.with_transaction(half)
