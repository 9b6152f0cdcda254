//! Which elections certainly kept every committed record. After those, a follower need not save a copy of the records
//! that it truncates.
//!
//! A leader from the live ISR has all committed records, under any controller. After an outage, only a replica that
//! has run ever since or was shut down cleanly is certain to, and a tagged field of the election's record says so.
//! A snapshot keeps [`PartitionRegistration::clean_since`] and [`PartitionRegistration::has_doubtful_election`] in the same field. Kafka skips
//! the field in both records.

use internal_records::tags::CleanSinceField;
use internal_records::{PartitionChangeRecord, PartitionRecord};
use types::{LeaderEpoch, NO_NODE};

use super::{LeaderRecoveryState, NO_LEADER_CHANGE, PartitionRegistration};

/// The record elects a replica that is known to have all committed records.
pub(crate) fn mark_complete(record: &mut PartitionChangeRecord) {
    record.set_is_clean_election(true);
}

/// Could the leader that this record elects lack committed records?
pub(super) fn is_doubtful(before: &PartitionRegistration, record: &PartitionChangeRecord) -> bool {
    let is_in_sync = before.isr.contains(&record.leader) || completes_reassignment(before, record);
    let is_from_isr = before.has_leader() && is_in_sync;
    // A record that keeps the leader or leaves none is no election.
    ![NO_LEADER_CHANGE, NO_NODE].contains(&record.leader) && !is_from_isr && !record.is_clean_election()
}

/// Does the record elect a new replica because it has caught up? One record then adds it to the ISR, completes the
/// reassignment and replaces the removed leader.
fn completes_reassignment(before: &PartitionRegistration, record: &PartitionChangeRecord) -> bool {
    // An unclean election leaves the leader recovering, so it does not pass for one that has caught up.
    let state = LeaderRecoveryState::from_code(record.leader_recovery_state).unwrap_or(before.leader_recovery_state);
    before.adding_replicas.contains(&record.leader)
        && record.adding_replicas.as_ref().is_some_and(Vec::is_empty)
        && state == LeaderRecoveryState::Recovered
}

/// Returns `clean_since` and `has_doubtful_election`. Without the field, nothing is known about the earlier elections.
/// `clean_since` is the leader epoch after which every leader had all committed records. The flag says that the leader
/// of that epoch may have lacked some.
pub(super) fn read(record: &PartitionRecord) -> (LeaderEpoch, bool) {
    record.clean_since().map_or((record.leader_epoch, false), |since| (since.epoch, since.is_doubtful == Some(1)))
}

/// Adds the field to a snapshot's record, unless `read` would derive the same values without it.
pub(super) fn write(partition: &PartitionRegistration, mut record: PartitionRecord) -> PartitionRecord {
    if partition.clean_since != partition.leader_epoch || partition.has_doubtful_election {
        let is_doubtful = Some(partition.has_doubtful_election.into());
        record.set_clean_since(CleanSinceField { epoch: partition.clean_since, is_doubtful });
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_elections_outside_the_live_isr_are_doubtful() {
        let record = PartitionRecord { replicas: vec![1, 2, 3], isr: vec![1, 2], leader: 1, ..Default::default() };
        let mut partition = PartitionRegistration::from_record(&PartitionRecord { leader_epoch: 0, ..record });
        for (leader, is_complete, expected) in
            [(2, false, 0), (-1, false, 0), (1, true, 0), (-1, false, 0), (1, false, 5), (2, false, 5), (3, false, 7)]
        {
            let mut change = PartitionChangeRecord { leader, ..Default::default() };
            if is_complete {
                mark_complete(&mut change);
            }
            partition = partition.changed(&change);
            assert_eq!(partition.clean_since, expected, "epoch {}", partition.leader_epoch);
            let plain = PartitionRecord { leader_epoch: partition.leader_epoch, ..Default::default() };
            assert_eq!(read(&plain), (partition.leader_epoch, false), "a snapshot of Apache Kafka");
            assert_eq!(read(&write(&partition, plain)), (expected, expected > 0));
        }
    }

    #[test]
    fn new_replica_that_completes_a_reassignment_is_elected_cleanly() {
        let before = PartitionRegistration::from_record(&PartitionRecord {
            replicas: vec![3, 2, 1],
            adding_replicas: vec![3],
            removing_replicas: vec![1],
            isr: vec![1, 2],
            leader: 1,
            ..Default::default()
        });
        let completion = PartitionChangeRecord {
            replicas: Some(vec![3, 2]),
            adding_replicas: Some(Vec::new()),
            removing_replicas: Some(Vec::new()),
            isr: Some(vec![2, 3]),
            leader: 3,
            ..Default::default()
        };
        assert!(!is_doubtful(&before, &completion));
        assert!(is_doubtful(&PartitionRegistration { leader: NO_NODE, ..before.clone() }, &completion));
        assert!(is_doubtful(&before, &PartitionChangeRecord { adding_replicas: None, ..completion.clone() }));
        let leader_recovery_state = LeaderRecoveryState::Recovering.code();
        assert!(is_doubtful(&before, &PartitionChangeRecord { leader_recovery_state, ..completion }));
    }
}
