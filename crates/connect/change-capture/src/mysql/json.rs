//! Converts MySQL's binary JSON to the text that a query returns.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::Text;

use super::input::Input;
use super::rows::{clock, date_text, date_time, decimal, time_text};

/// The server allows 100 levels.
const MAX_DEPTH: usize = 128;
/// Entries that share their value could make a corrupt document grow without this limit on text per byte.
const MAX_EXPANSION: usize = 16;

/// Returns `None` for a corrupt document. The server reads an empty value as JSON's null.
pub(super) fn to_text(binary: &[u8]) -> Option<Vec<u8>> {
    let Some((kind, rest)) = binary.split_first() else { return Some(b"null".to_vec()) };
    let mut writer = Writer { out: Vec::with_capacity(binary.len()), limit: binary.len() * MAX_EXPANSION };
    writer.value(*kind, Input(rest), 0)?;
    Some(writer.out)
}

/// The server's text without its spaces between tokens.
pub(super) fn compact(text: &str) -> Text {
    let mut compact = String::with_capacity(text.len());
    connect_api::json::compact(text, |piece| compact.push_str(piece));
    compact.into()
}

struct Writer {
    out: Vec<u8>,
    /// The most bytes of text, by `MAX_EXPANSION`.
    limit: usize,
}

impl Writer {
    /// Writes a value of MySQL's JSON type `kind`. Returns `None` if it is corrupt, too deep or too large.
    fn value(&mut self, kind: u8, mut input: Input<'_>, depth: usize) -> Option<()> {
        let text = match kind {
            _ if depth > MAX_DEPTH || self.out.len() > self.limit => return None,
            // A small object, a large object, a small array and a large array. Small ones have offsets of 2 bytes, and
            // large ones of 4.
            0..=3 => return self.container(kind < 2, 2 << (kind & 1), input.0, depth),
            // A literal.
            4 => ["null", "true", "false"].get(usize::from(input.byte()?))?.to_string(),
            // Integers of 2, 4 and 8 bytes, each first signed and then unsigned.
            5..=10 => return write!(self.out, "{}", input.integer(2 << ((kind - 5) / 2), kind & 1 == 0)?).ok(),
            11 => double(f64::from_bits(input.le(8)?))?,
            // A string.
            12 => return self.string(sized(input)?),
            // An opaque value: the code of a column type, and then its bytes.
            15 => return self.opaque(input.byte()?, Input(sized(input)?)),
            _ => return None,
        };
        self.out.write_all(text.as_bytes()).ok()
    }

    /// Writes an object or an array. `width` is the number of bytes of its counts and offsets.
    fn container(&mut self, is_object: bool, width: usize, bytes: &[u8], depth: usize) -> Option<()> {
        let mut entries = Input(bytes);
        let count = entries.le(width)? as usize;
        let _size = entries.le(width)?;
        // A key's entry has its offset and 2 bytes of length. The entries of the values follow those of the keys.
        let mut keys = Input(entries.take(if is_object { count * (width + 2) } else { 0 })?);

        self.out.push(if is_object { b'{' } else { b'[' });
        for index in 0..count {
            self.out.extend(if index == 0 { "" } else { ", " }.bytes());
            if is_object {
                self.string(bytes.get(keys.le(width)? as usize..)?.get(..keys.le(2)? as usize)?)?;
                self.out.extend(b": ");
            }

            let kind = entries.byte()?;
            let mut entry = Input(entries.take(width)?);
            // An entry holds a literal or an integer that fits into it. Otherwise it holds the value's offset.
            let is_inline = matches!((kind, width), (4..=6, _) | (7 | 8, 4));
            self.value(
                kind,
                if is_inline { entry } else { Input(bytes.get(entry.le(width)? as usize..)?) },
                depth + 1,
            )?;
        }
        self.out.push(if is_object { b'}' } else { b']' });
        Some(())
    }

    fn string(&mut self, bytes: &[u8]) -> Option<()> {
        match std::str::from_utf8(bytes) {
            Ok(text) => serde_json::to_writer(&mut self.out, text).ok(),
            // The conversion of the whole text reports it, as it does for a query's.
            Err(_) => self.out.write_all(bytes).ok(),
        }
    }

    /// Writes an SQL value for which JSON has no type, such as a date. `code` is its column type in MySQL's protocol. A
    /// decimal becomes a JSON number, and any other value a string. Returns `None` if it is corrupt.
    fn opaque(&mut self, code: u8, mut input: Input<'_>) -> Option<()> {
        let text = match code {
            // DECIMAL.
            246 => {
                let precision = input.byte()?.into();
                let scale = input.byte()?.into();
                return write!(self.out, "{}", decimal(&mut input, precision, scale)?).ok();
            }
            // TIMESTAMP (7), DATE (10), TIME (11) and DATETIME (12) are little-endian integers of 8 bytes. The low 24
            // bits are the microseconds, and the others are the packed date and time. Only a TIME can be negative.
            7 | 10..=12 => {
                let packed = input.le(8)? as i64;
                let whole = packed.checked_abs()? >> 24;
                let fraction = packed.checked_abs()? & 0xff_ffff;
                // `date_time` decodes a date and the microseconds of its day. `clock` decodes only hours, minutes and
                // seconds, to microseconds.
                match (code, date_time(whole)) {
                    (10, (date, _)) => date_text(&date),
                    (11, _) => time_text(packed.signum() * (clock(whole) + fraction)),
                    (_, (date, us)) => format!("{} {}", date_text(&date), time_text(us + fraction)),
                }
            }
            // VAR_STRING.
            253 => return self.string(input.0),
            // The server prints other types in base64, in lines of 76 characters, which hold 57 bytes.
            _ => format!(
                "base64:type{code}:{}",
                Vec::from_iter(input.0.chunks(57).map(|line| STANDARD.encode(line))).join("\n")
            ),
        };
        self.string(text.as_bytes())
    }
}

/// The bytes after a length with seven bits in each byte.
fn sized(mut input: Input<'_>) -> Option<&[u8]> {
    // The length has up to five bytes, with the lowest bits first. Its last byte is the one without the high bit.
    let digits = input.take(input.0.iter().take(5).position(|byte| *byte < 0x80)? + 1)?;
    input.take(digits.iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f)))
}

/// The server writes an exponent only for very small numbers and large whole ones.
fn double(number: f64) -> Option<String> {
    let scientific = format!("{number:e}");
    Some(match (scientific.split_once('e')?.1.parse::<i32>().ok()?, number.fract() == 0.0) {
        (..-15, _) | (15.., true) => scientific,
        (_, true) => format!("{number}.0"),
        (_, false) => number.to_string(),
    })
}
