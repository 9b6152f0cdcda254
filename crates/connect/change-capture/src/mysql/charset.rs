//! Decodes text. The server supplies the tables of character sets other than Unicode's, so values are the server's own.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::{Bytes, Result, Text};

use super::input::Input;
use super::wire::{Wire, identifier};

#[derive(Clone, Default)]
pub(super) enum Charset {
    #[default]
    Utf8,
    /// The function reads a code unit in the character set's byte order.
    Utf16(fn([u8; 2]) -> u16),
    Utf32,
    /// The character of each code, whose bytes are read as a big-endian number. The flag says that the codes below 128
    /// are those of ASCII, so that ASCII text needs no conversion.
    Table(Arc<HashMap<u32, char>>, bool),
}

impl Charset {
    /// Loads a character set. For one that is not Unicode, the server converts every possible code, with one query for
    /// each length. `width` is the number of bytes in the longest code.
    pub(super) async fn load(wire: &mut Wire, name: &str, width: usize) -> Result<Charset> {
        // `longer` is the SQL that selects the codes of more than two bytes. It reads the table `byte`, which the query
        // below fills with the numbers 0 to 255.
        let longer = match (name, width) {
            ("utf8" | "utf8mb3" | "utf8mb4" | "binary", _) => return Ok(Charset::Utf8),
            ("ucs2" | "utf16", _) => return Ok(Charset::Utf16(u16::from_be_bytes)),
            ("utf16le", _) => return Ok(Charset::Utf16(u16::from_le_bytes)),
            ("utf32", _) => return Ok(Charset::Utf32),
            // The three-byte codes of EUC-JP start with 0x8F, and 9371648 is 0x8F0000.
            (_, 3) => "a.n * 256 + b.n + 9371648 FROM byte a, byte b WHERE a.n > 160 AND b.n > 160",
            // The four-byte codes of GB 18030 up to U+FFFF. `supplementary` computes the others.
            _ => {
                "((a.n * 256 + b.n) * 256 + c.n) * 256 + d.n FROM byte a, byte b, byte c, byte d
                WHERE a.n BETWEEN 129 AND 132 AND b.n BETWEEN 48 AND 57 AND c.n > 128 AND d.n BETWEEN 48 AND 57"
            }
        };

        // The question mark is added here, because the loop drops it.
        let mut table = HashMap::from([(u32::from(b'?'), '?')]);
        let name = identifier(name);
        let bytes = Vec::from_iter((0..256).map(|byte| format!("SELECT {byte}"))).join(" UNION ALL ");
        // A set of width 1 needs only the first query, and one of width 2 the first two. A code of several bytes starts
        // with a byte above 128. `CHAR(n)` gives the bytes of a code, and `CHAR(n USING ...)` gives null or fewer bytes
        // if they are invalid in the set, so the length check drops those codes.
        for codes in ["n FROM byte", "a.n * 256 + b.n FROM byte a, byte b WHERE a.n > 128", longer].iter().take(width) {
            let sql = format!(
                "WITH byte (n) AS ({bytes}), codes (n) AS (SELECT {codes})
                SELECT n, CONVERT(CHAR(n USING {name}) USING utf8mb4) FROM codes
                WHERE LENGTH(CHAR(n USING {name})) = LENGTH(CHAR(n))"
            );
            let entry = |[code, letter]: [String; 2]| Some((code.parse::<u32>().ok()?, letter.parse::<char>().ok()?));
            // The server converts a code without a character to a question mark.
            table.extend(wire.rows(&sql).await?.into_iter().filter_map(entry).filter(|(_, letter)| *letter != '?'));
        }
        let has_ascii = (0..128_u8).all(|byte| table.get(&u32::from(byte)) == Some(&char::from(byte)));
        Ok(Charset::Table(Arc::new(table), has_ascii))
    }

    /// The encoded comma, which separates the labels of a SET.
    pub(super) fn comma(&self) -> &'static [u8] {
        match self {
            // This is true for big-endian units.
            Charset::Utf16(unit) if unit([0, 1]) == 1 => b"\0,",
            Charset::Utf16(_) => b",\0",
            Charset::Utf32 => b"\0\0\0,",
            _ => b",",
        }
    }

    /// Returns `None` for a character that it lacks. It is slow, and meant for the labels of an ENUM or a SET.
    pub(super) fn encode(&self, text: &str) -> Option<Bytes> {
        let mut bytes = Vec::new();
        match self {
            Charset::Utf8 => bytes.extend(text.bytes()),
            // `unit` swaps the bytes if the set is little-endian, and a swap is its own inverse, so it also encodes.
            Charset::Utf16(unit) => {
                bytes.extend(text.encode_utf16().flat_map(|code_unit| unit(code_unit.to_be_bytes()).to_be_bytes()))
            }
            Charset::Utf32 => bytes.extend(text.chars().flat_map(|letter| u32::from(letter).to_be_bytes())),
            Charset::Table(table, _) => {
                for letter in text.chars() {
                    // Several codes can have the same character, and the lowest is used. It is written without leading
                    // zero bytes.
                    let code = table.iter().filter(|entry| *entry.1 == letter).map(|entry| *entry.0).min()?;
                    bytes.extend(&code.to_be_bytes()[(code.leading_zeros() as usize / 8).min(3)..]);
                }
            }
        }
        Some(bytes.into())
    }

    /// Returns `None` for bytes without a Unicode character.
    pub(super) fn decode(&self, bytes: &Bytes) -> Option<Text> {
        let text: String = match self {
            Charset::Utf8 => return Text::try_from(bytes.clone()).ok(),
            Charset::Table(_, true) if bytes.is_ascii() => return Text::try_from(bytes.clone()).ok(),
            Charset::Utf16(unit) => {
                char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit)).collect::<Result<_, _>>().ok()?
            }
            Charset::Utf32 => bytes
                .as_chunks()
                .0
                .iter()
                .map(|code| char::from_u32(u32::from_be_bytes(*code)))
                .collect::<Option<_>>()?,
            Charset::Table(table, _) => {
                let mut input = Input(bytes);
                let mut text = String::with_capacity(bytes.len() * 2);
                while !input.0.is_empty() {
                    let mut code = 0;
                    // Extend the code byte by byte until it is known. `supplementary` applies only to GB 18030, which
                    // is the only set that has the code 0x81308130.
                    text.push((0..4).find_map(|_| {
                        code = code << 8 | u32::from(input.byte()?);
                        table
                            .get(&code)
                            .copied()
                            .or_else(|| supplementary(code).filter(|_| table.contains_key(&0x8130_8130)))
                    })?);
                }
                text
            }
        };
        Some(text.into())
    }
}

/// GB 18030 has the characters above U+FFFF in order.
fn supplementary(code: u32) -> Option<char> {
    // Its four bytes are digits with the bases 10, 126 and 10 after the first, and 0x90308130 is U+10000.
    let [a @ 0x90..0xff, b @ 0x30..0x3a, c @ 0x81..0xff, d @ 0x30..0x3a] = code.to_be_bytes().map(u32::from) else {
        return None;
    };
    char::from_u32(0x1_0000 + (((a - 0x90) * 10 + b - 0x30) * 126 + c - 0x81) * 10 + d - 0x30)
}
