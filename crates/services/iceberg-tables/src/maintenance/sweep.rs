//! Deletes this service's files that no snapshot needs: those of expired snapshots, and those that were never committed.
//!
//! Such a file is an *orphan*. It is *too old* at a time if it was created more than `orphan.retention.ms` before that.
//!
//! A paused writer may still want to commit an orphan. It checks that the file is not too old after it has loaded the
//! table, and its commit fails if the table has a later snapshot. So a file is safe to delete if it was already too old
//! when the current snapshot was made.

use std::collections::BTreeSet;

use iceberg::Change;

use crate::error::{Error, Result};
use crate::lake::{Lake, TableState};
use crate::progress::Progress;

/// Expires the old snapshots of the table of the topic `name`, and deletes its old files that no snapshot refers to.
pub(crate) async fn sweep(lake: &Lake, state: &TableState, name: &str) -> Result<()> {
    // This is `None` if the table does not exist, or if this service does not write it from this topic.
    let Some(mut table) = lake.load_own(state, name).await? else { return Ok(()) };
    // Snapshots usually expire with a commit of the writer. An idle table has none, so they are expired here. The
    // commit starts without updates, and requires that the table still has the loaded snapshot and schema.
    let mut commit = table.conditional_commit();
    table.expire(lake.maintenance.expiry, &mut commit);
    if !commit.updates.is_empty() {
        match lake.catalog.commit(&table, &commit).await {
            // The table has changed since the load. The loaded version still refers to the old files, so they stay.
            Err(iceberg::Error::Conflict(_)) => {}
            committed => table = committed?,
        }
    }

    // With `gc.enabled=false`, Iceberg forbids deleting a table's files, because other tables may share them, as the
    // branches of a Nessie catalog do.
    if table.metadata.properties.get("gc.enabled").is_some_and(|flag| !flag.eq_ignore_ascii_case("true")) {
        return Ok(());
    }

    let retention_ms = lake.maintenance.orphan_retention_ms;
    // `creation_time` reads the time from the file's name. It is `None` for the files of other writers and of other
    // tables, so those never count as old.
    let is_old_at = |path: &str, time_ms: i64| {
        table.files.creation_time(path).is_some_and(|created_ms| created_ms < time_ms - retention_ms)
    };
    let now_ms = lake.clock.now_ms();
    let mut orphans = BTreeSet::new();
    for directory in ["data", "manifests"] {
        orphans.extend(table.files.list(directory).await?.into_iter().filter(|path| is_old_at(path, now_ms)));
    }
    table.remove_referenced(&mut orphans).await?;

    let snapshot_ms = table.metadata.snapshot().map_or(0, |snapshot| snapshot.timestamp_ms);
    // An orphan that was not too old at the last snapshot needs an empty snapshot first, which fences a paused writer
    // by making its commit fail. Only a data file justifies that. The empty snapshot leaves a manifest list behind,
    // which would otherwise justify the next one, so that an idle table would keep getting snapshots.
    let has_recent_data = orphans.iter().any(|path| path.ends_with(".parquet") && !is_old_at(path, snapshot_ms));
    let is_fenced = has_recent_data && {
        // This process's writer holds this lock during its commits, so the two do not conflict.
        let _writer_waits = state.index.lock().await;
        // The snapshot is marked as changing no rows, and repeats the progress, which is the table's offsets in its
        // topic.
        let change = Change { keeps_rows: true, ..Change::default() };
        match lake.commit(&table, change, Progress::of(&table)?.as_ref()).await {
            // Those orphans then wait for the next sweep.
            Err(Error::Table(iceberg::Error::Conflict(_))) => false,
            committed => committed.map(|_| true)?,
        }
    };

    for path in orphans.iter().filter(|path| is_fenced || is_old_at(path, snapshot_ms)) {
        table.files.delete(path).await?;
    }
    Ok(())
}
