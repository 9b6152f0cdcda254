//! The server that a task reads: its settings, its binlog files, and whether it still has a stored offset.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::{Error, Result};
use connector_support::hex::unhex;

use super::binlog::{Binlog, FIRST_POSITION};
use super::catalog::{Catalog, Name};
use super::config::Settings;
use super::connection::Purpose;
use super::gtid::GtidSet;
use super::input::malformed;
use super::offset::{Offset, Position};
use super::statement::has_cascade;
use super::wire::{Wire, code, if_available, literal};

/// The variables that change capture depends on, and their values. MariaDB lacks the last.
const REQUIRED: [(&str, &str); 3] =
    [("binlog_format", "ROW"), ("binlog_row_image", "FULL"), ("binlog_row_value_options", "")];
const SHOW_GENERATED_KEYS: &str = "show_gipk_in_create_table_and_information_schema";
/// The end of the characters whose weights are read. From here on, names that differ in more than case are different.
const END_OF_ACCENTS: char = '\u{2000}';
const CANNOT_READ_BINLOG: u16 = 1236;

pub(super) struct Server {
    pub settings: Arc<Settings>,
    pub is_mariadb: bool,
    pub has_gtids: bool,
    variables: HashMap<String, String>,
    /// The statement that shows the end of the binlog. Its name depends on the server's version.
    status_query: &'static str,
    /// The weight of each character in the collation of names.
    weights: Vec<[u8; 2]>,
}

impl Server {
    /// Connects once to read the server's variables, and how it compares names.
    pub(super) async fn inspect(settings: Settings) -> Result<Arc<Server>> {
        let mut wire = settings.endpoint.connect(Purpose::Sql).await?;
        let sql = "SHOW GLOBAL VARIABLES WHERE variable_name LIKE 'binlog%' OR variable_name IN ('version', 'hostname',
            'server_id', 'server_uuid', 'log_bin', 'gtid_mode', 'lower_case_table_names', 'log_slave_updates', 'log_replica_updates',
            'performance_schema', 'innodb_native_foreign_keys') OR variable_name LIKE 'show_gipk%'";
        let variables = wire.rows(sql).await?.into_iter().map(|[name, value]| (name, value)).collect();
        // Error 1064 is a syntax error, so the server knows only the statement's older name.
        let is_old = wire.query("SHOW BINARY LOG STATUS").await.is_err_and(|error| code(&error) == Some(1064));
        let status_query = if is_old { "SHOW MASTER STATUS" } else { "SHOW BINARY LOG STATUS" };
        // `savepoint_name` needs these weights, which have two bytes for each character.
        let letters = literal(&String::from_iter('\0'..END_OF_ACCENTS));
        let [weights] = wire.row(&format!("SELECT HEX(WEIGHT_STRING({letters} COLLATE utf8mb4_general_ci))")).await?;
        let weights = unhex(&weights).ok_or_else(|| malformed("a collation"))?.as_chunks().0.to_vec();

        let mut server = Server {
            settings: Arc::new(settings),
            is_mariadb: false,
            has_gtids: false,
            variables,
            status_query,
            weights,
        };
        server.is_mariadb = server.variable("version").contains("MariaDB");
        server.has_gtids = server.is_mariadb || server.variable("gtid_mode") == "ON";
        Ok(Arc::new(server))
    }

    /// The value at the task's start, which is empty if the server lacks the variable.
    pub(super) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// A statement's name of a table in the form that the server compares.
    pub(super) fn stored_name(&self, name: Name) -> Name {
        match self.variable("lower_case_table_names") {
            "0" => name,
            _ => Name::new(&name.database.to_lowercase(), &name.table.to_lowercase()),
        }
    }

    /// The name of a savepoint without case and accents, as the server compares it.
    /// Characters with the same weight are equal. Beyond the known weights, only the case is folded.
    pub(super) fn savepoint_name(&self, name: &str) -> String {
        let fold = |letter: char| match self.weights.get(letter as usize) {
            Some(weight) => char::from_u32(u16::from_be_bytes(*weight).into()),
            None => letter.to_uppercase().next(),
        };
        name.chars().filter_map(fold).collect()
    }

    /// Whether the task streams, as it does unless `snapshot.mode` is `initial_only`, from a binlog that lacks the
    /// names of columns. The task then keeps a schema history, from which it takes them.
    pub(super) fn needs_history(&self) -> bool {
        self.settings.streams() && self.variable("binlog_row_metadata") != "FULL"
    }

    /// Whether this DDL has a foreign key whose CASCADE or SET NULL changes rows without events. InnoDB's native
    /// foreign keys do that, and only MySQL 9.6 and later can turn them off.
    pub(super) fn misses_cascades(&self, ddl: &str) -> bool {
        self.settings.streams() && self.variable("innodb_native_foreign_keys") != "OFF" && has_cascade(ddl)
    }

    pub(super) fn check_cascades(&self, name: &Name, ddl: &str) -> Result<()> {
        if self.misses_cascades(ddl) { self.report_cascades(name) } else { Ok(()) }
    }

    /// Fails or warns, as `inexact.copy.handling.mode` says.
    pub(super) fn report_cascades(&self, tables: impl std::fmt::Display) -> Result<()> {
        let message = "the binlog lacks the changes that CASCADE and SET NULL make, so copies keep the old rows; \
            give copies the same foreign key, or change these rows with statements";
        self.settings.inexact(tables, "foreign key", message)
    }

    pub(super) async fn connect(&self) -> Result<Wire> {
        self.connect_for(Purpose::Sql).await
    }

    /// Positions belong to one server, so all connections of a task must reach the same.
    pub(super) async fn connect_for(&self, purpose: Purpose) -> Result<Wire> {
        let mut wire = self.settings.endpoint.connect(purpose).await?;
        if wire.row("SELECT @@global.server_id, @@hostname").await?
            != ["server_id", "hostname"].map(|name| self.variable(name))
        {
            return Err(Error::failed("`database.hostname` now leads to another server; it must not balance the load"));
        }
        // A global time limit would end the query of a long snapshot.
        wire.query(if self.is_mariadb { "SET max_statement_time = 0" } else { "SET max_execution_time = 0" }).await?;
        // The binlog has a generated primary key even if the catalog hides it.
        if !self.variable(SHOW_GENERATED_KEYS).is_empty() {
            wire.query(&format!("SET {SHOW_GENERATED_KEYS} = ON")).await?;
        }
        Ok(wire)
    }

    /// Fails with the remedies if the binlog would lack changes, or if the user cannot read it.
    pub(super) async fn check(&self, catalog: &mut Catalog, tables: &[Name]) -> Result<()> {
        if self.variable("binlog_row_metadata").is_empty() {
            return Err(Error::fatal("change capture needs MySQL 8.0 or MariaDB 10.5, or later"));
        } else if self.variable("log_bin") != "ON" {
            return Err(Error::fatal("the binlog is off; add `log_bin` to the server's option file, and restart it"));
        } else if !self.settings.streams() {
            return Ok(());
        }

        let mut remedies = Vec::new();
        let wire = &mut catalog.wire;
        // MariaDB has no SET PERSIST, so the setting would not survive a restart.
        let (scope, rest) =
            if self.is_mariadb { ("GLOBAL", " and add it to the option file") } else { ("PERSIST", "") };
        for (name, value) in REQUIRED.into_iter().filter(|(name, value)| self.variable(name) != *value) {
            remedies.push(format!("run SET {scope} {name} = '{value}'{rest}"));
        }
        if self.variable("server_id") == self.settings.config.text("database.server.id") {
            remedies.push("choose a `database.server.id` other than the server's own".to_owned());
        }

        // This query has rows if the server is a replica. By itself, a replica need not log the changes that it
        // receives.
        let sources = match self.is_mariadb {
            true => "SHOW GLOBAL STATUS WHERE variable_name = 'Slaves_running' AND value > 0",
            false => "SHOW REPLICA STATUS",
        };
        if ["log_slave_updates", "log_replica_updates"].iter().all(|name| self.variable(name) != "ON")
            && if_available(wire.query(sources).await)?.is_some_and(|rows| !rows.is_empty())
        {
            remedies.push("add `log_slave_updates` to this replica's option file, and restart it".to_owned());
        }

        // `if_available` gives `None` if the user lacks the privilege. The status has the file, the position, and the
        // databases in `binlog_do_db` and `binlog_ignore_db`.
        let status = if_available(wire.row(self.status_query).await)?;
        if let Some([_, _, only, ignored]) = &status {
            let lists = |list: &str, name: &Name| list.split(',').any(|database| database == name.database);
            let lost =
                tables.iter().find(|table| if only.is_empty() { lists(ignored, table) } else { !lists(only, table) });
            remedies.extend(
                lost.map(|table| format!("change `binlog_do_db` or `binlog_ignore_db`, which leave out {table}")),
            );
        }
        // The status needs REPLICATION CLIENT. `identify` opens the current file, which tests REPLICATION SLAVE.
        if status.is_none() || if_available(self.identify(status.as_ref().map_or("", |row| &row[0])).await)?.is_none() {
            let [account] = wire.row("SELECT REPLACE(QUOTE(CURRENT_USER()), '@', '''@''')").await?;
            remedies.push(format!("run GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {account}"));
        }

        if remedies.is_empty() {
            Ok(())
        } else {
            Err(Error::fatal(format!("for change capture, {}", remedies.join("; "))))
        }
    }

    /// The end of the binlog.
    pub(super) async fn end(&self, wire: &mut Wire) -> Result<Position> {
        let [file, pos] = wire.row(self.status_query).await?;
        Ok(Position::new(&file, pos.parse().map_err(|_| malformed("a binlog position"))?))
    }

    /// Returns the offset for `position`, with GTIDs if the server has any. MariaDB has the GTIDs of any position. For
    /// MySQL, they are those that are visible now.
    pub(super) async fn offset_at(&self, wire: &mut Wire, position: Position) -> Result<Offset> {
        let expression = match self.is_mariadb {
            // The `?` fails to parse, so a position that the server does not know is an error.
            true => format!("IFNULL(BINLOG_GTID_POS({}, {}), '?')", literal(&position.file), position.pos),
            false => "@@global.gtid_executed".to_owned(),
        };
        let gtids = if self.has_gtids { Some(gtids(wire, &expression).await?) } else { None };
        Ok(Offset { position, gtids, ..Offset::default() })
    }

    /// The end of each file, from the oldest on.
    pub(super) async fn files(&self) -> Result<Vec<Position>> {
        let files = self.connect().await?.rows("SHOW BINARY LOGS").await?;
        Ok(files.iter().map(|[file, size]| Position::new(file, size.parse().unwrap_or(0))).collect())
    }

    /// The id of the server that created a binlog file, and the time. They distinguish files with the same name.
    pub(super) async fn identify(&self, file: &str) -> Result<Option<(u32, u32)>> {
        // The replica id 0 does not displace the task's own stream, and without GTIDs (`None`) the read starts at the
        // position. The file's first event has both values.
        Ok(Binlog::open(self, 0, &Position::new(file, FIRST_POSITION), None).await?.position.file_id)
    }

    /// Why the server cannot send exactly the changes after `offset`, or `None` if the stream can continue. That error
    /// is fatal unless waiting may help. The outer `Err` means that the check itself has failed.
    ///
    /// It adjusts the GTIDs of `offset`, which identify the transactions that are already captured. It removes them if
    /// the server has none, and adds the purged ones of the servers that the connector's settings exclude.
    pub(super) async fn gap(&self, wire: &mut Wire, offset: &mut Offset) -> Result<Option<Error>> {
        let lost = |reason: String| Ok(Some(Error::fatal(reason)));
        let stored = &offset.position;
        let files = self.files().await?;
        let end = files.iter().find(|end| end.file == stored.file);
        // Like `stored.file_id`, this is the id of the server that created the file, and the time of its creation.
        let id = if end.is_some() { self.identify(&stored.file).await? } else { None };
        offset.gtids = offset.gtids.take().filter(|_| self.has_gtids);

        // The file with the stored name is not the one that was read. That is harmless only after a failover: the file
        // is then from another server, and the GTIDs replace the position.
        if let (Some(old), Some(new)) = (stored.file_id, id)
            && old != new
            && (offset.gtids.is_none() || old.0 == new.0)
        {
            let failover = "a failover needs GTIDs and different server ids";
            return lost(format!("{} was reset, or is another server's file ({failover})", stored.file));
        }

        let is_missing = end.is_none_or(|end| end.pos < stored.pos);
        // Without GTIDs, only the position can be checked. With them, `own` is the set of captured transactions.
        let Some(own) = &mut offset.gtids else {
            return if is_missing { lost(format!("the binlog at {stored} has been purged")) } else { Ok(None) };
        };
        // The file is the same, but it ends before the stored position.
        if is_missing && id.is_some() && id == stored.file_id {
            return lost(format!("the server has lost its binlog before {stored} in a crash; set sync_binlog = 1"));
        }

        // The server must have every captured transaction, including one that is captured in part.
        let executed =
            gtids(wire, if self.is_mariadb { "@@gtid_binlog_state" } else { "@@global.gtid_executed" }).await?;
        let partial = offset.partial.as_ref().and_then(|(gtid, _)| GtidSet::parse(gtid));
        if let Some(own) = std::iter::once(&*own).chain(&partial).find(|set| !executed.contains(set)) {
            let reason = format!("the server has the transactions `{executed}`, but `{own}` were captured");
            // If the same server has another file under the stored name, or none, its binlog was reset. In the same
            // file, the commit is only waiting, as for a semisynchronous replica. Another server may still catch up.
            if id != stored.file_id && stored.file_id.is_some_and(|id| id.0.to_string() == self.variable("server_id")) {
                return lost(format!("the binlog was reset: {reason}"));
            }
            return Ok(Some(Error::failed(format!("{reason}; let it catch up, or reset the connector's offsets"))));
        }

        // If this server has purged the stored file, all captured transactions precede its oldest remaining file. After
        // a reset or a restore they do not, and their ids belong to other transactions.
        let is_own_file = stored.file_id.is_some_and(|id| id.0.to_string() == self.variable("server_id"));
        if let Some(oldest) = files.first().filter(|_| is_own_file && end.is_none()) {
            // On MySQL, only the transactions of this server's own UUID are checked: `merge` adds those whose UUID the
            // closure accepts. MariaDB's GTIDs have no UUIDs, so all are checked.
            let mut captured = if self.is_mariadb { own.clone() } else { GtidSet::default() };
            captured.merge(own, |uuid| uuid == self.variable("server_uuid"));
            // The transactions before the oldest file.
            let before = match self.is_mariadb {
                true => {
                    self.offset_at(wire, Position::new(&oldest.file, FIRST_POSITION)).await?.gtids.unwrap_or_default()
                }
                false => gtids(wire, "@@global.gtid_purged").await?,
            };
            if !before.contains(&captured) {
                let reason = format!("{} is gone, and `{captured}` are not before {}", stored.file, oldest.file);
                return lost(format!("the binlog was reset, or the server was restored: {reason}"));
            }
        }

        // MySQL must not have purged a transaction that is yet to be captured. Those from the servers that
        // `gtid.source.includes` or `gtid.source.excludes` leaves out are not wanted, so they count as captured.
        if !self.is_mariadb {
            let purged = gtids(wire, "@@global.gtid_purged").await?;
            let sources = self.settings.gtid_sources.as_ref();
            own.merge(&purged, |uuid| sources.is_some_and(|filter| filter.allows(uuid) == Ok(false)));
            if !own.contains(&purged) {
                return lost(format!("the transactions `{purged}` have been purged, but only `{own}` were captured"));
            }
        }

        // Last, the server itself decides whether it can start there. It would end another stream with the same replica
        // id, which the id 0 avoids.
        match Binlog::open(self, 0, stored, Some(own)).await {
            Err(error) if code(&error) == Some(CANNOT_READ_BINLOG) => {
                lost(format!("the binlog after `{own}` has been purged, or has diverged: {error}"))
            }
            outcome => outcome.map(|_| None),
        }
    }
}

/// Evaluates an SQL expression whose value is a GTID set.
pub(super) async fn gtids(wire: &mut Wire, expression: &str) -> Result<GtidSet> {
    let [text] = wire.row(&format!("SELECT {expression}")).await?;
    GtidSet::parse(&text).ok_or_else(|| malformed("a GTID set"))
}
