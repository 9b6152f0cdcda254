//! Keeps tables quick to read and their storage bounded. It runs beside the writers, one table at a time, and commits
//! like any other engine. Snapshots expire with each commit.

mod merge;
mod sweep;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conditions::Raiser;
use conditions::table::tables::TABLE_UNMAINTAINED;
use futures_util::FutureExt;
use tokio::time::Instant;

pub(crate) use self::merge::merge_and_trim;
pub(crate) use self::sweep::sweep;
use crate::Shared;

/// When a table was last maintained.
struct History {
    /// The number of commits at the last merge that has left nothing to do.
    commits: Option<u64>,
    /// When the last round with a sweep succeeded. A sweep deletes the files that no snapshot needs.
    swept: Instant,
    /// Holds the condition `table-unmaintained`, which reports failures in the cluster's health. The condition ends
    /// when the table is no longer assigned to this process.
    raiser: Raiser,
}

/// At each interval, merges the files of the tables that have new commits, and sweeps those that are due. A table is
/// identified by its topic's name. It never returns.
pub(crate) async fn run(shared: Arc<Shared>) {
    let settings = shared.lake.maintenance;
    // With this interval, an unreferenced file outlives `orphan.retention.ms` by about a quarter of it.
    let sweep_interval = Duration::from_millis(settings.orphan_retention_ms.unsigned_abs() / 4);
    let mut histories: HashMap<String, History> = HashMap::new();

    loop {
        tokio::time::sleep(settings.interval).await;
        // `assigned` has this process's tables, sorted by name. `writing` leaves out those that an error has stopped,
        // and those that are not written here, such as that of a mirror's copy. It has each table's retention in
        // milliseconds.
        let tables = shared.writing.lock().clone();
        let assigned: Vec<String> = shared.assigned.lock().keys().cloned().collect();
        histories.retain(|name, _| assigned.binary_search(name).is_ok());

        for (name, retention_ms) in tables {
            let Some(state) = shared.assigned.lock().get(&name).cloned() else { continue };
            // The first sweep comes after a random part of the interval. So a process that restarts often sweeps too,
            // and does not sweep all its tables at once.
            let earlier = sweep_interval.mul_f64(shared.lake.random.next_u64() as f64 / u64::MAX as f64);
            let history = histories.entry(name.clone()).or_insert_with(|| History {
                commits: None,
                swept: Instant::now().checked_sub(earlier).unwrap_or_else(Instant::now),
                raiser: shared.conditions.raiser(),
            });

            let commits = state.commits.load(Relaxed);
            let sweeps = history.swept.elapsed() >= sweep_interval;
            if history.commits == Some(commits) && !sweeps {
                continue;
            }

            let work = async {
                // This merges small files, and removes those beyond the retention. Its error is returned last, because
                // a merge that keeps failing must not keep old files from being deleted.
                let merged = merge_and_trim(&shared.lake, &state, &name, retention_ms).await;
                if sweeps {
                    sweep(&shared.lake, &state, &name).await?;
                }
                merged
            };

            // A panic fails only this table's round, and the other tables are still maintained.
            let caught = AssertUnwindSafe(work).catch_unwind().await;
            let is_of_store = matches!(&caught, Ok(Err(error)) if error.is_of_store());
            let outcome = match caught {
                Ok(outcome) => outcome.map_err(|error| error.to_string()),
                Err(_) => Err("it has panicked; see the log".to_owned()),
            };

            // `Ok(true)` means that nothing is left to merge, so the table is skipped until it has another commit or a
            // sweep is due.
            history.commits = (outcome == Ok(true)).then_some(commits);
            match outcome {
                Ok(_) if sweeps => history.swept = Instant::now(),
                Ok(_) => {}
                Err(ref cause) => tracing::debug!(topic = name, cause, "the maintenance of a table has failed"),
            }

            let failure = outcome.err().map(|cause| TABLE_UNMAINTAINED.because(cause).topic(&name));
            // This raises the condition, or clears it after a success. If a request to the object store has failed, an
            // outage of the store can be reported as its cause.
            history.raiser.set(failure.map(|condition| condition.waiting_for_store(is_of_store)));
        }
    }
}
