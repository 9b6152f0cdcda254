//! `StringConverter`: writes any value as Java prints it, and reads text.

use std::io::Write;

use bytes::Bytes;
use connect_api::{
    Config, ConfigError, Converter, Data, Encoded, Error, Key, KeyType, RawHeader, Result, Role, Schema, Step, Text,
    Type, Value,
};

use crate::plugins::Built;

const ENCODING: &str = "converter.encoding";

pub(super) fn keys() -> Vec<Key> {
    let doc = "The character set: UTF-8, ISO-8859-1, US-ASCII, UTF-16, UTF-16BE or UTF-16LE.";
    vec![Key::new(ENCODING, KeyType::String, doc).default("UTF-8")]
}

pub(super) fn new(config: &Config, _role: Role) -> Built<dyn Converter> {
    let name = config.text(ENCODING);
    let encoding = match &*name.to_ascii_uppercase().replace(['-', '_'], "") {
        "UTF8" => Encoding::Utf8,
        "ISO88591" | "LATIN1" => Encoding::SingleByte { max: 0xFF },
        "USASCII" | "ASCII" => Encoding::SingleByte { max: 0x7F },
        "UTF16" => Encoding::Utf16 { is_little_endian: false, has_mark: true },
        "UTF16BE" => Encoding::Utf16 { is_little_endian: false, has_mark: false },
        "UTF16LE" => Encoding::Utf16 { is_little_endian: true, has_mark: false },
        _ => return Err(ConfigError::new(ENCODING, format!("`{name}` is not supported. {}", keys()[0].doc))),
    };
    let schema = Schema::of(Type::String).with_optional(true);
    // The wrapper warns when invalid text was replaced. `None`: this converter has no setting about nulls.
    Ok(super::losses::reporting(config, None, StringConverter { encoding, schema }))
}

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Utf8,
    /// Each character is one byte, and `max` is the highest one that the character set has.
    SingleByte {
        max: u8,
    },
    /// `has_mark`: the text begins with a byte order mark, U+FEFF, which overrides the byte order when it is read.
    Utf16 {
        is_little_endian: bool,
        has_mark: bool,
    },
}

impl Encoding {
    fn write(self, text: &str, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Encoding::Utf8 => out.extend_from_slice(text.as_bytes()),
            Encoding::SingleByte { max } => {
                for letter in text.chars() {
                    let byte = u8::try_from(letter).ok().filter(|byte| *byte <= max);
                    out.push(byte.ok_or_else(|| Error::data(format!("`{ENCODING}` lacks a character of the text")))?);
                }
            }
            Encoding::Utf16 { is_little_endian, has_mark } => {
                let units = (has_mark && !text.is_empty()).then_some(0xFEFF).into_iter().chain(text.encode_utf16());
                out.extend(units.flat_map(if is_little_endian { u16::to_le_bytes } else { u16::to_be_bytes }));
            }
        }
        Ok(())
    }

    /// Replaces invalid bytes by U+FFFD, as Java does.
    fn read(self, bytes: &[u8]) -> String {
        const INVALID: char = char::REPLACEMENT_CHARACTER;
        match self {
            Encoding::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
            Encoding::SingleByte { max } => {
                bytes.iter().map(|&byte| if byte <= max { char::from(byte) } else { INVALID }).collect()
            }
            Encoding::Utf16 { is_little_endian, has_mark } => {
                let (is_little_endian, bytes) = match bytes {
                    [0xFF, 0xFE, rest @ ..] if has_mark => (true, rest),
                    [0xFE, 0xFF, rest @ ..] if has_mark => (false, rest),
                    _ => (is_little_endian, bytes),
                };
                let unit = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
                // An odd last byte is no code unit.
                let units = bytes.chunks(2).map(|pair| pair.try_into().map_or(INVALID as u16, unit));
                char::decode_utf16(units).map(|letter| letter.unwrap_or(INVALID)).collect()
            }
        }
    }
}

struct StringConverter {
    encoding: Encoding,
    schema: Schema,
}

impl StringConverter {
    /// Valid UTF-8 shares the buffer of `bytes`. Other text is copied.
    fn read(&self, bytes: &Bytes) -> Text {
        if self.encoding == Encoding::Utf8
            && let Ok(text) = Text::try_from(bytes.clone())
        {
            return text;
        }
        let text = self.encoding.read(bytes);
        // The wrapper from `losses::reporting` turns this note into a warning.
        formats::data::Loss::InvalidText.note_if(text.contains(char::REPLACEMENT_CHARACTER));
        text.into()
    }
}

impl Converter for StringConverter {
    fn encode<'a>(
        &mut self,
        _topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        _headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        match (&data.value, self.encoding) {
            (Value::Null, _) => return Ok(Step::Done(Encoded::Null)),
            (Value::String(text), Encoding::Utf8) => return Ok(Step::Done(Encoded::Borrowed(text.as_bytes()))),
            (value, Encoding::Utf8) => write!(out, "{value}").map_err(Error::data)?,
            (value, encoding) => encoding.write(&value.to_string(), out)?,
        }
        Ok(Step::Done(Encoded::Written))
    }

    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, _headers: &[RawHeader]) -> Result<Step<Data>> {
        let text = bytes.map(|bytes| self.read(bytes));
        Ok(Step::Done(Data::new(self.schema.clone(), text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converters::testing::Harness;

    #[test]
    fn text_is_converted_in_each_encoding() {
        let cases: [(&str, &[u8]); 4] =
            [("UTF8", b"\xc3\xa9"), ("ISO-8859-1", b"\xe9"), ("UTF-16", b"\xfe\xff\0\xe9"), ("utf-16le", b"\xe9\0")];
        for (encoding, bytes) in cases {
            let mut converter = Harness::new("string", &[(ENCODING, encoding)]);
            assert_eq!(converter.encode(&Data::schemaless("é")).unwrap().unwrap(), bytes);
            assert_eq!(converter.decode(bytes).unwrap().value, "é".into());
        }
        assert!(Harness::new("string", &[(ENCODING, "US-ASCII")]).encode(&Data::schemaless("é")).is_err());
        let mut converter = Harness::new("string", &[]);
        assert_eq!(converter.text(&Data::schemaless(1e10)), "1.0E10");
        assert_eq!(converter.decode(b"a\xff").unwrap().value, "a\u{fffd}".into());
    }
}
