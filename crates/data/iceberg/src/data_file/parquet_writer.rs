//! Writes [`Column`]s as the row groups of a Parquet file with any schema. The S3 sink uses it too.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{ConvertedType, Type};
use parquet::column::writer::{ColumnCloseResult, ColumnWriter, ColumnWriterImpl, get_column_writer};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::statistics::{Statistics, ValueStatistics};
use parquet::file::writer::{SerializedFileWriter, SerializedPageWriter, TrackedWrite};
use parquet::schema::types::TypePtr;

use crate::Column;

/// Values are converted to Parquet's types in steps of about this many entries, which stay in the CPU's cache.
const STEP_ENTRIES: usize = 4096;

/// A column order in Thrift's compact encoding is a union with an empty struct. These are its two variants.
const TYPE_DEFINED_ORDER: [u8; 3] = [0x1c, 0, 0];
const IEEE_754_TOTAL_ORDER: [u8; 3] = [0x2c, 0, 0];
/// What follows the list of column orders: the end of the footer's struct, its length, and the magic.
const BYTES_AFTER_ORDERS: usize = 9;

/// A Parquet file that is being written to memory.
pub struct ParquetWriter {
    pub(super) file: SerializedFileWriter<Vec<u8>>,
}

impl ParquetWriter {
    /// Starts a file.
    pub fn new(root: TypePtr, properties: WriterProperties) -> Result<ParquetWriter> {
        Ok(ParquetWriter { file: SerializedFileWriter::new(Vec::new(), root, Arc::new(properties))? })
    }

    /// Writes a row group with one column for each leaf of the schema.
    pub fn write_group(&mut self, columns: impl IntoIterator<Item = Column>) -> Result<()> {
        let descriptors = self.file.schema_descr().columns().to_vec();
        let properties = self.file.properties().clone();
        let mut group = self.file.next_row_group()?;
        for (column, descriptor) in columns.into_iter().zip(descriptors) {
            // A chunk with NaNs must lose its bounds. A column keeps each float as the bits of a double in its `words`.
            let is_float = matches!(descriptor.physical_type(), Type::FLOAT | Type::DOUBLE);
            if is_float && column.words.iter().any(|word| f64::from_bits(word.cast_unsigned()).is_nan()) {
                // Only a chunk that is written apart can get other statistics.
                let mut chunk = TrackedWrite::new(Vec::new());
                let pages = Box::new(SerializedPageWriter::new(&mut chunk));
                let mut writer = get_column_writer(descriptor, properties.clone(), pages);
                write_column(&mut writer, column)?;
                let close = without_bounds_of_nans(writer.close()?)?;
                group.append_column(&Bytes::from(chunk.into_inner()?), close)?;
            } else if let Some(mut writer) = group.next_column()? {
                write_column(writer.untyped(), column)?;
                writer.close()?;
            }
        }
        group.close().map(drop)
    }

    /// Takes what has been written so far.
    pub fn take_output(&mut self) -> Vec<u8> {
        take(self.file.inner_mut())
    }

    /// Returns the rest of the output, and the footer's content.
    pub fn finish(mut self) -> Result<(Vec<u8>, ParquetMetaData)> {
        let metadata = self.file.finish()?;
        self.file.flush()?;
        let mut output = self.take_output();
        use_type_defined_orders(&mut output, metadata.file_metadata().schema_descr().num_columns())?;
        Ok((output, metadata))
    }
}

/// The `parquet` crate gives floats a column order that many readers reject, and has no option for that. The bounds of
/// a chunk without NaNs are valid in the older order too.
/// So this overwrites the order of each column in the encoded footer, which is at the end of `file_end`.
fn use_type_defined_orders(file_end: &mut [u8], columns: usize) -> Result<()> {
    let unexpected = || ParquetError::General("the footer does not end with the column orders".to_owned());
    let end = file_end.len().checked_sub(BYTES_AFTER_ORDERS).ok_or_else(unexpected)?;
    let start = end.checked_sub(columns * TYPE_DEFINED_ORDER.len()).ok_or_else(unexpected)?;
    for order in file_end[start..end].as_chunks_mut::<3>().0 {
        if ![TYPE_DEFINED_ORDER, IEEE_754_TOTAL_ORDER].contains(order) {
            return Err(unexpected());
        }
        *order = TYPE_DEFINED_ORDER;
    }
    Ok(())
}

/// Removes the minimum and the maximum from the statistics of a column chunk that has NaNs.
/// Bounds leave NaNs out. A reader that does not know their count would skip the chunk in a search for them.
pub(super) fn without_bounds_of_nans(mut chunk: ColumnCloseResult) -> Result<ColumnCloseResult> {
    let Some(known) = chunk.metadata.statistics().filter(|statistics| statistics.nan_count_opt() > Some(0)) else {
        return Ok(chunk);
    };
    let nulls = known.null_count_opt();
    let nans = known.nan_count_opt();
    // The three `None`s are the minimum, the maximum and the distinct count. `false` says that the deprecated fields
    // for bounds are not in use.
    let statistics = match known {
        Statistics::Float(_) => {
            Statistics::Float(ValueStatistics::new(None, None, None, nulls, false).with_nan_count(nans))
        }
        _ => Statistics::Double(ValueStatistics::new(None, None, None, nulls, false).with_nan_count(nans)),
    };
    chunk.metadata = chunk.metadata.into_builder().set_statistics(statistics).build()?;
    // The page index has bounds too.
    chunk.column_index = None;
    Ok(chunk)
}

/// Writes a column in the physical type of `writer`. `column.words` has one `i64` for each value that is not null: an
/// integer, the bits of a double, or the position at which the value ends in `column.bytes`.
fn write_column(writer: &mut ColumnWriter<'_>, mut column: Column) -> Result<()> {
    let has_bytes = !column.bytes.is_empty();
    let bytes = Bytes::from(take(&mut column.bytes));
    let words = &column.words;
    let slice = |index: usize| {
        let start = index.checked_sub(1).map_or(0, |previous| words[previous] as usize);
        bytes.slice(start..words[index] as usize)
    };
    let float = |index: usize| f64::from_bits(words[index].cast_unsigned());
    // An integer column has bytes only if it holds decimals. Each is an unscaled big-endian number of 16 bytes, and the
    // last eight are enough for the precision of such a column.
    let integer = |index: usize| match has_bytes {
        true => bytes[..words[index] as usize].last_chunk().map_or(0, |last| i64::from_be_bytes(*last)),
        false => words[index],
    };
    match writer {
        ColumnWriter::BoolColumnWriter(typed) => write_values(typed, &column, |index| words[index] != 0),
        ColumnWriter::Int32ColumnWriter(typed) => write_values(typed, &column, |index| integer(index) as i32),
        ColumnWriter::Int64ColumnWriter(typed) => write_values(typed, &column, integer),
        ColumnWriter::FloatColumnWriter(typed) => write_values(typed, &column, |index| float(index) as f32),
        ColumnWriter::DoubleColumnWriter(typed) => write_values(typed, &column, float),
        ColumnWriter::ByteArrayColumnWriter(typed) => write_values(typed, &column, |index| slice(index).into()),
        ColumnWriter::FixedLenByteArrayColumnWriter(typed) => {
            let descriptor = typed.get_descriptor();
            let is_decimal = descriptor.converted_type() == ConvertedType::DECIMAL;
            // A decimal has 16 bytes in memory. The file keeps only the last ones, because the others just repeat the
            // sign.
            let skipped = if is_decimal { 16 - descriptor.type_length().clamp(0, 16) as usize } else { 0 };
            write_values(typed, &column, |index| ByteArray::from(slice(index).slice(skipped..)).into())
        }
        ColumnWriter::Int96ColumnWriter(_) => Err(ParquetError::General("INT96 is not supported".to_owned())),
    }
}

/// Writes a column's levels and values in steps. `value` converts the value at a position, which does not count nulls.
fn write_values<T: DataType>(
    writer: &mut ColumnWriterImpl<'_, T>,
    column: &Column,
    value: impl Fn(usize) -> T::T,
) -> Result<()> {
    let max_definition = writer.get_descriptor().max_def_level();
    let mut start = 0;
    let mut first_value = 0;
    let mut values = Vec::new();

    while start < column.entries() {
        // A step must end with a row, so it extends to the next entry with the repetition level 0.
        let limit = column.entries().min(start + STEP_ENTRIES);
        let end = limit + column.repetitions[limit..].iter().take_while(|repetition| **repetition != 0).count();
        let definitions = &column.definitions[start..end];
        // Only an entry at the maximum definition level has a value.
        let count = definitions.iter().filter(|definition| **definition == max_definition).count();
        if first_value + count > column.words.len() {
            return Err(ParquetError::General("a required column has no value".to_owned()));
        }

        values.clear();
        values.extend((first_value..first_value + count).map(&value));
        writer.write_batch(&values, Some(definitions), Some(&column.repetitions[start..end]))?;
        start = end;
        first_value += count;
    }
    Ok(())
}
