//! Identifies the column behind each field for consumers. In Debezium's events, a rename looks like a dropped and an
//! added column, and a replaced column looks like the old one.
//!
//! A column's id is its first name with a number, which is 0 unless an earlier column had that name. So the events of most
//! tables need no header, and the header of the others has only the fields whose id is not their name with 0.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{Config, Data, Header, Schema, SourceOffset, Text, Type};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::envelopes::field_name;
use super::packed;

const HEADER: &str = "__vltava.column.ids";
/// For consumers that do not know the ids. It is a JSON object with the former names of each renamed field, the oldest first.
const FORMER_NAMES_HEADER: &str = "__vltava.former.names";
const MAX_FORMER_NAMES: usize = 16;
const MAX_FORMER_TABLES: usize = 64;
/// The key of the source offset for the ids of all tables, as compressed JSON. It is stored together with the position.
pub(crate) const OFFSET_KEY: &str = "vltava_columns";
const MAX_STORED_BYTES: usize = 64 << 10;
/// A table with more renamed or dropped names starts a new lineage.
const MAX_NAMES: usize = 4096;
/// The column limit of a copy, which is a table that a sink builds from the events.
const MAX_ABSENT_FIELDS: usize = 1000;

/// A column's first name, and the version at which an earlier column gave up that name, or 0.
pub(crate) type ColumnId = (String, i64);

/// The ids of one table's columns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColumnIds {
    /// The series of ids to which these belong. Ids and versions can be compared only within a lineage. A connector
    /// that has lost its offset starts another one.
    pub lineage: i64,
    /// Counts the statements that have renamed or dropped columns.
    pub version: i64,
    /// The id that a column with this name has, or gets when it is added.
    pub by_name: BTreeMap<String, ColumnId>,
    /// The former names of each column, by its present name. An id contains only the first name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    former_names: BTreeMap<String, Vec<String>>,
    /// The names that have moved from one column of this MySQL table to another. If this table replaces another one,
    /// these names may refer to different columns than they did in the replaced table.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub moved_names: BTreeSet<String>,
    /// The table's earlier names, each with the former names of its columns at that time. Their exclusions and masks
    /// still apply.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_tables: BTreeMap<String, BTreeMap<String, Vec<String>>>,
}

impl ColumnIds {
    pub(crate) fn new(lineage: i64) -> ColumnIds {
        ColumnIds { lineage, ..ColumnIds::default() }
    }

    pub(crate) fn id_of(&self, name: &str) -> ColumnId {
        self.by_name.get(name).cloned().unwrap_or_else(|| (name.to_owned(), 0))
    }

    /// Whether a column has given up this name. A new column may have taken it since.
    pub(crate) fn is_vacated(&self, name: &str) -> bool {
        // `alter` gives a name that is given up a new id, which is the name itself with a number other than 0.
        self.by_name.get(name).is_some_and(|(first_name, number)| first_name == name && *number != 0)
    }

    /// The names under which this column's values may have been before. They include those that [`ColumnIds::replace`]
    /// has taken together with its own.
    fn earlier_names(&self, name: &str) -> Vec<&str> {
        let mut names = Vec::new();
        for (present, former) in &self.former_names {
            // The stream can be behind the ids, and have one of the former names. Then only the names before it count.
            let count =
                if present == name { Some(former.len()) } else { former.iter().position(|earlier| earlier == name) };
            names.extend(former[..count.unwrap_or(0)].iter().map(String::as_str));
        }
        // Names that were given up in one statement have the same number, and values may have moved between them.
        if let Some((_, number)) = self.by_name.get(name).filter(|(_, number)| *number != 0) {
            names.extend(self.by_name.values().filter(|id| id.1 == *number).map(|id| id.0.as_str()));
        }
        names
    }

    /// Records that this table was earlier named `table`, and had the ids `earlier`.
    pub(crate) fn inherit(&mut self, table: &str, earlier: &ColumnIds) {
        self.former_tables.extend(earlier.former_tables.clone().into_iter().take(MAX_FORMER_TABLES));
        self.former_tables.insert(table.to_owned(), earlier.former_names.clone());
    }

    /// Each `SCHEMA.TABLE.COLUMN` that a column of `table` may have been.
    pub(crate) fn earlier_columns(&self, table: &str, column: &str) -> Vec<String> {
        let mut names = BTreeSet::from_iter(self.earlier_names(column).into_iter().chain([column]));
        // Each pass follows the renames under one more of the table's names. The map does not keep their order, so the
        // loop makes as many full rounds as there are names.
        for renames in self.former_tables.values().cycle().take(self.former_tables.len().pow(2)) {
            let former = Vec::from_iter(names.iter().filter_map(|name| renames.get(*name)).flatten());
            names.extend(former.into_iter().map(String::as_str));
        }
        let tables = self.former_tables.keys().map(String::as_str).chain([table]);
        tables.flat_map(|table| names.iter().map(move |name| format!("{table}.{name}"))).collect()
    }

    /// Assigns new column ids to these names. That is safe if the columns cannot be identified, because their values
    /// are then never mixed with those of another column. Copies need a new read to fill the new columns.
    pub(crate) fn replace<'a>(&mut self, names: impl IntoIterator<Item = &'a String>) {
        // A change without a new name is a drop, which gives the name a new id.
        self.alter(&Vec::from_iter(names.into_iter().map(|name| (name.clone(), None))));
    }

    /// Applies the renames and drops of one statement at once, so they may swap names. Each change has a column's old
    /// name, and its new one unless the column is dropped.
    pub(crate) fn alter(&mut self, changes: &[(String, Option<String>)]) {
        if changes.is_empty() {
            return;
        }
        // `by_name` never shrinks, so at the limit all ids start again. The new lineage shows consumers that they
        // cannot compare these ids with earlier ones.
        if self.by_name.len() >= MAX_NAMES {
            *self = ColumnIds::new(self.lineage.wrapping_add(1));
        }

        self.version = self.version.saturating_add(1);
        // Each old name gets a new id, for a column that may take it later. Each new name gets the id that its column
        // had before the statement. `extend` keeps the last entry for a name, so in a swap the taken name wins.
        let freed = changes.iter().map(|(old, _)| (old.clone(), (old.clone(), self.version)));
        let taken = changes.iter().filter_map(|(old, new)| Some((new.clone()?, self.id_of(old))));
        let entries: Vec<_> = freed.chain(taken).collect();
        self.by_name.extend(entries);
        self.note_former_names(changes);
    }

    /// Moves each renamed column's former names to its new name, and adds the old one. A dropped column loses them.
    fn note_former_names(&mut self, changes: &[(String, Option<String>)]) {
        // All histories are removed before any is inserted, because the changes may swap names.
        let histories = Vec::from_iter(changes.iter().map(|(old, _)| self.former_names.remove(old)));
        for ((old, new), former) in changes.iter().zip(histories) {
            let Some(new) = new else { continue };
            let mut former = former.unwrap_or_default();
            former.push(old.clone());
            former.retain(|name| name != new);
            former.drain(..former.len().saturating_sub(MAX_FORMER_NAMES));
            self.former_names.insert(new.clone(), former);
        }
    }

    /// The headers for the events of a table with this row.
    pub(crate) fn headers(&self, row: &Schema, config: &Config) -> [Option<Header>; 2] {
        [self.ids_header(row, config), self.former_names_header(row, config)]
    }

    /// The header with the former names of the row's renamed fields. `None` if it has none.
    fn former_names_header(&self, row: &Schema, config: &Config) -> Option<Header> {
        let mut fields = BTreeMap::new();
        for (name, former) in &self.former_names {
            // `field_name` is a column's name in the events, after `field.name.adjustment.mode`.
            let field = field_name(config, name);
            if row.field_index(&field).is_some() {
                fields.insert(field, Vec::from_iter(former.iter().map(|name| field_name(config, name))));
            }
        }
        if fields.is_empty() {
            return None;
        }

        let text = json!(fields).to_string();
        Some(Header { key: Text::from_static(FORMER_NAMES_HEADER), data: Data::new(Schema::of(Type::String), text) })
    }

    /// The header with the lineage, the version, and the ids of those fields of the row that are in `by_name`.
    fn ids_header(&self, row: &Schema, config: &Config) -> Option<Header> {
        let mut ids = BTreeMap::new();
        for (name, (first_name, number)) in &self.by_name {
            let field = field_name(config, name);
            if row.field_index(&field).is_some() {
                ids.insert(field, (field_name(config, first_name), *number));
            }
        }
        // Once events have had a header, later ones keep it. Otherwise they would look like those of a new lineage.
        // After a single statement, empty `ids` mean that it has affected no field of the row.
        if ids.is_empty() && self.version <= 1 {
            return None;
        }

        let text = json!({"lineage": self.lineage, "version": self.version, "ids": ids}).to_string();
        Some(Header { key: Text::from_static(HEADER), data: Data::new(Schema::of(Type::String), text) })
    }
}

/// The fields that a table's events may have had, and that `row` lacks, as a JSON array. `columns` has the table's present
/// columns, and any earlier ones beyond those in `ids`.
pub(crate) fn absent_fields<'a>(
    ids: Option<&'a ColumnIds>,
    columns: impl Iterator<Item = &'a String>,
    row: &Schema,
    config: &Config,
) -> String {
    let names = ids.into_iter().flat_map(|ids| ids.by_name.keys()).chain(columns);
    let absent = names.map(|name| field_name(config, name)).filter(|field| row.field_index(field).is_none());
    json!(BTreeSet::from_iter(absent.take(MAX_ABSENT_FIELDS))).to_string()
}

/// The value for [`OFFSET_KEY`]. `None` if it is too large.
pub(crate) fn encode(tables: &impl Serialize) -> Option<String> {
    packed::compress(tables, MAX_STORED_BYTES)
}

/// `None` for an offset of Debezium or of an earlier release.
pub(crate) fn decode<T: DeserializeOwned>(offset: &SourceOffset) -> Option<T> {
    packed::decompress(offset, OFFSET_KEY)
}

pub(crate) fn warn_of_size(config: &Config) {
    let message = "the offset cannot hold the column names of all tables, so an Iceberg table can miss a rename around a \
        restart of the task; divide the tables among several connectors";
    // The first argument identifies the warning, in the place of a configuration key.
    config.warnings().warn("database (column ids)", message);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alter(ids: &mut ColumnIds, changes: &[(&str, Option<&str>)]) {
        ids.alter(&Vec::from_iter(changes.iter().map(|(old, new)| ((*old).to_owned(), new.map(str::to_owned)))));
    }

    #[test]
    fn former_names_follow_a_column_until_it_is_dropped() {
        let mut ids = ColumnIds::new(7);
        alter(&mut ids, &[("a", Some("b"))]);
        alter(&mut ids, &[("b", Some("c")), ("x", Some("b"))]);
        assert_eq!(json!(ids.former_names), json!({"b": ["x"], "c": ["a", "b"]}));

        alter(&mut ids, &[("b", None), ("c", Some("a"))]);
        assert_eq!(json!(ids.former_names), json!({"a": ["b", "c"]}));
    }

    #[test]
    fn earlier_names_cover_renames_and_replaced_tables() {
        let mut ids = ColumnIds::new(7);
        alter(&mut ids, &[("a", Some("b"))]);
        alter(&mut ids, &[("b", Some("c"))]);
        ids.replace(&["x".to_owned(), "y".to_owned()]);
        for (name, earlier) in [("c", "a"), ("c", "b"), ("b", "a"), ("y", "x")] {
            assert!(ids.earlier_names(name).contains(&earlier), "{earlier} before {name}");
        }
        assert!(ids.earlier_names("other").is_empty());
    }

    #[test]
    fn id_survives_renames_and_is_never_given_to_another_column() {
        let mut ids = ColumnIds::new(7);
        for first_name in ["b", "a", "b"] {
            alter(&mut ids, &[("a", Some("b")), ("b", Some("a"))]);
            assert_eq!(ids.id_of("a"), (first_name.to_owned(), 0));
        }

        let mut seen = vec![ids.id_of("a"), ids.id_of("b")];
        for _ in 0..3 {
            let new = ids.id_of("new");
            alter(&mut ids, &[("a", None), ("new", Some("a"))]);
            assert_eq!(ids.id_of("a"), new);
            assert!(!seen.contains(&new));
            seen.push(new);
        }

        let offset = SourceOffset::from_iter([(OFFSET_KEY.to_owned(), encode(&ids).into())]);
        assert_eq!(decode(&offset), Some(ids));
    }
}
