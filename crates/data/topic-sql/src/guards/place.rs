//! Finds the record from which a guard's value has come.
//!
//! A *guard* is a call that checks each value of an operand while the query runs.

use crate::columns::quoted;
use crate::plan::Bounds;
use crate::term::MAX_TEXT_BYTES;

/// An expression over the records of one table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Place {
    pub(crate) table: String,
    pub(crate) alias: String,
    /// The FROM clause.
    pub(crate) from: String,
    pub(crate) expression: String,
}

impl Place {
    pub(crate) fn bytes(&self) -> usize {
        self.table.len() + self.alias.len() + self.from.len() + self.expression.len()
    }

    /// Whether the analysis may keep it. Each use of a name copies its places, so long ones are dropped.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes() <= MAX_TEXT_BYTES
    }

    /// The statement that finds the partition and the offset of a record with `:value` here. A guard cannot know its
    /// record, because SQLite may have sorted or joined the rows since it has read them.
    ///
    /// `scanned` has the ranges of partitions, offsets and timestamps that each of the query's scans was limited to.
    /// The statement reads only the ranges that enclose them, which may be a small part of the topic.
    pub(crate) fn search(&self, scanned: &[Bounds]) -> String {
        let Place { from, expression, .. } = self;
        let alias = quoted(&self.alias);
        let mut text = format!("SELECT {alias}._partition, {alias}._offset FROM {from} WHERE ({expression}) IS :value");
        // Each column is limited to the smallest range that covers all scans. The lowest and the highest integer mean
        // no limit.
        for (position, column) in ["_partition", "_offset", "_timestamp"].into_iter().enumerate() {
            let ranges =
                || scanned.iter().map(|bounds| [&bounds.partitions, &bounds.offsets, &bounds.times_ms][position]);
            if let Some(start) = ranges().map(|range| range.start).min().filter(|start| *start > i64::MIN) {
                text.push_str(&format!(" AND {alias}.{column} >= {start}"));
            }
            if let Some(end) = ranges().map(|range| range.end).max().filter(|end| *end < i64::MAX) {
                text.push_str(&format!(" AND {alias}.{column} < {end}"));
            }
        }
        text + " LIMIT 1"
    }
}
