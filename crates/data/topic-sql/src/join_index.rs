//! The inner side of a join. SQLite scans it once for each outer row, so its rows are read once and indexed in memory.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use types::SharedSort;

use crate::Value;
use crate::collation::Measure;
use crate::error::Result;
use crate::plan::{Bounds, Plan};
use crate::scan::{Row, Scan};
use crate::session::Session;

pub(crate) struct JoinIndex {
    /// Each row with the hash of its join columns, sorted by that hash and then by its timestamp.
    rows: Vec<(u64, Row)>,
    pub(crate) reserved_bytes: usize,
}

impl JoinIndex {
    /// Reads all rows of the scan, and counts them against the query's memory limit. The caller releases
    /// `reserved_bytes`.
    pub(crate) fn read(session: &Session, table_name: &str, plan: &Plan, mut scan: Scan<'_>) -> Result<JoinIndex> {
        // A row has only the columns that the statement uses, so a join column's position in it differs from that in
        // the table.
        let position = |column| plan.used.iter().position(|used| *used == column);
        let join_positions: Vec<Option<usize>> = plan.join_columns().map(position).collect();
        assert!(join_positions.iter().all(Option::is_some), "SQLite counts a compared column as used");

        let mut index = JoinIndex { rows: Vec::new(), reserved_bytes: 0 };
        while let Some(row) = scan.next()? {
            let bytes = size_of::<(u64, Row)>() + row.values.iter().map(Value::size).sum::<usize>();
            index.reserved_bytes += bytes;
            session
                .reserve(bytes, || format!("the rows of {table_name}, which a join or a subquery reads repeatedly"))?;
            index.rows.push((hash(join_positions.iter().flatten().map(|position| &row.values[*position])), row));
        }
        index.rows.shared_sort_by_key(|(hash, row)| (*hash, row.timestamp_ms));
        Ok(index)
    }

    /// The positions of the rows that may be within the bounds.
    /// Hashes can collide, but SQLite checks the join's condition again.
    pub(crate) fn find(&self, bounds: &Bounds) -> Range<usize> {
        let wanted = hash(bounds.join_values.iter());
        let first_at = |time_ms| self.rows.partition_point(|(hash, row)| (*hash, row.timestamp_ms) < (wanted, time_ms));
        // `i64::MAX` means no upper bound, so it includes a row with that timestamp.
        let end = match bounds.times_ms.end {
            i64::MAX => self.rows.partition_point(|(hash, _)| *hash <= wanted),
            end_ms => first_at(end_ms),
        };
        first_at(bounds.times_ms.start)..end
    }

    pub(crate) fn row(&self, position: usize) -> &Row {
        &self.rows[position].1
    }
}

/// Hashes the values of the join columns, so that values that SQLite can find equal have the same hash. SQLite converts
/// between numbers and their text, so both are hashed as an `f64`. A time has several forms, and a `char(n)` has
/// trailing spaces as padding.
fn hash<'a>(values: impl Iterator<Item = &'a Value>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for value in values {
        let number = match value {
            Value::Null => continue,
            Value::Boolean(flag) => f64::from(u8::from(*flag)),
            Value::Integer(integer) => *integer as f64,
            Value::Real(real) => *real,
            Value::Text(text) | Value::Json(text) => match text.trim().parse::<f64>() {
                Ok(number) => number,
                Err(_) => {
                    let text = text.trim_end_matches(' ');
                    // A `Measure` is the nanoseconds of a text that is a time or a duration. Other text is hashed as it
                    // is.
                    Measure::of(text).ok_or(text).hash(&mut hasher);
                    continue;
                }
            },
            Value::Bytes(bytes) => {
                bytes.hash(&mut hasher);
                continue;
            }
        };
        // Adding zero turns -0.0 into 0.0.
        (number + 0.0).to_bits().hash(&mut hasher);
    }
    hasher.finish()
}
