//! Debezium's `Bits` start with their lowest byte, and PostgreSQL's lack their leading zero bytes. This restores the bytes
//! that the database has.

use std::iter::repeat_n;

use super::debezium::Placeholder;
use super::{Datum, Shape};

/// Puts the highest byte of each bit string in `datum` first, and pads it to its width. `shape` is the datum's type.
/// Its `bits_width` is the number of bytes if it is a bit string, and `has_bits` says that it is or contains one.
/// Debezium's placeholder for a large value that an update has not changed stays as it is, so that the table's writer
/// still recognizes it.
pub(crate) fn reorder(shape: &Shape, datum: &mut Datum<'_>, placeholder: &Placeholder) {
    match (datum, shape.bits_width) {
        _ if !shape.has_bits => {}
        (Datum::Bytes(bytes), Some(width)) if !placeholder.is_bytes(bytes) => {
            // The width is 0 if the values' length varies, which adds no zeros.
            let zeros = repeat_n(0, width.saturating_sub(bytes.len()));
            *bytes = zeros.chain(bytes.iter().rev().copied()).collect::<Vec<u8>>().into();
        }
        // A struct has one child type for each item. A list has one for all, and a map two that alternate, hence the
        // cycle.
        (Datum::Items(items), _) => {
            for (item, shape) in items.iter_mut().zip(shape.children.iter().cycle()) {
                reorder(shape, item, placeholder);
            }
        }
        // This is the part of a value that could be decoded.
        (Datum::Incomplete(known, _), _) => reorder(shape, known, placeholder),
        _ => {}
    }
}
