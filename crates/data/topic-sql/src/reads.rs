//! The records with which change capture marks a new read of a table. Its end removes the rows that the read lacks.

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
