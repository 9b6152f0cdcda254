//! Voting restrictions in addition to Raft's rules. They also apply to a voter's own candidacy.
//!
//! 1. A voter rejects a candidate that lacks a record that any peer, including a broker, has reported as committed.
//! 2. A voter that started with an empty log may have acknowledged records that it no longer has. Until it has caught
//!    up with a leader, it votes for a candidate only if all other voters have reported their log ends and none is
//!    ahead of the candidate. It rejects a candidate that is a removed voter.
//! 3. The exception is a new cluster. While no peer reports committed records, a voter with an empty log may vote for a
//!    candidate with an empty log. After that vote, its log counts as complete.
//! 4. A voter that cannot write its log does not become a candidate.
//! 5. A sole voter that has committed records on its own rejects every candidate.
//!
//! Rule 2 does not apply to a candidate that sends no `LogSummary`, such as Apache Kafka.
//! A `LogSummary` accompanies Vltava's quorum messages, with the sender's log end, committed position and voters.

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
    /// The log is empty, and the cluster appears to be new.
    #[default]
    New,
    /// The cluster has records, and this replica may have lost some.
    CatchingUp,
    /// This replica took part in the first election, or has caught up with a leader.
    Complete,
}

/// Why a voter does not become a candidate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Abstention {
    /// Another node has records that the next leader needs.
    #[error("node {node_id} has metadata up to {end}, which this node lacks")]
    Behind {
        /// The node that has the records.
        node_id: NodeId,
        /// The end of those records.
        end: EpochEnd,
    },
    /// These voters have not reported their log ends yet, and may have records that the next leader needs.
    #[error("its metadata log was empty or has lost records, and the voters {0:?} may have a more recent log")]
    AwaitingVoters(Vec<NodeId>),
    /// This voter's log is empty. As leader it would start a second, unrelated log.
    #[error("its metadata log is empty, but the cluster is not new")]
    Empty,
    /// This voter cannot write its log. See `Input::Writable`.
    #[error("it cannot write its metadata log")]
    Unwritable,
}

#[derive(Debug)]
pub(crate) struct Eligibility {
    pub(crate) completeness: Completeness,
    pub(crate) is_writable: bool,
    /// A leader's high watermark that the log has reached. The log is complete once it is durable up to this offset.
    pub(crate) caught_up_at: Option<Offset>,
    /// The voters listed in the sender's `LogSummary`. Set only while that sender's message is handled.
    pub(crate) sender_voters: Option<Vec<NodeId>>,
    /// The log ends that peers have reported. They are recorded only while this replica's log is not complete.
    ends: BTreeMap<NodeId, EpochEnd>,
    /// The latest committed position that a peer has reported.
    committed: EpochEnd,
    /// The peer that has reported `committed`.
    committed_by: NodeId,
}

impl Eligibility {
    /// Derives the completeness at startup, from the log and from the state that was stored with it (`identity`).
    pub(crate) fn new(options: &QuorumOptions, log: &RecoveredLog) -> Eligibility {
        // `has_lost_log` means that the caller knows of a loss. A stored committed position beyond the log's end also
        // shows that the log was longer once.
        let has_lost_records =
            options.has_lost_log || log.committed.iter().any(|committed| committed.end_offset > log.end_offset);
        let completeness = match log.identity {
            // A broker never votes, so these rules do not restrict it.
            _ if !options.can_become_voter => Completeness::Complete,
            _ if has_lost_records => Completeness::CatchingUp,
            // Only a log with a committed batch has an origin, the checksum of its first batch. So this empty one has
            // lost its records.
            Some(stored) if stored.origin.is_some() && log.end_offset == 0 => Completeness::CatchingUp,
            // A canary is a deliberate bug that only tests turn on.
            Some(stored) if !types::canary::planted("catching-up-forgotten") => stored.completeness,
            // Nothing was stored, as in a new directory or one that Apache Kafka has written.
            _ if log.end_offset == 0 => Completeness::New,
            _ => Completeness::Complete,
        };

        // `committed_by` is a placeholder. It is reported only after a peer has raised `committed`.
        Eligibility {
            completeness,
            is_writable: true,
            caught_up_at: None,
            sender_voters: None,
            ends: BTreeMap::new(),
            committed: EpochEnd::default(),
            committed_by: 0,
        }
    }

    /// Changes the state to `completeness` if it is still `New`.
    pub(crate) fn leave_new(&mut self, completeness: Completeness) {
        if self.completeness == Completeness::New {
            self.completeness = completeness;
        }
    }

    /// Stores a peer's log end for rule 2. The number of peers is limited, which bounds the memory.
    fn record_log_end(&mut self, node_id: NodeId, end: EpochEnd) {
        let has_space = self.ends.len() < MAX_OBSERVERS || self.ends.contains_key(&node_id);
        if self.completeness != Completeness::Complete && has_space {
            self.ends.insert(node_id, end);
        }
    }
}

impl Quorum {
    /// Returns the reason why this voter cannot become a candidate now, if any. A sole voter is always eligible.
    pub fn abstention(&self) -> Option<Abstention> {
        if self.voters().is_only(&self.options.local) {
            return None;
        }
        if !self.eligibility.is_writable {
            return Some(Abstention::Unwritable);
        }
        self.rejection_reason(self.log.end(), &self.voters().ids().collect::<Vec<_>>())
    }

    /// Returns true if the rules of this module allow a vote for the candidate.
    pub(crate) fn supports(&mut self, request: &VoteRequest) -> bool {
        let end = EpochEnd { epoch: request.last_epoch, end_offset: request.end_offset };
        self.eligibility.record_log_end(request.candidate.id, end);

        // Rule 5. This replica would not follow the candidate, and can elect itself.
        if self.has_committed_alone() {
            return false;
        }

        // Rule 2 waits for the voters that the candidate lists, and a removed voter's list may be long out of date.
        let listed_voters = self.eligibility.sender_voters.as_ref();
        let is_removed = listed_voters.is_some_and(|voters| !voters.contains(&request.candidate.id));
        if is_removed && self.eligibility.completeness != Completeness::Complete {
            return false;
        }

        // Without the candidate's summary there are no voters to wait for, which turns rule 2 off.
        let voters = self.eligibility.sender_voters.as_deref().unwrap_or_default();
        // The candidate must also have everything that this replica itself knows to be committed.
        end.end_offset >= self.history.committed.end_offset && self.rejection_reason(end, voters).is_none()
    }

    /// Returns the reason to reject a candidate, if any, given its log end and its voter set.
    fn rejection_reason(&self, candidate: EpochEnd, voters: &[NodeId]) -> Option<Abstention> {
        let Eligibility { completeness, ref ends, committed, committed_by, .. } = self.eligibility;

        // Rule 1.
        if candidate.epoch < committed.epoch || candidate.end_offset < committed.end_offset {
            return Some(Abstention::Behind { node_id: committed_by, end: committed });
        }

        // A complete log needs no further rule, and an empty candidate is allowed only by rule 3.
        match (completeness, candidate.end_offset) {
            (Completeness::Complete, _) | (Completeness::New, 0) => return None,
            (_, 0) => return Some(Abstention::Empty),
            // A canary is a deliberate bug that only tests turn on.
            _ if types::canary::planted("empty-voter-votes") => return None,
            _ => {}
        }

        // Rule 2.
        let mut unreported = Vec::new();
        for &node_id in voters.iter().filter(|&&id| id != self.options.local.id) {
            match ends.get(&node_id) {
                Some(&end) if end > candidate => return Some(Abstention::Behind { node_id, end }),
                Some(_) => {}
                None => unreported.push(node_id),
            }
        }
        if unreported.is_empty() { None } else { Some(Abstention::AwaitingVoters(unreported)) }
    }

    /// Records the log end and committed position of a peer. The caller has checked that the logs are related, which
    /// means that both continue the same committed records.
    pub(crate) fn record_summary(&mut self, peer: &LogSummary) {
        let eligibility = &mut self.eligibility;
        // The cluster has committed records and this log is empty, so rule 3 does not apply.
        if peer.committed.end_offset > 0 && self.log.end_offset() == 0 && self.options.can_become_voter {
            eligibility.completeness = Completeness::CatchingUp;
        }
        eligibility.record_log_end(peer.node_id, peer.end);
        if peer.committed > eligibility.committed {
            eligibility.committed = peer.committed;
            eligibility.committed_by = peer.node_id;
        }
    }

    /// Marks the log as complete once it is flushed to disk up to the high watermark that a leader has reported.
    pub(crate) fn complete_if_caught_up(&mut self) {
        if let Some(caught_up_at) = self.eligibility.caught_up_at
            && caught_up_at <= self.log.synced_end_offset()
        {
            self.eligibility.caught_up_at = None;
            self.eligibility.completeness = Completeness::Complete;
        }
    }

    /// Handles `Input::Writable`.
    pub(crate) fn on_writable(&mut self, is_writable: bool) {
        self.eligibility.is_writable = is_writable;
        // Rule 4 also makes a leader resign, unless it is the only voter. The call does nothing in another role.
        if self.abstention() == Some(Abstention::Unwritable) {
            self.on_resign(self.election.epoch);
        }
    }
}
