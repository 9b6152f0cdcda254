//! Detects peers with an unrelated log. Raft assumes that equal offsets and epochs mean equal records. That does not
//! hold after a node was formatted by mistake, or after a majority has lost records, so replicas compare a `LogSummary`
//! in every message.
//!
//! | A peer's log is unrelated if | Typical cause |
//! |---|---|
//! | its origin, the checksum of its first batch, differs | `format --standalone`; a majority with new disks |
//! | its committed position conflicts with this replica's | the same causes, if the origin is unknown |
//! | a committed epoch starts with a different batch | a majority that was restored from old copies |
//!
//! A message from such a peer changes nothing, not even the epoch. Only committed batches are compared, so a first
//! batch that is truncated later does not split a new cluster.

use std::collections::BTreeMap;

use state_machine::{Machine, Now};
use types::{ErrorCode, LeaderEpoch, Offset};

use crate::eligibility::Completeness;
use crate::io::{Alarm, Input, Output};
use crate::log_view::{EpochEnd, LogView, RecoveredLog};
use crate::message::{LogSummary, Request, Response};
use crate::quorum::Quorum;

/// The maximum number of epoch checksums to keep. The oldest are dropped first.
const MAX_CHECKSUMS: usize = 64;
/// The top-level error for a peer with an unrelated log. Only peers that send a summary get it.
pub(crate) const UNRELATED: ErrorCode = ErrorCode::InconsistentTopicId;

/// The persistent state that describes a replica's log. When it changes, the driver stores it durably before it
/// executes the outputs of that step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogIdentity {
    /// The checksum of the log's first batch, once that is committed.
    pub origin: Option<u64>,
    /// Whether the log contains every record that this replica has acknowledged.
    pub completeness: Completeness,
    /// This controller has begun to replace its earlier identity as a voter, and its addition is not committed yet.
    pub is_rejoining: bool,
}

/// The file with the `LogIdentity`, in the directory of the metadata log.
pub const LOG_IDENTITY_FILE: &str = "vltava-log-identity";

impl LogIdentity {
    /// The file's one line: the version 0, the origin in hexadecimal (0 if unknown), a word for the completeness, and
    /// possibly `rejoining`.
    pub fn to_line(&self) -> String {
        let completeness = match self.completeness {
            Completeness::New => "new",
            Completeness::Lost => "catching-up",
            Completeness::CatchingUp => "refilling",
            Completeness::Complete => "complete",
        };
        let rejoining = if self.is_rejoining { " rejoining" } else { "" };
        format!("0 {:x} {completeness}{rejoining}\n", self.origin.unwrap_or(0))
    }

    /// Parses the file. Returns `None` if it is corrupt.
    pub fn from_line(line: &str) -> Option<LogIdentity> {
        let (origin, state) = line.trim().strip_prefix("0 ")?.split_once(' ')?;
        let before_rejoining = state.strip_suffix(" rejoining");
        let completeness = match before_rejoining.unwrap_or(state) {
            "new" => Completeness::New,
            "catching-up" => Completeness::Lost,
            "refilling" => Completeness::CatchingUp,
            "complete" => Completeness::Complete,
            _ => return None,
        };
        let origin = Some(u64::from_str_radix(origin, 16).ok()?).filter(|&origin| origin != 0);
        Some(LogIdentity { origin, completeness, is_rejoining: before_rejoining.is_some() })
    }
}

/// The origin, end and epoch checksums of the committed part of the log.
#[derive(Clone, Debug, Hash)]
pub(crate) struct History {
    pub(crate) origin: Option<u64>,
    /// The highest known committed position, including commits before the last restart. It never decreases.
    pub(crate) committed: EpochEnd,
    /// The checksum of the first batch of recent committed epochs; `None` if the log no longer has that batch.
    checksums: BTreeMap<LeaderEpoch, Option<u64>>,
    /// The epoch in which the leader was found to have an unrelated log.
    pub(crate) rejected_epoch: Option<LeaderEpoch>,
}

impl History {
    pub(crate) fn new(recovered: &RecoveredLog, log: &LogView) -> History {
        // A stored position counts only if the log still has it, with the same epoch. `position_at` pairs an end offset
        // with the epoch of the record before it.
        let stored = recovered.committed.iter().copied().filter(|end| log.position_at(end.end_offset) == Some(*end));
        let snapshot = log.latest_snapshot().map(|id| EpochEnd { epoch: id.epoch, end_offset: id.end_offset });
        // An empty log has no first batch, so a stored origin does not describe it. A snapshot contains only committed
        // records, so its end counts as committed.
        History {
            origin: recovered.identity.and_then(|identity| identity.origin).filter(|_| log.end_offset() > 0),
            committed: stored.chain(snapshot).max().unwrap_or_default(),
            checksums: BTreeMap::new(),
            rejected_epoch: None,
        }
    }

    /// The checksum of the epoch's first batch; `None` if it was not read, or the log no longer had the batch.
    fn checksum(&self, epoch: LeaderEpoch) -> Option<u64> {
        self.checksums.get(&epoch).copied().flatten()
    }
}

impl Quorum {
    /// The summary to send with each request and response.
    pub fn log_summary(&self) -> LogSummary {
        // The driver, which does this state machine's I/O, adds the slow fsync with `LogSummary::with_slow_fsync`.
        // `write_times.own` is this replica's longest blocking write in the current election.
        LogSummary {
            node_id: self.options.local.id,
            origin: self.history.origin,
            end: self.log.end(),
            committed: self.history.committed,
            epoch_checksum: self.history.checksum(self.history.committed.epoch),
            voters: self.voters().ids().collect(),
            election_write: self.write_times.own,
            slow_fsync: None,
        }
    }

    /// The value for `RecoveredLog::identity` at the next start.
    pub fn log_identity(&self) -> LogIdentity {
        // An origin beside an empty log shows a loss, so it is stored only once a power cut cannot empty the log.
        let origin = self.history.origin.filter(|_| self.log.synced_end_offset() > 0 || !self.must_sync());
        LogIdentity { origin, completeness: self.eligibility.completeness, is_rejoining: self.is_rejoining }
    }

    /// The checksum of the log's first batch, if it is known.
    pub fn origin(&self) -> Option<u64> {
        self.history.origin
    }

    /// A value for `RecoveredLog::committed` at the next start. Storing it needs no fsync.
    pub fn committed_position(&self) -> Option<EpochEnd> {
        // A possible voter (`must_sync`) that finds a stored position beyond its log end concludes that it has lost
        // records. So it stores no position that is not durable yet.
        let durable = if self.must_sync() { self.log.synced_end_offset() } else { Offset::MAX };
        self.log.position_at(self.history.committed.end_offset.min(durable))
    }

    /// Returns true if the leader of the current epoch was found to have an unrelated log.
    pub fn rejects_leader(&self) -> bool {
        self.history.rejected_epoch == Some(self.election.epoch)
    }

    /// Reads the checksums of newly committed epochs. The driver calls this at startup and for each `Commit`. `read`
    /// returns the checksum of the batch at an offset, if that batch starts with a LeaderChange record.
    pub fn read_checksums(&mut self, read: impl Fn(Offset) -> Option<u64>) {
        let history = &mut self.history;
        // A canary is a deliberate bug that only tests turn on.
        let reads_before_commit = types::canary::planted("origin-before-commit");
        let committed = if reads_before_commit { self.log.end_offset() } else { history.committed.end_offset };
        // The origin can be read only once offset 0 is committed, and only while the log still has it.
        if history.origin.is_none() && committed > 0 && self.log.start_offset() == 0 {
            history.origin = read(0);
        }

        let newest_first = self.log.epochs().iter().rev().filter(|start| start.start_offset < committed);
        for start in newest_first.take(MAX_CHECKSUMS) {
            // Earlier calls have read this epoch and the older ones.
            if history.checksums.contains_key(&start.epoch) {
                break;
            }
            history.checksums.insert(start.epoch, read(start.start_offset));
        }

        while history.checksums.len() > MAX_CHECKSUMS {
            history.checksums.pop_first();
        }
    }

    /// Like `step`, which handles one input of the Raft state machine and appends its effects to `out`, but first
    /// compares the logs. `sender` is the summary that came with the request or the response, if it had one.
    pub fn step_from(&mut self, now: Now, sender: Option<&LogSummary>, input: Input, out: &mut Vec<Output>) {
        // A request from another cluster fails in `step` with its own error, so its summary is ignored.
        let is_this_cluster = match &input {
            Input::Request { request, .. } => self.is_this_cluster(request.cluster_id()),
            _ => true,
        };
        self.record_verdict(sender, &input);
        let Some(sender) = sender.filter(|_| is_this_cluster) else { return self.step(now, input, out) };

        // Either side may detect the mismatch: the peer reports it with the error `UNRELATED`.
        if self.is_unrelated(sender) || matches!(input, Input::Response { result: Err(UNRELATED), .. }) {
            let input = self.reject(sender, input, out);
            return self.step(now, input, out);
        }

        // An address counts only if the right node answers there. A bootstrap server, with its negative id, can be any.
        if let Input::Response { from, correlation, .. } = input
            && from >= 0
            && from != sender.node_id
        {
            return self.step(
                now,
                Input::Response { from, correlation, result: Err(ErrorCode::BrokerNotAvailable) },
                out,
            );
        }

        // An empty replica adopts the origin of a sender that is a voter, together with its epoch, so that it never
        // spreads the epoch without the origin.
        let is_first_contact = self.log.end_offset() == 0 && sender.voters.contains(&sender.node_id);
        // A fetch without an error or a divergence shows that the sender's log continues this one.
        let continues_log = matches!(&input, Input::Response { result: Ok(Response::Fetch(fetch)), .. }
            if fetch.error.is_none() && fetch.diverging.is_none());
        if is_first_contact || continues_log {
            self.history.origin = self.history.origin.or(sender.origin);
        }

        // A replica that may have lost records restricts its votes, and needs the sender's log end and committed
        // position for that. The election timers need the duration of the sender's writes. The sender's voter set
        // serves only to judge its own vote or fetch request, so it is kept only while its message is handled.
        self.record_summary(sender, input.sender_epoch());
        self.record_write_time(sender);
        self.eligibility.sender_voters = Some(sender.voters.clone());
        self.step(now, input, out);
        self.eligibility.sender_voters = None;
    }

    /// Returns true if the peer's committed records cannot belong to the same log as this replica's.
    pub fn is_unrelated(&self, peer: &LogSummary) -> bool {
        let differ = |own: Option<u64>, other: Option<u64>| own.zip(other).is_some_and(|(own, other)| own != other);
        let own = self.history.committed;
        let other = peer.committed;
        // Positions are ordered by epoch, then by offset.
        let earlier = own.min(other);
        let later = own.max(other);

        let origins_differ = differ(self.history.origin, peer.origin);
        let first_batches_differ = differ(self.history.checksum(other.epoch), peer.epoch_checksum);
        // In one log, the later of two positions has the higher offset.
        let positions_conflict = earlier != later && earlier.end_offset >= later.end_offset;
        let is_unrelated = origins_differ
            || first_batches_differ
            || positions_conflict
            // This log has another epoch at the peer's committed offset.
            || (other < own && self.log.position_at(other.end_offset).is_some_and(|here| here != other));
        // Only a test's canary turns the check off.
        is_unrelated && !types::canary::planted("other-origin-followed")
    }

    /// Rejects a message from a peer with an unrelated log. Returns the input to handle in its place.
    fn reject(&mut self, sender: &LogSummary, input: Input, out: &mut Vec<Output>) -> Input {
        // An alarm is an abnormal condition that the driver reports to the operator. A sole voter that has committed
        // records on its own can have no other leader, so such a leader belongs to another quorum.
        let alarm = match &input {
            Input::Request { request: Request::BeginQuorumEpoch(begin), .. } if self.has_committed_alone() => {
                Alarm::ForeignLeader { leader_id: begin.leader_id, epoch: begin.epoch }
            }
            _ => Alarm::UnrelatedLog { node_id: sender.node_id, theirs: sender.committed, own: self.history.committed },
        };
        out.push(Output::Alarm(alarm));

        match input {
            // The request is answered here, and a tick takes its place so that the timers still run.
            Input::Request { ticket, .. } => {
                out.push(Output::Respond { ticket, response: Err(UNRELATED) });
                Input::Tick
            }
            // The request counts as failed, like one to an unreachable peer, which starts the retry backoff.
            Input::Response { from, correlation, .. } => {
                if self.election.leader_id == Some(from) {
                    self.history.rejected_epoch = Some(self.election.epoch);
                }
                Input::Response { from, correlation, result: Err(ErrorCode::BrokerNotAvailable) }
            }
            other => other,
        }
    }
}
