//! The schema history: the [`Shape`] of each table at the stream's position, for a binlog without the names of columns.
//!
//! A shape comes from the catalog if the binlog has no DDL on its table from that position to its end. After that, it
//! follows the DDL in the stream. It is used only if it fits the types in the table map. Otherwise the task stops.
//!
//! Each shape is the source offset of a partition of its own, written when it changes. The connector's offset has a
//! checksum of all shapes and of its position, so a history that belongs to another position is never used.
//!
//! A shape has a table's column names, key, labels and character sets. A table map is the binlog event that describes
//! a table before its rows. A stored name is a name as the server compares it, by `lower_case_table_names`.

use std::collections::{HashMap, HashSet};

use connect_api::{Config, Error, Result, SourceOffset, SourcePartition, TaskHost};
use serde_json::{Value, json};

use super::altered::ddl_since;
use super::capture::{Capture, MAX_CACHED};
use super::catalog::{Definition, Name};
use super::ddl::Parsed;
use super::events::Source;
use super::offset::{Position, position_text};
use super::schema_changes::{MAX_LOOKAHEAD_BYTES, definition_after};
use super::server::Server;
use super::shape::{Shape, charset_of, check_labels};
use super::statement::{Action, Ddl};
use super::table_map::TableMap;
use crate::debezium::coverage;
use crate::debezium::packed::checksum;
use crate::incremental::{Cause, Effect};

const CHECKSUM_KEY: &str = "vltava_history";
const INCOMPLETE_KEY: &str = "vltava_history_incomplete";
const TABLE_KEY: &str = "vltava_table";
const SHAPE_KEY: &str = "shape";

#[derive(Default)]
pub(super) struct History {
    /// Whether the task keeps a history at all. It does not if the binlog has the names of columns.
    is_kept: bool,
    /// Whether each captured table that exists has an entry.
    is_complete: bool,
    /// By stored name.
    shapes: HashMap<Name, Shape>,
    /// The XOR of the checksums of all shapes.
    checksum: u32,
    /// The names whose shapes have changed since the last batch.
    unwritten: HashSet<Name>,
}

/// The source partition whose offset stores the shape of `name`.
fn partition(name: &Name, config: &Config) -> SourcePartition {
    let table = json!([name.database, name.table]).to_string();
    SourcePartition::from_iter([
        ("topic.prefix".to_owned(), config.text("topic.prefix").into()),
        (TABLE_KEY.to_owned(), table.into()),
    ])
}

/// The table or database whose shape a source partition holds.
pub(super) fn table_of(given: &SourcePartition, config: &Config) -> Option<Name> {
    let (database, table) = serde_json::from_str(given.get(TABLE_KEY)?.as_str()?).ok()?;
    Some(Name { database, table }).filter(|name| partition(name, config) == *given)
}

impl History {
    /// `stored` is the offset at which the stream continues.
    /// The history is empty unless the stored shapes match that offset's checksum.
    pub(super) async fn load(server: &Server, host: &dyn TaskHost, stored: Option<&SourceOffset>) -> Result<History> {
        let config = &server.settings.config;
        let expected = stored.and_then(|offset| offset.get(CHECKSUM_KEY));
        // The backlog can lack the names although the server has them by now.
        let mut history = History { is_kept: server.needs_history() || expected.is_some(), ..History::default() };
        if !history.is_kept {
            return Ok(history);
        }

        for partition in host.stored_partitions().await? {
            if let Some(name) = table_of(&partition, config) {
                let offset = host.offset(&partition).await?.unwrap_or_default();
                let shape =
                    offset.get(SHAPE_KEY).and_then(Value::as_str).and_then(|text| serde_json::from_str(text).ok());
                // An unreadable offset gives a shape without columns, which stands for an unknown one.
                history.set(&name, Some(shape.unwrap_or_default()));
            }
        }

        if let Some(offset) = stored.filter(|offset| expected == Some(&history.seal(offset))) {
            // `set` has marked the loaded shapes as changed, but they are stored already.
            history.unwritten.clear();
            // Other include or exclude lists can capture tables that have no entry yet.
            history.is_complete = !offset.contains_key(INCOMPLETE_KEY)
                && offset.get(coverage::OFFSET_KEY).is_some_and(|lists| *lists == coverage::lists(config, "database"));
        } else {
            // The shapes belong to another position. Their names stay in `unwritten`, so the next batch replaces or
            // removes their offsets.
            history.shapes.clear();
            history.checksum = 0;
        }
        Ok(history)
    }

    /// The checksum that ties the present shapes to the binlog position in `offset`.
    fn seal(&self, offset: &SourceOffset) -> Value {
        (self.checksum ^ checksum(&position_text(offset))).into()
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// The offsets of the changed shapes. It adds the checksum to the connector's `offset`.
    pub(super) fn take_changes(
        &mut self,
        offset: &mut SourceOffset,
        config: &Config,
    ) -> Vec<(SourcePartition, Option<SourceOffset>)> {
        if !self.is_kept {
            return Vec::new();
        } else if !self.is_complete {
            offset.insert(INCOMPLETE_KEY.to_owned(), true.into());
        }
        let seal = self.seal(offset);
        offset.insert(CHECKSUM_KEY.to_owned(), seal);
        let written =
            |shape: &Shape| SourceOffset::from_iter([(SHAPE_KEY.to_owned(), json!(shape).to_string().into())]);
        self.unwritten.drain().map(|name| (partition(&name, config), self.shapes.get(&name).map(written))).collect()
    }

    /// Stores a shape, or with `None` removes the entry. The next batch writes the change.
    fn set(&mut self, name: &Name, shape: Option<Shape>) {
        if self.is_kept && self.shapes.get(name) != shape.as_ref() {
            // XOR takes the old shape out of the checksum, and puts the new one in.
            for shape in self.shapes.remove(name).iter().chain(&shape) {
                self.checksum ^= checksum(&format!("{name} {}", json!(shape)));
            }
            self.shapes.extend(shape.map(|shape| (name.clone(), shape)));
            self.unwritten.insert(name.clone());
        }
    }

    /// The shape of a table, unless it has no entry or an unknown shape.
    pub(super) fn known(&self, name: &Name) -> Option<Shape> {
        self.shapes.get(name).filter(|shape| !shape.columns.is_empty()).cloned()
    }
}

/// Adds the captured tables and databases that the history lacks, as they are at `start`.
pub(super) async fn complete(capture: &mut Capture, start: &Position) -> Result<()> {
    if !capture.history.is_kept || capture.history.is_complete {
        return Ok(());
    }

    let server = capture.server.clone();
    let mut found = Vec::new();
    for (name, charset) in capture.catalog.databases().await? {
        found.push((name, Shape { charset: charset_of(&charset), ..Shape::default() }));
    }
    // The stream also decodes the rows of the signal table, which need not be captured.
    for name in capture.catalog.tables().await?.into_iter().chain(server.settings.signal_table.clone()) {
        if let Some(definition) = capture.catalog.describe(&name).await? {
            // If the catalog may have altered the ENUM or SET labels, the shape counts as unknown.
            found.push((name, check_labels(&definition).map(|()| Shape::of(&definition)).unwrap_or_default()));
        }
    }

    // DDL reaches the binlog before the catalog shows it, so this search must come last.
    // `changed` has the stored names with DDL after `start`. The catalog shows such a table as it is now, and not as it
    // was at `start`. So it gets an unknown shape, also if the catalog lacks it by now.
    let changed = ddl_since(capture, start).await?.0;
    // `reads` is true for a captured table and for the signal table.
    let unknown =
        changed.keys().filter(|name| server.settings.reads(name)).map(|name| (name.clone(), Shape::default()));
    for (name, shape) in unknown.chain(found) {
        let name = server.stored_name(name);
        if !capture.history.shapes.contains_key(&name) {
            capture.history.set(&name, Some(if changed.contains_key(&name) { Shape::default() } else { shape }));
        }
    }
    capture.history.is_complete = true;
    Ok(())
}

/// Updates the history for a DDL statement in the binlog. `ddl` is the summary of `sql`, with the tables that it names;
/// a database appears as a name whose table is empty. `database` is the session's default database, `source` is where
/// the statement is in the binlog, and `end` is the position after it.
pub(super) async fn apply(
    capture: &mut Capture,
    ddl: &Ddl,
    sql: &str,
    database: &str,
    source: &Source,
    end: &Position,
) -> Result<()> {
    let server = capture.server.clone();
    let history = &capture.history;
    let Some(name) = ddl.names.first().filter(|_| history.is_kept) else { return Ok(()) };
    let parsed = Parsed::new(sql, server.is_mariadb);

    // `None` removes an entry, and a shape without columns is not known.
    let mut changes: Vec<(Name, Option<Shape>)> = Vec::new();
    // CREATE with IF NOT EXISTS is in the binlog also if it had no effect.
    if ddl.action == Action::Create && parsed.is_conditional() && history.shapes.contains_key(name) {
        return Ok(());
    } else if name.table.is_empty() {
        // The statement is about a database. If it drops or replaces that database (`changes_rows`), the tables go with
        // it.
        let tables = history.shapes.keys().filter(|table| ddl.changes_rows && table.database == name.database);
        changes.extend(tables.map(|table| (table.clone(), None)));
        let shape = Shape { charset: parsed.charset().unwrap_or_default(), ..Shape::default() };
        changes.push((name.clone(), Some(shape).filter(|_| ddl.action != Action::Drop)));
    } else if ddl.action == Action::Drop {
        changes.extend(ddl.names.iter().map(|name| (name.clone(), None)));
    } else if ddl.action == Action::Create {
        // A table's default character set is that of its database. CREATE TABLE LIKE copies the shape of the original.
        let charset = history.shapes.get(&Name::new(&name.database, "")).map_or("", |shape| &shape.charset);
        let shape = parsed
            .like(database)
            .map_or_else(|| parsed.create(charset), |other| history.known(&server.stored_name(other)));
        // `reads` is true for the tables whose rows the task decodes. Any other table can exist without an entry. So
        // with IF NOT EXISTS, the statement may have had no effect on such a table, and its shape is unknown.
        let is_new = !parsed.is_conditional() || server.settings.reads(name);
        changes.push((name.clone(), Some(shape.filter(|_| is_new).unwrap_or_default())));
    } else if parsed.starts_with("RENAME") {
        for [from, to] in ddl.names.as_chunks::<2>().0 {
            // An earlier pair of the same statement may have given the table this name, as in a swap.
            let shape = changes
                .iter()
                .rfind(|(changed, _)| changed == from)
                .map_or_else(|| history.known(from), |(_, shape)| shape.clone());
            changes.extend([(from.clone(), None), (to.clone(), Some(shape.unwrap_or_default()))]);
        }
    } else {
        // With this setting, MariaDB logs an ALTER twice. Applying it twice could give a wrong shape, as when it swaps
        // two columns, so the shape becomes unknown.
        let is_logged_once = server.variable("binlog_alter_two_phase") != "ON";
        let shape =
            Some(history.known(name).filter(|_| is_logged_once).and_then(|old| parsed.alter(&old)).unwrap_or_default());
        // A further name is the target of RENAME TO, or a table that a clause such as EXCHANGE PARTITION involves.
        match &ddl.names[1..] {
            [target] if parsed.renames_table() => changes.extend([(name.clone(), None), (target.clone(), shape)]),
            others => {
                changes.push((name.clone(), shape));
                changes.extend(others.iter().map(|other| (other.clone(), Some(Shape::default()))));
            }
        }
    }

    // Fill the unknown parts from the catalog, which has the server's current definitions, where that is safe. Then
    // store the results.
    for (name, shape) in changes {
        let shape = match shape {
            Some(shape) if name.table.is_empty() => with_charset(capture, &name, shape, source, end).await?,
            Some(shape) if server.settings.reads(&name) => match shape.columns.is_empty() {
                // The catalog is valid for this position only until the next DDL, so query it now. The shape stays
                // unknown if later DDL may have changed the table (`definition_after` gives `None`), or if the catalog
                // may have replaced characters in the members of an ENUM or SET (`check_labels` fails).
                true => {
                    let current = definition_after(capture, &name, source).await?;
                    Some(
                        current
                            .filter(|definition| check_labels(definition).is_ok())
                            .map_or(shape, |definition| Shape::of(&definition)),
                    )
                }
                false => Some(shape),
            },
            // An online schema change builds a copy of a table, and later renames it to the captured name. So the known
            // shapes of tables that are not captured are kept too, up to a limit.
            shape => shape.filter(|shape| !shape.columns.is_empty() && capture.history.shapes.len() < MAX_CACHED),
        };
        capture.history.set(&name, shape);
    }
    Ok(())
}

/// The entry of a database after DDL. The statement need not name the character set.
/// It is `None` for a database that is not captured.
async fn with_charset(
    capture: &mut Capture,
    name: &Name,
    mut shape: Shape,
    source: &Source,
    end: &Position,
) -> Result<Option<Shape>> {
    if !capture.settings.captures_database(name)? {
        return Ok(None);
    } else if shape.charset.is_empty() && is_near_end(capture, source).await? {
        let current = capture.catalog.databases().await?.into_iter().find(|(database, _)| database == name);
        // The catalog's character set holds for this position only if no later DDL has changed the database.
        if !ddl_since(capture, end).await?.0.contains_key(name) {
            shape.charset = current.map(|(_, charset)| charset_of(&charset)).unwrap_or_default();
        }
    }
    Ok(Some(shape))
}

/// Whether the binlog after `source` is short enough for a search that is not required.
/// `source.begin` is the position at which the current transaction begins.
async fn is_near_end(capture: &mut Capture, source: &Source) -> Result<bool> {
    let end = capture.server.end(&mut capture.catalog.wire).await?;
    Ok(end.file == source.file && end.pos <= source.begin + MAX_LOOKAHEAD_BYTES)
}

/// Gives a table map the names that it lacks. `current` is the table's definition in the catalog.
/// They come from the history, or from the catalog if no DDL has changed the table since this transaction. It fails if
/// neither fits the table map's types.
pub(super) async fn name_columns(
    capture: &mut Capture,
    map: &mut TableMap,
    name: &Name,
    current: Option<&Definition>,
    source: &Source,
) -> Result<()> {
    if map.has_names() {
        return Ok(());
    }

    let stored = capture.server.stored_name(name.clone());
    let known = capture.history.known(&stored);
    let mut shape = known.clone().filter(|shape| map.fits(shape));
    if let Some(current) = current {
        let catalog_shape = Shape::of(current);
        // Whether to try the catalog's shape. If the history has one that fits, the search for later DDL is optional,
        // and runs only if it is short. Otherwise the catalog is the only source, so doubtful labels are an error.
        let is_preferred = match &shape {
            Some(shape) => {
                !shape.agrees_with(&catalog_shape)
                    && check_labels(current).is_ok()
                    && is_near_end(capture, source).await?
            }
            None => check_labels(current).map(|()| true)?,
        };
        let start = Position::new(&source.file, source.begin);
        if is_preferred && map.fits(&catalog_shape) && !ddl_since(capture, &start).await?.0.contains_key(&stored) {
            // No logged DDL explains the difference, so the tables that sinks build may have wrong rows.
            if known.is_some_and(|known| !known.agrees_with(&catalog_shape)) {
                let message = "the table's definition has changed without a statement in the binlog, so rows around that time \
                    can have wrong columns; take an incremental snapshot, and run SET GLOBAL binlog_row_metadata = FULL";
                capture.report(name, Cause::new(Effect::Differs, name, "history", message)).await?;
            }
            capture.history.set(&stored, Some(catalog_shape.clone()));
            shape = Some(catalog_shape);
        }
    }

    let unknown = "the binlog lacks the names of the columns, and neither the schema history nor the catalog has the table as \
        it was at this position. Either DDL has changed it since, or the user lacks SELECT on it. To prevent this, run SET \
        GLOBAL binlog_row_metadata = FULL";
    map.complete(&shape.ok_or_else(|| Error::data(unknown))?, &mut capture.catalog).await
}
