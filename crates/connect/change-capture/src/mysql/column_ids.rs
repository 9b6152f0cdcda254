//! Tracks the column ids of captured tables in which streamed DDL has renamed or dropped columns. An id stays with its
//! column through a rename, so that a copy, a table that a sink builds from the events, can follow it.
//!
//! A table that replaces another one, as in an online schema change, inherits that table's ids by column name. If a
//! name has moved from one column of the replacement to another, the binlog does not show which values were copied to
//! it. Such names get new ids.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{Config, SourceOffset};

use super::capture::MAX_CACHED;
use super::catalog::Name;
use super::offset::position_text;
use crate::debezium::column_ids::{self, ColumnIds};
use crate::debezium::packed::checksum;

/// The key of the source offset for the checksum of the position to which the ids belong.
const POSITION_KEY: &str = "vltava_columns_position";
/// The most tables that are remembered only because they may replace another one. The offset must hold them.
const MAX_REPLACEMENTS: usize = 256;
/// A table cannot have more columns.
const MAX_MOVED_NAMES: usize = 4096;

#[derive(Default)]
pub(super) struct AlteredColumns {
    /// By stored name, which is in lower case if the server ignores case.
    tables: BTreeMap<String, ColumnIds>,
    /// Whether `encoded`, the text of `tables` for the offset, is outdated.
    has_changed: bool,
    encoded: Option<String>,
}

impl AlteredColumns {
    /// Reads the ids from a stored offset. An edited offset has no valid ids, because the stream could apply a
    /// statement twice or not at all.
    pub(super) fn load(stored: Option<&SourceOffset>) -> AlteredColumns {
        // `position_text` is the binlog file, the position and the GTIDs of the offset.
        let is_valid =
            |offset: &&SourceOffset| offset.get(POSITION_KEY) == Some(&checksum(&position_text(offset)).into());
        let tables = stored.filter(is_valid).and_then(column_ids::decode).unwrap_or_default();
        AlteredColumns { tables, has_changed: true, encoded: None }
    }

    pub(super) fn get(&self, name: &Name) -> Option<&ColumnIds> {
        self.tables.get(&name.to_string())
    }

    /// Applies the renames and drops of a statement that ran at `time_us`. `changes` has each column's old name, with
    /// its new one unless it is dropped. `spellings` are the table's known column names, as the events spell them.
    pub(super) fn alter(
        &mut self,
        name: &Name,
        mut changes: Vec<(String, Option<String>)>,
        spellings: &[&str],
        time_us: i64,
    ) {
        // A statement can name a column in any case, but the ids are stored under the spelling of the events.
        for (old, _) in &mut changes {
            if let Some(spelling) = spellings.iter().find(|spelling| spelling.to_lowercase() == old.to_lowercase()) {
                *old = (*spelling).to_owned();
            }
        }
        // A column that keeps its name needs no entry.
        changes.retain(|(old, new)| new.as_ref() != Some(old));

        // `MAX_CACHED` limits the number of tracked tables. At the limit, the changes of further ones are ignored.
        if !changes.is_empty() && (self.tables.len() < MAX_CACHED || self.get(name).is_some()) {
            // A table's first change starts a lineage, which is a series of ids that can be compared with each other.
            // The statement's time identifies it, so a restarted task that reads the statement again gets the same one.
            self.tables.entry(name.to_string()).or_insert_with(|| ColumnIds::new(time_us)).alter(&changes);
            self.has_changed = true;
        }
    }

    /// Whether a statement adds a column with the name of an earlier column, whose values a copy still has.
    pub(super) fn reuses_name(&self, name: &Name, sql: &str) -> bool {
        let Some(ids) = self.get(name) else { return false };
        let is_filler =
            |word: &&str| ["COLUMN", "IF", "NOT", "EXISTS", ""].iter().any(|filler| word.eq_ignore_ascii_case(filler));
        let words = sql.split(|character: char| character.is_whitespace() || "`\",()".contains(character));
        let words = Vec::from_iter(words.filter(|word| !is_filler(word)));

        let mut added = words.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case("ADD")).map(|pair| pair[1]);
        // A name is vacated if a column has given it up by a rename or a drop.
        added.any(|column| ids.by_name.keys().any(|known| known.eq_ignore_ascii_case(column) && ids.is_vacated(known)))
    }

    /// The ids of a table, for a change. A table without any starts the lineage `time_us`.
    fn edit(&mut self, name: &Name, time_us: i64) -> &mut ColumnIds {
        self.has_changed = true;
        self.tables.entry(name.to_string()).or_insert_with(|| ColumnIds::new(time_us))
    }

    /// Gives new ids to these columns of a captured table.
    pub(super) fn replace(&mut self, name: &Name, columns: &BTreeSet<String>, time_us: i64) {
        if !columns.is_empty() {
            self.edit(name, time_us).replace(columns);
        }
    }

    /// Records the names that a statement has moved from one column of a table to another. The table need not be
    /// captured.
    pub(super) fn note_moved_names(&mut self, name: &Name, moved: BTreeSet<String>, time_us: i64) {
        if moved.is_empty() {
            return;
        }
        // These entries hold nothing but moved names. At the limit, the oldest is dropped. A lineage is a creation
        // time.
        let replacements =
            Vec::from_iter(self.tables.iter().filter(|(_, ids)| ids.version == 0 && ids.former_tables.is_empty()));
        let oldest = replacements.iter().min_by_key(|(_, ids)| ids.lineage).map(|(name, _)| (*name).clone());
        if let Some(oldest) = oldest.filter(|_| replacements.len() >= MAX_REPLACEMENTS) {
            self.tables.remove(&oldest);
        }
        let known = &mut self.edit(name, time_us).moved_names;
        known.extend(moved.into_iter().take(MAX_MOVED_NAMES.saturating_sub(known.len())));
    }

    /// Call this when a table loses its name. Returns its moved names, and forgets its former table names.
    pub(super) fn take_moved_names(&mut self, name: &Name) -> BTreeSet<String> {
        let Some(ids) = self.tables.get_mut(&name.to_string()) else { return BTreeSet::new() };
        let moved = std::mem::take(&mut ids.moved_names);
        ids.former_tables.clear();
        // The column ids stay, because a table that takes this name inherits them. An entry without any is removed.
        if *ids == ColumnIds::new(ids.lineage) {
            self.tables.remove(&name.to_string());
        }
        self.has_changed = true;
        moved
    }

    /// Lets a renamed table keep its exclusions and masks. Call this before [`AlteredColumns::rename_table`].
    pub(super) fn inherit(&mut self, from: &Name, to: &Name, time_us: i64) {
        if self.tables.len() < MAX_CACHED && from != to {
            let earlier = self.get(from).cloned().unwrap_or_default();
            self.edit(to, time_us).inherit(&from.to_string(), &earlier);
        }
    }

    /// Follows a rename of a table. `has_copies` says that the new name is that of a captured table, and no temporary one.
    pub(super) fn rename_table(&mut self, from: &Name, to: &Name, has_copies: bool, time_us: i64) {
        let moved = self.take_moved_names(from);
        // A table with copies gets new ids for the moved names. Any other keeps them until it takes such a name.
        if has_copies { self.replace(to, &moved, time_us) } else { self.note_moved_names(to, moved, time_us) }
    }

    /// Adds the tables to the offset after their events.
    pub(super) fn write(&mut self, offset: &mut SourceOffset, config: &Config) {
        if self.tables.is_empty() {
            self.encoded = None;
        } else if std::mem::take(&mut self.has_changed) {
            // `encode` returns `None` if the text is too large for an offset.
            self.encoded = column_ids::encode(&self.tables);
            if self.encoded.is_none() {
                column_ids::warn_of_size(config);
            }
        }
        if let Some(text) = &self.encoded {
            offset.insert(POSITION_KEY.to_owned(), checksum(&position_text(offset)).into());
            offset.insert(column_ids::OFFSET_KEY.to_owned(), text.as_str().into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysql::ddl::Parsed;

    #[test]
    fn only_a_column_that_takes_a_dropped_name_reuses_it() {
        let (mut columns, table) = (AlteredColumns::default(), Name::new("shop", "t"));
        columns.alter(&table, vec![("token".to_owned(), None)], &[], 1);
        for (clause, expected) in [
            ("ADD COLUMN `Token` text", true),
            ("ADD a int, ADD token int", true),
            ("ADD INDEX (token)", false),
            ("ADD b int", false),
        ] {
            assert_eq!(columns.reuses_name(&table, &format!("ALTER TABLE t {clause}")), expected, "{clause}");
        }
    }

    #[test]
    fn names_that_have_moved_in_a_replacement_get_new_ids() {
        let [table, shadow, old] = ["t", "_t_gho", "_t_del"].map(|table| Name::new("shop", table));
        for (clauses, replaced) in [
            ("CHANGE a b int", "a b"),
            ("RENAME COLUMN a TO b, RENAME COLUMN b TO a", "a b"),
            ("DROP a, ADD COLUMN `A` int", "A a"),
            ("DROP a, ADD b int, ADD INDEX (c)", ""),
            ("CHANGE a A bigint", ""),
        ] {
            let mut columns = AlteredColumns::default();
            // The original's own renames are known to its copies.
            columns.note_moved_names(&table, ["c".to_owned()].into(), 1);
            columns.note_moved_names(
                &shadow,
                Parsed::new(&format!("ALTER TABLE _t_gho {clauses}"), false).moved_names(),
                2,
            );

            columns.rename_table(&table, &old, false, 3);
            columns.rename_table(&shadow, &table, true, 3);
            let ids = columns.get(&table).cloned().unwrap_or_default();
            let found = Vec::from_iter(["A", "a", "b", "c"].into_iter().filter(|name| ids.is_vacated(name)));
            assert_eq!(found.join(" "), replaced, "{clauses}");
            assert_eq!(columns.get(&shadow), None);
        }
    }
}
