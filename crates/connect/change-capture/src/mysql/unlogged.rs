//! Finds the tables that were created or rebuilt without a statement in the binlog, so that `auto.repair` reads them.
//!
//! On a server with GTIDs, the output of mysqldump turns the binlog off. So only the catalog shows its restore, as a
//! creation time that no logged statement on that table has reached. Times are seconds on the server's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{Result, SourceOffset};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::capture::Capture;
use super::catalog::Name;
use super::input::malformed;
use super::offset::Position;
use super::wire::Wire;
use crate::incremental::{Cause, Effect};

/// The key of the source offset for [`Known`], as JSON text.
const OFFSET_KEY: &str = "vltava_created";
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a check is at least this many times as long as its query, which is slow in a large catalog.
const PAUSE_FACTOR: u32 = 100;
/// A check leaves newer tables to the next one, because more can follow within the same second.
const SETTLING_SECONDS: i64 = 2;
/// The limit on the entries of `Known::logged`. Beyond it, a statement is not noted, so a table that it creates looks
/// unlogged and is read again.
const MAX_LOGGED_TABLES: usize = 2048;
const MESSAGE: &str = "the table was created or rebuilt without a statement in the binlog, as by the restore of a dump";

#[derive(Deserialize, Serialize)]
struct Known {
    /// The tables of another server have other times.
    server_id: String,
    /// The creation times up to this one need no further check.
    checked: i64,
    /// For each table, the time at which the last statement on it since the last check has ended. The key is the stored
    /// name, which is the form that the server compares under `lower_case_table_names`.
    logged: BTreeMap<String, i64>,
}

/// The catalog's new tables, which wait until the stream has reached the `end` of the binlog at that time.
/// `time` is the latest creation time that it covers.
struct Check {
    time: i64,
    created: Vec<(Name, i64)>,
    end: Position,
}

pub(super) struct Unlogged {
    known: Known,
    pending: Option<Check>,
    next_check: Instant,
}

/// The server's time, in seconds since 1970.
async fn now(wire: &mut Wire) -> Result<i64> {
    let [time] = wire.row("SELECT UNIX_TIMESTAMP()").await?;
    time.parse().map_err(|_| malformed("a time"))
}

impl Unlogged {
    /// `None` without `auto.repair`.
    pub(super) async fn load(capture: &mut Capture, stored: Option<&SourceOffset>) -> Result<Option<Unlogged>> {
        if !capture.repairs.is_automatic() {
            return Ok(None);
        }
        let server_id = capture.server.variable("server_id").to_owned();
        let stored = stored.and_then(|stored| serde_json::from_str::<Known>(stored.get(OFFSET_KEY)?.as_str()?).ok());
        let known = match stored.filter(|known| known.server_id == server_id) {
            Some(known) => known,
            // Without stored times for this server, only the tables that are created from now on are checked.
            None => Known { server_id, checked: now(&mut capture.catalog.wire).await?, logged: BTreeMap::new() },
        };
        Ok(Some(Unlogged { known, pending: None, next_check: Instant::now() }))
    }

    pub(super) fn write(&self, offset: &mut SourceOffset) {
        offset.insert(OFFSET_KEY.to_owned(), serde_json::json!(self.known).to_string().into());
    }

    /// Notes that a statement on the table with this stored name has ended by `time`.
    pub(super) fn note(&mut self, name: &Name, time: i64) {
        let logged = &mut self.known.logged;
        if logged.len() < MAX_LOGGED_TABLES {
            logged.entry(name.to_string()).and_modify(|known| *known = time.max(*known)).or_insert(time);
        }
    }
}

/// Reports a captured table once if no statement explains its creation time. The stream must have passed that time.
/// With `auto.repair`, the report causes a new read of the table.
pub(super) async fn examine(capture: &mut Capture, name: &Name, created: i64) -> Result<()> {
    let Some(unlogged) = &mut capture.unlogged else { return Ok(()) };
    let stored = capture.server.stored_name(name.clone());
    let Known { checked, logged, .. } = &unlogged.known;
    if created <= *checked || logged.get(&stored.to_string()).is_some_and(|time| created <= *time) {
        return Ok(());
    }
    // The entry keeps later calls from reporting the same creation again.
    unlogged.note(&stored, created);
    capture.report(name, Cause::new(Effect::Differs, name, "DDL", MESSAGE)).await
}

/// Starts or ends a check of all tables, if it is time for that. The stream is at `position`. Without `auto.repair`,
/// `capture.unlogged` is `None` and nothing is checked.
pub(super) async fn poll(capture: &mut Capture, position: &Position) -> Result<()> {
    let Capture { unlogged: Some(unlogged), catalog, server, settings, .. } = capture else { return Ok(()) };
    let start = Instant::now();
    if unlogged.pending.is_none() && start >= unlogged.next_check {
        let time = now(&mut catalog.wire).await? - SETTLING_SECONDS;
        let sql = format!(
            "SELECT table_schema, table_name, UNIX_TIMESTAMP(create_time) FROM information_schema.tables
            WHERE table_schema NOT IN ('information_schema', 'performance_schema', 'sys', 'mysql')
            AND table_type = 'BASE TABLE' AND UNIX_TIMESTAMP(create_time) BETWEEN {} + 1 AND {time}",
            unlogged.known.checked
        );
        let mut created = Vec::new();
        for [database, table, time] in catalog.wire.rows(&sql).await? {
            let name = Name { database, table };
            if settings.captures(&name)? {
                created.push((name, time.parse().map_err(|_| malformed("a time"))?));
            }
        }
        unlogged.next_check = Instant::now() + MIN_CHECK_INTERVAL.max(start.elapsed() * PAUSE_FACTOR);
        unlogged.pending = Some(Check { time, created, end: server.end(&mut catalog.wire).await? });
    }

    // A statement that explains a creation time is in the binlog before the check's `end`. So the check waits until the
    // stream has got there, and has passed each such statement to `note`.
    let Some(check) = unlogged.pending.take_if(|check| position.order() >= check.end.order()) else { return Ok(()) };
    for (name, created) in &check.created {
        examine(capture, name, *created).await?;
    }
    if let Some(Unlogged { known, .. }) = &mut capture.unlogged {
        // `checked` advances only to the newest creation time that was seen, so the next query covers the rest again.
        known.checked = check.created.iter().map(|(_, created)| *created).fold(known.checked, i64::max);
        // An earlier statement cannot explain the creation times that later checks find.
        known.logged.retain(|_, time| *time > check.time);
    }
    Ok(())
}
