//! The loop of one lane: it takes due work from the inventory, and sleeps when there is none.

mod batch;
mod moves;
mod removals;

use std::pin::pin;

use manifests::{Action, Cluster, Observer, Plan, Request};
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use crate::Term;
use crate::inventory::Lane;

pub(crate) struct Worker<'a> {
    term: &'a Term<'a>,
    lane: Lane,
    cluster: &'a mut Cluster,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(term: &'a Term<'a>, lane: Lane, cluster: &'a mut Cluster) -> Worker<'a> {
        Worker { term, lane, cluster }
    }

    /// It never returns.
    pub(crate) async fn run(mut self) {
        let inventory = &self.term.inventory;
        loop {
            let tasks = inventory.borrow_mut().take_tasks(self.lane, Instant::now());
            if !tasks.is_empty() {
                self.reconcile(tasks).await;
            }
            let sweep = inventory.borrow_mut().take_sweep(self.lane, Instant::now());
            if let Some(kind) = sweep {
                self.sweep(kind).await;
            }
            let removals = inventory.borrow_mut().take_removals(self.lane, Instant::now());
            if !removals.is_empty() {
                self.remove(removals).await;
            }

            // A batch may need no I/O, and must still let the Lease be renewed.
            tokio::task::yield_now().await;
            let changed = pin!(self.term.changed.notified());
            let deadline = inventory.borrow().deadline(self.lane);
            match deadline {
                Some(deadline) => drop(timeout_at(deadline, changed).await),
                None => changed.await,
            }
        }
    }

    fn request(&self) -> Request {
        Request { owner: Some(self.term.settings.owner.clone()), ..Request::default() }
    }
}

/// Logs the warnings of an execution.
struct Log;

impl Observer for Log {
    fn warn(&self, text: &str) {
        warn!("{text}");
    }
}

/// Logs what an executed plan has changed.
fn log_changes(plan: &Plan) {
    for (id, step) in plan.steps.iter().filter(|(_, step)| step.problem.is_none() && step.differs()) {
        let verb = match step.action {
            Action::Create => "created",
            Action::Remove => "removed",
            Action::Change | Action::Keep => "changed",
        };
        let details: String = step.lines().iter().map(|line| format!("; {line}")).collect();
        info!("{verb} {id}{details}");
    }
}
