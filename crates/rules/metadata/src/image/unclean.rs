//! The latest unclean elections of each partition. Such an election can truncate the log, so share
//! groups use them to detect offsets that now belong to other records.
//!
//! They are derived from the PartitionChangeRecords of any controller. A snapshot keeps them in a tagged field of the
//! PartitionRecord, which Kafka skips.

use internal_records::PartitionRecord;
use internal_records::tags::UncleanElectionsField;
use types::{LeaderEpoch, NO_EPOCH, Uuid};

use super::{ClusterImage, LeaderRecoveryState, PartitionRegistration};

impl ClusterImage {
    /// The leader epochs of a partition's last two unclean elections, the older one first; -1 for none.
    pub fn unclean_elections(&self, topic_id: Uuid, number: i32) -> [LeaderEpoch; 2] {
        self.unclean_elections.get(&(topic_id, number)).copied().unwrap_or([NO_EPOCH; 2])
    }

    /// Remembers the change from `old` to `new` if it was an unclean election. Only such an election puts a new leader
    /// into the recovery state RECOVERING (KIP-704).
    pub(super) fn note_election(
        &mut self,
        topic_id: Uuid,
        number: i32,
        old: &PartitionRegistration,
        new: &PartitionRegistration,
    ) {
        // The same broker can be elected again, which shows only in that it starts to recover.
        let is_elected = new.has_leader() && (new.leader != old.leader || !is_recovering(old));
        if is_elected && is_recovering(new) {
            // The previous unclean election matters only if another replica can bring back what it has truncated.
            let older = if new.replicas.len() > 1 { self.unclean_elections(topic_id, number)[1] } else { NO_EPOCH };
            self.unclean_elections.insert((topic_id, number), [older, new.leader_epoch]);
        }
    }

    /// Restores a partition's unclean elections from its record in a snapshot.
    pub(super) fn read_unclean_elections(&mut self, record: &PartitionRecord) {
        if let Some(UncleanElectionsField { older, last }) = record.unclean_elections() {
            self.unclean_elections.insert((record.topic_id, record.partition_id), [older, last]);
        }
    }

    /// Adds them to the partition's record for a snapshot.
    pub(super) fn with_unclean_elections(&self, mut record: PartitionRecord) -> PartitionRecord {
        if let Some(&[older, last]) = self.unclean_elections.get(&(record.topic_id, record.partition_id)) {
            record.set_unclean_elections(UncleanElectionsField { older, last });
        }
        record
    }
}

fn is_recovering(partition: &PartitionRegistration) -> bool {
    partition.leader_recovery_state == LeaderRecoveryState::Recovering
}

#[cfg(test)]
mod tests {
    use internal_records::metadata::{decode, encode_one};
    use internal_records::{MetadataRecord, PartitionChangeRecord, RemoveTopicRecord, TopicRecord};

    use super::*;

    #[test]
    fn unclean_elections_survive_a_snapshot_and_end_with_their_topic() {
        let (mut image, topic_id) = (ClusterImage::new(), Uuid::from_bytes([7; 16]));
        image.apply(&MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id, ..Default::default() })).unwrap();
        let (partition_id, replicas) = (0, vec![1, 2]);
        let partition = PartitionRecord { topic_id, partition_id, replicas, leader_epoch: 0, ..Default::default() };
        image.apply(&MetadataRecord::Partition(partition)).unwrap();
        for (leader, leader_recovery_state, expected) in
            [(1, -1, [-1, -1]), (2, 1, [-1, 2]), (-1, -1, [-1, 2]), (1, -1, [2, 4]), (-2, 0, [2, 4]), (2, -1, [2, 4])]
        {
            let change =
                PartitionChangeRecord { topic_id, partition_id, leader, leader_recovery_state, ..Default::default() };
            image.apply(&MetadataRecord::PartitionChange(change)).unwrap();
            for version in 0..=2 {
                let mut replayed = ClusterImage::new();
                for mut record in image.to_records() {
                    if let MetadataRecord::Partition(partition) = &record {
                        let bytes = encode_one(partition, version).unwrap();
                        let plain = PartitionRecord { unknown_tags: Default::default(), ..partition.clone() };
                        let plain = crate::image::clean_elections::write(image.partition("t", 0).unwrap(), plain);
                        let added = bytes.len() - encode_one(&plain, version).unwrap().len();
                        assert_eq!(added, if expected[1] == NO_EPOCH { 0 } else { 11 });
                        record = decode(bytes).unwrap().0;
                    }
                    replayed.apply(&record).unwrap();
                }
                assert_eq!(replayed, image);
            }
            assert_eq!(image.unclean_elections(topic_id, 0), expected);
        }
        image.apply(&MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() })).unwrap();
        assert_eq!(image, ClusterImage::new());
    }
}
