//! Finds the tables that were altered or replaced after a snapshot's view was opened.
//!
//! An online schema change fills a new table, and renames it. The server lets an older view read that table, without
//! the rows that were copied later. The binlog has those rows only under the temporary name. MySQL also hides
//! the rows of a rebuilt partition from an older view, without an error. A view is the snapshot's transaction.

use std::collections::{HashMap, HashSet};

use connect_api::Result;

use super::binlog::{Binlog, Kind};
use super::capture::Capture;
use super::catalog::Name;
use super::input::malformed;
use super::offset::Position;
use super::server::Server;
use super::statement::{Action, Query, Statement};
use super::view::View;
use super::wire::{Wire, if_available};

pub(super) type BuildTimes = HashMap<Name, String>;

/// When one or all of MySQL's partitioned tables were built. A new time reveals a rebuild with `sql_log_bin=0`, which
/// the binlog lacks. The result is empty for MariaDB.
pub(super) async fn build_times(server: &Server, wire: &mut Wire, only: Option<&Name>) -> Result<BuildTimes> {
    let sql = format!(
        "SELECT table_schema, table_name, create_time FROM information_schema.tables
        WHERE create_options LIKE '%partitioned%' AND {}",
        only.map_or_else(|| "TRUE".to_owned(), Name::condition)
    );
    let rows = if server.is_mariadb { Vec::new() } else { wire.rows(&sql).await? };
    Ok(rows.into_iter().map(|[database, table, time]| (Name { database, table }, time)).collect())
}

pub(super) struct Altered {
    /// How far the binlog has been searched.
    position: Position,
    /// The view's tables that no DDL has altered so far, by stored name, which is in lower case if the server ignores
    /// case.
    unchanged: HashSet<Name>,
    built: BuildTimes,
}

impl Altered {
    pub(super) fn since(view: &View, server: &Server) -> Altered {
        let unchanged = view.tables.iter().map(|name| server.stored_name(name.clone())).collect();
        Altered { position: view.offset.position.clone(), unchanged, built: view.built.clone() }
    }

    /// Whether the table was altered, renamed or rebuilt since the view began. The view must hold its metadata lock.
    pub(super) async fn has_changed(&mut self, capture: &mut Capture, name: &Name) -> Result<bool> {
        // `snapshot.mode=initial_only` does not require the privileges for the binlog. Without them, the result is
        // `None`.
        if let Some((statements, end)) = if_available(ddl_since(capture, &self.position).await)? {
            self.unchanged.retain(|name| statements.get(name) != Some(&true));
            self.position = end;
        } else {
            let message = "the snapshot can miss rows during an online schema change; \
                grant REPLICATION SLAVE and REPLICATION CLIENT";
            // This fails the task or warns, as `inexact.copy.handling.mode` says.
            capture.settings.inexact("snapshot", "privilege", message)?;
        }
        let built = build_times(&capture.server, &mut capture.catalog.wire, Some(name)).await?;
        Ok(built.get(name) != self.built.get(name)
            || !self.unchanged.contains(&capture.server.stored_name(name.clone())))
    }
}

/// Reads the binlog from `start` to its current end, and returns the tables and databases that its DDL statements
/// name, with that end. The names are in lower case if the server ignores case. A name's flag is true if a statement
/// has altered or renamed it, and false if it was only created or dropped.
pub(super) async fn ddl_since(capture: &mut Capture, start: &Position) -> Result<(HashMap<Name, bool>, Position)> {
    let mut found = HashMap::new();
    let end = capture.server.end(&mut capture.catalog.wire).await?;
    // `order` is the number of the binlog file and the position within it.
    if end.order() <= start.order() {
        return Ok((found, start.clone()));
    }

    // The server disconnects a reader when another one connects with the same replica id. The id 0 does not displace
    // the task's own binlog stream.
    let replica_id = 0;
    // Without GTIDs, the binlog is read from the position `start`.
    let gtids = None;
    let mut binlog = Binlog::open(&capture.server, replica_id, start, gtids).await?;
    while binlog.position.order() < end.order() {
        let event = binlog.next().await?;
        // Most query events only begin a transaction, and need no parsing. The statement's text ends the event, and
        // follows the NUL after the database's name.
        if event.kind == Kind::Query && !event.body.ends_with(b"\0BEGIN") {
            let query = Query::parse(&event).ok_or_else(|| malformed("a statement"))?;
            // `decode` looks up the statement's character set in the catalog, and returns the text and its
            // classification.
            if let (_, Statement::Ddl(ddl)) = query.decode(&mut capture.catalog).await? {
                for name in ddl.names {
                    *found.entry(capture.server.stored_name(name)).or_default() |= ddl.action == Action::Alter;
                }
            }
        }
    }
    Ok((found, end))
}
