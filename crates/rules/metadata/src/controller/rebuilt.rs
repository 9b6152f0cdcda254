//! Elections for partitions whose leaders can rebuild their logs from an object store.
//!
//! A restore creates a new cluster from the backup in that store. Its partitions start without leaders and records.

use internal_records::PartitionChangeRecord;
use types::{LeaderEpoch, Uuid};

use super::draft::Draft;
use super::elections::Election;
use crate::image::{PartitionRegistration, Topic};

/// A restore raises each leader epoch to a multiple of this number, and resets the partition epoch.
pub const RESTORED_EPOCH_STEP: LeaderEpoch = 1_000;

/// Does the partition still have its first leader since a restore? That is whichever replica started first. Only a
/// restore makes the leader epoch exceed the partition epoch.
fn has_first_leader(partition: &PartitionRegistration) -> bool {
    // The first election adds 1 to the multiple.
    partition.leader_epoch > partition.partition_epoch.max(RESTORED_EPOCH_STEP)
        && partition.leader_epoch % RESTORED_EPOCH_STEP == 1
}

/// Has the partition had no leader since a restore? Then no replica has any of its records.
pub(super) fn awaits_first_leader(partition: &PartitionRegistration) -> bool {
    partition.leader_epoch > partition.partition_epoch && partition.leader_epoch % RESTORED_EPOCH_STEP == 0
}

/// Runs after a change of the ISR. Returns true if the preferred replica has replaced the first leader.
/// The first leader is whichever replica started first after a restore, so leadership may be uneven until then.
pub(super) fn elect_preferred(
    draft: &mut Draft<'_>,
    topic: &Topic,
    number: i32,
    partition: &PartitionRegistration,
) -> bool {
    if !(draft.options().leader_rebalance && has_first_leader(partition)) {
        return false;
    }

    let mut change = draft.change(topic, number, partition);
    change.election = Election::Preferred;
    // `into_record` runs the election. It has elected a leader only if `leader` is not negative: -1 means no leader,
    // and -2 no change.
    let record = change.into_record().filter(|record| record.leader >= 0);
    draft.push_partition_change(record)
}

/// The last resort of an operator's unclean election: a replica whose disk was replaced becomes the leader with an
/// empty log, which it rebuilds from the store. Returns the election's record. It is `None` if the topic is not in the
/// store, if a replica may still have its log, or if no such replica can be elected.
pub(super) fn elect_on_new_disk(
    draft: &Draft<'_>,
    topic: &Topic,
    number: i32,
    partition: &PartitionRegistration,
) -> Option<PartitionChangeRecord> {
    let is_on =
        |key| draft.topic_config(&topic.name, key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    // Only a topic in the store can be rebuilt. `__remote_log_metadata`, the catalog of the remote segments, can too:
    // leaders add the segments in the store to an empty catalog again.
    if !(is_on("remote.storage.enable") || is_on("diskless.enable") || topic.name.as_str() == "__remote_log_metadata") {
        return None;
    }

    // The index of each replica whose directory is gone, with another directory of its broker. A replica that the
    // metadata assigns to `DIRECTORY_LOST`, the marker for a log that is known to be lost, is no candidate.
    let mut replaced = Vec::new();
    for (index, (id, directory)) in partition.replicas.iter().zip(&partition.directories).enumerate() {
        let Some(broker) = draft.image().broker(*id) else { continue };
        // The broker's last registration still has the replica's directory. So the replica may have more records than
        // the store, even if its broker is down.
        if broker.has_online_directory(*directory) {
            return None;
        }
        // A cordoned directory is meant to take no new replicas. `false` sorts first, so this prefers any other.
        let new_directory = broker.log_dirs.iter().min_by_key(|candidate| broker.cordoned_log_dirs.contains(candidate));
        if let Some(&new_directory) = new_directory
            && *directory != Uuid::DIRECTORY_LOST
        {
            replaced.push((index, new_directory));
        }
    }

    // `into_record` runs an election for each replica as if it were in the new directory. A forced election is an
    // unclean one that waits for no other replica. A negative `leader` means that it has elected none.
    replaced.into_iter().find_map(|(index, directory)| {
        let mut moved = partition.clone();
        moved.directories[index] = directory;
        let mut change = draft.change(topic, number, &moved);
        change.election = Election::Forced;
        let mut record = change.into_record().filter(|record| record.leader >= 0)?;
        // The record was built against `moved`, so it does not have the new directory yet.
        record.directories.get_or_insert(moved.directories);
        Some(record)
    })
}
