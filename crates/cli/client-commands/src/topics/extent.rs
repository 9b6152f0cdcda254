//! The offsets and sizes of partitions, for the long forms of `topics list` and `topics describe`.

use std::collections::{BTreeMap, BTreeSet};

use terminal::output::{dash, size};
use types::TopicPartition;
use vltava_client::{Admin, IsolationLevel, OffsetSpec, TopicDescription};

/// What a partition holds. A value is missing without a leader, a response or the permission to read it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    /// The local size of the leader's replica.
    pub(super) bytes: Option<i64>,
}

impl Extent {
    /// An upper bound of the records: transaction markers and compacted records have offsets too.
    pub(super) fn offsets(self) -> Option<i64> {
        Some(self.end? - self.start?)
    }
}

/// The extents of the partitions that have a leader.
pub(super) struct Extents(BTreeMap<TopicPartition, Extent>);

impl Extents {
    /// Queries the leaders for the offsets and the sizes. A failed request only leaves its values missing.
    pub(super) async fn read(admin: &Admin, topics: &[&TopicDescription]) -> Extents {
        let mut leaders = BTreeMap::new();
        for topic in topics {
            for described in &topic.partitions {
                leaders.extend(
                    described.leader.map(|id| (TopicPartition::new(topic.name.as_str(), described.partition), id)),
                );
            }
        }

        let keys: Vec<TopicPartition> = leaders.keys().cloned().collect();
        let brokers: BTreeSet<i32> = leaders.values().copied().collect();
        let list = |spec: OffsetSpec| {
            let specs: Vec<_> = keys.iter().map(|key| (key.clone(), spec)).collect();
            // With this isolation level, the latest offset is the high watermark, and not the last stable offset.
            admin.list_offsets(specs, IsolationLevel::ReadUncommitted)
        };
        let directories = admin.describe_log_dirs_of(brokers.into_iter().collect(), Some(&keys));
        let (starts, ends, directories) =
            tokio::join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest), directories);

        let mut extents = BTreeMap::new();
        for (key, leader) in leaders {
            let [start, end] = [&starts, &ends].map(|offsets| offsets.get(&key)?.as_ref().ok()?.offset);
            // The first `flatten` skips a broker whose request has failed, and the second a log directory with an
            // error.
            let of_leader =
                directories.get(&leader).into_iter().flatten().flat_map(|by_path| by_path.values().flatten());
            // A future replica is the incomplete copy of a move between log directories.
            let replica =
                of_leader.filter_map(|directory| directory.replicas.get(&key)).find(|replica| !replica.is_future);
            let bytes = replica.map(|replica| replica.size);
            extents.insert(key, Extent { start, end, bytes });
        }
        Extents(extents)
    }

    pub(super) fn of(&self, topic: &TopicDescription, partition: i32) -> Extent {
        self.0.get(&TopicPartition::new(topic.name.as_str(), partition)).copied().unwrap_or_default()
    }

    /// The sum over a topic's partitions, if all of them are known.
    pub(super) fn sum(&self, topic: &TopicDescription, value: impl Fn(Extent) -> Option<i64>) -> Option<i64> {
        topic
            .partitions
            .iter()
            .try_fold(0_i64, |sum, partition| sum.checked_add(value(self.of(topic, partition.partition))?))
    }
}

/// A size in a table. It has a unit only on a terminal.
pub(super) fn size_cell(bytes: Option<i64>) -> String {
    match bytes {
        Some(bytes) if terminal::is_displayed() => size::format(bytes.unsigned_abs()),
        _ => dash(bytes),
    }
}
