"""The helpers of `harness.topics` that many suites depend on."""

from confluent_kafka.admin import OffsetSpec

from harness.cluster import cluster
from harness.topics import await_leaders, create_topic, position


def test_leaders_are_found_after_librdkafka_has_cached_the_topic_as_unknown(folder):
    with cluster("cached", folder, {}) as nodes:
        # librdkafka keeps the entry of an unknown topic only if its cache has another topic.
        create_topic(nodes.brokers[0], "known")
        await_leaders(nodes, "known")
        [missing] = nodes.admin.list_offsets({position("late", 0): OffsetSpec.latest()}, request_timeout=1).values()
        assert missing.exception()
        create_topic(nodes.brokers[0], "late")
        await_leaders(nodes, "late")
