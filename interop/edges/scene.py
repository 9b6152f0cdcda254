"""The topic, group and producer of one case on one broker, and what the broker has stored about them."""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

from edges.batches import TRANSACTIONAL, batch
from edges.broker import Broker, error_codes
from edges.codec import Struct
from harness.waiting import wait_for

# Longer than a run, so that no member or transaction expires in it.
LONG_MS = 900_000
TOPIC_RESOURCE = 2
UNKNOWN_TOPIC_OR_PARTITION = 3
# Version 0 of the consumer's subscription, to the topic `t`.
SUBSCRIPTION = b"\0\0\0\0\0\1\0\1t\xff\xff\xff\xff"
GROUP_FIELDS = {"GroupId", "GroupsNames"}
TRANSACTION_FIELDS = {"TransactionalId", "V3AndBelowTransactionalId"}


def strings(value: Any, names: set[str], name: str = "") -> Iterator[str | bytes]:
    """The values of the fields with these names, at all levels of a request."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from strings(item, names, key)
    elif isinstance(value, list):
        for item in value:
            yield from strings(item, names, name)
    elif name in names and value is not None:
        yield value


class Scene:
    """Each part is created when a request first uses it. The topic, the group and the transaction have one name."""

    def __init__(self, broker: Broker, name: str, timestamp: int) -> None:
        self.broker = broker
        self.name = name
        self.timestamp = timestamp
        # The ids that the broker has chosen, and the words that stand for them in a comparison.
        self.aliases: dict[object, str] = {}

    @cached_property
    def topic(self) -> Struct:
        """A topic with one partition and two records, under all names that requests have for it."""
        configs = [{"Name": "retention.ms", "Value": "-1"}]
        topic = {"Name": self.name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}
        topic_id = self.broker.call("CreateTopics", 7, {"Topics": [topic]})["Topics"][0]["TopicId"]
        self.aliases[topic_id] = "the topic's id"
        self.broker.await_metadata()
        self.append(batch(self.timestamp))
        return {"Name": self.name, "Topic": self.name, "TopicId": topic_id}

    def append(self, records: Struct, transactional_id: str | None = None) -> None:
        topics = [{"Name": self.name, "PartitionData": [{"Index": 0, "Records": records}]}]
        request = {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": LONG_MS, "TopicData": topics}
        response = wait_for("the topic", lambda: self.broker.read("Produce", 11, request),
                            until=lambda found: UNKNOWN_TOPIC_OR_PARTITION not in error_codes(found))
        assert not any(error_codes(response)), response

    def join_request(self) -> Struct:
        return {"GroupId": self.name, "SessionTimeoutMs": LONG_MS, "RebalanceTimeoutMs": LONG_MS, "MemberId": "",
                "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": SUBSCRIPTION}]}

    @cached_property
    def joined(self) -> Struct:
        """The only member of a classic group, before SyncGroup."""
        response = self.broker.call("JoinGroup", 3, self.join_request())
        generation = response["GenerationId"]
        return {"GroupId": self.name, "MemberId": response["MemberId"], "GenerationId": generation,
                "GenerationIdOrMemberEpoch": generation}

    @cached_property
    def member(self) -> Struct:
        """The same member in a stable group."""
        assignments = [{"MemberId": self.joined["MemberId"], "Assignment": b"assigned"}]
        self.broker.call("SyncGroup", 3, {**self.joined, "Assignments": assignments})
        return self.joined

    def offsets(self, offset: int) -> list[Struct]:
        partition = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": "note"}
        return [{**self.topic, "Partitions": [partition]}]

    @cached_property
    def committed(self) -> str:
        """The id of a group with an offset and no members."""
        self.broker.call("OffsetCommit", 8, {"GroupId": self.name, "Topics": self.offsets(1)})
        return self.name

    def heartbeat_request(self) -> Struct:
        request = {"GroupId": self.name, "MemberId": "member", "MemberEpoch": 0, "RebalanceTimeoutMs": LONG_MS,
                   "SubscribedTopicNames": [self.topic["Name"]], "TopicPartitions": []}
        # Apache Kafka's coordinator learns of a topic last. Another group shows when it has.
        probe = {**request, "GroupId": f"{self.name}-probe"}
        wait_for("an assignment", lambda: self.broker.call("ConsumerGroupHeartbeat", 1, probe)["Assignment"],
                 until=lambda assignment: assignment and assignment["TopicPartitions"])
        return request

    @cached_property
    def consumer(self) -> Struct:
        """The only member of a group with the consumer protocol."""
        response = self.broker.call("ConsumerGroupHeartbeat", 1, self.heartbeat_request())
        return {"GroupId": self.name, "MemberId": "member", "MemberEpoch": response["MemberEpoch"]}

    @cached_property
    def producer(self) -> Struct:
        """A transactional producer without a transaction."""
        request = {"TransactionalId": self.name, "TransactionTimeoutMs": LONG_MS}
        response = self.broker.call("InitProducerId", 4, request)
        return {"TransactionalId": self.name, "ProducerId": response["ProducerId"],
                "ProducerEpoch": response["ProducerEpoch"]}

    def add_partitions_request(self) -> Struct:
        transaction = {**self.producer, "Topics": [{**self.topic, "Partitions": [0]}]}
        return {"Transactions": [transaction]} | {f"V3AndBelow{name}": value for name, value in transaction.items()}

    def transactional_batch(self, sequence: int) -> Struct:
        return batch(self.timestamp, Attributes=TRANSACTIONAL, ProducerId=self.producer["ProducerId"],
                     ProducerEpoch=self.producer["ProducerEpoch"], BaseSequence=sequence)

    @cached_property
    def transaction(self) -> Struct:
        """The same producer in a transaction that has two records and may commit offsets."""
        self.broker.call("AddPartitionsToTxn", 3, self.add_partitions_request())
        self.broker.call("AddOffsetsToTxn", 3, {**self.producer, "GroupId": self.name})
        self.append(self.transactional_batch(0), self.name)
        return self.producer

    def stored(self, request: Struct) -> Struct:
        """The state of the scene, and of the groups and transactional ids that the request names."""
        state: Struct = {}
        if ids := list(strings(request, TRANSACTION_FIELDS)):
            state["transactions"] = [self.stored_transaction(name) for name in dict.fromkeys([self.name, *ids])]
        if ids := list(strings(request, GROUP_FIELDS)):
            state["groups"] = [self.stored_group(name) for name in dict.fromkeys([self.name, *ids])]
        self.broker.await_metadata()
        return state | self.stored_topic()

    def stored_transaction(self, name: str | bytes) -> Any:
        """Waits until the markers are written."""
        return wait_for("the end of the transaction",
                        lambda: self.broker.read("DescribeTransactions", 0, {"TransactionalIds": [name]}),
                        until=lambda found: "'Prepare" not in repr(found))

    def stored_group(self, name: str | bytes) -> Struct:
        offsets = {"Groups": [{"GroupId": name, "Topics": None}], "RequireStable": 1}
        return {"classic": self.broker.read("DescribeGroups", 5, {"Groups": [name]}),
                "consumer": self.broker.read("ConsumerGroupDescribe", 1, {"GroupIds": [name]}),
                "offsets": self.broker.read("OffsetFetch", 8, offsets)}

    def stored_topic(self) -> Struct:
        request = {"Topics": [{"Name": self.name}], "AllowAutoTopicCreation": 0}
        topic = self.broker.read("Metadata", 9, request)["Topics"][0]
        if topic["ErrorCode"]:
            return {"topic": topic}

        resources = [{"ResourceType": TOPIC_RESOURCE, "ResourceName": self.name, "ConfigurationKeys": None}]
        configs = self.broker.call("DescribeConfigs", 4, {"Resources": resources})["Results"][0]["Configs"]
        own = {config["Name"]: config["Value"] for config in configs if config["ConfigSource"] == 1}
        if "topic" not in vars(self):
            # The case's own request has created the topic, so it has no records.
            return {"topic": topic, "configs": own}

        # On one replica, Vltava shows a record with acks=0 or acks=1 after its fsync. The latest offset waits for that.
        latest = [{"Name": self.name, "Partitions": [{"Timestamp": -1}]}]
        self.broker.read("ListOffsets", 7, {"ReplicaId": -1, "Topics": latest})
        earliest = [{"Name": self.name, "Partitions": [{"Timestamp": -2}]}]
        listed = self.broker.call("ListOffsets", 7, {"ReplicaId": -1, "Topics": earliest})
        partition = {"FetchOffset": listed["Topics"][0]["Partitions"][0]["Offset"], "PartitionMaxBytes": 1 << 20}
        fetch = {"Topics": [{"Topic": self.name, "Partitions": [partition]}]}
        producers = {"Topics": [{"Name": self.name, "PartitionIndexes": [0]}]}
        return {"topic": topic, "configs": own, "log": self.broker.read("Fetch", 12, fetch),
                "producers": self.broker.read("DescribeProducers", 0, producers)}
