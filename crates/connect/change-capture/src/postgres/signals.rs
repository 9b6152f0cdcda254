//! Signals that travel through the WAL: rows of the signal table, or logical decoding messages if there is none.
//!
//! Every user of the database may write such a message, so the task obeys one only while a session of its own user
//! has the message's digest as its `application_name`. The sender keeps that session until the signal is stored.
//!
//! A signal is a command for the task, such as the request for an incremental snapshot.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use connect_api::{Error, Result};
use connector_support::hex::hex;
use serde_json::json;

use super::catalog::{Catalog, Listed};
use super::config::Settings;
use super::connection::identifier;
use super::offset::Lsn;
use super::pgoutput::Cell;
use super::replication::MESSAGES_VERSION;
use super::wire::literal;
use super::{chunks, publication, slot};
use crate::incremental::{Action, SIGNAL_TABLE, Signal, has_channel};

/// The prefix of a message is this and the name of the slot.
pub(super) const MESSAGE_PREFIX: &str = "vltava.signal.";
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(75);
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The signal in a row of the signal table, whose first three columns are its id, type and data.
pub(super) fn of_row(cells: &[Cell]) -> Result<Signal> {
    let [id, kind, data, ..] = cells else { return Err(Error::data("a signal needs the columns id, type and data")) };
    let [id, kind] = [id, kind].map(|cell| cell.text().unwrap_or_default().to_owned());
    Ok(Signal { id, kind, data: data.text().filter(|text| !text.is_empty()).into() })
}

/// The `application_name` that vouches for a message. PostgreSQL keeps 63 characters, so it has only a part of the
/// digest.
fn session_name(settings: &Settings, content: &[u8]) -> String {
    format!("Vltava signal {:.48}", hex(digest(&SHA256, &[settings.slot().as_bytes(), content].concat()).as_ref()))
}

/// The signal in a message, if [`send`] is waiting for it.
pub(super) async fn of_message(catalog: &Catalog, settings: &Settings, content: &[u8]) -> Result<Option<Signal>> {
    let sql = "SELECT FROM pg_stat_activity WHERE usename = session_user AND application_name = $1";
    if catalog.query(sql, &[&session_name(settings, content)]).await?.is_empty() {
        settings.warn("signal", "ignored", "a signal in a message has expired, or is not from this connector's user");
        return Ok(None);
    }
    Ok(serde_json::from_slice(content).ok())
}

/// The signal table, if one is configured. An error of the kind `Data` says why its rows would not arrive.
pub(super) async fn table(catalog: &Catalog, settings: &Settings) -> Result<Option<Listed>> {
    let Some(name) = &settings.signal_table else { return Ok(None) };
    let table = catalog.tables().await?.into_iter().find(|table| table.id().eq_ignore_ascii_case(name));
    let remedy = format!("run CREATE TABLE {name} (id text PRIMARY KEY, type text NOT NULL, data text)");
    let table = table.ok_or_else(|| Error::data(format!("the signal table does not exist; {remedy}")))?;
    if publication::unpublished(catalog, settings, std::slice::from_ref(&table)).await?.is_some() {
        let remedy = format!("run ALTER PUBLICATION {} ADD TABLE {name}", identifier(settings.publication()));
        return Err(Error::data(format!("the signal table is not published; {remedy}")));
    }
    Ok(Some(table))
}

/// Checks a signal that a user has sent to the connector, and writes it to the source database. The task gets it
/// through its replication slot, in order with the changes.
pub(super) async fn send(settings: &Settings, signal: &Signal) -> Result<()> {
    // This parses the signal's type and data, and fails if they are invalid.
    let action = signal.action()?;
    let catalog = Catalog::connect(&settings.endpoint).await?;
    // A connector with `snapshot.mode=initial_only` does not stream. A slot has no confirmed position while it is being
    // created.
    if !settings.streams() || slot::find(&catalog, settings.slot()).await?.is_none_or(|slot| slot.confirmed.is_none()) {
        return Err(Error::data("the connector has no replication slot; send the signal when its task is streaming"));
    }

    // A request for a snapshot is checked here, so that the sender gets the error. Each job reads one table.
    if let Action::Execute(request) = action {
        let tables = publication::streamed(&catalog, settings).await?;
        let names: Vec<String> = tables.iter().map(Listed::id).collect();
        for job in request.jobs(&settings.config, &names)? {
            // A job with `replaces` makes the sinks remove the rows that it does not read. It can also read a table
            // without a key.
            if let Some(index) = names.iter().position(|name| *name == job.table).filter(|_| !job.replaces) {
                // Any other job needs a key in whose order to read, and `order` fails if the table has none.
                chunks::order(&catalog, &tables[index], &job).await.map_err(|error| error.context(&job.table))?;
            }
        }
    }

    // The signal's commit does not wait for synchronous standbys.
    catalog.execute("SET synchronous_commit = local").await?;
    let Some(table) = table(&catalog, settings).await? else { return send_message(&catalog, settings, signal).await };
    // The column `data` holds JSON as text. Data that is a string is taken to be that text already.
    let data = signal.data.as_str().map_or_else(|| signal.data.to_string(), str::to_owned);
    let values = [&signal.id, &signal.kind, &data].map(|text| literal(text)).join(", ");
    let insert = format!("INSERT INTO {}.{} VALUES ({values})", identifier(&table.schema), identifier(&table.name));
    catalog.execute(&insert).await.map_err(|error| error.context("cannot write the signal"))
}

/// Writes the signal as a logical decoding message, and waits until the task has stored an offset after it.
async fn send_message(catalog: &Catalog, settings: &Settings, signal: &Signal) -> Result<()> {
    // `source` is Debezium's name for the channel through the database.
    if !has_channel(&settings.config, "source") {
        return Err(Error::data("add `source` to `signal.enabled.channels`"));
    }
    // `pgoutput` sends logical decoding messages only from PostgreSQL 14 on.
    if catalog.version < MESSAGES_VERSION as i32 {
        return Err(Error::data(format!("PostgreSQL 13 needs a signal table; set `{SIGNAL_TABLE}`")));
    }
    let content = json!(signal).to_string();
    let name = settings.slot();
    catalog.execute(&format!("SET application_name = '{}'", session_name(settings, content.as_bytes()))).await?;
    // With a transaction id, the commit flushes the message.
    // `false` makes the message non-transactional. The function returns its position.
    let message = format!("pg_logical_emit_message(false, '{MESSAGE_PREFIX}{name}', {})", literal(&content));
    let end: Lsn = catalog.value::<String>(&format!("SELECT {message}::text, txid_current()")).await?.parse()?;
    let deadline = tokio::time::Instant::now() + DELIVERY_TIMEOUT;
    while slot::find(catalog, name).await?.and_then(|slot| slot.confirmed) < Some(end) {
        if tokio::time::Instant::now() >= deadline {
            let remedy = format!("repeat it when the task has caught up, or set `{SIGNAL_TABLE}`");
            return Err(Error::failed(format!(
                "the task did not confirm the signal in {DELIVERY_TIMEOUT:?}; {remedy}"
            )));
        }
        tokio::time::sleep(DELIVERY_POLL_INTERVAL).await;
    }
    Ok(())
}
