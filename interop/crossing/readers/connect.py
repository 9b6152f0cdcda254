"""A distributed Connect worker whose file sink copies all topics."""

import json
import random
import re

from connect.servers import Worker
from crossing.ledger import VALUE_PATTERN
from crossing.readers.base import Reader, Tail
from harness.server import Server


class FileSink(Reader):
    def prepare(self, chance: random.Random) -> Server:
        self.tail = Tail(self.servers.folder / f"{self.name}.txt")
        nodes = self.servers.main
        # The worker's topics are named after its group. With this name, the cluster backs them up by itself.
        worker = Worker(self.servers.folder, nodes.brokers[0], "connect", {
            "bootstrap.servers": nodes.bootstrap,
            "consumer.isolation.level": "read_committed",
            "consumer.metadata.max.age.ms": 2000,
            "offset.storage.partitions": 1,
            "status.storage.partitions": 1,
            **{f"{store}.storage.replication.factor": 3 for store in ("config", "offset", "status")},
        }, self.name)
        self.servers.variables["VLTAVA_CONNECT_URL"] = worker.url
        return worker

    def start(self) -> None:
        self.process.start()
        self.configure({})

    def configure(self, overrides: dict[str, str]) -> None:
        config = {"name": self.name, "connector.class": "file-sink", "file": str(self.tail.file),
                  "topics": ",".join(it.name for it in self.topics), "key.converter": "string",
                  "value.converter": "string"}
        (self.servers.folder / f"{self.name}.json").write_text(json.dumps(config))
        words = "".join(f" --set {key}={value}" for key, value in overrides.items())
        self.servers.change(f"connect create {self.name}.json --replace{words}")

    def collect(self) -> None:
        self.received.update(re.findall(VALUE_PATTERN, self.tail.read()))
