"""A node, a replica set and a worker, with the steps that the checks share."""

import contextlib
import json
import os
from collections.abc import Iterator
from typing import Any

from connect.servers import Worker
from harness.expectations import CheckError
from harness.node import Node
from harness.topics import Reader, create_topic
from harness.waiting import wait_for
from mongo.mongo_server import PACKAGE, ReplicaSet, offset

SEED = int(os.environ.get("SEED") or 1)
BYTES = {f"{part}.converter": "ByteArrayConverter" for part in ("key", "value")}
EVENTS = {"change.data.capture.handler": f"{PACKAGE}.sink.cdc.mongodb.ChangeStreamHandler"}
COPY = {"startup.mode": "copy_existing"}
PARTITIONS = 3
TASKS = {"tasks.max": 2}
DOCUMENTS = {"publish.full.document.only": True}
TOMBSTONES = DOCUMENTS | {"publish.full.document.only.tombstone.on.delete": True}
BY_KEY: dict[str, Any] = {"document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.ProvidedInKeyStrategy",
                          "delete.on.null.values": True}


class Rig:
    def __init__(self, node: Node, mongo: ReplicaSet, worker: Worker) -> None:
        self.node, self.mongo, self.worker = node, mongo, worker

    def source(self, name: str, collection: str, keys: dict[str, Any], partitions: int = 1) -> None:
        """Captures a collection of the database `shop` into the topic `name`."""
        create_topic(self.node, name, partitions)
        topic = {"topic.namespace.map": json.dumps({"*": name})}
        self.worker.create(name, self.mongo.connector("Source", "shop", collection) | topic | keys)
        wait_for(f"the first offset of {name}", lambda: offset(self.worker, name))

    def sink(self, name: str, keys: dict[str, Any]) -> None:
        """Writes the topic `name` to that collection of the database `copy`."""
        self.worker.create(f"{name}-sink", self.mongo.connector("Sink", "copy") | {"topics": name} | keys)

    def status(self, name: str) -> str:
        return json.dumps(self.worker.call("GET", f"/connectors/{name}/status"))

    def wait_for_status(self, name: str, text: str) -> None:
        wait_for(f"'{text}' in the status of {name}", lambda: text in self.status(name))

    def wait_for_copy(self, collection: str, name: str) -> None:
        self.mongo.client.shop[collection].insert_one({"marks": "the end"})
        expected = self.mongo.dump("shop", collection)
        try:
            wait_for(f"the copy {name}", lambda: self.mongo.dump("copy", name) == expected)
        except CheckError as error:
            different = set(expected) ^ set(self.mongo.dump("copy", name))
            statuses = self.worker.call("GET", "/connectors?expand=status")
            raise CheckError(f"{error}, seed {SEED}: {different!s:.2000} {statuses}") from None

    def values(self, topic: str, count: int) -> list[bytes]:
        with Reader(self.node, topic) as reader:
            wait_for(f"{count} records in {topic}", lambda: len(reader.read()) >= count)
            return [it.value or b"" for it in reader.read_to_end()]

    @contextlib.contextmanager
    def failing(self, command: str, mode: object, **data: object) -> Iterator[None]:
        """Makes the server fail a command of the connectors."""
        admin = self.mongo.client.admin
        data |= {"failCommands": [command], "appName": "vltava-connect"}
        admin.command("configureFailPoint", "failCommand", mode=mode, data=data)
        try:
            yield
        finally:
            admin.command("configureFailPoint", "failCommand", mode="off")
