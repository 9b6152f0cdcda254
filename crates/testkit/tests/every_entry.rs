//! Each resource in a request has an entry in the response, with Kafka's error code, whether it exists, is missing or
//! has an invalid name.

use testkit::{Client, TestBroker, eventually, produce_request};
use types::ErrorCode::{
    self, ElectionNotNeeded, GroupIdNotFound, InvalidTopicException, NoReassignmentInProgress, OperationNotAttempted,
    TopicAlreadyExists, UnknownTopicOrPartition,
};
use types::Str;
use wire::*;

use crate::rights::question::{Question, in_version};

const THERE: Str = Str::from_static("there");
const NOWHERE: Str = Str::from_static("nowhere");
const NO_NAME: Str = Str::from_static("no name");
const GROUP: Str = Str::from_static("group");
const NOBODY: Str = Str::from_static("nobody");
/// The type of a topic's configuration.
const OF_TOPIC: i8 = 2;
const TWO_UNKNOWN: [ErrorCode; 2] = [UnknownTopicOrPartition; 2];

/// A request, and the expected content of its response.
struct Row {
    question: Question,
    /// The number of error code fields: one for each resource, and any others of the response.
    places: usize,
    /// Their codes in order, without `NONE`.
    codes: Vec<ErrorCode>,
}

fn row(question: Question, places: usize, codes: &[ErrorCode]) -> Row {
    Row { question, places, codes: codes.to_vec() }
}

/// Three partitions: an existing and a missing one of the existing topic, and one of a missing topic.
fn named<T>(topic: impl Fn(Str, Vec<i32>) -> T) -> Vec<T> {
    vec![topic(THERE, vec![0, 7]), topic(NOWHERE, vec![0])]
}

fn each<T>(numbers: Vec<i32>, partition: impl Fn(i32) -> T) -> Vec<T> {
    numbers.into_iter().map(partition).collect()
}

fn about_records() -> Vec<Row> {
    let records = produce_request("there", 0, &["value"]).topic_data.remove(0).partition_data.remove(0).records;
    let topic_data = named(|name, numbers| produce_request::TopicData {
        name,
        partition_data: each(numbers, |index| produce_request::PartitionData {
            index,
            records: records.clone(),
            ..Default::default()
        }),
        ..Default::default()
    });
    let fetched = named(|topic, numbers| fetch_request::Topic {
        topic,
        partitions: each(numbers, |partition| fetch_request::Partition { partition, ..Default::default() }),
        ..Default::default()
    });
    let looked_up = named(|name, numbers| list_offsets_request::Topic {
        name,
        partitions: each(numbers, |partition_index| list_offsets_request::Partition {
            partition_index,
            timestamp: -1,
            ..Default::default()
        }),
        ..Default::default()
    });
    let epochs = named(|topic, numbers| offset_for_leader_epoch_request::Topic {
        topic,
        partitions: each(numbers, |partition| offset_for_leader_epoch_request::Partition {
            partition,
            ..Default::default()
        }),
        ..Default::default()
    });
    let deleted = named(|name, numbers| delete_records_request::Topic {
        name,
        partitions: each(numbers, |partition_index| delete_records_request::Partition {
            partition_index,
            ..Default::default()
        }),
        ..Default::default()
    });
    let producers = named(|name, partition_indexes| describe_producers_request::Topic {
        name,
        partition_indexes,
        ..Default::default()
    });
    let in_transaction = named(|name, partitions| add_partitions_to_txn_request::V3AndBelowTopic {
        name,
        partitions,
        ..Default::default()
    });
    vec![
        row(in_version(9, ProduceRequest { acks: 1, topic_data, ..Default::default() }), 3, &TWO_UNKNOWN),
        row(in_version(11, FetchRequest { topics: fetched, ..Default::default() }), 4, &TWO_UNKNOWN),
        row(
            in_version(7, ListOffsetsRequest { replica_id: -1, topics: looked_up, ..Default::default() }),
            3,
            &TWO_UNKNOWN,
        ),
        row(in_version(4, OffsetForLeaderEpochRequest { topics: epochs, ..Default::default() }), 3, &TWO_UNKNOWN),
        row(in_version(2, DeleteRecordsRequest { topics: deleted, ..Default::default() }), 3, &TWO_UNKNOWN),
        row(in_version(0, DescribeProducersRequest { topics: producers, ..Default::default() }), 3, &TWO_UNKNOWN),
        row(
            in_version(3, AddPartitionsToTxnRequest { v3_and_below_topics: in_transaction, ..Default::default() }),
            4,
            &[OperationNotAttempted, UnknownTopicOrPartition, UnknownTopicOrPartition],
        ),
    ]
}

fn commit() -> OffsetCommitRequest {
    let topics = named(|name, numbers| offset_commit_request::Topic {
        name,
        partitions: each(numbers, |partition_index| offset_commit_request::Partition {
            partition_index,
            ..Default::default()
        }),
        ..Default::default()
    });
    OffsetCommitRequest { group_id: GROUP, topics, ..Default::default() }
}

fn about_groups() -> Vec<Row> {
    let fetched = named(|name, partition_indexes| offset_fetch_request::OffsetFetchRequestTopic {
        name,
        partition_indexes,
        ..Default::default()
    });
    let deleted = named(|name, numbers| offset_delete_request::Topic {
        name,
        partitions: each(numbers, |partition_index| offset_delete_request::Partition { partition_index }),
    });
    let both = || vec![GROUP, NOBODY];
    vec![
        row(in_version(4, FindCoordinatorRequest { coordinator_keys: both(), ..Default::default() }), 3, &[]),
        row(in_version(8, commit()), 3, &TWO_UNKNOWN),
        row(in_version(7, OffsetFetchRequest { group_id: GROUP, topics: Some(fetched), ..Default::default() }), 4, &[]),
        row(in_version(0, OffsetDeleteRequest { group_id: GROUP, topics: deleted }), 4, &TWO_UNKNOWN),
        row(in_version(5, DescribeGroupsRequest { groups: both(), ..Default::default() }), 2, &[]),
        row(
            in_version(2, DeleteGroupsRequest { groups_names: vec![NOBODY, NO_NAME], ..Default::default() }),
            2,
            &[GroupIdNotFound; 2],
        ),
    ]
}

/// The last one deletes the topic.
fn about_topics() -> Vec<Row> {
    let all = [THERE, NOWHERE, NO_NAME];
    let described = all.clone().map(|name| metadata_request::Topic { name: Some(name), ..Default::default() });
    let paged = all.clone().map(|name| describe_topic_partitions_request::Topic { name, ..Default::default() });
    let created = all.clone().map(|name| create_topics_request::Topic {
        name,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    });
    let grown = all.clone().map(|name| create_partitions_request::Topic {
        name,
        count: 3,
        assignments: None,
        ..Default::default()
    });
    vec![
        row(
            in_version(9, MetadataRequest { topics: Some(described.into()), ..Default::default() }),
            5,
            &[UnknownTopicOrPartition, InvalidTopicException],
        ),
        // In the order of their names.
        row(
            in_version(0, DescribeTopicPartitionsRequest { topics: paged.into(), ..Default::default() }),
            4,
            &[InvalidTopicException, UnknownTopicOrPartition],
        ),
        // Each has a second error code, for its configuration.
        row(
            in_version(7, CreateTopicsRequest { topics: created.into(), validate_only: true, ..Default::default() }),
            6,
            &[TopicAlreadyExists, InvalidTopicException],
        ),
        row(
            in_version(3, CreatePartitionsRequest { topics: grown.into(), validate_only: true, ..Default::default() }),
            3,
            &TWO_UNKNOWN,
        ),
        row(in_version(5, DeleteTopicsRequest { topic_names: all.into(), ..Default::default() }), 3, &TWO_UNKNOWN),
    ]
}

fn about_configs() -> Vec<Row> {
    let all = [THERE, NOWHERE, NO_NAME];
    let described = all.clone().map(|resource_name| describe_configs_request::Resource {
        resource_type: OF_TOPIC,
        resource_name,
        ..Default::default()
    });
    let replaced = all.clone().map(|resource_name| alter_configs_request::Resource {
        resource_type: OF_TOPIC,
        resource_name,
        ..Default::default()
    });
    let changed = all.map(|resource_name| incremental_alter_configs_request::Resource {
        resource_type: OF_TOPIC,
        resource_name,
        ..Default::default()
    });
    vec![
        row(
            in_version(4, DescribeConfigsRequest { resources: described.into(), ..Default::default() }),
            3,
            &[UnknownTopicOrPartition, InvalidTopicException],
        ),
        row(
            in_version(
                2,
                AlterConfigsRequest { resources: replaced.into(), validate_only: true, ..Default::default() },
            ),
            3,
            &[UnknownTopicOrPartition, InvalidTopicException],
        ),
        row(
            in_version(
                1,
                IncrementalAlterConfigsRequest { resources: changed.into(), validate_only: true, ..Default::default() },
            ),
            3,
            &[UnknownTopicOrPartition, InvalidTopicException],
        ),
    ]
}

/// `directory` is the one that all replicas are in.
fn about_replicas(directory: &str) -> Vec<Row> {
    let topics =
        named(|name, partitions| alter_replica_log_dirs_request::Topic { name, partitions, ..Default::default() });
    let moved = alter_replica_log_dirs_request::Dir { path: directory.into(), topics, ..Default::default() };
    let elected =
        named(|topic, partitions| elect_leaders_request::TopicPartition { topic, partitions, ..Default::default() });
    let reassigned = named(|name, numbers| alter_partition_reassignments_request::Topic {
        name,
        partitions: each(numbers, |partition_index| alter_partition_reassignments_request::Partition {
            partition_index,
            replicas: None,
            ..Default::default()
        }),
        ..Default::default()
    });
    vec![
        row(in_version(2, AlterReplicaLogDirsRequest { dirs: vec![moved], ..Default::default() }), 3, &TWO_UNKNOWN),
        row(
            in_version(2, ElectLeadersRequest { topic_partitions: Some(elected), ..Default::default() }),
            4,
            &[ElectionNotNeeded, UnknownTopicOrPartition, UnknownTopicOrPartition],
        ),
        row(
            in_version(0, AlterPartitionReassignmentsRequest { topics: reassigned, ..Default::default() }),
            4,
            &[NoReassignmentInProgress, UnknownTopicOrPartition, UnknownTopicOrPartition],
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_resource_of_a_request_has_an_entry_in_the_response() {
    let broker = TestBroker::in_memory_with(&[("auto.create.topics.enable", "false")]).await;
    let mut client = Client::connect(broker.address()).await;
    let topic =
        create_topics_request::Topic { name: THERE, num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    let coordinator = FindCoordinatorRequest { key: GROUP, ..Default::default() };
    let others = DescribeGroupsRequest { groups: vec![NOBODY, NO_NAME], ..Default::default() };
    eventually("all coordinators have read their logs", async || {
        client.ask(3, &coordinator).await.error_code == 0
            && client.ask(8, &commit()).await.topics[0].partitions[0].error_code == 0
            && client.ask(5, &others).await.groups.iter().all(|group| group.error_code == 0)
    })
    .await;

    let directory = broker.data().display().to_string();
    let rows = [about_records(), about_groups(), about_configs(), about_replicas(&directory), about_topics()];
    for Row { question, places, codes } in rows.into_iter().flatten() {
        let heard = question.ask(&mut client).await.expect("an answer");
        assert_eq!(heard.codes, codes, "{}", heard.text);
        assert_eq!(heard.text.matches("error_code: ").count(), places, "{}", heard.text);
    }
}
