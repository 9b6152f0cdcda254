//! Compares what the configuration names with what is captured: patterns that select nothing, and tables or columns that
//! were added to the lists after the snapshot.

use std::collections::BTreeMap;

use connect_api::{Config, Error, Pattern, Result, SourceOffset};

use super::keys::has_short_name;
use super::selection::{Patterns, Selection, is_one_name};
use crate::incremental::{Cause, Effect, Queue, Repairs};

/// The key of the source offset for the include and exclude lists, as JSON text.
pub(crate) const OFFSET_KEY: &str = "vltava_lists";
pub(crate) const TABLE_LIST: &str = "table.include.list";
const SNAPSHOT_LIST: &str = "snapshot.include.collection.list";
const KEY_COLUMNS: &str = "message.key.columns";

/// The names of a captured table: its schema or database, `SCHEMA.TABLE`, and each `SCHEMA.TABLE.COLUMN`.
pub(crate) struct Names(pub(super) [Vec<String>; 3]);

impl Names {
    pub(crate) fn new<'a>(schema: &str, table: &str, columns: impl Iterator<Item = &'a String>) -> Names {
        let columns = columns.map(|column| format!("{schema}.{table}.{column}")).collect();
        Names([vec![schema.to_owned()], vec![format!("{schema}.{table}")], columns])
    }
}

/// Passes the excluded and masked columns to the selection, so that it can warn about other columns with the same
/// names.
pub(crate) fn note_hidden(selection: &Selection, tables: &[Names]) -> Result<()> {
    for Names([_, table, columns]) in tables {
        // Each column is `SCHEMA.TABLE.COLUMN`, so the slice removes the table and its dot.
        columns.iter().try_for_each(|column| selection.note_column(&table[0], &column[table[0].len() + 1..]))?;
        selection.note_table(&table[0], columns)?;
    }
    Ok(())
}

/// The include and the exclude list for each part of [`Names`]. `namespace` is `schema` or `database`.
fn list_keys(namespace: &str) -> [[String; 2]; 3] {
    [namespace, "table", "column"].map(|kind| ["include", "exclude"].map(|side| format!("{kind}.{side}.list")))
}

/// The value for [`OFFSET_KEY`].
pub(crate) fn lists(config: &Config, namespace: &str) -> String {
    let keys = list_keys(namespace);
    let given: BTreeMap<_, _> = keys.iter().flatten().filter_map(|key| Some((key, config.get(key)?))).collect();
    serde_json::json!(given).to_string()
}

/// The positions of the tables for which the lists now capture more than when `offset` was stored. Debezium's offsets
/// have no lists.
pub(crate) fn added<'a>(
    offset: &SourceOffset,
    config: &Config,
    namespace: &str,
    tables: impl Iterator<Item = &'a Names>,
) -> Result<Vec<usize>> {
    // Nothing was added if the stored lists are missing, unreadable, or the same as the current ones.
    let text = offset.get(OFFSET_KEY).and_then(|value| value.as_str()).filter(|text| *text != lists(config, namespace));
    let Some(old) = text.and_then(|text| serde_json::from_str::<BTreeMap<String, String>>(text).ok()) else {
        return Ok(Vec::new());
    };

    let tables = Vec::from_iter(tables);
    let mut is_added = vec![false; tables.len()];
    // A table counts if its schema, its name or one of its columns passes the current lists, and did not pass the
    // stored ones.
    for (part, [include, exclude]) in list_keys(namespace).iter().enumerate() {
        let stored = |key: &String| Patterns::parse(key, old.get(key).map_or("", String::as_str));
        let before = [stored(include)?, stored(exclude)?];
        let now = [Patterns::of(config, include)?, Patterns::of(config, exclude)?];
        // `includes` is like `matches`, except that an empty list includes every name.
        let allows = |[include, exclude]: &[Patterns; 2], name: &str| -> Result<bool> {
            Ok(include.includes(name)? && !exclude.matches(name)?)
        };
        for (table, is_added) in tables.iter().zip(&mut is_added) {
            for name in &table.0[part] {
                *is_added |= allows(&now, name)? && !allows(&before, name)?;
            }
        }
    }
    Ok((0..tables.len()).filter(|index| is_added[*index]).collect())
}

/// Reports a table for which the lists capture more than its snapshot has read.
pub(crate) fn report_added(config: &Config, repairs: &mut Repairs, queue: &mut Queue, table: &str) {
    const ADDED: &str = "the table, or a column of it, was added to the lists after the snapshot, so copies lack it for the existing rows";
    // Copies are the tables that sinks build from the events. A connector that does not stream cannot read a table
    // again, so `None` says that no snapshot of a table repairs the copies. Otherwise `repairs` requests a new read
    // of the table, or reports the problem in the cluster's health.
    if config.text("snapshot.mode") == "initial_only" {
        config.warnings().copy_differs(&format!("{table} (added)"), None, format_args!("{ADDED}; reset the offsets"));
    } else {
        repairs.report(queue, table, Cause::new(Effect::Differs, table, "added", ADDED));
    }
}

struct Entry {
    /// The configuration key, without the salt of a mask.
    key: String,
    text: String,
    pattern: Pattern,
    /// The part of [`Names`] that it selects.
    part: usize,
}

impl Entry {
    fn selects(&self, table: &Names) -> bool {
        // A match that fails at the backtracking limit counts as a match.
        table.0[self.part].iter().any(|name| self.pattern.matches(name) != Ok(false))
    }

    /// The key under which its warning is reported and withdrawn.
    fn warning(&self) -> String {
        format!("{} ({})", self.text, self.key)
    }
}

/// The patterns that select nothing so far. Each has a warning.
#[derive(Default)]
pub(crate) struct Unmatched(Vec<Entry>);

impl Unmatched {
    /// Warns of each pattern in the configuration that selects nothing in `tables`, and returns these patterns.
    /// `namespace` is `schema` or `database`, whichever word the connector's keys use. `tables` are the captured ones.
    pub(crate) fn find(config: &Config, namespace: &str, tables: &[Names]) -> Result<Unmatched> {
        // The exclude lists for schemas and tables are not checked, because what they match is missing from `tables`.
        let [[schemas, _], _, [included, excluded]] = list_keys(namespace);
        // These keys list the columns whose values are masked or truncated.
        let masks = config
            .properties()
            .keys()
            .filter(|key| key.starts_with("column.mask.") || key.starts_with("column.truncate."));
        // Each number is the part of `Names` that the key's patterns match: 0 for schemas, 1 for tables, 2 for columns.
        let lists =
            [(&*schemas, 0), (TABLE_LIST, 1), (SNAPSHOT_LIST, 1), (KEY_COLUMNS, 1), (&*included, 2), (&*excluded, 2)];
        let mut entries = Vec::new();
        for (key, part) in lists.into_iter().chain(masks.map(|key| (key.as_str(), 2))) {
            let list = match key {
                // Only the table patterns of `TABLE:COLUMN,COLUMN;…` are checked.
                KEY_COLUMNS => {
                    Vec::from_iter(config.text(key).split(';').filter_map(|entry| Some(entry.split_once(':')?.0)))
                        .join(",")
                }
                _ => config.text(key).to_owned(),
            };
            // The key of a hash mask ends with its salt, which a warning must not show.
            let shown = key.split(".with.salt.").next().unwrap_or(key);
            let entry = |(text, pattern)| Entry { key: shown.to_owned(), text, pattern, part };
            entries.extend(Patterns::parse(key, &list)?.0.into_iter().map(entry));
        }

        entries.retain(|entry| !tables.iter().any(|table| entry.selects(table)));
        let upper = namespace.to_uppercase();
        for entry in &entries {
            let text = &entry.text;
            let form = ["", ".TABLE", ".TABLE.COLUMN"][entry.part];
            let message = format_args!(
                "`{text}` matches nothing in the captured tables; it needs the form {upper}{form}, and the user needs SELECT"
            );
            config.warnings().warn(&entry.warning(), message);
        }
        Ok(Unmatched(entries))
    }

    /// Fails if an exclusion or a mask names a column that does not exist, because the column that it means would be
    /// published. This is for a start without an offset: later, the column may have been dropped or renamed.
    pub(crate) fn reject_misspelt_columns(&self, config: &Config) -> Result<()> {
        let hides = |entry: &&Entry| entry.key == "column.exclude.list" || entry.key.starts_with("column.mask.");
        match self.0.iter().filter(hides).find(|entry| is_one_name(&entry.text)) {
            Some(Entry { key, text, .. }) if has_short_name(config) => Err(Error::fatal(format!(
                "`{text}` in `{key}` is no column of a captured table, so it would hide nothing; correct it to \
                 SCHEMA.TABLE.COLUMN, or write `({text})` for a column that does not exist yet"
            ))),
            _ => Ok(()),
        }
    }

    /// The patterns of [`TABLE_LIST`].
    pub(crate) fn tables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|entry| entry.key == TABLE_LIST).map(|entry| entry.text.as_str())
    }

    /// Withdraws the warnings of the patterns that select a new table.
    pub(crate) fn note(&mut self, table: &Names, config: &Config) {
        for entry in self.0.extract_if(.., |entry| entry.selects(table)) {
            config.warnings().withdraw(&entry.warning());
        }
    }
}
