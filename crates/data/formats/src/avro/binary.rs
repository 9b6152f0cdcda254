//! The primitives of Avro's binary encoding.
//!
//! A boolean is one byte, and a float or a double is its little-endian bytes, so they need no function for writing.
//! An int, an enum's index, a union's index and a block's count are written as a long.

use super::{Enum, NodeId};
use crate::DataError;
use crate::schema::limits::{MAX_DATA_DEPTH, MAX_EMPTY_VALUES};

type Read<T> = Result<T, DataError>;

/// Reads one payload. Lengths and counts are checked against the bytes that are present.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    depth: usize,
    /// Nulls and empty records take no bytes, so the input's length alone does not bound items and fields.
    items_left: usize,
    fields_left: usize,
}

impl<'a> Reader<'a> {
    /// Starts at the first byte of `payload`.
    pub fn new(payload: &'a [u8]) -> Self {
        // A byte can be nested in up to `MAX_DATA_DEPTH` records, and is part of one field in each of them.
        let fields_left = payload.len().saturating_mul(MAX_DATA_DEPTH).saturating_add(MAX_EMPTY_VALUES);
        Self { rest: payload, depth: 0, items_left: payload.len() + MAX_EMPTY_VALUES, fields_left }
    }

    /// Fails if bytes are left, which means that the payload was written with another schema.
    pub fn finish(&self) -> Read<()> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(DataError::new(format_args!("{left} bytes are left after the value"))),
        }
    }

    /// Call this before the contents of a record, with its number of fields, or of an array or a map, with 0.
    /// Fails beyond the limit on the depth, or on the number of fields that the payload's size allows.
    #[inline]
    pub fn enter(&mut self, fields: usize) -> Read<()> {
        self.depth += 1;
        if self.depth > MAX_DATA_DEPTH {
            return Err(DataError::new(format_args!("the value nests deeper than the limit of {MAX_DATA_DEPTH}")));
        }
        self.fields_left = self.fields_left.checked_sub(fields).ok_or_else(too_many_values)?;
        Ok(())
    }

    /// Ends what [`Self::enter`] began.
    #[inline]
    pub fn leave(&mut self) {
        self.depth = self.depth.saturating_sub(1);
    }

    /// Reads a long.
    #[inline]
    pub fn long(&mut self) -> Read<i64> {
        let mut zigzag = 0_u64;
        // A varint has 7 bits in each byte, the lowest first, so 64 bits take at most 10 bytes.
        for (index, &byte) in self.rest.iter().take(10).enumerate() {
            zigzag |= u64::from(byte & 0x7f) << (7 * index);
            // A byte without the high bit is the last. The tenth byte has room for only one bit.
            if byte < 0x80 && (index < 9 || byte < 2) {
                self.rest = &self.rest[index + 1..];
                // Zigzag encoding keeps the sign in the lowest bit.
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(DataError::new(if self.rest.len() < 10 {
            "the payload ends within a number"
        } else {
            "a number exceeds 64 bits"
        }))
    }

    /// Reads an int.
    #[inline]
    pub fn int(&mut self) -> Read<i32> {
        i32::try_from(self.long()?).map_err(|_| DataError::new("an int exceeds 32 bits"))
    }

    /// Reads a boolean.
    #[inline]
    pub fn boolean(&mut self) -> Read<bool> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(DataError::new(format_args!("the byte {byte} is not a boolean"))),
        }
    }

    /// Reads a float.
    #[inline]
    pub fn float(&mut self) -> Read<f32> {
        self.array().map(f32::from_le_bytes)
    }

    /// Reads a double.
    #[inline]
    pub fn double(&mut self) -> Read<f64> {
        self.array().map(f64::from_le_bytes)
    }

    /// Reads a fixed of this size.
    #[inline]
    pub fn fixed(&mut self, size: usize) -> Read<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(size).ok_or_else(|| self.truncated(size))?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads bytes with their length.
    #[inline]
    pub fn bytes(&mut self) -> Read<&'a [u8]> {
        let length = usize::try_from(self.long()?).map_err(|_| DataError::new("a length is negative"))?;
        self.fixed(length)
    }

    /// Reads a string.
    #[inline]
    pub fn string(&mut self) -> Read<&'a str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| DataError::new("a string is not UTF-8"))
    }

    /// Reads the number of items in the next block of an array or a map. 0 is the end.
    #[inline]
    pub fn block(&mut self) -> Read<usize> {
        let count = self.long()?;
        if count < 0 {
            // A negative count is followed by the block's size in bytes, which only serves to skip the block.
            self.long()?;
        }
        let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        self.items_left = self.items_left.checked_sub(count).ok_or_else(too_many_values)?;
        Ok(count)
    }

    /// Reads a union's index and returns that branch.
    #[inline]
    pub fn branch(&mut self, branches: &[NodeId]) -> Read<NodeId> {
        self.choice(branches, "union").copied()
    }

    /// Reads an enum's index and returns that symbol.
    #[inline]
    pub fn symbol<'s>(&mut self, enumeration: &'s Enum) -> Read<&'s str> {
        self.choice(&enumeration.symbols, "enum").map(String::as_str)
    }

    /// Reads an index and returns that one of `choices`. `what` names the type in the error.
    #[inline]
    fn choice<'s, T>(&mut self, choices: &'s [T], what: &str) -> Read<&'s T> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| DataError::new(format_args!("the {what} has no index {index}")))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(|| self.truncated(N))?;
        self.rest = rest;
        Ok(*bytes)
    }

    #[cold]
    fn truncated(&self, needed: usize) -> DataError {
        DataError::new(format_args!("a value needs {needed} bytes, but only {} are left", self.rest.len()))
    }

    /// The bytes that are not yet read.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

#[cold]
fn too_many_values() -> DataError {
    DataError::new("the payload claims more values than its size allows")
}

/// Appends a long as a zigzag varint.
#[inline]
pub fn write_long(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Appends bytes or a string with its length.
#[inline]
pub fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_long(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}
