//! The messages that have a form of their own in Protobuf's JSON mapping, and the keys that are not fields.

use std::io::Write;

use data::time::{self, Temporal, TimeUnit};
use prost_reflect::{Kind, MessageDescriptor};

use super::binary::{Field, Message, Scalar, write_scalars};

/// Names the message in an `Any`, or that of a whole record.
pub(crate) const TYPE_KEY: &str = "@type";
/// The members with the base64 of [`Message::unknown`]: the unknown fields that are encoded among the known ones, and
/// those that are encoded at the end.
pub(super) const UNKNOWN_KEYS: [&str; 2] = ["@unknown", "@trailing"];
pub(super) const NULL_VALUE: &str = "google.protobuf.NullValue";
/// One second in nanoseconds.
const SECOND: i64 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Any,
    Empty,
    /// The form of its first field.
    Wrapper,
    /// The form of the field that is set.
    Value,
    /// A string. A value that has no such string is an object like other messages.
    Text,
}

/// The special JSON form of a message, or `None` if it is an ordinary object.
pub(super) fn form(kind: &MessageDescriptor) -> Option<Form> {
    Some(match kind.full_name().strip_prefix("google.protobuf.")? {
        "Any" => Form::Any,
        "Empty" => Form::Empty,
        "Value" => Form::Value,
        "Timestamp" | "Duration" | "FieldMask" => Form::Text,
        "Struct" | "ListValue" | "BoolValue" | "StringValue" | "BytesValue" | "FloatValue" | "DoubleValue"
        | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => Form::Wrapper,
        _ => return None,
    })
}

/// Whether decoded JSON has a member with fields that the schema lacks.
pub(crate) fn has_unknown_fields(json: &[u8]) -> bool {
    let Ok(json) = str::from_utf8(json) else { return false };
    // The first search rules out most texts without building the keys.
    json.contains("\"@") && UNKNOWN_KEYS.iter().any(|key| json.contains(&format!("\"{key}\":")))
}

/// The message that the URL in an `Any` names.
pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}

/// The JSON string of a `Timestamp`, a `Duration` or a `FieldMask`, without quotes. It needs no escapes. `None` if the
/// value is invalid, or if `encode_text` would not restore it from the string, as for a path that is empty or has a
/// capital letter. The message is then written as an ordinary object.
pub(super) fn text(kind: &MessageDescriptor, message: &Message<'_>) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    if kind.name() == "FieldMask" {
        // The paths in field 1 are joined by commas, and converted from snake case to camel case. `Scalar::read` takes
        // a slice of a field's entries, so each path is passed as a slice of one.
        for path in message.get(1).chunks(1) {
            let Scalar::Bytes(path @ [_, ..]) = Scalar::read(&Kind::Bytes, path).ok()? else { return None };
            if !text.is_empty() {
                text.push(b',');
            }
            let mut letters = path.iter().copied();
            while let Some(letter) = letters.next() {
                text.push(match letter {
                    b'_' => letters.next().filter(u8::is_ascii_lowercase)?.to_ascii_uppercase(),
                    b'a'..=b'z' | b'0'..=b'9' | b'.' | b'*' => letter,
                    _ => return None,
                });
            }
        }
        return Some(text);
    }

    // A timestamp and a duration both have seconds in field 1 and nanoseconds in field 2.
    let seconds = message.integer(1).ok()?;
    let nanos = message.integer(2).ok().filter(|nanos| (1 - SECOND..SECOND).contains(nanos))?;
    match kind.name() {
        "Timestamp" if nanos >= 0 => {
            // This writes RFC 3339, and fails for a time beyond the calendar. A local timestamp gets no `Z`, so the
            // fraction can be appended first.
            time::write(Temporal::LocalTimestamp(TimeUnit::Millis), seconds.checked_mul(1000)?, &mut text)?
        }
        // The two parts must not have opposite signs.
        "Duration" if seconds.signum() * nanos >= 0 => {
            write!(text, "{}{}", if seconds.min(nanos) < 0 { "-" } else { "" }, seconds.unsigned_abs()).ok()?;
        }
        _ => return None,
    }
    // This appends a point and 3, 6 or 9 digits, or nothing for a whole second.
    time::write_fraction(nanos.abs(), &mut text);
    text.push(if kind.name() == "Duration" { b's' } else { b'Z' });
    Some(text)
}

/// The inverse of [`text`].
/// It appends the message's fields. `None` if the text is invalid.
pub(super) fn encode_text(kind: &MessageDescriptor, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let second = i128::from(SECOND);
    // The seconds and the nanoseconds. A timestamp's nanoseconds are never negative, and a duration's share its sign.
    let parts = match kind.name() {
        "Timestamp" => time::parse_nanos(Temporal::Timestamp(TimeUnit::Nanos), text)
            .map(|nanos| [nanos.div_euclid(second), nanos.rem_euclid(second)])?,
        "Duration" => scaled(text.strip_suffix('s')?, 9).map(|nanos| [nanos / second, nanos % second])?,
        // A field mask. Its paths are converted from camel case, which has no underscores, to snake case.
        _ => {
            let write = |path: &str, out: &mut Vec<u8>| {
                for letter in path.bytes() {
                    if letter.is_ascii_uppercase() {
                        out.push(b'_');
                    }
                    out.push(letter.to_ascii_lowercase());
                }
                if path.contains('_') { Err(()) } else { Ok(()) }
            };
            return Field::numbered(kind, 1).ok()?.write(text.split_terminator(','), out, write).ok();
        }
    };
    write_scalars(kind, &parts.map(Scalar::Integer), out).ok()
}

/// A JSON number times ten to the power of `scale`, if that is an integer.
pub(super) fn scaled(number: &str, scale: i64) -> Option<i128> {
    // The number is `digits` times ten to the power of `exponent`.
    let (sign, digits, exponent) = data::decimal::parts(number).filter(|_| crate::tree::is_number(number))?;
    let (unscaled, exponent): (i128, _) = (format!("{sign}{digits}").parse().ok()?, exponent + scale);
    let factor = 10_i128.checked_pow(exponent.unsigned_abs().try_into().ok()?)?;
    if exponent >= 0 { unscaled.checked_mul(factor) } else { (unscaled % factor == 0).then_some(unscaled / factor) }
}
