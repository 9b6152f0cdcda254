//! Keeps the position from passing rows that an open transaction has yet to commit.
//!
//! Transactions draw their numbers and times in one order, and commit in another. So a poll first fixes a *limit*, the
//! largest number or the present time, and reads up to it only when no earlier write can still commit:
//!
//! - PostgreSQL: the transactions that could write to the table at that moment have ended. Any user may read `pg_locks`.
//! - MySQL: a read of uncommitted rows finds none within the limit. Listing transactions would need `PROCESS`.
//! - SQLite has one writer at a time, and needs no wait.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{Error, Result, Retrying};
use connector_support::inexact;
use jiff::Timestamp;
use tokio::time::Instant;

use super::config::Settings;
use super::decode;
use super::query::{Limit, Position, Query};
use crate::sql::database::{Database, TableName, all_rows, available_rows, postgres_literal};
use crate::sql::dialect::Dialect;

/// Most transactions are short, so a poll checks once more after this time before it leaves the rows to the next one.
const RECHECK_DELAY: Duration = Duration::from_millis(50);
/// A longer wait appears in the task's status.
const REPORT_AFTER: Duration = Duration::from_mins(1);
/// In MySQL, this many of the newest numbers or times within the limit are compared.
const MAX_COMPARED: usize = 100_000;

/// A transaction of PostgreSQL that may write to the table.
struct Writer {
    id: String,
    /// `None` for a prepared transaction.
    process: Option<i64>,
}

/// A limit that waits for transactions. It stays fixed, so that later ones cannot delay it for ever.
struct Waiting {
    limit: Limit,
    writers: Vec<Writer>,
    since: Instant,
    stall: Retrying,
}

/// The state of one table, or of the configured query.
#[derive(Default)]
pub(super) struct OpenWrites(Option<Waiting>);

impl OpenWrites {
    /// The limit up to which this poll may read. `None` if it must read nothing.
    pub(super) async fn limit(
        &mut self,
        database: &mut dyn Database,
        table: Option<&TableName>,
        query: &Query,
        position: Position,
        settings: &Settings,
    ) -> Result<Option<Limit>> {
        let follows_column = settings.incrementing.is_some() || settings.timestamp.is_some();
        if !follows_column || settings.dialect == Dialect::Sqlite {
            return Ok(Some(Limit { time: horizon(database, settings).await?, number: None }));
        }
        if self.0.is_none() {
            let Some(limit) = present_limit(database, query, position, settings).await? else { return Ok(None) };
            let writers = writers(database, table, limit, settings).await?;
            let stall = settings.warnings.retrying("read new rows");
            self.0 = Some(Waiting { limit, writers, since: Instant::now(), stall });
        }
        let waiting = self.0.as_mut().expect("it was just set");

        for delay in [Duration::ZERO, RECHECK_DELAY] {
            tokio::time::sleep(delay).await;
            let is_open = match settings.dialect {
                Dialect::MySql => has_uncommitted_rows(database, query, position, waiting.limit, settings).await?,
                _ => waiting.has_writers(database, table, settings).await?,
            };
            if !is_open {
                return Ok(self.0.take().map(|waiting| waiting.limit));
            }
        }
        if waiting.since.elapsed() >= REPORT_AFTER {
            let subject = table.map_or("the query's tables".to_owned(), ToString::to_string);
            let process = waiting.writers.iter().find_map(|writer| writer.process);
            let process = process.map(|process| format!(" (process {process})")).unwrap_or_default();
            waiting.stall.failed(format_args!(
                "an open transaction{process} may still commit earlier rows to {subject}; end it, or in a timestamp mode \
                 set `timestamp.delay.interval.ms`"
            ));
        }
        Ok(None)
    }
}

impl Waiting {
    /// Forgets the writers that have ended, and returns whether any is left.
    async fn has_writers(
        &mut self,
        database: &mut dyn Database,
        table: Option<&TableName>,
        settings: &Settings,
    ) -> Result<bool> {
        if !self.writers.is_empty() {
            // A transaction can get another id when it is prepared.
            let may_be_prepared = self.writers.iter().any(|writer| writer.process.is_some());
            let mut left = writers(database, table, self.limit, settings).await?;
            left.retain(|writer| {
                (may_be_prepared && writer.process.is_none()) || self.writers.iter().any(|old| old.id == writer.id)
            });
            self.writers = left;
        }
        Ok(!self.writers.is_empty())
    }
}

/// Fails if rows can commit out of order in a way that no poll can wait for, unless a delay allows for that.
pub(super) async fn check_visibility(
    database: &mut dyn Database,
    table: Option<&TableName>,
    query: &Query,
    settings: &Settings,
) -> Result<()> {
    let follows_column = settings.incrementing.is_some() || settings.timestamp.is_some();
    if !settings.is_exact || !follows_column || (settings.timestamp.is_some() && !settings.delay.is_zero()) {
        return Ok(());
    }
    let remedy = "or use a timestamp mode with a `timestamp.delay.interval.ms`";

    let is_replica = match settings.dialect {
        Dialect::Postgres => "SELECT 1 WHERE pg_is_in_recovery()",
        // The status of the replication needs a privilege. As a number, `ON` would equal `OFF`.
        Dialect::MySql => "SELECT 1 FROM DUAL WHERE CAST(@@global.read_only AS CHAR) NOT IN ('0', 'OFF')",
        Dialect::Sqlite => return Ok(()),
    };
    if !available_rows(database, is_replica).await?.is_empty() {
        let problem =
            "a replica does not show the primary's open transactions, so rows that commit late would be missed";
        return Err(inexact::failure("connection.url", format_args!("{problem}; read the primary, {remedy}")));
    }

    if settings.dialect == Dialect::Postgres
        && let Some((table, (column, _))) = table.zip(query.largest_number(settings))
    {
        let sql = format!(
            "SELECT 1 FROM pg_catalog.pg_sequence WHERE seqcache > 1 AND seqrelid = pg_get_serial_sequence({}, {})::regclass",
            postgres_literal(&settings.dialect.table(table)),
            postgres_literal(&column.name)
        );
        if !available_rows(database, &sql).await?.is_empty() {
            let problem =
                "sessions cache the numbers of its sequence and use them out of order, so rows would be missed";
            return Err(inexact::failure(
                &column.name,
                format_args!("{problem}; give the sequence `CACHE 1`, {remedy}"),
            ));
        }
    }
    Ok(())
}

/// `None` if the mode follows only a number, and there is no new one.
async fn present_limit(
    database: &mut dyn Database,
    query: &Query,
    position: Position,
    settings: &Settings,
) -> Result<Option<Limit>> {
    let limit = Limit { time: horizon(database, settings).await?, number: None };
    if settings.timestamp.is_some() {
        return Ok(Some(limit));
    }
    let rows = all_rows(database, &query.largest_new_number(position, limit, settings)).await?;
    // A value that is no 64-bit integer sets no limit, so that reading its row reports it.
    let largest = rows.iter().flatten().find(|cell| !cell.is_null());
    Ok(largest.map(|cell| Limit { number: decode::integer(cell), ..limit }))
}

/// The time before which a timestamp mode reads: the database's time minus `timestamp.delay.interval.ms`.
async fn horizon(database: &mut dyn Database, settings: &Settings) -> Result<Timestamp> {
    if settings.timestamp.is_none() {
        return Ok(Timestamp::MAX);
    }
    let rows = all_rows(database, settings.dialect.horizon()).await?;
    // With this flag, a time without an offset is read as UTC.
    let has_zone = true;
    let now = rows.iter().flatten().next().and_then(|cell| decode::timestamp(cell, has_zone, &settings.zone));
    now.and_then(|now| now.checked_sub(settings.delay).ok())
        .ok_or_else(|| Error::failed("the database has no valid time"))
}

/// The transactions of PostgreSQL that have written to the table, or have drawn a number from a sequence that no other
/// table owns. For a view, a query, or a table with partitions or children, any table counts. For an exact copy by
/// timestamps, so does any transaction.
async fn writers(
    database: &mut dyn Database,
    table: Option<&TableName>,
    limit: Limit,
    settings: &Settings,
) -> Result<Vec<Writer>> {
    if settings.dialect != Dialect::Postgres {
        return Ok(Vec::new());
    }
    let name = table.map_or("NULL".to_owned(), |table| postgres_literal(&settings.dialect.table(table)));
    // A writer that has started at the limit or later has no rows before it. The horizon ensures that for those that had
    // written by then, if the user may see their start.
    let unless_later = match settings.timestamp {
        Some(_) => format!(
            "AND NOT EXISTS (SELECT 1 FROM pg_catalog.pg_stat_activity a WHERE a.pid = l.pid AND a.xact_start >= '{}')",
            limit.time
        ),
        None => String::new(),
    };
    // `now()` is the start of a transaction, so one that has not written yet can still add earlier rows. A backup only
    // reads, and the transactions of connectors either only read or write at once. Autovacuum has no user.
    let not_yet_writing = if settings.is_exact && settings.timestamp.is_some() && settings.delay.is_zero() {
        format!(
            "UNION SELECT l.virtualtransaction, l.pid
            FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity s ON s.pid = l.pid
            WHERE l.locktype = 'virtualxid' AND l.granted AND s.datname = current_database()
                AND s.usesysid IS NOT NULL AND s.pid <> pg_backend_pid()
                AND s.application_name NOT IN ('pg_dump', 'Vltava') {unless_later}"
        )
    } else {
        String::new()
    };
    let sql = format!(
        "SELECT DISTINCT l.virtualtransaction, l.pid
        FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation
        LEFT JOIN pg_catalog.pg_class t
            ON t.oid = to_regclass({name}) AND t.relkind = 'r' AND NOT t.relispartition AND NOT t.relhassubclass
        WHERE l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
            AND l.mode = 'RowExclusiveLock' AND c.relkind IN ('r', 'p', 'S') AND c.relpersistence <> 't'
            AND c.relnamespace <> 'pg_catalog'::regnamespace
            AND (t.oid IS NULL OR c.oid = t.oid OR c.relkind = 'S' AND NOT EXISTS (
                SELECT 1 FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog.pg_class'::regclass
                    AND d.objid = c.oid AND d.deptype IN ('a', 'i') AND d.refobjid <> t.oid))
            {unless_later}
        {not_yet_writing}"
    );
    let rows = all_rows(database, &sql).await?;
    Ok(rows.iter().map(|row| Writer { id: row[0].to_string(), process: decode::integer(&row[1]) }).collect())
}

/// Whether MySQL has rows after `position` and within `limit` that are not committed.
async fn has_uncommitted_rows(
    database: &mut dyn Database,
    query: &Query,
    position: Position,
    limit: Limit,
    settings: &Settings,
) -> Result<bool> {
    let sql = query.newest_counts(position, limit, MAX_COMPARED, settings);
    // In this order, a row that is deleted or moves beyond the limit between the two reads does not count.
    let committed = counts(database, "READ COMMITTED", &sql, query, settings).await?;
    let all = counts(database, "READ UNCOMMITTED", &sql, query, settings).await?;
    let oldest = committed.keys().next().filter(|_| committed.len() == MAX_COMPARED).copied().unwrap_or(i128::MIN);
    Ok(all.range(oldest..).any(|(rank, count)| committed.get(rank).is_none_or(|committed| committed < count)))
}

/// The number of rows with each number or time.
async fn counts(
    database: &mut dyn Database,
    isolation: &str,
    sql: &str,
    query: &Query,
    settings: &Settings,
) -> Result<BTreeMap<i128, i64>> {
    database.execute(&format!("SET TRANSACTION ISOLATION LEVEL {isolation}"), Vec::new()).await?;
    database.execute(settings.dialect.begin_read(), Vec::new()).await?;
    let rows = all_rows(database, sql).await?;
    database.execute("ROLLBACK", Vec::new()).await?;
    Ok(rows.iter().filter_map(|row| query.rank(&row[0], settings).zip(decode::integer(&row[1]))).collect())
}
