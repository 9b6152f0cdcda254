//! Elects the replica with the best log when no live ISR member is left (unclean recovery in KIP-966).
//!
//! The metadata alone cannot tell what a power failure or an operator has left on the disks. So the partition stays
//! without a leader, which freezes its logs, and each replica reports its last epoch and end offset with its broker's
//! heartbeats. The highest epoch wins, then the longest log. The reports decide how long the election waits:
//!
//! | An eligible replica reports | The election waits for |
//! |---|---|
//! | [`Completeness::Complete`] | no other replica |
//! | [`Completeness::Intact`] | the replicas on unfenced brokers, and in some cases a second log |
//! | neither | every replica that could hold more |
//!
//! A single intact log waits for a second one if its machine has restarted. With three or more replicas, it also waits
//! if `min.insync.replicas` is above 1.
//!
//! Without a complete or intact replica, an operator must decide in three cases. Every replica that was given all
//! committed records (`image/holders.rs`) has a new disk or is unregistered. Or `min.insync.replicas` replicas have new
//! disks, among them the last leader. Or two logs diverge, and either may be the committed one.
//!
//! These waits use the `min.insync.replicas` that applied when the partition lost its leader, not the present one.
//!
//! A winner that is not eligible is elected cleanly if its log continues that of an eligible replica, and neither can
//! have lost records. After a power failure, the best log may lack what all replicas had only in their page caches, so
//! that election is unclean.
//!
//! A log that lacks segments is elected without an operator only if it lacks just its first ones, and has every record
//! that any other replica has.
//!
//! A broker that sends reports lists a feature in its registration. If a replica is on a broker without that feature,
//! Kafka's rules apply to the partition.
//!
//! An *eligible* replica is in the ISR or among the eligible leader replicas (ELR). A *holder* was given every
//! committed record, but may have lost some since. The metadata assigns a replica whose log is lost to
//! `Uuid::DIRECTORY_LOST`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use state_machine::SharedMap;
use types::{LeaderEpoch, NO_EPOCH, NO_NODE, NodeId, Offset, Str, Uuid};

use super::draft::Draft;
use super::elections::{Candidates, Elected, Election, elect_where_leaderless};
use super::rebuilt::awaits_first_leader;
use super::soft::Soft;
use crate::image::{BrokerRegistration, ClusterImage, FeatureRange, PartitionRegistration};

/// The feature with which a broker registers that it reports its logs. It is never finalized, and Kafka's controller
/// accepts any feature whose range includes 0.
const FEATURE: &str = "vltava.log.reports";

/// What a replica knows about the records that it held when it was last in the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Completeness {
    /// The log is corrupt or its disk has failed. Its end offset is 0 if it is unknown.
    Unreadable,
    /// It may have lost some.
    Doubtful,
    /// Its process was killed, and the files pass their checks.
    Intact,
    /// Its process has run ever since, or was shut down cleanly.
    Complete,
    /// It is being fetched again, and the corrupt log that it replaces may hold more.
    Partial,
    /// As `Intact`, but its broker has just started. It counts as `Doubtful` until all replicas have reported logs that
    /// pass their checks.
    JustStarted,
}

impl Completeness {
    /// Is there no sign that the log has lost records?
    fn passes_checks(self) -> bool {
        matches!(self, Completeness::Intact | Completeness::Complete | Completeness::JustStarted)
    }

    /// Can an election rely on the log without the other replicas?
    fn is_trusted(self) -> bool {
        matches!(self, Completeness::Intact | Completeness::Complete)
    }
}

/// Which segments an incomplete log lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// Only those before its start offset.
    Start,
    /// Some between two others.
    Middle,
}

/// The log of one replica of a partition without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReportedLog {
    /// The partition's leader epoch. The log does not change in it.
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch of the last batch, or -1.
    pub last_epoch: LeaderEpoch,
    /// The offset at which that epoch starts. It may be -1 if it is below the high watermark.
    pub last_epoch_start: Offset,
    /// The high watermark that the replica knows.
    pub high_watermark: Offset,
    /// The log start offset.
    pub start_offset: Offset,
    /// The log end offset.
    pub end_offset: Offset,
    /// Whether it has lost records.
    pub completeness: Completeness,
}

/// A broker's replicas that have no leader. Each report replaces the one before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogReport {
    /// The logs, by topic id and partition.
    pub logs: BTreeMap<(Uuid, i32), ReportedLog>,
    /// The logs that start where DeleteRecords moved their start, with the highest leader epoch that it deleted.
    pub deletions: BTreeMap<(Uuid, i32), LeaderEpoch>,
    /// The unreadable logs that lack segments, and that the broker serves as they are if they are elected.
    pub incomplete: BTreeMap<(Uuid, i32), Missing>,
    /// Fenced brokers, with their epochs, whose committed records this broker has fsynced.
    pub covered: Vec<(NodeId, i64)>,
    /// The machine has restarted since the intact logs were written, so they may be a restored block snapshot.
    pub has_rebooted: bool,
}

impl LogReport {
    /// The entry for the registration of a broker that sends reports.
    pub fn feature() -> FeatureRange {
        FeatureRange { name: Str::from_static(FEATURE), minimum: 0, maximum: 1 }
    }
}

/// The latest report of each broker, with the broker's epoch.
pub(super) type Reports = SharedMap<NodeId, (i64, Arc<LogReport>)>;

/// Do elections among these replicas compare their logs?
/// They do if there are several, and every registered broker among them sends reports.
pub(super) fn are_compared(image: &ClusterImage, replicas: &[NodeId]) -> bool {
    let sends_reports = |id: &NodeId| {
        image.broker(*id).is_none_or(|broker| broker.features.iter().any(|feature| feature.name == FEATURE))
    };
    // A canary is a deliberate bug that only tests turn on.
    replicas.len() > 1 && replicas.iter().all(sends_reports) && !types::canary::planted("elects-without-comparing")
}

/// Stores the report of a heartbeat, and holds the elections that it completes.
/// `epoch` is the broker epoch, and `soft` is the controller's in-memory state.
pub(super) fn receive(draft: &mut Draft<'_>, soft: &mut Soft, broker: NodeId, epoch: i64, mut report: LogReport) {
    // The report of an earlier process is ignored. The heartbeat itself gets the error.
    if draft.broker_with_epoch(broker, epoch).is_err() {
        return;
    }

    // Only the broker's own replicas without a leader matter for an election.
    report.logs.retain(|(topic_id, number), _| {
        let partition = draft.image().topic_by_id(*topic_id).and_then(|topic| topic.partitions.get(number));
        partition.is_some_and(|partition| !partition.has_leader() && partition.replicas.contains(&broker))
    });
    report.deletions.retain(|key, _| report.logs.contains_key(key));
    report.incomplete.retain(|key, _| report.logs.contains_key(key));

    let concerned: Vec<_> = report.logs.keys().copied().collect();
    soft.reports.insert(broker, (epoch, Arc::new(report)));
    // The draft has its own copy of the reports, which the elections below read.
    draft.reports = soft.reports.clone();
    elect_where_leaderless(draft, &concerned);
}

/// A replica whose current log is known.
struct Known<'c> {
    id: NodeId,
    log: ReportedLog,
    /// See `LogReport::covered`.
    covered: &'c [(NodeId, i64)],
    has_rebooted: bool,
    is_eligible: bool,
    /// See [`LogReport::deletions`].
    deleted_epoch: Option<LeaderEpoch>,
    is_last_leader: bool,
    /// The broker no longer has the directory of this replica. Its disk may only be unmounted.
    lacks_directory: bool,
}

impl Known<'_> {
    /// The key by which logs are compared: the last epoch first, then the end offset.
    fn position(&self) -> (LeaderEpoch, Offset) {
        (self.log.last_epoch, self.log.end_offset)
    }

    /// Is this log's later epoch an abandoned branch? A leader can commit records of an earlier epoch without writing
    /// in its own, so the last epoch alone does not show which log is newer.
    fn is_superseded_by(&self, other: &Known<'_>) -> bool {
        let own = &self.log;
        let theirs = &other.log;

        // Checkpointed high watermarks lag, and the last leader may have committed all of its log.
        let committed = if other.is_last_leader { theirs.end_offset } else { theirs.high_watermark };
        // This log's last epoch starts at an offset that it has not seen committed, and at which `other` has committed
        // records.
        let lacks_committed = (own.high_watermark..committed).contains(&own.last_epoch_start);
        // A trusted eligible replica has all committed records, so it wins unless this log's high watermark is beyond
        // its end.
        let is_overruled =
            other.has_committed_records() && !self.is_eligible && own.high_watermark <= theirs.end_offset;
        own.last_epoch > theirs.last_epoch && theirs.last_epoch != NO_EPOCH && (lacks_committed || is_overruled)
    }

    /// Does `other` have records of an earlier epoch where this log has a later one that may be uncommitted?
    fn is_disputed_by(&self, other: &Known<'_>) -> bool {
        let own = &self.log;
        let theirs = &other.log;

        // Only a leader between that epoch and the current one can have committed the other records.
        let is_later_epoch = own.last_epoch > theirs.last_epoch && theirs.last_epoch != NO_EPOCH;
        let had_leader_since = own.last_epoch < own.leader_epoch - 1;
        let overlaps_uncommitted = (own.high_watermark..theirs.end_offset).contains(&own.last_epoch_start);
        is_later_epoch && had_leader_since && overlaps_uncommitted
    }

    /// Does this log add nothing to `other` but records that were deleted? As the leader it would serve them again.
    fn has_missed_deletion_of(&self, other: &Known<'_>) -> bool {
        let own = &self.log;
        let theirs = &other.log;

        let is_prefix = own.last_epoch == theirs.last_epoch && own.end_offset <= theirs.end_offset;
        // `epoch` is the highest leader epoch that DeleteRecords has removed from `other`.
        let is_deleted = |epoch: LeaderEpoch| own.last_epoch <= epoch && own.end_offset <= theirs.start_offset;
        !self.is_eligible
            && own.start_offset < theirs.start_offset
            && other.deleted_epoch.is_some_and(|epoch| is_prefix || is_deleted(epoch))
    }

    /// Does this log have every record of `other`? It must have no hole.
    /// The offsets cannot show one, so the caller must rule it out.
    fn includes(&self, other: &Known<'_>) -> bool {
        let own = &self.log;
        let theirs = &other.log;

        let is_empty = theirs.start_offset >= theirs.end_offset;
        (is_empty || own.start_offset <= theirs.start_offset)
            && own.end_offset >= theirs.end_offset
            && (is_empty || own.last_epoch >= theirs.last_epoch)
            && !self.is_disputed_by(other)
            && !self.is_superseded_by(other)
    }

    /// Is this log that of `other` with further records? Logs with the same last epoch agree up to the shorter end.
    fn continues(&self, other: &Known<'_>) -> bool {
        // This log would bring back records that DeleteRecords has removed from `other`.
        let has_missed_deletion = other.deleted_epoch.is_some() && self.log.start_offset < other.log.start_offset;
        self.log.last_epoch == other.log.last_epoch
            && self.log.end_offset >= other.log.end_offset
            && !has_missed_deletion
    }

    /// Is this an eligible replica whose log an election can rely on?
    fn has_committed_records(&self) -> bool {
        self.is_eligible && self.log.completeness.is_trusted()
    }
}

/// Is this log in the directory that the metadata names, and is its end known?
/// If so, it is the log that the replica had before the outage, and not an empty one on a new disk.
fn is_original(log: &ReportedLog, broker: &BrokerRegistration, partition: &PartitionRegistration) -> bool {
    let has_records = log.end_offset > 0;
    match partition.directory_of(broker.id) {
        // A lost log no longer names its directory, so only its emptiness shows that the disk was replaced.
        Some(Uuid::DIRECTORY_LOST) => has_records,
        Some(directory) if !broker.has_online_directory(directory) => false,
        _ => has_records || log.completeness != Completeness::Unreadable,
    }
}

/// The log that this broker's registered process has reported in the partition's current leader epoch, and its report.
/// `key` is the topic id and the partition number.
fn current_report<'r>(
    candidates: &Candidates<'_>,
    reports: &'r Reports,
    broker: &BrokerRegistration,
    key: (Uuid, i32),
) -> Option<(ReportedLog, &'r LogReport)> {
    let partition = candidates.partition;
    let (broker_epoch, report) = reports.get(&broker.id)?;
    // A broker that departs in this change, and so is in `never`, may be registering a new process. Its stored report
    // would then be outdated.
    let departs = candidates.never.contains(&Some(broker.id));
    if *broker_epoch != broker.epoch || partition.has_leader() || departs {
        return None;
    }

    let log = *report.logs.get(&key)?;
    (log.leader_epoch == partition.leader_epoch).then_some((log, &**report))
}

/// The replicas of one partition. An unregistered broker is not expected to return, so it is not among them.
pub(super) struct Comparison<'c> {
    /// The partition, its replica sets and the brokers' registrations. `can` tells whether a replica's broker is active
    /// and has its directory online.
    candidates: &'c Candidates<'c>,
    known: Vec<Known<'c>>,
    /// The unreadable logs that can be elected without the segments that they lack.
    incomplete: Vec<(Known<'c>, Missing)>,
    /// Brokers that have not reported, or cannot read their logs.
    unknown: Vec<&'c BrokerRegistration>,
    /// An unfenced broker has not reported yet.
    is_report_due: bool,
    /// The highest high watermark of the logs that cannot be read.
    unreadable_committed: Offset,
    /// The replicas that have reported the log which the metadata knows, and not one on a new disk.
    original: Vec<NodeId>,
    /// The `min.insync.replicas` of the last leader.
    min_in_sync: usize,
}

impl<'c> Comparison<'c> {
    /// Classifies the replicas as `known`, `incomplete` or `unknown` by their current reports. An incomplete one can be
    /// unknown too. `key` is the topic id and the partition number. `election` matters only for a `Partial` log.
    pub fn new(
        candidates: &'c Candidates<'c>,
        reports: &'c Reports,
        key: (Uuid, i32),
        min_in_sync: usize,
        election: Election,
    ) -> Comparison<'c> {
        let mut comparison = Comparison {
            candidates,
            known: Vec::new(),
            incomplete: Vec::new(),
            unknown: Vec::new(),
            is_report_due: false,
            unreadable_committed: 0,
            original: Vec::new(),
            min_in_sync,
        };

        let partition = candidates.partition;
        let is_unclean = matches!(election, Election::Unclean | Election::Forced);
        // The brokers whose logs cannot be read, each with the log's last epoch and end offset.
        let mut unreadable = Vec::new();
        for broker in candidates.replicas.iter().filter_map(|id| candidates.image.broker(*id)) {
            let reported = current_report(candidates, reports, broker, key);
            if reported.is_some_and(|(log, _)| is_original(&log, broker, partition)) {
                comparison.original.push(broker.id);
            }

            // While a partition has no leader, the metadata keeps its last leader as the only entry of
            // `last_known_elr`. Without the ELR feature, it stays as the only member of the ISR.
            let is_last_leader = partition.last_known_elr == [broker.id] || partition.isr == [broker.id];
            match reported {
                // The corrupt log that this one replaces may hold more records, so only an unclean election relies on
                // the reported end.
                Some((log, _)) if log.completeness == Completeness::Partial && !is_unclean => {
                    comparison.unknown.push(broker)
                }
                Some((log, report)) if log.completeness != Completeness::Unreadable => {
                    let is_eligible = comparison.is_eligible(broker.id);
                    // An empty log whose assigned directory the broker does not have is on a replaced or unmounted
                    // disk.
                    let is_absent = |id| id != Uuid::DIRECTORY_LOST && !broker.has_online_directory(id);
                    let lacks_directory =
                        log.end_offset == 0 && partition.directory_of(broker.id).is_some_and(is_absent);
                    comparison.known.push(Known {
                        deleted_epoch: report.deletions.get(&key).copied(),
                        id: broker.id,
                        log,
                        covered: &report.covered,
                        has_rebooted: report.has_rebooted,
                        is_eligible,
                        is_last_leader,
                        lacks_directory,
                    });
                }
                // The log cannot be read, but its end is known.
                Some((log, report)) if log.end_offset > 0 => {
                    let is_lost = partition.directory_of(broker.id) == Some(Uuid::DIRECTORY_LOST);
                    // If the metadata has marked this log as lost, and the report says that it only lacks segments, the
                    // broker can serve it without them. Only its offsets and epochs are compared, so it gets the
                    // neutral values for the other fields.
                    if is_lost && let Some(missing) = report.incomplete.get(&key) {
                        let replica = Known {
                            id: broker.id,
                            log,
                            covered: &[],
                            has_rebooted: false,
                            is_eligible: false,
                            deleted_epoch: None,
                            is_last_leader,
                            lacks_directory: false,
                        };
                        comparison.incomplete.push((replica, *missing));
                    }
                    comparison.unreadable_committed = comparison.unreadable_committed.max(log.high_watermark);
                    unreadable.push((broker, (log.last_epoch, log.end_offset)));
                }
                // There is no current report, or the log's end is unknown.
                reported => {
                    if reported.is_none() && broker.is_active() {
                        comparison.is_report_due = true;
                    }
                    comparison.unknown.push(broker);
                }
            }
        }

        // A log of a broker that has just started counts as intact once all replicas have reported logs that pass their
        // checks, because there is no other replica left to wait for.
        let has_all_logs = comparison.unknown.is_empty() && unreadable.is_empty();
        if has_all_logs && comparison.known.iter().all(|replica| replica.log.completeness.passes_checks()) {
            for replica in &mut comparison.known {
                if replica.log.completeness == Completeness::JustStarted {
                    replica.log.completeness = Completeness::Intact;
                }
            }
        }

        // An unreadable log counts as unknown, and so can make the election wait, only if it ends after all the known
        // ones and may therefore have records that they lack.
        let furthest_known = comparison.known.iter().map(Known::position).max();
        for (broker, position) in unreadable {
            if furthest_known.is_none_or(|furthest| position > furthest) {
                comparison.unknown.push(broker);
            }
        }
        comparison
    }

    fn is_eligible(&self, id: NodeId) -> bool {
        self.candidates.partition.isr.contains(&id) || self.candidates.eligible.contains(&id)
    }

    /// Chooses the leader, or none if the election must wait.
    /// The election is unclean unless the winner is eligible or has all records of an eligible replica.
    pub fn elect(&self, election: Election) -> Elected {
        match self.winner(election) {
            Some(winner) => {
                Elected { leader: winner.id, unclean: !winner.is_eligible && !self.continues_eligible_log(winner) }
            }
            None => Elected { leader: NO_NODE, unclean: false },
        }
    }

    /// Tries the choices in the order of their safety.
    fn winner(&self, election: Election) -> Option<&Known<'c>> {
        let can_lead = |replica: &Known<'_>| self.candidates.can(replica.id);
        // A complete eligible replica has every committed record, so it waits for no other.
        let is_complete =
            |replica: &Known<'_>| replica.is_eligible && replica.log.completeness == Completeness::Complete;
        if let Some(complete) = self.best(&|replica| can_lead(replica) && is_complete(replica)) {
            return Some(complete);
        }

        // The best of all known logs. If its broker cannot lead now, a worse log does not win in its place.
        if let Some(best) = self.best(&|_| true)
            && can_lead(best)
            && !self.must_wait()
            && !self.needs_operator(best)
        {
            return Some(best);
        }

        if let Some(incomplete) = self.incomplete_with_all_records() {
            return Some(incomplete);
        }

        // The remaining choices may lose records, so the clean elections `Preferred` and `Online` wait. `Forced` is an
        // operator's request and waits for nothing. `Unclean` comes from the topic's config, and waits for the reports
        // of the active brokers.
        match election {
            Election::Forced => self.best_incomplete().or_else(|| self.best(&can_lead)),
            Election::Unclean if !self.is_report_due => self.best(&can_lead),
            Election::Unclean | Election::Preferred | Election::Online => None,
        }
    }

    /// Does this replica have all committed records, because it has all records of an intact eligible replica?
    /// If so, its election is clean although it is not eligible itself.
    fn continues_eligible_log(&self, winner: &Known<'_>) -> bool {
        // An eligible log that ends below any high watermark is an old snapshot, although it passes its checks.
        let committed =
            self.known.iter().map(|replica| replica.log.high_watermark).fold(self.unreadable_committed, Ord::max);
        let is_whole = |replica: &&Known<'_>| {
            replica.is_eligible && replica.log.completeness.passes_checks() && replica.log.end_offset >= committed
        };
        winner.log.completeness.passes_checks()
            && !self.must_wait()
            && self.known.iter().filter(is_whole).any(|replica| winner.continues(replica))
    }

    /// Does this replica lack segments?
    pub fn is_incomplete(&self, id: NodeId) -> bool {
        self.incomplete.iter().any(|(replica, _)| replica.id == id)
    }

    /// The known logs and the incomplete ones.
    fn all(&self) -> impl Iterator<Item = &Known<'c>> {
        self.known.iter().chain(self.incomplete.iter().map(|(replica, _)| replica))
    }

    /// A log without its first segments that has all records that any replica has left.
    fn incomplete_with_all_records(&self) -> Option<&Known<'c>> {
        let registered = self.candidates.replicas.iter().filter(|id| self.candidates.image.broker(**id).is_some());
        // That is certain only if every registered replica's log is known, and no absent disk may have more.
        if self.all().count() < registered.count()
            || self.known.iter().any(|replica| replica.lacks_directory)
            || self.lacks_all_holders()
        {
            return None;
        }

        let lacking_start = self.incomplete.iter().filter(|(_, missing)| *missing == Missing::Start);
        lacking_start.map(|(replica, _)| replica).find(|replica| {
            // A whole log that reaches as far is preferred. If it starts later, that is due to retention or a deletion.
            let is_needed = self.known.iter().all(|whole| whole.position() < replica.position());
            // `can` would reject every incomplete replica, because its directory is lost. So an active broker is
            // enough.
            is_needed && self.candidates.image.is_active(replica.id) && self.all().all(|other| replica.includes(other))
        })
    }

    /// The incomplete log for an operator's election, if it ends after the whole ones that can lead.
    fn best_incomplete(&self) -> Option<&Known<'c>> {
        let whole = self.best(&|replica| self.candidates.can(replica.id)).filter(|replica| replica.log.end_offset > 0);
        // A hole would hide records that the whole log has.
        let is_better = |replica: &Known<'_>, missing: Missing| {
            whole.is_none_or(|whole| missing == Missing::Start && replica.position() > whole.position())
        };
        let candidates =
            self.incomplete.iter().rev().filter(|(replica, missing)| {
                self.candidates.image.is_active(replica.id) && is_better(replica, *missing)
            });
        // The ranking: not on an abandoned branch, then the furthest end, then no hole, then the earliest start. The
        // order is reversed above, so that the first replica wins among equal ones.
        let best = candidates.max_by_key(|(replica, missing)| {
            let is_superseded = self.all().any(|other| replica.is_superseded_by(other));
            (!is_superseded, replica.position(), *missing == Missing::Start, Reverse(replica.log.start_offset))
        });
        best.map(|(replica, _)| replica)
    }

    /// Could a replica whose log is unknown hold committed records that the known ones lack?
    fn must_wait(&self) -> bool {
        if self.is_report_due {
            return true;
        }

        // No report is due here, so an active broker is unknown only because its log is unreadable or partial.
        let has_unreadable = self.unknown.iter().any(|broker| broker.is_active());
        // One log waits for a second if it could not accept writes alone, or if its disk may have been restored.
        let needs_partner = self.min_in_sync > 1 && self.candidates.replicas.len() > 2;
        let is_alone = matches!(&self.known[..], [only] if needs_partner || only.has_rebooted);
        let knows_committed_records = self.known.iter().any(Known::has_committed_records)
            && (!has_unreadable || self.is_confirmed())
            && !is_alone;
        // Without a log that certainly has the committed records, each unknown replica is awaited unless the known ones
        // have fsynced all that it had committed.
        !knows_committed_records && !self.unknown.iter().all(|broker| self.is_covered(broker))
    }

    /// Have the known replicas fsynced the committed records of this broker? See [`LogReport::covered`].
    fn is_covered(&self, broker: &BrokerRegistration) -> bool {
        // A broker that registers in this change has just lost its eligibility, and is about to report.
        let is_absent = broker.fenced && !self.candidates.never.contains(&Some(broker.id));
        if !is_absent || self.is_eligible(broker.id) {
            return false;
        }

        let covers = |replica: &Known<'_>| replica.covered.contains(&(broker.id, broker.epoch));
        // A replica that was itself down when another covered the broker knows nothing newer, unless it has led.
        let was_down = |replica: &Known<'_>| {
            let has_outlived =
                |other: &Known<'_>| covers(other) && other.covered.iter().any(|(id, _)| *id == replica.id);
            !replica.is_eligible && !replica.is_last_leader && self.known.iter().any(has_outlived)
        };
        // The others must agree, because one that was down has not seen whether the broker returned meanwhile.
        self.known.iter().all(|replica| covers(replica) || was_down(replica))
    }

    /// Can an eligible log be trusted although another log is unreadable?
    ///
    /// A snapshot of a disk can pass for intact. So against an unreadable log, an eligible one must reach that log's
    /// high watermark, and a second one must be intact and no longer.
    fn is_confirmed(&self) -> bool {
        let is_doubtful = |replica: &Known<'_>| {
            matches!(replica.log.completeness, Completeness::Doubtful | Completeness::JustStarted)
        };
        let trusted = || self.known.iter().filter(|replica| !is_doubtful(replica));
        let is_confirmed = |replica: &Known<'_>| {
            replica.has_committed_records()
                && replica.log.end_offset >= self.unreadable_committed
                && trusted().any(|other| other.id != replica.id && other.position() <= replica.position())
        };
        self.known.iter().any(is_confirmed)
    }

    /// Could electing `best` lose committed records although all replicas have reported?
    fn needs_operator(&self, best: &Known<'_>) -> bool {
        let replaced = || self.known.iter().filter(|replica| replica.lacks_directory);
        // The leader has committed without the replicas that a reassignment adds.
        let partition = self.candidates.partition;
        let copies = self.min_in_sync.min(partition.replicas.len().saturating_sub(partition.adding_replicas.len()));
        // After a power failure, the last leader's old disk may have flushed what the other holders have lost.
        let lacks_newest_copies = replaced().count() >= copies && replaced().any(|replica| replica.is_last_leader);
        let lacks_all_copies = self.lacks_all_holders() || lacks_newest_copies;

        // A dispute about the last epoch of `best` ends if the last leader has that epoch too, or a replica has seen a
        // record of it committed.
        let confirms = |replica: &Known<'_>| {
            replica.log.last_epoch == best.log.last_epoch
                && (replica.is_last_leader || replica.log.high_watermark > best.log.last_epoch_start)
        };
        let is_disputed =
            self.known.iter().any(|replica| best.is_disputed_by(replica)) && !self.known.iter().any(confirms);

        // An eligible replica with a trusted log removes both doubts.
        (lacks_all_copies || is_disputed) && !self.known.iter().any(Known::has_committed_records)
    }

    /// Are the logs of all replicas absent that were given every committed record? The present `min.insync.replicas`
    /// cannot tell, because the records may have been committed under another value or with other replicas.
    fn lacks_all_holders(&self) -> bool {
        let partition = self.candidates.partition;
        // After a restore from a backup, no replica has any records until the partition has had its first leader.
        let are_known = partition.holders().next().is_some() && !awaits_first_leader(partition);
        are_known
            && !partition.holders().any(|id| self.original.contains(&id))
            && !types::canary::planted("election-forgets-holders")
    }

    /// The best known log among those that `is_wanted` accepts. Among equal logs, the first replica of the assignment
    /// wins.
    fn best(&self, is_wanted: &dyn Fn(&Known<'_>) -> bool) -> Option<&Known<'c>> {
        // A log that restarted at its leader's log start offset has no epoch. A log that ends before it is older.
        let without_epoch = self.known.iter().filter(|replica| replica.log.last_epoch == NO_EPOCH);
        let min_end = without_epoch.map(|replica| replica.log.end_offset).max().unwrap_or(0);

        // Of equal entries `max_by_key` returns the last, so the replicas are visited in reverse.
        self.known.iter().rev().filter(|replica| is_wanted(replica)).max_by_key(|replica| {
            let is_superseded = self.known.iter().any(|other| replica.is_superseded_by(other));
            let is_outdated =
                self.known.iter().any(|other| replica.has_missed_deletion_of(other) && self.candidates.can(other.id));
            let tie_breaker =
                (self.candidates.can(replica.id), replica.has_committed_records(), Reverse(replica.log.start_offset));
            // The ranking, most important first: not older than a restarted log, not on an abandoned branch, no records
            // that were deleted elsewhere, and then the last epoch and the end offset.
            (replica.log.end_offset >= min_end, !is_superseded, !is_outdated, replica.position(), tie_breaker)
        })
    }

    /// Does this replica certainly have all committed records? An intact one may be a snapshot of an older state.
    pub fn is_complete(&self, id: NodeId) -> bool {
        self.known.iter().any(|replica| {
            replica.id == id && replica.is_eligible && replica.log.completeness == Completeness::Complete
        })
    }

    /// The replicas that cannot stay eligible beside this leader, because what they lack may have been committed.
    /// A complete log has lost nothing, so it is not among them even if it is shorter.
    pub fn behind(&self, leader: NodeId) -> Vec<NodeId> {
        let Some(leader) = self.known.iter().find(|replica| replica.id == leader) else { return Vec::new() };
        let uncertain = self.known.iter().filter(|replica| replica.log.completeness != Completeness::Complete);
        uncertain.filter(|replica| replica.position() < leader.position()).map(|replica| replica.id).collect()
    }
}
