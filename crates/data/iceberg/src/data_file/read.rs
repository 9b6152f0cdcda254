//! Reads columns of a table's Parquet file from the store, by their field ids.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes};
use parquet::basic::{LogicalType, TimeUnit};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::ColumnDescriptor;

use super::levels::{self, Levels};
use super::widen_decimal;
use crate::files::MAX_METADATA_BYTES;
use crate::{Batch, Column, DataFile, Error, Field, Files, Kind, Result, Schema};

/// The first request reads this much of the file's end, which is all of a small file.
const TAIL_BYTES: u64 = 256 << 10;
/// The footer's length and the magic.
const TRAILER_BYTES: usize = 8;
/// Larger column chunks of one row group go through a local file. Other engines write row groups of 128 MiB.
const MAX_MEMORY_BYTES: u64 = 16 << 20;
const MAX_REQUEST_BYTES: u64 = 8 << 20;
/// Column chunks with less between them share a request.
const MAX_GAP_BYTES: u64 = 64 << 10;
/// A *step* is the rows that one call of `DataReader::next` returns. These are its approximate size and its most rows.
const STEP_BYTES: i64 = 1 << 20;
const MAX_STEP_ROWS: i64 = 8192;

/// A file that is being read.
pub struct DataReader<'a> {
    files: &'a Files,
    name: String,
    size: u64,
    /// The end of the file, with at least the footer.
    tail: Bytes,
    pub(super) metadata: ParquetMetaData,
    schema: &'a Schema,
    /// The part of the schema that the file has, and the positions of its leaves in the file.
    present: Schema,
    indexes: Vec<usize>,
    /// For each of these leaves, the table's definition level for each level in the file.
    levels: Vec<Levels>,
    /// The indexes of the row groups that are still to be opened.
    next_groups: Range<usize>,
    group: Option<Group>,
}

/// The row group that is being read.
struct Group {
    /// The lock is never taken. It makes the reader `Sync`, so that a task can hold a shared reference across an await.
    readers: Mutex<Vec<ColumnReader>>,
    rows_left: i64,
    step_rows: i64,
}

impl<'a> DataReader<'a> {
    /// Reads the footer of `file`, a manifest's entry for one of the table's `files`. The batches have this schema,
    /// which may be a projection. Its fields that the file lacks are read as nulls.
    pub async fn open(files: &'a Files, file: &DataFile, schema: &'a Schema) -> Result<DataReader<'a>> {
        let invalid = |cause: &str| Error::Invalid(format!("cannot read {}: {cause}", file.path));
        // This turns the file's URL into its name in the store, and fails if it is outside the table's location.
        let name = files.name(&file.path)?;
        let size = file.bytes.cast_unsigned();
        let mut tail = files.store.get_range(&name, size.saturating_sub(TAIL_BYTES)..size).await?;
        if tail.len() as u64 != size.min(TAIL_BYTES) {
            return Err(invalid("it is shorter than its manifest says"));
        }

        // A Parquet file ends with the length of its footer and the magic.
        let Some([a, b, c, d, b'P', b'A', b'R', b'1']) = tail.last_chunk().copied() else {
            return Err(invalid("it is no Parquet file"));
        };
        let footer_bytes = u64::from(u32::from_le_bytes([a, b, c, d])) + TRAILER_BYTES as u64;
        if footer_bytes > size.min(MAX_METADATA_BYTES) {
            return Err(invalid("its footer is corrupt"));
        }
        if footer_bytes > tail.len() as u64 {
            tail = files.store.get_range(&name, size - footer_bytes..size).await?;
        }

        let footer = &tail[tail.len() - footer_bytes as usize..tail.len() - TRAILER_BYTES];
        let metadata = ParquetMetaDataReader::decode_metadata(footer)?;
        // A row's position is a `u32`, so a file with more rows is rejected too.
        let rows = metadata
            .row_groups()
            .iter()
            .try_fold(0_u32, |sum, group| sum.checked_add(group.num_rows().try_into().ok()?));
        if rows.map(i64::from) != Some(file.rows) {
            return Err(invalid("it does not have the number of rows that its manifest names"));
        }

        let columns = metadata.file_metadata().schema_descr().columns();
        let id = |column: &ColumnDescriptor| {
            Some(column.get_basic_info()).filter(|info| info.has_id()).map(|info| info.id())
        };
        if columns.iter().any(|column| id(column).is_none()) {
            return Err(invalid("its columns have no field ids"));
        }

        // The schema's leaves, which are its fields without children, are matched with the file's columns by field id.
        // A field may be required in only one of the two, so each leaf also gets a translation of its definition
        // levels.
        let index_of = |leaf: &Field| columns.iter().position(|column| id(column) == Some(leaf.id));
        let present = schema.project(|leaf| index_of(leaf).is_some());
        let indexes: Vec<usize> = present.root().leaves().into_iter().filter_map(index_of).collect();
        // A path says, for each field from the root to a leaf, whether it is required, optional or repeated.
        // `levels::translate` returns `None` if the two paths nest the column differently.
        let in_file = levels::paths_in_file(metadata.file_metadata().schema_descr().root_schema());
        let in_schema = levels::paths_in_schema(present.root());
        let mut levels = Vec::new();
        for ((leaf, index), path) in present.root().leaves().into_iter().zip(&indexes).zip(&in_schema) {
            let translated = in_file.get(*index).and_then(|own| levels::translate(own, path));
            let translated = translated.filter(|_| has_type(leaf, &columns[*index]));
            levels.push(
                translated
                    .ok_or_else(|| invalid(&format!("its column {} does not have the table's type", leaf.name)))?,
            );
        }

        let next_groups = 0..metadata.num_row_groups();
        Ok(DataReader { files, name, size, tail, metadata, schema, present, indexes, levels, next_groups, group: None })
    }

    /// The positions of the rows of each row group, and its size in the file.
    pub fn groups(&self) -> Vec<(Range<u32>, i64)> {
        let mut end = 0;
        let groups = self.metadata.row_groups().iter().map(|group| {
            let start = end;
            end += group.num_rows() as u32;
            (start..end, group.compressed_size())
        });
        groups.collect()
    }

    /// The part of the schema that the file has.
    pub fn present_schema(&self) -> &Schema {
        &self.present
    }

    /// The most memory that one row can need for the columns that the file lacks. Such a column gets a null for each
    /// element of the list that it is in, and one row can have all elements of its row group.
    pub fn max_padding_bytes(&self) -> i64 {
        let groups = self.metadata.row_groups().iter().map(|group| {
            let leaves = self.present.root().leaves().into_iter().zip(&self.indexes);
            let surplus = |index: usize| group.column(index).num_values().saturating_sub(group.num_rows()).max(0);
            padding_entries(self.schema.root(), &leaves.map(|(leaf, index)| (leaf.id, surplus(*index))).collect())
        });
        // A null takes two levels of 2 bytes each.
        groups.max().unwrap_or(0).saturating_mul(4)
    }

    /// From now on, [`DataReader::next`] returns the rows of only this row group.
    pub fn select_group(&mut self, index: usize) {
        self.next_groups = index..index + 1;
        self.group = None;
    }

    /// The next rows, which are about a megabyte.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            if let Some(group) = self.group.as_mut().filter(|group| group.rows_left > 0) {
                let rows = group.rows_left.min(group.step_rows) as usize;
                group.rows_left -= rows as i64;
                let leaves = self
                    .present
                    .root()
                    .leaves()
                    .into_iter()
                    .zip(&self.levels)
                    .zip(group.readers.get_mut().unwrap_or_else(PoisonError::into_inner));
                // The iterator is lazy, so the pages are decoded within `catch_unwind`.
                let columns =
                    leaves.map(|((leaf, levels), reader)| translate(read_column(leaf, reader, rows)?, levels));
                let read = || columns.collect::<Result<_>>();
                // The `parquet` crate panics on some corrupt pages.
                let corrupt = |_| Error::Invalid(format!("{} has a corrupt page", self.name));
                let columns = catch_unwind(AssertUnwindSafe(read)).map_err(corrupt)??;
                // `convert` adds columns of nulls for the fields that the file lacks.
                return Ok(Some(Batch { columns, rows }.convert(&self.present, self.schema)));
            }
            self.group = None;
            let Some(index) = self.next_groups.next() else { return Ok(None) };
            self.group = Some(self.open_group(index).await?);
        }
    }

    /// Downloads the needed column chunks of a row group, and estimates how many of its rows fit into a step.
    async fn open_group(&self, index: usize) -> Result<Group> {
        let group = self.metadata.row_group(index);
        let chunks: Vec<&ColumnChunkMetaData> = self.indexes.iter().map(|index| group.column(*index)).collect();
        let source = Arc::new(self.fetch(chunks.clone()).await?);
        // The columns that the file lacks are filled with nulls: within a list, one for each element.
        let entries = chunks.iter().map(|chunk| chunk.num_values()).fold(group.num_rows(), i64::max);
        let missing = self.schema.root().columns.len() - chunks.len();
        let mut readers = Vec::new();
        // `bytes` estimates the memory of the decoded row group, with 4 bytes for the levels of each entry. The 1
        // prevents a division by zero.
        let mut bytes = entries.saturating_mul(4 * missing as i64).saturating_add(1);
        for chunk in chunks {
            // `None` means that there is no page index, so the reader follows the pages' headers.
            let pages = SerializedPageReader::new(source.clone(), chunk, group.num_rows() as usize, None)?;
            readers.push(get_column_reader(chunk.column_descr_ptr(), Box::new(pages)));
            // A dictionary hides the size of repeated values, so the unencoded size counts if the file records it.
            let size = chunk.unencoded_byte_array_data_bytes().unwrap_or(0).max(chunk.uncompressed_size());
            bytes = bytes.saturating_add(size.max(0)).saturating_add(chunk.num_values().max(0).saturating_mul(4));
        }
        let step_rows = (STEP_BYTES * group.num_rows() / bytes).clamp(1, MAX_STEP_ROWS);
        Ok(Group { readers: Mutex::new(readers), rows_left: group.num_rows(), step_rows })
    }

    /// Downloads column chunks.
    /// They come from the tail if it has them all. Otherwise they go to memory, or to a temporary file if they are
    /// large.
    pub(super) async fn fetch(&self, chunks: Vec<&ColumnChunkMetaData>) -> Result<Source> {
        let mut wanted = Vec::new();
        for chunk in chunks {
            let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset());
            let range = u64::try_from(start).ok().zip(u64::try_from(chunk.compressed_size()).ok());
            let range = range.map(|(start, length)| start..start + length).filter(|range| range.end <= self.size);
            wanted.push(range.ok_or_else(|| Error::Invalid(format!("{} is corrupt", self.name)))?);
        }

        wanted.sort_by_key(|range| range.start);
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for range in wanted {
            match ranges.last_mut() {
                Some(last) if range.start <= last.end + MAX_GAP_BYTES => last.end = last.end.max(range.end),
                _ => ranges.push(range),
            }
        }

        let tail_start = self.size - self.tail.len() as u64;
        if ranges.first().is_none_or(|first| first.start >= tail_start) {
            return Ok(Source::Memory(vec![(tail_start, self.tail.clone())]));
        }
        if ranges.iter().map(|range| range.end - range.start).sum::<u64>() <= MAX_MEMORY_BYTES {
            let mut parts = Vec::new();
            for range in ranges {
                parts.push((range.start, self.files.store.get_range(&self.name, range).await?));
            }
            return Ok(Source::Memory(parts));
        }

        // The file is sparse, so that the chunks keep their positions.
        let file = tempfile::tempfile_in(&self.files.scratch)?;
        for range in ranges {
            for start in range.clone().step_by(MAX_REQUEST_BYTES as usize) {
                let part =
                    self.files.store.get_range(&self.name, start..range.end.min(start + MAX_REQUEST_BYTES)).await?;
                file.write_all_at(&part, start)?;
            }
        }
        Ok(Source::Disk(file))
    }
}

/// The most nulls, beyond one for each row, that the leaves below `parent` need if the file lacks them.
/// `surplus` has, by field id, how many more entries than rows each present leaf has.
fn padding_entries(parent: &Field, surplus: &HashMap<i32, i64>) -> i64 {
    // `fewest` is `None` for a field of which the file has no leaf. Otherwise it bounds the field's elements, because
    // deeper lists only add entries.
    let fewest = |field: &Field| field.leaves().iter().filter_map(|leaf| surplus.get(&leaf.id).copied()).min();
    // `depth` is the number of lists and maps around a field, and `columns` has one position for each of its leaves.
    let repeats = parent.depth > 0 || matches!(parent.kind, Kind::List | Kind::Map);
    let elements = if repeats { fewest(parent).unwrap_or(0) } else { 0 };
    let of_child = |child: &Field| match fewest(child) {
        Some(_) => padding_entries(child, surplus),
        None => elements.saturating_mul(child.columns.len() as i64),
    };
    parent.children.iter().map(of_child).fold(0, i64::saturating_add)
}

/// Whether the file's column can be read as the leaf's type. The file may be older than a promotion from int to long,
/// or from float to double.
fn has_type(leaf: &Field, column: &ColumnDescriptor) -> bool {
    use parquet::basic::Type::{BOOLEAN, BYTE_ARRAY, DOUBLE, FIXED_LEN_BYTE_ARRAY, FLOAT, INT32, INT64};
    let physical = column.physical_type();
    match (leaf.kind, column.logical_type_ref()) {
        (Kind::Boolean, _) => physical == BOOLEAN,
        (Kind::Int | Kind::Date, _) => physical == INT32,
        (Kind::Long, _) => matches!(physical, INT32 | INT64),
        (Kind::Float, _) => physical == FLOAT,
        (Kind::Double, _) => matches!(physical, FLOAT | DOUBLE),
        // A time must count microseconds. It does not matter whether the file marks it as adjusted to UTC.
        (Kind::Time, logical) => {
            [true, false].iter().any(|utc| logical == Some(&LogicalType::time(*utc, TimeUnit::MICROS)))
        }
        (Kind::Timestamp | Kind::TimestampTz, logical) => {
            [true, false].iter().any(|utc| logical == Some(&LogicalType::timestamp(*utc, TimeUnit::MICROS)))
        }
        (Kind::Decimal { scale, .. }, _) => column.type_scale() == i32::from(scale),
        _ => matches!(physical, BYTE_ARRAY | FIXED_LEN_BYTE_ARRAY),
    }
}

/// Replaces the file's definition levels with those of the table's schema.
fn translate(mut column: Column, levels: &Levels) -> Result<Column> {
    // Nothing is to be done if each level maps to itself.
    if levels.iter().copied().eq((0..levels.len() as i16).map(Some)) {
        return Ok(column);
    }
    for definition in &mut column.definitions {
        let translated = levels.get(*definition as usize).copied().flatten();
        *definition = translated.ok_or_else(|| Error::invalid("a file has a null in a required column"))?;
    }
    Ok(column)
}

/// Decodes the next `rows` rows of a column chunk. A decimal becomes 16 bytes, whatever its physical type is.
fn read_column(leaf: &Field, reader: &mut ColumnReader, rows: usize) -> Result<Column> {
    let is_decimal = matches!(leaf.kind, Kind::Decimal { .. });
    // Each closure appends one value, and returns `None` if it is invalid for the leaf: a float or too many bytes for a
    // decimal.
    let integer = |column: &mut Column, number: i64| {
        match is_decimal {
            true => column.push_bytes(&i128::from(number).to_be_bytes()),
            false => column.push_word(number),
        }
        Some(())
    };
    let float = |column: &mut Column, number: f64| {
        column.push_float(number);
        Some(()).filter(|()| !is_decimal)
    };
    let bytes = |column: &mut Column, bytes: &[u8]| {
        match is_decimal {
            true => column.push_bytes(&widen_decimal(bytes)?),
            false => column.push_bytes(bytes),
        }
        Some(())
    };
    match reader {
        ColumnReader::BoolColumnReader(typed) => {
            read_values(leaf, typed, rows, |to, value| integer(to, (*value).into()))
        }
        ColumnReader::Int32ColumnReader(typed) => {
            read_values(leaf, typed, rows, |to, value| integer(to, (*value).into()))
        }
        ColumnReader::Int64ColumnReader(typed) => read_values(leaf, typed, rows, |to, value| integer(to, *value)),
        ColumnReader::FloatColumnReader(typed) => {
            read_values(leaf, typed, rows, |to, value| float(to, (*value).into()))
        }
        ColumnReader::DoubleColumnReader(typed) => read_values(leaf, typed, rows, |to, value| float(to, *value)),
        ColumnReader::ByteArrayColumnReader(typed) => {
            read_values(leaf, typed, rows, |to, value| bytes(to, value.data()))
        }
        ColumnReader::FixedLenByteArrayColumnReader(typed) => {
            read_values(leaf, typed, rows, |to, value| bytes(to, value.data()))
        }
        ColumnReader::Int96ColumnReader(_) => Err(Error::invalid("INT96 is not supported")),
    }
}

/// Reads the levels and the values of `rows` rows. It fails if the chunk has fewer, or if `push` rejects a value with
/// `None`.
fn read_values<T: DataType>(
    leaf: &Field,
    reader: &mut ColumnReaderImpl<T>,
    rows: usize,
    push: impl Fn(&mut Column, &T::T) -> Option<()>,
) -> Result<Column> {
    let mut column = Column::of(leaf);
    let mut values = Vec::new();
    // The reader returns the numbers of rows, of values and of entries. The entries include the nulls.
    let (_, _, entries) =
        reader.read_records(rows, Some(&mut column.definitions), Some(&mut column.repetitions), &mut values)?;
    // Parquet stores no levels that are always 0.
    column.definitions.resize(entries, 0);
    column.repetitions.resize(entries, 0);
    column.rows = column.repetitions.iter().filter(|repetition| **repetition == 0).count();
    let is_complete = values.iter().all(|value| push(&mut column, value).is_some()) && column.rows == rows;
    if is_complete { Ok(column) } else { Err(Error::Invalid(format!("the column {} of a file is corrupt", leaf.name))) }
}

/// Parts of a file, at their positions in it.
pub(super) enum Source {
    Memory(Vec<(u64, Bytes)>),
    Disk(File),
}

/// The bytes from the file position `start` to the end of the part that contains it.
fn rest_from(parts: &[(u64, Bytes)], start: u64) -> parquet::errors::Result<Bytes> {
    let part = parts.iter().find(|(first, part)| (*first..=first + part.len() as u64).contains(&start));
    let rest = part.map(|(first, part)| part.slice((start - first) as usize..));
    rest.ok_or_else(|| ParquetError::EOF("a page is outside its column chunk".to_owned()))
}

impl Length for Source {
    fn len(&self) -> u64 {
        match self {
            Source::Memory(parts) => parts.last().map_or(0, |(start, part)| start + part.len() as u64),
            Source::Disk(file) => file.len(),
        }
    }
}

impl ChunkReader for Source {
    type T = Box<dyn Read>;

    fn get_read(&self, start: u64) -> parquet::errors::Result<Box<dyn Read>> {
        Ok(match self {
            Source::Memory(parts) => Box::new(rest_from(parts, start)?.reader()),
            Source::Disk(file) => Box::new(file.get_read(start)?),
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        match self {
            Source::Memory(parts) => rest_from(parts, start)?.get_bytes(0, length),
            Source::Disk(file) => file.get_bytes(start, length),
        }
    }
}
