//! Signals that travel through the database: rows of the signal table, or a waiting session if there is none.
//!
//! That session holds a named lock, and its statement contains the signal. The task reads the statement from the
//! process list if it is of its own user, and takes a second lock when the signal is stored. Nothing is written.
//!
//! A signal is a command for the task, such as the request for an incremental snapshot.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use connect_api::{Error, Result};
use connector_support::hex::{hex, unhex};
use serde_json::json;

use super::backfill::{self, Backfill};
use super::capture::Capture;
use super::catalog::{Catalog, Name};
use super::config::Settings;
use super::rows::Cell;
use super::server::Server;
use super::table::Table;
use super::wire::literal;
use crate::incremental::{Action, SIGNAL_TABLE, Signal, has_channel};

const DELIVERY_SECONDS: u32 = 75;
/// The process list has 65,535 characters of a statement.
const MAX_SIGNAL_BYTES: usize = 30_000;

/// The signal in a row of the signal table, whose first three columns are its id, type and data.
pub(super) fn of_row(table: &Table, cells: &[Cell]) -> Result<Signal> {
    let mut texts = cells.iter().zip(&table.definition.columns).map(|(cell, column)| match cell {
        Cell::Bytes(bytes) => column.charset.decode(bytes).unwrap_or_default().to_string(),
        Cell::Integer(number) => number.to_string(),
        _ => String::new(),
    });
    let mut next = || texts.next().ok_or_else(|| Error::data("a signal needs the columns id, type and data"));
    Ok(Signal { id: next()?, kind: next()?, data: Some(next()?).filter(|text| !text.is_empty()).into() })
}

pub(super) fn missing_table(name: &Name) -> Error {
    let columns = "id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data text";
    Error::data(format!("the signal table does not exist; run CREATE TABLE {name} ({columns})"))
}

/// The quoted name of a lock. An empty `content` gives the sender's lock, and a signal's hex text gives the lock that
/// confirms that signal.
fn lock_name(settings: &Settings, content: &str) -> String {
    let name = format!("{} {content}", settings.config.text("database.server.id"));
    // The name of a lock has at most 64 characters, so it holds only a part of the digest.
    format!("'vltava signal {:.48}'", hex(digest(&SHA256, name.as_bytes()).as_ref()))
}

/// The task's side of the session channel.
#[derive(Default)]
pub(super) struct Inbox {
    /// The hex text of the last signal that the task has taken. Its sender repeats the statement until it is confirmed.
    last: String,
    /// The batch whose offset has the last signal, until that is confirmed.
    ticket: Option<u64>,
}

impl Inbox {
    /// Confirms the last signal once it is stored, and passes a waiting one to `backfill`, which runs incremental
    /// snapshots.
    pub(super) async fn poll(&mut self, capture: &mut Capture, backfill: &mut Backfill) -> Result<()> {
        let settings = capture.settings.clone();
        let wire = &mut capture.catalog.wire;
        // `source` is Debezium's name for the channel through the database.
        if settings.signal_table.is_some() || !has_channel(&settings.config, "source") {
            return Ok(());
        }

        // `stored` has the number of the last batch whose offset is stored. The new lock confirms the signal, and
        // replaces the previous confirmation.
        if self.ticket.take_if(|ticket| *capture.stored.borrow() >= *ticket).is_some() {
            wire.query(&format!("DO RELEASE_ALL_LOCKS(), GET_LOCK({}, 0)", lock_name(&settings, &self.last))).await?;
        }

        // The result is the connection id of the lock's holder, or empty if no sender waits.
        let [sender] = wire.row(&format!("SELECT IS_USED_LOCK({})", lock_name(&settings, ""))).await?;
        let Ok(sender) = sender.parse::<u64>() else { return Ok(()) };
        let sql = format!("SELECT user, info FROM information_schema.processlist WHERE id = {sender}");
        let [user, statement] = wire.row(&sql).await?;
        // The signal is the statement's first string, in hex.
        let content = statement
            .split('\'')
            .nth(1)
            .filter(|content| *content != self.last && user == settings.config.text("database.user"));
        if let Some(signal) = content.and_then(unhex).and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
            backfill.signal(capture, Ok(signal)).await?;
            // The batch stores the signal's effect in its offset, and `capture.ticket` is then that batch's number.
            capture.flush().await?;
            self.last = content.unwrap_or_default().to_owned();
            self.ticket = Some(capture.ticket);
        }
        Ok(())
    }
}

/// Checks a signal and passes it to the task. Without a signal table, it waits for the task's confirmation.
pub(super) async fn send(server: &Arc<Server>, signal: &Signal) -> Result<()> {
    let settings = &server.settings;
    // The catalog is a MySQL connection, `wire`, with the queries for the captured tables and their definitions.
    let mut catalog = Catalog::connect(server).await?;
    // `source` is Debezium's name for the channel through the database. Only `initial_only` does not stream.
    if !settings.streams() || !has_channel(&settings.config, "source") {
        return Err(Error::data(
            "signals need `source` in `signal.enabled.channels`, and a `snapshot.mode` that streams",
        ));
    }

    // A request for a snapshot is checked here, so that the sender gets the error. Each job reads one table.
    if let Action::Execute(request) = signal.action()? {
        let tables = catalog.tables().await?;
        let ids = Vec::from_iter(tables.iter().map(Name::to_string));
        for job in request.jobs(&settings.config, &ids)? {
            // `tables` is sorted by these ids. A job that `replaces` is a repair: the downstream copies of the table
            // then remove the rows that it did not read. Such a job can also read a table without a key.
            if let Some(index) = ids.binary_search(&job.table).ok().filter(|_| !job.replaces) {
                // Any other job needs a key in whose order to read.
                let definition = catalog.describe(&tables[index]).await?.unwrap_or_default();
                backfill::key(&definition, &job).map_err(|error| error.context(&job.table))?;
            }
        }
    }

    if let Some(name) = &settings.signal_table {
        catalog.describe(name).await?.ok_or_else(|| missing_table(name))?;
        let data = signal.data.as_str().map_or_else(|| signal.data.to_string(), str::to_owned);
        let values = [&signal.id, &signal.kind, &data].map(|text| literal(text)).join(", ");
        // Without strict mode, the server would truncate a signal that is too long for its columns.
        catalog.wire.query("SET sql_mode = 'STRICT_ALL_TABLES'").await?;
        let written =
            catalog.wire.query(&format!("INSERT INTO {} (id, type, data) VALUES ({values})", name.sql())).await;
        return written.map(drop).map_err(|error| error.context("cannot write the signal"));
    }

    // The time tells a repeated signal from the previous one.
    let content = json!({"id": signal.id, "type": signal.kind, "data": signal.data, "time": jiff::Timestamp::now().as_microsecond()});
    let content = hex(content.to_string().as_bytes());
    // Hex takes two characters for each byte.
    if content.len() > 2 * MAX_SIGNAL_BYTES {
        return Err(Error::data(format!("a signal of more than {MAX_SIGNAL_BYTES} bytes needs `{SIGNAL_TABLE}`")));
    }

    let own = lock_name(settings, "");
    let confirmation = lock_name(settings, &content);
    // LENGTH only puts the signal into the statement, and SLEEP keeps that in the process list, so the loop runs four
    // times a second. The task finds this session as the holder of the lock `own`, which lets one sender through at a
    // time. The last column is NULL, which `row` returns as empty, until the task holds the confirmation lock.
    let wait = format!("SELECT LENGTH('{content}'), GET_LOCK({own}, 0), SLEEP(0.25), IS_USED_LOCK({confirmation})");
    for _ in 0..DELIVERY_SECONDS * 4 {
        if !catalog.wire.row::<4>(&wait).await?[3].is_empty() {
            return Ok(());
        }
    }
    let remedy = format!("repeat it when the task is streaming, or set `{SIGNAL_TABLE}`");
    Err(Error::failed(format!("the task did not confirm the signal in {DELIVERY_SECONDS} s; {remedy}")))
}
