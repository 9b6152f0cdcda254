//! Transaction requests of a producer that does not exist.

use types::Str;
use wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, TxnOffsetCommitRequest,
    WriteTxnMarkersRequest, add_partitions_to_txn_request, txn_offset_commit_request, write_txn_markers_request,
};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

/// No producer has this id.
pub const UNKNOWN_PRODUCER: i64 = 987_654;
/// The type of a transaction's coordinator.
const TRANSACTION: i8 = 1;
/// Partitions that the topic does not have, because a marker would stay in an existing one.
const NO_PARTITIONS: [i32; 2] = [70, 71];

pub fn find_coordinator(it: &Things) -> Question {
    let coordinator_keys = vec![it.transactional_id.clone()];
    in_version(4, FindCoordinatorRequest { key_type: TRANSACTION, coordinator_keys, ..Default::default() })
}

/// Its timeout is invalid, because a new producer would abort the open transaction.
pub fn init_producer_id(it: &Things) -> Question {
    in_version(4, InitProducerIdRequest { transactional_id: Some(it.transactional_id.clone()), ..Default::default() })
}

pub fn init_idempotent_producer(_: &Things) -> Question {
    in_version(4, InitProducerIdRequest { transactional_id: None, ..Default::default() })
}

pub fn add_partitions(it: &Things) -> Question {
    let topic = add_partitions_to_txn_request::V3AndBelowTopic {
        name: it.topic.clone(),
        partitions: PARTITIONS.into(),
        ..Default::default()
    };
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: it.transactional_id.clone(),
        v3_and_below_producer_id: UNKNOWN_PRODUCER,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    in_version(3, request)
}

/// The verification request that brokers send to each other.
pub fn verify_partitions(it: &Things) -> Question {
    let topic = add_partitions_to_txn_request::Topic {
        name: it.topic.clone(),
        partitions: PARTITIONS.into(),
        ..Default::default()
    };
    let transaction = add_partitions_to_txn_request::Transaction {
        transactional_id: it.transactional_id.clone(),
        producer_id: UNKNOWN_PRODUCER,
        verify_only: true,
        topics: vec![topic],
        ..Default::default()
    };
    in_version(4, AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() })
}

pub fn add_offsets(it: &Things) -> Question {
    let request = AddOffsetsToTxnRequest {
        transactional_id: it.transactional_id.clone(),
        producer_id: UNKNOWN_PRODUCER,
        group_id: it.group.clone(),
        ..Default::default()
    };
    in_version(3, request)
}

pub fn commit_offsets(it: &Things) -> Question {
    let partitions = PARTITIONS.map(|partition_index| txn_offset_commit_request::Partition {
        partition_index,
        committed_metadata: Some(Str::EMPTY),
        ..Default::default()
    });
    let topic = txn_offset_commit_request::Topic {
        name: it.topic.clone(),
        partitions: partitions.into(),
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        transactional_id: it.transactional_id.clone(),
        group_id: it.group.clone(),
        producer_id: UNKNOWN_PRODUCER,
        topics: vec![topic],
        ..Default::default()
    };
    in_version(3, request)
}

pub fn end(it: &Things) -> Question {
    let request = EndTxnRequest {
        transactional_id: it.transactional_id.clone(),
        producer_id: UNKNOWN_PRODUCER,
        ..Default::default()
    };
    in_version(3, request)
}

pub fn write_markers(it: &Things) -> Question {
    let topic = write_txn_markers_request::Topic {
        name: it.topic.clone(),
        partition_indexes: NO_PARTITIONS.into(),
        ..Default::default()
    };
    let marker =
        write_txn_markers_request::Marker { producer_id: UNKNOWN_PRODUCER, topics: vec![topic], ..Default::default() };
    in_version(1, WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() })
}

pub fn describe(it: &Things) -> Question {
    let transactional_ids = vec![it.transactional_id.clone()];
    in_version(0, DescribeTransactionsRequest { transactional_ids, ..Default::default() })
}

pub fn list(_: &Things) -> Question {
    in_version(1, ListTransactionsRequest::default())
}
