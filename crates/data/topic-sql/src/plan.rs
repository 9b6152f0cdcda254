//! How one use of a table in a statement reads it. SQLite checks every condition again, so a plan may return too many
//! rows, and never too few.

use std::ops::Range;

use rusqlite::vtab::{IndexConstraintOp as Operator, IndexInfo};

use crate::columns::{OFFSET, PADDED_COLLATION, PARTITION, TIMESTAMP};
use crate::functions::TIME_COLLATION;
use crate::{Column, Value};

/// Every scan gets the same estimate, so that the cost of lookups alone decides the order of a join.
const SCAN_ROWS: i64 = 1_000_000;
/// SQLite's set of used columns has one bit for this column and all later ones.
const LAST_COLUMN_BIT: usize = 63;
/// Texts that are equal in one of these have the same hash in a join's index.
const INDEXED_COLLATIONS: [&str; 3] = ["BINARY", TIME_COLLATION, PADDED_COLLATION];

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The positions of the columns that the statement uses.
    pub(crate) used: Vec<usize>,
    /// For each value that SQLite passes to a scan: the position of a column, and how the column is compared with it.
    arguments: Vec<(usize, Comparison)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Comparison {
    /// Equal to a value of another table's row.
    Join,
    Equal,
    AtLeast,
    AtMost,
}

/// What one scan is limited to.
pub(crate) struct Bounds {
    pub(crate) partitions: Range<i64>,
    pub(crate) offsets: Range<i64>,
    pub(crate) times_ms: Range<i64>,
    /// The values of [`Plan::join_columns`].
    pub(crate) join_values: Vec<Value>,
}

impl Plan {
    /// Chooses the conditions whose values a scan gets, for `xBestIndex` of SQLite's virtual tables. It also gives
    /// SQLite's planner the plan's cost. `size` is about the number of the table's rows.
    pub(crate) fn choose(info: &mut IndexInfo, columns: &[Column], size: u64) -> Plan {
        let used_bits = info.col_used();
        let used = (0..columns.len()).filter(|column| (used_bits >> column.min(&LAST_COLUMN_BIT)) & 1 == 1).collect();

        let constraints: Vec<_> = info
            .constraints()
            .map(|constraint| (constraint.column(), constraint.operator(), constraint.is_usable()))
            .collect();

        let mut arguments = Vec::new();
        for (index, (column, operator, is_usable)) in constraints.into_iter().enumerate() {
            // A negative column is the rowid.
            let Ok(column) = usize::try_from(column) else { continue };
            let comparison = match operator {
                Operator::SQLITE_INDEX_CONSTRAINT_EQ => Comparison::Equal,
                Operator::SQLITE_INDEX_CONSTRAINT_GT | Operator::SQLITE_INDEX_CONSTRAINT_GE => Comparison::AtLeast,
                Operator::SQLITE_INDEX_CONSTRAINT_LT | Operator::SQLITE_INDEX_CONSTRAINT_LE => Comparison::AtMost,
                _ => continue,
            };
            // SQLite knows the right-hand value at planning time only if it is a constant.
            let is_literal = info.rhs_value(index).is_ok_and(|value| value.is_some());

            // An `IN` list is not used, because SQLite would start a scan for each of its values.
            let is_list = info.is_in_constraint(index).unwrap_or(true);
            let is_exact = info
                .collation(index)
                .is_ok_and(|name| INDEXED_COLLATIONS.iter().any(|known| name.eq_ignore_ascii_case(known)));
            // A condition is not usable if it needs a value from a table that comes later in this join order. An
            // equality with a value that is not known yet is looked up in the join's index, a copy of this table's rows
            // in memory. Otherwise only the partition, the offset and the timestamp limit what a scan fetches.
            let comparison = match comparison {
                _ if !is_usable || is_list => continue,
                Comparison::Equal if !is_literal && is_exact => Comparison::Join,
                _ if matches!(column, PARTITION | OFFSET | TIMESTAMP) => comparison,
                _ => continue,
            };
            arguments.push((column, comparison));
            // SQLite numbers the arguments from 1.
            info.constraint_usage(index).set_argv_index(arguments.len() as i32);
        }

        let plan = Plan { used, arguments };
        // The inner side of a join is copied into memory, so a lookup in the smaller table must be the cheaper one. The
        // cube root grows with the size, and keeps a lookup far cheaper than a scan.
        let is_lookup = plan.join_columns().next().is_some();
        // Each bound makes a scan a little cheaper, so that SQLite prefers a plan that has it.
        let scan_cost = SCAN_ROWS as f64 / (1.0 + plan.arguments.len() as f64 / 10.0);
        info.set_estimated_cost(if is_lookup { 10.0 + (size as f64).cbrt() } else { scan_cost });
        info.set_estimated_rows(if is_lookup { 1 } else { SCAN_ROWS });
        plan
    }

    /// The columns that a join looks rows up by.
    pub(crate) fn join_columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.arguments.iter().filter(|(_, comparison)| *comparison == Comparison::Join).map(|(column, _)| *column)
    }

    /// For each argument, whether it is the value of a join.
    pub(crate) fn join_arguments(&self) -> Vec<bool> {
        self.arguments.iter().map(|(_, comparison)| *comparison == Comparison::Join).collect()
    }

    /// The bounds that these arguments set, except those that are marked in `ignored`.
    /// `ignored` may be shorter than `values`, or empty.
    pub(crate) fn bounds(&self, values: &[Value], ignored: &[bool]) -> Bounds {
        let all = i64::MIN..i64::MAX;
        let mut bounds =
            Bounds { partitions: all.clone(), offsets: all.clone(), times_ms: all, join_values: Vec::new() };
        let arguments = self.arguments.iter().zip(values).enumerate();
        for (_, ((column, comparison), value)) in
            arguments.filter(|(position, _)| ignored.get(*position) != Some(&true))
        {
            if *comparison == Comparison::Join {
                bounds.join_values.push(value.clone());
            }
            let (range, integer) = match (*column, value) {
                (PARTITION, Value::Integer(integer)) => (&mut bounds.partitions, *integer),
                (OFFSET, Value::Integer(integer)) => (&mut bounds.offsets, *integer),
                (TIMESTAMP, Value::Integer(integer)) => (&mut bounds.times_ms, *integer),
                _ => continue,
            };
            // An equality sets both ends. Strict comparisons count as inclusive, because SQLite checks them again.
            if *comparison != Comparison::AtMost {
                range.start = range.start.max(integer);
            }
            if *comparison != Comparison::AtLeast {
                range.end = range.end.min(integer.saturating_add(1));
            }
        }
        bounds
    }
}
