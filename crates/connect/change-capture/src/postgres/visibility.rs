//! Which transactions a query sees.
//!
//! PostgreSQL streams a commit before queries see it. With synchronous replication, the gap can be long.

use std::time::Duration;

use connect_api::{Error, Result};
use tokio::time::Instant;

use super::catalog::Catalog;
use super::config::Settings;
use super::wire::literal;

/// The text for [`Visibility::parse`].
pub(super) const CURRENT: &str = "pg_is_in_recovery() || ':' || pg_current_snapshot()";

/// The transactions that may be committing. `state` is null without the right to see it.
const COMMITTING: &str = "SELECT ARRAY(
    SELECT backend_xid::text::oid FROM pg_stat_activity
    WHERE backend_xid IS NOT NULL AND datname = current_database() AND coalesce(state NOT LIKE 'idle%', true)
    UNION SELECT transaction::text::oid FROM pg_prepared_xacts WHERE database = current_database())";

const DDL_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_STREAMED: usize = 1 << 16;
/// Far less than the time in which transaction ids wrap around.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);

/// An MVCC snapshot, with the 32-bit ids that the stream has.
#[derive(Clone)]
pub(super) struct Visibility {
    pub is_standby: bool,
    /// No transaction from this id on counts as ended.
    end: u32,
    running: Vec<u32>,
}

impl Visibility {
    /// Parses `IS_STANDBY:XMIN:XMAX:RUNNING,...`.
    pub(super) fn parse(text: &str) -> Result<Visibility> {
        let ids = text.split_terminator([':', ',']).skip(1).map(|id| id.parse::<u64>().ok().map(|id| id as u32));
        let ids: Vec<u32> = ids.collect::<Option<_>>().unwrap_or_default();
        let [oldest, end, running @ ..] = &ids[..] else {
            return Err(Error::failed(format!("`{text}` is no snapshot")));
        };
        // A standby does not list the running transactions.
        let is_standby = text.starts_with('t');
        // So there, only those before the oldest running one have certainly ended.
        Ok(Visibility { is_standby, end: if is_standby { *oldest } else { *end }, running: running.to_vec() })
    }

    /// Whether the transaction had certainly ended.
    pub(super) fn sees(&self, xid: u32) -> bool {
        // Transaction ids wrap around, so the sign of the difference gives their order.
        (xid.wrapping_sub(self.end) as i32) < 0 && !self.running.contains(&xid)
    }
}

/// Waits until the catalog shows the DDL that the streamed transaction `xid` may have run on the table with this OID.
/// Returns false if the commit waits for this connector, as its synchronous standby. Waiting would then be a deadlock,
/// so the caller continues with a definition that may be out of date.
pub(super) async fn wait_for_ddl(catalog: &Catalog, settings: &Settings, table: u32, xid: u32) -> Result<bool> {
    // DDL keeps this lock until its transaction is visible.
    let is_locked = format!(
        "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = {table}::oid AND mode = 'AccessExclusiveLock' AND granted
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))"
    );
    let is_synchronous = format!(
        "SELECT EXISTS (SELECT FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid
            WHERE slot_name = {} AND sync_state IN ('sync', 'quorum'))",
        literal(settings.slot())
    );

    let mut retrying = settings.config.warnings().retrying("read the definition of a table");
    loop {
        let now = Visibility::parse(&catalog.value::<String>(&format!("SELECT {CURRENT}")).await?)?;
        // A standby streams only what it has applied. Without the lock, the transaction has no DDL on this table to
        // wait for.
        if now.is_standby || now.sees(xid) || !catalog.value::<bool>(&is_locked).await? {
            return Ok(true);
        }
        if catalog.value(&is_synchronous).await? {
            return Ok(false);
        }
        // This reports the task as stalled while it waits.
        retrying
            .failed(format_args!("the commit of transaction {xid} is not visible yet; check the synchronous standbys"));
        tokio::time::sleep(DDL_POLL_INTERVAL).await;
    }
}

/// The transactions that may be streamed but not yet visible.
pub(super) struct Streamed {
    xids: Vec<u32>,
    pruned: Instant,
}

impl Streamed {
    /// Starts with those that an earlier task may have streamed.
    pub(super) async fn new(catalog: &Catalog) -> Result<Streamed> {
        Ok(Streamed { xids: catalog.value(COMMITTING).await?, pruned: Instant::now() })
    }

    pub(super) fn push(&mut self, xid: u32) {
        self.xids.push(xid);
    }

    /// Whether the list has grown too long, or its ids too old to be compared safely.
    pub(super) fn needs_pruning(&self) -> bool {
        self.xids.len() >= MAX_STREAMED || self.pruned.elapsed() >= PRUNE_INTERVAL
    }

    /// Forgets the visible ones, and returns one of the others. A standby streams only what it has applied.
    pub(super) async fn prune(&mut self, catalog: &Catalog) -> Result<Option<u32>> {
        let now = Visibility::parse(&catalog.value::<String>(&format!("SELECT {CURRENT}")).await?)?;
        self.xids.retain(|xid| !now.is_standby && !now.sees(*xid));
        self.pruned = Instant::now();
        Ok(self.xids.first().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_ids_wrap_around() {
        let seen = |text| [u32::MAX - 1, u32::MAX, 3, 4, 5].map(|xid| Visibility::parse(text).unwrap().sees(xid));
        assert_eq!(seen("false:4294967295:4294967301:4294967295,4294967300"), [true, false, true, false, false]);
        assert_eq!(seen("true:4294967295:4294967301:"), [true, false, false, false, false]);
    }
}
