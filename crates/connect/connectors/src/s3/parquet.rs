//! Writes Parquet files from rows in Avro's encoding. It computes the repetition and definition levels itself.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type, TypePtr};

use super::format::Block;
use super::shape::{Kind, Shape};

/// A row group ends at this many bytes of rows, or at `MAX_GROUP_VALUES`. Its columns are in memory together.
const MAX_GROUP_BYTES: usize = 16 << 20;
const MAX_GROUP_VALUES: usize = 500_000;

/// A whole file. Rows that are not records go in a column named `value`.
pub(super) fn file(shape: &Shape, blocks: Vec<Block>, compression: Compression) -> Result<Vec<u8>> {
    let fields = match &shape.kind {
        Kind::Record { fields, .. } => fields.iter().map(|(name, shape)| schema(name, shape)).collect::<Result<_>>()?,
        _ => vec![schema("value", shape)?],
    };
    let root = Arc::new(Type::group_type_builder("schema").with_fields(fields).build()?);
    let properties = Arc::new(WriterProperties::builder().set_compression(compression).build());
    let mut writer = SerializedFileWriter::new(Vec::new(), root, properties)?;
    let mut columns: Vec<Column> = (0..leaves(shape)).map(|_| Column::default()).collect();
    let mut group_bytes = 0;
    let mut blocks = blocks.into_iter().peekable();
    while let Some(block) = blocks.next() {
        group_bytes += block.bytes.len();
        let mut rows = Bytes::from(block.bytes);
        for _ in 0..block.rows {
            shred(shape, &mut rows, Levels::default(), &mut columns);
        }
        let values: usize = columns.iter().map(|column| column.definitions.len()).sum();
        if group_bytes >= MAX_GROUP_BYTES || values >= MAX_GROUP_VALUES || blocks.peek().is_none() {
            write_group(&mut writer, &mut columns)?;
            group_bytes = 0;
        }
    }
    writer.into_inner()
}

fn schema(name: &str, shape: &Shape) -> Result<TypePtr> {
    let repetition = if shape.optional { Repetition::OPTIONAL } else { Repetition::REQUIRED };
    let group = |name, repetition, logical, fields| {
        let builder = Type::group_type_builder(name).with_repetition(repetition).with_logical_type(logical);
        builder.with_fields(fields).build().map(Arc::new)
    };
    let (physical, logical) = match &shape.kind {
        Kind::Boolean => (Physical::BOOLEAN, None),
        Kind::Int(32) => (Physical::INT32, None),
        Kind::Int(bits) => (Physical::INT32, Some(LogicalType::integer(*bits, true))),
        Kind::Long => (Physical::INT64, None),
        Kind::Float => (Physical::FLOAT, None),
        Kind::Double => (Physical::DOUBLE, None),
        Kind::Text | Kind::Unknown => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Kind::Bytes => (Physical::BYTE_ARRAY, None),
        Kind::Decimal { precision, scale } => (Physical::BYTE_ARRAY, Some(LogicalType::decimal(*scale, *precision))),
        Kind::Date => (Physical::INT32, Some(LogicalType::Date)),
        Kind::Time => (Physical::INT32, Some(LogicalType::time(true, TimeUnit::MILLIS))),
        Kind::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS))),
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

/// The levels and values of a column. It uses only the vector of its physical type.
#[derive(Default)]
struct Column {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    booleans: Vec<bool>,
    ints: Vec<i32>,
    longs: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    arrays: Vec<ByteArray>,
}

#[derive(Clone, Copy, Default)]
struct Levels {
    definition: i16,
    repetition: i16,
    /// The number of enclosing lists and maps.
    depth: i16,
}

/// Moves one value from `row` to the first columns, and returns the other columns.
fn shred<'a>(shape: &Shape, row: &mut Bytes, mut levels: Levels, columns: &'a mut [Column]) -> &'a mut [Column] {
    if shape.optional {
        if read_long(row) == 0 {
            return push_levels(leaves(shape), levels, columns);
        }
        levels.definition += 1;
    }
    let column = &mut columns[0];
    match &shape.kind {
        Kind::Boolean => column.booleans.push(row.get_u8() != 0),
        Kind::Int(_) | Kind::Date | Kind::Time => column.ints.push(read_long(row) as i32),
        Kind::Long | Kind::Timestamp => column.longs.push(read_long(row)),
        Kind::Float => column.floats.push(row.get_f32_le()),
        Kind::Double => column.doubles.push(row.get_f64_le()),
        Kind::Text | Kind::Unknown | Kind::Bytes | Kind::Decimal { .. } => {
            let length = read_long(row) as usize;
            column.arrays.push(row.split_to(length).into());
        }
        Kind::List(item) => return shred_repeated(&[item], row, levels, columns),
        Kind::Map(key, value) => return shred_repeated(&[key, value], row, levels, columns),
        Kind::Record { fields, .. } => {
            return fields.iter().fold(columns, |rest, (_, field)| shred(field, row, levels, rest));
        }
    }
    push_levels(1, levels, columns)
}

fn shred_repeated<'a>(
    parts: &[&Shape],
    row: &mut Bytes,
    levels: Levels,
    columns: &'a mut [Column],
) -> &'a mut [Column] {
    let width = parts.iter().map(|part| leaves(part)).sum();
    let count = read_long(row);
    if count == 0 {
        return push_levels(width, levels, columns);
    }
    let mut inner = Levels { definition: levels.definition + 1, depth: levels.depth + 1, ..levels };
    for _ in 0..count {
        parts.iter().fold(&mut *columns, |rest, part| shred(part, row, inner, rest));
        inner.repetition = inner.depth;
    }
    // The empty block that ends the sequence.
    row.advance(1);
    &mut columns[width..]
}

fn push_levels(width: usize, levels: Levels, columns: &mut [Column]) -> &mut [Column] {
    let (own, rest) = columns.split_at_mut(width);
    for column in own {
        column.definitions.push(levels.definition);
        column.repetitions.push(levels.repetition);
    }
    rest
}

fn read_long(row: &mut Bytes) -> i64 {
    let mut reader = formats::avro::binary::Reader::new(row);
    let number = reader.long().expect("the sink has encoded the row");
    row.advance(row.len() - reader.rest().len());
    number
}

fn write_group(file: &mut SerializedFileWriter<Vec<u8>>, columns: &mut [Column]) -> Result<()> {
    let mut group = file.next_row_group()?;
    for column in columns.iter_mut().map(std::mem::take) {
        let Some(mut writer) = group.next_column()? else { break };
        let (definitions, repetitions) = (Some(&column.definitions[..]), Some(&column.repetitions[..]));
        match writer.untyped() {
            ColumnWriter::BoolColumnWriter(typed) => typed.write_batch(&column.booleans, definitions, repetitions),
            ColumnWriter::Int32ColumnWriter(typed) => typed.write_batch(&column.ints, definitions, repetitions),
            ColumnWriter::Int64ColumnWriter(typed) => typed.write_batch(&column.longs, definitions, repetitions),
            ColumnWriter::FloatColumnWriter(typed) => typed.write_batch(&column.floats, definitions, repetitions),
            ColumnWriter::DoubleColumnWriter(typed) => typed.write_batch(&column.doubles, definitions, repetitions),
            ColumnWriter::ByteArrayColumnWriter(typed) => typed.write_batch(&column.arrays, definitions, repetitions),
            _ => unreachable!("`schema` uses no other physical type"),
        }?;
        writer.close()?;
    }
    group.close().map(drop)
}
