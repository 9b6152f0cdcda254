//! Which candidates a voter supports beyond Raft's rules, itself included.
//!
//! 1. None whose log lacks a record that any peer, also a broker, has reported as committed.
//! 2. A voter that started with an empty log may have acknowledged records that it no longer has. Until it has caught
//!    up with a leader, it supports a candidate only if it has heard all other voters and none has a later log.
//! 3. The exception is a new cluster. While no peer reports committed records, an empty voter supports an empty
//!    candidate, and is complete from that vote on.
//! 4. A voter that cannot write its log does not become a candidate.
//!
//! Rule 2 does not apply to a candidate that sends no `LogSummary`, such as Apache Kafka.

use std::collections::BTreeMap;

use types::{NodeId, Offset};

use crate::log_view::{EpochEnd, RecoveredLog};
use crate::message::{LogSummary, VoteRequest};
use crate::options::{MAX_OBSERVERS, QuorumOptions};
use crate::quorum::Quorum;

/// Whether a replica's log contains every record that the replica has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Completeness {
    /// The log is empty, and nothing shows that the cluster is not new.
    #[default]
    New,
    /// The cluster has records, and this replica may have lost some.
    CatchingUp,
    /// It took part in the first election, or has caught up with a leader.
    Complete,
}

/// Why a voter does not become a candidate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Abstention {
    /// Another node has records that the next leader needs.
    #[error("node {node_id} has metadata up to {end}, which this node lacks")]
    Behind {
        /// That node.
        node_id: NodeId,
        /// The end of those records.
        end: EpochEnd,
    },
    /// These voters may have such records.
    #[error("its metadata log was empty or has lost records, and the voters {0:?} may have a later one")]
    AwaitingVoters(Vec<NodeId>),
    /// It would start a second log.
    #[error("its metadata log is empty, but the cluster is not new")]
    Empty,
    /// See `Input::Writable`.
    #[error("it cannot write its metadata log")]
    Unwritable,
}

#[derive(Debug)]
pub(crate) struct Eligibility {
    pub(crate) completeness: Completeness,
    pub(crate) is_writable: bool,
    /// A leader's high watermark that the log has reached. The replica is complete when that is durable.
    pub(crate) caught_up_at: Option<Offset>,
    /// During a step: the voters in the summary of the message's sender.
    pub(crate) sender_voters: Option<Vec<NodeId>>,
    /// The log ends that peers have reported, while this replica is not complete.
    ends: BTreeMap<NodeId, EpochEnd>,
    /// The latest committed position that a peer has reported, and that peer.
    committed: (EpochEnd, NodeId),
}

impl Eligibility {
    pub(crate) fn new(options: &QuorumOptions, log: &RecoveredLog) -> Eligibility {
        let has_lost_records = options.has_lost_log || log.committed.iter().any(|it| it.end_offset > log.end_offset);
        let completeness = match log.identity {
            _ if !options.can_become_voter => Completeness::Complete,
            _ if has_lost_records => Completeness::CatchingUp,
            Some(stored) if stored.origin.is_some() && log.end_offset == 0 => Completeness::CatchingUp,
            Some(stored) if !types::canary::planted("catching-up-forgotten") => stored.completeness,
            _ if log.end_offset == 0 => Completeness::New,
            _ => Completeness::Complete,
        };

        Eligibility {
            completeness,
            is_writable: true,
            caught_up_at: None,
            sender_voters: None,
            ends: BTreeMap::new(),
            committed: Default::default(),
        }
    }

    /// Ends the state `New`.
    pub(crate) fn leave_new(&mut self, completeness: Completeness) {
        if self.completeness == Completeness::New {
            self.completeness = completeness;
        }
    }

    fn note_end(&mut self, node_id: NodeId, end: EpochEnd) {
        let has_space = self.ends.len() < MAX_OBSERVERS || self.ends.contains_key(&node_id);
        if self.completeness != Completeness::Complete && has_space {
            self.ends.insert(node_id, end);
        }
    }
}

impl Quorum {
    /// Why this voter cannot become a candidate now. A sole voter always can.
    pub fn abstention(&self) -> Option<Abstention> {
        if self.voters().is_only(&self.options.local) {
            return None;
        }
        if !self.eligibility.is_writable {
            return Some(Abstention::Unwritable);
        }
        self.objection(self.log.end(), &self.voters().ids().collect::<Vec<_>>())
    }

    /// Do the rules above allow a vote for this candidate?
    pub(crate) fn supports(&mut self, request: &VoteRequest) -> bool {
        let end = EpochEnd { epoch: request.last_epoch, end_offset: request.end_offset };
        self.eligibility.note_end(request.candidate.id, end);
        end.end_offset >= self.history.committed.end_offset
            && self.objection(end, self.eligibility.sender_voters.as_deref().unwrap_or_default()).is_none()
    }

    /// The reason against a candidate with this log end and these voters.
    fn objection(&self, candidate: EpochEnd, voters: &[NodeId]) -> Option<Abstention> {
        let Eligibility { completeness, ref ends, committed: (end, node_id), .. } = self.eligibility;
        if candidate.epoch < end.epoch || candidate.end_offset < end.end_offset {
            return Some(Abstention::Behind { node_id, end });
        }

        match (completeness, candidate.end_offset) {
            (Completeness::Complete, _) | (Completeness::New, 0) => return None,
            (_, 0) => return Some(Abstention::Empty),
            _ if types::canary::planted("empty-voter-votes") => return None,
            _ => {}
        }

        let mut unheard = Vec::new();
        for &node_id in voters.iter().filter(|&&id| id != self.options.local.id) {
            match ends.get(&node_id) {
                Some(&end) if end > candidate => return Some(Abstention::Behind { node_id, end }),
                Some(_) => {}
                None => unheard.push(node_id),
            }
        }
        (!unheard.is_empty()).then_some(Abstention::AwaitingVoters(unheard))
    }

    /// Records what a peer with a related log reports.
    pub(crate) fn note_summary(&mut self, peer: &LogSummary) {
        let eligibility = &mut self.eligibility;
        if peer.committed.end_offset > 0 && self.log.end_offset() == 0 && self.options.can_become_voter {
            eligibility.completeness = Completeness::CatchingUp;
        }
        eligibility.note_end(peer.node_id, peer.end);
        if peer.committed > eligibility.committed.0 {
            eligibility.committed = (peer.committed, peer.node_id);
        }
    }

    pub(crate) fn complete_if_caught_up(&mut self) {
        if self.eligibility.caught_up_at.take_if(|end| *end <= self.log.synced_end_offset()).is_some() {
            self.eligibility.completeness = Completeness::Complete;
        }
    }

    /// Handles `Input::Writable`.
    pub(crate) fn on_writable(&mut self, is_writable: bool) {
        self.eligibility.is_writable = is_writable;
        if self.abstention() == Some(Abstention::Unwritable) {
            self.on_resign(self.election.epoch);
        }
    }
}
