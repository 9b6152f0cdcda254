//! Avro's logical types in terms of the decimals and times of `data`.

use std::io::Write;

use data::time::Temporal;
use data::{Decimal, decimal};

use super::{Kind, Logical, Node};
use crate::DataError;
use crate::schema::limits::MAX_DECIMAL_DIGITS;

/// A registered schema may declare a fixed of any size.
/// This limits the bytes that pad a decimal to that size.
const MAX_DECIMAL_PADDING: usize = 1 << 16;

impl Node {
    /// What the number of a date or a time counts.
    pub(crate) fn temporal(&self) -> Option<Temporal> {
        match self.logical? {
            Logical::Date => Some(Temporal::Date),
            Logical::Time(unit) => Some(Temporal::Time(unit)),
            Logical::Timestamp(unit) => Some(Temporal::Timestamp(unit)),
            Logical::LocalTimestamp(unit) => Some(Temporal::LocalTimestamp(unit)),
            Logical::Decimal { .. } | Logical::Uuid => None,
        }
    }

    /// Appends a decimal as this schema node, which is an Avro `bytes` or `fixed`. If the node has the logical type
    /// `decimal`, the number gets its scale, and fails if it would need rounding or exceed its precision.
    pub(crate) fn encode_decimal(&self, decimal: &Decimal, out: &mut Vec<u8>) -> data::Result<()> {
        let decimal = match self.logical {
            Some(Logical::Decimal { precision, scale }) => {
                // A scale beyond `i32` saturates, and `fit` rejects it.
                &decimal.fit(precision, scale.try_into().unwrap_or(i32::MAX))?
            }
            _ => decimal,
        };

        // These are the digits as an integer in big-endian two's complement, in at least one byte.
        let bytes = decimal.unscaled();
        // A fixed is filled from the left with the sign. Bytes get their length instead.
        if let Kind::Fixed(fixed) = &self.kind {
            let padding = fixed.size.checked_sub(bytes.len()).filter(|padding| *padding <= MAX_DECIMAL_PADDING);
            let padding = padding.ok_or_else(|| data::Error::data("the decimal does not fit the size of its fixed"))?;
            out.resize(out.len() + padding, if bytes[0] >= 0x80 { 0xff } else { 0 });
        } else {
            super::binary::write_long(out, bytes.len() as i64);
        }
        out.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends a decimal as a JSON number with all its digits.
pub(super) fn write_decimal(bytes: &[u8], scale: u32, out: &mut Vec<u8>) -> Result<(), DataError> {
    // A byte holds more than two digits, so half as many bytes are enough for the limit.
    if bytes.len() > MAX_DECIMAL_DIGITS / 2 {
        return Err(too_many_digits());
    }
    // With a huge scale, the plain form would have that many zeros, so the scale is written as an exponent.
    let has_exponent = scale as usize > MAX_DECIMAL_DIGITS;
    decimal::write_plain(bytes, if has_exponent { 0 } else { scale.cast_signed() }, out);
    if has_exponent { write!(out, "e-{scale}").map_err(DataError::new) } else { Ok(()) }
}

/// Parses a number that is within the limit on digits at this scale.
pub(super) fn parse_decimal(number: &str, scale: u32) -> Result<Decimal, DataError> {
    // `parts` fails only if the exponent is not an `i32`. The digits are validated at the end.
    let (_, digits, exponent) = decimal::parts(number).ok_or_else(too_many_digits)?;
    // The sum is the number of digits of the unscaled value. Checking it first bounds the cost of rescaling.
    if (digits.len() as i64 + exponent + i64::from(scale)).abs() > MAX_DECIMAL_DIGITS as i64 {
        return Err(too_many_digits());
    }
    number.parse().map_err(DataError::new)
}

fn too_many_digits() -> DataError {
    DataError::new(format_args!("the decimal has more than {MAX_DECIMAL_DIGITS} digits"))
}
