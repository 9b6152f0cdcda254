//! Tracks the column ids of the captured tables. It detects renames and drops by comparing the name of each column
//! number.
//!
//! A column whose number is unknown gets a new id, so that its values are not mixed with those of another column.
//!
//! A column's id lets consumers follow it through renames. Ids can be compared only within a lineage, which is named by
//! the time at which it began. Their version counts the renames and drops. A Relation message describes a table in the
//! stream, with the names of its columns but without their numbers.

use std::collections::{BTreeMap, HashSet};

use connect_api::{Config, Result, SourceOffset};
use serde::{Deserialize, Serialize};

use super::attributes::{self, Attribute, Names, Numbers};
use super::catalog::{Catalog, Definition, Listed};
use super::events::now_us;
use super::offset::Lsn;
use super::slot;
use crate::debezium::column_ids::{self, ColumnIds};
use crate::incremental::Effect;

pub(super) const UNKNOWN: &str = "columns were dropped and added, and the catalog does not show which of them a change had, so \
    copies have these columns without their earlier values";
const UNSAFE: &str = "a column was dropped and another one added, which copies follow unless a concurrent migration has \
    reused its name; then take a snapshot with --replace";

/// When a table takes over the name of another, the replaced table is stored under that name with this suffix.
const REPLACED: &str = " (replaced)";

/// The position of a transaction's commit, and that of the last change within it.
type Position = (u64, u64);

/// Where the stream describes a table.
#[derive(Clone, Copy)]
pub(super) struct Streamed {
    pub position: Position,
    pub xid: u32,
    pub time_us: i64,
}

/// The result for a Relation message.
pub(super) struct Identified {
    pub ids: ColumnIds,
    /// Why the table needs a new read, which is a snapshot that repairs the copies of it in other systems. With
    /// `Effect::Differs` they differ from the table, and with `Effect::Unsure` they do only after an unusual change.
    pub doubt: Option<(Effect, &'static str)>,
    /// The numbers that the columns have if no further message precedes a change from this position on. PostgreSQL sends
    /// one after any DDL, so the message then agrees with the catalog of that time.
    pub unless_described_again: Option<(Lsn, Names)>,
}

#[derive(Serialize, Deserialize)]
struct Known {
    oid: u32,
    /// Since when the table has had these names.
    position: Position,
    names: Names,
    /// The columns beyond `names`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unnumbered: Option<Numbers>,
    ids: ColumnIds,
}

#[derive(Default)]
pub(super) struct KnownColumns {
    /// By `SCHEMA.TABLE`, because another name has another topic.
    tables: BTreeMap<String, Known>,
    has_changed: bool,
    encoded: Option<String>,
}

impl KnownColumns {
    /// Takes the stored tables that are still captured, and the present names in the other captured ones.
    pub(super) async fn load(catalog: &Catalog, captured: &[Listed], stored: Option<&SourceOffset>) -> Result<Self> {
        let mut tables: BTreeMap<String, Known> = stored.and_then(column_ids::decode).unwrap_or_default();
        let new = Vec::from_iter(captured.iter().filter(|table| !tables.contains_key(&table.id())));
        // These are the rows of `pg_attribute` by table. `None` means that they are not read for a streamed
        // transaction. A dropped column has no name.
        let mut found = attributes::read(catalog, &Vec::from_iter(new.iter().map(|table| table.oid)), None).await?;
        // The names from the catalog hold from the present end of the WAL on.
        let position = (slot::wal_end(catalog).await?.0, 0);
        let lineage = now_us();
        let mut added = Vec::new();
        for table in new {
            let attributes = found.remove(&table.oid).unwrap_or_default();
            let names =
                attributes.into_iter().filter_map(|attribute| Some((attribute.number, attribute.name?))).collect();
            let ids = first_ids(&tables, table.oid, lineage);
            added.push((table.id(), Known { oid: table.oid, position, names, unnumbered: None, ids }));
        }

        let ids: HashSet<String> = captured.iter().map(Listed::id).collect();
        // A table that has taken another one's name inherits its exclusions only when it is next described.
        let has_taken_name = |table: &&Listed| tables.get(&table.id()).is_some_and(|known| known.oid != table.oid);
        let moved: HashSet<u32> = captured.iter().filter(has_taken_name).map(|table| table.oid).collect();
        tables.retain(|id, known| ids.contains(id) || moved.contains(&known.oid));
        tables.extend(added);
        Ok(KnownColumns { tables, has_changed: true, encoded: None })
    }

    /// The entry of a table. It starts a new one if the name is unknown, or has belonged to another table.
    fn known(&mut self, definition: &Definition, position: Position, time_us: i64) -> &mut Known {
        let oid = definition.oid;
        let id = format!("{}.{}", definition.schema, definition.name);
        if self.tables.get(&id).is_none_or(|known| known.oid != oid) {
            let ids = first_ids(&self.tables, oid, time_us);
            let fresh = Known { oid, position, names: Names::new(), unnumbered: None, ids };
            // The table that had this name may yet appear under another one.
            if let Some(replaced) = self.tables.insert(id.clone(), fresh) {
                self.tables.insert(format!("{id}{REPLACED}"), replaced);
            }
            self.has_changed = true;
        }

        let known = self.tables.get_mut(&id).expect("it has an entry");
        // A partition keeps the exclusions and masks of its root after it is detached or dropped.
        for ancestor in &definition.ancestors {
            if !known.ids.former_tables.contains_key(ancestor) {
                known.ids.inherit(ancestor, &ColumnIds::default());
                self.has_changed = true;
            }
        }
        known
    }

    pub(super) fn ids(&self, table: &Definition) -> Option<&ColumnIds> {
        self.tables.get(&format!("{}.{}", table.schema, table.name)).map(|known| &known.ids)
    }

    /// The ids as they are, for a message that the catalog cannot explain.
    pub(super) fn unchanged(&mut self, definition: &Definition, streamed: Streamed) -> ColumnIds {
        self.known(definition, streamed.position, streamed.time_us).ids.clone()
    }

    /// The ids for a definition from the catalog.
    pub(super) async fn identify_current(&mut self, catalog: &Catalog, definition: &Definition) -> Result<ColumnIds> {
        let attributes =
            attributes::read(catalog, &[definition.oid], None).await?.into_values().next().unwrap_or_default();
        let position = (slot::wal_end(catalog).await?.0, 0);

        let known = self.known(definition, position, now_us());
        let names = attributes::by_name(&columns_of(definition), &attributes);
        // `follow` updates the ids to these names.
        let has_changed = names.is_some_and(|names| known.follow(names.into(), &attributes, position));
        let ids = known.ids.clone();
        self.has_changed |= has_changed;
        Ok(ids)
    }

    /// The ids for `definition`, which is a table as a Relation message describes it. It updates the stored names,
    /// unless they are newer than the message.
    pub(super) async fn identify(
        &mut self,
        catalog: &Catalog,
        definition: &Definition,
        streamed: Streamed,
    ) -> Result<Identified> {
        // These are the table's present rows in `pg_attribute`. With the transaction's id, each row says whether a
        // transaction with a lower id has made its last change.
        let attributes = attributes::read(catalog, &[definition.oid], Some(streamed.xid)).await?.into_values().next();
        let Some(attributes) = attributes else {
            // The table has been dropped since.
            return Ok(Identified {
                ids: self.unchanged(definition, streamed),
                doubt: None,
                unless_described_again: None,
            });
        };
        // The end of the WAL is read after the catalog, so it follows all DDL that `attributes` shows.
        let end = slot::wal_end(catalog).await?;

        // A snapshot or the task's start can have read the catalog ahead of the stream. The stored names are then newer
        // than the message, and are no help in numbering its columns.
        let known = self.known(definition, streamed.position, streamed.time_us);
        let is_outdated = streamed.position < known.position;
        let previous = if is_outdated { Numbers::default() } else { known.numbers() };
        let columns = columns_of(definition);
        // The message has only names, so this infers their numbers. `unknown` lists the names whose number is
        // ambiguous.
        let numbers = attributes::number(&columns, &attributes, &previous);

        // In the first message of a table, the columns cannot be confused with earlier ones.
        let is_first = known.ids.version == 0 && previous == Numbers::default();
        let is_certain = numbers.unknown.is_empty();
        // The table needs a new read if a column has no certain number. It may need one if the numbers depend on the
        // order in which concurrent migrations have committed.
        let doubt = match is_certain {
            _ if is_first => None,
            true if is_outdated || attributes::is_safe(&numbers, &columns, &attributes, &previous) => None,
            true => Some((Effect::Unsure, UNSAFE)),
            false => Some((Effect::Differs, UNKNOWN)),
        };
        // If the stream reaches `end` without another message, no DDL came in between. The ambiguous names are then the
        // catalog's present ones, and `confirm` takes their numbers.
        let unless_described_again =
            attributes::by_name(&columns, &attributes).filter(|_| !is_certain).map(|numbers| (end, numbers));
        if is_outdated && !is_first {
            return Ok(Identified { ids: known.ids_before(&numbers), doubt, unless_described_again });
        }

        if is_outdated {
            // No event has carried this table's ids in a header yet, so the ids can start from the earlier names.
            known.names.clear();
            known.unnumbered = None;
        }
        // Columns that the last message left without a number lose their ids now, which also needs a new read.
        let doubt = doubt.or(known.unnumbered.as_ref().map(|_| (Effect::Differs, UNKNOWN)));
        let has_changed = known.follow(numbers, &attributes, streamed.position);
        let ids = known.ids.clone();
        self.has_changed |= has_changed;
        Ok(Identified { ids, doubt, unless_described_again })
    }

    /// Takes the numbers from [`Identified::unless_described_again`], and returns the ids for the next events.
    pub(super) fn confirm(&mut self, table: &str, names: Names) -> Option<ColumnIds> {
        let known = self.tables.get_mut(table)?;
        if known.unnumbered.take().is_some() {
            known.names.extend(names.clone());
            self.has_changed = true;
        }
        // A snapshot may have read the catalog since.
        let is_current = names.iter().all(|(number, name)| known.names.get(number) == Some(name));
        Some(if is_current { known.ids.clone() } else { known.ids_before(&names.into()) })
    }

    /// Adds the tables to the offset after their events.
    pub(super) fn write(&mut self, offset: &mut SourceOffset, config: &Config) {
        if std::mem::take(&mut self.has_changed) {
            // If the offset cannot hold all tables, it keeps those that have had a rename, a drop or another table
            // name.
            self.encoded = column_ids::encode(&self.tables).or_else(|| {
                column_ids::warn_of_size(config);
                let altered = self
                    .tables
                    .iter()
                    .filter(|(_, table)| table.ids.version > 0 || !table.ids.former_tables.is_empty());
                column_ids::encode(&BTreeMap::from_iter(altered))
            });
        }
        offset.extend(self.encoded.as_deref().map(|text| (column_ids::OFFSET_KEY.to_owned(), text.into())));
    }
}

/// The ids of a table under a name that is new for it.
/// They inherit its earlier names, whose exclusions and masks still apply.
fn first_ids(tables: &BTreeMap<String, Known>, oid: u32, lineage: i64) -> ColumnIds {
    let mut ids = ColumnIds::new(lineage);
    for (name, earlier) in tables.iter().filter(|(_, table)| table.oid == oid) {
        ids.inherit(name.trim_end_matches(REPLACED), &earlier.ids);
    }
    ids
}

fn columns_of(definition: &Definition) -> Vec<&str> {
    definition.columns.iter().map(|column| column.name.as_str()).collect()
}

impl Known {
    /// The columns of the last message, including those without a number.
    fn numbers(&self) -> Numbers {
        let mut numbers = self.unnumbered.clone().unwrap_or_default();
        numbers.names.clone_from(&self.names);
        numbers
    }

    /// Takes the columns of a message at `position`, and updates the ids. Returns whether the names have changed.
    fn follow(&mut self, mut numbers: Numbers, attributes: &[Attribute], position: Position) -> bool {
        // A restarted task reads the messages of an unfinished transaction again.
        if position == self.position && self.unnumbered.is_some() {
            return false;
        }

        let mut names = std::mem::take(&mut numbers.names);
        // Each change has a column's old name, and its new one or `None` for a drop. A column that had no number counts
        // as dropped.
        let unknown = self.unnumbered.iter().flat_map(|table| &table.unknown);
        let mut changes = Vec::from_iter(unknown.map(|name| (name.clone(), None)));
        for (number, old) in &self.names {
            let exists = || attributes.iter().any(|attribute| attribute.number == *number && attribute.name.is_some());
            match names.get(number) {
                Some(new) if new == old => {}
                Some(new) => changes.push((old.clone(), Some(new.clone()))),
                // The publication leaves it out.
                None if numbers.unknown.is_empty() && exists() && names.values().all(|name| name != old) => {
                    names.insert(*number, old.clone());
                }
                None => changes.push((old.clone(), None)),
            }
        }
        if names == self.names && changes.is_empty() && numbers.unknown.is_empty() {
            return false;
        }

        self.ids.alter(&changes);
        self.names = names;
        self.unnumbered = Some(numbers).filter(|numbers| !numbers.unknown.is_empty());
        self.position = position;
        true
    }

    /// The ids for names from before `position`. Version 0 keeps consumers from treating them as the present names.
    fn ids_before(&self, numbers: &Numbers) -> ColumnIds {
        let mut ids = ColumnIds::new(self.ids.lineage);
        ids.former_tables.clone_from(&self.ids.former_tables);
        for (number, name) in &numbers.names {
            // A column that was dropped since gets a negative id, which no present column has.
            let dropped = || (name.clone(), -i64::from(*number));
            let id = self.names.get(number).map_or_else(dropped, |present| self.ids.id_of(present));
            ids.by_name.insert(name.clone(), id);
        }
        // A name without a certain number gets an id that no column has.
        ids.by_name.extend(numbers.unknown.iter().map(|name| (name.clone(), (name.clone(), i64::from(i16::MIN)))));
        ids
    }
}
