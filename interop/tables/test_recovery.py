"""Tables continue after a restore and after a mirror's switch, and report the rows whose records are lost."""

import shutil

import pytest

from harness.cluster import cluster
from harness.environment import VLTAVA
from harness.node import new_cluster_id
from harness.ports import reserve_address
from harness.waiting import wait_for
from mirrors.support import await_end, client_file, describe, run
from registry.registries import call
from tables.engines import Engines
from tables.formats import Source
from tables.lake import ENABLED, Lake
from tables.writers import in_node


def fill(lake, topics, sources, count=10):
    for topic, source in zip(topics, sources, strict=False):
        lake.fill(topic, source, count)


def test_restore(folder):
    address, store = reserve_address(), (folder / "bucket").as_uri()
    settings = {"vltava.store.url": store, "vltava.diskless.interval.ms": 10, "vltava.backup.metadata.interval.ms": 100,
                "rlmm.config.remote.log.metadata.topic.num.partitions": 1}
    with (cluster("restored", folder, settings | in_node(address, folder)) as nodes,
          Engines(f"http://{address}") as engines):
        lake = Lake(nodes, f"http://{address}", engines)
        kept = [ENABLED, "diskless.enable=true"]
        # The bucket has no records of the first topic.
        topics = [lake.create("local"), lake.create("events", configs=kept),
                  lake.create("states", is_upsert=True, configs=kept)]
        sources = [Source("json", it.name, it.chance) for it in topics]
        fill(lake, topics, sources)
        lake.verify(*topics)
        topics[0].earlier = lake.log(topics[0])
        fill(lake, topics[1:], sources[1:])
        [node] = nodes.brokers
        node.kill()
        shutil.rmtree(node.data)
        run(folder, VLTAVA, "restore", store, "-c", node.properties, "-t", new_cluster_id())
        nodes.start()
        lake = Lake(nodes, lake.url, engines)
        # The new log grows beyond the table's old offsets.
        fill(lake, topics, sources, 30)
        lake.verify(*topics)
        # A stall is reported for a moment after its end. A difference stays until its remedy.
        for topic in topics[1:]:
            lake.await_no_condition(topic)
        lake.apply_remedy(topics[0], "table-differs", "resume")


@pytest.mark.parametrize("switch", ["promote", "failover"])
def test_mirror(folder, switch):
    addresses = reserve_address(), reserve_address()
    own = [in_node(it, folder, {"store.url": (folder / "lake").as_uri()}) for it in addresses]
    with (cluster(f"{switch}-primary", folder, own[0]) as first, cluster(f"{switch}-standby", folder, own[1]) as second,
          Engines(f"http://{addresses[1]}") as engines):
        primary = Lake(first, f"http://{addresses[0]}", engines)
        standby = Lake(second, f"http://{addresses[1]}", engines)
        topics = [primary.create("events", 1), primary.create("states", 1, is_upsert=True)]
        sources = [Source("json", it.name, it.chance) for it in topics]
        client_file(first, "primary")
        standby.vltava("mirrors create primary --source primary.properties")
        fill(primary, topics, sources)
        primary.verify(*topics)
        wait_for("the mirrored topics", lambda: len(describe(second, "primary")) == len(topics))
        for topic in topics:
            await_end(second, "primary", topic.name, len(primary.log(topic)))
        if switch == "promote":
            # The standby must not drop the primary's table, even if its own copy of the topic enables none.
            primary.vltava("configs alter --topic events --set vltava.table.enable=false")
            wait_for("the mirrored key", lambda: standby.describe("events").get("state") == "disabled")
            # The discovery that finds a later topic has also removed the disabled one from the service's list.
            standby.create("later", 1)
            wait_for("the discovery of a later topic", lambda: call(f"{standby.url}/tables"),
                     until=lambda response: response[0] == 200 and any(it["topic"] == "later" for it in response[1]))
            assert call(f"{standby.url}/tables/events", method="DELETE")[0] == 409
            primary.vltava("configs alter --topic events --set vltava.table.enable=true")
            wait_for("the mirrored key", lambda: standby.describe("events").get("state") == "running")
        if switch == "failover":
            standby.vltava("mirrors pause primary")
            fill(primary, topics[:1], sources)
            mirrored = standby.log(topics[0])
            topics[0].earlier = [it for it in primary.await_records(topics[0]) if it not in mirrored]
            first.brokers[0].kill()
        # After a promotion, the former source and its table service keep running.
        standby.vltava(f"mirrors {switch} primary")
        fill(standby, topics, sources, 30)
        standby.verify(*topics)
        standby.await_no_condition(topics[1])
        if switch == "promote":
            # The former primary must not change the table any more.
            assert call(f"{primary.url}/tables/events/resume", method="POST")[0] == 409
            assert call(f"{primary.url}/tables/events?discard-rows=true", method="DELETE")[0] == 409
        if switch == "failover":
            standby.apply_remedy(topics[0], "table-differs", "resume")
        standby.await_no_condition(topics[0])
