//! Runs one plan at a time on a thread of its own, with the credentials of the user who has started it.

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

/// The latest run of this node. It is shown to users who may list the reassignments.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Status {
    pub(crate) title: String,
    pub(crate) user: Option<String>,
    /// `running`, `done`, `interrupted` or `failed`.
    pub(crate) state: &'static str,
    /// Each pair is the finished part and the total.
    pub(crate) moves: (usize, usize),
    pub(crate) bytes: (u64, u64),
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
    pub(crate) fn status(&self) -> Option<Status> {
        Some(self.status.lock().clone()).filter(|status| !status.state.is_empty())
    }

    /// Identifies the run in progress.
    pub(super) fn active(&self) -> Option<[u8; 8]> {
        self.status().filter(|status| status.state == "running").map(|status| status.id)
    }

    /// Returns when no further move starts. The controller continues those that have started.
    pub(super) async fn interrupt(&self) {
        self.status.lock().stop.cancel();
        drop(self.running.lock().await);
    }

    pub(super) fn start(self: &Arc<Self>, context: &Context, job: Job) -> Result<(), Error> {
        let busy = |_| Error::invalid("This node already runs a plan. Wait for it or cancel it, under Operations.");
        let running = self.running.clone().try_lock_owned().map_err(busy)?;
        let runs = self.clone();
        let client = context.client_config();
        let stop = context.stopped();
        let title = job.goal.title();
        let user = context.user().map(str::to_owned);
        *self.status.lock() = Status {
            id: runtime::random_bytes(),
            title,
            user,
            state: "running",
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
                None => "interrupted",
                Some(Ok(())) => "done",
                Some(Err(run::Error { subject, error })) => {
                    status.problem =
                        Some(capitalized(&format!("{}: {error}", subject.as_deref().unwrap_or("the run failed"))));
                    "failed"
                }
            };
            tracing::info!(user = ?status.user, plan = ?status.title, state = status.state, problem = ?status.problem, "a plan of the console has ended");
            drop(running);
        };
        crate::records::start_thread("console-plan", Box::new(move || work().boxed_local())).map_err(|error| {
            self.status.lock().state = "failed";
            Error::unavailable(format!("Cannot start a thread for the plan: {error}"))
        })
    }
}

impl Job {
    async fn execute(mut self, admin: &Admin, runs: &Runs) -> Result<(), run::Error> {
        let mut throttle = Throttle::new(&self.snapshot, self.rate);
        if self.goal == Goal::Cancel {
            // First, or the balancer would start the moves again. If that fails, the other moves are still cancelled.
            let ended = end_drains(admin, &self.snapshot).await;
            if let Some(warning) = reassignment::balancer::warning_for_cancel(admin).await {
                runs.warn(&warning);
            }
            let spared = run::spare_leaderless(&self.snapshot, &mut run::in_progress(&self.snapshot));
            run::cancel(admin, &mut self.moves).await?;
            match spared {
                // The moves that remain still need their throttle.
                Some(warning) => runs.warn(&warning),
                None => throttle.remove(admin, runs).await?,
            }
            return Ok(ended?);
        }

        let mut for_balancer = None;
        if let Goal::Drain(id) = self.goal
            && self.snapshot.brokers.get(&id).is_some_and(|broker| broker.liveness != Liveness::Unlisted)
            && let Some(balancer) =
                Some(reassignment::balancer::status_for_drain(admin).await?).filter(|status| status.is_working())
        {
            // The balancer continues the drain if this node stops.
            if !self.has_placement && self.rate == Some(balancer.bytes_per_second) {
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

        run::execute(admin, runs, &mut throttle, &self.moves, MAX_MOVES, self.goal == Goal::Rebalance).await?;
        if let Some(id) = for_balancer {
            // Otherwise the balancer would fill the broker again.
            return hand_over(admin, runs, id).await;
        }

        let Goal::Drain(id) = self.goal else { return Ok(()) };
        // A broker that is behind on the metadata may still show the old replicas of a moved partition.
        let moved = run::targets(&run::in_progress(&self.snapshot), &self.moves);
        let now = Snapshot::read_layout(admin, None, STYLE).await?;
        let offline = now.select(|partition| partition.replicas.contains(&id) && partition.leader.is_none());
        match &now.select(|partition| partition.replicas.contains(&id) && !moved.contains_key(&partition.key))[..] {
            [] => Ok(()),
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
    if ids.is_empty() { Ok(()) } else { reassignment::balancer::set_draining(admin, &ids, false).await }
}

/// Lets the balancer drain a broker. The run is done only when the broker is empty, because the user may then stop it.
async fn hand_over(admin: &Admin, runs: &Runs, id: i32) -> Result<(), run::Error> {
    let show = |done: usize, total: usize| {
        let mut status = runs.status.lock();
        status.moves = (done, total);
        status.work = (done as u64, total as u64);
    };
    let warn = |text: &str| runs.warn(text);
    if !reassignment::balancer::drain(admin, &[id], &show, &warn).await? {
        return Err(AdminError::Invalid(reassignment::balancer::DRAIN_ENDED.to_owned()).into());
    }
    runs.status.lock().problem = None;
    Ok(())
}

impl Observer for Runs {
    fn progress(&self, progress: Progress) {
        let mut status = self.status.lock();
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
