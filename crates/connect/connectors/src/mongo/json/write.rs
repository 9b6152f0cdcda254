//! Writes raw BSON as JSON with the same bytes as the Java driver. The bytes of a key decide its partition.

use std::io::Write;
use std::sync::{LazyLock, OnceLock};

use connect_api::{Error, Pattern, Result, Value, java_float, json};
use mongodb::bson::{RawArrayBuf, RawBinaryRef, RawBsonRef, RawDocument};

use super::{MAX_DEPTH, too_deep};
use crate::mongo::changes::{self, Changes};

/// The end of the year 9999.
const MAX_ISO_MS: i64 = 253_402_300_799_999;
/// The calendar repeats after 400 years.
const ERA_MS: i64 = 146_097 * 86_400_000;
/// The bits that a reader gives to `NaN`.
const DOUBLE_NAN: u64 = 0x7FF8 << 48;
const DECIMAL_NAN: u128 = 0x7C << 120;
/// The names that mark a type, without their `$`.
const WRAPPERS: &str = "binary code date dbPointer maxKey minKey numberDecimal numberDouble numberInt numberLong oid \
    regex regularExpression symbol timestamp undefined uuid";

/// The variants of MongoDB Extended JSON. The names in backticks are the connector's JSON formatters that select them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// `DefaultJson`: the legacy strict mode.
    Legacy,
    /// `ExtendedJson`.
    Canonical,
    /// The style of offsets and dead letters.
    Relaxed,
    /// `SimplifiedJson`: relaxed, with strings for ids, dates, decimals and bytes.
    Simplified,
}

pub(crate) fn to_text<'a>(value: impl Into<RawBsonRef<'a>>, style: Style) -> Result<String> {
    Writer::new(style).text(value.into()).map(str::to_owned)
}

/// A JSON writer that reuses its buffer for each value.
pub(crate) struct Writer {
    style: Style,
    out: Vec<u8>,
    /// The information that the JSON has lost so far, such as a NaN's sign. The caller reports and clears them.
    pub changes: Changes,
}

impl Writer {
    pub(crate) fn new(style: Style) -> Writer {
        Writer { style, out: Vec::new(), changes: Changes::default() }
    }

    /// The JSON of `value`, which is valid until the next call.
    pub(crate) fn text(&mut self, value: RawBsonRef<'_>) -> Result<&str> {
        self.out.clear();
        self.value(value, 0)?;
        std::str::from_utf8(&self.out).map_err(Error::data)
    }

    fn value(&mut self, value: RawBsonRef<'_>, depth: usize) -> Result<()> {
        match value {
            _ if depth > MAX_DEPTH => return Err(too_deep()),
            RawBsonRef::Document(document) => self.document(document, depth)?,
            RawBsonRef::Array(items) => {
                self.raw("[");
                for (index, item) in items.into_iter().enumerate() {
                    self.separate(index).value(item.map_err(Error::data)?, depth + 1)?;
                }
                self.raw("]")
            }
            RawBsonRef::JavaScriptCodeWithScope(script) => self
                .raw(r#"{"$code": "#)
                .string(script.code)
                .raw(r#", "$scope": "#)
                .document(script.scope, depth)?
                .raw("}"),
            RawBsonRef::DbPointer(_) => self.pointer(value),
            _ => self.scalar(value),
        };
        Ok(())
    }

    fn document(&mut self, document: &RawDocument, depth: usize) -> Result<&mut Writer> {
        self.raw("{");
        for (index, member) in document.iter().enumerate() {
            let (name, value) = member.map_err(Error::data)?;
            if let Some(name) = name.as_str().strip_prefix('$') {
                // A reader would take such a field for a type's wrapper.
                self.changes.note_if(WRAPPERS.split(' ').any(|wrapper| wrapper == name), changes::WRAPPER);
            }
            self.separate(index).string(name.as_str()).raw(": ").value(value, depth + 1)?;
        }
        Ok(self.raw("}"))
    }

    /// Writes a value that has no nested values, in the form that the style gives its type.
    fn scalar(&mut self, value: RawBsonRef<'_>) -> &mut Writer {
        use RawBsonRef as B;
        use Style::{Canonical, Legacy, Relaxed, Simplified};
        // The text `NaN` loses a NaN's sign and payload. This records the loss, so that the caller can warn of it.
        self.changes.note_if(is_other_nan(value), changes::NAN);
        match (value, self.style) {
            (B::String(text), _) | (B::Symbol(text), Simplified) => self.string(text),
            (B::Boolean(flag), _) => self.raw(if flag { "true" } else { "false" }),
            (B::Int32(number), Canonical) => self.raw(r#"{"$numberInt": ""#).number(number).raw("\"}"),
            (B::Int32(number), _) => self.number(number),
            (B::Int64(number), Legacy | Canonical) => self.long(number),
            (B::Int64(number), _) => self.number(number),
            // JSON has no numbers for NaN and the infinities. `java_float` spells a double as Java does, and these as
            // `NaN`, `Infinity` and `-Infinity`. The legacy style writes them without quotes, although that is not
            // valid JSON.
            (B::Double(number), Legacy | Relaxed | Simplified) if number.is_finite() => self.number(number),
            (B::Double(number), Legacy) => self.raw(&java_float(number)),
            (B::Double(number), _) => self.tagged("$numberDouble", &java_float(number)),
            (B::Decimal128(number), Simplified) => self.string(&number.to_string()),
            (B::Decimal128(number), _) => self.tagged("$numberDecimal", &number.to_string()),
            (B::ObjectId(id), _) => self.object_id(&id.bytes()),
            (B::DateTime(time), _) => self.date(time.timestamp_millis()),
            (B::Timestamp(stamp), _) => {
                self.raw(r#"{"$timestamp": {"t": "#).number(i64::from(stamp.time));
                self.raw(r#", "i": "#).number(i64::from(stamp.increment)).raw("}}")
            }
            (B::Binary(binary), _) => self.binary(binary),
            (B::RegularExpression(regex), style) => {
                let [open, between, close] = match style {
                    Legacy => [r#"{"$regex": "#, r#", "$options": "#, "}"],
                    _ => [r#"{"$regularExpression": {"pattern": "#, r#", "options": "#, "}}"],
                };
                self.raw(open).string(regex.pattern.as_str()).raw(between).string(regex.options.as_str()).raw(close)
            }
            (B::Symbol(text), _) => self.tagged("$symbol", text),
            (B::JavaScriptCode(code), _) => self.tagged("$code", code),
            (B::Undefined, _) => self.raw(r#"{"$undefined": true}"#),
            (B::MinKey, _) => self.raw(r#"{"$minKey": 1}"#),
            (B::MaxKey, _) => self.raw(r#"{"$maxKey": 1}"#),
            // Only `Null` is left, because `value` writes documents, arrays, code with a scope and DBPointers itself.
            _ => self.raw("null"),
        }
    }

    #[inline]
    fn raw(&mut self, text: &str) -> &mut Writer {
        self.out.extend_from_slice(text.as_bytes());
        self
    }

    /// Writes the comma before each item but the first.
    fn separate(&mut self, index: usize) -> &mut Writer {
        if index > 0 { self.raw(", ") } else { self }
    }

    fn number(&mut self, number: impl Into<Value>) -> &mut Writer {
        // A number without a schema cannot fail.
        let _ = json::write_payload(&mut self.out, None, &number.into(), json::Options::default());
        self
    }

    fn long(&mut self, number: i64) -> &mut Writer {
        self.raw(r#"{"$numberLong": ""#).number(number).raw("\"}")
    }

    fn tagged(&mut self, tag: &str, text: &str) -> &mut Writer {
        self.raw("{\"").raw(tag).raw("\": ").string(text).raw("}")
    }

    fn object_id(&mut self, id: &[u8]) -> &mut Writer {
        let [open, close] = if self.style == Style::Simplified { ["\"", "\""] } else { [r#"{"$oid": ""#, "\"}"] };
        self.raw(open).raw(&connector_support::hex::hex(id)).raw(close)
    }

    fn binary(&mut self, binary: RawBinaryRef<'_>) -> &mut Writer {
        let subtype = u8::from(binary.subtype);
        let (open, close) = match self.style {
            Style::Simplified => ("", String::new()),
            Style::Legacy => (r#"{"$binary": "#, format!(r#", "$type": "{subtype:02X}"}}"#)),
            _ => (r#"{"$binary": {"base64": "#, format!(r#", "subType": "{subtype:02X}"}}}}"#)),
        };
        json::write_base64(&mut self.raw(open).out, binary.bytes);
        self.raw(&close)
    }

    fn date(&mut self, ms: i64) -> &mut Writer {
        match self.style {
            Style::Simplified => self.iso_date(ms),
            Style::Legacy => self.raw(r#"{"$date": "#).number(ms).raw("}"),
            Style::Relaxed if (0..=MAX_ISO_MS).contains(&ms) => self.raw(r#"{"$date": "#).iso_date(ms).raw("}"),
            _ => self.raw(r#"{"$date": "#).long(ms).raw("}"),
        }
    }

    fn iso_date(&mut self, ms: i64) -> &mut Writer {
        // jiff covers fewer years than BSON. So the time is moved by whole eras to the one from 1970, and the year is
        // corrected.
        let text = jiff::Timestamp::from_millisecond(ms.rem_euclid(ERA_MS)).unwrap_or_default().to_string();
        let (year, rest) = text.split_at(4);
        let year = year.parse().unwrap_or(0) + ms.div_euclid(ERA_MS) * 400;
        // Writing to a vector cannot fail. ISO 8601 gives a year beyond four digits a sign.
        let _ = match year {
            0..=9999 => write!(self.out, "\"{year:04}{rest}\""),
            _ => write!(self.out, "\"{year:+05}{rest}\""),
        };
        self
    }

    /// Writes a DBPointer. The driver exposes the parts of this type only through its encoding.
    fn pointer(&mut self, pointer: RawBsonRef<'_>) -> &mut Writer {
        // In the other styles, the pointer becomes an ordinary document.
        self.changes.note_if(self.style != Style::Canonical, changes::POINTER);
        let array = RawArrayBuf::from_iter([pointer]);
        // 11 bytes of headers precede the name. The last 14 are its terminator, the 12 of the id, and the array's
        // terminator.
        let (name, id) = array.as_bytes().split_at(array.as_bytes().len() - 14);
        let [open, close] = if self.style == Style::Canonical { [r#"{"$dbPointer": {"#, "}}"] } else { ["{", "}"] };
        self.raw(open).raw(r#""$ref": "#).string(&String::from_utf8_lossy(&name[11..]));
        self.raw(r#", "$id": "#).object_id(&id[1..13]).raw(close)
    }

    /// Writes a quoted string with the Java driver's escapes.
    fn string(&mut self, text: &str) -> &mut Writer {
        let is_special = |byte: u8| !(0x20..0x7F).contains(&byte) | (byte == b'"') | (byte == b'\\');
        self.raw("\"");
        // A fold has no early exit, so the compiler checks many bytes at once.
        if !text.bytes().fold(false, |found, byte| found | is_special(byte)) {
            return self.raw(text).raw("\"");
        }
        for letter in text.chars() {
            match letter {
                '"' | '\\' => self.out.extend([b'\\', letter as u8]),
                ' '..='~' => self.out.push(letter as u8),
                // The table has the letters of the escapes for the codes 8 to 13. The dash stands for 11, which has
                // none.
                '\u{8}'..='\n' | '\u{c}' | '\r' => self.out.extend([b'\\', b"btn-fr"[letter as usize - 8]]),
                _ if is_printed(letter) => self.out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => letter.encode_utf16(&mut [0; 2]).iter().for_each(|unit| drop(write!(self.out, "\\u{unit:04x}"))),
            }
        }
        self.raw("\"")
    }
}

/// Whether the value is a NaN with other bits than those that a reader gives to the text `NaN`.
fn is_other_nan(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::Double(number) => number.is_nan() && number.to_bits() != DOUBLE_NAN,
        RawBsonRef::Decimal128(number) => {
            let bits = u128::from_le_bytes(number.bytes());
            bits & DECIMAL_NAN == DECIMAL_NAN && bits != DECIMAL_NAN
        }
        _ => false,
    }
}

/// Whether the Java driver writes a character unescaped. It escapes by Unicode category, and everything above U+FFFF.
fn is_printed(letter: char) -> bool {
    static PRINTED: LazyLock<Option<Pattern>> = LazyLock::new(|| Pattern::new(r"[^\p{Lm}\p{M}\p{Zl}\p{Zp}\p{C}]").ok());
    // Each block caches the results for 128 characters as bits. The 512 blocks end at U+FFFF.
    static BLOCKS: [OnceLock<u128>; 512] = [const { OnceLock::new() }; 512];
    let block = letter as u32 / 128;
    let bit = letter as u32 % 128;
    let matches = |bit: &u32| {
        let found = PRINTED.as_ref().zip(char::from_u32(block * 128 + bit));
        found.is_some_and(|(pattern, letter)| pattern.matches(letter.encode_utf8(&mut [0; 4])) == Ok(true))
    };
    let classify = || (0..128).filter(matches).map(|bit| 1_u128 << bit).sum();
    BLOCKS.get(block as usize).is_some_and(|bits| (bits.get_or_init(classify) >> bit) & 1 == 1)
}
