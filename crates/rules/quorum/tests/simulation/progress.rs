//! R15 and R16: a healthy majority makes progress whatever the other nodes do. Without one, the nodes name the cause,
//! and the documented repair keeps every committed record that a surviving disk has.

use quorum::{
    Abstention, Completeness, ControlRecord, LeaderChange, LogIdentity, LogOutline, Quorum, QuorumState, Standing,
    Verdict, VoterSet, best_log,
};
use types::{NodeId, Offset, Uuid};

use crate::script::LISTENER;
use crate::simulation::disk::{Batch, Disk};
use crate::simulation::world::World;

/// Longer than an election and a commit take for a healthy majority, with split votes and slow clocks.
const PROGRESS_MS: u64 = 60_000;
/// A node that is catching up fetches at least this many records in that time.
const MIN_GAIN: Offset = 300;
/// After this time every voter has finished a round of votes.
const STALL_MS: u64 = 6_000;

impl World {
    /// The running controllers that have all records which they have acknowledged.
    pub fn healthy_nodes(&self) -> Vec<NodeId> {
        let is_healthy = |id: &NodeId| {
            let host = self.hosts[id];
            let is_configured = host.is_controller && host.advertised_port == host.port;
            self.quorum(*id).is_some() && is_configured && self.is_complete(*id)
        };
        self.ids().into_iter().filter(is_healthy).collect()
    }

    /// Returns true if these nodes are a majority of each voter set that can still take effect, and have the directory
    /// ids and the addresses that it lists.
    pub fn is_majority(&self, nodes: &[NodeId]) -> bool {
        let has_majority = |voters: &VoterSet| {
            let is_voter = |id: &&NodeId| {
                let port = voters.destination(**id, LISTENER).map(|address| address.port);
                let has_key = self.quorum(**id).is_some_and(|quorum| voters.contains(&quorum.local()));
                has_key && port == Some(self.hosts[*id].port)
            };
            nodes.iter().filter(is_voter).count() > voters.len() / 2
        };
        let committed = voter_sets(&self.checker.committed).next_back();
        // An uncommitted voter set is in effect on the nodes that have it.
        let tails = self.disks.values().map(|disk| &disk.log[self.checker.committed_on(disk)..]);
        let configured = nodes.iter().filter_map(|id| self.quorum(*id)).filter(|_| committed.is_none());
        let mut sets = committed.into_iter().chain(tails.flat_map(voter_sets)).chain(configured.map(Quorum::voters));
        !nodes.is_empty() && sets.all(has_majority)
    }

    /// Runs until a further record is committed. Returns false if none is within `limit_ms`.
    fn commits_within(&mut self, limit_ms: u64) -> bool {
        let before = self.checker.committed_end();
        self.reaches(limit_ms, |world| world.checker.committed_end() > before)
    }

    /// A voter that fetches one batch at a time can need longer for a long log, so the wait lasts while it catches up.
    pub fn assert_progress(&mut self, situation: &str) {
        let longest = self.longest_log();
        let lag = |world: &World| world.disks.values().map(|it| (longest - it.end().end_offset).max(0)).sum::<i64>();
        let mut before = lag(self);
        while !self.commits_within(PROGRESS_MS) {
            let gain = before - lag(self);
            assert!(gain >= MIN_GAIN, "R15: nothing is committed {situation}:\n{}", self.describe());
            before = lag(self);
        }
    }

    /// Requires a commit while all nodes run without faults, if necessary after a repair. Returns true if that was
    /// needed.
    pub fn commit_or_repair(&mut self) -> bool {
        if self.commits_within(STALL_MS) {
            return false;
        }
        if self.is_majority(&self.healthy_nodes()) {
            self.assert_progress("by a healthy majority");
            return false;
        }
        let is_explained = |world: &World| world.plan.controllers().iter().all(|id| world.explains_stall(*id));
        let before = self.checker.committed_end();
        let has_ended =
            self.reaches(PROGRESS_MS, |world| is_explained(world) || world.checker.committed_end() > before);
        assert!(has_ended, "R16 StallIsExplained:\n{}", self.describe());
        if self.checker.committed_end() > before {
            return false;
        }
        self.repair();
        self.assert_progress("after the repair");
        true
    }

    /// Returns true if the node gives a true reason why it does not lead.
    fn explains_stall(&self, id: NodeId) -> bool {
        let quorum = self.quorum(id).expect("it runs");
        let Some(stall) = quorum.stall() else { return false };
        let objects = |(address, verdict): &&(quorum::Destination, Verdict)| {
            let listener = self.listener(address.port);
            let voter = self.quorum(address.id).expect("it runs");
            match *verdict {
                Verdict::Silent => listener.is_none(),
                Verdict::OtherNode(other) => listener == Some(other),
                Verdict::OtherDirectory => !quorum.voters().contains(&voter.local()),
                Verdict::Ahead(end) => end == self.disks[&address.id].end() && end > self.disks[&id].end(),
                // The voter's own stall has its reason.
                Verdict::Rejects => !self.is_complete(address.id) || voter.abstention().is_some(),
                // An observer names its last leader until it finds another. This node may be unable to ask that one.
                Verdict::Follows(leader) => !voter.is_voter() && leader != id && voter.leader_id() == Some(leader),
                Verdict::Leaderless | Verdict::Grants | Verdict::Unrelated => false,
            }
        };
        let voters = quorum.voters();
        match stall.standing {
            Standing::Stands => {
                let needed = if stall.needs_all_votes { voters.len() } else { voters.len() / 2 + 1 };
                voters.len() - stall.voters.iter().filter(objects).count() < needed
            }
            Standing::Observes => voters.get(id).is_none(),
            Standing::Succeeds(earlier) => voters.contains(&earlier) && earlier != quorum.local(),
            Standing::Abstains(Abstention::Behind { end, .. }) => {
                end > self.disks[&id].end() && end.end_offset <= self.checker.committed_end().max(self.longest_log())
            }
            Standing::Abstains(Abstention::Empty) => self.end_offset(id) == 0 && self.longest_log() > 0,
            // All voters run, so no other reason lasts.
            Standing::Abstains(_) => false,
        }
    }

    /// By how many records the shortest log is behind the longest.
    pub fn largest_lag(&self) -> Offset {
        self.longest_log() - self.ids().into_iter().map(|id| self.end_offset(id)).min().unwrap_or(0)
    }

    fn longest_log(&self) -> Offset {
        self.ids().into_iter().map(|id| self.end_offset(id)).max().unwrap_or(0)
    }

    /// A model of `vltava quorum repair`, with its real choice of the log: one controller stops, gets the best surviving log, and continues that in
    /// a new epoch with all controllers as the voters. The other nodes keep running.
    fn repair(&mut self) {
        let ids = self.ids();
        let outline = |id: &NodeId| LogOutline::from(&self.quorum(*id).expect("it runs").report(&[]).logs[0]);
        let best = ids[best_log(&Vec::from_iter(ids.iter().map(outline))).expect("the logs are related")];
        let surviving = self.disks.values().map(|disk| self.checker.committed_on(disk)).max();
        assert_eq!(Some(self.checker.committed_on(&self.disks[&best])), surviving, "R16 RepairKeepsRecords");

        let controllers = self.plan.controllers();
        let id = if controllers.contains(&best) { best } else { controllers[0] };
        // The command rejects an empty initial voter, which would take a new directory id, until it is reformatted.
        for &other in controllers.iter().filter(|other| **other != id) {
            let quorum = self.quorum(other).expect("it runs");
            if self.end_offset(other) == 0 && quorum.kraft_version() == 1 && quorum.is_voter() {
                self.kill(other);
                let disk = self.new_disk();
                self.replace_disk(other, disk);
                self.start(other);
            }
        }
        let epoch = 1 + self.ids().iter().filter_map(|id| self.quorum(*id)).map(Quorum::epoch).max().expect("a node");
        let voters = controllers.iter().map(|id| self.plan.options(*id, &self.hosts, &self.disks[id]).local_voter());
        let voters = VoterSet::new(voters).expect("valid");
        let change = LeaderChange { leader_id: id, voters: controllers, granting_voters: vec![id] };
        let control =
            vec![ControlRecord::LeaderChange(change), ControlRecord::KRaftVersion(1), ControlRecord::Voters(voters)];

        self.kill(id);
        let mut disk = self.disks[&best].clone();
        disk.directory = self.disks[&id].directory;
        disk.append(Batch { base_offset: disk.end_offset(), epoch, control, data: Vec::new(), written_at: self.now });
        disk.synced_end = disk.end_offset();
        disk.identity = disk.identity.map(|identity| LogIdentity { completeness: Completeness::Complete, ..identity });
        disk.state = Some(QuorumState { epoch, data_version: 1, ..QuorumState::default() });
        self.checker.repaired(id, epoch, &disk);
        self.replace_disk(id, disk);
        self.start(id);
    }

    /// An empty disk, formatted with `--no-initial-controllers`.
    pub fn new_disk(&mut self) -> Disk {
        let directory = Uuid::from_random((u128::from(self.random.next()) << 72).to_be_bytes());
        Disk { directory: Some(directory), ..Disk::formatted(None) }
    }

    /// One line for each node, for the message of a failure.
    pub fn describe(&self) -> String {
        let line = |id: NodeId| {
            let Some(quorum) = self.quorum(id) else { return format!("node {id} is down") };
            let voters = Vec::from_iter(quorum.voters().iter().map(|voter| voter.key));
            let stall = quorum.stall().map(|stall| stall.to_string()).unwrap_or_default();
            let Some(identity) = self.disks[&id].identity else { return format!("node {id} has no identity") };
            format!(
                "{} on {:?}: {} of {:?} in epoch {}, log at {}, {identity:?}, voters {voters:?}\n    {stall}",
                quorum.local(),
                self.hosts[&id],
                quorum.role(),
                quorum.leader_id(),
                quorum.epoch(),
                self.disks[&id].end(),
            )
        };
        format!("{}\nblocked: {:?}", Vec::from_iter(self.ids().into_iter().map(line)).join("\n"), self.blocked)
    }
}

fn voter_sets(batches: &[Batch]) -> impl DoubleEndedIterator<Item = &VoterSet> {
    batches.iter().flat_map(|batch| &batch.control).filter_map(|record| match record {
        ControlRecord::Voters(voters) => Some(voters),
        _ => None,
    })
}
