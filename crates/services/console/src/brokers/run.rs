//! Runs one plan at a time on a thread of its own, with the credentials of the user who has started it.
//!
//! A *drain* moves all replicas off a broker. The *balancer* is the part of the active controller that moves replicas
//! automatically. It can perform a drain by itself, and keeps a drained broker empty.

use std::sync::Arc;

use futures_util::FutureExt;
use health::finding::some_of;
use health::snapshot::{Liveness, Snapshot};
use parking_lot::Mutex;
use reassignment::plan::Move;
use reassignment::run::{self, Observer, Progress, Throttle};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use vltava_client::{Admin, AdminConfig, AdminError};

use super::plan::Goal;
use crate::findings::{STYLE, capitalized};
use crate::frame::{Context, Error};

/// The partitions that are copied at a time, as on the command line.
const MAX_MOVES: usize = 50;

pub(super) struct Job {
    pub(super) goal: Goal,
    pub(super) snapshot: Snapshot,
    pub(super) moves: Vec<Move>,
    pub(super) rate: Option<u64>,
    /// The user has chosen a placement, which the balancer would ignore.
    pub(super) has_placement: bool,
}

/// Whether a plan is running, or how it has ended.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RunState {
    /// This node has not run a plan yet. No page shows this state.
    #[default]
    Idle,
    Running,
    Done,
    Interrupted,
    Failed,
}

impl RunState {
    /// The text in pages and in the log.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            RunState::Idle => "idle",
            RunState::Running => "running",
            RunState::Done => "done",
            RunState::Interrupted => "interrupted",
            RunState::Failed => "failed",
        }
    }

    /// The CSS class of the state.
    pub(crate) fn tone(self) -> &'static str {
        match self {
            RunState::Done => "ok",
            RunState::Idle | RunState::Running => "info",
            RunState::Interrupted | RunState::Failed => "bad",
        }
    }

    /// Whether the run has ended before its plan was complete.
    pub(crate) fn has_ended_early(self) -> bool {
        matches!(self, RunState::Interrupted | RunState::Failed)
    }
}

/// The latest run of this node. It is shown to users who may list the reassignments.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Status {
    pub(crate) title: String,
    pub(crate) user: Option<String>,
    pub(crate) state: RunState,
    /// Each pair is the finished part and the total.
    pub(crate) moves: (usize, usize),
    /// The copied bytes.
    pub(crate) bytes: (u64, u64),
    /// Moves and bytes in one measure, for the progress bar.
    pub(crate) work: (u64, u64),
    /// The cause of a failure, or the latest warning.
    pub(crate) problem: Option<String>,
    #[serde(skip)]
    id: [u8; 8],
    #[serde(skip)]
    stop: CancellationToken,
}

#[derive(Default)]
pub(crate) struct Runs {
    status: Mutex<Status>,
    /// Is held while a plan runs.
    running: Arc<tokio::sync::Mutex<()>>,
}

impl Runs {
    /// `None` if this node has not run a plan yet.
    pub(crate) fn status(&self) -> Option<Status> {
        Some(self.status.lock().clone()).filter(|status| status.state != RunState::Idle)
    }

    /// Identifies the run in progress.
    pub(super) fn active(&self) -> Option<[u8; 8]> {
        self.status().filter(|status| status.state == RunState::Running).map(|status| status.id)
    }

    /// Returns when no further move starts. The controller continues those that have started.
    pub(super) async fn interrupt(&self) {
        self.status.lock().stop.cancel();
        // The run holds this lock until it has ended.
        drop(self.running.lock().await);
    }

    /// Starts a job, and returns at once. It fails if this node is running another one.
    pub(super) fn start(self: &Arc<Self>, context: &Context, job: Job) -> Result<(), Error> {
        let busy = |_| Error::invalid("This node already runs a plan. Wait for it or cancel it, under Operations.");
        let running = self.running.clone().try_lock_owned().map_err(busy)?;
        let runs = self.clone();
        let client = context.client_config();
        // The token is cancelled when the console stops, and by `interrupt`.
        let stop = context.stopped();
        let title = job.goal.title();
        let user = context.user().map(str::to_owned);
        *self.status.lock() = Status {
            id: runtime::random_bytes(),
            title,
            user,
            state: RunState::Running,
            stop: stop.clone(),
            ..Status::default()
        };
        let work = async move || {
            let result = match Admin::new(AdminConfig::new(client)) {
                Ok(admin) => stop.run_until_cancelled(job.execute(&admin, &runs)).await,
                Err(error) => Some(Err(AdminError::Invalid(error.to_string()).into())),
            };
            let mut status = runs.status.lock();
            status.state = match result {
                None => RunState::Interrupted,
                Some(Ok(())) => RunState::Done,
                Some(Err(run::Error { subject, error })) => {
                    status.problem =
                        Some(capitalized(&format!("{}: {error}", subject.as_deref().unwrap_or("the run failed"))));
                    RunState::Failed
                }
            };
            tracing::info!(user = ?status.user, plan = ?status.title, state = status.state.as_str(), problem = ?status.problem, "a plan of the console has ended");
            // The lock is released only after the final status is stored.
            drop(running);
        };
        crate::records::start_thread("console-plan", Box::new(move || work().boxed_local())).map_err(|error| {
            self.status.lock().state = RunState::Failed;
            Error::unavailable(format!("Cannot start a thread for the plan: {error}"))
        })
    }
}

impl Job {
    /// Performs the cancellation or the moves. A drain is left to the balancer if that would do the same. `snapshot` is
    /// the state of the cluster from which the moves were planned, and `runs` receives the progress and the warnings.
    async fn execute(mut self, admin: &Admin, runs: &Runs) -> Result<(), run::Error> {
        // The throttle limits the replication for the moves to `rate` bytes per second, through the cluster's configs.
        let mut throttle = Throttle::new(&self.snapshot, self.rate);
        if self.goal == Goal::Cancel {
            // The drains end first, or the balancer would start their moves again. If that fails, the other moves are
            // still cancelled, and the error is returned at the end.
            let ended = end_drains(admin, &self.snapshot).await;
            // The warning says that some of the moves are the balancer's.
            if let Some(warning) = reassignment::balancer::warning_for_cancel(admin).await {
                runs.warn(&warning);
            }
            // A cancellation deletes a move's new replicas, which may have the only records of a partition without a
            // leader. `self.moves` omits such moves already, so this call only provides the warning if any exist.
            let spared = run::spare_leaderless(&self.snapshot, &mut run::in_progress(&self.snapshot));
            run::cancel(admin, &mut self.moves).await?;
            match spared {
                // The moves that remain still need their throttle.
                Some(warning) => runs.warn(&warning),
                None => throttle.remove(admin, runs).await?,
            }
            return Ok(ended?);
        }

        // `for_balancer` is the broker that the balancer must keep empty after this run has drained it. An unlisted
        // broker is not registered, and so gets no replicas anyway. A balancer that is not working would perform no
        // drain.
        let mut for_balancer = None;
        if let Goal::Drain(id) = self.goal
            && self.snapshot.brokers.get(&id).is_some_and(|broker| broker.liveness != Liveness::Unlisted)
            && let Some(balancer) =
                Some(reassignment::balancer::status_for_drain(admin).await?).filter(|status| status.is_working())
        {
            // The balancer uses its own placement and rate. If the user has chosen no others, the balancer gets the
            // whole drain, because it continues even if this node stops.
            if !self.has_placement && self.rate == Some(balancer.bytes_per_second) {
                // The replicas must fit on the other brokers within the balancer's disk limit, or its drain would never
                // end.
                if let Some(finding) = reassignment::placement::too_full_for_balancer(&self.snapshot, &[id]) {
                    return Err(AdminError::Invalid(format!(
                        "{}: {}; {}",
                        finding.problem, finding.cause, finding.remedy
                    ))
                    .into());
                }
                return hand_over(admin, runs, id).await;
            }
            if balancer.draining.contains(&id) {
                let text = format!(
                    "the balancer drains broker {id} already, with its own throttle and placement; \
                     first end that drain on the page Brokers"
                );
                return Err(AdminError::Invalid(text).into());
            }
            for_balancer = Some(id);
        }

        // After the moves, a rebalance elects the preferred leaders of all partitions, and other goals only those of
        // the moved ones.
        let elects_all_leaders = self.goal == Goal::Rebalance;
        run::execute(admin, runs, &mut throttle, &self.moves, MAX_MOVES, elects_all_leaders).await?;
        if let Some(id) = for_balancer {
            // Otherwise the balancer would fill the broker again.
            return hand_over(admin, runs, id).await;
        }

        // A drain has succeeded only if no replica is left on the broker, so all topics are read again.
        let Goal::Drain(id) = self.goal else { return Ok(()) };
        // `moved` has the partitions of this run and of the reassignments that were in progress before it. A broker
        // that is behind on the metadata may still show their old replicas, so they do not count.
        let moved = run::targets(&run::in_progress(&self.snapshot), &self.moves);
        // `None` selects all topics, and `STYLE` formats errors and sizes for the console.
        let now = Snapshot::read_layout(admin, None, STYLE).await?;
        let offline = now.select(|partition| partition.replicas.contains(&id) && partition.leader.is_none());
        match &now.select(|partition| partition.replicas.contains(&id) && !moved.contains_key(&partition.key))[..] {
            [] => Ok(()),
            // Only partitions without a leader are left.
            left if left == offline => Err(AdminError::Invalid(reassignment::placement::offline_text(left)).into()),
            added => Err(AdminError::Invalid(format!(
                "broker {id} has received replicas since the preview: {}",
                some_of(added)
            ))
            .into()),
        }
    }
}

/// Ends the balancer's unfinished drains. A broker that is empty stays drained.
async fn end_drains(admin: &Admin, snapshot: &Snapshot) -> Result<(), AdminError> {
    let mut ids = reassignment::balancer::status_for_drain(admin).await?.draining;
    ids.retain(|id| snapshot.partitions.iter().any(|partition| partition.replicas.contains(id)));
    let is_draining = false;
    if ids.is_empty() { Ok(()) } else { reassignment::balancer::set_draining(admin, &ids, is_draining).await }
}

/// Lets the balancer drain a broker. The run is done only when the broker is empty, because the user may then stop it.
async fn hand_over(admin: &Admin, runs: &Runs, id: i32) -> Result<(), run::Error> {
    let show = |done: usize, total: usize| {
        let mut status = runs.status.lock();
        status.moves = (done, total);
        status.work = (done as u64, total as u64);
    };
    let warn = |text: &str| runs.warn(text);
    // False means that the balancer was turned off, or that the drain was cancelled.
    if !reassignment::balancer::drain(admin, &[id], &show, &warn).await? {
        return Err(AdminError::Invalid(reassignment::balancer::DRAIN_ENDED.to_owned()).into());
    }
    // The warnings about what held up the drain are obsolete.
    runs.status.lock().problem = None;
    Ok(())
}

impl Observer for Runs {
    fn progress(&self, progress: Progress) {
        let mut status = self.status.lock();
        // A finished move makes the last warning obsolete.
        if progress.moves.0 > status.moves.0 {
            status.problem = None;
        }
        status.moves = progress.moves;
        status.bytes = progress.bytes;
        status.work = progress.work;
    }

    fn warn(&self, text: &str) {
        self.status.lock().problem = Some(capitalized(text));
    }

    fn unreachable(&self, id: i32) {
        self.warn(&format!("broker {id} does not respond, and the moves to it wait: start it, or cancel them"));
    }
}
