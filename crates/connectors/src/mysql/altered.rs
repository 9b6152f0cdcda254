//! Finds the tables that were altered or replaced after a snapshot's view was opened.
//!
//! An online schema change fills a new table, and renames it. The server lets an older view read that table, without
//! the rows that were copied later. The binlog has those rows only under the temporary name. MySQL also hides
//! the rows of a rebuilt partition from an older view, without an error.

use std::collections::HashSet;

use connect_api::{Error, Result};

use super::binlog::{Binlog, Kind};
use super::capture::Capture;
use super::catalog::Name;
use super::input::malformed;
use super::offset::Position;
use super::server::Server;
use super::statement::{Query, Statement};
use super::view::View;
use super::wire::if_available;

pub(super) struct Altered {
    /// How far the binlog has been searched.
    position: Position,
    unchanged: HashSet<Name>,
}

impl Altered {
    pub(super) fn since(view: &View, server: &Server) -> Altered {
        let unchanged = view.tables.iter().map(|name| server.stored_name(name.clone())).collect();
        Altered { position: view.offset.position.clone(), unchanged }
    }

    /// The view must hold the table's metadata lock. After the error, the task restarts and continues in a new view.
    pub(super) async fn check(&mut self, capture: &mut Capture, name: &Name) -> Result<()> {
        // `snapshot.mode=initial_only` does not require these privileges.
        if if_available(self.search(capture).await)?.is_none() {
            let message = "the snapshot can miss rows during an online schema change; \
                grant REPLICATION SLAVE and REPLICATION CLIENT";
            capture.settings.inexact("snapshot", "privilege", message)
        } else if self.unchanged.contains(&capture.server.stored_name(name.clone())) {
            Ok(())
        } else {
            // The previous table may be one that cannot continue in its middle.
            capture.flush().await?;
            Err(Error::failed("DDL has altered or replaced it; the snapshot continues when the task restarts"))
        }
    }

    async fn search(&mut self, capture: &mut Capture) -> Result<()> {
        let end = capture.server.end(&mut capture.catalog.wire).await?;
        if end.order() <= self.position.order() {
            return Ok(());
        }
        let mut binlog = Binlog::open(&capture.server, 0, &self.position, None).await?;
        while binlog.position.order() < end.order() {
            let event = binlog.next().await?;
            if event.kind == Kind::Query && !event.body.ends_with(b"\0BEGIN") {
                let query = Query::parse(&event).ok_or_else(|| malformed("a statement"))?;
                if let (_, Statement::Ddl(ddl)) = query.decode(&mut capture.catalog).await? {
                    for name in ddl.names.into_iter().filter(|_| ddl.action == "ALTER") {
                        self.unchanged.remove(&capture.server.stored_name(name));
                    }
                }
            }
        }
        self.position = end;
        Ok(())
    }
}
