//! Turns the statistics of a Parquet file's row groups into those of its manifest entry.

use parquet::file::metadata::ParquetMetaData;
use parquet::file::statistics::Statistics;

use super::widen_decimal;
use crate::partition::shortest_bytes;
use crate::{DataFile, Field, Kind, Schema};

/// Of a wider table, only the first and the last columns have statistics. They would otherwise dominate the manifests.
const FIRST_COLUMNS: usize = 90;
const LAST_COLUMNS: usize = 10;

#[derive(Clone, PartialEq, PartialOrd)]
enum Bound {
    Integer(i128),
    Float(f64),
    Bytes(Vec<u8>),
}

/// Fills in the row count, the split offsets and the column statistics of `file` from its footer.
pub(super) fn describe(file: &mut DataFile, schema: &Schema, metadata: &ParquetMetaData) {
    let groups = metadata.row_groups();
    file.rows = groups.iter().map(|group| group.num_rows()).sum();
    // A query engine may split the file into tasks at these positions, which are the starts of the row groups. A row
    // group starts at the first byte of its first column chunk.
    let starts = groups.iter().filter_map(|group| Some(group.columns().first()?.byte_range().0.cast_signed()));
    file.split_offsets = starts.collect();

    // The leaves are the fields that have a Parquet column, in the order of the columns.
    let leaves = schema.root().leaves();
    for (index, leaf) in leaves.iter().enumerate() {
        // `depth` counts the enclosing lists and maps. A leaf within one gets no statistics.
        if leaf.depth > 0 || (index >= FIRST_COLUMNS && index + LAST_COLUMNS < leaves.len()) {
            continue;
        }

        let chunks = || groups.iter().map(|group| group.column(index));
        file.column_sizes.push((leaf.id, chunks().map(|chunk| chunk.compressed_size()).sum()));
        // Iceberg's count includes the nulls, so outside of a list it is the number of rows.
        file.value_counts.push((leaf.id, file.rows));
        // A count is left out if any chunk lacks it.
        let nulls: Option<u64> = chunks().map(|chunk| chunk.statistics()?.null_count_opt()).sum();
        file.null_counts.extend(nulls.map(|count| (leaf.id, count.cast_signed())));
        if matches!(leaf.kind, Kind::Float | Kind::Double) {
            let nans: Option<u64> = chunks().map(|chunk| chunk.statistics()?.nan_count_opt()).sum();
            file.nan_counts.extend(nans.map(|count| (leaf.id, count.cast_signed())));
            // Some readers order NaN above all numbers, and would skip the file by its upper bound. So a column that
            // may have a NaN gets no bounds.
            if nans != Some(0) {
                continue;
            }
        }

        // A chunk with only nulls has no bounds, and is ignored. If any other chunk lacks them, the file gets none.
        let with_values = chunks().filter(|chunk| {
            chunk.statistics().and_then(Statistics::null_count_opt) != Some(chunk.num_values().cast_unsigned())
        });
        let ranges: Option<Vec<[Bound; 2]>> = with_values.map(|chunk| range(leaf, chunk.statistics()?)).collect();
        let widest = ranges.into_iter().flatten().reduce(|[lower, upper], [low, high]| {
            [if low < lower { low } else { lower }, if high > upper { high } else { upper }]
        });
        if let Some([lower, upper]) = widest {
            file.lower_bounds.push((leaf.id, serialize(leaf.kind, lower, -0.0)));
            file.upper_bounds.push((leaf.id, serialize(leaf.kind, upper, 0.0)));
        }
    }
}

/// The minimum and the maximum of a column chunk. `None` if one is missing or cannot serve as a bound.
fn range(leaf: &Field, statistics: &Statistics) -> Option<[Bound; 2]> {
    let bound = |bytes: &[u8]| {
        let float = |number: f64| (!number.is_nan()).then_some(Bound::Float(number));
        match statistics {
            Statistics::Int32(_) => Some(Bound::Integer(i32::from_le_bytes(bytes.try_into().ok()?).into())),
            Statistics::Int64(_) => Some(Bound::Integer(i64::from_le_bytes(bytes.try_into().ok()?).into())),
            Statistics::Float(_) => float(f32::from_le_bytes(bytes.try_into().ok()?).into()),
            Statistics::Double(_) => float(f64::from_le_bytes(bytes.try_into().ok()?)),
            _ => match leaf.kind {
                // `widen_decimal` sign-extends the bytes to 16, and fails if the number does not fit.
                Kind::Decimal { .. } => Some(Bound::Integer(i128::from_be_bytes(widen_decimal(bytes)?))),
                Kind::String if std::str::from_utf8(bytes).is_ok() => Some(Bound::Bytes(bytes.to_vec())),
                // Readers disagree about the order of bytes, and queries rarely filter raw values by range.
                _ => None,
            },
        }
    };
    Some([bound(statistics.min_bytes_opt()?)?, bound(statistics.max_bytes_opt()?)?])
}

/// The single-value serialization of the specification's appendix D. Iceberg orders -0.0 before 0.0.
/// So a bound of zero is written as `zero`, which is -0.0 for a lower bound and 0.0 for an upper one.
fn serialize(kind: Kind, bound: Bound, zero: f64) -> Vec<u8> {
    match (kind, bound) {
        (Kind::Decimal { .. }, Bound::Integer(number)) => shortest_bytes(number),
        (Kind::Int | Kind::Date, Bound::Integer(number)) => (number as i32).to_le_bytes().to_vec(),
        (_, Bound::Integer(number)) => (number as i64).to_le_bytes().to_vec(),
        (kind, Bound::Float(number)) => {
            let number = if number == 0.0 { zero } else { number };
            if kind == Kind::Float { (number as f32).to_le_bytes().to_vec() } else { number.to_le_bytes().to_vec() }
        }
        (_, Bound::Bytes(bytes)) => bytes,
    }
}
