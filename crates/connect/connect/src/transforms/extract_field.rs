//! `ExtractField`: replaces a struct or a map by one of its fields.

use std::mem::take;

use connect_api::{Config, ConfigError, Key, KeyType, Record, Result, Transform, Value, Verdict, Warnings};

use super::fields::{self, ReplaceNull, Side};
use crate::plugins::Built;

const SYNTAX: &str = "field.syntax.version";

pub(super) fn keys() -> Vec<Key> {
    let doc = "With V2, `field` is a path with dots. Put backticks around a name that contains dots.";
    vec![
        Key::new("field", KeyType::String, "The field to extract.").required(),
        Key::new(SYNTAX, KeyType::String, doc).one_of(&["V1", "V2"]).default("V1"),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let field = config.text("field");
    let path = if config.text(SYNTAX) == "V2" { parse_path(field) } else { Some(vec![field.to_owned()]) };
    let path = path.ok_or_else(|| ConfigError::new("field", "a name that begins with a backtick must end with one"))?;
    Ok(Box::new(ExtractField {
        side,
        path,
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
    }))
}

/// Splits at dots outside backticks. A backtick closes a name before a dot or at the end, unless a backslash precedes it.
/// Returns `None` if a name lacks its closing backtick.
fn parse_path(text: &str) -> Option<Vec<String>> {
    let mut path = Vec::new();
    let mut parts = text.split('.');
    while let Some(part) = parts.next() {
        let Some(mut part) = part.strip_prefix('`') else {
            path.push(part.to_owned());
            continue;
        };
        let mut name = String::new();
        // The split has also cut at the dots inside the backticks, so this joins those parts again.
        loop {
            match (part.strip_suffix("\\`"), part.strip_suffix('`')) {
                (Some(escaped), _) => name.extend([escaped, "`."]),
                (None, Some(last)) => break path.push(name + last),
                (None, None) => name.extend([part, "."]),
            }
            part = parts.next()?;
        }
    }
    Some(path)
}

struct ExtractField {
    side: Side,
    path: Vec<String>,
    replace_null: ReplaceNull,
    warnings: Warnings,
}

impl Transform for ExtractField {
    /// Replaces the key or the value, and its schema, with the field's. The verdict `Keep` means that the record is not
    /// dropped.
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `side` selects the record's key or its value. Each name of the path then descends one level.
        let data = self.side.of(record);
        for name in &self.path {
            data.value = match take(&mut data.value) {
                // The field of a null is null, but it still gets the field's schema.
                Value::Null => {
                    if let Some(schema) = &mut data.schema {
                        *schema = schema.fields()[fields::index_of(schema, name)?].schema.clone();
                    }
                    Value::Null
                }
                Value::Struct(mut row) => {
                    // A field that the schema lacks is an error.
                    let index = fields::index_of(&row.schema, name)?;
                    data.schema = Some(row.schema.fields()[index].schema.clone());
                    let value = row.values.get_mut(index).map(take).unwrap_or_default();
                    // With `replace.null.with.default`, a null becomes the default of its field.
                    self.replace_null.value(value, &row.schema.fields()[index])
                }
                // Without a schema, a missing field gives null and a warning.
                Value::Map(mut entries) if data.schema.is_none() => {
                    let index = fields::position(&entries, name);
                    if index.is_none() {
                        fields::warn_missing(&self.warnings, "field", name);
                    }
                    index.map(|index| entries.swap_remove(index).1).unwrap_or_default()
                }
                // Any other type is an error, including a map with a schema.
                value => return Err(fields::no_fields(&value)),
            };
        }
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backticks_quote_dots() {
        assert_eq!(parse_path("a.`b.c`.d`e").unwrap(), ["a", "b.c", "d`e"]);
        assert_eq!(parse_path(r"`a\`.b`.c").unwrap(), ["a`.b", "c"]);
        assert_eq!(parse_path("a.`b.c"), None);
    }
}
