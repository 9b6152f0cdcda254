//! Writes the values of a column as text: a primitive one plainly, and a nested one as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data::decimal::write_plain;
use formats::wire::Guid;
use iceberg::{Column, Field, Kind};
use record_types::time_text;

use super::convert::{is_numeric, is_temporal};
use super::sources::source_name;

const NANOS_PER_MICRO: i64 = 1000;

/// A position among the entries of a leaf.
pub(super) struct Cursor<'a> {
    values: &'a Column,
    levels: Vec<(i16, i16)>,
    entry: usize,
    value: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(values: &'a Column) -> Cursor<'a> {
        Cursor { values, levels: values.levels().collect(), entry: 0, value: 0 }
    }

    /// The definition and repetition levels of the next entry.
    pub(super) fn peek(&self) -> Option<(i16, i16)> {
        self.levels.get(self.entry).copied()
    }

    /// Passes an entry without a value.
    pub(super) fn skip_entry(&mut self) {
        self.entry += 1;
    }

    /// Passes an entry with a value, and returns where that value is.
    pub(super) fn take_value(&mut self) -> (&'a Column, usize) {
        self.entry += 1;
        self.value += 1;
        (self.values, self.value - 1)
    }
}

/// The text of a primitive value. `None` for bytes.
pub(super) fn scalar_text(values: &Column, kind: Kind, index: usize) -> Option<String> {
    let word = *values.words().get(index)?;
    let number = f64::from_bits(word.cast_unsigned());
    match kind {
        Kind::Boolean => Some((word != 0).to_string()),
        Kind::Int | Kind::Long => Some(word.to_string()),
        // Printing a widened `f32` as a double would add digits that the value never had.
        Kind::Float => Some(format!("{:?}", number as f32)),
        Kind::Double => Some(format!("{number:?}")),
        Kind::Decimal { scale, .. } => {
            let mut text = Vec::new();
            write_plain(values.bytes_at(index), scale.into(), &mut text);
            String::from_utf8(text).ok()
        }
        Kind::String => String::from_utf8(values.bytes_at(index).to_vec()).ok(),
        Kind::Uuid => Some(Guid(values.bytes_at(index).try_into().ok()?).to_string()),
        _ if is_temporal(kind) => time_text(kind, word, NANOS_PER_MICRO),
        _ => None,
    }
}

/// Writes the next value of a field, and moves the cursors of its leaves past it. `None` if the leaves disagree.
pub(super) fn write_json(field: &Field, leaves: &mut [Cursor<'_>], out: &mut String) -> Option<()> {
    let (definition, _) = leaves[0].peek()?;
    if definition < field.definition {
        leaves.iter_mut().for_each(Cursor::skip_entry);
        out.push_str("null");
        return Some(());
    }
    match field.kind {
        Kind::Struct => write_members(field, leaves, out)?,
        Kind::List | Kind::Map if definition == field.definition => {
            leaves.iter_mut().for_each(Cursor::skip_entry);
            out.push_str(if field.kind == Kind::List { "[]" } else { "{}" });
        }
        Kind::List | Kind::Map => write_items(field, leaves, out)?,
        Kind::Binary | Kind::Fixed(_) => {
            let (values, index) = leaves[0].take_value();
            write_quoted(&STANDARD.encode(values.bytes_at(index)), out);
        }
        kind => {
            let (values, index) = leaves[0].take_value();
            let text = scalar_text(values, kind, index)?;
            // JSON has no numbers for `NaN` and the infinities.
            let is_number = is_numeric(kind) && text.ends_with(|last: char| last.is_ascii_digit());
            if is_number || kind == Kind::Boolean { out.push_str(&text) } else { write_quoted(&text, out) }
        }
    }
    Some(())
}

/// Nulls are left out. So a member with several columns appears once, and the text does not depend on the members of
/// other rows.
fn write_members(field: &Field, mut leaves: &mut [Cursor<'_>], out: &mut String) -> Option<()> {
    out.push('{');
    let start = out.len();
    for member in &field.children {
        let own = leaves.split_off_mut(..member.columns.len())?;
        if own[0].peek()?.0 < member.definition {
            own.iter_mut().for_each(Cursor::skip_entry);
            continue;
        }
        if out.len() > start {
            out.push(',');
        }
        write_quoted(&source_name(member), out);
        out.push(':');
        write_json(member, own, out)?;
    }
    out.push('}');
    Some(())
}

/// Writes a list or a map that is not empty.
fn write_items(field: &Field, leaves: &mut [Cursor<'_>], out: &mut String) -> Option<()> {
    let (item, key) = field.children.split_last()?;
    let (key_leaves, item_leaves) = leaves.split_at_mut(field.columns.len() - item.columns.len());
    out.push(if key.is_empty() { '[' } else { '{' });
    loop {
        if let [key] = key {
            let mut name = String::new();
            write_json(key, key_leaves, &mut name)?;
            if name.starts_with('"') {
                out.push_str(&name)
            } else {
                write_quoted(&name, out)
            }
            out.push(':');
        }
        write_json(item, item_leaves, out)?;
        if item_leaves[0].peek().is_none_or(|(_, repetition)| repetition <= field.depth) {
            break;
        }
        out.push(',');
    }
    out.push(if key.is_empty() { ']' } else { '}' });
    Some(())
}

fn write_quoted(text: &str, out: &mut String) {
    out.push_str(&serde_json::Value::from(text).to_string());
}
