//! Writes a table's Parquet file to the store, one row group at a time.

use std::sync::Arc;

use bucket_client::Upload;
use foldhash::{HashSet, HashSetExt};
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel};
use parquet::column::writer::ColumnCloseResult;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use super::parquet_writer::without_bounds_of_nans;
use super::{DataReader, ParquetWriter, statistics};
use crate::{Batch, Column, DataFile, Field, Files, Kind, Partition, Result, Schema};

/// A column whose first values are nearly all different gets no dictionary, which would only cost time.
const SAMPLE_VALUES: usize = 1024;
const MAX_DISTINCT_IN_SAMPLE: usize = 1000;

/// A file that is being written. It becomes visible in [`DataWriter::finish`].
pub struct DataWriter<'a> {
    schema: &'a Schema,
    descriptor: SchemaDescriptor,
    /// Its properties depend on the first rows.
    parquet: Option<ParquetWriter>,
    upload: Upload,
    file: DataFile,
}

impl<'a> DataWriter<'a> {
    /// Starts a file with a new name.
    pub fn new(files: &Files, schema: &'a Schema, partition: Partition) -> Result<DataWriter<'a>> {
        let fields = schema.root().children.iter().map(parquet_type).collect::<Result<_>>()?;
        let descriptor =
            SchemaDescriptor::new(Arc::new(Type::group_type_builder("table").with_fields(fields).build()?));
        let path = files.new_path("data", "parquet");
        // `name` turns the URL into the object's name in the store.
        let upload = files.store.upload(&files.name(&path)?);
        let file = DataFile { path, format: "PARQUET".to_owned(), partition, ..DataFile::default() };
        Ok(DataWriter { schema, descriptor, parquet: None, upload, file })
    }

    /// The partition of its rows.
    pub fn partition(&self) -> &Partition {
        &self.file.partition
    }

    /// Takes the Parquet writer, which `send` puts back. The first call creates it, and uses `sample` to choose the
    /// columns that get no dictionary. With an empty sample, all get one.
    fn take_parquet(&mut self, sample: &[Column]) -> Result<ParquetWriter> {
        if let Some(parquet) = self.parquet.take() {
            return Ok(parquet);
        }
        // Without page indexes, a merge can copy the column chunks as they are.
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true);
        for (column, descriptor) in sample.iter().zip(self.descriptor.columns()) {
            if is_mostly_distinct(column) {
                properties = properties.set_column_dictionary_enabled(descriptor.path().clone(), false);
            }
        }
        Ok(ParquetWriter::new(self.descriptor.root_schema_ptr(), properties.build())?)
    }

    /// Uploads what the Parquet writer has produced so far, and keeps the writer for the next row group.
    async fn send(&mut self, mut parquet: ParquetWriter) -> Result<()> {
        let output = parquet.take_output();
        self.parquet = Some(parquet);
        self.file.bytes += output.len() as i64;
        Ok(self.upload.write(output.into()).await?)
    }

    /// Appends a row group, unless the batch is empty.
    pub async fn write(&mut self, batch: Batch) -> Result<()> {
        if batch.rows == 0 {
            return Ok(());
        }
        let mut parquet = self.take_parquet(&batch.columns)?;
        parquet.write_group(batch.columns)?;
        self.send(parquet).await
    }

    /// Whether a file has exactly this one's columns, so that its row groups can be copied.
    pub fn can_copy(&self, reader: &DataReader<'_>) -> bool {
        reader.metadata.file_metadata().schema_descr().columns() == self.descriptor.columns()
    }

    /// Appends a row group of another file without decoding it.
    pub async fn copy_group(&mut self, reader: &DataReader<'_>, index: usize) -> Result<()> {
        let group = reader.metadata.row_group(index);
        let source = reader.fetch(group.columns().iter().collect()).await?;
        let mut parquet = self.take_parquet(&[])?;
        {
            let mut writer = parquet.file.next_row_group()?;
            for column in group.columns() {
                let close = ColumnCloseResult {
                    bytes_written: column.compressed_size().cast_unsigned(),
                    rows_written: group.num_rows().cast_unsigned(),
                    metadata: column.clone(),
                    bloom_filter: None,
                    column_index: None,
                    offset_index: None,
                };
                // A chunk with NaNs loses its bounds, because a reader could skip it by them in a search for NaNs.
                writer.append_column(&source, without_bounds_of_nans(close)?)?;
            }
            writer.close()?;
        }
        // The downloaded chunks are freed before the wait for the upload.
        drop(source);
        self.send(parquet).await
    }

    /// Completes the file, and returns its entry for a manifest.
    pub async fn finish(mut self) -> Result<DataFile> {
        let (output, metadata) = self.take_parquet(&[])?.finish()?;
        self.file.bytes += output.len() as i64;
        self.upload.write(output.into()).await?;
        self.upload.finish().await?;
        // This fills in the row count, the split offsets and the column statistics from the file's footer.
        statistics::describe(&mut self.file, self.schema, &metadata);
        Ok(self.file)
    }
}

/// `words` has one element for each value that is not null, so a column with too few of them keeps its dictionary.
fn is_mostly_distinct(column: &Column) -> bool {
    if column.words.len() < SAMPLE_VALUES {
        return false;
    }
    let mut distinct = HashSet::with_capacity(SAMPLE_VALUES);
    // The set has pairs, so that one set serves both for numbers, which a column keeps in `words`, and for bytes.
    match column.bytes.is_empty() {
        true => distinct.extend(column.words[..SAMPLE_VALUES].iter().map(|word| (*word, &[][..]))),
        false => distinct.extend((0..SAMPLE_VALUES).map(|index| (0, column.bytes_at(index)))),
    }
    distinct.len() > MAX_DISTINCT_IN_SAMPLE
}

/// The Parquet type that appendix A of Iceberg's specification gives a field. It carries the field's id, because
/// Iceberg finds a column by id and not by name.
fn parquet_type(field: &Field) -> Result<TypePtr> {
    let repetition = if field.is_required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
    let group = |logical, fields| {
        let builder = Type::group_type_builder(&field.name).with_repetition(repetition).with_id(Some(field.id));
        Ok(Arc::new(builder.with_logical_type(logical).with_fields(fields).build()?))
    };
    let children = || field.children.iter().map(parquet_type).collect::<Result<Vec<_>>>();
    // A list or a map has one repeated group around its children.
    let repeated = |name| -> Result<Vec<TypePtr>> {
        let builder = Type::group_type_builder(name).with_repetition(Repetition::REPEATED);
        Ok(vec![Arc::new(builder.with_fields(children()?).build()?)])
    };
    let primitive = |physical| Type::primitive_type_builder(&field.name, physical);
    let logical = |physical, logical| primitive(physical).with_logical_type(Some(logical));
    let builder = match field.kind {
        Kind::Struct => return group(None, children()?),
        Kind::List => return group(Some(LogicalType::List), repeated("list")?),
        Kind::Map => return group(Some(LogicalType::Map), repeated("key_value")?),
        Kind::Boolean => primitive(Physical::BOOLEAN),
        Kind::Int => primitive(Physical::INT32),
        Kind::Long => primitive(Physical::INT64),
        Kind::Float => primitive(Physical::FLOAT),
        Kind::Double => primitive(Physical::DOUBLE),
        Kind::Binary => primitive(Physical::BYTE_ARRAY),
        Kind::Fixed(length) => primitive(Physical::FIXED_LEN_BYTE_ARRAY).with_length(length.into()),
        Kind::Uuid => logical(Physical::FIXED_LEN_BYTE_ARRAY, LogicalType::Uuid).with_length(16),
        Kind::String => logical(Physical::BYTE_ARRAY, LogicalType::String),
        Kind::Date => logical(Physical::INT32, LogicalType::Date),
        // The flag of a time or a timestamp says whether it is adjusted to UTC.
        Kind::Time => logical(Physical::INT64, LogicalType::time(false, TimeUnit::MICROS)),
        Kind::Timestamp => logical(Physical::INT64, LogicalType::timestamp(false, TimeUnit::MICROS)),
        Kind::TimestampTz => logical(Physical::INT64, LogicalType::timestamp(true, TimeUnit::MICROS)),
        Kind::Decimal { precision, scale } => {
            let decimal = LogicalType::decimal(scale.into(), precision.into());
            // This is the smallest number of bytes that holds `precision` digits and a sign.
            let length = Kind::decimal_bytes(precision);
            let builder = match precision {
                ..=9 => logical(Physical::INT32, decimal),
                10..=18 => logical(Physical::INT64, decimal),
                _ => logical(Physical::FIXED_LEN_BYTE_ARRAY, decimal).with_length(length as i32),
            };
            builder.with_precision(precision.into()).with_scale(scale.into())
        }
    };
    Ok(Arc::new(builder.with_repetition(repetition).with_id(Some(field.id)).build()?))
}
