//! ShareAcknowledge (79), versions 1–2: accepts, releases or rejects acquired records, or renews their locks.
//!
//! Behaviour: a partition's acknowledgements apply all or not at all. Epoch -1 then closes the session.
//! Version notes: 2 adds renewals (KIP-1222).
//! Authorization: Read on the group and on each topic.

use coordinators::share_partitions::{PartitionId, ShareSession};
use types::ErrorCode;
use wire::share_acknowledge_response::{CurrentLeader, NodeEndpoint, Partition, Response};
use wire::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::access::{self, Failure, LeaderHints};
use super::acknowledgements::{self, Applied, Batches};
use crate::request::Context;

pub(crate) async fn handle(context: Context, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let (named, applied, acquisition_lock_timeout_ms) = match begin(&context, request) {
        Ok(begun) => begun,
        Err(Failure(code, error_message)) => {
            return ShareAcknowledgeResponse { error_code: code.code(), error_message, ..Default::default() };
        }
    };
    // This waits until the share coordinator has stored the acknowledgements, and returns the partitions that have
    // failed.
    let mut failures = applied.failures(&context).await;
    // `hints.of` returns a partition's current leader if its error code says that it has moved, and remembers that
    // broker. So `endpoints`, which lists the addresses of those brokers, must be called after all partitions.
    let mut hints = LeaderHints::default();
    let mut partition = |id: &PartitionId| {
        let Failure(code, error_message) = failures.remove(id).unwrap_or(Failure::NONE);
        let (leader_id, leader_epoch) = hints.of(&context, *id, &[code]);
        let current_leader = CurrentLeader { leader_id, leader_epoch, ..Default::default() };
        Partition {
            partition_index: id.1,
            error_code: code.code(),
            error_message,
            current_leader,
            ..Default::default()
        }
    };
    // An id is the topic id and the partition number. The ids are sorted, so those of a topic are adjacent.
    let topics = named.chunk_by(|one, next| one.0 == next.0).map(|ids| Response {
        topic_id: ids[0].0,
        partitions: ids.iter().map(&mut partition).collect(),
        ..Default::default()
    });
    let responses = topics.collect();
    let endpoint = |(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack, ..Default::default() };
    let node_endpoints = hints.endpoints(&context).map(endpoint).collect();
    ShareAcknowledgeResponse { acquisition_lock_timeout_ms, responses, node_endpoints, ..Default::default() }
}

/// Applies the acknowledgements, without waiting for the share coordinator to store them. Returns the partitions that
/// have some, the pending writes, and the lock duration.
fn begin(context: &Context, request: ShareAcknowledgeRequest) -> Result<(Vec<PartitionId>, Applied, i32), Failure> {
    // This also checks the permission for the group. The key is the group id and the member id.
    let key = access::member(context, request.group_id, request.member_id)?;
    let epoch = request.share_session_epoch;
    if epoch == 0 {
        return Err(Failure::new(ErrorCode::InvalidShareSessionEpoch, "only ShareFetch opens a share session"));
    }

    let session = context.node.broker().share_partitions.continue_session(&key, epoch)?;
    let mut batches = Batches::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let listed = partition.acknowledgement_batches.iter();
            let listed =
                listed.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types.as_slice()));
            batches.entry((topic.topic_id, partition.partition_index)).or_default().extend(listed);
        }
    }

    // The response omits a partition without acknowledgements.
    batches.retain(|_, listed| !listed.is_empty());
    let named = batches.keys().copied().collect();
    let applied = acknowledgements::apply(context, &session, batches, request.is_renew_ack);
    if epoch == ShareSession::FINAL_EPOCH {
        session.end();
    }
    Ok((named, applied, session.lock_ms()))
}
