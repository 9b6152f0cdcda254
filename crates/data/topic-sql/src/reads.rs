//! The records with which change capture marks a new read of a table. Its end removes the rows that the read lacks.

use std::collections::{BTreeMap, BTreeSet};

use formats::data::read::{END_HEADER, End, PART_HEADER, Part};
use vltava_client::ConsumerRecord;

/// The value of the last header with this name.
pub(crate) fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

/// Whether the record has a key only because its topic is compacted, as a truncate event has there.
pub(crate) fn has_filler_key(record: &ConsumerRecord) -> bool {
    header(record, "__vltava.filler.key").is_some()
}

/// The end of a read, if the record is one. Such a record is no row.
pub(crate) fn end_of(record: &ConsumerRecord) -> Option<End> {
    End::parse(header(record, END_HEADER)?)
}

/// Whether the record is a row of the read, or a change that the read may lack.
/// Read ids rise with each read of a connector, so a record of a later read counts too.
pub(crate) fn is_in_read(record: &ConsumerRecord, end: &End) -> bool {
    header(record, PART_HEADER).and_then(Part::parse).and_then(Part::id).is_some_and(|id| id >= end.id)
}

/// Whether a change event names another table than the one that was read. Several tables can share a topic.
pub(crate) fn is_of_other_table(event: &str, end: &End) -> bool {
    let event: serde_json::Value = serde_json::from_str(event).unwrap_or_default();
    // The event may be in Connect's envelope.
    let source = &event.get("payload").unwrap_or(&event)["source"];
    let differs = |(name, value): &(String, String)| {
        ["db", "schema", "table"].contains(&name.as_str()) && source[name].as_str().is_some_and(|own| own != value)
    };
    end.source.iter().any(differs)
}

/// Finds out whether a log has all of a read. Such a log has every row of the table, whatever was deleted before.
#[derive(Default)]
pub(crate) struct WholeReads {
    /// By the id of a read, the number of its rows so far.
    rows: BTreeMap<i64, u64>,
    /// By partition, the offsets without a record so far. Compaction may have removed a row of a read from each.
    gaps: BTreeMap<i32, u64>,
    /// By the id of a read, its number of rows, and the gaps before its end in each partition.
    ends: BTreeMap<i64, (u64, BTreeMap<i32, u64>)>,
}

impl WholeReads {
    /// Takes the records of each partition in their order. `gap` is the number of offsets without a record before it.
    pub(crate) fn note(&mut self, record: &ConsumerRecord, gap: u64) {
        let partition = record.partition.partition;
        let gaps = self.gaps.entry(partition).or_default();
        *gaps += gap;
        if let Some(end) = end_of(record) {
            self.ends.entry(end.id).or_insert((end.rows, BTreeMap::new())).1.entry(partition).or_insert(*gaps);
        } else if let Some(Part::Row(id)) = header(record, PART_HEADER).and_then(Part::parse) {
            *self.rows.entry(id).or_default() += 1;
        }
    }

    /// The partitions in which such a read has ended.
    pub(crate) fn partitions(&self) -> BTreeSet<i32> {
        let is_whole = |(id, (rows, gaps)): &(&i64, &(u64, BTreeMap<i32, u64>))| {
            self.rows.get(*id).copied().unwrap_or(0) + gaps.values().sum::<u64>() >= *rows
        };
        self.ends.iter().filter(is_whole).flat_map(|(_, (_, gaps))| gaps.keys().copied()).collect()
    }
}
