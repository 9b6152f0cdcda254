//! Follows renamed and replaced columns by the ids in a header of change events.
//!
//! The table remembers the present name of each id. An event of the newest version renames the columns. An older one, from
//! another partition or in a rebuild, has its fields translated to the present names.
//!
//! Ids are valid within a lineage. An event without the header has the first names of the lineage that follows it in time.
//! So the last names of one lineage are the first names of the next, as when a connector has lost its offset.
//!
//! An id is a column's first name with a number, which is 0 for the first column that had this name. A lineage is one
//! series of ids, and its version rises with each rename or drop.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use iceberg::{Schema, Table};
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::evolve::{MAX_COLUMNS, MAX_FIELD_NAME_BYTES, SchemaChange};
use super::renames::{PresentNames, TOO_MANY, present_name};
use super::{Rows, sources};
use crate::repair::rebuild_remedy;
use crate::values::Value;
use crate::values::debezium::{self, ColumnId, ColumnIds};

/// The limit on the remembered ids, because each snapshot of the table stores all of them.
const MAX_IDS: usize = 4 * MAX_COLUMNS;

/// What a table knows about one lineage of ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    id: i64,
    /// The newest version that the table has seen.
    version: i64,
    /// The timestamp of one of its events, and that event's time in the database.
    pub(super) time_ms: i64,
    source_ms: Option<i64>,
    /// The names at that version. Another id with the number 0 still has its first name.
    names: Vec<(ColumnId, String)>,
}

/// The present names for events with one header, or without one before the same lineage.
pub(super) struct Translation {
    header: Option<Bytes>,
    /// The first lineage after these events.
    next: usize,
    names: PresentNames,
}

impl Lineage {
    /// The present name of an id's column. `None` for an unknown id, unless its number is 0.
    fn name_of<'a>(&'a self, id: &'a ColumnId) -> Option<&'a str> {
        let known = self.names.iter().find(|(known, _)| known == id);
        known.map(|(_, name)| name.as_str()).or((id.1 == 0).then_some(&id.0))
    }

    /// The id whose column has this name.
    fn holder(&self, name: &str) -> Option<ColumnId> {
        let known = self.names.iter().find(|(_, known)| known == name);
        // Without an entry, the name belongs to the first column that had it, unless that column has been renamed.
        let id = known.map_or_else(|| (name.to_owned(), 0), |(id, _)| id.clone());
        (self.name_of(&id) == Some(name)).then_some(id)
    }

    fn set(&mut self, id: &ColumnId, name: &str) {
        self.names.retain(|(known, _)| known != id);
        self.names.push((id.clone(), name.to_owned()));
    }

    /// The changes of the names in an event without a header.
    fn first_names(&self) -> impl Iterator<Item = (&String, &String)> {
        self.names.iter().filter(|(id, _)| id.1 == 0).map(|(id, name)| (&id.0, name))
    }
}

/// The names after two sets of renames.
pub(super) fn compose(first: &[(String, String)], second: &[(String, String)]) -> PresentNames {
    let olds: BTreeSet<&String> = first.iter().chain(second).map(|(old, _)| old).collect();
    let pairs = olds.into_iter().map(|old| (old.clone(), present_name(second, present_name(first, old)).to_owned()));
    pairs.filter(|(old, new)| old != new).collect()
}

/// The other names that the columns of `schema` have in the table's schemas.
pub(super) fn earlier_names(table: &Table, schema: &Schema) -> BTreeSet<(i32, String)> {
    let present: BTreeMap<i32, &str> =
        schema.root().children.iter().map(|column| (column.id, column.name.as_str())).collect();
    let fields = table.metadata.schemas.iter().filter_map(|schema| schema["fields"].as_array()).flatten();
    let named = fields.filter_map(|field| Some((i32::try_from(field["id"].as_i64()?).ok()?, field["name"].as_str()?)));
    let changed = named.filter(|(id, name)| present.get(id).is_some_and(|present| present != name));
    changed.map(|(id, name)| (id, name.to_owned())).collect()
}

/// Whether each field has an id of its own, and the header is within the limits on the ids and the names.
fn is_valid(header: &ColumnIds) -> bool {
    let distinct: BTreeSet<&ColumnId> = header.ids.values().collect();
    let longest = header.ids.iter().map(|(name, id)| name.len().max(id.0.len())).max();
    distinct.len() == header.ids.len() && distinct.len() <= MAX_IDS && longest <= Some(MAX_FIELD_NAME_BYTES)
}

impl Rows {
    /// Takes the database's time from the envelope of the next event. Most events need none, which saves parsing it.
    #[inline]
    pub(crate) fn note_envelope(&mut self, record: &ConsumerRecord, envelope: &Value<'_>) {
        // The time is needed for a new header, which may begin a lineage. Without a header, it shows whether former
        // names have expired, and which lineage follows the event.
        let is_needed = match debezium::ids_header(record) {
            Some(header) => {
                self.translation.as_ref().is_none_or(|translation| translation.header.as_ref() != Some(header))
            }
            None => {
                self.may_have_links()
                    || self.renames.lineages.iter().any(|lineage| record.timestamp_ms > lineage.time_ms)
            }
        };
        self.source_ms = if is_needed { debezium::source_ms(envelope) } else { None };
    }

    /// Applies the renames that a change event is the first to show. Returns the names that have changed since the event.
    #[inline]
    pub(super) fn follow_columns(&mut self, record: &ConsumerRecord, value: &Value<'_>) -> PresentNames {
        if self.source_ms.is_some() && self.may_have_links() {
            self.unlink_after_renames(record);
        }
        let names = match debezium::ids_header(record) {
            Some(header) => self.follow_ids(record, header),
            // `follow_renames` uses another header, which lists the former names of columns instead of ids.
            None if self.renames.lineages.is_empty() => self.follow_renames(record, value),
            None => self.follow_without_ids(record, value),
        };
        // `is_blank` means that no column has values of change events yet.
        self.is_blank = false;
        names
    }

    /// Whether a rename may have left a former name that still leads to its column.
    #[inline]
    fn may_have_links(&self) -> bool {
        !self.is_unlinked && self.renames.last_ms().is_some()
    }

    /// A connector that has forgotten a rename does not report a new column with the former name. So once a newer change
    /// comes without a header, former names lead to no column. Older events are translated and do not need them.
    fn unlink_after_renames(&mut self, record: &ConsumerRecord) {
        let has_header = debezium::ids_header(record).or(debezium::renames_header(record)).is_some();
        if !has_header && self.source_ms > self.renames.last_ms() {
            self.unlink_all();
        }
    }

    /// Removes the former names of all top-level columns, so that a new field with such a name gets its own column.
    fn unlink_all(&mut self) {
        let former = self.schema.root().children.iter().flat_map(sources::former_names).collect();
        self.evolve(vec![SchemaChange::Unlink(former)]).expect("it adds no column");
        self.is_unlinked = true;
    }

    /// The present names for an event without ids, in a table that knows at least one lineage.
    fn follow_without_ids(&mut self, record: &ConsumerRecord, value: &Value<'_>) -> PresentNames {
        // An event that a restarted task repeats has a new timestamp, but its old time in the database.
        let precedes = |lineage: &Lineage| {
            let times = self.source_ms.zip(lineage.source_ms);
            record.timestamp_ms <= lineage.time_ms || times.is_some_and(|(own, first)| own <= first)
        };
        let lineages = &self.renames.lineages;
        let next = lineages.iter().position(precedes).unwrap_or(lineages.len());
        // `newest_ms` lets a later header find out that the table has already taken newer events by their names.
        if next > 0 {
            self.renames.newest_ms = self.renames.newest_ms.max(Some(record.timestamp_ms));
        }
        // The header of former names counts only for events from before the first lineage.
        let own = if next == 0 { self.follow_renames(record, value) } else { Vec::new() };

        // The cached translation is reused for events without a header before the same lineage.
        if self.translation.as_ref().is_none_or(|translation| translation.header.is_some() || translation.next != next)
        {
            self.translation = Some(Translation { header: None, next, names: self.through(Vec::new(), next) });
        }
        let later = self.translation.as_ref().map(|translation| translation.names.clone()).unwrap_or_default();
        if own.is_empty() { later } else { compose(&own, &later) }
    }

    /// The present names for an event with ids. Consecutive events mostly have the same header, so the result is
    /// cached.
    fn follow_ids(&mut self, record: &ConsumerRecord, header: &Bytes) -> PresentNames {
        if self.translation.as_ref().is_none_or(|translation| translation.header.as_ref() != Some(header)) {
            let ids = debezium::parse_header(header).filter(is_valid);
            // An invalid header, or one beyond the limit on ids, translates no name.
            let (names, next) = ids.and_then(|ids| self.translate(record, &ids)).unwrap_or_default();
            self.translation = Some(Translation { header: Some(Bytes::copy_from_slice(header)), next, names });
        }
        self.translation.as_ref().map(|translation| translation.names.clone()).unwrap_or_default()
    }

    /// Continues a translation through the lineages from `next` on.
    fn through(&self, mut names: PresentNames, next: usize) -> PresentNames {
        for lineage in &self.renames.lineages[next..] {
            names =
                compose(&names, &Vec::from_iter(lineage.first_names().map(|(old, new)| (old.clone(), new.clone()))));
        }
        names
    }

    /// The present names for a header, and the position of the next lineage. `None` if the table would have to remember
    /// more than `MAX_IDS`.
    #[cold]
    fn translate(&mut self, record: &ConsumerRecord, header: &ColumnIds) -> Option<(PresentNames, usize)> {
        let lineages = &mut self.renames.lineages;
        let known = lineages.iter().position(|lineage| lineage.id == header.lineage);
        let remembered: usize = lineages.iter().map(|lineage| 1 + lineage.names.len()).sum();
        let is_new = |(name, id): &(&String, &ColumnId)| {
            known.is_none_or(|index| lineages[index].name_of(id) != Some(name.as_str()))
        };
        // A new name can displace another id.
        if remembered + 2 * header.ids.iter().filter(is_new).count() + usize::from(known.is_none()) > MAX_IDS {
            // A difference is reported as the condition `table-differs`.
            self.difference = Some(TOO_MANY.to_owned());
            return None;
        }

        let index = known.unwrap_or_else(|| {
            let time_ms = record.timestamp_ms;
            let index = lineages.partition_point(|lineage| lineage.time_ms <= time_ms);
            let source_ms = self.source_ms;
            lineages.insert(index, Lineage { id: header.lineage, version: 0, time_ms, source_ms, names: Vec::new() });
            index
        });

        // Version 0 is older than all others, so it never renames a column.
        let is_current = header.version >= self.renames.lineages[index].version.max(1);
        if is_current {
            self.advance(record, index, header);
        }

        let mut names = BTreeMap::new();
        // An older event may still have the first names of columns that were renamed later, without listing them.
        if !is_current {
            names.extend(self.renames.lineages[index].first_names().map(|(old, new)| (old.clone(), new.clone())));
        }
        for (name, id) in &header.ids {
            // The newest version would have listed it, so it has been dropped since.
            if self.renames.lineages[index].name_of(id).is_none() {
                // The suffix starts at `_dropped_2`, which leaves the plain `_dropped` for a column that the table has.
                let dropped = self.name_for_dropped(name, 2);
                self.renames.lineages[index].set(id, &dropped);
            }
            names.insert(name.clone(), self.renames.lineages[index].name_of(id)?.to_owned());
        }
        names.retain(|old, new| old != new);
        Some((self.through(names.into_iter().collect(), index + 1), index + 1))
    }

    /// Gives the ids of a lineage's newest version their names. `index` is the lineage's position, and `header.ids`
    /// maps the present names to their ids. If this is the last lineage, it also renames the table's columns. If values
    /// may be in the wrong columns, as after a rename that comes too late, it sets `difference`, which the writer
    /// reports.
    fn advance(&mut self, record: &ConsumerRecord, index: usize, header: &ColumnIds) {
        let before = self.renames.lineages[index].clone();
        self.renames.lineages[index].version = header.version;
        // A field can have several columns, because it gets a further one when its type changes.
        let has_columns = |rows: &Rows, name: &str| !sources::named(rows.schema.root(), name).is_empty();

        // `moves` has the pairs of an old and a new name for the table's columns.
        let mut moves = Vec::new();
        for (name, id) in header.ids.iter().filter(|(name, id)| before.name_of(id) != Some(name)) {
            moves.extend(before.name_of(id).map(|old| (old.to_owned(), name.clone())));
            self.renames.lineages[index].set(id, name);

            // A column that loses its name without getting another has been dropped.
            if let Some(holder) = before.holder(name).filter(|holder| header.ids.values().all(|id| id != holder)) {
                // The number 1 gives the suffix `_dropped`, and 2 gives `_dropped_2`. Usually, a column that the table
                // has not seen has never existed, so it leaves the plain suffix free for other columns.
                let dropped = self.name_for_dropped(name, if has_columns(self, name) { 1 } else { 2 });
                self.renames.lineages[index].set(&holder, &dropped);

                // If a user has already repeated the rename in the table with another engine, such as Spark, the column
                // with this name is the renamed one, so it stays. A first holder still has its first name.
                let is_first_holder = before.names.iter().all(|(known, _)| *known != holder);
                if !(is_first_holder && before.name_of(id).is_some_and(|old| self.was_renamed(old, name))) {
                    moves.push((name.clone(), dropped));
                }
            }
        }

        // The change is late if the table has already taken later events by their names: those of a later lineage, or
        // newer ones without ids. A blank table has no values of change events that could be misplaced.
        let is_last = index + 1 == self.renames.lineages.len();
        let is_late = !self.is_blank && (!is_last || self.renames.newest_ms > Some(record.timestamp_ms));
        if let Some((name, _)) = moves.first().filter(|_| is_late) {
            self.difference = Some(format!(
                "a change of the source's column {name} was read after newer events, so values may be in the wrong column; \
                 {}",
                rebuild_remedy(&record.partition.topic)
            ));
        }
        // The columns have the names of the last lineage, so an earlier one affects only the translation.
        if !is_last {
            return;
        }

        // A rename is clear if no other field has taken the old name, and the new name has no column yet.
        let is_clear = |(old, new): &(String, String)| !header.ids.contains_key(old) && !has_columns(self, new);
        // Events from before the first lineage have another header, which lists former names instead of ids. It may
        // have applied only some of a column's renames. `migrated_name` is the name to which that header has led.
        let is_halfway = |(old, new): &(String, String)| {
            header.ids.contains_key(new) && self.renames.migrated_name(old).is_some_and(|name| name != new.as_str())
        };
        let is_unclear = |rename: &(String, String)| {
            if has_columns(self, &rename.0) { !is_clear(rename) } else { is_halfway(rename) }
        };
        let unclear = moves.iter().find(|rename| is_unclear(rename)).map(|(name, _)| name.clone());
        // Columns without rows were declared, or created in advance, and so have the source's present names. The same
        // holds for the newest values that an earlier release has written.
        if self.is_blank || self.has_ignored_ids {
            moves.retain(is_clear);
        }
        // `has_ignored_ids` means that an earlier release has written events with ids by their fields' names.
        if std::mem::take(&mut self.has_ignored_ids)
            && let Some(name) = unclear
        {
            self.difference = Some(format!(
                "an earlier release has written events from after a change of the source's column {name}, so values may \
                 be in the wrong column; {}",
                rebuild_remedy(&record.partition.topic)
            ));
        }

        // A new lineage knows nothing of earlier renames, so it may use their former names without listing them. So the
        // links from those names to their columns are removed. The renames below can add new links.
        if before.version == 0 {
            self.unlink_all();
        }
        self.is_unlinked = false;
        // A name that a field has now must no longer lead to a column that once had it.
        let taken = header.ids.keys().cloned().collect();
        let changes = vec![SchemaChange::RenameAll(moves), SchemaChange::Unlink(taken)];
        self.evolve(changes).expect("a rename adds no column");
    }

    /// Whether another engine has already repeated the source's rename in the table.
    fn was_renamed(&self, old: &str, new: &str) -> bool {
        let root = self.schema.root();
        let had_old_name = |index: usize| self.earlier_names.contains(&(root.children[index].id, old.to_owned()));
        sources::named(root, old).is_empty() && sources::named(root, new).into_iter().any(had_old_name)
    }

    /// Whether a lineage has given this name to a column.
    pub(super) fn has_id_named(&self, name: &str) -> bool {
        self.renames.lineages.iter().flat_map(|lineage| &lineage.names).any(|(_, known)| known == name)
    }
}
