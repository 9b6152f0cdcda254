//! Checks the named invariants during a simulation run.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorum::message::{LeaderHint, Request, Response};
use quorum::{Alarm, Output, QuorumState, VoterSet};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::simulation::disk::{Batch, Disk};

/// The history of the whole cluster.
#[derive(Clone, Default)]
pub struct Checker {
    pub leaders: BTreeMap<LeaderEpoch, NodeId>,
    /// The start offset of each epoch.
    epoch_starts: BTreeMap<LeaderEpoch, Offset>,
    votes: BTreeMap<(NodeId, LeaderEpoch), NodeId>,
    epochs: BTreeMap<NodeId, LeaderEpoch>,
    /// All committed batches, in order.
    pub committed: Vec<Batch>,
    /// Every batch ever written, by offset and epoch, with the epoch of the previous batch.
    written: BTreeMap<(Offset, LeaderEpoch), (Batch, LeaderEpoch)>,
    /// The high watermark that each node has reported since it started.
    reported: BTreeMap<NodeId, Offset>,
    /// A leader may still count what such a disk has acknowledged.
    lost_disks: Vec<(NodeId, Arc<Disk>)>,
    pub commits: u64,
    /// Set if a node has or had an unrelated log, so that `UnrelatedLog` alarms are expected.
    pub expects_unrelated_logs: bool,
    /// Set if a request may reach another node than it is meant for.
    pub expects_wrong_addresses: bool,
}

impl Checker {
    pub fn committed_end(&self) -> Offset {
        self.committed.last().map_or(0, Batch::end_offset)
    }

    /// The number of epochs that have had a leader.
    pub fn elections(&self) -> usize {
        self.leaders.len()
    }

    pub fn started(&mut self, node: NodeId) {
        self.reported.insert(node, 0);
    }

    /// Clears the epoch and votes of a node that has lost its disk.
    pub fn lost_disk(&mut self, node: NodeId, disk: Disk) {
        self.epochs.remove(&node);
        self.lost_disks.push((node, Arc::new(disk)));
        self.votes.retain(|(voter, _), _| *voter != node);
    }

    /// The number of committed batches that a disk has.
    pub fn committed_on(&self, disk: &Disk) -> usize {
        self.committed.iter().zip(&disk.log).take_while(|(committed, stored)| committed == stored).count()
    }

    /// Forgets what only lost disks had, before a repair continues the log of `disk` in `epoch`.
    pub fn repaired(&mut self, node: NodeId, epoch: LeaderEpoch, disk: &Disk) {
        self.committed.truncate(self.committed_on(disk));
        self.leaders.retain(|led, _| *led < epoch);
        self.leaders.insert(epoch, node);
        self.epoch_starts.retain(|led, _| *led < epoch);
        self.written.retain(|(_, led), _| *led < epoch);
    }

    pub fn persisted(&mut self, node: NodeId, before: Option<&QuorumState>, state: &QuorumState) {
        let last = self.epochs.entry(node).or_insert(0);
        assert!(state.epoch >= *last, "R2 EpochMonotonic: node {node} went from epoch {last} to {}", state.epoch);
        *last = state.epoch;
        if let Some(before) = before.filter(|before| before.epoch == state.epoch) {
            let kept = before.leader_id.is_none() || before.leader_id == state.leader_id;
            assert!(kept, "R1: node {node} follows {state:?} after {before:?}");
        }
        if let Some(voted) = state.voted {
            self.voted(node, state.epoch, voted.id);
        }
    }

    fn voted(&mut self, node: NodeId, epoch: LeaderEpoch, candidate: NodeId) {
        let first = *self.votes.entry((node, epoch)).or_insert(candidate);
        assert_eq!(first, candidate, "R3 VoteOncePerEpoch: node {node} in epoch {epoch}");
    }

    /// Checks that a vote was persisted before it is sent.
    pub fn granted(&mut self, node: NodeId, disk: &Disk, epoch: LeaderEpoch, candidate: NodeId) {
        let state = disk.state.as_ref().expect("the vote is persisted before it is sent");
        let voted_id = state.voted.map(|key| key.id);
        assert_eq!(
            (state.epoch, voted_id),
            (epoch, Some(candidate)),
            "R3: node {node} sends a vote that is not persisted"
        );
        self.voted(node, epoch, candidate);
    }

    pub fn became_leader(&mut self, node: NodeId, epoch: LeaderEpoch, start: Offset, disk: &Disk) {
        let leader = *self.leaders.entry(epoch).or_insert(node);
        assert_eq!(leader, node, "R1 OneLeaderPerEpoch: epoch {epoch}");
        let previous_start = self.epoch_starts.insert(epoch, start);
        assert_eq!(previous_start, None, "R1: node {node} leads epoch {epoch} a second time");
        let prefix = disk.log.get(..self.committed.len());
        assert!(prefix == Some(&self.committed[..]), "R5 LeaderCompleteness: node {node} in epoch {epoch}");
    }

    /// Checks log matching after an append: the same offset and epoch imply the same content and history.
    pub fn appended(&mut self, node: NodeId, disk: &Disk) {
        let [.., before, batch] = &disk.log[..] else {
            if let [batch] = &disk.log[..] {
                self.check_log_matching(node, batch, -1);
            }
            return;
        };
        self.check_log_matching(node, batch, before.epoch);
    }

    fn check_log_matching(&mut self, node: NodeId, batch: &Batch, epoch_before: LeaderEpoch) {
        let position = (batch.base_offset, batch.epoch);
        let first = self.written.entry(position).or_insert_with(|| (batch.clone(), epoch_before));
        assert_eq!((&first.0, first.1), (batch, epoch_before), "R4 LogMatching: node {node}");
    }

    pub fn truncated(&mut self, node: NodeId, end_offset: Offset) {
        let reported = self.reported.get(&node).copied().unwrap_or(0);
        assert!(
            end_offset >= reported,
            "R6: node {node} truncates at {end_offset}, below its high watermark {reported}"
        );
    }

    /// Checks a high watermark that a node reports.
    pub fn committed<'a>(
        &mut self,
        node: NodeId,
        high_watermark: Offset,
        leads: Option<(LeaderEpoch, &VoterSet)>,
        disk_of: impl Fn(NodeId) -> &'a Disk,
    ) {
        self.commits += 1;
        let reported = self.reported.insert(node, high_watermark).unwrap_or(0);
        assert!(high_watermark >= reported, "R7 HWMonotonic: node {node} went from {reported} to {high_watermark}");
        let log = &disk_of(node).log;
        if let Some((epoch, voters)) = leads {
            let start = self.epoch_starts[&epoch];
            assert!(high_watermark > start, "R8 NoCommitBeforeOwnEpoch: node {node}, epoch {epoch}");
            self.check_durable(high_watermark, log, voters, disk_of);
            let known = self.committed.len();
            let new_batches = log.iter().skip(known).take_while(|batch| batch.end_offset() <= high_watermark);
            self.committed.extend(new_batches.cloned());
        }

        assert!(high_watermark <= self.committed_end(), "R7: node {node} is ahead of every leader");
        let first_new = log.partition_point(|batch| batch.end_offset() <= reported);
        let committed_count = log.partition_point(|batch| batch.end_offset() <= high_watermark);
        let same = log.get(first_new..committed_count) == self.committed.get(first_new..committed_count);
        assert!(same, "R6 CommittedNeverChanged, R12 ListenerSeesCommittedInOrder: node {node} up to {high_watermark}");
    }

    fn check_durable<'a>(
        &self,
        high_watermark: Offset,
        log: &[Batch],
        voters: &VoterSet,
        disk_of: impl Fn(NodeId) -> &'a Disk,
    ) {
        let count = log.partition_point(|batch| batch.end_offset() <= high_watermark);
        let last = count.checked_sub(1).and_then(|index| log.get(index));
        let has_records = |disk: &Disk| {
            // By R4, a match of the last batch implies a match of all earlier ones.
            disk.synced_end >= high_watermark && count.checked_sub(1).and_then(|index| disk.log.get(index)) == last
        };
        let is_durable_on = |id: &NodeId| {
            has_records(disk_of(*id)) || self.lost_disks.iter().any(|(node, disk)| node == id && has_records(disk))
        };
        let durable = voters.ids().filter(is_durable_on).count();
        assert!(durable > voters.len() / 2, "R7: {high_watermark} is durable at {durable} of {} voters", voters.len());
    }

    /// R9: consecutive voter sets differ by at most one voter.
    pub fn voters_changed(&self, before: &VoterSet, after: &VoterSet) {
        // The upgrade to kraft.version 1 only adds the directory ids.
        let is_upgrade = before.iter().all(|voter| voter.key.directory_id.is_none()) && before.ids().eq(after.ids());
        assert!(is_upgrade || before.overlaps(after), "R9 OneVoterChangeAtATime: {before:?} to {after:?}");
    }

    /// R13 NoOutputFatalToJvm: no message may be fatal to an Apache Kafka node.
    pub fn output(&self, node: NodeId, output: &Output) {
        match output {
            Output::Respond { response: Ok(response), .. } => {
                let (error, leader) = match response {
                    Response::Vote(vote) => (vote.error, Some(&vote.leader)),
                    Response::BeginQuorumEpoch(begin) => (begin.error, Some(&begin.leader)),
                    Response::EndQuorumEpoch(end) => (end.error, Some(&end.leader)),
                    Response::Fetch(fetch) => (fetch.error, Some(&fetch.leader)),
                    Response::FetchSnapshot(fetch) => (fetch.error, Some(&fetch.leader)),
                    Response::UpdateVoter(update) => (update.error, Some(&update.leader)),
                    _ => (ErrorCode::None, None),
                };
                let is_update = matches!(response, Response::UpdateVoter(_));
                assert!(is_update || error != ErrorCode::InvalidRequest, "R13: node {node} sends {response:?}");
                leader.into_iter().for_each(|leader| self.hint(node, leader));
            }
            Output::Send { request: Request::BeginQuorumEpoch(begin), .. } => {
                assert!(!begin.endpoints.is_empty(), "R13: node {node} sends BeginQuorumEpoch without endpoints");
                assert_eq!(begin.leader_id, node, "R13: node {node} announces another node as leader");
            }
            Output::Alarm(Alarm::QuorumLost(_) | Alarm::CannotJoin(_)) => {}
            Output::Alarm(Alarm::UnrelatedLog { .. }) if self.expects_unrelated_logs => {}
            // The node has lost its disk, so it does not know that it was the leader.
            Output::Alarm(Alarm::InconsistentLeader { named, .. })
                if *named == node && self.lost_disks.iter().any(|(lost, _)| *lost == node) => {}
            Output::Alarm(Alarm::UnexpectedResponse { .. }) if self.expects_wrong_addresses => {}
            Output::Alarm(alarm) => panic!("unexpected alarm at node {node}: {alarm}"),
            _ => {}
        }
    }

    fn hint(&self, node: NodeId, leader: &LeaderHint) {
        let Some(named) = leader.leader_id else { return };
        assert!(leader.address.is_some(), "R13: node {node} names leader {named} without an address");
        let known = self.leaders.get(&leader.epoch);
        assert_eq!(known, Some(&named), "R13: node {node} names another leader of epoch {}", leader.epoch);
    }
}
