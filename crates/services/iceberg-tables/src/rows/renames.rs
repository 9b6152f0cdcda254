//! Follows the renames in the header `__vltava.former.names`, for change events without column ids.
//!
//! A name can pass from one field to another, and records from before a rename still come after it: from another
//! partition, or in a rebuild. So the table remembers each rename with a record that has shown it. A record whose header
//! lacks the rename is from before it if it is no newer than that record. Otherwise its task has been restarted since.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::evolve::{MAX_COLUMNS, MAX_FIELD_NAME_BYTES, SchemaChange};
use super::fields::Fields;
use super::identity::Lineage;
use super::{Rows, sources};
use crate::repair::rebuild_remedy;
use crate::values::Value;
use crate::values::debezium::{self, FormerNames};

/// The limit on remembered renames, because every snapshot stores all of them.
const MAX_RENAMES: usize = MAX_COLUMNS;
pub(super) const TOO_MANY: &str = "its source has had too many renames of columns, so it follows no further ones";

/// Pairs of a field's name in a record and its present name.
pub(super) type PresentNames = Vec<(String, String)>;

/// The renames that a table has seen. They are committed with the offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renames {
    /// The oldest is first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    migrations: Vec<Migration>,
    /// The series of column ids that the table has followed, the oldest first. They are later than the migrations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) lineages: Vec<Lineage>,
    /// The newest timestamp of a change event that has had columns, but no ids.
    pub(super) newest_ms: Option<i64>,
    /// The name of each top-level column's field, by the column's Iceberg id.
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    pub(super) fields: Fields,
}

/// The renames that one record was the first to show. They apply at once, so they may swap names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Migration {
    time_ms: i64,
    partition: i32,
    offset: i64,
    renames: Vec<Rename>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Rename {
    /// All names of the field, the new one last.
    names: Vec<String>,
    /// The position of the name that the table knew before.
    start: usize,
    /// The name for a dropped field that had the new name.
    dropped: String,
}

impl Rename {
    fn old_name(&self) -> &str {
        &self.names[self.start]
    }

    fn new_name(&self) -> &str {
        &self.names[self.names.len() - 1]
    }

    /// The field's name in a record with this header.
    fn name_in(&self, header: &FormerNames) -> &str {
        let is_shown = |pair: &&[String]| header.get(&pair[1]).is_some_and(|former| former.last() == Some(&pair[0]));
        // It is the name after the last rename that the header shows, or else the old name.
        self.names[self.start..].windows(2).rfind(is_shown).map_or(self.old_name(), |pair| &pair[1])
    }
}

impl Migration {
    /// Whether the record is from after this migration.
    fn precedes(&self, record: &ConsumerRecord) -> bool {
        let is_later_in_partition = record.partition.partition == self.partition && record.offset >= self.offset;
        is_later_in_partition || record.timestamp_ms > self.time_ms
    }

    /// What it changes in a record with this header. The renames come before the dropped fields.
    /// Each pair has a name in the record and the name after the migration. The result is empty if the header shows all
    /// renames.
    fn changes(&self, header: &FormerNames) -> Vec<(&str, &str)> {
        let due = || self.renames.iter().filter(|rename| rename.name_in(header) != rename.new_name());
        let renamed = due().map(|rename| (rename.name_in(header), rename.new_name()));
        renamed.chain(due().map(|rename| (rename.new_name(), rename.dropped.as_str()))).collect()
    }
}

impl Renames {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Renames::default()
    }

    /// Whether the table has followed column ids.
    pub(crate) fn has_lineages(&self) -> bool {
        !self.lineages.is_empty()
    }

    /// The name to which the header of former names has led a field with this one.
    pub(super) fn migrated_name(&self, name: &str) -> Option<&str> {
        let rename = self.current().into_iter().find(|rename| rename.names.iter().any(|former| former == name))?;
        Some(rename.new_name())
    }

    /// The renames for a table that has lost its rows. What describes those rows is reset.
    pub(crate) fn without_rows(self) -> Renames {
        Renames { newest_ms: None, fields: Fields::new(), ..self }
    }

    /// The timestamp of the last event that has shown a migration or begun a lineage.
    #[inline]
    pub(super) fn last_ms(&self) -> Option<i64> {
        self.migrations
            .last()
            .map(|migration| migration.time_ms)
            .max(self.lineages.last().map(|lineage| lineage.time_ms))
    }

    fn all(&self) -> impl Iterator<Item = &Rename> {
        self.migrations.iter().flat_map(|migration| &migration.renames)
    }

    /// The renames whose fields still have their new names.
    fn current(&self) -> Vec<&Rename> {
        let mut current: Vec<&Rename> = Vec::new();
        for Migration { renames, .. } in &self.migrations {
            // A later rename ends an earlier one if it renames that field again, or gives its name to another field.
            current.retain(|old| {
                renames.iter().all(|rename| ![rename.old_name(), rename.new_name()].contains(&old.new_name()))
            });
            current.extend(renames);
        }
        current
    }

    /// The renames in a record's header that the table has not seen. Their `dropped` is not set.
    fn unseen(&self, record: &ConsumerRecord, header: FormerNames) -> Vec<Rename> {
        let current = self.current();
        // A record from before the last migration can repeat renames that later ones have superseded.
        let is_old = self.migrations.last().is_some_and(|last| !last.precedes(record));

        let mut unseen = Vec::new();
        for (name, mut names) in header {
            names.push(name);
            let is_valid = names.len() > 1 && names.iter().all(|name| name.len() <= MAX_FIELD_NAME_BYTES);
            let is_past = is_old && self.all().any(|rename| rename.names.starts_with(&names));
            if !is_valid || is_past || current.iter().any(|rename| rename.names == names) {
                continue;
            }
            // The header has the field's whole history. The new part starts at the last name that the table already
            // knows.
            let is_known = |position: &usize| {
                current
                    .iter()
                    .any(|rename| rename.new_name() == names[*position] && rename.names.contains(&names[*position - 1]))
            };
            let start = (1..names.len() - 1).rfind(is_known).unwrap_or(0);
            unseen.push(Rename { names, start, dropped: String::new() });
        }
        unseen
    }

    /// Empty unless the record is from before a rename.
    fn present_names(&self, record: &ConsumerRecord) -> PresentNames {
        if self.migrations.last().is_none_or(|last| last.precedes(record)) {
            return Vec::new();
        }
        let header =
            debezium::renames_header(record).and_then(|header| debezium::parse_header(header)).unwrap_or_default();
        // These are the migrations after the record, the newest first, up to one that its header already shows.
        let later = self.migrations.iter().rev().take_while(|migration| !migration.precedes(record));
        let later: Vec<_> =
            later.map(|migration| migration.changes(&header)).take_while(|changes| !changes.is_empty()).collect();

        // Each affected name passes through those migrations from the oldest to the newest.
        let mut names = PresentNames::new();
        for (name, _) in later.iter().flatten() {
            let mut present = *name;
            for changes in later.iter().rev() {
                present = changes.iter().find(|(old, _)| *old == present).map_or(present, |(_, new)| *new);
            }
            names.push(((*name).to_owned(), present.to_owned()));
        }
        names
    }
}

/// The present name of a record's top-level field.
#[inline]
pub(super) fn present_name<'a>(names: &'a [(String, String)], name: &'a str) -> &'a str {
    names.iter().find(|(old, _)| old == name).map_or(name, |(_, present)| present)
}

impl Rows {
    /// Applies the renames that a change event is the first to show. Returns the names that have changed since the event.
    pub(super) fn follow_renames(&mut self, record: &ConsumerRecord, value: &Value<'_>) -> PresentNames {
        // `applied_header` is the last header that was applied, so a repetition of it is not parsed again.
        let header = debezium::renames_header(record).filter(|header| self.applied_header.as_ref() != Some(header));
        if let Some(header) = header
            && self.migrate(record, value, header)
        {
            self.applied_header = Some(Bytes::copy_from_slice(header));
        }
        // A lineage is a series of column ids. Once the table has one, `identity.rs` maintains this time.
        if self.renames.lineages.is_empty() {
            self.renames.newest_ms = self.renames.newest_ms.max(Some(record.timestamp_ms));
        }
        self.renames.present_names(record)
    }

    /// Applies the renames in `header` that the table has not seen, and remembers them as one migration. `value` is the
    /// record's row. Returns false if the header must be tried again with a later record.
    #[cold]
    fn migrate(&mut self, record: &ConsumerRecord, value: &Value<'_>, header: &[u8]) -> bool {
        let mut renames = self.renames.unseen(record, debezium::parse_header(header).unwrap_or_default());
        if renames.is_empty() {
            return true;
        }
        if self.renames.all().count() + renames.len() > MAX_RENAMES {
            // `difference` says why the table may differ from its source. It is reported as the condition
            // `table-differs`.
            self.difference = Some(TOO_MANY.to_owned());
            return true;
        }
        for rename in &mut renames {
            rename.dropped = self.name_for_dropped(rename.new_name(), 1);
        }

        // A field has several columns if its type has changed.
        let has_columns = |name: &str| !sources::named(self.schema.root(), name).is_empty();
        // A rename displaces a dropped field if the new name has columns that no other rename moves away.
        let displaces = |rename: &Rename| {
            has_columns(rename.new_name()) && renames.iter().all(|other| other.old_name() != rename.new_name())
        };
        let moved = || renames.iter().filter(|rename| has_columns(rename.old_name()));
        // A table that follows column ids identifies its columns by those, and this function renames none of them.
        // Without ids, a rename is late if the table has newer events: the columns may then have values from after the
        // rename, which a restarted task has written without the header.
        let has_ids = !self.renames.lineages.is_empty();
        let is_late = has_ids || self.renames.newest_ms > Some(record.timestamp_ms);
        // An unclear rename is reported instead of applied. With column ids, any rename is unclear unless the table has
        // no values yet (`is_blank`). `is_replayed` means that the record is older than the schema with which the table
        // is being rebuilt.
        let unclear = if has_ids {
            renames.first().filter(|_| !self.is_blank)
        } else if is_late {
            moved().find(|rename| self.is_replayed || has_columns(rename.new_name()))
        } else {
            // A connector that is behind its database can name a rename before the events have it. If the row still has
            // the old name, it is too early to displace the field with the new one.
            let stays =
                |name: &str| debezium::has_field(value, name) && renames.iter().all(|rename| rename.new_name() != name);
            moved().find(|rename| displaces(rename) && stays(rename.old_name()))
        };

        if let Some(rename) = unclear {
            self.difference = Some(format!(
                "the source has renamed {} to {}, but both have columns, so values may be in the wrong one; {}",
                rename.old_name(),
                rename.new_name(),
                rebuild_remedy(&record.partition.topic)
            ));
            // A late rename leaves the columns as they are, but is remembered below, so that it is reported only once.
            if !is_late {
                return false;
            }
        } else if !has_ids {
            let renamed = moved().map(|rename| (rename.old_name().to_owned(), rename.new_name().to_owned()));
            let dropped = moved()
                .filter(|rename| displaces(rename))
                .map(|rename| (rename.new_name().to_owned(), rename.dropped.clone()));
            // One change renames all columns at once, so that names can be swapped. `evolve` fails only at the limit on
            // columns.
            let change = SchemaChange::RenameAll(renamed.chain(dropped).collect());
            self.evolve(vec![change]).expect("a rename adds no column");
        }

        let time_ms = record.timestamp_ms;
        let migration = Migration { time_ms, partition: record.partition.partition, offset: record.offset, renames };
        // The migrations stay in the order of their events, although partitions are read in any order.
        let position = self
            .renames
            .migrations
            .iter()
            .rposition(|migration| migration.precedes(record) || migration.time_ms == time_ms);
        self.renames.migrations.insert(position.map_or(0, |index| index + 1), migration);
        true
    }

    /// A free name for the columns of a dropped field: `NAME_dropped` for 1, and otherwise with the number or a higher one.
    pub(super) fn name_for_dropped(&self, name: &str, first_number: usize) -> String {
        // `has_id_named` is true if a series of column ids has given this name to a column.
        let is_free = |name: &String| {
            sources::named(self.schema.root(), name).is_empty()
                && self.renames.all().all(|rename| rename.dropped != *name)
                && !self.has_id_named(name)
        };
        // The result is the name of a field too.
        // The 32 bytes leave room for the suffix.
        let stem = &name[..name.floor_char_boundary(MAX_FIELD_NAME_BYTES - 32)];
        let with_number =
            |number| if number == 1 { format!("{stem}_dropped") } else { format!("{stem}_dropped_{number}") };
        (first_number..).map(with_number).find(is_free).expect("only some names are taken")
    }
}
