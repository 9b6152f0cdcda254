//! Partition specs applied to rows: the specification's transforms, and the partition of each row of a batch.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Range;

use foldhash::fast::FixedState;

use crate::metadata::PartitionSpec;
use crate::{Batch, Column, Error, Kind, Result, Schema};

const HOUR_MICROS: i64 = 3_600_000_000;

/// The value of a partition field, as in a manifest.
#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionValue<'a> {
    /// The row has no value.
    Null,
    /// A boolean, an integer or a time.
    Long(i64),
    /// Any other type. A decimal is in big-endian two's complement.
    Bytes(Cow<'a, [u8]>),
}

impl PartitionValue<'_> {
    fn into_owned(self) -> PartitionValue<'static> {
        match self {
            PartitionValue::Null => PartitionValue::Null,
            PartitionValue::Long(number) => PartitionValue::Long(number),
            PartitionValue::Bytes(bytes) => PartitionValue::Bytes(bytes.into_owned().into()),
        }
    }
}

/// The partition of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// The spec with which the file was written.
    pub spec_id: i32,
    /// One for each field of that spec.
    pub values: Vec<PartitionValue<'static>>,
}

impl Partition {
    /// Whether two files may be in the same partition. `false` is certain, and `true` is not.
    /// Bytes are not compared, because the length of a decimal depends on the precision at the time of writing.
    pub(crate) fn may_equal(&self, other: &Partition) -> bool {
        let may_equal = |pair| match pair {
            (&PartitionValue::Bytes(_), &PartitionValue::Bytes(_)) => true,
            (own, other) => own == other,
        };
        self.spec_id == other.spec_id && self.values.iter().zip(&other.values).all(may_equal)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transform {
    Identity,
    Bucket(i32),
    Truncate(i32),
    Year,
    Month,
    Day,
    Hour,
    Void,
}

impl Transform {
    /// Parses a name such as `day` or `bucket[16]`. `None` for an unknown one.
    pub(crate) fn parse(name: &str) -> Option<Transform> {
        let width =
            |prefix| name.strip_prefix(prefix)?.strip_suffix(']')?.parse().ok().filter(|width: &i32| *width > 0);
        Some(match name {
            "identity" => Transform::Identity,
            "year" => Transform::Year,
            "month" => Transform::Month,
            "day" => Transform::Day,
            "hour" => Transform::Hour,
            "void" => Transform::Void,
            _ => width("bucket[").map(Transform::Bucket).or(width("truncate[").map(Transform::Truncate))?,
        })
    }

    /// The type of its values. `None` if it does not apply to the type. Only `void` applies to a float.
    pub(crate) fn result(self, source: Kind) -> Option<Kind> {
        let is_timestamp = matches!(source, Kind::Timestamp | Kind::TimestampTz);
        let has_date = is_timestamp || source == Kind::Date;
        match self {
            Transform::Void => Some(source),
            _ if source.is_nested() || matches!(source, Kind::Float | Kind::Double) => None,
            Transform::Identity => Some(source),
            Transform::Bucket(_) => (source != Kind::Boolean).then_some(Kind::Int),
            Transform::Truncate(_) => {
                let applies =
                    matches!(source, Kind::Int | Kind::Long | Kind::Decimal { .. } | Kind::String | Kind::Binary);
                applies.then_some(source)
            }
            Transform::Year | Transform::Month => has_date.then_some(Kind::Int),
            Transform::Day => has_date.then_some(Kind::Date),
            Transform::Hour => is_timestamp.then_some(Kind::Int),
        }
    }

    /// Transforms an integer, a boolean, a date in days, or a time in microseconds. `source` is the column's type. The
    /// time transforms count from 1970.
    #[inline]
    fn of_long(self, source: Kind, number: i64) -> PartitionValue<'static> {
        let days = || if source == Kind::Date { number } else { number.div_euclid(24 * HOUR_MICROS) };
        let months = || data::time::date_of(days()).map(|[year, month, _]| (year - 1970) * 12 + month - 1);
        let value = match self {
            Transform::Identity => Some(number),
            // The specification hashes an int as a long, so that a promotion keeps the buckets.
            Transform::Bucket(count) => Some(bucket(&number.to_le_bytes(), count)),
            // Java's result wraps around too.
            Transform::Truncate(width) => {
                let truncated = number.wrapping_sub(number.rem_euclid(width.into()));
                Some(if source == Kind::Int { (truncated as i32).into() } else { truncated })
            }
            Transform::Year => months().map(|months| months.div_euclid(12)),
            Transform::Month => months(),
            Transform::Day => Some(days()),
            Transform::Hour => Some(number.div_euclid(HOUR_MICROS)),
            Transform::Void => None,
        };
        value.map_or(PartitionValue::Null, PartitionValue::Long)
    }

    /// Transforms a value that a column keeps as bytes. A decimal is its unscaled value in 16 bytes.
    fn of_bytes(self, source: Kind, bytes: &[u8]) -> PartitionValue<'_> {
        let decimal = bytes.try_into().ok().filter(|_| matches!(source, Kind::Decimal { .. })).map(i128::from_be_bytes);
        match (self, decimal) {
            (Transform::Identity, _) => PartitionValue::Bytes(bytes.into()),
            (Transform::Bucket(count), Some(number)) => PartitionValue::Long(bucket(&shortest_bytes(number), count)),
            (Transform::Bucket(count), None) => PartitionValue::Long(bucket(bytes, count)),
            (Transform::Truncate(width), Some(number)) => {
                PartitionValue::Bytes((number - number.rem_euclid(width.into())).to_be_bytes().to_vec().into())
            }
            (Transform::Truncate(width), None) => {
                // The width of a string counts code points.
                // In UTF-8, every byte but a continuation byte (`10xxxxxx`) starts a code point.
                let is_start = |index: &usize| source != Kind::String || bytes[*index] & 0xc0 != 0x80;
                let end = (0..bytes.len()).filter(is_start).nth(width as usize).unwrap_or(bytes.len());
                PartitionValue::Bytes(bytes[..end].into())
            }
            // Only `void` is left, because the time transforms do not apply to these types.
            _ => PartitionValue::Null,
        }
    }
}

/// Big-endian two's complement in the fewest bytes.
pub(crate) fn shortest_bytes(number: i128) -> Vec<u8> {
    let sign_bits = if number < 0 { number.leading_ones() } else { number.leading_zeros() };
    // One sign bit must stay, so only whole bytes of the others are dropped.
    number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}

/// The specification's bucket of a value: its hash without the sign bit, modulo the number of buckets.
fn bucket(bytes: &[u8], count: i32) -> i64 {
    i64::from((murmur3(bytes) & i32::MAX) % count)
}

/// MurmurHash3's 32-bit variant for x86, with the seed 0.
fn murmur3(bytes: &[u8]) -> i32 {
    let scramble = |block: u32| block.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (blocks, tail) = bytes.as_chunks::<4>();
    let mut hash = 0_u32;
    for block in blocks {
        hash ^= scramble(u32::from_le_bytes(*block));
        hash = hash.rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    }
    hash ^= scramble(tail.iter().rev().fold(0, |block, byte| block << 8 | u32::from(*byte)));

    hash ^= bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    (hash ^ hash >> 16).cast_signed()
}

/// A partition field, with the type and the position of its column.
struct Source {
    transform: Transform,
    kind: Kind,
    column: usize,
}

impl Source {
    /// The partition value of one row. `values` are the indexes of the row's values in the column, and are empty for a
    /// null. A column keeps its values either as bytes or as 64-bit `words`.
    #[inline]
    fn value<'a>(&self, column: &'a Column, values: &Range<usize>) -> PartitionValue<'a> {
        if values.is_empty() {
            PartitionValue::Null
        } else if column.has_bytes {
            self.transform.of_bytes(self.kind, column.bytes_at(values.start))
        } else {
            self.transform.of_long(self.kind, column.words[values.start])
        }
    }
}

/// Finds the partitions of rows of one schema.
pub struct Partitioner {
    spec_id: i32,
    sources: Vec<Source>,
}

/// The rows of a batch that are in one partition.
pub struct Part {
    /// Their partition.
    pub partition: Partition,
    /// Their positions in the original batch, in ascending order.
    pub rows: Vec<usize>,
    /// Their values.
    pub batch: Batch,
}

impl Partitioner {
    /// Fails if a field of the spec has no column, or does not apply to the column's type.
    pub fn new(spec: &PartitionSpec, schema: &Schema) -> Result<Partitioner> {
        let mut sources = Vec::new();
        for field in &spec.fields {
            let name = &field.transform;
            let unknown = || Error::Invalid(format!("the partition transform {name} is not supported"));
            let transform = Transform::parse(name).ok_or_else(unknown)?;
            // `source_id` is the id of the schema field from which the partition value is computed.
            sources.push(match schema.root().find(field.source_id) {
                // `void` always gives null, so its column may have been dropped. The type and the position are
                // placeholders.
                _ if transform == Transform::Void => Source { transform, kind: Kind::Int, column: 0 },
                // `depth` counts the enclosing lists and maps, within which a field may have several values in a row.
                // `result` rejects nested types, so the field has exactly one of a batch's `columns`.
                Some(leaf) if leaf.depth == 0 && transform.result(leaf.kind).is_some() => {
                    Source { transform, kind: leaf.kind, column: leaf.columns.start }
                }
                Some(other) => {
                    let column = &other.name;
                    let kind = other.type_name();
                    return Err(Error::Invalid(format!(
                        "the column {column} ({kind}) cannot be partitioned by {name}"
                    )));
                }
                None => return Err(Error::Invalid(format!("the partition field {} has no column", field.name))),
            });
        }
        Ok(Partitioner { spec_id: spec.spec_id, sources })
    }

    /// A hash of the last row's partition, for counting partitions without allocating.
    #[inline]
    pub fn hash_of_last(&self, batch: &Batch) -> u64 {
        let mut hasher = FixedState::default().build_hasher();
        for source in &self.sources {
            let column = &batch.columns[source.column];
            source.value(column, &column.last_span().values).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// The batch's rows by partition. An empty batch has no parts.
    pub fn split(&self, batch: Batch) -> Vec<Part> {
        let groups = self.group(&batch);
        let to_part =
            |((values, rows), batch)| Part { partition: Partition { spec_id: self.spec_id, values }, rows, batch };
        // A batch in one partition needs no copy.
        if groups.len() == 1 {
            return groups.into_iter().zip([batch]).map(to_part).collect();
        }

        let mut part_of_row = vec![0; batch.rows];
        for (part, (_, rows)) in groups.iter().enumerate() {
            for row in rows {
                part_of_row[*row] = part;
            }
        }
        let batches = batch.split(&part_of_row, groups.len());
        groups.into_iter().zip(batches).map(to_part).collect()
    }

    /// The values of each partition in the batch, with the positions of its rows.
    fn group(&self, batch: &Batch) -> Vec<(Vec<PartitionValue<'static>>, Vec<usize>)> {
        // A span is the part of a column that belongs to one row.
        let mut spans: Vec<_> = self.sources.iter().map(|source| batch.columns[source.column].spans()).collect();
        let mut groups: BTreeMap<Vec<PartitionValue<'_>>, Vec<usize>> = BTreeMap::new();
        let mut values = Vec::new();
        for row in 0..batch.rows {
            values.clear();
            for (source, spans) in self.sources.iter().zip(&mut spans) {
                let span = spans.next().expect("each column has all rows");
                values.push(source.value(&batch.columns[source.column], &span.values));
            }
            // The lookup comes first, so that the values are cloned only for a new partition.
            match groups.get_mut(&values) {
                Some(rows) => rows.push(row),
                None => drop(groups.insert(values.clone(), vec![row])),
            }
        }
        let own = |values: Vec<PartitionValue<'_>>| values.into_iter().map(PartitionValue::into_owned).collect();
        groups.into_iter().map(|(values, rows)| (own(values), rows)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_the_specification() {
        assert_eq!(murmur3(&34_i64.to_le_bytes()), 2_017_239_379);
        assert_eq!(murmur3(&shortest_bytes(1420)), -500_754_589);
        assert_eq!(murmur3(b"iceberg"), 1_210_000_089);
    }

    #[test]
    fn transforms_round_down() {
        for transform in [Transform::Year, Transform::Month, Transform::Day, Transform::Hour] {
            assert_eq!(transform.of_long(Kind::Timestamp, -1), PartitionValue::Long(-1), "{transform:?}");
        }
        assert_eq!(Transform::Truncate(10).of_long(Kind::Int, -1), PartitionValue::Long(-10));
        let truncated = Transform::Truncate(2).of_bytes(Kind::String, "žluť".as_bytes());
        assert_eq!(truncated, PartitionValue::Bytes("žl".as_bytes().into()));
    }
}
