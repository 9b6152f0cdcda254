//! OffsetForLeaderEpoch (23), versions 2–4: where an epoch ended, so that a reader can tell whether its log has
//! diverged (KIP-101, KIP-320).
//!
//! Behaviour: the end offset of the largest epoch not above the requested one; −1 and −1 when there is none.
//! Authorization: ClusterAction on the cluster, or Describe on each topic.

use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset};
use wire::offset_for_leader_epoch_response::{Partition, Topic};
use wire::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

pub(crate) async fn handle(context: Context, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    // Vltava's replicas also use this API to query each other for compaction, repairs and eviction. Such a query is in
    // a tagged field, and its handler requires ClusterAction. `replica_query` fails for an ordinary request, which
    // lacks that field.
    if let Ok(query) = request.replica_query() {
        let report = super::replica_query::handle(context, query).await;
        let mut response = OffsetForLeaderEpochResponse::default();
        response.set_replica_report(&report);
        return response;
    }

    // Unlike `allows`, `would_allow` does not record a denial, because Describe on the topics also suffices.
    let is_broker = context.would_allow(Operation::ClusterAction, Resource::CLUSTER);
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = is_broker || context.allows(Operation::Describe, Resource::topic(&topic.topic));
        let found = context.node.broker().partitions.topic(&topic.topic);
        let partitions = topic.partitions.into_iter().map(|asked| {
            let partition = found.as_ref().and_then(|topic| topic.partition(asked.partition));
            let result = if allowed {
                // Without a local replica, the error says whether the partition is unknown, elsewhere or offline.
                let missing = || context.node.why_missing(&topic.topic, asked.partition);
                partition.ok_or_else(missing).and_then(|partition| {
                    // This fails unless the broker leads in the epoch that the client believes to be current. -1
                    // accepts any epoch.
                    partition.check_leader(asked.current_leader_epoch)?;
                    partition.epoch_end(asked.leader_epoch)
                })
            } else {
                Err(ErrorCode::TopicAuthorizationFailed)
            };
            answer(asked.partition, result)
        });
        let partitions = partitions.collect();
        Topic { topic: topic.topic, partitions, ..Topic::default() }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() }
}

fn answer(number: i32, result: Result<(LeaderEpoch, Offset), ErrorCode>) -> Partition {
    let (code, (leader_epoch, end_offset)) = match result {
        Ok(found) => (ErrorCode::None, found),
        Err(code) => (code, (NO_EPOCH, NO_OFFSET)),
    };
    Partition { error_code: code.code(), partition: number, leader_epoch, end_offset, ..Partition::default() }
}
