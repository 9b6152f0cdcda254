//! Debezium's `Bits` start with their lowest byte, and PostgreSQL's lack their leading zero bytes. This restores the bytes
//! that the database has.

use std::iter::repeat_n;

use super::debezium::Placeholder;
use super::{Datum, Shape};

/// A longer bit string gets no leading zero bytes, because a schema could make each value of any size.
const MAX_PADDED_BITS: usize = 4096;

/// The bytes of each value of a `bit(n)`, or 0 if that varies. `parameter` looks up those of the field's schema.
pub(super) fn width(parameter: &dyn Fn(&str) -> Option<String>) -> usize {
    let is_varying = parameter("__debezium.source.column.type").is_some_and(|name| name == "VARBIT");
    let length = parameter("length").and_then(|text| text.parse::<usize>().ok());
    length.filter(|length| !is_varying && *length <= MAX_PADDED_BITS).map_or(0, |length| length.div_ceil(8))
}

/// Puts the highest byte of each bit string first.
pub(crate) fn reorder(shape: &Shape, datum: &mut Datum<'_>, placeholder: &Placeholder) {
    match (datum, shape.bits_width) {
        _ if !shape.has_bits => {}
        (Datum::Bytes(bytes), Some(width)) if !placeholder.is_bytes(bytes) => {
            let zeros = repeat_n(0, width.saturating_sub(bytes.len()));
            *bytes = zeros.chain(bytes.iter().rev().copied()).collect::<Vec<u8>>().into();
        }
        // The parts of a list or a map repeat.
        (Datum::Items(items), _) => {
            for (item, shape) in items.iter_mut().zip(shape.children.iter().cycle()) {
                reorder(shape, item, placeholder);
            }
        }
        (Datum::Incomplete(known, _), _) => reorder(shape, known, placeholder),
        _ => {}
    }
}
