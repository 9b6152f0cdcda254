//! The connectors and tasks that are assigned to this worker. Each is a *job*, with a tokio task that follows the
//! config store. The `Herder` has the state that the worker's jobs share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{Herder, connector, task};
use crate::job::Job;

#[derive(Clone, Default)]
struct Runner {
    /// Requests a graceful stop, in which a task commits its offsets.
    stop: CancellationToken,
    /// Ends the graceful part of a stop. Only a task has one, so a connector does not watch this token.
    abort: CancellationToken,
    /// Cancelled when the job has ended.
    stopped: CancellationToken,
}

/// The jobs of this worker.
#[derive(Default)]
pub(crate) struct Jobs(Mutex<BTreeMap<Job, Runner>>);

impl Jobs {
    /// The jobs that run or are still stopping.
    pub(crate) fn owned(&self) -> BTreeSet<Job> {
        self.0.lock().keys().cloned().collect()
    }

    /// Starts those of `jobs` that this worker does not own yet. A job that is still stopping is skipped too.
    pub(crate) fn start(&self, herder: &Arc<Herder>, jobs: &BTreeSet<Job>) {
        for job in jobs - &self.owned() {
            let runner = Runner::default();
            self.0.lock().insert(job.clone(), runner.clone());
            let shared = herder.clone();
            herder.spawn(async move {
                // The guard cancels `stopped` however this task ends, which is what `Jobs::stop` waits for.
                let _stopped = runner.stopped.drop_guard();
                // A job without a task number is the connector itself.
                match job.task {
                    Some(number) => task::run(&shared, &job, number, &runner.stop, &runner.abort).await,
                    None => connector::run(&shared, &job, &runner.stop).await,
                }
            });
        }
    }

    /// Stops all jobs at once, without a commit.
    pub(crate) async fn abort_all(&self) {
        for runner in self.0.lock().values() {
            runner.abort.cancel();
        }
        self.stop(&self.owned()).await;
    }

    /// Stops jobs in parallel, and waits until they have committed their offsets. It is safe to cancel and repeat.
    pub(crate) async fn stop(&self, jobs: &BTreeSet<Job>) {
        let runners: Vec<(&Job, Runner)> =
            jobs.iter().filter_map(|job| Some((job, self.0.lock().get(job)?.clone()))).collect();
        for (_, runner) in runners.iter() {
            runner.stop.cancel();
        }
        for (job, runner) in runners {
            runner.stopped.cancelled().await;
            self.0.lock().remove(job);
        }
    }
}
