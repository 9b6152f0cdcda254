//! What all tables of a process share, and the one way in which they are changed.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use iceberg::catalog::Catalog;
use iceberg::{Change, Expiry, Files, Table};
use runtime::{Clock, Random};
use types::Backoff;

use crate::error::Result;
use crate::options::Mode;
use crate::progress::Progress;
use crate::topics::Topic;
use crate::values::debezium::Placeholder;
use crate::writer::KeyIndex;

/// How often one commit is attempted. After that, its rows are read from the topic again.
pub(crate) const MAX_COMMIT_ATTEMPTS: u32 = 6;
const COMMIT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// The settings of maintenance, which merges small files, expires snapshots, and deletes unused files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Maintenance {
    pub(crate) is_enabled: bool,
    pub(crate) interval: Duration,
    pub(crate) min_files: usize,
    pub(crate) target_bytes: i64,
    pub(crate) expiry: Expiry,
    pub(crate) orphan_retention_ms: i64,
}

/// The service's access to the tables: the catalog, the schema registry, and the settings that all tables share.
pub(crate) struct Lake {
    pub(crate) catalog: Catalog,
    /// With the built-in catalog, the directory of its namespaces.
    pub(crate) root: Option<Files>,
    pub(crate) registry: Option<formats::Decoder>,
    pub(crate) maintenance: Maintenance,
    /// Recognizes the value that Debezium sends in place of an unchanged large one.
    pub(crate) placeholder: Placeholder,
    pub(crate) state_dir: PathBuf,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
}

/// What a process keeps about one of its tables. It outlives the table's writer, which any error discards.
pub(crate) struct TableState {
    /// The table's name when its writer was last opened.
    pub(crate) table_name: parking_lot::Mutex<Option<String>>,
    /// The index with which an upsert finds the row that it replaces. Its lock is held during a commit, so that the
    /// writer and maintenance do not conflict with each other.
    pub(crate) index: tokio::sync::Mutex<KeyIndex>,
    /// The data files whose rows would take too much memory in the current schema. They are merged with no others.
    /// Such a file lacks columns within lists, each of which would need a null for every element.
    pub(crate) narrow_files: parking_lot::Mutex<HashSet<String>>,
    pub(crate) records: AtomicU64,
    pub(crate) error_records: AtomicU64,
    pub(crate) commits: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) merged_files: AtomicU64,
    pub(crate) lag: AtomicI64,
    /// The committed progress, which gives the lag also while there is no writer. `None` until the table is loaded.
    committed: parking_lot::Mutex<Option<Progress>>,
    pub(crate) committed_ms: AtomicI64,
}

impl TableState {
    /// The state of a table that has not been loaded yet. Its counters, which the metrics report, start at zero.
    pub(crate) fn new(lake: &Lake) -> TableState {
        TableState {
            table_name: parking_lot::Mutex::default(),
            // The index keeps its file in `state_dir`. The random bytes are the secret of its hash, so that a producer
            // cannot make two record keys collide.
            index: KeyIndex::new(lake.state_dir.clone(), lake.random.next_16()).into(),
            narrow_files: parking_lot::Mutex::default(),
            records: 0.into(),
            error_records: 0.into(),
            commits: 0.into(),
            conflicts: 0.into(),
            merged_files: 0.into(),
            lag: 0.into(),
            committed: parking_lot::Mutex::default(),
            committed_ms: 0.into(),
        }
    }

    /// Counts a written record. `is_exact` is false if its row has an error.
    #[inline]
    pub(crate) fn count_record(&self, is_exact: bool) {
        self.records.fetch_add(1, Relaxed);
        if !is_exact {
            self.error_records.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn set_committed(&self, progress: &Progress, time_ms: i64) {
        *self.committed.lock() = Some(progress.clone());
        self.committed_ms.store(time_ms, Relaxed);
    }

    /// Updates the lag from the committed progress. The last value stays if that progress or the end of a log is
    /// unknown.
    pub(crate) fn measure_lag(&self, topic: &Topic) {
        let committed = self.committed.lock();
        if let Some(lag) = committed.as_ref().and_then(|progress| topic.table_lag(Some(progress))) {
            self.lag.store(lag, Relaxed);
        }
    }
}

impl Lake {
    /// The table of a topic, if this service writes it.
    pub(crate) async fn load_own(&self, state: &TableState, topic: &str) -> Result<Option<Table>> {
        let name = state.table_name.lock().clone();
        let table = self.catalog.load(name.as_deref().unwrap_or(topic)).await?;
        // `for_topic` gives `None` for a table that this service does not write from this topic.
        Ok(table.filter(|table| Mode::for_topic(table, topic).is_some()))
    }

    /// Commits a snapshot if the table still has this version. The snapshot and the table's properties get the progress.
    /// The progress is the table's offsets in its topic. The commit also expires old snapshots if maintenance is
    /// enabled.
    pub(crate) async fn commit(&self, table: &Table, change: Change<'_>, progress: Option<&Progress>) -> Result<Table> {
        let summary = progress.map(Progress::entries).unwrap_or_default();
        let expiry = self.maintenance.is_enabled.then_some(self.maintenance.expiry);
        let commit = table.prepare(Change { properties: summary.clone(), summary, expiry, ..change }).await?;
        Ok(self.catalog.commit(table, &commit).await?)
    }

    pub(crate) fn new_commit_id(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.random.next_16()))
    }

    /// Waits before the next attempt of a commit.
    pub(crate) async fn back_off(&self, failures: u32) {
        tokio::time::sleep(COMMIT_BACKOFF.delay(failures, self.random.next_u64())).await;
    }

    /// Whether a file that was begun at this time may still be committed. Maintenance deletes it at twice that age.
    pub(crate) fn is_fresh(&self, begun_ms: i64) -> bool {
        self.clock.now_ms() - begun_ms < self.maintenance.orphan_retention_ms / 2
    }
}
