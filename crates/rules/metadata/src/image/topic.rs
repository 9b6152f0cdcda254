//! Topics and their partitions, with replicas, ISR and leader.

use std::sync::Arc;

use internal_records::{PartitionChangeRecord, PartitionRecord};
use state_machine::SharedMap;
use types::{LeaderEpoch, NO_NODE, NodeId, Str, Uuid};

use super::{clean_elections, holders};
use crate::MetadataVersion;

/// In a PartitionChangeRecord: the leader stays, and so does the leader epoch.
pub(crate) const NO_LEADER_CHANGE: NodeId = -2;

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its id, which is never reused.
    pub id: Uuid,
    /// Its name.
    pub name: Str,
    /// Its partitions by number.
    pub partitions: SharedMap<i32, Arc<PartitionRegistration>>,
}

impl Topic {
    /// The replica count of partition 0, after any reassignment in progress. Other partitions can differ.
    pub fn replication_factor(&self) -> usize {
        self.partitions
            .get(&0)
            .map_or(0, |partition| partition.replicas.len().saturating_sub(partition.removing_replicas.len()))
    }
}

/// Whether the leader has recovered from an unclean election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum LeaderRecoveryState {
    /// Nothing to recover from.
    #[default]
    Recovered,
    /// Elected from outside of the ISR.
    Recovering,
}

impl LeaderRecoveryState {
    /// Kafka's number.
    pub fn code(self) -> i8 {
        match self {
            LeaderRecoveryState::Recovered => 0,
            LeaderRecoveryState::Recovering => 1,
        }
    }

    /// The state with this number.
    pub fn from_code(code: i8) -> Option<LeaderRecoveryState> {
        match code {
            0 => Some(LeaderRecoveryState::Recovered),
            1 => Some(LeaderRecoveryState::Recovering),
            _ => None,
        }
    }
}

/// A partition's state as the controller decided it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionRegistration {
    /// The brokers that hold a replica, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// For each replica the log directory it lives in.
    pub directories: Vec<Uuid>,
    /// The ISR.
    pub isr: Vec<NodeId>,
    /// Replicas that a reassignment will remove.
    pub removing_replicas: Vec<NodeId>,
    /// Replicas that a reassignment has added.
    pub adding_replicas: Vec<NodeId>,
    /// The leader, or -1.
    pub leader: NodeId,
    /// Whether the leader still recovers from an unclean election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// Goes up with every record that names a leader: an election, the loss of the leader, or a replica's removal.
    pub leader_epoch: LeaderEpoch,
    /// Goes up with every change.
    pub partition_epoch: i32,
    /// Replicas outside the ISR that still have all committed records (KIP-966).
    pub eligible_leader_replicas: Vec<NodeId>,
    /// The last leader, while no replica can lead safely.
    pub last_known_elr: Vec<NodeId>,
    /// Replicas outside the ISR and the ELR that were given every committed record, but may have lost some.
    pub ineligible_holders: Vec<NodeId>,
    /// While there is no leader, the `min.insync.replicas` that applied when the last one was lost.
    pub outage_min_in_sync: Option<u16>,
    /// Every leader after this leader epoch had all committed records.
    pub clean_since: LeaderEpoch,
    /// The leader of the epoch `clean_since` may have lacked committed records. Otherwise the earlier elections are
    /// only unknown, as after a snapshot of Apache Kafka.
    pub has_doubtful_election: bool,
    /// While the automatic partition balancer owns the running reassignment, the code of its reason for that move.
    pub balancer_reason: Option<i8>,
}

impl PartitionRegistration {
    /// Whether it has a leader.
    pub fn has_leader(&self) -> bool {
        self.leader != NO_NODE
    }

    /// The replica that should lead when it can: the first.
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().copied()
    }

    /// Is a reassignment in progress?
    pub fn is_reassigning(&self) -> bool {
        !self.removing_replicas.is_empty() || !self.adding_replicas.is_empty()
    }

    /// The directory of this broker's replica, if it has one.
    pub fn directory_of(&self, broker: NodeId) -> Option<Uuid> {
        let place = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(place).copied()
    }

    /// Reads a partition's record, including Vltava's tagged fields. One field has both the holders and the last
    /// leader's `min.insync.replicas`.
    pub(crate) fn from_record(record: &PartitionRecord) -> PartitionRegistration {
        let (clean_since, has_doubtful_election) = clean_elections::read(record);
        let mut partition = PartitionRegistration {
            replicas: record.replicas.clone(),
            directories: record.directories.clone(),
            isr: record.isr.clone(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            leader: record.leader,
            leader_recovery_state: LeaderRecoveryState::from_code(record.leader_recovery_state).unwrap_or_default(),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            eligible_leader_replicas: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            ineligible_holders: holders::decode(record.ineligible_holders()),
            outage_min_in_sync: holders::decode_min_in_sync(record.ineligible_holders()),
            clean_since,
            has_doubtful_election,
            balancer_reason: record.balancer_reason(),
        };
        // A record of an older metadata version has no directories. MIGRATING stands for a directory that is not known
        // yet.
        partition.directories.resize(partition.replicas.len(), Uuid::DIRECTORY_MIGRATING);
        partition
    }

    /// The partition after a change. Fields that the record omits stay unchanged.
    pub fn changed(&self, record: &PartitionChangeRecord) -> PartitionRegistration {
        // A record that names any leader, even the current one or none, starts a new leader epoch.
        let elected = record.leader != NO_LEADER_CHANGE;
        let new_or_old = |new: &Option<Vec<NodeId>>, old: &Vec<NodeId>| new.as_ref().unwrap_or(old).clone();
        let replicas = new_or_old(&record.replicas, &self.replicas);
        // Without new directories, each replica keeps its own. MIGRATING stands for one that is not known yet.
        let directories = match &record.directories {
            Some(directories) => directories.clone(),
            None => replicas.iter().map(|id| self.directory_of(*id).unwrap_or(Uuid::DIRECTORY_MIGRATING)).collect(),
        };
        // `ineligible_holders` and `outage_min_in_sync` share one of Vltava's tagged fields, and are the exception: a
        // record without that field clears them. A recovery state without a known code stays unchanged.
        let mut changed = PartitionRegistration {
            replicas,
            directories,
            isr: new_or_old(&record.isr, &self.isr),
            removing_replicas: new_or_old(&record.removing_replicas, &self.removing_replicas),
            adding_replicas: new_or_old(&record.adding_replicas, &self.adding_replicas),
            leader: if elected { record.leader } else { self.leader },
            leader_recovery_state: LeaderRecoveryState::from_code(record.leader_recovery_state)
                .unwrap_or(self.leader_recovery_state),
            leader_epoch: self.leader_epoch.wrapping_add(i32::from(elected)),
            partition_epoch: self.partition_epoch.wrapping_add(1),
            eligible_leader_replicas: new_or_old(&record.eligible_leader_replicas, &self.eligible_leader_replicas),
            last_known_elr: new_or_old(&record.last_known_elr, &self.last_known_elr),
            ineligible_holders: holders::decode(record.ineligible_holders()),
            outage_min_in_sync: holders::decode_min_in_sync(record.ineligible_holders()),
            clean_since: self.clean_since,
            has_doubtful_election: self.has_doubtful_election,
            balancer_reason: None,
        };

        // Another client that changes the reassignment takes it over, so the balancer's reason is then dropped.
        let is_same_move =
            record.replicas.is_none() && record.adding_replicas.is_none() && record.removing_replicas.is_none();
        if changed.is_reassigning() {
            changed.balancer_reason = record.balancer_reason().or(self.balancer_reason.filter(|_| is_same_move));
        }

        // An election is doubtful if the new leader may lack committed records: it does not take over from a leader
        // that had it in the ISR, and the record does not mark the election as clean.
        if clean_elections::is_doubtful(self, record) {
            changed.clean_since = changed.leader_epoch;
            changed.has_doubtful_election = true;
        }
        // Every replica must have an entry, even if the record's lists differ in length.
        changed.directories.resize(changed.replicas.len(), Uuid::DIRECTORY_MIGRATING);
        changed
    }

    /// The partition as one record, without the fields that this metadata version lacks.
    /// It omits `clean_since` and `has_doubtful_election`, which a snapshot adds with `clean_elections::write`.
    pub fn to_record(&self, topic_id: Uuid, number: i32, version: MetadataVersion) -> PartitionRecord {
        // An empty list is omitted too.
        let eligible =
            |ids: &Vec<NodeId>| (version.has_eligible_leader_replicas() && !ids.is_empty()).then(|| ids.clone());
        let mut record = PartitionRecord {
            partition_id: number,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_recovery_state: self.leader_recovery_state.code(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: if version.has_directories() { self.directories.clone() } else { Vec::new() },
            eligible_leader_replicas: eligible(&self.eligible_leader_replicas),
            last_known_elr: eligible(&self.last_known_elr),
            ..Default::default()
        };
        record.set_balancer_reason(self.balancer_reason);
        if let Some(field) = holders::encode(&self.ineligible_holders, self.outage_min_in_sync) {
            record.set_ineligible_holders(field);
        }
        record
    }
}
