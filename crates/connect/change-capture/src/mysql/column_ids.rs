//! Keeps the ids of the columns of those captured tables in which the stream's DDL has renamed or dropped some.
//!
//! A table that replaces another one, as in an online schema change, continues its ids by name.

use std::collections::BTreeMap;

use connect_api::{Config, SourceOffset};

use super::capture::MAX_CACHED;
use super::catalog::Name;
use super::offset::{checksum, position_text};
use crate::debezium::column_ids::{self, ColumnIds};

/// The key of the source offset for the checksum of the position to which the ids belong.
const POSITION_KEY: &str = "vltava_columns_position";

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

    /// Adds the tables to the offset after their events.
    pub(super) fn write(&mut self, offset: &mut SourceOffset, config: &Config) {
        if std::mem::take(&mut self.has_changed) && !self.tables.is_empty() {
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
