//! JSON that its schema accepts, but that probably does not mean what will be read: a missing field that gets a
//! value, or a date or a time that is absurd. And JSON that it rejects only for a spelling that a cell may have.
//!
//! A `Field` has the types of a schema's field, several for a union, and `whole` is that of a whole key or value. Its
//! `absence` is what a consumer gets if a record leaves it out. A *cell* is a value in a CSV file.

use config::text::excerpt;
use serde_json::value::RawValue;
use types::SharedSort;

use crate::csv::Cell;
use crate::produce_consume::cells::times::AS_DATE;
use crate::produce_consume::cells::{Absence, Field, Notation, Notes, Type, is_uuid};

/// The start of a `bytea` in the JSON of PostgreSQL.
pub(super) const POSTGRES_BYTES: &str = r#""\\x"#;
const AS_IT_IS: &str = "or send it as it is with --no-time-check";

/// Whether a value of this field can be doubtful at all.
pub(super) fn are_possible(field: &Field) -> bool {
    matches!(field.absence, Absence::Zero | Absence::Default)
        || field.types.iter().any(|kind| match kind {
            Type::Time(_) | Type::TimeText(_) | Type::Uuid => true,
            Type::Record(fields) => fields.iter().any(are_possible),
            Type::Array(item) | Type::Map(item) => are_possible(item),
            _ => false,
        })
}

/// Passes each doubt to `warn`: the field's name, by which `warn` can print each doubt once, and a function that builds
/// the message. It fails for what the encoder accepts although a cell could not have it: an invalid UUID, and with
/// `checks_times` a time in another unit or format.
pub(super) fn report(
    whole: &Field,
    json: &[u8],
    checks_times: bool,
    warn: &mut dyn FnMut(&str, &dyn Fn() -> String),
) -> Result<(), String> {
    let mut result = Ok(());
    visit(whole, Some(json), &mut |field, value| match (value, &field.types[..]) {
        (None, _) if field.absence == Absence::Zero => {
            warn(&field.name, &|| format!("{} is missing, and will be read as 0, false or empty", field.name));
        }
        (None, _) if field.absence == Absence::Default => {
            warn(&field.name, &|| format!("{} is missing, and gets its default", field.name));
        }
        (Some(value), [Type::TimeText(kind)]) if checks_times => {
            if let Some(text) = serde_json::from_slice::<String>(value).ok().filter(|text| !kind.is_rfc_3339(text)) {
                result = Err(format!(
                    "at {}: '{}' does not have its `format`; name its form with --date-format, {AS_IT_IS}",
                    field.name,
                    excerpt(&text)
                ));
            }
        }
        (Some(value), [Type::Time(kind)]) if checks_times => {
            // `doubt` says why a number is implausible as a time, as when it is in another unit.
            let number = str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
            let number = number.filter(|number| !kind.is_placeholder(*number));
            if let Some((number, doubt)) = number.and_then(|number| Some((number, kind.doubt(number.into())?))) {
                result = Err(format!(
                    "at {}: {number} {doubt}; write it as a date, add --date-format %s for seconds, {AS_IT_IS}",
                    field.name
                ));
            }
        }
        (Some(value), [Type::Uuid]) => {
            if let Some(text) = serde_json::from_slice::<String>(value).ok().filter(|text| !is_uuid(text)) {
                result = Err(format!("at {}: '{}' is not a UUID", field.name, excerpt(&text)));
            }
        }
        _ => {}
    });
    result
}

/// Rewrites the integers, booleans, bytes and times in `json` that are spelled as only a cell may be, such as `517.0`
/// or a time without a zone, into the form that the encoder accepts. Returns the new JSON, and the error of the first
/// value that could not be rewritten. `notes` collects the assumptions that were made, for the user.
pub(super) fn respell(whole: &Field, json: &str, notation: &Notation, notes: &mut Notes) -> (String, Option<String>) {
    // JSON has its own numbers and its own null, so only `--date-format` applies.
    let notation =
        Notation { decimal_point: true, null: None, date_format: notation.date_format.clone(), ..Notation::default() };
    // Each change is the start and the length of a value in `json`, with its replacement.
    let mut changes = Vec::new();
    let mut cause = None;
    visit(whole, Some(json.as_bytes()), &mut |field, value| {
        let Some(value) = value.and_then(|value| str::from_utf8(value).ok()) else { return };
        // `text` is the value as a cell would have it. Any other value stays as it is.
        let text = match &field.types[..] {
            // `Time` is a date, a time of day or a timestamp. `TimeParts` is Protobuf's `google.type.Date` or
            // `google.type.TimeOfDay`.
            [Type::Time(_) | Type::TimeParts(_)] if value.starts_with('"') => {
                serde_json::from_str(value).unwrap_or_default()
            }
            // `TimeText` is a string with JSON Schema's format `date` or `date-time`.
            [Type::TimeText(_)] if value.starts_with('"') && !notation.date_format.is_empty() => {
                serde_json::from_str(value).unwrap_or_default()
            }
            // This is an integer that is written as `517.0` or `1e5`.
            [Type::Integer(_) | Type::Time(_)] if value.parse::<f64>().is_ok() && value.contains(['.', 'e', 'E']) => {
                value.to_owned()
            }
            // With `--date-format`, a number may be a time in that format, as with `%s` for seconds since 1970.
            [Type::Time(_)] if !notation.date_format.is_empty() && value != "null" => value.to_owned(),
            // `AS_DATE` advises the user to write a date instead of the number.
            [Type::Time(_) | Type::TimeParts(_)] if value.parse::<i64>().is_ok() && is_rejected_count(field, value) => {
                cause =
                    cause.take().or(Some(format!("at {}: {value} is not a time of this field; {AS_DATE}", field.name)));
                return;
            }
            [Type::Boolean] if ["0", "1"].contains(&value) => value.to_owned(),
            [Type::Bytes { .. }] if value.starts_with(POSTGRES_BYTES) => {
                notes.add("text that is \\x and hexadecimal digits is read as the bytes of PostgreSQL; \\u005c keeps a backslash");
                serde_json::from_str(value).unwrap_or_default()
            }
            _ => return,
        };
        let cell = Cell { text: text.into(), is_quoted: false };
        // `field.json` converts the cell to JSON of the field's type. If it finds no value there (`None` or null), the
        // original stays.
        match field.json(&cell, &notation, notes) {
            // Each value is a slice of `json`, so the difference of their addresses is its position.
            Ok(Some(new)) if new != "null" => {
                changes.push((value.as_ptr().addr() - json.as_ptr().addr(), value.len(), new.into_owned()))
            }
            Err(why) => cause = cause.take().or(Some(format!("at {}: {why}", field.name))),
            Ok(_) => {}
        }
    });

    // Fields are visited in the order of the schema, not of the text. `shared_sort_by_key` is a stable `sort_by_key`
    // that generates less machine code.
    changes.shared_sort_by_key(|change| change.0);
    let mut respelt = String::new();
    let mut copied = 0;
    // Two fields can have one name, the first as its alias. The value is then visited twice.
    changes.dedup_by_key(|change| change.0);
    for (start, length, new) in changes {
        respelt.extend([&json[copied..start], &new]);
        copied = start + length;
    }
    (respelt + &json[copied..], cause)
}

/// Whether an integer is implausible for a `Time` field, as when it is in another unit. Any other type rejects all
/// integers.
fn is_rejected_count(field: &Field, value: &str) -> bool {
    !matches!((&field.types[..], value.parse()), ([Type::Time(kind)], Ok(number)) if kind.doubt(number).is_none())
}

/// Passes each field to `see`, with its JSON or `None` if it is missing. It does not enter a union of several types.
fn visit(field: &Field, json: Option<&[u8]>, see: &mut dyn FnMut(&Field, Option<&[u8]>)) {
    see(field, json);
    let Some(json) = json else { return };
    match &field.types[..] {
        [Type::Record(fields)] | [Type::Record(fields), Type::Structure] => {
            // `@type` selects another Protobuf message, to which these fields do not apply.
            let members = record_filter::members(json).filter(|all| !all.iter().any(|(name, _)| **name == *b"@type"));
            let Some(members) = members else { return };
            for inner in fields {
                let given =
                    members.iter().find(|(name, _)| str::from_utf8(name).is_ok_and(|name| inner.is_called(name)));
                visit(inner, given.map(|(_, value)| *value), see);
            }
        }
        // Items are visited only if `report` or `respell` can have something to do with their type.
        [Type::Array(item) | Type::Map(item)]
            if are_possible(item)
                || matches!(
                    item.types[..],
                    [Type::Integer(_) | Type::Record(_) | Type::Boolean | Type::Bytes { .. }]
                ) =>
        {
            // The JSON is an array or a map, so one of the two loops finds nothing.
            let items: Vec<&RawValue> = serde_json::from_slice(json).unwrap_or_default();
            for element in items.iter() {
                visit(item, Some(element.get().as_bytes()), see);
            }
            let entries = record_filter::members(json).unwrap_or_default();
            for (_, value) in entries.iter() {
                visit(item, Some(value), see);
            }
        }
        _ => {}
    }
}
