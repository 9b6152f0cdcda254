//! The model of a broker around the real `Leader`. Each function names the file whose behavior it stands for.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use metadata::controller::{Completeness, ReportedLog};
use metadata::image::LeaderRecoveryState;
use replication::{FollowerFetch, Leader, LeaderView, truncation_offset};
use types::{LeaderEpoch, NO_EPOCH, NodeId, Offset};

use super::controller::{Response, State};
use super::log::Log;
use super::{BROKERS, Crash, index};

/// The leader's clock stands still, except in a check for lagging followers.
pub const NOW: Duration = Duration::ZERO;

#[derive(Clone, PartialEq, Hash)]
pub struct Broker {
    pub log: Log,
    pub high_watermark: Offset,
    pub role: Role,
    /// How often its disk was replaced.
    pub disk: u8,
    /// The replica exists on this disk.
    pub has_replica: bool,
    /// How the previous process left the log.
    pub inherited: Completeness,
    /// The replica is eligible only because of what an earlier process held.
    is_unconfirmed: bool,
}

/// What a broker keeps of the metadata that it has applied last.
#[derive(Clone, PartialEq, Hash)]
pub enum Role {
    Down,
    /// It runs without a replica.
    Idle,
    Follower {
        leader: NodeId,
        epoch: LeaderEpoch,
    },
    Leaderless {
        epoch: LeaderEpoch,
        completeness: Completeness,
    },
    Leader(Arc<Leading>),
}

#[derive(Clone, PartialEq, Hash)]
pub struct Leading {
    pub leader: Leader,
    /// The response to the pending change, which has not arrived yet.
    pub response: Option<Response>,
    /// The epochs of the unfenced brokers.
    active_epochs: [Option<i64>; 3],
}

impl Broker {
    /// A broker of a new cluster.
    pub fn new(id: NodeId, metadata: &State) -> Broker {
        let mut broker = Broker {
            log: Log::default(),
            high_watermark: 0,
            role: Role::Idle,
            disk: 0,
            has_replica: false,
            inherited: Completeness::Doubtful,
            is_unconfirmed: false,
        };
        broker.apply(id, metadata);
        broker
    }

    pub fn is_running(&self) -> bool {
        !matches!(self.role, Role::Down)
    }

    pub fn leading(&self) -> Option<&Leading> {
        match &self.role {
            Role::Leader(leading) => Some(leading),
            _ => None,
        }
    }

    pub fn leading_mut(&mut self) -> &mut Leading {
        match &mut self.role {
            Role::Leader(leading) => Arc::make_mut(leading),
            _ => panic!("the broker does not lead"),
        }
    }

    /// Changes the real leader (`replica-manager/partition/role.rs`).
    pub fn lead(&mut self, change: impl FnOnce(&mut Leader) -> Option<Offset>) {
        let Leading { leader, response, .. } = self.leading_mut();
        let moved = change(leader);
        // The leader ignores the response to a change that is no longer pending.
        if leader.take_unsent() || leader.pending_change().is_none() {
            *response = None;
        }
        self.high_watermark = moved.unwrap_or(self.high_watermark);
    }

    /// Ends the process. The next one finds the log up to `end`, and this checkpoint of the high watermark
    /// (`broker/lifecycle/run_record.rs`).
    pub fn crash(&mut self, crash: Crash, end: Offset, checkpoint: Offset) {
        self.role = Role::Down;
        self.log = self.log.up_to(end);
        self.high_watermark = checkpoint;
        // The next process finds out again.
        self.is_unconfirmed = true;
        self.inherited = match crash {
            Crash::Shutdown => Completeness::Complete,
            Crash::Kill => Completeness::Intact,
            Crash::PowerCut | Crash::NewDisk => Completeness::Doubtful,
        };
        if crash == Crash::NewDisk {
            self.disk += 1;
            self.has_replica = false;
        }
    }

    /// Applies the metadata (`broker/publish/replicas.rs` and `replica-manager/directories/leaderless.rs`).
    pub fn apply(&mut self, id: NodeId, metadata: &State) {
        let partition = &metadata.partition;
        let epoch = partition.leader_epoch;
        let is_in_isr = partition.isr.contains(&id);
        let is_eligible = is_in_isr || partition.eligible_leader_replicas.contains(&id);
        if !is_eligible || is_in_isr && partition.has_leader() {
            self.is_unconfirmed = false;
        }

        if !partition.replicas.contains(&id) {
            *self = Broker { log: Log::default(), high_watermark: 0, role: Role::Idle, has_replica: false, ..*self };
            return;
        }
        // A new disk gets an empty replica only if that can be fetched again.
        self.has_replica |= metadata.has_directory(id) || partition.has_leader() && !is_eligible;

        if !partition.has_leader() {
            let completeness = match self.has_replica {
                false => Completeness::Doubtful,
                true if is_eligible && !self.is_unconfirmed => Completeness::Complete,
                true => self.inherited,
            };
            self.role = Role::Leaderless { epoch, completeness };
        } else if !self.has_replica {
            self.role = Role::Idle;
        } else if partition.leader != id {
            self.role = Role::Follower { leader: partition.leader, epoch };
        } else {
            self.become_leader(id, metadata);
        }
    }

    fn become_leader(&mut self, id: NodeId, metadata: &State) {
        let partition = &metadata.partition;
        let view = LeaderView {
            node: id,
            epoch: partition.leader_epoch,
            replicas: partition.replicas.clone(),
            uncounted_replicas: partition.uncounted_replicas(),
            in_sync: partition.isr.clone(),
            partition_epoch: partition.partition_epoch,
            is_recovering: partition.leader_recovery_state == LeaderRecoveryState::Recovering,
        };
        let active_epochs = BROKERS.map(|id| {
            let broker = metadata.broker(id);
            (!broker.is_fenced).then_some(broker.epoch)
        });

        let minimum = metadata.min_in_sync;
        if self.leading().is_some_and(|leading| leading.leader.epoch() == view.epoch) {
            // A higher minimum applies before the ISR changes, and a lower one after.
            self.lead(|leader| (minimum > leader.controller_min_in_sync()).then(|| leader.set_min_in_sync(minimum))?);
            self.lead(|leader| leader.update(view, NOW));
            self.lead(|leader| leader.set_min_in_sync(minimum));
            self.leading_mut().active_epochs = active_epochs;
        } else {
            let leader = Leader::new(view, self.log.end(), self.high_watermark, minimum, NOW);
            self.role = Role::Leader(Arc::new(Leading { leader, response: None, active_epochs }));
            self.lead(|leader| Some(leader.high_watermark()));
        }
    }

    /// One fetch of this broker from its leader, with a response of at most one record
    /// (`replica-manager/partition/replica_fetches.rs` and `follow.rs`). `None` if the leader rejects it.
    pub fn fetch(&mut self, id: NodeId, broker_epoch: i64, source: &mut Broker) -> Option<()> {
        let Role::Follower { epoch, .. } = self.role else { return None };
        let leading = source.leading().filter(|leading| leading.leader.epoch() == epoch)?;
        leading.leader.followers().iter().find(|follower| follower.node == id)?;

        let offset = self.log.end();
        let last_epoch = self.log.last_epoch();
        let (common_epoch, leader_end) = source.log.end_of(last_epoch);
        if last_epoch != NO_EPOCH && (common_epoch != last_epoch || leader_end < offset) {
            let (_, own_end) = self.log.end_of(common_epoch);
            self.log = self.log.up_to(truncation_offset(leader_end, Some(own_end), offset));
            self.high_watermark = self.high_watermark.min(self.log.end());
            return Some(());
        }

        let is_eligible = leading.active_epochs[index(id)] == Some(broker_epoch);
        let fetch = FollowerFetch { node: id, broker_epoch, connection: 0, is_eligible, offset, log_start: 0 };
        source.lead(|leader| leader.fetched(&fetch, NOW));
        if let Some(epoch) = source.log.epoch_at(offset) {
            self.log.append(epoch);
        }
        self.high_watermark = self.high_watermark.max(source.high_watermark.min(self.log.end()));
        Some(())
    }

    /// The log's description in a heartbeat (`broker/lifecycle/log_report.rs`).
    pub fn report(&self, has_just_started: bool) -> Option<ReportedLog> {
        let Role::Leaderless { epoch, completeness } = self.role else { return None };
        let last_epoch = self.log.last_epoch();
        let (_, last_epoch_start) = self.log.end_of(last_epoch - 1);
        Some(ReportedLog {
            leader_epoch: epoch,
            last_epoch,
            last_epoch_start: if self.high_watermark < self.log.end() { last_epoch_start } else { -1 },
            high_watermark: self.high_watermark,
            start_offset: 0,
            end_offset: self.log.end(),
            completeness: match completeness {
                Completeness::Intact if has_just_started => Completeness::JustStarted,
                other => other,
            },
        })
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} up to {}, ", self.log, self.high_watermark)?;
        match &self.role {
            Role::Down => f.write_str("down"),
            Role::Idle => f.write_str("idle"),
            Role::Follower { leader, epoch } => write!(f, "follows {leader} in {epoch}"),
            Role::Leaderless { epoch, completeness } => write!(f, "{completeness:?} without a leader in {epoch}"),
            Role::Leader(leading) => {
                let leader = &leading.leader;
                let proposal = leader.pending_change().map(|change| change.reason);
                write!(f, "leads {:?} in {}, proposes {proposal:?}", leader.in_sync(), leader.epoch())
            }
        }
    }
}
