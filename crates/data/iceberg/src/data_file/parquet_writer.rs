//! Writes [`Column`]s as the row groups of a Parquet file with any schema. The S3 sink uses it too.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::ConvertedType;
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::TypePtr;

use crate::Column;

/// Values are converted to Parquet's types in steps of about this many entries, which stay in the CPU's cache.
const STEP_ENTRIES: usize = 4096;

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
        let mut group = self.file.next_row_group()?;
        for column in columns {
            let Some(mut writer) = group.next_column()? else { break };
            write_column(writer.untyped(), column)?;
            writer.close()?;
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
        Ok((self.take_output(), metadata))
    }
}

fn write_column(writer: &mut ColumnWriter<'_>, mut column: Column) -> Result<()> {
    let has_bytes = !column.bytes.is_empty();
    let bytes = Bytes::from(take(&mut column.bytes));
    let words = &column.words;
    let slice = |index: usize| {
        let start = index.checked_sub(1).map_or(0, |previous| words[previous] as usize);
        bytes.slice(start..words[index] as usize)
    };
    let float = |index: usize| f64::from_bits(words[index].cast_unsigned());
    // Of a decimal in an integer column, the last eight bytes are the number.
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
            let skipped = if is_decimal { 16 - descriptor.type_length().clamp(0, 16) as usize } else { 0 };
            write_values(typed, &column, |index| ByteArray::from(slice(index).slice(skipped..)).into())
        }
        ColumnWriter::Int96ColumnWriter(_) => Err(ParquetError::General("INT96 is not supported".to_owned())),
    }
}

fn write_values<T: DataType>(
    writer: &mut ColumnWriterImpl<'_, T>,
    column: &Column,
    value: impl Fn(usize) -> T::T,
) -> Result<()> {
    let max_definition = writer.get_descriptor().max_def_level();
    let (mut start, mut first_value) = (0, 0);
    let mut values = Vec::new();
    while start < column.entries() {
        // A step must end with a row.
        let limit = column.entries().min(start + STEP_ENTRIES);
        let end = limit + column.repetitions[limit..].iter().take_while(|repetition| **repetition != 0).count();
        let definitions = &column.definitions[start..end];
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
