//! Writes payloads with the same bytes as Jackson, which Apache's `JsonConverter` uses.

use std::fmt::{Display, LowerExp};

use base64::Engine;

use super::{Options, UNION};
use crate::{Error, Logical, Loss, Result, Schema, Struct, Type, Value, java_float};

/// Appends `value` as JSON, without the envelope `{"schema": …, "payload": …}`. It fails if the value does not match
/// the schema, and may then have appended a part.
///
/// Without a schema, a decimal is written as a number, and a date or a time as its number of days or milliseconds.
pub fn write_payload(out: &mut Vec<u8>, schema: Option<&Schema>, value: &Value, options: Options) -> Result<()> {
    write::<false>(out, schema, value, options)
}

/// Like [`write_payload`], for an instance of a JSON Schema. A [`UNION`] is its member's value, and a map without
/// required string keys is an array of `{"key": …, "value": …}`.
pub fn write_instance(out: &mut Vec<u8>, schema: &Schema, value: &Value, options: Options) -> Result<()> {
    write::<true>(out, Some(schema), value, options)
}

/// Appends any value. `INSTANCE` selects the format of `write_instance` instead of that of `write_payload`.
///
/// Where the output differs from the value, the writer notes a `Loss`, which the caller can collect to warn or to
/// reject the record.
fn write<const INSTANCE: bool>(
    out: &mut Vec<u8>,
    schema: Option<&Schema>,
    value: &Value,
    options: Options,
) -> Result<()> {
    match (value, schema.map(|schema| &schema.kind)) {
        (Value::Null, _) => return write_null::<INSTANCE>(out, schema, options),
        (Value::String(text), None | Some(Type::String)) => write_string(out, text),
        (Value::Int8(number), None | Some(Type::Int8)) => write_integer(out, (*number).into()),
        (Value::Int16(number), None | Some(Type::Int16)) => write_integer(out, (*number).into()),
        (Value::Int32(number) | Value::Date(number) | Value::Time(number), None | Some(Type::Int32)) => {
            write_integer(out, (*number).into());
        }
        (Value::Int64(number) | Value::Timestamp(number), None | Some(Type::Int64)) => write_integer(out, *number),
        (Value::Float32(number), None | Some(Type::Float32)) => {
            write_float(out, *number, |out| serde_json::to_writer(out, number));
        }
        (Value::Float64(number), None | Some(Type::Float64)) => {
            write_float(out, *number, |out| serde_json::to_writer(out, number));
        }
        (Value::Boolean(flag), None | Some(Type::Boolean)) => {
            out.extend_from_slice(if *flag { b"true" } else { b"false" });
        }
        (Value::Bytes(bytes), None | Some(Type::Bytes)) => write_base64(out, bytes),
        (Value::Decimal(decimal), None | Some(Type::Bytes)) => match schema.map(Schema::logical) {
            // Unless `decimal.format` is NUMERIC, a decimal is base64. That holds only the unscaled value, so the
            // number must have the schema's scale. `with_scale` fails if digits would be lost.
            Some(Some(Logical::Decimal(scale))) if !options.numeric_decimals => {
                write_base64(out, decimal.with_scale(scale)?.unscaled());
            }
            _ => out.extend_from_slice(decimal.to_java_string().as_bytes()),
        },
        (Value::Array(items), None) => return write_array::<INSTANCE>(out, None, items, options),
        (Value::Array(items), Some(Type::Array(item))) => {
            return write_array::<INSTANCE>(out, Some(item), items, options);
        }
        (Value::Map(entries), None) => return write_map::<INSTANCE>(out, None, entries, options),
        (Value::Map(entries), Some(Type::Map(key, value))) => {
            return write_map::<INSTANCE>(out, Some((key, value)), entries, options);
        }
        (Value::Struct(row), None | Some(Type::Struct(_))) => {
            return write_struct::<INSTANCE>(out, schema.unwrap_or(&row.schema), row, options);
        }
        (_, Some(kind)) => {
            let expected = kind.name();
            let found = value.type_name();
            return Err(Error::data(format!("the schema has the type {expected}, but the value is {found}")));
        }
    }
    Ok(())
}

/// Appends a JSON string. Like Jackson, it escapes characters above U+FFFF as surrogate pairs.
pub fn write_string(out: &mut Vec<u8>, text: &str) {
    write_escaped::<true>(out, text);
}

/// Appends a JSON string with only the escapes that JSON requires.
#[inline]
pub fn write_utf8_string(out: &mut Vec<u8>, text: &str) {
    write_escaped::<false>(out, text);
}

/// Appends a JSON string. With `SURROGATES`, characters above U+FFFF are escaped too.
fn write_escaped<const SURROGATES: bool>(out: &mut Vec<u8>, text: &str) {
    // In UTF-8, a byte from 0xF0 on starts a character above U+FFFF.
    let needs_escape = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\') | (SURROGATES & (*byte >= 0xF0));
    out.reserve(text.len() + 2);
    out.push(b'"');

    let mut rest = text;
    // A fold has no early exit, so the compiler checks many bytes at once.
    if text.as_bytes().iter().fold(false, |found, byte| found | needs_escape(byte)) {
        while let Some(position) = rest.as_bytes().iter().position(needs_escape) {
            out.extend_from_slice(&rest.as_bytes()[..position]);
            let mut letters = rest[position..].chars();
            if let Some(letter) = letters.next() {
                write_escape(out, letter);
            }
            rest = letters.as_str();
        }
    }
    out.extend_from_slice(rest.as_bytes());
    out.push(b'"');
}

/// Appends the two-character escape of `letter` if it has one, and otherwise `\uXXXX` for each UTF-16 unit.
fn write_escape(out: &mut Vec<u8>, letter: char) {
    let short = match letter {
        '"' | '\\' => letter as u8,
        '\n' => b'n',
        '\r' => b'r',
        '\t' => b't',
        '\u{8}' => b'b',
        '\u{c}' => b'f',
        _ => {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                out.extend_from_slice(b"\\u");
                out.extend([12, 8, 4, 0].map(|shift| b"0123456789ABCDEF"[usize::from(*unit >> shift) & 15]));
            }
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}

/// Appends null, or the schema's default in its place. Fails if the schema is required and no default applies.
fn write_null<const INSTANCE: bool>(out: &mut Vec<u8>, schema: Option<&Schema>, options: Options) -> Result<()> {
    if let Some(schema) = schema {
        match &schema.default {
            // An instance must be valid under its JSON Schema, so a required value takes its default whatever the
            // option.
            Some(default)
                if (options.replace_null_with_default || (INSTANCE && !schema.optional)) && !default.is_null() =>
            {
                Loss::NullToDefault.note();
                return write::<INSTANCE>(out, Some(schema), default, options);
            }
            _ if schema.optional => {}
            _ => return Err(Error::data("the value is null, but its schema is required and has no default")),
        }
    }
    out.extend_from_slice(b"null");
    Ok(())
}

pub(super) fn write_integer(out: &mut Vec<u8>, number: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Appends a float as Java prints it. NaN and the infinities become strings.
/// `write_plain` is a faster printer, which agrees with Java in the range where Java uses no exponent.
fn write_float<F: Copy + Display + LowerExp + Into<f64>>(
    out: &mut Vec<u8>,
    number: F,
    write_plain: impl FnOnce(&mut Vec<u8>) -> serde_json::Result<()>,
) {
    let wide: f64 = number.into();
    if !wide.is_finite() {
        write_string(out, &java_float(number));
    } else if !((1e-3..1e7).contains(&wide.abs()) && write_plain(out).is_ok()) {
        out.extend_from_slice(java_float(number).as_bytes());
    }
}

/// Appends bytes as a JSON string in base64.
pub fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = base64::engine::general_purpose::STANDARD.encode_slice(bytes, &mut out[start..]);
    debug_assert_eq!(written, Ok(out.len() - start));
    out.push(b'"');
}

/// Writes a comma before each item but the first.
pub(super) fn separate(out: &mut Vec<u8>, index: usize) {
    if index > 0 {
        out.push(b',');
    }
}

fn write_array<const INSTANCE: bool>(
    out: &mut Vec<u8>,
    schema: Option<&Schema>,
    items: &[Value],
    options: Options,
) -> Result<()> {
    out.push(b'[');
    for (index, item) in items.iter().enumerate() {
        separate(out, index);
        write::<INSTANCE>(out, schema, item, options)?;
    }
    out.push(b']');
    Ok(())
}

/// Writes an object if the keys are strings, and otherwise an array of pairs.
fn write_map<const INSTANCE: bool>(
    out: &mut Vec<u8>,
    schemas: Option<(&Schema, &Schema)>,
    entries: &[(Value, Value)],
    options: Options,
) -> Result<()> {
    let (key_schema, value_schema) = schemas.unzip();
    // An optional key can be null, which an object cannot hold, so an instance then uses the array form.
    let is_object = match key_schema {
        Some(schema) => matches!(schema.kind, Type::String) && !(INSTANCE && schema.optional),
        None => entries.iter().all(|(key, _)| key.as_str().is_some()),
    };
    // The text before each key, between the key and its value, and after the value.
    let [before, between, after] = match is_object {
        true => ["", ":", ""],
        false if INSTANCE => [r#"{"key":"#, r#","value":"#, "}"],
        false => ["[", ",", "]"],
    };

    out.push(if is_object { b'{' } else { b'[' });
    for (index, (key, value)) in entries.iter().enumerate() {
        separate(out, index);
        out.extend(before.bytes());
        match key {
            Value::Null if is_object => {
                Loss::NullKey.note();
                write_string(out, "null");
            }
            _ => write::<INSTANCE>(out, key_schema, key, options)?,
        }
        out.extend(between.bytes());
        write::<INSTANCE>(out, value_schema, value, options)?;
        out.extend(after.bytes());
    }
    out.push(if is_object { b'}' } else { b']' });
    Ok(())
}

/// Appends a struct as an object. In an instance, a union is only the value of its branch.
fn write_struct<const INSTANCE: bool>(
    out: &mut Vec<u8>,
    schema: &Schema,
    row: &Struct,
    options: Options,
) -> Result<()> {
    let fields = schema.fields();
    let has_same_names =
        || row.schema.fields().iter().map(|field| &field.name).eq(fields.iter().map(|field| &field.name));
    // `is` compares pointers, which avoids comparing the names in the usual case.
    if row.values.len() != fields.len() || !(row.schema.is(schema) || has_same_names()) {
        return Err(Error::data("a struct has other fields than its schema"));
    }

    if INSTANCE && schema.name.as_deref() == Some(UNION) {
        // `member` returns the one field of the union that is set, with its position.
        let Some((index, value)) = row.member()? else { return write_null::<true>(out, Some(schema), options) };
        let start = out.len();
        write_instance(out, &fields[index].schema, value, options)?;
        // The JSON does not name the branch, so a reader may take an earlier one that also accepts this scalar. Parsing
        // the output again detects that.
        if index > 0 && !matches!(value, Value::Struct(_) | Value::Array(_) | Value::Map(_)) {
            let read = super::parse_instance(&out[start..].to_vec().into(), schema, options)?;
            Loss::OtherBranch.note_if(read.get(&fields[index].name).is_none_or(Value::is_null));
        }
        return Ok(());
    }

    out.push(b'{');
    for (index, (field, value)) in fields.iter().zip(&row.values).enumerate() {
        separate(out, index);
        write_string(out, &field.name);
        out.push(b':');
        write::<INSTANCE>(out, Some(&field.schema), value, options)
            .map_err(|error| error.context(format_args!("field `{}`", field.name)))?;
    }
    out.push(b'}');
    Ok(())
}
