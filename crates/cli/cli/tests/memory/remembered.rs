//! Each function fills one kind of the node's state until the node rejects more.

use batch::BatchBuilder;
use bytes::Bytes;
use testkit::Client;
use types::ErrorCode;
use wire::alter_client_quotas_request::{Entity, Entry, Op};
use wire::join_group_request::Protocol;
use wire::{
    AlterClientQuotasRequest, InitProducerIdRequest, JoinGroupRequest, OffsetCommitRequest, offset_commit_request,
};

use crate::memory::floods::produce;
use crate::memory::{PARTITIONS, TOPIC, creation};

/// Groups with offsets have this name, and a number.
pub const COMMITTER: &str = "committer";

/// Repeats a step until it fails with this code. All steps together would take several times the budget.
async fn until(refusal: ErrorCode, steps: usize, mut step: impl AsyncFnMut(usize) -> i16) {
    for number in 0..steps {
        match ErrorCode::from_code(step(number).await) {
            ErrorCode::None => {}
            code => return assert!(code == refusal && number > 0, "{code} at step {number}"),
        }
    }
    panic!("nothing was refused with {refusal}");
}

fn long_name(number: usize) -> String {
    format!("{number:030000}")
}

pub async fn partitions(client: &mut Client) {
    until(ErrorCode::PolicyViolation, 1_000, async |number| {
        client.ask(5, &creation([(format!("wide-{number}"), 500)])).await.topics[0].error_code
    })
    .await;
}

pub async fn producers(client: &mut Client) {
    const AT_ONCE: usize = 5_000;
    until(ErrorCode::KafkaStorageError, 500, async |number| {
        let batches = (number * AT_ONCE..(number + 1) * AT_ONCE).map(|id| {
            let mut builder = BatchBuilder::new(0).producer(id as i64, 0, 0);
            builder.append(1, None, None, &[]);
            (id as i32 % PARTITIONS, builder.build().expect("a batch"))
        });
        client.ask(9, &produce(batches)).await.responses[0].partition_responses[0].error_code
    })
    .await;
}

pub async fn offsets(client: &mut Client) {
    let partitions = (0..PARTITIONS).map(|partition_index| offset_commit_request::Partition {
        partition_index,
        committed_metadata: Some("m".repeat(4_000).into()),
        ..Default::default()
    });
    let topic =
        offset_commit_request::Topic { name: TOPIC.into(), partitions: partitions.collect(), ..Default::default() };
    until(ErrorCode::PolicyViolation, 2_000, async |number| {
        let request = OffsetCommitRequest {
            group_id: format!("{COMMITTER}{number}").into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic.clone()],
            ..Default::default()
        };
        client.ask(8, &request).await.topics[0].partitions[0].error_code
    })
    .await;
}

pub async fn members(client: &mut Client) {
    let protocol = Protocol { name: "p".into(), metadata: Bytes::from(vec![7; 400_000]), ..Default::default() };
    until(ErrorCode::GroupMaxSizeReached, 2_000, async |number| {
        let request = JoinGroupRequest {
            group_id: format!("member{number}").into(),
            session_timeout_ms: 1_000_000,
            rebalance_timeout_ms: 1_000_000,
            protocol_type: "other".into(),
            protocols: vec![protocol.clone()],
            ..Default::default()
        };
        client.ask(3, &request).await.error_code
    })
    .await;
}

pub async fn transactional_ids(client: &mut Client) {
    until(ErrorCode::PolicyViolation, 20_000, async |number| {
        let request = InitProducerIdRequest {
            transactional_id: Some(long_name(number).into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        client.ask(2, &request).await.error_code
    })
    .await;
}

pub async fn quotas(client: &mut Client) {
    until(ErrorCode::PolicyViolation, 20_000, async |number| {
        let entity =
            Entity { entity_type: "user".into(), entity_name: Some(long_name(number).into()), ..Default::default() };
        let op = Op { key: "producer_byte_rate".into(), value: 1000.0, ..Default::default() };
        let entries = vec![Entry { entity: vec![entity], ops: vec![op], ..Default::default() }];
        client.ask(1, &AlterClientQuotasRequest { entries, ..Default::default() }).await.entries[0].error_code
    })
    .await;
}
