//! Voting restrictions in addition to Raft's rules. They also apply to a voter's own candidacy.
//!
//! 1. A voter rejects a candidate that lacks a record that any peer, including a broker, has reported as committed.
//! 2. A static voter that has lost its log cannot be told from the one that acknowledged its records. Until it has
//!    caught up with a leader, it votes for a candidate only if all other voters have reported their log ends and none
//!    is ahead of the candidate, and only in a later epoch than they were in then. In a dynamic quorum it takes a new
//!    directory id instead (`rejoin.rs`).
//! 3. A candidate with an empty log begins a new cluster. It gets no vote from a voter that knows of a record, and by
//!    default it needs all votes. After such a vote, a voter's log counts as complete.
//! 4. A voter that cannot write its log does not become a candidate.
//! 5. A sole voter that has committed records on its own rejects every candidate.
//!
//! Rule 2 does not apply to a candidate that sends no `LogSummary`, such as Apache Kafka.
//! A `LogSummary` accompanies Vltava's quorum messages, with the sender's log end, committed position and voters.

use std::collections::BTreeMap;

use types::{LeaderEpoch, NodeId, Offset};

use crate::log_view::{EpochEnd, RecoveredLog};
use crate::message::{LogSummary, VoteRequest};
use crate::options::{MAX_OBSERVERS, QuorumOptions};
use crate::quorum::Quorum;
use crate::role::RoleName;

/// Whether a replica's log contains every record that the replica has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Completeness {
    /// The log is empty, and the cluster appears to be new.
    #[default]
    New,
    /// The log may lack records that were acknowledged under the present directory id. Only a stopped replica has this
    /// state: it starts as `CatchingUp`, with a new id.
    Lost,
    /// The cluster has records, and this node may have lost some.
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
    /// This voter has lost its votes, and may have voted in this epoch or led it.
    #[error("its metadata log was lost, so it may have voted in epoch {0} already")]
    MayHaveVoted(LeaderEpoch),
    /// This voter's log is empty. As leader it would start a second, unrelated log.
    #[error("its metadata log is empty, but the cluster is not new")]
    Empty,
    /// This voter cannot write its log. See `Input::Writable`.
    #[error("it cannot write its metadata log")]
    Unwritable,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Eligibility {
    pub(crate) completeness: Completeness,
    pub(crate) is_writable: bool,
    /// A leader's high watermark that the log has reached. The log is complete once it is durable up to this offset.
    pub(crate) caught_up_at: Option<Offset>,
    /// The voters listed in the sender's `LogSummary`. Set only while that sender's message is handled.
    pub(crate) sender_voters: Option<Vec<NodeId>>,
    /// The log ends that peers have reported. They are recorded only while this replica's log is not complete.
    ends: BTreeMap<NodeId, EpochEnd>,
    /// The highest epoch in the first message of each of those peers.
    first_epoch: LeaderEpoch,
    /// The latest committed position that a peer has reported.
    committed: EpochEnd,
    /// The peer that has reported `committed`.
    committed_by: NodeId,
}

impl RecoveredLog {
    /// Returns true if something shows that the log was longer once.
    pub(crate) fn has_lost_records(&self, options: &QuorumOptions) -> bool {
        // Only a log with a committed batch has an origin, the checksum of its first batch.
        let had_origin = self.identity.is_some_and(|stored| stored.origin.is_some());
        // An earlier start has seen the missing log, and has taken a new directory id for it.
        let is_refilling = self.identity.is_some_and(|stored| stored.completeness == Completeness::CatchingUp);
        (options.has_lost_log && !is_refilling)
            || self.identity.is_some_and(|stored| stored.completeness == Completeness::Lost)
            || self.committed.iter().any(|committed| committed.end_offset > self.end_offset)
            || (had_origin && self.end_offset == 0)
    }
}

impl Eligibility {
    /// Derives the completeness at startup, from the log and from the state that was stored with it (`identity`).
    pub(crate) fn new(options: &QuorumOptions, log: &RecoveredLog) -> Eligibility {
        let completeness = match log.identity {
            // A broker never votes, so these rules do not restrict it.
            _ if !options.can_become_voter => Completeness::Complete,
            _ if log.has_lost_records(options) => Completeness::CatchingUp,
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
            first_epoch: 0,
            committed: EpochEnd::default(),
            committed_by: 0,
        }
    }

    /// Notes a vote for a candidate with an empty log. If this is the cluster's first election, no record is lost.
    pub(crate) fn voted_for_empty_log(&mut self) {
        if self.completeness == Completeness::New {
            self.completeness = Completeness::Complete;
        }
    }

    /// Stores a peer's log end and epoch for rule 2. The number of peers is limited, which bounds the memory.
    fn record_log_end(&mut self, node_id: NodeId, end: EpochEnd, epoch: LeaderEpoch) {
        let has_space = self.ends.len() < MAX_OBSERVERS || self.ends.contains_key(&node_id);
        if self.completeness != Completeness::Complete && has_space && self.ends.insert(node_id, end).is_none() {
            self.first_epoch = self.first_epoch.max(epoch);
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
        let static_voters = self.voters().ids().filter(|_| !self.membership.is_dynamic());
        let is_candidate = self.role() == RoleName::Candidate;
        let epoch = self.election.epoch.saturating_add((!is_candidate).into());
        self.rejection_reason(self.log.end(), epoch, &static_voters.collect::<Vec<_>>())
    }

    /// Returns true if the rules of this module allow a vote for the candidate.
    pub(crate) fn supports(&self, request: &VoteRequest) -> bool {
        let end = EpochEnd { epoch: request.last_epoch, end_offset: request.end_offset };

        // Rule 5. This replica would not follow the candidate, and can elect itself.
        if self.has_committed_alone() {
            return false;
        }

        // Rule 2 waits for the voters in the candidate's summary. A dynamic quorum names this voter's directory id.
        let is_static = request.voter.is_none_or(|voter| voter.directory_id.is_none());
        let voters = self.eligibility.sender_voters.as_deref().filter(|_| is_static).unwrap_or_default();
        let epoch = request.epoch.saturating_add(request.pre_vote.into());
        // The candidate must also have everything that this replica itself knows to be committed.
        end.end_offset >= self.history.committed.end_offset && self.rejection_reason(end, epoch, voters).is_none()
    }

    /// Returns the reason to reject a candidate, if any, given its log end, the epoch that it would lead, and the voters
    /// that rule 2 waits for.
    fn rejection_reason(&self, candidate: EpochEnd, epoch: LeaderEpoch, voters: &[NodeId]) -> Option<Abstention> {
        let Eligibility { completeness, ref ends, first_epoch, committed, committed_by, .. } = self.eligibility;

        // Rule 1. A shorter log of a later epoch is a repair's, which has given up what no disk has any more.
        if candidate < committed {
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
        if !unreported.is_empty() {
            return Some(Abstention::AwaitingVoters(unreported));
        }
        (voters.len() > 1 && epoch <= first_epoch).then_some(Abstention::MayHaveVoted(epoch))
    }

    /// Records the log end and committed position of a peer. The caller has checked that the logs are related, which
    /// means that both continue the same committed records. `epoch` is the peer's, if its message has one.
    pub(crate) fn record_summary(&mut self, peer: &LogSummary, epoch: Option<LeaderEpoch>) {
        // The cluster has committed records and this log is empty, so rule 3 does not apply.
        if peer.committed.end_offset > 0 && self.log.end_offset() == 0 && self.options.can_become_voter {
            self.learn_of_records();
            self.eligibility.completeness = Completeness::CatchingUp;
        }
        let eligibility = &mut self.eligibility;
        if let Some(epoch) = epoch {
            eligibility.record_log_end(peer.node_id, peer.end, epoch);
        }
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
