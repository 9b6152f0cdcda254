//! Debezium's change events, in any format.
//!
//! An *envelope* is an event's value: the operation `op`, the new row `after`, and its origin `source`. A *shape* is a
//! value's schema, with a child for each field. An *upsert table* keeps only the latest row of each key.

use std::collections::BTreeMap;

use bytes::Bytes;
use iceberg::{Column, Field, Kind};
use record_types::debezium::{members, placeholder_forms};
pub(crate) use record_types::key_payload;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use vltava_client::ConsumerRecord;

use super::{Datum, Value};
use crate::options::Mode;

/// Vltava's connectors add this header once a column has been renamed, or has taken the name of another.
pub(crate) const IDS_HEADER: &str = "__vltava.column.ids";
/// It has the former names of each renamed column, and counts only in an event without ids.
const RENAMES_HEADER: &str = "__vltava.former.names";

/// What a value asks an upsert table to do.
pub(crate) enum Event<'a> {
    /// The value is no envelope.
    Plain(Value<'a>),
    /// The row of an insert or of a snapshot's read.
    Insert(Value<'a>),
    /// The row after an update.
    Row(Value<'a>),
    Delete,
    Truncate,
}

/// Takes the change out of an envelope. Any other value is returned unchanged, as `Event::Plain`.
pub(crate) fn unwrap(value: Value<'_>) -> Event<'_> {
    match value {
        // `members` returns the JSON text of `op` and `after`, if the value is a change event.
        Value::Json(text, shape) => match members(text) {
            Some((operation, after)) => {
                // The row's schema is that of the envelope's field `after`.
                let shape = shape.and_then(|shape| Some(shape.children[shape.position("after")?].clone()));
                event(operation.trim_matches('"'), (after != "null").then_some(Value::Json(after, shape)))
            }
            None => Event::Plain(Value::Json(text, shape)),
        },
        // A record that was decoded with its schema has its fields in the shape's order. `source` only marks an
        // envelope.
        Value::Typed(Datum::Items(mut fields), shape) => {
            let positions = ["op", "after", "source"].map(|name| shape.position(name));
            if let [Some(operation), Some(after), Some(_)] = positions
                && let Some(Datum::Text(operation)) = fields.get(operation).cloned()
            {
                let row = fields.get_mut(after).map(|row| std::mem::replace(row, Datum::Null));
                let row = row.filter(|row| !matches!(row, Datum::Null));
                return event(&operation, row.map(|row| Value::Typed(row, shape.children[after].clone())));
            }
            Event::Plain(Value::Typed(Datum::Items(fields), shape))
        }
        other => Event::Plain(other),
    }
}

/// The part of a value that becomes a row in a table of this mode.
pub(crate) fn row_of(value: Value<'_>, mode: Mode) -> Option<Value<'_>> {
    match if mode.has_change_events() { unwrap(value) } else { Event::Plain(value) } {
        Event::Plain(row) | Event::Insert(row) | Event::Row(row) => Some(row),
        Event::Delete | Event::Truncate => None,
    }
}

/// Whether a table that starts with this value is one of changes. The test is stricter than that of [`unwrap`], because
/// other records can have such field names too.
pub(crate) fn is_envelope(value: Value<'_>) -> bool {
    !matches!(unwrap(value), Event::Plain(_) | Event::Row(Value::Invalid(_)))
}

/// The event for Debezium's `op`: create, a snapshot's read, update, delete or truncate.
fn event<'a>(operation: &str, after: Option<Value<'a>>) -> Event<'a> {
    match (operation, after) {
        ("c" | "r", Some(row)) => Event::Insert(row),
        ("u", Some(row)) => Event::Row(row),
        ("d", _) => Event::Delete,
        ("t", _) => Event::Truncate,
        _ => Event::Row(Value::Invalid("the change event has an unknown operation, or no row".to_owned())),
    }
}

#[inline]
pub(crate) fn renames_header(record: &ConsumerRecord) -> Option<&Bytes> {
    record.headers.iter().rfind(|header| header.key == RENAMES_HEADER)?.value.as_ref()
}

/// The former names of fields, the oldest first, by their present names.
pub(crate) type FormerNames = BTreeMap<String, Vec<String>>;

#[inline]
pub(crate) fn ids_header(record: &ConsumerRecord) -> Option<&Bytes> {
    record.headers.iter().rfind(|header| header.key == IDS_HEADER)?.value.as_ref()
}

/// A column's first name, and a number that tells it from earlier columns with that name.
pub(crate) type ColumnId = (String, i64);

/// The content of [`IDS_HEADER`].
#[derive(Deserialize)]
pub(crate) struct ColumnIds {
    /// Ids and versions can be compared only within a lineage, which ends when the connector's offsets are reset.
    pub(crate) lineage: i64,
    /// It rises with each rename and drop. 0 is older than all others.
    pub(crate) version: i64,
    /// By field. The id of any other field is its name with 0.
    pub(crate) ids: BTreeMap<String, ColumnId>,
}

/// Both headers are JSON text, which a header converter may have quoted and put into an envelope.
pub(crate) fn parse_header<T: DeserializeOwned>(header: &[u8]) -> Option<T> {
    // `key_payload` removes Connect's envelope with the schema, if there is one.
    let payload = key_payload(header);
    let unquoted = serde_json::from_slice::<String>(payload).ok();
    serde_json::from_slice(unquoted.as_ref().map_or(payload, String::as_bytes)).ok()
}

/// When the database has committed a change.
pub(crate) fn source_ms(envelope: &Value<'_>) -> Option<i64> {
    #[derive(Deserialize)]
    struct Envelope {
        source: Source,
    }
    #[derive(Deserialize)]
    struct Source {
        ts_ms: i64,
    }

    match envelope {
        Value::Json(text, _) => serde_json::from_str::<Envelope>(text).ok().map(|envelope| envelope.source.ts_ms),
        Value::Typed(Datum::Items(fields), shape) => {
            let position = shape.position("source")?;
            let Datum::Items(source) = fields.get(position)? else { return None };
            match source.get(shape.children[position].position("ts_ms")?)? {
                Datum::Integer(time_ms) => i64::try_from(*time_ms).ok(),
                Datum::Number(text) => text.parse().ok(),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Whether a row has a top-level field, which may be null.
pub(crate) fn has_field(row: &Value<'_>, name: &str) -> bool {
    match row {
        Value::Json(text, _) => {
            serde_json::from_str::<BTreeMap<String, IgnoredAny>>(text).is_ok_and(|fields| fields.contains_key(name))
        }
        Value::Typed(_, shape) => shape.position(name).is_some(),
        _ => false,
    }
}

/// Whether an event's key is a number as `LongConverter` writes it. One that could also be a schema id with three more
/// bytes is a number only if the event has it too.
pub(crate) fn is_number(key: &[u8], event: &Value<'_>) -> bool {
    fn contains(datum: &Datum<'_>, number: i64) -> bool {
        match datum {
            Datum::Integer(found) => *found == i128::from(number),
            Datum::Number(text) => text.parse() == Ok(number),
            Datum::Items(items) => items.iter().any(|item| contains(item, number)),
            Datum::Incomplete(known, _) => contains(known, number),
            _ => false,
        }
    }
    let Ok(number) = key.try_into().map(i64::from_be_bytes) else { return false };
    match event {
        // A number from 0 to below 2^24 starts with five zero bytes. That would be the schema id 0, which does not
        // exist. A negative one lacks the zero byte that precedes a schema id.
        _ if number < 1 << 24 => true,
        Value::Json(text, _) => text.contains(&number.to_string()),
        Value::Typed(datum, _) => contains(datum, number),
        _ => false,
    }
}

/// Recognizes the value that stands for a TOAST column which an update has not changed.
pub(crate) struct Placeholder {
    /// The plain text first, and then its forms in other types: base64, hex, an hstore's JSON and a UUID.
    variants: [String; 5],
}

impl Placeholder {
    pub(crate) fn new(text: &str) -> Placeholder {
        Placeholder { variants: placeholder_forms(text) }
    }

    pub(super) fn is_bytes(&self, bytes: &[u8]) -> bool {
        bytes == self.variants[0].as_bytes()
    }

    /// Whether a field of the last row in `columns` is the placeholder.
    pub(crate) fn is_last_of(&self, field: &Field, columns: &[Column]) -> bool {
        // A list or a map stands for the placeholder if that is its only element or key.
        let leaf = if matches!(field.kind, Kind::List | Kind::Map) { &field.children[0] } else { field };
        let column = &columns[leaf.columns.start];
        match leaf.kind {
            Kind::String | Kind::Binary => {
                let values = column.last_span().values;
                values.len() == 1
                    && self.variants.iter().any(|variant| variant.as_bytes() == column.bytes_at(values.start))
            }
            // A list of integers has one element for each byte of the text.
            Kind::Int | Kind::Long if field.kind == Kind::List => {
                column.words()[column.last_span().values].iter().copied().eq(self.variants[0].bytes().map(i64::from))
            }
            _ => false,
        }
    }
}
