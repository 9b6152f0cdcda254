//! Finds renamed columns by their numbers in the catalog. The stream has only their names.

use std::collections::{BTreeMap, HashMap};

use connect_api::Result;

use super::catalog::{Catalog, Definition, get};
use crate::debezium::renames::FormerNames;

const COLUMNS: &str = "SELECT attrelid, attnum, attname::text FROM pg_attribute
    WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 AND NOT attisdropped";
const MAX_NAMES: usize = 32;

/// By table and column number, the names that the task has seen, the present one last.
#[derive(Default)]
pub(super) struct ColumnNames(HashMap<u32, BTreeMap<i16, Vec<String>>>);

impl ColumnNames {
    /// Notes the present names in these tables.
    pub(super) async fn read(&mut self, catalog: &Catalog, tables: &[u32]) -> Result<()> {
        let rows = catalog.query(COLUMNS, &[&tables]).await?;
        let mut known: HashMap<_, _> = tables.iter().filter_map(|oid| self.0.remove_entry(oid)).collect();
        for row in rows {
            let oid: u32 = get(&row, 0)?;
            let number: i16 = get(&row, 1)?;
            let name: String = get(&row, 2)?;

            let mut names = known.get_mut(&oid).and_then(|table| table.remove(&number)).unwrap_or_default();
            names.retain(|other| *other != name);
            names.drain(..names.len().saturating_sub(MAX_NAMES));
            names.push(name);
            self.0.entry(oid).or_default().insert(number, names);
        }
        Ok(())
    }

    /// The stream can be behind the catalog, so its definition may have a name that a column no longer has.
    pub(super) fn former_names(&mut self, definition: &Definition) -> FormerNames {
        let mut former = FormerNames::default();
        let Some(table) = self.0.get_mut(&definition.oid) else { return former };
        let is_in_stream = |name: &String| definition.columns.iter().any(|column| column.name == *name);

        // A name that came and went between two looks at the catalog is known only by its position. That is the
        // column's number if the columns before it are at theirs, and if it has not been dropped.
        for (number, column) in (1..).zip(&definition.columns) {
            let is_known = table.values().flatten().any(|name| *name == column.name);
            match table.get_mut(&number) {
                Some(names) if names.contains(&column.name) => {}
                Some(names) if !is_known && !names.iter().any(is_in_stream) => {
                    names.insert(names.len() - 1, column.name.clone());
                }
                _ => break,
            }
        }

        for column in &definition.columns {
            let present = table.values().find(|names| names.last() == Some(&column.name));
            if let Some(names) = present.or_else(|| table.values().find(|names| names.contains(&column.name))) {
                former.set(column.name.clone(), names.iter().take_while(|it| **it != column.name).cloned().collect());
            }
        }
        former
    }
}
