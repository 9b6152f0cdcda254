//! Turns rows in Avro's encoding into the columns of a Parquet file, with their repetition and definition levels.
//!
//! A `Shape` is the type of the rows or of one of their fields. Each of its primitive fields is one column.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use iceberg::Column;
use iceberg::data_file::ParquetWriter;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::{Type, TypePtr};

use super::format::Block;
use super::shape::{Kind, Shape};

/// A row group ends at this many bytes of rows, or at `MAX_GROUP_VALUES`. Its columns are in memory together.
const MAX_GROUP_BYTES: usize = 16 << 20;
const MAX_GROUP_VALUES: usize = 500_000;

/// A whole file from blocks of encoded rows. Rows that are not records go in a column named `value`.
pub(super) fn file(shape: &Shape, blocks: Vec<Block>, compression: Compression) -> Result<Vec<u8>> {
    let fields = match &shape.kind {
        Kind::Record { fields, .. } => fields.iter().map(|(name, shape)| schema(name, shape)).collect::<Result<_>>()?,
        _ => vec![schema("value", shape)?],
    };

    let root = Arc::new(Type::group_type_builder("schema").with_fields(fields).build()?);
    let properties = WriterProperties::builder().set_compression(compression).build();
    let mut writer = ParquetWriter::new(root, properties)?;

    let mut columns: Vec<Column> = (0..leaves(shape)).map(|_| Column::default()).collect();
    let mut group_bytes = 0;
    let mut blocks = blocks.into_iter().peekable();
    while let Some(block) = blocks.next() {
        group_bytes += block.bytes.len();
        let mut rows = Bytes::from(block.bytes);
        for _ in 0..block.rows {
            shred(shape, &mut rows, Levels::default(), &mut columns);
        }
        let values: usize = columns.iter().map(Column::entries).sum();
        if group_bytes >= MAX_GROUP_BYTES || values >= MAX_GROUP_VALUES || blocks.peek().is_none() {
            writer.write_group(columns.iter_mut().map(std::mem::take))?;
            group_bytes = 0;
        }
    }

    // The second part of the result is the content of the file's footer.
    writer.finish().map(|(file, _)| file)
}

/// The Parquet type of a field. A list or a map gets the three levels that Parquet's specification requires: an outer
/// group, a repeated group, and in that the element, or the key and the value.
fn schema(name: &str, shape: &Shape) -> Result<TypePtr> {
    let repetition = if shape.optional { Repetition::OPTIONAL } else { Repetition::REQUIRED };
    let group = |name, repetition, logical, fields| {
        let builder = Type::group_type_builder(name).with_repetition(repetition).with_logical_type(logical);
        builder.with_fields(fields).build().map(Arc::new)
    };
    let is_signed = true;
    let is_adjusted_to_utc = true;
    // The physical type says how values are stored, and the logical type how readers interpret them.
    let (physical, logical) = match &shape.kind {
        Kind::Boolean => (Physical::BOOLEAN, None),
        // `Int` has its number of bits, which is at most 32. Only a narrower one needs a logical type.
        Kind::Int(32) => (Physical::INT32, None),
        Kind::Int(bits) => (Physical::INT32, Some(LogicalType::integer(*bits, is_signed))),
        Kind::Long => (Physical::INT64, None),
        Kind::Float => (Physical::FLOAT, None),
        Kind::Double => (Physical::DOUBLE, None),
        // `Unknown` is a field in which only nulls were seen.
        Kind::Text | Kind::Unknown => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Kind::Bytes => (Physical::BYTE_ARRAY, None),
        Kind::Decimal { precision, scale } => (Physical::BYTE_ARRAY, Some(LogicalType::decimal(*scale, *precision))),
        Kind::Date => (Physical::INT32, Some(LogicalType::Date)),
        Kind::Time => (Physical::INT32, Some(LogicalType::time(is_adjusted_to_utc, TimeUnit::MILLIS))),
        Kind::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(is_adjusted_to_utc, TimeUnit::MILLIS))),
        Kind::List(item) => {
            let list = group("list", Repetition::REPEATED, None, vec![schema("element", item)?])?;
            return group(name, repetition, Some(LogicalType::List), vec![list]);
        }
        Kind::Map(key, value) => {
            let fields = vec![schema("key", key)?, schema("value", value)?];
            let entries = group("key_value", Repetition::REPEATED, None, fields)?;
            return group(name, repetition, Some(LogicalType::Map), vec![entries]);
        }
        Kind::Record { fields, .. } => {
            let fields = fields.iter().map(|(name, shape)| schema(name, shape)).collect::<Result<_>>()?;
            return group(name, repetition, None, fields);
        }
    };

    let mut builder = Type::primitive_type_builder(name, physical).with_repetition(repetition);
    // The builder also wants the precision and the scale on the field itself, and they must equal the logical type's.
    if let Kind::Decimal { precision, scale } = shape.kind {
        builder = builder.with_precision(precision).with_scale(scale);
    }
    builder.with_logical_type(logical).build().map(Arc::new)
}

/// The number of columns of a shape.
fn leaves(shape: &Shape) -> usize {
    match &shape.kind {
        Kind::List(item) => leaves(item),
        Kind::Map(key, value) => leaves(key) + leaves(value),
        Kind::Record { fields, .. } => fields.iter().map(|(_, field)| leaves(field)).sum(),
        _ => 1,
    }
}

#[derive(Clone, Copy, Default)]
struct Levels {
    /// How many of the enclosing optional or repeated fields are present.
    definition: i16,
    /// The depth of the list or map that this value continues with a new item. It is 0 at the start of a row.
    repetition: i16,
    /// The number of enclosing lists and maps.
    depth: i16,
}

/// Moves one value from `row` to the first columns, and returns the other columns.
fn shred<'a>(shape: &Shape, row: &mut Bytes, mut levels: Levels, columns: &'a mut [Column]) -> &'a mut [Column] {
    if shape.optional {
        // An optional value is an Avro union, whose branch 0 is null. Each of its columns then gets levels without a
        // value.
        if read_long(row) == 0 {
            return push_levels(leaves(shape), levels, columns);
        }
        levels.definition += 1;
    }

    let column = &mut columns[0];
    match &shape.kind {
        Kind::Boolean => column.push_word(row.get_u8().into()),
        Kind::Int(_) | Kind::Date | Kind::Time | Kind::Long | Kind::Timestamp => column.push_word(read_long(row)),
        Kind::Float => column.push_float(row.get_f32_le().into()),
        Kind::Double => column.push_float(row.get_f64_le()),
        Kind::Text | Kind::Unknown | Kind::Bytes | Kind::Decimal { .. } => {
            let length = read_long(row) as usize;
            column.push_bytes(&row[..length]);
            row.advance(length);
        }
        Kind::List(item) => return shred_repeated(&[item], row, levels, columns),
        Kind::Map(key, value) => return shred_repeated(&[key, value], row, levels, columns),
        Kind::Record { fields, .. } => {
            return fields.iter().fold(columns, |rest, (_, field)| shred(field, row, levels, rest));
        }
    }
    push_levels(1, levels, columns)
}

/// Like `shred`, for a list or a map. `parts` has the shape of a list's item, or those of a map's key and value.
fn shred_repeated<'a>(
    parts: &[&Shape],
    row: &mut Bytes,
    levels: Levels,
    columns: &'a mut [Column],
) -> &'a mut [Column] {
    let width = parts.iter().map(|part| leaves(part)).sum();
    // The sink's encoder writes all items as one Avro block, which starts with their count.
    let count = read_long(row);
    if count == 0 {
        return push_levels(width, levels, columns);
    }

    let mut inner = Levels { definition: levels.definition + 1, depth: levels.depth + 1, ..levels };
    for _ in 0..count {
        parts.iter().fold(&mut *columns, |rest, part| shred(part, row, inner, rest));
        // The first item keeps the repetition level of its parent. Each later one continues this list or map.
        inner.repetition = inner.depth;
    }
    // The empty block that ends the sequence.
    row.advance(1);
    &mut columns[width..]
}

/// Appends the levels to each of the first `width` columns, and returns the other columns.
fn push_levels(width: usize, levels: Levels, columns: &mut [Column]) -> &mut [Column] {
    let (own, rest) = columns.split_at_mut(width);
    for column in own {
        column.push_levels(levels.definition, levels.repetition);
    }
    rest
}

/// Takes one of Avro's variable-length integers from the start of `row`.
fn read_long(row: &mut Bytes) -> i64 {
    let mut reader = formats::avro::binary::Reader::new(row);
    let number = reader.long().expect("the sink has encoded the row");
    row.advance(row.len() - reader.rest().len());
    number
}
