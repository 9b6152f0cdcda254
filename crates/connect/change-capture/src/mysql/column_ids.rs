//! Keeps the ids of the columns of those captured tables in which the stream's DDL has renamed or dropped some.
//!
//! A table that replaces another one, as in an online schema change, continues its ids by name. If its own columns were
//! renamed, that may be wrong, and the binlog does not show how its rows were copied. So its events get a doubt.

use std::collections::BTreeMap;

use connect_api::{Config, SourceOffset};

use super::capture::MAX_CACHED;
use super::catalog::Name;
use super::offset::{checksum, position_text};
use crate::debezium::column_ids::{self, ColumnIds};

/// The key of the source offset for the checksum of the position to which the ids belong.
const POSITION_KEY: &str = "vltava_columns_position";
/// The most tables that are remembered only because they may replace another one. The offset must hold them.
const MAX_REPLACEMENTS: usize = 256;

#[derive(Default)]
pub(super) struct AlteredColumns {
    /// By stored name.
    tables: BTreeMap<String, ColumnIds>,
    has_changed: bool,
    encoded: Option<String>,
}

impl AlteredColumns {
    /// An edited offset has no valid ids, because the stream could apply a statement twice or not at all.
    pub(super) fn load(stored: Option<&SourceOffset>) -> AlteredColumns {
        let is_valid = |it: &&SourceOffset| it.get(POSITION_KEY) == Some(&checksum(&position_text(it)).into());
        let tables = stored.filter(is_valid).and_then(column_ids::decode).unwrap_or_default();
        AlteredColumns { tables, has_changed: true, encoded: None }
    }

    pub(super) fn get(&self, name: &Name) -> Option<&ColumnIds> {
        self.tables.get(&name.to_string())
    }

    /// `changes` are those of a statement at this time. `spellings` are names that the table's columns may have had.
    pub(super) fn alter(
        &mut self,
        name: &Name,
        mut changes: Vec<(String, Option<String>)>,
        spellings: &[&str],
        time_us: i64,
    ) {
        // A statement can name a column in any case.
        for (old, _) in &mut changes {
            if let Some(spelling) = spellings.iter().find(|it| it.to_lowercase() == old.to_lowercase()) {
                *old = (*spelling).to_owned();
            }
        }
        changes.retain(|(old, new)| new.as_ref() != Some(old));

        if !changes.is_empty() && (self.tables.len() < MAX_CACHED || self.get(name).is_some()) {
            // The statement's time gives the same lineage if a restarted task reads it again.
            self.tables.entry(name.to_string()).or_insert_with(|| ColumnIds::new(time_us)).alter(&changes);
            self.has_changed = true;
        }
    }

    fn edit(&mut self, name: &Name, time_us: i64) -> &mut ColumnIds {
        self.has_changed = true;
        self.tables.entry(name.to_string()).or_insert_with(|| ColumnIds::new(time_us))
    }

    /// Notes that the ids of a captured table may be wrong from this time on.
    pub(super) fn add_doubt(&mut self, name: &Name, time_us: i64) {
        self.edit(name, time_us).add_doubt(name.to_string(), time_us, false);
    }

    /// Notes that a statement has renamed or replaced columns of a table, which need not be captured.
    pub(super) fn note_moved_names(&mut self, name: &Name, time_us: i64) {
        let replacements =
            Vec::from_iter(self.tables.iter().filter(|(_, ids)| ids.version == 0 && ids.doubt.is_none()));
        let oldest = replacements.iter().min_by_key(|(_, ids)| ids.lineage).map(|(name, _)| (*name).clone());
        if let Some(oldest) = oldest.filter(|_| replacements.len() >= MAX_REPLACEMENTS) {
            self.tables.remove(&oldest);
        }
        self.edit(name, time_us).has_moved_names = true;
    }

    /// Call this when a table loses its name. Returns whether it has had renamed or replaced columns.
    pub(super) fn take_moved_names(&mut self, name: &Name) -> bool {
        let Some(ids) = self.tables.get_mut(&name.to_string()).filter(|ids| ids.has_moved_names) else { return false };
        ids.has_moved_names = false;
        if *ids == ColumnIds::new(ids.lineage) {
            self.tables.remove(&name.to_string());
        }
        self.has_changed = true;
        true
    }

    /// Follows a rename of a table. `has_copies` says that the new name is that of a captured table, and no temporary one.
    pub(super) fn rename_table(&mut self, from: &Name, to: &Name, has_copies: bool, time_us: i64) {
        match self.take_moved_names(from) {
            true if has_copies => self.edit(to, time_us).add_doubt(to.to_string(), time_us, true),
            true => self.note_moved_names(to, time_us),
            false => {}
        }
    }

    /// Adds the tables to the offset after their events.
    pub(super) fn write(&mut self, offset: &mut SourceOffset, config: &Config) {
        if self.tables.is_empty() {
            self.encoded = None;
        } else if std::mem::take(&mut self.has_changed) {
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
    fn table_gets_a_doubt_if_its_replacement_has_renamed_or_replaced_columns() {
        let [table, shadow, old] = ["t", "_t_gho", "_t_del"].map(|table| Name::new("shop", table));
        for (clauses, has_doubt) in [
            ("CHANGE a b int", true),
            ("RENAME COLUMN a TO b, RENAME COLUMN b TO a", true),
            ("DROP a, ADD COLUMN `A` int", true),
            ("DROP a, ADD b int, ADD INDEX (c)", false),
            ("CHANGE a A bigint", false),
        ] {
            let mut columns = AlteredColumns::default();
            // The original's own renames are known to its copies.
            columns.note_moved_names(&table, 1);
            if Parsed::new(&format!("ALTER TABLE _t_gho {clauses}"), false).moves_names() {
                columns.note_moved_names(&shadow, 2);
            }

            columns.rename_table(&table, &old, false, 3);
            columns.rename_table(&shadow, &table, true, 3);
            assert_eq!(columns.get(&table).is_some_and(|ids| ids.doubt.is_some()), has_doubt, "{clauses}");
            assert_eq!(columns.get(&shadow), None);
        }
    }
}
