//! Applies a [`Conversion`] to the JSON of a value. It makes a value that one schema has written fit the topic's newest
//! schema, and gives decimals and times the form that queries see.
//!
//! A *mask* is the text that replaces a value that the caller must not see.

use std::borrow::Cow;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::data::json::{write_base64, write_utf8_string};
use formats::data::{decimal, time};
use record_types::{Kind, scanner, time_text};

use super::{Branch, ByteText, Conversion, Members, SECOND_NANOS, members_of};
use crate::decode::MAX_JSON_BYTES;
use crate::row;

/// The limit on the bytes and on the scale of a decimal. Its conversion takes quadratic time.
const MAX_DECIMAL_SIZE: usize = 16_384;

impl Conversion {
    /// Converts a valid JSON value.
    #[inline]
    pub(crate) fn apply<'a>(&self, json: &'a str) -> Result<Cow<'a, str>, String> {
        if matches!(self, Conversion::Unchanged) {
            return Ok(Cow::Borrowed(json));
        }
        let mut out = Vec::new();
        self.write(json, &mut out)?;
        String::from_utf8(out).map(Cow::Owned).map_err(|error| error.to_string())
    }

    /// Appends the converted value. One that does not have the expected form is copied unchanged.
    fn write(&self, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
        // Defaults and scales can make a short record long.
        if out.len() > MAX_JSON_BYTES {
            return Err(format!("it is longer than {MAX_JSON_BYTES} bytes as JSON"));
        }
        // Objects and arrays return at once. For the others, `None` means that nothing was appended.
        let written = match (self, json.as_bytes().first()) {
            // `members` has the fields that are renamed, converted or new.
            (Conversion::Struct(members), Some(b'{')) => return members.write(json, out),
            // An Avro union of records. The flag says whether the record is labelled, which means that it is under the
            // name of its branch. `None` means that neither a label nor the fields identify a branch.
            (Conversion::Union(_), Some(b'{')) => match self.branch_of(json) {
                Some((branch, true)) => return branch.write_labelled(json, out),
                Some((branch, false)) => return branch.conversion.write(json, out),
                None => None,
            },
            (Conversion::List(element), Some(b'[')) => {
                return write_array(json, out, |_, item, out| element.write(item, out));
            }
            // `parts` are the conversions of the keys (0) and the values (1). The names of an object need none.
            (Conversion::Map(parts), Some(b'{')) => return write_object(json, out, |_| &parts[1]),
            (Conversion::Map(parts), Some(b'[')) => {
                return write_array(json, out, |_, entry, out| write_entry(parts, entry, out));
            }
            // The characters of a mask would be read as bytes.
            _ if json.contains(config::secrets::MASK) => None,
            // In these arms, `bytes` says how the JSON string encodes bytes: as base64, or as one character for each. A
            // decimal is the bytes of its unscaled value, and becomes a JSON number.
            (Conversion::Decimal(scale, bytes), _) => match bytes.decode(json) {
                Some(unscaled) => Some(write_decimal(&unscaled, *scale, out)?),
                None => None,
            },
            (Conversion::ScaledDecimal(bytes), _) => match scaled_decimal(json, *bytes) {
                Some((unscaled, scale)) => Some(write_decimal(&unscaled, scale, out)?),
                None => None,
            },
            (Conversion::Time(kind, unit_nanos), _) => {
                time_of(json, *kind, *unit_nanos).map(|text| write_utf8_string(out, &text))
            }
            // A duration in microseconds becomes a string of seconds, such as `"90s"`.
            (Conversion::Microseconds, _) => json.parse().ok().map(|micros| write_duration(micros, out)),
            // A double that is written as an integer gets a fraction. JSON Schema's `number` also serves for long ids,
            // which stay as they are if a double would round them.
            (Conversion::Real, _) if row::is_exact_integer(json) => write!(out, "{json}.0").ok(),
            // This maps the renamed values of a Protobuf enum to their new names.
            (Conversion::Symbols(new_names), _) => {
                new_names.get(json.trim_matches('"')).map(|name| write_utf8_string(out, name))
            }
            // This maps the values of a Protobuf field that has changed between an integer and an enum.
            (Conversion::Retyped(values), _) => values.get(json).map(|value| out.extend_from_slice(value.as_bytes())),
            // The schema's time has no zone, so the final `Z` of its text is dropped.
            (Conversion::WithoutZone, _) => json.strip_suffix("Z\"").and_then(|start| write!(out, "{start}\"").ok()),
            // In these two arms, the field has changed between bytes and a string in the newest schema.
            (Conversion::BytesToText(bytes), _) => match bytes.decode(json).map(String::from_utf8) {
                Some(Err(_)) => return Err("its bytes are not text, as the newest schema says".to_owned()),
                text => text.and_then(Result::ok).map(|text| write_utf8_string(out, &text)),
            },
            (Conversion::TextToBytes(bytes), _) => string(json).map(|text| bytes.write(text.as_bytes(), out)),
            _ => None,
        };
        if written.is_none() {
            out.extend_from_slice(json.as_bytes());
        }
        Ok(())
    }
}

impl Branch {
    /// Converts `{"NAME": RECORD}`.
    /// The `lifted` fields of the record are repeated beside its name, so that one path reads them in every branch.
    fn write_labelled(&self, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
        out.push(b'{');
        for (label, record) in members_of(json)? {
            let record = self.conversion.apply(record)?;
            write_member(&label, &record, &Conversion::Unchanged, out)?;
            // A mask can have replaced the record.
            for (name, value) in members_of(&record).unwrap_or_default() {
                if name != label && self.lifted.contains(&*name) {
                    write_member(&name, value, &Conversion::Unchanged, out)?;
                }
            }
        }
        close(b'}', out);
        Ok(())
    }
}

impl Members {
    /// Converts an object. A renamed member is repeated under its other names, and the defaults of new fields follow.
    fn write(&self, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
        out.push(b'{');
        for (name, value) in members_of(json)? {
            let member = self.get(&name);
            let conversion = member.map_or(&Conversion::Unchanged, |member| &member.conversion);
            write_member(&name, value, conversion, out)?;
            for other_name in member.iter().flat_map(|member| member.new_name.iter().chain(&member.former_names)) {
                write_member(other_name, value, conversion, out)?;
            }
        }
        for (name, default) in &self.defaults {
            write_member(name, default, &Conversion::Unchanged, out)?;
        }
        close(b'}', out);
        Ok(())
    }
}

impl ByteText {
    /// `None` unless the JSON is a string of bytes.
    fn decode(self, json: &str) -> Option<Vec<u8>> {
        self.decode_text(&string(json)?)
    }

    pub(crate) fn decode_text(self, text: &str) -> Option<Vec<u8>> {
        match self {
            ByteText::Base64 => STANDARD.decode(text).ok(),
            ByteText::Characters => text.chars().map(|character| u8::try_from(character).ok()).collect(),
        }
    }

    fn write(self, bytes: &[u8], out: &mut Vec<u8>) {
        match self {
            ByteText::Base64 => write_base64(out, bytes),
            ByteText::Characters => write_utf8_string(out, &bytes.iter().copied().map(char::from).collect::<String>()),
        }
    }
}

/// The JSON of these members of an object.
/// `None` if it is no object, or lacks one of them.
fn named_members<'a, const N: usize>(json: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let members = json.starts_with('{').then(|| members_of(json).ok())??;
    let mut found = [""; N];
    for (value, wanted) in found.iter_mut().zip(names) {
        *value = members.iter().find(|(name, _)| name == wanted)?.1;
    }
    Some(found)
}

/// The unscaled bytes and the scale of an object with the members `value` and `scale`.
fn scaled_decimal(json: &str, bytes: ByteText) -> Option<(Vec<u8>, i32)> {
    let [value, scale] = named_members(json, ["value", "scale"])?;
    Some((bytes.decode(value)?, scale.parse().ok()?))
}

fn write_decimal(unscaled: &[u8], scale: i32, out: &mut Vec<u8>) -> Result<(), String> {
    if unscaled.len().max(scale.unsigned_abs() as usize) > MAX_DECIMAL_SIZE {
        return Err(format!("it is a decimal with more than {MAX_DECIMAL_SIZE} digits"));
    }
    decimal::write_plain(unscaled, scale, out);
    Ok(())
}

/// The ISO 8601 text of a count of days or of `unit_nanos`, or of Protobuf's object for a date or a time of day. `None`
/// for any other JSON.
fn time_of(json: &str, kind: Kind, unit_nanos: i64) -> Option<String> {
    if !json.starts_with('{') {
        return time_text(kind, json.parse().ok()?, unit_nanos);
    }
    let integer = |json: &str| json.parse::<i32>().ok().map(i64::from);
    if kind == Kind::Date {
        let [year, month, day] = named_members(json, ["year", "month", "day"])?.map(integer);
        // The year 0 stands for any year, as in a birthday.
        let days = time::days_of([year.filter(|year| *year != 0)?, month?, day?])?;
        return time_text(kind, days.into(), unit_nanos);
    }
    let [hours, minutes, seconds, nanos] = named_members(json, ["hours", "minutes", "seconds", "nanos"])?.map(integer);
    let seconds = hours? * 3600 + minutes? * 60 + seconds?;
    // The count is in nanoseconds, so its unit is 1.
    time_text(kind, seconds.checked_mul(SECOND_NANOS)?.checked_add(nanos?)?, 1)
}

/// The form is that of Protobuf's JSON mapping.
fn write_duration(micros: i64, out: &mut Vec<u8>) {
    let sign = if micros < 0 { "-" } else { "" };
    out.extend_from_slice(format!("\"{sign}{}", (micros / 1_000_000).abs()).as_bytes());
    // `write_fraction` takes nanoseconds.
    time::write_fraction((micros % 1_000_000).abs() * 1_000, out);
    out.extend_from_slice(b"s\"");
}

/// Connect writes a map whose keys are no strings as an array of pairs, or of objects with a key and a value.
/// This converts one such entry, with the first of `parts` for its key and the second for its value.
fn write_entry(parts: &[Conversion; 2], json: &str, out: &mut Vec<u8>) -> Result<(), String> {
    match json.as_bytes().first() {
        Some(b'[') => write_array(json, out, |index, item, out| parts[index.min(1)].write(item, out)),
        Some(b'{') => write_object(json, out, |name| &parts[usize::from(name != "key")]),
        _ => Conversion::Unchanged.write(json, out),
    }
}

/// Converts an object. `conversion` gets the name of each member.
fn write_object<'a>(json: &str, out: &mut Vec<u8>, conversion: impl Fn(&str) -> &'a Conversion) -> Result<(), String> {
    out.push(b'{');
    for (name, value) in members_of(json)? {
        write_member(&name, value, conversion(&name), out)?;
    }
    close(b'}', out);
    Ok(())
}

/// Appends a member with a comma after it. `close` removes the last comma.
fn write_member(name: &str, json: &str, conversion: &Conversion, out: &mut Vec<u8>) -> Result<(), String> {
    write_utf8_string(out, name);
    out.push(b':');
    conversion.write(json, out)?;
    out.push(b',');
    Ok(())
}

/// Converts an array. `write_item` gets the index and the JSON text of each item.
fn write_array(
    json: &str,
    out: &mut Vec<u8>,
    write_item: impl Fn(usize, &str, &mut Vec<u8>) -> Result<(), String>,
) -> Result<(), String> {
    let reason = |error: formats::data::Error| error.to_string();
    let mut scanner = scanner(json);
    // `open` and `more` consume a bracket or a comma, and return whether an item follows. `skip` returns the text of a
    // value.
    let mut has_more = scanner.open(b']').map_err(reason)?;
    let mut index = 0;

    out.push(b'[');
    while has_more {
        write_item(index, scanner.skip().map_err(reason)?, out)?;
        out.push(b',');
        index += 1;
        has_more = scanner.more(b']').map_err(reason)?;
    }
    close(b']', out);
    Ok(())
}

/// Ends an object or an array, without the comma after its last part.
fn close(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// The content of a JSON string. `None` for any other value.
fn string(json: &str) -> Option<Cow<'_, str>> {
    json.starts_with('"').then(|| scanner(json).string().ok())?
}
