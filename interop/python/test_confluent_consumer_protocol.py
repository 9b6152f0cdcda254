"""confluent-kafka (librdkafka) with group.protocol=consumer (KIP-848) against the broker named in BOOTSTRAP."""

import pytest
from confluent_kafka import Consumer, ConsumerGroupState, ConsumerGroupType, KafkaException, Producer, TopicPartition

from python.broker import BOOTSTRAP, HEARTBEAT_MS, PATIENCE, SESSION_TIMEOUT_MS, eventually, fresh
from python.test_confluent import admin, await_partitions, new_topic, poll, produce  # noqa: F401


def member(group, **settings):
    return Consumer({
        "bootstrap.servers": BOOTSTRAP,
        "group.id": group,
        "group.protocol": "consumer",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        **settings,
    })


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_members_that_join_and_leave_share_the_partitions(admin, assignor):  # noqa: F811
    topic, group = new_topic(admin, 4), fresh("group")
    first = member(group, **{"group.remote.assignor": assignor})
    first.subscribe([topic])
    await_partitions(4, first)
    second = member(group, **{"group.remote.assignor": assignor})
    second.subscribe([topic])
    await_partitions(2, first, second)
    assert {p.partition for one in (first, second) for p in one.assignment()} == {0, 1, 2, 3}
    second.close()
    await_partitions(4, first)
    first.close()


def test_consumer_resumes_from_its_commit(admin):  # noqa: F811
    topic, group = new_topic(admin), fresh("group")
    produce(topic, 10)
    first = member(group)
    first.subscribe([topic])
    poll(first, 10)
    first.commit(offsets=[TopicPartition(topic, 0, 6)], asynchronous=False)
    first.close()
    second = member(group)
    second.subscribe([topic])
    rest = poll(second, 4)
    assert rest[0].offset() == 6
    second.commit(message=rest[-1], asynchronous=False)
    assert second.committed([TopicPartition(topic, 0)], timeout=PATIENCE)[0].offset == 10
    second.close()


def test_a_pattern_follows_topics_that_are_made_later(admin):  # noqa: F811
    topic, group = new_topic(admin, 2), fresh("group")
    reader = member(group)
    reader.subscribe([f"^{topic}.*"])
    await_partitions(2, reader)
    from confluent_kafka.admin import NewTopic

    later = f"{topic}-later"
    admin.create_topics([NewTopic(later, 3, 1)])[later].result(PATIENCE)
    await_partitions(5, reader)
    reader.close()


def test_a_static_member_comes_back_to_what_it_had(admin):  # noqa: F811
    topic, group = new_topic(admin, 4), fresh("group")
    first, second = (member(group, **{"group.instance.id": name}) for name in ("one", "two"))
    first.subscribe([topic])
    second.subscribe([topic])
    await_partitions(2, first, second)
    had = {p.partition for p in first.assignment()}
    first.close()
    again = member(group, **{"group.instance.id": "one"})
    again.subscribe([topic])
    await_partitions(2, again, second)
    assert {p.partition for p in again.assignment()} == had
    again.close()
    second.close()


def test_groups_are_listed_described_and_deleted(admin):  # noqa: F811
    topic, group = new_topic(admin, 2), fresh("group")
    one = member(group)
    one.subscribe([topic])
    await_partitions(2, one)

    def describe():
        return admin.describe_consumer_groups([group])[group].result(PATIENCE)

    eventually("stable", lambda: describe().state, lambda state: state == ConsumerGroupState.STABLE)
    described = describe()
    assert described.type == ConsumerGroupType.CONSUMER
    assert described.partition_assignor == "uniform"
    assert [len(one.assignment.topic_partitions) for one in described.members] == [2]
    listed = admin.list_consumer_groups(types={ConsumerGroupType.CONSUMER}).result(PATIENCE).valid
    assert group in {one.group_id for one in listed}
    with pytest.raises(KafkaException) as refusal:
        admin.delete_consumer_groups([group])[group].result(PATIENCE)
    assert refusal.value.args[0].name() == "NON_EMPTY_GROUP"
    one.close()
    eventually("empty", lambda: describe().state, lambda state: state == ConsumerGroupState.EMPTY)
    admin.delete_consumer_groups([group])[group].result(PATIENCE)
    assert group not in {one.group_id for one in admin.list_consumer_groups().result(PATIENCE).valid}


def test_offsets_commit_in_a_transaction_of_a_member(admin):  # noqa: F811
    topic, group = new_topic(admin), fresh("group")
    produce(topic, 5)
    one = member(group)
    one.subscribe([topic])
    poll(one, 5)
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": fresh("transaction")})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 5)], one.consumer_group_metadata(), PATIENCE)
    producer.commit_transaction(PATIENCE)
    assert one.committed([TopicPartition(topic, 0)], timeout=PATIENCE)[0].offset == 5
    one.close()


def test_a_rolling_restart_moves_a_group_to_the_protocol_and_back(admin):  # noqa: F811
    topic, group = new_topic(admin, 4), fresh("group")

    def classic():
        return Consumer({
            "bootstrap.servers": BOOTSTRAP,
            "group.id": group,
            # What the sticky assignor keeps in its assignments would be lost: such a group cannot move.
            "partition.assignment.strategy": "range",
            "session.timeout.ms": SESSION_TIMEOUT_MS,
            "heartbeat.interval.ms": HEARTBEAT_MS,
        })

    first, second = classic(), classic()
    first.subscribe([topic])
    second.subscribe([topic])
    await_partitions(2, first, second)
    first.close()
    first = member(group)
    first.subscribe([topic])
    await_partitions(2, first, second)
    second.close()
    second = member(group)
    second.subscribe([topic])
    await_partitions(2, first, second)
    assert admin.describe_consumer_groups([group])[group].result(PATIENCE).type == ConsumerGroupType.CONSUMER
    for which in range(2):
        (first if which == 0 else second).close()
        fresh_one = classic()
        fresh_one.subscribe([topic])
        first, second = (fresh_one, second) if which == 0 else (first, fresh_one)
        await_partitions(2, first, second)
    assert admin.describe_consumer_groups([group])[group].result(PATIENCE).type == ConsumerGroupType.CLASSIC
    first.close()
    second.close()
