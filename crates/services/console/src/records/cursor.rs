//! A position in every partition of a topic, as a URL parameter: `120.98.7_15` is offset 120 of partition 0, offset 98
//! of partition 1 and offset 15 of partition 7.

use std::collections::BTreeMap;
use std::fmt::Write;

use types::Offset;

/// For each partition, the boundary between the records before an offset and those from that offset on.
pub(super) type Cursor = BTreeMap<i32, Offset>;

/// `None` if the text is malformed. An entry without `PARTITION_` belongs to the partition after the previous entry's,
/// or to partition 0 if it is the first. Empty entries are skipped, so a dot alone is the empty cursor.
pub(super) fn parse(text: &str) -> Option<Cursor> {
    let mut cursor = Cursor::new();
    let mut next = 0_i32;
    for entry in text.split('.').filter(|entry| !entry.is_empty()) {
        let (partition, offset) = match entry.split_once('_') {
            Some((partition, offset)) => (partition.parse().ok()?, offset),
            None => (next, entry),
        };
        cursor.insert(partition, offset.parse().ok()?);
        next = partition.checked_add(1)?;
    }
    Some(cursor)
}

/// The text is never empty, because an empty parameter counts as absent.
pub(super) fn format(cursor: &Cursor) -> String {
    let mut text = String::new();
    let mut next = 0;
    for (partition, offset) in cursor {
        // Writing to a string cannot fail.
        let _ = if *partition == next { write!(text, "{offset}.") } else { write!(text, "{partition}_{offset}.") };
        next = partition.saturating_add(1);
    }
    // This removes the last dot. An empty cursor is a dot alone.
    if text.pop().is_some() { text } else { ".".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_survive_a_round_trip() {
        for text in ["120.98.7_15.3", "2_0", "."] {
            assert_eq!(format(&parse(text).unwrap()), text);
        }
        assert_eq!(parse("7_15.3"), Some(Cursor::from([(7, 15), (8, 3)])));
        assert_eq!([parse("x"), parse("1_"), parse("2147483647_1")], [None, None, None]);
    }
}
