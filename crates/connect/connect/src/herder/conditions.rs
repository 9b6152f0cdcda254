//! Puts conditions into statuses, so that every worker can show them, and raises the stored differences.
//!
//! A condition is a problem that the cluster's health reports while it lasts. A difference is a stored reason why a
//! connector's copy of the data, such as a sink's table, may differ from its source.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use conditions::table::services::{COPY_DIFFERS, COPY_UNVERIFIED};
use conditions::{Active, Condition};
use serde_json::{Value, json};

use super::Herder;
use crate::job::Job;
use crate::offsets::differences::{Difference, Differences};

const INTERVAL: Duration = Duration::from_secs(1);

impl Herder {
    pub(crate) fn differences(&self, connector: &str) -> Differences {
        Differences::of(&self.environment.offsets, connector)
    }

    /// Each second, raises the differences of this worker's connectors, even of stopped ones, and copies the other
    /// conditions of its jobs into their statuses. A job is a connector, or with `task` one of its tasks.
    pub(crate) async fn keep_conditions_published(&self) -> Infallible {
        let conditions = &self.environment.conditions;
        let raiser = conditions.raiser();
        loop {
            tokio::time::sleep(INTERVAL).await;
            // `owned` returns the jobs that this worker runs or is still stopping.
            let connectors = self.jobs.owned().into_iter().filter(|job| job.task.is_none());
            // `set` also clears the conditions of the differences that have ended.
            raiser.set(connectors.flat_map(|job| self.difference_conditions(&job.connector)));
            let mut by_job: BTreeMap<Job, Vec<Value>> = BTreeMap::new();
            // Differences are left out, because every worker reads them from the offset store.
            for active in conditions.list().conditions.iter().filter(|active| !is_difference(active)) {
                if let Some(connector) = active.subject.connector.clone() {
                    let job = Job { connector, task: active.subject.task.map(|task| task as u32) };
                    by_job.entry(job).or_default().push(json!(active));
                }
            }
            // This replaces all earlier conditions, so a job that is not in the map has none afterwards.
            self.statuses.set_conditions(by_job);
        }
    }

    /// What a connector's status shows beyond its stored conditions: its differences, and this worker's own conditions.
    pub(crate) fn further_conditions(&self, connector: &str, of_worker: &[Active]) -> Vec<Active> {
        // `describe` takes the name of the reporting process, its node id, which a worker lacks, and the start time.
        let reporter = self.environment.conditions.reporter();
        let differences = self.difference_conditions(connector).into_iter();
        let differences =
            differences.map(|difference| difference.describe(&reporter, None, difference.since_ms.unwrap_or_default()));
        of_worker.iter().cloned().chain(differences).collect()
    }

    /// The conditions that concern all connectors.
    pub(crate) fn worker_conditions(&self) -> Vec<Active> {
        let mut all = self.environment.conditions.list().conditions;
        all.retain(|active| active.subject.connector.is_none());
        all
    }

    fn difference_conditions(&self, connector: &str) -> Vec<Condition> {
        let condition = |(key, difference): (String, Difference)| {
            let cause = format!("{key}: {}", difference.message);
            // A difference has a table if a snapshot of that table repairs the copy.
            let condition = match difference.table {
                Some(table) => COPY_DIFFERS.because(cause).with("table", table),
                None => COPY_UNVERIFIED.because(cause),
            };
            condition.connector(connector).key(key).with("url", &self.url).since(difference.since_ms)
        };
        self.differences(connector).all().into_iter().map(condition).collect()
    }
}

fn is_difference(active: &Active) -> bool {
    active.name == COPY_DIFFERS.name || active.name == COPY_UNVERIFIED.name
}
