//! Notices a server that has stopped responding. Without this, it looks like a database without changes.
//!
//! TCP keepalive does not help: it sends no probes while data is unacknowledged, and a process that hangs still has a
//! kernel that answers them.

use std::time::Duration;

use connect_api::{Error, Result, Retrying, Warnings};
use tokio::time::{sleep, timeout};

use super::catalog::Catalog;
use super::connection::Endpoint;
use super::replication::Feed;

/// A server that decodes a large transaction responds after half of `wal_sender_timeout`, so after 30 s by default.
const MAX_SILENCE: Duration = Duration::from_secs(45);
/// The time between the checks of a silent server process that still works.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A query of the statistics that takes longer makes the server suspect.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// Judges the silence of a replication stream.
pub(super) struct Silence {
    /// The silence at which the server process is checked next.
    limit: Duration,
    /// Reports the task as stalled while the server process is silent but busy.
    receiving: Retrying,
}

impl Silence {
    pub(super) fn new(warnings: &Warnings) -> Silence {
        Silence { limit: MAX_SILENCE, receiving: warnings.retrying("receive changes") }
    }

    /// Fails if the stream needs a new connection.
    /// A silent server process is tolerated as long as it is busy.
    /// `feed` is the replication stream, and `catalog` a separate connection for queries. After the error, the worker
    /// restarts the task.
    pub(super) async fn check(&mut self, feed: &Feed, catalog: &Catalog) -> Result<()> {
        // The feed requests a reply after a few seconds without a message, so a healthy idle server stays below the
        // limit.
        if feed.silence < MAX_SILENCE {
            self.limit = MAX_SILENCE;
            self.receiving.succeeded();
        }
        if feed.silence < self.limit {
            return Ok(());
        }

        let process = feed.process;
        let message = format!("PostgreSQL's replication process {process} has sent no response within {MAX_SILENCE:?}");
        // A new connection would start to decode the same transaction again, and might never finish.
        // A process that waits for the client or idles in its main loop is not busy.
        let is_busy = format!(
            "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = {process} AND state IS NOT NULL \
             AND coalesce(wait_event_type, '') NOT IN ('Client', 'Activity'))"
        );
        // A query that fails or times out counts as a process that is not busy.
        if !matches!(timeout(QUERY_TIMEOUT, catalog.value(&is_busy)).await, Ok(Ok(true))) {
            return Err(Error::failed(message));
        }
        self.receiving.failed(format_args!("{message}, but it is busy, perhaps with a large transaction"));
        self.limit = feed.silence + RECHECK_INTERVAL;
        Ok(())
    }
}

/// Runs beside a query that does not return, and ends if the server does not respond to a new connection either.
/// Otherwise the query may just wait for a lock.
pub(super) async fn until_unreachable(endpoint: &Endpoint) -> Error {
    loop {
        match endpoint.try_connect().await {
            // A rejection with an error code is a response.
            Err(error) if error.code.is_none() => return error.into(),
            outcome => drop(outcome),
        }
        sleep(QUERY_TIMEOUT).await;
    }
}
