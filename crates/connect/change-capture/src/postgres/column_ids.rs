//! Keeps the ids of the captured tables' columns. It finds renames and drops by comparing the names of column numbers.

use std::collections::{BTreeMap, HashSet};

use connect_api::{Config, Result, SourceOffset};
use serde::{Deserialize, Serialize};

use super::attributes::{self, Attribute, Names};
use super::catalog::{Catalog, Definition, Listed};
use super::config::Settings;
use super::events::now_us;
use super::slot;
use crate::debezium::column_ids::{self, ColumnIds};

const REPLACED_COLUMN: &str = "a column was dropped and another one added; copies are right unless the migration has also \
    dropped a column and added it again under the same name";

/// The position of a transaction's commit, and that of the last change within it.
type Position = (u64, u64);

/// Where the stream describes a table.
#[derive(Clone, Copy)]
pub(super) struct Streamed {
    pub position: Position,
    pub xid: u32,
    pub time_us: i64,
}

#[derive(Serialize, Deserialize)]
struct Known {
    oid: u32,
    /// Since when the table has had these names.
    position: Position,
    names: Names,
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
        let ids: HashSet<String> = captured.iter().map(Listed::id).collect();
        tables.retain(|id, _| ids.contains(id));

        let new = Vec::from_iter(captured.iter().filter(|table| !tables.contains_key(&table.id())));
        let mut found = attributes::read(catalog, &Vec::from_iter(new.iter().map(|table| table.oid)), None).await?;
        let position = (slot::wal_end(catalog).await?.0, 0);
        let ids = ColumnIds::new(now_us());
        for table in new {
            let attributes = found.remove(&table.oid).unwrap_or_default();
            let names = attributes.into_iter().filter_map(|it| Some((it.number, it.name?))).collect();
            tables.insert(table.id(), Known { oid: table.oid, position, names, ids: ids.clone() });
        }
        Ok(KnownColumns { tables, has_changed: true, encoded: None })
    }

    /// The ids for a definition from the stream, or else from the catalog. If they are a guess, it also returns the
    /// transaction after which the catalog may allow a proof.
    pub(super) async fn identify(
        &mut self,
        catalog: &Catalog,
        settings: &Settings,
        definition: &Definition,
        streamed: Option<Streamed>,
    ) -> Result<(ColumnIds, Option<u32>)> {
        let oid = definition.oid;
        let xid = streamed.map(|it| it.xid);
        let attributes = attributes::read(catalog, &[oid], xid).await?.remove(&oid).unwrap_or_default();
        let (position, time_us) = match streamed {
            Some(streamed) => (streamed.position, streamed.time_us),
            None => ((slot::wal_end(catalog).await?.0, 0), now_us()),
        };

        let table = format!("{}.{}", definition.schema, definition.name);
        let fresh = || Known { oid, position, names: Names::new(), ids: ColumnIds::new(time_us) };
        let known = self.tables.entry(table.clone()).or_insert_with(fresh);
        if known.oid != oid {
            *known = fresh();
        }

        // A snapshot or the task's start can have read the catalog ahead of the stream.
        let is_outdated = position < known.position;
        let no_names = Names::new();
        let columns = Vec::from_iter(definition.columns.iter().map(|column| column.name.as_str()));
        let previous = if is_outdated { &no_names } else { &known.names };
        let proven = streamed.and_then(|_| {
            let by_order = attributes::prove(&columns, &attributes, previous);
            let is_certain =
                by_order.as_ref().is_some_and(|it| !attributes::replaces_last_column(it, &attributes, previous));
            let names = by_order.or_else(|| attributes::by_unique_names(&columns, &attributes, previous))?;
            if !is_certain {
                settings.copy_differs(&table, "DDL", Some(&table), REPLACED_COLUMN);
            }
            Some(names)
        });
        let is_guess = streamed.is_some() && proven.is_none();
        let Some(names) = proven.or_else(|| attributes::number(&columns, &attributes, previous)) else {
            return Ok((known.ids.clone(), None));
        };

        let mut next_xid = None;
        if is_guess {
            known.ids.add_doubt(table, time_us, false);
            self.has_changed = true;
            let distance = attributes.iter().map(|it| it.changed_after).filter(|it| *it >= 0).min();
            next_xid = xid.zip(distance).map(|(xid, distance)| xid.wrapping_add(distance as u32));
        }
        if is_outdated && known.ids.version > 0 {
            return Ok((known.ids_before(&names), next_xid));
        }
        if is_outdated {
            // No event has had a header yet, so the ids can still be those of the earlier names.
            known.names.clear();
        }
        self.has_changed |= known.follow(names, &attributes, position);
        Ok((known.ids.clone(), next_xid))
    }

    /// Adds the tables to the offset after their events.
    pub(super) fn write(&mut self, offset: &mut SourceOffset, config: &Config) {
        if std::mem::take(&mut self.has_changed) {
            self.encoded = column_ids::encode(&self.tables).or_else(|| {
                column_ids::warn_of_size(config);
                let altered = self.tables.iter().filter(|(_, it)| it.ids.version > 0 || it.ids.doubt.is_some());
                column_ids::encode(&BTreeMap::from_iter(altered))
            });
        }
        offset.extend(self.encoded.as_deref().map(|text| (column_ids::OFFSET_KEY.to_owned(), text.into())));
    }
}

impl Known {
    /// Returns whether the names have changed.
    fn follow(&mut self, mut names: Names, attributes: &[Attribute], position: Position) -> bool {
        let mut changes = Vec::new();
        for (number, old) in &self.names {
            let exists = || attributes.iter().any(|it| it.number == *number && it.name.is_some());
            match names.get(number) {
                Some(new) if new == old => {}
                Some(new) => changes.push((old.clone(), Some(new.clone()))),
                // The publication leaves it out.
                None if exists() && names.values().all(|name| name != old) => _ = names.insert(*number, old.clone()),
                None => changes.push((old.clone(), None)),
            }
        }
        if names == self.names {
            return false;
        }

        self.ids.alter(&changes);
        self.names = names;
        self.position = position;
        true
    }

    /// The ids for names from before `position`. Version 0 keeps consumers from taking them for the present names.
    fn ids_before(&self, names: &Names) -> ColumnIds {
        let mut ids = ColumnIds::new(self.ids.lineage);
        ids.doubt.clone_from(&self.ids.doubt);
        for (number, name) in names {
            let dropped = || (name.clone(), -i64::from(*number));
            let id = self.names.get(number).map_or_else(dropped, |present| self.ids.id_of(present));
            ids.by_name.insert(name.clone(), id);
        }
        ids
    }
}
