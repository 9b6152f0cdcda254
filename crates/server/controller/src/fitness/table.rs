//! The controllers' side of the fitness reports, in which a node lists the problems that keep it from working, such as
//! a hung disk. Each controller keeps the latest report of each node. The active one acts on them, and resigns if its
//! own disk hangs. The others only store them, so that a successor knows the unfit nodes at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metadata::Command;
use metadata::controller::{FitnessReports, MAX_BROKERS};
use parking_lot::Mutex;
use tokio::sync::Notify;
use types::{ErrorCode, LeaderEpoch, NodeId};
use wire::FitnessData;
use wire::fitness::{Cause, Report, Reports, Stage};

use super::{Fitness, LIFETIME};
use crate::kraft::ActiveController;

/// Unchanged reports are applied again after this time, because a new partition can start on an unfit broker.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// When one broker has passed its test, the others get this long. Otherwise the first would get all leaderships.
const TEST_SKEW: Duration = Duration::from_millis(600);

#[derive(Debug, Default)]
pub(super) struct Table {
    /// Each with the time of its arrival.
    reports: Mutex<BTreeMap<NodeId, (Report, Duration)>>,
    changed: Notify,
    metadata_disk_hangs: AtomicBool,
    /// The last epoch in which this controller has submitted its resignation.
    resigned: Mutex<Option<LeaderEpoch>>,
}

impl Table {
    pub(super) fn set_metadata_disk_hangs(&self, hangs: bool) {
        self.metadata_disk_hangs.store(hangs, Ordering::Relaxed);
    }

    /// Stores a node's report, and wakes `inform_controller` if it differs from the last one.
    fn store(&self, node: NodeId, report: Report, now: Duration) {
        let mut reports = self.reports.lock();
        let is_new = reports.get(&node).is_none_or(|(known, _)| *known != report);
        // The limit bounds the memory that senders with arbitrary node ids can take.
        if reports.len() < MAX_BROKERS || reports.contains_key(&node) {
            reports.insert(node, (report, now));
        }
        if is_new {
            self.changed.notify_one();
        }
    }

    pub(super) fn has_recent_report(&self, node: NodeId, now: Duration) -> bool {
        self.reports.lock().get(&node).is_some_and(|(_, at)| now < *at + LIFETIME)
    }

    /// The recent reports; none while no node has a problem.
    fn recent(&self, now: Duration) -> Reports {
        let mut reports = self.reports.lock();
        reports.retain(|_, (_, at)| now < *at + LIFETIME);
        if reports.values().all(|(report, _)| report.problems.is_empty()) {
            return Reports::new();
        }
        reports.iter().map(|(id, (report, _))| (*id, report.clone())).collect()
    }
}

impl Fitness {
    /// Handles a report that arrived on a controller listener.
    pub fn reported(&self, request: &FitnessData) -> Result<FitnessData, ErrorCode> {
        if !self.is_enabled() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if request.cluster_id != self.cluster_id {
            return Err(ErrorCode::InconsistentClusterId);
        }
        // A request holds one report, under its sender's id. This node's own report does not come over the network.
        let sender = request.reports().pop_first().filter(|(node, _)| *node != self.id);
        sender.map(|(node, report)| self.receive(node, report)).ok_or(ErrorCode::InvalidRequest)
    }

    /// Stores a report, and returns the response. Only the active controller responds with the nodes' problems, and it
    /// resigns here if its own disk hangs.
    pub(super) fn receive(&self, node: NodeId, report: Report) -> FitnessData {
        let now = self.clock.monotonic();
        self.table.store(node, report, now);
        let reports = FitnessReports(Arc::new(self.table.recent(now)));
        let ActiveController::Here(controller_epoch) = self.kraft.active().get() else {
            return FitnessData { error_code: ErrorCode::NotController.code(), ..FitnessData::default() };
        };
        let is_resigning = self.must_resign(&reports.0);
        // Reports keep arriving, and the resignation is submitted once for each epoch.
        if is_resigning && self.table.resigned.lock().replace(controller_epoch) != Some(controller_epoch) {
            self.kraft.resign(controller_epoch);
        }
        // `has_fit_peer` tells the sender whether another active broker is free of its worst problem.
        FitnessData {
            controller_epoch,
            committed_offset: self.kraft.status().report().high_watermark - 1,
            has_fit_peer: reports.has_fit_peer(&self.cluster.image(), node),
            is_resigning,
            ..FitnessData::of(reports.0.iter().filter(|(_, report)| !report.problems.is_empty()))
        }
    }

    /// Does a disk of this controller hang, while enough others work to elect a successor?
    fn must_resign(&self, reports: &Reports) -> bool {
        // `passed` lists the causes for which a node has tested itself with success.
        let works = |id: &&NodeId| reports.get(*id).is_some_and(|report| report.passed.contains(&Cause::HungDisk));
        // `own` is this node's report, and `controllers` are the other controllers. They must be a majority without
        // this node. With fewer than two voters, `max(2)` still requires two.
        self.own
            .load()
            .problems
            .iter()
            .any(|problem| problem.cause == Cause::HungDisk && problem.stage == Stage::Confirmed)
            && self.controllers().keys().filter(works).count() > self.kraft.status().report().voters.max(2) / 2
    }

    /// Passes the reports to this node's controller while it is the active one.
    pub(super) async fn inform_controller(&self) {
        // These two are the active controller and the reports as of the last round of the loop.
        let mut known_controller = ActiveController::Unknown;
        let mut known_reports = Reports::new();
        let mut tests_due = None;

        loop {
            tokio::select! {
                biased;
                () = self.table.changed.notified() => {}
                _ = self.kraft.active().wait_for(|now| *now != known_controller) => {}
                () = tasks::sleep(REPEAT_INTERVAL), if !known_reports.is_empty() => {}
            }

            // A broker's problem makes the others test themselves for its cause, such as a hung disk. Wait up to
            // `TEST_SKEW` for their results, so that the controller sees all brokers that can take over the work.
            while are_tests_incomplete(&self.table.recent(self.clock.monotonic())) {
                let due = *tests_due.get_or_insert_with(|| tasks::now() + TEST_SKEW);
                if tasks::now() >= due || tasks::timeout_at(due, self.table.changed.notified()).await.is_none() {
                    break;
                }
            }

            let active = self.kraft.active().get();
            let mut reports = self.table.recent(self.clock.monotonic());
            // The deadline stays while the tests are incomplete, so that the same tests are not awaited again.
            tests_due = tests_due.filter(|_| are_tests_incomplete(&reports));
            if self.table.metadata_disk_hangs.load(Ordering::Relaxed) {
                // For a confirmed problem, the controller moves work off the node. The write of that decision would
                // block the metadata thread, and the controller could not resign. A mere suspicion moves nothing.
                let problems = reports.values_mut().flat_map(|report| &mut report.problems);
                for problem in problems.filter(|problem| problem.stage == Stage::Confirmed) {
                    problem.stage = Stage::Suspected;
                }
            }

            // An empty table is submitted only to withdraw earlier reports.
            if matches!(active, ActiveController::Here(_)) && !(reports.is_empty() && known_reports.is_empty()) {
                let command = Command::SetFitness(FitnessReports(Arc::new(reports.clone())));
                // `None` means that the command is not charged to the memory budget of client requests.
                if self.kraft.ask_controller(command, None).await.is_err() {
                    // The old reports stay known, so that an empty table is also submitted again.
                    known_reports.append(&mut reports);
                    known_controller = active;
                    continue;
                }
            }

            known_controller = active;
            known_reports = reports;
        }
    }
}

/// Is there a confirmed cause for which one broker has passed its test, and another has no result?
fn are_tests_incomplete(reports: &Reports) -> bool {
    // A node without a broker has the epoch -1.
    let brokers = || reports.values().filter(|report| report.broker_epoch >= 0);
    Cause::ALL.into_iter().any(|cause| {
        brokers()
            .flat_map(|broker| &broker.problems)
            .any(|problem| problem.cause == cause && problem.stage == Stage::Confirmed)
            && brokers().any(|broker| broker.passed.contains(&cause))
            && brokers().any(|broker| !broker.passed.contains(&cause) && !broker.has(cause))
    })
}
