//! Parquet files: data files and position delete files.

mod deletes;
mod levels;
mod parquet_writer;
mod read;
mod statistics;
mod write;

pub use deletes::{read_deleted_positions, write_deleted_positions};
pub use parquet_writer::ParquetWriter;
pub use read::DataReader;
pub use write::DataWriter;

/// The 16 bytes of a decimal in a [`Column`](crate::Column), from two's complement of any length. `None` if it is too large.
pub fn widen_decimal(bytes: &[u8]) -> Option<[u8; 16]> {
    let sign = if bytes.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 };
    let (extension, digits) = bytes.split_at(bytes.len().saturating_sub(16));
    let mut wide = [sign; 16];
    wide[16 - digits.len()..].copy_from_slice(digits);
    // The number fits if the dropped bytes only repeat the sign, and the remaining ones still have that sign.
    (extension.iter().all(|byte| *byte == sign) && (wide[0] >= 0x80) == (sign != 0)).then_some(wide)
}
