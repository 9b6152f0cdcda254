"""The service is a client, so it also writes the topics of Apache Kafka. A pattern selects them."""

from harness.cluster import cluster
from harness.environment import Kind
from tables.engines import Engines
from tables.formats import Source
from tables.lake import Lake
from tables.writers import BROKER_SETTINGS, Writer


def test_tables_continue_after_a_kill_of_the_writer(folder):
    settings = {"store.url": (folder / "lake").as_uri(), "topics": "shop-.*"}
    with (cluster("apache", folder, BROKER_SETTINGS, kind=Kind.KAFKA) as nodes,
          Writer("apache-writer", folder, nodes.bootstrap, settings) as writer, Engines(writer.url) as engines):
        lake = Lake(nodes, writer.url, engines)
        topics = [lake.create(name, is_upsert=name == "shop-states", configs=[])
                  for name in ("shop-events", "shop-states", "other")]
        sources = [Source("json", it.name, it.chance) for it in topics]
        for is_killed in (False, True):
            for topic, source in zip(topics, sources, strict=True):
                lake.fill(topic, source, 20)
            if is_killed:
                writer.kill()
                writer.start()
            lake.verify(*topics[:2])
        assert engines.names() == ["shop-events", "shop-states"]
