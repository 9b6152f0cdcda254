//! Turns one change of a partition's replicas, ISR or leader into one record.
//!
//! Each step builds on the one before. First, a reassignment completes if the ISR allows that (`reassignment.rs`). The
//! eligible leader replicas (ELR) then follow the ISR (KIP-966), a leader is elected (`elections.rs`), and the leader
//! epoch increases if followers must notice the change. Finally, the fields that differ from the present state go into
//! the record.
//!
//! Eligible leader replicas have all committed records although they left the ISR, because the high watermark does not
//! advance while the ISR is smaller than `min.insync.replicas`. They are kept exactly as long as it is that small: ELR
//! = (old ISR ∪ old ELR) − new ISR − replicas that shut down uncleanly.
//!
//! The *holders* (`image/holders.rs`) are the replicas that were given every committed record. They follow the same
//! rule, but an unclean shutdown does not remove one, because its disk may still have the only copy.

use internal_records::PartitionChangeRecord;
use types::{NO_NODE, NodeId, Uuid};

use super::best_log::{Comparison, Reports, are_compared};
use super::draft::Draft;
use super::elections::{self, Candidates, Election};
use super::min_in_sync::smallest_committing_isr;
use super::reassignment;
use super::rebuilt::awaits_first_leader;
use crate::image::{ClusterImage, LeaderRecoveryState, NO_LEADER_CHANGE, PartitionRegistration, Topic, holders};

/// A partition's next state, to be filled in and then turned into a record.
pub(super) struct PartitionChange<'d> {
    image: &'d ClusterImage,
    /// The latest report of each broker about its logs, which an election without a live ISR compares.
    reports: &'d Reports,
    topic: &'d Topic,
    number: i32,
    partition: &'d PartitionRegistration,
    min_in_sync_replicas: usize,
    /// Whether the ELR feature is enabled.
    keeps_eligible_replicas: bool,
    /// Whether the election waits for a *suspect*: a fenced broker that may still be alive. It could lead without data
    /// loss, so unclean elections wait for it (`hints.rs`).
    awaits_suspect: bool,
    /// Which replicas may be elected. `Online` keeps the leader or else takes a replica from the ISR or the ELR,
    /// `Unclean` falls back to any live replica, and `Forced` is an unclean election that an operator has requested.
    pub election: Election,
    /// A broker that must not be elected although it is still registered as active.
    pub never: Option<NodeId>,
    /// A broker that may have lost records, and is therefore no longer an eligible leader.
    pub unclean_shutdown: Option<NodeId>,
    /// Followers that are elected only if no other clean choice exists, because an ISR member cannot fetch from them
    /// (`reachability.rs`) or their broker reports a problem (`fitness.rs`).
    pub unreachable: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    pub replicas: Vec<NodeId>,
    pub removing_replicas: Vec<NodeId>,
    pub adding_replicas: Vec<NodeId>,
    pub leader_recovery_state: LeaderRecoveryState,
    /// A replica that moved to another directory.
    pub directory: Option<(NodeId, Uuid)>,
    /// There is a record even if nothing else changes.
    pub bumps_partition_epoch: bool,
    /// The balancer gives the partition these replicas.
    pub is_balancers_target: bool,
    /// The next ELR.
    eligible: Vec<NodeId>,
    /// The replicas that were given every committed record. `follow_holders` reduces them to those outside the ISR and
    /// the ELR.
    holders: Vec<NodeId>,
    /// The new leader, if its log lacks segments. `write_assignment` then changes the replicas' directories.
    incomplete_leader: Option<NodeId>,
}

impl<'d> PartitionChange<'d> {
    /// Starts from the partition's current state. The election is unclean if the topic allows it and no suspect is
    /// awaited.
    pub fn new(
        draft: &'d Draft<'_>,
        topic: &'d Topic,
        number: i32,
        partition: &'d PartitionRegistration,
    ) -> PartitionChange<'d> {
        let awaits_suspect = draft.awaits_suspect(partition);
        let mut unreachable = draft.broken_links.unreachable_followers(partition);
        unreachable.extend(super::fitness::Replicas::of(draft, topic, partition).unfit_followers());
        let unclean = !awaits_suspect && draft.allows_unclean_election(&topic.name);
        PartitionChange {
            image: draft.image(),
            reports: &draft.reports,
            topic,
            number,
            partition,
            min_in_sync_replicas: draft.min_in_sync_replicas(topic, partition),
            keeps_eligible_replicas: draft.keeps_eligible_replicas(),
            awaits_suspect,
            election: if unclean { Election::Unclean } else { Election::Online },
            never: None,
            unclean_shutdown: None,
            unreachable,
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            leader_recovery_state: partition.leader_recovery_state,
            directory: None,
            bumps_partition_epoch: false,
            is_balancers_target: false,
            incomplete_leader: None,
            holders: partition.holders().collect(),
            eligible: partition.eligible_leader_replicas.clone(),
        }
    }

    /// Removes all but one replica from the ELR, and prefers the last leader. The others stay holders.
    pub fn keep_one_eligible_replica(&mut self) {
        let last_leader = self.partition.last_known_elr.iter().find(|id| self.eligible.contains(id));
        self.eligible = last_leader.or(self.eligible.first()).copied().into_iter().collect();
    }

    /// Runs the steps of the change, including the election, and returns its record; `None` if nothing changes.
    pub fn into_record(mut self) -> Option<PartitionChangeRecord> {
        // The negative values of `leader` and `leader_recovery_state` mean no change.
        let unchanged = PartitionChangeRecord {
            partition_id: self.number,
            topic_id: self.topic.id,
            leader: NO_LEADER_CHANGE,
            leader_recovery_state: -1,
            ..Default::default()
        };

        let mut record = unchanged.clone();
        self.complete_reassignment();
        self.follow_isr();
        let unclean = self.elect(&mut record);
        self.bump_leader_epoch_if_replicas_left(&mut record);
        self.write_sets(&mut record, unclean);
        self.bump_leader_epoch_if_isr_shrank(&mut record);
        self.write_last_known_leader(&mut record);
        self.write_assignment(&mut record);
        self.follow_holders(&record);

        // One tagged field carries the other holders and the `min.insync.replicas` of the last leader. Every record
        // must repeat it, because a record without it empties the list.
        let outage_min_in_sync = self.outage_min_in_sync(&record);
        let has_same_field = self.holders == self.partition.ineligible_holders
            && outage_min_in_sync == self.partition.outage_min_in_sync;
        if record == unchanged && has_same_field && !self.bumps_partition_epoch {
            return None;
        }
        if let Some(field) = holders::encode(&self.holders, outage_min_in_sync) {
            record.set_ineligible_holders(field);
        }
        if cfg!(debug_assertions) {
            assert_invariants(self.partition, &self.partition.changed(&record));
        }
        Some(record)
    }

    /// Removes the outgoing replicas of a reassignment once the new ones can take their place.
    fn complete_reassignment(&mut self) {
        // A change of the assignment can be another client's, which takes the move over.
        let continues_own_move = self.partition.balancer_reason.is_some()
            && self.replicas == self.partition.replicas
            && self.removing_replicas == self.partition.removing_replicas;
        let is_balancers = continues_own_move || self.is_balancers_target;
        // The new replica has not fsynced its copy, so it must not be left as the only member.
        let sufficient_isr = is_balancers.then_some(self.min_in_sync_replicas.max(2));
        let completed = reassignment::completed(
            &self.replicas,
            &self.isr,
            &self.adding_replicas,
            &self.removing_replicas,
            sufficient_isr,
        );
        if let Some((replicas, isr)) = completed {
            self.replicas = replicas;
            self.isr = isr;
            self.adding_replicas.clear();
            self.removing_replicas.clear();
        }
    }

    /// Derives the next ELR from the next ISR, by the rule in the module's documentation.
    fn follow_isr(&mut self) {
        if !self.keeps_eligible_replicas {
            // Eligible replicas from before the feature was disabled still count for a partition that has had no leader
            // since. The last of them always stays eligible, just as the last member stays in an ISR.
            let is_leaderless = self.partition.isr.is_empty();
            let is_last = self.eligible.len() == 1;
            self.eligible.retain(|id| is_leaderless && (is_last || Some(*id) != self.unclean_shutdown));
            return;
        }
        if self.isr.len() >= self.min_in_sync_replicas {
            self.eligible.clear();
            return;
        }

        self.eligible.extend(&self.partition.isr);
        self.eligible.sort_unstable();
        self.eligible.dedup();
        self.eligible
            .retain(|id| !self.isr.contains(id) && Some(*id) != self.unclean_shutdown && self.replicas.contains(id));
    }

    /// Elects the leader, writes it to the record if it is another one, and adjusts the ISR, the ELR and the holders.
    /// Returns whether the election was unclean.
    fn elect(&mut self, record: &mut PartitionChangeRecord) -> bool {
        // The partition's last leader is a fallback for when the ISR and the ELR are both empty. It must wait for a
        // suspect too, unless an operator forces the election.
        let candidates = Candidates {
            image: self.image,
            partition: self.partition,
            replicas: &self.replicas,
            unreachable: &self.unreachable,
            isr: &self.isr,
            eligible: &self.eligible,
            never: [self.never, self.unclean_shutdown],
            may_elect_last_known_leader: self.keeps_eligible_replicas
                && (!self.awaits_suspect || self.election == Election::Forced),
        };

        // Without a live ISR, the election compares the logs that the replicas have reported, if all their brokers send
        // reports (`best_log.rs`).
        let has_live_isr = self.partition.has_leader() && !self.isr.is_empty();
        let elected = if !has_live_isr && are_compared(self.image, &self.replicas) {
            let comparison = Comparison::new(
                &candidates,
                self.reports,
                (self.topic.id, self.number),
                self.min_in_sync_of_last_leader(),
                self.election,
            );
            let elected = comparison.elect(self.election);
            // The mark tells followers that the leader has every committed record. They then need not save a copy of
            // the records that they truncate.
            if comparison.is_complete(elected.leader) {
                crate::image::clean_elections::mark_complete(record);
            }
            self.incomplete_leader = Some(elected.leader).filter(|id| comparison.is_incomplete(*id));

            // A replica whose log ends before the leader's may lack committed records, so it is no longer eligible or a
            // holder.
            let behind = comparison.behind(elected.leader);
            self.eligible.retain(|id| !behind.contains(id));
            self.holders.retain(|id| !behind.contains(id));
            elected
        } else {
            elections::elect(self.election, &candidates)
        };
        if elected.leader == self.partition.leader {
            return false;
        }

        record.leader = elected.leader;
        if elected.unclean {
            // The leader's log replaces the committed records, so no other replica is known to have them.
            self.isr = vec![elected.leader];
            self.eligible.clear();
            self.holders.clear();
            self.leader_recovery_state = LeaderRecoveryState::Recovering;
        } else if elected.leader != NO_NODE
            && (self.eligible.contains(&elected.leader) || !self.isr.contains(&elected.leader))
        {
            // A clean leader from outside the ISR starts a new ISR alone.
            self.isr = vec![elected.leader];
            // If the leader can commit alone, the other eligible replicas will miss committed records. Without the ELR
            // feature, its broker may have a lower `min.insync.replicas` of its own.
            let commits_alone = self.min_in_sync_replicas <= 1 || !self.keeps_eligible_replicas;
            self.eligible.retain(|id| *id != elected.leader && !commits_alone);
        }
        elected.unclean
    }

    fn has_leader_after(&self, record: &PartitionChangeRecord) -> bool {
        if record.leader == NO_LEADER_CHANGE { self.partition.has_leader() } else { record.leader != NO_NODE }
    }

    /// The `min.insync.replicas` that applied when the partition lost its leader. An election waits by this value, so
    /// that no change of the setting during the outage ends a wait.
    fn min_in_sync_of_last_leader(&self) -> usize {
        self.partition.outage_min_in_sync.map_or(self.min_in_sync_replicas, usize::from)
    }

    /// The `min.insync.replicas` of the last leader, to store with the record while there is no leader. Only the
    /// comparison of logs reads it.
    fn outage_min_in_sync(&self, record: &PartitionChangeRecord) -> Option<u16> {
        // A partition that has had no leader since a restore from a backup has no last leader.
        if self.has_leader_after(record) || awaits_first_leader(self.partition) {
            return None;
        }
        let present = u16::try_from(self.min_in_sync_replicas).ok();
        self.partition.outage_min_in_sync.or(present.filter(|_| are_compared(self.image, &self.replicas)))
    }

    /// Reduces `self.holders` to those that are in neither the next ISR nor the next ELR, and that still matter.
    fn follow_holders(&mut self, record: &PartitionChangeRecord) {
        // `self.holders` stays empty at each early return below.
        let isr = record.isr.as_ref().unwrap_or(&self.partition.isr);
        let mut holders = std::mem::take(&mut self.holders);
        holders.retain(|id| self.replicas.contains(id) && !isr.contains(id) && !self.eligible.contains(id));
        // Only the comparison of logs reads the list.
        if holders.is_empty() || !are_compared(self.image, &self.replicas) {
            return;
        }

        if self.has_leader_after(record) {
            // The leader can commit without the other holders, so they will miss committed records.
            if isr.len() >= smallest_committing_isr(self.image, self.topic, &self.replicas) {
                return;
            }
            // A replica that has lost its directory now starts again from an empty log.
            let has_directory =
                |id| self.image.broker(id).is_none_or(|broker| broker.has_online_directory(self.directory_of(id)));
            holders.retain(|id| has_directory(*id));
        }
        holders.sort_unstable();
        holders.dedup();
        self.holders = holders;
    }

    /// A record that names a leader increases the leader epoch, even if the leader stays the same.
    /// So this one names the current leader if a replica was removed, which followers must notice.
    fn bump_leader_epoch_if_replicas_left(&self, record: &mut PartitionChangeRecord) {
        let all_stay = self.partition.replicas.iter().all(|id| self.replicas.contains(id));
        if record.leader == NO_LEADER_CHANGE && !all_stay {
            record.leader = self.partition.leader;
        }
    }

    /// Writes the ELR, the ISR and the recovery state to the record where they differ. `unclean` is the election's
    /// result.
    ///
    /// Without eligible leader replicas, the last member stays in the ISR even if it is fenced, because only it may
    /// lead later.
    fn write_sets(&mut self, record: &mut PartitionChangeRecord, unclean: bool) {
        if self.eligible != self.partition.eligible_leader_replicas {
            record.eligible_leader_replicas = Some(self.eligible.clone());
        }
        let may_be_set = unclean || !self.isr.is_empty() || self.keeps_eligible_replicas;
        if may_be_set && self.isr != self.partition.isr {
            record.isr = Some(self.isr.clone());
        }
        if self.leader_recovery_state != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.leader_recovery_state.code();
        }
    }

    /// Old metadata versions require a new leader epoch whenever the ISR loses a member (KAFKA-15021).
    fn bump_leader_epoch_if_isr_shrank(&self, record: &mut PartitionChangeRecord) {
        let Some(isr) = &record.isr else { return };
        let shrank = !self.partition.isr.iter().all(|id| isr.contains(id));
        if self.image.metadata_version().bumps_leader_epoch_on_isr_shrink()
            && shrank
            && record.leader == NO_LEADER_CHANGE
        {
            record.leader = self.partition.leader;
        }
    }

    /// If no replica can lead, records the last leader, which has at least as many records as any other replica. A
    /// partition that lost its leader while eligible replicas were disabled has one ISR member instead, which is
    /// recorded when it leaves the ISR.
    fn write_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        let last_in_sync = match self.partition.isr[..] {
            [last] if self.isr.is_empty() && !self.partition.has_leader() => Some(last),
            _ => None,
        };

        if !self.keeps_eligible_replicas {
            // A last leader that was recorded while the feature was enabled is kept until the partition has a leader.
            if !self.partition.last_known_elr.is_empty() && self.has_leader_after(record) {
                record.last_known_elr = Some(Vec::new());
            }
        } else if let Some(last) = last_in_sync
            && self.partition.last_known_elr.is_empty()
        {
            record.last_known_elr = Some(vec![last]);
        } else if record.leader == NO_NODE && self.partition.last_known_elr.is_empty() && self.partition.has_leader() {
            record.last_known_elr = Some(vec![self.partition.leader]);
        } else if record.leader >= 0 && !self.partition.last_known_elr.is_empty() {
            // The record elects a leader, so the last one no longer matters.
            record.last_known_elr = Some(Vec::new());
        }
    }

    /// Writes the directories and the replica lists to the record where they differ.
    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        if self.image.metadata_version().has_directories() {
            let directory_of = |id: NodeId| match self.incomplete_leader {
                // The new leader's log lacks segments, and was assigned to LOST. Its broker opens it and reports the
                // directory.
                Some(leader) if id == leader => Uuid::DIRECTORY_UNASSIGNED,
                // The other replicas are assigned to LOST, even those that are down. Each then sets its log aside if
                // that has records from before the leader's start, so that these are not deleted.
                Some(_) => Uuid::DIRECTORY_LOST,
                None => self.directory_of(id),
            };
            let directories: Vec<Uuid> = self.replicas.iter().copied().map(directory_of).collect();
            if directories != self.partition.directories {
                record.directories = Some(directories);
            }
        }

        if self.replicas != self.partition.replicas {
            record.replicas = Some(self.replicas.clone());
        }
        if self.removing_replicas != self.partition.removing_replicas {
            record.removing_replicas = Some(self.removing_replicas.clone());
        }
        if self.adding_replicas != self.partition.adding_replicas {
            record.adding_replicas = Some(self.adding_replicas.clone());
        }
    }

    /// The replica's directory after this change.
    fn directory_of(&self, replica: NodeId) -> Uuid {
        match self.directory {
            Some((moved, directory)) if moved == replica => directory,
            _ => self.partition.directory_of(replica).unwrap_or_else(|| directory_for_new_replica(self.image, replica)),
        }
    }
}

/// The directory that a new replica on this broker is assigned to.
pub(super) fn directory_for_new_replica(image: &ClusterImage, broker: NodeId) -> Uuid {
    image.broker(broker).map_or(Uuid::DIRECTORY_UNASSIGNED, |broker| broker.directory_for_new_replica())
}

/// What brokers rely on in every change of a partition.
fn assert_invariants(before: &PartitionRegistration, after: &PartitionRegistration) {
    assert!(!after.has_leader() || after.isr.contains(&after.leader), "the leader is outside the ISR: {after:?}");
    assert!(after.isr.iter().all(|id| after.replicas.contains(id)), "a member of the ISR is no replica: {after:?}");

    let is_eligible = |id: &NodeId| after.eligible_leader_replicas.contains(id);
    assert!(!after.isr.iter().any(is_eligible), "the ISR and the ELR overlap: {after:?}");

    let keeps_epoch = after.leader_epoch == before.leader_epoch;
    assert!(after.leader == before.leader || !keeps_epoch, "two leaders have one epoch: {before:?}, {after:?}");
}
