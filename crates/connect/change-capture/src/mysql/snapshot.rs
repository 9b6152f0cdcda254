//! Reads the existing rows in one view, table by table and in key order.
//!
//! The view is a transaction that sees the database at one binlog position. The cursor, which is part of the offset,
//! has the snapshot's progress. A row's marker is its `source.snapshot`, which identifies the first and the last rows.

use std::ops::ControlFlow;
use std::time::Duration;

use connect_api::{Config, Error, Result};
use serde_json::json;

use super::altered::Altered;
use super::capture::Capture;
use super::catalog::Name;
use super::charset::Charset;
use super::offset::Cursor;
use super::select::{Order, Select};
use super::view::View;
use super::wire::{Wire, code, if_available};
use crate::debezium::envelopes::set_marker;
use crate::debezium::keys::snapshot_query;
use crate::debezium::packed::checksum;
use crate::debezium::waiting::{self, Reread};

/// A query that sorts or filters a large table can be silent for long.
const READ_TIMEOUT: Duration = Duration::from_secs(86_400);
const DDL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// A checksum of the include and exclude lists. An unfinished snapshot starts again if it changes.
pub(super) fn selection(config: &Config) -> u32 {
    let lists = config.properties().iter().filter(|(key, _)| key.ends_with(".list"));
    checksum(&Vec::from_iter(lists.map(|(key, value)| format!("{key}={value}"))).concat())
}

/// Fails if the user may not read a table, or if a query is invalid. It runs before the view blocks commits.
pub(super) async fn check(capture: &mut Capture) -> Result<()> {
    let settings = capture.settings.clone();
    let cursor = capture.offset.snapshot.clone().unwrap_or_default();
    for name in capture.catalog.tables().await? {
        let id = name.to_string();
        let wire = &mut capture.catalog.wire;
        // Tables are read in the order of their names. The comparison selects those after the cursor's table, and that
        // table itself unless it is complete.
        if (&id, false) >= (&cursor.table, cursor.is_complete) && settings.selection.snapshots(&id)? {
            let outcome = match snapshot_query(&settings.config, &id) {
                Some(sql) => Select::prepare(wire, sql).await.map(drop),
                None => wire.query(&format!("SELECT * FROM {} LIMIT 0", name.sql())).await.map(drop),
            };
            outcome.map_err(|error| error.context(format_args!("cannot read {name}")))?;
        }
    }
    Ok(())
}

/// Reads the tables of `view` that the cursor has not passed. `is_resumed` says that the snapshot began in another
/// view.
///
/// A full batch is sent only when another row follows. So the last row is still there when its marker is known.
///
/// It ends early, with its cursor in the offset, if only the end of the view can release a table.
pub(super) async fn run(capture: &mut Capture, mut view: View, is_resumed: bool) -> Result<()> {
    capture.host.set_detail("phase", "snapshot".into());
    // An incremental snapshot that is in progress must start again. Otherwise the copies of its table would remove
    // the rows that this snapshot repeats, because those lack the incremental snapshot's marks.
    capture.queue.abandon_read();
    view.wire.timeout = READ_TIMEOUT;
    // A rollback to this savepoint releases the tables that were read since, and keeps the view.
    view.wire.query("SAVEPOINT unlocked").await?;

    // `Altered` tracks which of the view's tables DDL has changed since the view began.
    let mut altered = Altered::since(&view, &capture.server);
    // A view that is ahead of its position has changes that the stream repeats.
    let may_repeat = is_resumed || view.may_be_ahead;
    for (index, name) in view.tables.iter().enumerate() {
        let id = name.to_string();
        let cursor = capture.offset.snapshot.clone().unwrap_or_default();
        // This skips the tables before the cursor's, and that one if it is complete.
        if (&id, false) >= (&cursor.table, cursor.is_complete) && capture.settings.selection.snapshots(&id)? {
            let outcome = read(capture, &mut view.wire, &mut altered, &view.tables, index, cursor, may_repeat).await;
            if outcome.map_err(|error| error.context(format_args!("cannot read {name}")))?.is_break() {
                drop(view);
                return capture.flush().await;
            }
            // On MySQL, this releases the table's metadata lock, behind which DDL and then all other statements would wait.
            view.wire.query("ROLLBACK TO unlocked").await?;
        }
    }

    drop(view);
    // This closes the connection that blocks writers with `snapshot.locking.mode=extended`.
    capture.lock = None;
    if let Some(last) = capture.events.envelopes.records.last_mut() {
        set_marker(last, "last");
    }
    capture.offset.snapshot = None;
    capture.host.set_detail("snapshot", serde_json::Value::Null);
    capture.flush().await
}

/// Takes the table's metadata lock, which keeps its definition as it is.
/// It fails if DDL has altered the table since the view began, because the view could then lack rows.
async fn lock(capture: &mut Capture, wire: &mut Wire, altered: &mut Altered, name: &Name) -> Result<()> {
    wire.query(&format!("SELECT 1 FROM {} LIMIT 0", name.sql())).await?;
    if !Box::pin(altered.has_changed(capture, name)).await? {
        return Ok(());
    }
    wire.query("ROLLBACK TO unlocked").await?;
    // The previous table may be one that cannot continue in its middle.
    // So the offset after its end is sent before the task fails.
    capture.flush().await?;
    Err(Error::failed("DDL has altered or replaced it; the snapshot continues when the task restarts"))
}

/// Waits until the worker has taken the batch, without holding up DDL on `tables`, of which the one at `index` is being
/// read. See [`waiting`]. It breaks if the view has to end.
/// `is_ordered` says that the current table is read in key order.
async fn wait_unlocked(
    capture: &mut Capture,
    wire: &mut Wire,
    tables: &[Name],
    index: usize,
    is_ordered: bool,
) -> Result<ControlFlow<()>> {
    wire.query("ROLLBACK TO unlocked").await?;
    let batches = capture.batches.clone();
    let mut unblocked = std::pin::pin!(waiting::until_unblocked(&batches));
    if !capture.server.is_mariadb {
        unblocked.await?;
        return capture.flush().await.map(ControlFlow::Continue);
    }
    // MariaDB keeps the locks until the transaction ends. A new view repeats rows of tables without a key, so in that
    // case the snapshot keeps this one until DDL waits for it.
    // A new view can take over only if this table and all later ones have a key, and if the connector
    // streams the binlog afterwards, which it does unless `snapshot.mode` is `initial_only`.
    let mut can_resume = is_ordered && capture.settings.streams();
    for name in &tables[index + 1..] {
        can_resume = can_resume && capture.catalog.describe(name).await?.is_none_or(|table| !table.key.is_empty());
    }
    while !can_resume && !has_waiting_ddl(&mut capture.catalog.wire, &tables[..=index]).await? {
        if let Ok(outcome) = tokio::time::timeout(DDL_CHECK_INTERVAL, &mut unblocked).await {
            outcome?;
            return capture.flush().await.map(ControlFlow::Continue);
        }
    }
    Ok(ControlFlow::Break(()))
}

/// Whether DDL waits for one of `tables`. A statement that waits for an exclusive lock blocks new readers, so a read
/// that may not wait then fails.
async fn has_waiting_ddl(wire: &mut Wire, tables: &[Name]) -> Result<bool> {
    for name in tables {
        let sql = format!("SET STATEMENT lock_wait_timeout = 0 FOR SELECT 1 FROM {} LIMIT 0", name.sql());
        // `if_available` ignores a missing table or privilege, and syntax that the server does not know.
        match if_available(wire.query(&sql).await) {
            Err(error) if code(&error) == Some(LOCK_WAIT_TIMEOUT) => return Ok(true),
            outcome => drop(outcome?),
        }
    }
    Ok(false)
}

/// Reads the table at `index`, after the key in `stored` if it can continue there. `wire` is the view's connection.
/// It returns `Break` if only the end of the view can release a table's lock, as on MariaDB.
/// `may_repeat` says that consumers can get rows of this table twice.
async fn read(
    capture: &mut Capture,
    wire: &mut Wire,
    altered: &mut Altered,
    tables: &[Name],
    index: usize,
    stored: Cursor,
    may_repeat: bool,
) -> Result<ControlFlow<()>> {
    let name = &tables[index];
    let tables_left = tables.len() - index;
    let settings = capture.settings.clone();
    let missing = "it is gone, or the user lacks SELECT on the whole table";

    // Another connection needs this id to cancel the query.
    let [connection] = wire.row("SELECT CONNECTION_ID()").await?;
    lock(capture, wire, altered, name).await?;
    let mut definition = capture.describe(name).await?.ok_or_else(|| Error::failed(missing))?;
    let custom = snapshot_query(&settings.config, &name.to_string());
    // The expressions of a user's query need not have the character sets of the columns.
    // So its results are converted to UTF-8. With NULL, the server sends each column in its own character set.
    wire.query(&format!("SET character_set_results = {}", custom.map_or("NULL", |_| "utf8mb4"))).await?;
    if custom.is_some() {
        for column in definition.columns.iter_mut() {
            column.charset = Charset::Utf8;
        }
    }

    // `Table` adds the schemas and conversions for the events to the definition.
    let table = capture.table(definition)?;
    if !table.definition.is_transactional {
        table.warn(
            "engine",
            "writers wait while the snapshot reads this table, and it can include later changes; use InnoDB",
        );
    }
    // Repeated rows do harm only without a key. With `auto.repair`, the report requests a later read of the table,
    // which removes them. Otherwise the repeats can only be reported to the user.
    if may_repeat && !table.has_key() && capture.repairs.is_automatic() {
        capture.repairs.report_repeats(&mut capture.queue, &table.id);
    } else if may_repeat && !table.has_key() {
        let message = "the snapshot was interrupted or has no lock, so a copy of this table without a key can get rows \
            twice; give it a key, or delete the topics and reset the offsets";
        capture.report_repeats(&table.id, "repeated", message)?;
    }

    // A user's query runs as it is, without an order.
    let order = Order { table: &table, key: if custom.is_some() { &[] } else { &table.definition.key } };
    // `signature` changes with the key's columns, types and collations. A stored key is valid only for the same one.
    let mut cursor = Cursor {
        table: name.to_string(),
        order: order.signature(),
        last: None,
        is_complete: false,
        selection: selection(&settings.config),
    };

    // An update may have moved an unread row's key to before `last`. Only the binlog stream after the snapshot delivers
    // that row, so without `streams` the table is read from its start.
    let is_begun = stored.table == cursor.table;
    let last = stored.last.as_ref().filter(|_| is_begun && stored.order == cursor.order && settings.streams());
    if is_begun && last.is_none() {
        // Repeated rows are normal without exactly-once delivery, and `report_restart` then does nothing.
        let reason = "continuing needs an unchanged unique key, no custom query, and a `snapshot.mode` that streams";
        capture.report_restart(&table.id, reason)?;
    }

    // The query selects the rows after the key `last` in key order, or all rows if that is `None`.
    let sql = |last: Option<&_>| custom.map_or_else(|| order.query(&order.bound(">", last), ""), str::to_owned);
    let mut select = Select::start(wire, &sql(last), &table, custom.is_some()).await?;
    // The marker of the first row is `true`, like that of any other row, if the table continues in its middle.
    let mut source = capture.snapshot_source(match last {
        Some(_) => "true",
        None if stored.table.is_empty() => "first",
        None => "first_in_data_collection",
    });

    let mut cells = Vec::new();
    let mut rows = 0_u64;
    // If a query without an order has to run again, `reread` skips the rows that were emitted before. It fails if their
    // checksum shows that the rows have come in another order.
    let mut reread = Reread::default();
    loop {
        let row = select.next(wire, &mut cells).await?;
        if reread.skips(row.as_deref())? {
            continue;
        }
        let Some(row) = row else { break };

        if capture.is_full() {
            let estimate = table.definition.estimated_rows;
            let detail = json!({"table": cursor.table, "table_rows_read": rows, "table_rows_estimated": estimate, "tables_left": tables_left});
            capture.host.set_detail("snapshot", detail);
            // The worker is not taking batches, for example because the connector is paused. So the snapshot releases
            // its locks, waits, and runs the query again after the last row of the full batch.
            if waiting::is_blocked(&capture.batches).await {
                // This closes the connection that blocks writers with `snapshot.locking.mode=extended`.
                capture.lock = None;
                select.cancel(wire, &connection, &mut capture.catalog.wire).await?;
                if Box::pin(wait_unlocked(capture, wire, tables, index, !order.key.is_empty())).await?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                lock(capture, wire, altered, name).await?;
                select = Select::start(wire, &sql(cursor.last.as_ref().or(last)), &table, custom.is_some()).await?;
                reread.restart();
                continue;
            }
            capture.flush().await?;
        }

        if order.key.is_empty() {
            reread.add(&row);
        }
        source.marker = if rows == 0 { source.marker } else { "true" };
        // `r` is Debezium's operation for a row of a snapshot.
        capture.events.row("r", &table, &cells, &source)?;
        rows += 1;
        capture.batch_bytes += row.len();
        // The cursor matters only at the end of a batch, where it is stored. `literals` is the row's key in SQL, or
        // `None` if the read has no order or the key has a null.
        if capture.is_full() {
            cursor.last = order.literals(&cells);
            capture.offset.snapshot = Some(cursor.clone());
        }
    }

    // Without new rows, the last record belongs to another table, or has been sent.
    if rows > 0 {
        capture.offset.snapshot = Some(Cursor { is_complete: true, ..cursor });
        // The very first row of the snapshot keeps its marker, even if it is its table's only row.
        if let Some(last) = capture.events.envelopes.records.last_mut().filter(|_| source.marker != "first") {
            set_marker(last, "last_in_data_collection");
        }
    }
    Ok(ControlFlow::Continue(()))
}
