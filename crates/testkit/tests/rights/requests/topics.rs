//! Requests that describe, create and delete topics.

use wire::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest, MetadataRequest,
    create_partitions_request, create_topics_request, delete_topics_request, describe_topic_partitions_request,
    metadata_request,
};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

const TIMEOUT_MS: i32 = 10_000;

pub fn metadata(it: &Things) -> Question {
    let topic = metadata_request::Topic { name: Some(it.topic.clone()), ..Default::default() };
    in_version(9, MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() })
}

pub fn metadata_by_id(it: &Things) -> Question {
    let topic = metadata_request::Topic { name: None, topic_id: it.topic_id, ..Default::default() };
    in_version(12, MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() })
}

pub fn metadata_of_all(_: &Things) -> Question {
    in_version(12, MetadataRequest { topics: None, ..MetadataRequest::default() })
}

pub fn describe_partitions(it: &Things) -> Question {
    let topic = describe_topic_partitions_request::Topic { name: it.topic.clone(), ..Default::default() };
    in_version(0, DescribeTopicPartitionsRequest { topics: vec![topic], ..DescribeTopicPartitionsRequest::default() })
}

pub fn describe_partitions_of_all(_: &Things) -> Question {
    in_version(0, DescribeTopicPartitionsRequest::default())
}

pub fn create(it: &Things) -> Question {
    let topic = create_topics_request::Topic {
        name: it.topic.clone(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, validate_only: true, ..Default::default() };
    in_version(7, request)
}

pub fn create_partitions(it: &Things) -> Question {
    let topic = create_partitions_request::Topic {
        name: it.topic.clone(),
        count: PARTITIONS.len() as i32 + 1,
        assignments: None,
        ..Default::default()
    };
    let request = CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        validate_only: true,
        ..Default::default()
    };
    in_version(3, request)
}

pub fn delete(it: &Things) -> Question {
    let request =
        DeleteTopicsRequest { topic_names: vec![it.topic.clone()], timeout_ms: TIMEOUT_MS, ..Default::default() };
    in_version(5, request)
}

pub fn delete_by_id(it: &Things) -> Question {
    let topic = delete_topics_request::Topic { topic_id: it.topic_id, ..Default::default() };
    in_version(6, DeleteTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() })
}
