//! Signals that travel through the WAL: rows of the signal table, or logical decoding messages if there is none.
//!
//! Every user of the database may write such a message, so it must not contain SQL.

use connect_api::{Error, Result};
use serde_json::json;

use super::catalog::{Catalog, Listed};
use super::config::Settings;
use super::connection::identifier;
use super::pgoutput::Cell;
use super::replication::MESSAGES_VERSION;
use super::wire::literal;
use super::{chunks, publication, slot};
use crate::incremental::{Action, SIGNAL_TABLE, Signal};

/// The prefix of a message is this and the name of the slot.
pub(super) const MESSAGE_PREFIX: &str = "vltava.signal.";

pub(super) fn of_row(cells: &[Cell]) -> Result<Signal> {
    let [id, kind, data, ..] = cells else { return Err(Error::data("a signal needs the columns id, type and data")) };
    let [id, kind] = [id, kind].map(|cell| cell.text().unwrap_or_default().to_owned());
    Ok(Signal { id, kind, data: data.text().filter(|text| !text.is_empty()).into() })
}

pub(super) fn of_message(content: &[u8]) -> Result<Signal> {
    let signal: Signal = serde_json::from_slice(content).map_err(Error::data)?;
    match signal.action()? {
        Action::Execute(request) if request.has_filter() => Err(Error::data(format!("a filter needs `{SIGNAL_TABLE}`"))),
        _ => Ok(signal),
    }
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

/// Checks a signal and writes it. The task gets it in order with the changes, also if it is not running now.
pub(super) async fn send(settings: &Settings, signal: &Signal) -> Result<()> {
    let (action, catalog) = (signal.action()?, Catalog::connect(&settings.endpoint).await?);
    if !settings.streams() || slot::find(&catalog, settings.slot()).await?.is_none_or(|slot| slot.confirmed.is_none()) {
        return Err(Error::data("the connector has no replication slot; send the signal when its task is streaming"));
    }
    if let Action::Execute(request) = action {
        let tables = publication::streamed(&catalog, settings).await?;
        let names: Vec<String> = tables.iter().map(Listed::id).collect();
        for job in request.jobs(&names)? {
            if let Some(index) = names.iter().position(|name| *name == job.table) {
                chunks::order(&catalog, &tables[index], &job).await.map_err(|error| error.context(&job.table))?;
            }
        }
    }
    let statement = if let Some(table) = table(&catalog, settings).await? {
        let data = signal.data.as_str().map_or_else(|| signal.data.to_string(), str::to_owned);
        let values = [&signal.id, &signal.kind, &data].map(|text| literal(text)).join(", ");
        format!("INSERT INTO {}.{} VALUES ({values})", identifier(&table.schema), identifier(&table.name))
    } else if catalog.version < MESSAGES_VERSION as i32 {
        return Err(Error::data(format!("PostgreSQL 13 needs a signal table; set `{SIGNAL_TABLE}`")));
    } else {
        let content = json!(signal).to_string();
        of_message(content.as_bytes())?;
        format!("SELECT pg_logical_emit_message(true, '{MESSAGE_PREFIX}{}', {})", settings.slot(), literal(&content))
    };
    let statement = format!("SET synchronous_commit = local; {statement}");
    catalog.execute(&statement).await.map_err(|error| error.context("cannot write the signal"))
}
