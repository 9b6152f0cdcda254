//! Opens a *view*: a transaction that sees everything before a binlog position. The snapshot reads the existing rows
//! in it, and the stream then reads the binlog from that position.
//!
//! A commit reaches the binlog before it becomes visible. A lock closes that gap. Without one, the position is at or
//! before the view, so the stream can repeat changes that the snapshot already has, but it misses none.

use std::time::Duration;

use connect_api::{Error, Result};

use super::altered::{BuildTimes, build_times};
use super::catalog::{Catalog, Name};
use super::input::malformed;
use super::offset::{Offset, Position};
use super::server::Server;
use super::wire::{Wire, code, if_available};

const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// The pauses while other sessions finish their statements.
pub(super) const WAITS_MS: [u64; 7] = [0, 1, 4, 15, 60, 120, 200];
/// Lists the statements that are committing. It leaves out the threads that send the binlog.
const COMMITTING: &str = "SELECT thread_id, event_id FROM performance_schema.threads
    LEFT JOIN performance_schema.events_statements_current USING (thread_id)
    WHERE processlist_command NOT LIKE 'Binlog%'
    AND (processlist_state REGEXP '(?i)commit|semi-sync' OR processlist_info REGEXP '(?i)^[^(]*xa +commit')";

pub(super) struct View {
    pub wire: Wire,
    pub offset: Offset,
    pub tables: Vec<Name>,
    /// When the partitioned tables were built. A later rebuild would hide their rows from the view.
    pub built: BuildTimes,
    /// Whether it can include changes after `offset`.
    pub may_be_ahead: bool,
    /// The connection that holds the lock of `snapshot.locking.mode=extended`.
    pub lock: Option<Wire>,
}

/// Whether a view may block commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locking {
    /// For a trial, which only shows sample records.
    Never,
    AsConfigured,
    /// The task made no progress after the last lock. A persistent error must not block the server at each restart.
    IfUnavoidable,
}

impl View {
    /// Opens the transaction, and finds the offset at which the stream continues after it. An offset is a binlog
    /// position with its GTIDs, if the server has any.
    pub(super) async fn open(server: &Server, catalog: &mut Catalog, locking: Locking) -> Result<View> {
        let settings = &server.settings;
        let mut wire = server.connect().await?;
        let may_lock = locking != Locking::Never;
        // `none` takes no lock, `extended` keeps one for the whole snapshot, and the `minimal` modes release it once
        // the view has begun.
        let mode = if may_lock { settings.config.text("snapshot.locking.mode") } else { "none" };
        // MariaDB reports the position of a view, which is exact except for XA commits. So it needs a lock only if it
        // has run `XA PREPARE`. The row has the counter's name and its value.
        let uses_xa = wire.row::<2>("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'").await?[1] != "0";
        let wants_lock = mode == "extended" || (mode != "none" && (!server.is_mariadb || uses_xa));

        // The tables are listed before and after the view begins. If both lists are equal, they are the view's tables.
        let before = catalog.tables().await?;
        // `None` selects all partitioned tables.
        let built = build_times(server, &mut wire, None).await?;
        // Without a lock, a safe position needs GTIDs, or the means to wait for the commits in progress.
        let avoids_lock = wants_lock
            && locking == Locking::IfUnavoidable
            && (server.has_gtids || commits_have_ended(server, &mut wire).await.is_ok());
        let may_flush = true;
        let mut lock = if wants_lock && !avoids_lock { lock(server, &before, may_flush).await? } else { None };
        if wants_lock && !avoids_lock && lock.is_none() {
            let message = "the snapshot started without a lock, so the stream may repeat some of its changes; it needs \
                the privilege RELOAD or LOCK TABLES, and no long statement in progress";
            settings.warn("snapshot", "no lock", message);
        }

        // `streams` is false for `snapshot.mode=initial_only`, where no stream follows the snapshot.
        let mut may_be_ahead = may_lock && settings.streams() && lock.is_none() && (!server.is_mariadb || uses_xa);
        let mut offset = Offset::default();
        // MySQL does not report a view's position, so the offset is read before the view begins. It has the end of the
        // binlog, and the GTIDs of the transactions that are visible now.
        if !server.is_mariadb {
            let end = server.end(&mut wire).await?;
            offset = server.offset_at(&mut wire, end).await?;
            // Without GTIDs, the position can be past commits that are not visible yet. Both the view and the stream
            // would lack them.
            if lock.is_none() && !server.has_gtids && !commits_have_ended(server, &mut wire).await? {
                return Err(Error::failed("the snapshot cannot start while a commit is waiting"));
            }
        }

        let position = begin(server, &mut wire).await?;
        // Once the view exists, commits can continue. Only `extended` keeps the lock for the whole snapshot.
        if let Some(mut lock) = lock.take_if(|_| mode != "extended") {
            lock.query("UNLOCK TABLES").await?;
        }
        // If nothing was committed while the view began, the offset is exact even without a lock.
        if avoids_lock && !server.is_mariadb {
            let end = server.end(&mut wire).await?;
            may_be_ahead &= server.offset_at(&mut wire, end).await? != offset;
        }
        if avoids_lock && may_be_ahead {
            let message = "the snapshot made no progress after its last lock, so it continues without one, and the stream \
                may repeat some of its changes";
            settings.warn("snapshot", "no lock", message);
        }

        if let Some(position) = position {
            offset = server.offset_at(&mut wire, position).await?;
        }
        if settings.streams() {
            // The id distinguishes binlog files with the same name.
            offset.position.file_id = server.identify(&offset.position.file).await?;
        }

        let tables = catalog.tables().await?;
        // Only a trial has `may_lock` false. It just shows sample records, so it accepts a list that has changed.
        if may_lock && tables != before {
            return Err(Error::failed("a table was created or dropped while the snapshot started"));
        }
        Ok(View { wire, offset, tables, built, may_be_ahead, lock })
    }
}

/// Starts a read-only transaction. MariaDB also reports its position.
pub(super) async fn begin(server: &Server, wire: &mut Wire) -> Result<Option<Position>> {
    wire.query(BEGIN).await?;
    if !server.is_mariadb {
        return Ok(None);
    }
    match &wire.rows("SHOW STATUS WHERE variable_name IN ('binlog_snapshot_file', 'binlog_snapshot_position')").await?[..]
    {
        [[_, file], [_, pos]] => Ok(Some(Position::new(file, pos.parse().map_err(|_| malformed("a position"))?))),
        _ => Err(malformed("a position")),
    }
}

/// Blocks commits to `tables` on a new connection, if the user may and the lock comes in time. With `may_flush`, it
/// prefers to block all commits on the server.
/// The lock lasts until the returned connection releases it or closes.
pub(super) async fn lock(server: &Server, tables: &[Name], may_flush: bool) -> Result<Option<Wire>> {
    let mut wire = server.connect().await?;
    let seconds = server.settings.config.count("snapshot.lock.timeout.ms").div_ceil(1000);
    wire.query(&format!("SET lock_wait_timeout = {}", seconds.max(1))).await?;
    // A flush behind a long statement blocks that table until the statement ends, even after the flush has timed out.
    let is_calm = may_flush && rows_vanish(&mut wire, "SHOW OPEN TABLES WHERE in_use > 0").await?;
    // So the global lock is tried only if the tables in use become free. LOCK TABLES is the fallback.
    let list = Vec::from_iter(tables.iter().map(|name| name.sql() + " READ")).join(", ");
    for sql in
        ["FLUSH TABLES WITH READ LOCK".to_owned(), format!("LOCK TABLES {list}")].iter().skip(usize::from(!is_calm))
    {
        match if_available(wire.query(sql).await) {
            Ok(Some(_)) => return Ok(Some(wire)),
            // The user lacks the privilege for this statement.
            Ok(None) => {}
            // A lock wait timeout or a deadlock.
            Err(error) if matches!(code(&error), Some(1205 | 1213)) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Waits a moment for MySQL's commits in progress. After that, a new view sees all that the binlog had before.
/// Returns false if a commit is still waiting, and fails if the server cannot show the commits.
pub(super) async fn commits_have_ended(server: &Server, wire: &mut Wire) -> Result<bool> {
    let has_ended = if_available(rows_vanish(wire, COMMITTING).await)?;
    // With `performance_schema` off, the query succeeds but shows nothing.
    has_ended.filter(|_| server.variable("performance_schema") == "ON").ok_or_else(|| {
        Error::fatal("a snapshot without a lock needs gtid_mode = ON, or performance_schema = ON and SELECT on it")
    })
}

/// Whether each row of a query disappears from its result, while the query is repeated after the pauses of `WAITS_MS`.
async fn rows_vanish(wire: &mut Wire, sql: &str) -> Result<bool> {
    let mut left = wire.rows::<2>(sql).await?;
    for wait in WAITS_MS {
        if !left.is_empty() {
            tokio::time::sleep(Duration::from_millis(wait)).await;
            let now = wire.rows(sql).await?;
            left.retain(|row| now.contains(row));
        }
    }
    Ok(left.is_empty())
}
