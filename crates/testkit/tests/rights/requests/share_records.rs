//! The records of share groups.

use wire::share_acknowledge_request::{AcknowledgementBatche, Partition, Topic};
use wire::{ShareAcknowledgeRequest, ShareFetchRequest, share_fetch_request};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

fn opening(it: &Things) -> ShareFetchRequest {
    let (group_id, member_id) = (Some(it.group.clone()), Some("AAAAAAAAAAAAAAAAAAAAAQ".into()));
    ShareFetchRequest { group_id, member_id, max_records: 1, batch_size: 1, ..Default::default() }
}

pub fn fetch(it: &Things) -> Question {
    let partition = |partition_index| share_fetch_request::Partition { partition_index, ..Default::default() };
    let partitions = PARTITIONS.map(partition).into();
    let topics = vec![share_fetch_request::Topic { topic_id: it.topic_id, partitions, ..Default::default() }];
    in_version(2, ShareFetchRequest { topics, ..opening(it) })
}

pub fn acknowledge(it: &Things) -> Question {
    let partition = |partition_index| {
        let batch = AcknowledgementBatche { acknowledge_types: vec![1], ..Default::default() };
        Partition { partition_index, acknowledgement_batches: vec![batch], ..Default::default() }
    };
    let topics =
        vec![Topic { topic_id: it.topic_id, partitions: PARTITIONS.map(partition).into(), ..Default::default() }];
    let ShareFetchRequest { group_id, member_id, .. } = opening(it);
    let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: 1, topics, ..Default::default() };
    Box::new((in_version(2, opening(it)), in_version(2, request)))
}
