//! Prints MessagePack and CBOR (RFC 8949) as JSON, without a tree in between.
//!
//! Integers keep all their digits. What JSON lacks is wrapped: `{"base64": …}` for bytes, `{"tag": …, "value": …}` for
//! CBOR's tags, and `{"extension": …, "value": …}` for MessagePack's extensions. A key that is no string is quoted.

use std::fmt::Debug;

use formats::data::json::{write_base64, write_utf8_string};
use types::SharedSort;

const MAX_DEPTH: usize = 64;
/// The end of a CBOR item of indefinite length.
const BREAK: u8 = 0xff;

type Parsed<T = ()> = Result<T, &'static str>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Syntax {
    MessagePack,
    Cbor,
}

/// Fails unless `bytes` is exactly one value, or when `out` has grown past `max_bytes`.
pub(super) fn print(syntax: Syntax, bytes: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> Parsed {
    let mut printer = Printer { syntax, rest: bytes, out, max_bytes, depth: 0 };
    printer.value()?;
    if printer.rest.is_empty() { Ok(()) } else { Err("more bytes follow the value") }
}

/// A big-endian number of up to 8 bytes.
pub(super) fn unsigned(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A big-endian number of 1 to 8 bytes, in two's complement.
pub(super) fn signed(bytes: &[u8]) -> i64 {
    let unused = 64 - 8 * bytes.len();
    // The arithmetic shift back extends the sign.
    (unsigned(bytes) << unused).cast_signed() >> unused
}

struct Printer<'a> {
    syntax: Syntax,
    rest: &'a [u8],
    out: &'a mut Vec<u8>,
    max_bytes: usize,
    depth: usize,
}

impl<'a> Printer<'a> {
    /// Prints the next value, with all that is nested in it.
    fn value(&mut self) -> Parsed {
        if self.depth == MAX_DEPTH {
            return Err("it is nested too deeply");
        }
        self.depth += 1;
        let first = self.take(1)?[0];
        if self.syntax == Syntax::Cbor { self.cbor(first) } else { self.message_pack(first) }?;
        self.depth -= 1;
        // This only checks the size limit, which `text` does not.
        self.put("")
    }

    /// Prints the value whose format byte is `first`. The codes are those of the MessagePack specification.
    fn message_pack(&mut self, first: u8) -> Parsed {
        // The format byte is followed by this many bytes with a number or a length.
        let width = match first {
            0xc4 | 0xc7 | 0xcc | 0xd0 | 0xd9 => 1,
            0xc5 | 0xc8 | 0xcd | 0xd1 | 0xda | 0xdc | 0xde => 2,
            0xc6 | 0xc9 | 0xca | 0xce | 0xd2 | 0xdb | 0xdd | 0xdf => 4,
            0xcb | 0xcf | 0xd3 => 8,
            _ => 0,
        };
        let argument = self.take(width)?;
        // Small maps, arrays and strings have their length in the format byte, and so do extensions of fixed size.
        let number = match first {
            0x80..=0x9f => u64::from(first & 0x0f),
            0xa0..=0xbf => u64::from(first & 0x1f),
            0xd4..=0xd8 => 1 << (first - 0xd4),
            _ => unsigned(argument),
        };
        match first {
            // A small integer is the format byte itself.
            0x00..=0x7f | 0xe0..=0xff => self.put(&first.cast_signed().to_string()),
            // A map, an array, and then a string.
            0x80..=0x8f | 0xde | 0xdf => self.items(Some(number), true),
            0x90..=0x9f | 0xdc | 0xdd => self.items(Some(number), false),
            0xa0..=0xbf | 0xd9..=0xdb => self.take(number).and_then(|bytes| self.text(bytes)),
            0xc0 => self.put("null"),
            0xc1 => Err("it has a reserved byte"),
            0xc2 => self.put("false"),
            0xc3 => self.put("true"),
            // Binary data.
            0xc4..=0xc6 => self.take(number).and_then(|bytes| self.bytes(bytes)),
            // An extension's type byte precedes its data, and is not part of the length.
            0xc7..=0xc9 | 0xd4..=0xd8 => {
                self.take(number + 1).and_then(|bytes| self.extension(bytes[0].cast_signed(), &bytes[1..]))
            }
            // Floats of 32 and 64 bits, then unsigned and signed integers.
            0xca => self.float(f32::from_bits(number as u32)),
            0xcb => self.float(f64::from_bits(number)),
            0xcc..=0xcf => self.put(&number.to_string()),
            0xd0..=0xd3 => self.put(&signed(argument).to_string()),
        }
    }

    /// Prints a MessagePack extension. The type -1 is a timestamp, which is printed as a string if it is valid.
    fn extension(&mut self, kind: i8, data: &[u8]) -> Parsed {
        let time = match (kind, data.len()) {
            // The seconds take the low 34 bits, and the nanoseconds the rest. The form with 4 bytes has only seconds.
            (-1, 4 | 8) => Some(((unsigned(data) & ((1 << 34) - 1)).cast_signed(), unsigned(data) >> 34)),
            // This form has 4 bytes of nanoseconds, and then 8 bytes of signed seconds.
            (-1, 12) => Some((signed(&data[4..]), unsigned(&data[..4]))),
            _ => None,
        };
        if let Some(time) = time.and_then(|(seconds, nanos)| jiff::Timestamp::new(seconds, nanos.try_into().ok()?).ok())
        {
            return self.put(&format!("\"{time}\""));
        }
        self.put(&format!("{{\"extension\":{kind},\"value\":"))?;
        self.bytes(data)?;
        self.put("}")
    }

    /// Prints the item whose initial byte is `first`. Its top three bits are the major type: 0 and 1 are unsigned and
    /// negative integers, 2 is bytes, 3 text, 4 an array, 5 a map, 6 a tag, and 7 a simple value or a float.
    fn cbor(&mut self, first: u8) -> Parsed {
        match (first >> 5, self.argument(first)?) {
            (0, Some(number)) => self.put(&number.to_string()),
            (1, Some(number)) => self.put(&(-1 - i128::from(number)).to_string()),
            (2, length) => self.chunks(2, length).and_then(|bytes| self.bytes(&bytes)),
            (3, length) => self.chunks(3, length).and_then(|bytes| self.text(&bytes)),
            (major @ (4 | 5), length) => self.items(length, major == 5),
            (6, Some(tag)) => {
                self.put(&format!("{{\"tag\":{tag},\"value\":"))?;
                self.value()?;
                self.put("}")
            }
            (7, Some(number)) => match first & 0x1f {
                20 => self.put("false"),
                21 => self.put("true"),
                22 => self.put("null"),
                25 => self.float(half(number as u16)),
                26 => self.float(f32::from_bits(number as u32)),
                27 => self.float(f64::from_bits(number)),
                _ => self.put(&format!("{{\"simple\":{number}}}")),
            },
            _ => Err("it has a reserved byte"),
        }
    }

    /// Reads the number or the length of a CBOR item. The low five bits of `first` are that number, or select a size of
    /// 1, 2, 4 or 8 bytes for it.
    /// `None` is an indefinite length.
    fn argument(&mut self, first: u8) -> Parsed<Option<u64>> {
        match first & 0x1f {
            small @ ..24 => Ok(Some(small.into())),
            size @ 24..28 => self.take(1 << (size - 24)).map(unsigned).map(Some),
            31 => Ok(None),
            _ => Err("it has a reserved byte"),
        }
    }

    /// The content of a CBOR string. One of indefinite length is a series of chunks of the same major type.
    fn chunks(&mut self, major: u8, length: Option<u64>) -> Parsed<Vec<u8>> {
        let mut bytes = self.take(length.unwrap_or(0))?.to_vec();
        while length.is_none() && !self.take_break() {
            let first = self.take(1)?[0];
            let length =
                self.argument(first)?.filter(|_| first >> 5 == major).ok_or("a string has an invalid chunk")?;
            bytes.extend(self.take(length)?);
        }
        Ok(bytes)
    }

    /// Prints an array or a map with `length` entries, or with `None` up to the next `BREAK`.
    fn items(&mut self, length: Option<u64>, is_map: bool) -> Parsed {
        self.put(if is_map { "{" } else { "[" })?;
        let mut count = 0;
        let mut keys = Vec::new();

        while length.map_or_else(|| !self.take_break(), |length| count < length) {
            self.put(if count > 0 { "," } else { "" })?;
            if is_map {
                let start = self.out.len();
                self.value()?;
                // A key that is no string is printed again, as a string that contains its JSON.
                if self.out[start] != b'"' {
                    let key = self.out.split_off(start);
                    self.text(&key)?;
                }
                keys.push(start..self.out.len());
                self.put(":")?;
            }
            self.value()?;
            count += 1;
        }

        // Different keys, such as 1 and "1", can have the same JSON. `keys` has their positions in the output.
        keys.shared_sort_by(|a, b| self.out[a.clone()].cmp(&self.out[b.clone()]));
        if keys.windows(2).any(|pair| self.out[pair[0].clone()] == self.out[pair[1].clone()]) {
            return Err("two keys of a map would be the same in JSON");
        }
        self.put(if is_map { "}" } else { "]" })
    }

    fn take(&mut self, count: u64) -> Parsed<&'a [u8]> {
        usize::try_from(count).ok().and_then(|count| self.rest.split_off(..count)).ok_or("it ends early")
    }

    /// Consumes a `BREAK` if one is next, and returns whether it has.
    fn take_break(&mut self) -> bool {
        self.rest.first() == Some(&BREAK) && self.take(1).is_ok()
    }

    fn put(&mut self, text: &str) -> Parsed {
        self.out.extend(text.as_bytes());
        if self.out.len() > self.max_bytes { Err("its JSON is too large") } else { Ok(()) }
    }

    fn text(&mut self, bytes: &[u8]) -> Parsed {
        str::from_utf8(bytes).map(|text| write_utf8_string(self.out, text)).map_err(|_| "a string is not UTF-8")
    }

    fn bytes(&mut self, bytes: &[u8]) -> Parsed {
        self.put("{\"base64\":")?;
        write_base64(self.out, bytes);
        self.put("}")
    }

    /// JSON has no number for an infinity or NaN, so these are quoted.
    fn float(&mut self, number: impl Copy + Debug + Into<f64>) -> Parsed {
        let quote = if number.into().is_finite() { "" } else { "\"" };
        self.put(&format!("{quote}{number:?}{quote}"))
    }
}

/// IEEE 754's float of 16 bits.
fn half(bits: u16) -> f64 {
    // It has a sign bit, 5 bits of exponent with a bias of 15, and 10 bits of fraction. The exponent 0 marks subnormal
    // numbers. Others have an implicit leading 1, which is the 1024.
    let magnitude = match (i32::from(bits >> 10 & 0x1f), bits & 0x3ff) {
        (0, fraction) => f64::from(fraction) * 2_f64.powi(-24),
        (31, 0) => f64::INFINITY,
        (31, _) => f64::NAN,
        (exponent, fraction) => f64::from(fraction + 1024) * 2_f64.powi(exponent - 25),
    };
    if bits >> 15 == 0 { magnitude } else { -magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_bytes_give_valid_json_or_an_error() {
        let (random, mut accepted) = (runtime::Random::seeded(8), 0);
        for syntax in [Syntax::Cbor, Syntax::MessagePack].repeat(5000) {
            let bytes = random.next_16();
            let printed = (0..=bytes.len()).filter_map(|length| {
                let mut out = Vec::new();
                print(syntax, &bytes[..length], 1 << 20, &mut out).ok().map(|()| out)
            });
            let printed: Vec<_> = printed.collect();
            assert!(printed.len() <= 1, "a prefix of a value is no value: {syntax:?} {bytes:x?}");
            assert!(
                printed.iter().all(|it| serde_json::from_slice::<serde_json::Value>(it).is_ok()),
                "{syntax:?} {bytes:x?}"
            );
            accepted += printed.len();
        }
        assert!(accepted > 3000);
    }

    #[test]
    fn keys_that_collide_in_json_are_rejected() {
        let is_printed = |key| print(Syntax::MessagePack, &[0x82, 1, 0, 0xa1, key, 0], 99, &mut Vec::new()).is_ok();
        assert!(is_printed(b'2') && !is_printed(b'1'));
    }

    #[test]
    fn depth_and_growth_are_limited() {
        assert_eq!(print(Syntax::Cbor, &[0x81; 10_000], 1 << 20, &mut Vec::new()), Err("it is nested too deeply"));
        let keys_in_keys = [[0xa1; 60], [0; 60]].concat();
        assert_eq!(print(Syntax::Cbor, &keys_in_keys, 1 << 12, &mut Vec::new()), Err("its JSON is too large"));
    }
}
