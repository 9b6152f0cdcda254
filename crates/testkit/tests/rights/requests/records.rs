//! Records written, read and deleted.

use batch::BatchBuilder;
use testkit::produce_request;
use wire::produce_request::PartitionData;
use wire::{
    DeleteRecordsRequest, DescribeProducersRequest, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
    ProduceRequest, delete_records_request, describe_producers_request, fetch_request, list_offsets_request,
    offset_for_leader_epoch_request,
};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

/// The id of a replica that does not exist.
const REPLICA: i32 = 99;
/// The timestamp that stands for the end of a partition.
const LATEST: i64 = -1;

pub fn produce(it: &Things) -> Question {
    in_version(9, records_for(it))
}

pub fn produce_by_id(it: &Things) -> Question {
    let mut request = records_for(it);
    request.topic_data[0].topic_id = it.topic_id;
    in_version(13, request)
}

pub fn produce_with_wrong_acks(it: &Things) -> Question {
    in_version(9, ProduceRequest { acks: 5, ..records_for(it) })
}

pub fn produce_in_transaction(it: &Things) -> Question {
    let mut request = ProduceRequest { transactional_id: Some(it.transactional_id.clone()), ..records_for(it) };
    for data in &mut request.topic_data[0].partition_data {
        let mut builder = BatchBuilder::new(0).producer(super::transactions::UNKNOWN_PRODUCER, 0, 0).transactional();
        builder.append(1, None, Some(b"x"), &[]);
        data.records = Some(builder.build().expect("a batch").into());
    }
    in_version(9, request)
}

fn records_for(it: &Things) -> ProduceRequest {
    let mut request = produce_request(&it.topic, PARTITIONS[0], &["x"]);
    let data = &mut request.topic_data[0].partition_data;
    let other = PartitionData { index: PARTITIONS[1], ..data[0].clone() };
    data.push(other);
    request
}

pub fn fetch(it: &Things) -> Question {
    in_version(11, fetch_from(it))
}

pub fn fetch_by_id(it: &Things) -> Question {
    in_version(13, fetch_from(it))
}

pub fn fetch_as_replica(it: &Things) -> Question {
    in_version(11, FetchRequest { replica_id: REPLICA, ..fetch_from(it) })
}

pub fn fetch_as_replica_by_id(it: &Things) -> Question {
    in_version(13, FetchRequest { replica_id: REPLICA, ..fetch_from(it) })
}

fn fetch_from(it: &Things) -> FetchRequest {
    let partitions = PARTITIONS.map(|partition| fetch_request::Partition {
        partition,
        partition_max_bytes: 1_000,
        ..Default::default()
    });
    let topic = fetch_request::Topic {
        topic: it.topic.clone(),
        topic_id: it.topic_id,
        partitions: partitions.into(),
        ..Default::default()
    };
    FetchRequest { topics: vec![topic], ..FetchRequest::default() }
}

pub fn list_offsets(it: &Things) -> Question {
    list_offsets_of(it, PARTITIONS)
}

/// A duplicate partition is invalid, but only a user who may describe the topic gets that error.
pub fn list_offsets_twice(it: &Things) -> Question {
    list_offsets_of(it, [PARTITIONS[0]; 2])
}

fn list_offsets_of(it: &Things, partitions: [i32; 2]) -> Question {
    let partitions = partitions.map(|partition_index| list_offsets_request::Partition {
        partition_index,
        timestamp: LATEST,
        ..Default::default()
    });
    let topic =
        list_offsets_request::Topic { name: it.topic.clone(), partitions: partitions.into(), ..Default::default() };
    in_version(5, ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() })
}

pub fn offset_for_leader_epoch(it: &Things) -> Question {
    let partitions =
        PARTITIONS.map(|partition| offset_for_leader_epoch_request::Partition { partition, ..Default::default() });
    let topic = offset_for_leader_epoch_request::Topic {
        topic: it.topic.clone(),
        partitions: partitions.into(),
        ..Default::default()
    };
    in_version(4, OffsetForLeaderEpochRequest { topics: vec![topic], ..OffsetForLeaderEpochRequest::default() })
}

pub fn delete_records(it: &Things) -> Question {
    let partitions =
        PARTITIONS.map(|partition_index| delete_records_request::Partition { partition_index, ..Default::default() });
    let topic =
        delete_records_request::Topic { name: it.topic.clone(), partitions: partitions.into(), ..Default::default() };
    in_version(2, DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..DeleteRecordsRequest::default() })
}

pub fn describe_producers(it: &Things) -> Question {
    let topic = describe_producers_request::Topic {
        name: it.topic.clone(),
        partition_indexes: PARTITIONS.into(),
        ..Default::default()
    };
    in_version(0, DescribeProducersRequest { topics: vec![topic], ..DescribeProducersRequest::default() })
}
