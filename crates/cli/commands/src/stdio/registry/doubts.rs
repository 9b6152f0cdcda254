//! JSON that its schema accepts, but that probably does not mean what will be read: a missing Protobuf field, or a
//! number that is absurd as a date or a time.

use config::text::excerpt;
use serde_json::value::RawValue;

use crate::stdio::cells::{Absence, Field, Type};

/// Whether a value of this field can be doubtful at all.
pub(super) fn are_possible(field: &Field) -> bool {
    field.absence == Absence::Zero
        || field.types.iter().any(|kind| match kind {
            Type::Time(_) => true,
            Type::Record(fields) => fields.iter().any(are_possible),
            Type::Items(item) => are_possible(item),
            _ => false,
        })
}

/// Reports each doubt with a text that is the same for all values of its field, and with the details.
pub(super) fn report(whole: &Field, json: &[u8], warn: &mut dyn FnMut(&str, &dyn Fn() -> String)) {
    visit(whole, Some(json), &mut |field, value| match (value, &field.types[..]) {
        (None, _) if field.absence == Absence::Zero => {
            warn(&field.name, &|| format!("{} is missing, and will be read as 0, false or empty", field.name));
        }
        (Some(value), [Type::Time(kind)]) => {
            let number = str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
            if let Some((number, doubt)) = number.and_then(|it| Some((it, kind.doubt(it.into())?))) {
                warn(&field.name, &|| format!("{} is {number}, which {doubt}", field.name));
            }
        }
        _ => {}
    });
}

/// Why the encoder has rejected a time, for which it only names the expected form.
pub(super) fn explain(whole: &Field, json: &[u8]) -> Option<String> {
    let mut cause = None;
    visit(whole, Some(json), &mut |field, value| {
        if let (None, [Type::Time(kind)], Some(value)) = (&cause, &field.types[..], value)
            && let Ok(text) = serde_json::from_slice::<String>(value)
        {
            cause = kind.explain(&text).map(|why| format!("at {}: '{}' {why}", field.name, excerpt(&text)));
        }
    });
    cause
}

/// Passes each field to `see`, with its JSON or `None` if it is missing. It does not enter a union of several types.
fn visit(field: &Field, json: Option<&[u8]>, see: &mut dyn FnMut(&Field, Option<&[u8]>)) {
    see(field, json);
    let Some(json) = json else { return };
    match &field.types[..] {
        [Type::Record(fields)] => {
            // `@type` selects another Protobuf message.
            let members = selection::members(json).filter(|all| !all.iter().any(|(name, _)| **name == *b"@type"));
            let Some(members) = members else { return };
            for inner in fields {
                let given = members.iter().find(|(name, _)| str::from_utf8(name).is_ok_and(|it| inner.is_called(it)));
                visit(inner, given.map(|(_, value)| *value), see);
            }
        }
        [Type::Items(item)] if are_possible(item) => {
            let items: Vec<&RawValue> = serde_json::from_slice(json).unwrap_or_default();
            items.iter().for_each(|it| visit(item, Some(it.get().as_bytes()), see));
            let entries = selection::members(json).unwrap_or_default();
            entries.iter().for_each(|(_, value)| visit(item, Some(value), see));
        }
        _ => {}
    }
}
