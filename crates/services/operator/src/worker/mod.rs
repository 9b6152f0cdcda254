//! The loop of one lane: it takes due work from the inventory, and sleeps when there is none.
//!
//! A *resource* is a Kubernetes resource that describes an *object* in Kafka: a topic, a user or a connector. The
//! *inventory* has the resources and the work that is due for them. Only the operator's replica that holds the
//! Kubernetes Lease works.
//!
//! A *lane* is a class of work with its own worker. A *task* applies one resource. A *sweep* looks for owned objects
//! that have no resource, and a *removal* deletes or releases one of them.

mod batch;
mod evidence;
mod moves;
mod removals;

use std::pin::pin;

use manifests::{Action, Cluster, ObjectId, Observer, Plan, Request, Step};
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use crate::Term;
use crate::inventory::Lane;

pub(crate) struct Worker<'a> {
    /// The state that the watches and the workers share while this replica holds the Lease.
    term: &'a Term<'a>,
    lane: Lane,
    cluster: &'a mut Cluster,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(term: &'a Term<'a>, lane: Lane, cluster: &'a mut Cluster) -> Worker<'a> {
        Worker { term, lane, cluster }
    }

    /// Does the lane's due work in a loop. It never returns.
    pub(crate) async fn run(mut self) {
        let inventory = &self.term.inventory;
        loop {
            if self.lane == Lane::Deletions {
                // This notes the deleted resources in the cluster's ownership records, so that the next holder of the
                // Lease can finish their removal.
                self.record_deletions().await;
            }
            // These kinds have lost all their applied resources, which may yet return in stages. The sweep records
            // their objects as orphaned, so that no later sweep removes them. It must precede the tasks, because a
            // resource counts as applied once a task has written its status, which would hide the loss.
            let emptied = inventory.borrow().emptied_kinds(self.lane);
            for kind in emptied {
                self.sweep(kind).await;
            }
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

            self.term.update_metrics();

            // A batch may need no I/O, and must still let the Lease be renewed.
            tokio::task::yield_now().await;
            let changed = pin!(self.term.changed.notified());
            let deadline = inventory.borrow().deadline(self.lane);
            match deadline {
                // A timeout and a change of the inventory both start the next round.
                Some(deadline) => drop(timeout_at(deadline, changed).await),
                None => changed.await,
            }
        }
    }

    /// A request to the planner without documents or removals, for the caller to fill in.
    fn request(&self) -> Request {
        let settings = self.term.settings;
        Request {
            owner: Some(settings.owner.clone()),
            reserved_users: settings.reserved_users.clone(),
            issues_certificates: true,
            ..Request::default()
        }
    }

    /// Logs and counts what an executed plan has changed.
    fn log_changes(&self, plan: &Plan) {
        for (id, step) in &plan.steps {
            let Some(change) = change_of(id, step) else { continue };
            info!("{change}");
            self.term.metrics.count_change(id.kind);
        }
    }
}

/// Logs the warnings of an execution.
struct Log;

impl Observer for Log {
    fn warn(&self, text: &str) {
        warn!("{text}");
    }
}

/// What an executed step has changed, if anything.
fn change_of(id: &ObjectId, step: &Step) -> Option<String> {
    let verb = match step.action {
        _ if step.problem.is_some() => return None,
        Action::Create => "created",
        Action::Remove => "removed",
        Action::Change => "changed",
        Action::Keep => return None,
    };
    let details: String = step.lines().iter().map(|line| format!("; {line}")).collect();
    Some(format!("{verb} {id}{details}"))
}
