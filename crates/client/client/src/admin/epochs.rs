//! Queries the end offsets of leader epochs. The consumer uses them to detect log truncation (KIP-320).

use std::collections::BTreeMap;

use types::{LeaderEpoch, NO_EPOCH, NO_NODE, Offset, TopicPartition};
use wire::OffsetForLeaderEpochRequest;
use wire::offset_for_leader_epoch_request::{Partition, Topic};

use super::collect::CollectMap;
use super::rounds::{Call, Route, by_topic, is_retriable, key, key_result};
use super::{Admin, Each};

/// The end of an epoch in a leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    /// The latest epoch in the log that is not above the requested one, or the requested one if the log has none.
    pub(crate) epoch: LeaderEpoch,
    /// The offset after its last record.
    pub(crate) offset: Offset,
}

impl Admin {
    /// Queries the current leaders for the end offsets of these epochs. The result is `None` if the leader does not
    /// know the epoch, for example because it is later than the leader's own.
    pub(crate) async fn epoch_ends(
        &self,
        epochs: impl IntoIterator<Item = (TopicPartition, LeaderEpoch)>,
    ) -> Each<TopicPartition, Option<EpochEnd>> {
        let epochs: BTreeMap<TopicPartition, LeaderEpoch> = epochs.into_iter().collect_map();
        // `keys` are the partitions of one leader. The unused parameter is the request version.
        let build = |keys: &[TopicPartition], _| {
            let metadata = self.cluster().metadata();
            let leader_epoch = |topic: &str, partition| metadata.leader(topic, partition).map(|(_, epoch)| epoch);
            // `current_leader_epoch` lets the broker reject the request if its own metadata or the client's is stale.
            // `NO_EPOCH` skips that check. The field `leader_epoch` is the epoch whose end is requested.
            let topics = by_topic(keys).into_iter().map(|(topic, partitions)| Topic {
                partitions: partitions
                    .into_iter()
                    .map(|partition| Partition {
                        partition,
                        current_leader_epoch: leader_epoch(&topic, partition).unwrap_or(NO_EPOCH),
                        leader_epoch: epochs[&key(&topic, partition)],
                        ..Partition::default()
                    })
                    .collect(),
                topic,
                ..Topic::default()
            });
            Ok(OffsetForLeaderEpochRequest {
                // A request with a replica id would need the ClusterAction permission.
                replica_id: NO_NODE,
                topics: topics.collect(),
                ..OffsetForLeaderEpochRequest::default()
            })
        };

        // `rounds` sends one request to each partition leader, retries retriable errors, and returns a result for each
        // partition. The function in the route maps a key to its partition, which here is the key itself. The last
        // closure gets a request's keys and its response. The call's name appears in error messages.
        let call = Call::new("epoch_ends", is_retriable);
        self.rounds(call, Route::Leader(TopicPartition::clone), epochs.keys().cloned(), build, |_, response| {
            let ends = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |result| {
                    // The leader returns -1 in these fields if it does not know the epoch.
                    let is_known = result.leader_epoch >= 0 && result.end_offset >= 0;
                    let end = is_known.then_some(EpochEnd { epoch: result.leader_epoch, offset: result.end_offset });
                    // An error code takes precedence over `end`. This API has no error message, hence `None`.
                    (key(&topic.topic, result.partition), key_result(result.error_code, None, end))
                })
            });
            ends.collect()
        })
        .await
    }
}
