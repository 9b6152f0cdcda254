//! What a snapshot does while the worker takes no batch, because it is paused or Kafka is unavailable.
//!
//! DDL would wait for the table's lock, and the application behind the DDL. So the snapshot cancels its query and releases
//! the table. It later continues in the same transaction, after the last key or by [`Reread`].

use std::time::Duration;

use connect_api::{Error, Result};
use tokio::sync::mpsc::Sender;

/// How long a snapshot keeps its locks.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it then keeps its transaction, which stops the database from removing old row versions.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// Waits until the next batch can be sent, or for [`LOCK_TIMEOUT`].
/// Returns true after the timeout, when the snapshot must release its locks.
pub(crate) async fn is_blocked<T>(batches: &Sender<T>) -> bool {
    batches.capacity() == 0 && tokio::time::timeout(LOCK_TIMEOUT, batches.reserve()).await.is_err()
}

/// Waits until the next batch can be sent. The error ends the snapshot's transaction, and restarts the task later.
pub(crate) async fn until_unblocked<T>(batches: &Sender<T>) -> Result<()> {
    let ended =
        |_| Error::failed("the snapshot has ended its transaction during a long wait, and continues after a restart");
    tokio::time::timeout(TRANSACTION_TIMEOUT, batches.reserve()).await.map(drop).map_err(ended)
}

/// Continues a query without an order by running it again, and skipping the rows that it has returned before.
#[derive(Default)]
pub(crate) struct Reread {
    /// The number of rows that were emitted, and their checksum.
    emitted: (u64, flate2::Crc),
    /// The rows of the running query that are yet to be skipped, and the checksum of those before.
    skipping: (u64, flate2::Crc),
}

impl Reread {
    /// Records a row that is emitted.
    pub(crate) fn add(&mut self, row: &[u8]) {
        self.emitted.0 += 1;
        self.emitted.1.update(row);
    }

    /// Prepares for another run of the query, in which all rows emitted so far are skipped.
    pub(crate) fn restart(&mut self) {
        self.skipping = (self.emitted.0, flate2::Crc::new());
    }

    /// Whether the next row was emitted before. `None` is the end of the query. Fails if the query ends early, or if
    /// the skipped rows differ from the emitted ones. A query without an order may return its rows in another one, and
    /// skipping by count would then lose or repeat rows.
    pub(crate) fn skips(&mut self, row: Option<&[u8]>) -> Result<bool> {
        let (left, checksum) = &mut self.skipping;
        if *left == 0 {
            return Ok(false);
        }
        *left -= 1;
        checksum.update(row.unwrap_or_default());
        if row.is_none() || (*left == 0 && checksum.sum() != self.emitted.1.sum()) {
            return Err(Error::failed(
                "the query has returned other rows after a wait; the table starts again after a restart",
            ));
        }
        Ok(true)
    }
}
