"""A valid request of each common API, in which the cases change one field. A sample serves all versions of its API."""

from collections.abc import Callable

from edges.batches import batch
from edges.codec import Struct
from edges.scene import LONG_MS, TOPIC_RESOURCE, Scene

# No broker hands this id out in a run.
IDEMPOTENT_PRODUCER = 1 << 40


def produce(scene: Scene, records: Struct, transactional_id: str | None = None) -> Struct:
    topics = [{**scene.topic, "PartitionData": [{"Index": 0, "Records": records}]}]
    return {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": LONG_MS, "TopicData": topics}


def idempotent_produce(scene: Scene) -> Struct:
    first = batch(scene.timestamp, ProducerId=IDEMPOTENT_PRODUCER, ProducerEpoch=2, BaseSequence=0)
    request = produce(scene, {**first, "BaseSequence": 2})
    scene.append(first)
    return request


def fetch(scene: Scene) -> Struct:
    topics = [{**scene.topic, "Partitions": [{"FetchOffset": 0, "PartitionMaxBytes": 1 << 20}]}]
    return {"MaxWaitMs": 10, "MinBytes": 0, "MaxBytes": 1 << 20, "Topics": topics, "ReplicaState": {},
            "ForgottenTopicsData": [{"Topic": "other", "TopicId": b"some other topic", "Partitions": [0]}]}


def offset_fetch(scene: Scene) -> Struct:
    group = {"GroupId": scene.committed, "Topics": [{**scene.topic, "PartitionIndexes": [0]}]}
    return {**group, "Groups": [group]}


def sync_group(scene: Scene) -> Struct:
    assignments = [{"MemberId": scene.joined["MemberId"], "Assignment": b"assigned"}]
    return {**scene.joined, "ProtocolType": "consumer", "ProtocolName": "range", "Assignments": assignments}


def create_topics(scene: Scene, **topic: object) -> Struct:
    return {"Topics": [{"Name": scene.name, **topic}], "timeoutMs": LONG_MS}


def configs(scene: Scene, **more: object) -> Struct:
    return {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": scene.topic["Name"], **more}]}


def partitions(scene: Scene, **partition: object) -> Struct:
    return {"Topics": [{**scene.topic, "Partitions": [partition]}], "TimeoutMs": LONG_MS}


SETTING = [{"Name": "segment.ms", "Value": "86400000"}]

# The first word of a name is the API.
SAMPLES: dict[str, Callable[[Scene], Struct]] = {
    # These can list all topics or groups, so they run before a known difference can leave its traces there.
    "Metadata": lambda scene: {"Topics": [{"Name": scene.topic["Name"]}], "AllowAutoTopicCreation": 0},
    "DescribeTopicPartitions": lambda scene: {"Topics": [scene.topic]},
    "DescribeTopicPartitions continued": lambda scene: {"Topics": [scene.topic], "Cursor": {"TopicName": scene.name}},
    "ListGroups": lambda scene: {**scene.member, "StatesFilter": ["Stable"], "TypesFilter": ["classic"]},

    "Produce": lambda scene: produce(scene, batch(scene.timestamp)),
    "Produce idempotent": idempotent_produce,
    "Produce transactional": lambda scene: produce(scene, scene.transactional_batch(2),
                                                   scene.transaction["TransactionalId"]),
    "Fetch": fetch,
    "ListOffsets": lambda scene: {"ReplicaId": -1, **partitions(scene, Timestamp=scene.timestamp + 1)},
    "OffsetForLeaderEpoch": lambda scene: partitions(scene, LeaderEpoch=0),
    "ApiVersions": lambda _: {"ClientSoftwareName": "edges", "ClientSoftwareVersion": "1"},
    "FindCoordinator": lambda scene: {"Key": scene.name, "CoordinatorKeys": [scene.name]},

    "OffsetCommit": lambda scene: {"GroupId": scene.name, "Topics": scene.offsets(2)},
    "OffsetCommit member": lambda scene: {**scene.member, "Topics": scene.offsets(2)},
    "OffsetFetch": offset_fetch,
    "OffsetDelete": lambda scene: {"GroupId": scene.committed, **partitions(scene)},
    "JoinGroup": lambda scene: scene.join_request(),
    "JoinGroup member": lambda scene: {**scene.join_request(), **scene.member},
    "JoinGroup static": lambda scene: {**scene.join_request(), "GroupInstanceId": "instance"},
    "SyncGroup": sync_group,
    "Heartbeat": lambda scene: scene.member,
    "LeaveGroup": lambda scene: {**scene.member, "Members": [scene.member]},
    "DescribeGroups": lambda scene: {"Groups": [scene.member["GroupId"]]},
    "DeleteGroups": lambda scene: {"GroupsNames": [scene.committed]},
    "ConsumerGroupHeartbeat": lambda scene: scene.heartbeat_request(),
    "ConsumerGroupHeartbeat member": lambda scene: {**scene.consumer,
                                                    "TopicPartitions": [{**scene.topic, "Partitions": [0]}]},
    "ConsumerGroupDescribe": lambda scene: {"GroupIds": [scene.consumer["GroupId"]]},

    "InitProducerId": lambda scene: {"TransactionalId": scene.name, "TransactionTimeoutMs": LONG_MS},
    "InitProducerId again": lambda scene: {**scene.producer, "TransactionTimeoutMs": LONG_MS},
    "AddPartitionsToTxn": lambda scene: scene.add_partitions_request(),
    "AddOffsetsToTxn": lambda scene: {**scene.producer, "GroupId": scene.name},
    "TxnOffsetCommit": lambda scene: {**scene.transaction, "GroupId": scene.name, "Topics": scene.offsets(2)},
    "EndTxn": lambda scene: {**scene.transaction, "Committed": 1},
    "DescribeTransactions": lambda scene: {"TransactionalIds": [scene.transaction["TransactionalId"]]},
    "DescribeProducers": lambda scene: {"Topics": [{"Name": scene.transaction["TransactionalId"],
                                                    "PartitionIndexes": [0]}]},

    "CreateTopics": lambda scene: create_topics(scene, NumPartitions=2, ReplicationFactor=1, Configs=SETTING),
    "CreateTopics assigned": lambda scene: create_topics(scene, NumPartitions=-1, ReplicationFactor=-1,
                                                         Assignments=[{"BrokerIds": [1]}]),
    "CreatePartitions": lambda scene: {"Topics": [{**scene.topic, "Count": 2, "Assignments": [{"BrokerIds": [1]}]}],
                                       "TimeoutMs": LONG_MS},
    "DeleteTopics": lambda scene: {"Topics": [{"Name": scene.topic["Name"]}], "TopicNames": [scene.name],
                                   "TimeoutMs": LONG_MS},
    "DeleteRecords": lambda scene: partitions(scene, Offset=1),
    "DescribeCluster": lambda _: {},
    "DescribeConfigs": lambda scene: configs(scene, ConfigurationKeys=["retention.ms"]),
    "AlterConfigs": lambda scene: configs(scene, Configs=SETTING),
    "IncrementalAlterConfigs": lambda scene: configs(scene, Configs=SETTING),
}
