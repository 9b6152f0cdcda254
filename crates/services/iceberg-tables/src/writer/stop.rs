//! Stops a table instead of a commit that would give it wrong rows.
//!
//! The table stays as it is, and stores the cause. After a `resume`, the next writer reads the same records and commits
//! them, and the table then differs until it is repaired.

use iceberg::{Change, Table};
use serde::{Deserialize, Serialize};

use super::{Versions, Writer};
use crate::error::{Error, Result};
use crate::progress::Progress;

/// Why a table waits for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) cause: String,
    /// The schemas that the abandoned commit knew. A rebuild starts with them, so it does not stop there again.
    #[serde(default, skip_serializing_if = "Versions::is_empty")]
    pub(crate) versions: Versions,
}

impl Writer {
    /// Notes that the record which is being appended makes rows wrong, and that no repair has been announced.
    pub(super) fn stop_or_differ(&mut self, cause: String) {
        self.stop_cause.get_or_insert_with(|| cause.clone());
        self.differ(cause);
    }

    /// Stores the cause without moving an offset. Returns the error that ends the writer.
    pub(super) async fn stop_before_commit(&self, table: &Table, cause: String) -> Result<Error> {
        let cause = format!("its next records would make it wrong: {cause}");
        let stop = Some(Stop { cause: cause.clone(), versions: self.progress.versions.clone() });
        let stored = Progress::of(table)?.unwrap_or_else(|| self.committed.clone());
        // With the id of the abandoned commit, a retry would take that commit for done.
        let stopped = Progress { commit: self.lake.new_commit_id(), stop, ..stored };
        self.lake.commit(table, Change::default(), Some(&stopped)).await?;
        Ok(Error::Stopped(cause))
    }
}
