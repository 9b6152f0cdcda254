"""A backlog for 1,000 tables, which is many times `buffer.memory`, does not make the service's memory grow with it."""

import random
import time

import confluent_kafka
from confluent_kafka.admin import NewTopic

from connect.speed import megabytes
from harness.cluster import cluster
from harness.waiting import TIMEOUT_SECONDS, wait_for
from registry.registries import call
from tables.engines import Engines
from tables.writers import BROKER_SETTINGS, Writer

TABLES = 1000
RECORDS = 50
RECORD_BYTES = 8000
MAX_MEGABYTES = 200


def test_memory_stays_within_its_limit(folder):
    names = [f"topic-{it}" for it in range(TABLES)]
    chance = random.Random(1)
    with cluster("many", folder, BROKER_SETTINGS | {"vltava.durability": "kafka"}) as nodes:
        topics = [NewTopic(name, 1, config={"cleanup.policy": chance.choice(["compact", "delete"])}) for name in names]
        for created in nodes.admin.create_topics(topics).values():
            created.result()
        producer = confluent_kafka.Producer(nodes.client_settings | {"enable.idempotence": True})
        for name in names:
            for number in range(RECORDS):
                text = chance.randbytes(RECORD_BYTES // 2).hex()
                producer.produce(name, f'{{"text": "{text}"}}', str(number))
        assert producer.flush(TIMEOUT_SECONDS) == 0
        settings = {"store.url": (folder / "lake").as_uri(), "topics": ".*", "session.timeout.ms": 30_000,
                    "table.commit.interval.ms": 20_000, "maintenance.interval.ms": 60_000}
        with Writer("many-writer", folder, nodes.bootstrap, settings) as writer:
            def rows():
                time.sleep(3)
                status, tables = call(f"{writer.url}/tables")
                return status == 200 and sum(it["rows"] for it in tables)

            wait_for("all rows", rows, 5 * TIMEOUT_SECONDS, until=lambda it: it == TABLES * RECORDS)
            # Without the mapped program, which is large in a debug build.
            peak = megabytes(writer, "VmHWM") - megabytes(writer, "RssFile")
            print(f"the peak was {peak:.0f} MB")
            assert peak < MAX_MEGABYTES
            with Engines(writer.url) as engines:
                assert all(len(engines.duckdb_rows(it)) == RECORDS for it in chance.sample(names, 10))
