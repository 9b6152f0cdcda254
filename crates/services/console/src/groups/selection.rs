//! Reads the form of an offset reset: which partitions, and where to.

use std::ops::RangeInclusive;

use config::units;
use runtime::Clock;
use vltava_client::OffsetTarget;

use crate::frame::Form;

/// The values of the field `to`, with their labels.
pub(super) const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The earliest offset"),
    ("latest", "The latest offset"),
    ("time", "A time"),
    ("offset", "An offset"),
    ("shift", "A shifted offset"),
];

/// What a valid form selects.
pub(super) struct Selection {
    /// `None` selects the partitions with a committed offset.
    pub(super) topic: Option<String>,
    /// Empty selects all partitions of the topic.
    pub(super) partitions: Vec<RangeInclusive<i32>>,
    pub(super) target: OffsetTarget,
}

impl Selection {
    /// Returns `None` after it has added errors to the form.
    pub(super) fn read(form: &mut Form) -> Option<Selection> {
        let topic = Some(form.get("topic").to_owned()).filter(|topic| !topic.is_empty());
        let partitions = parse_ranges(form.get("partitions"));
        match &partitions {
            None => form.reject("partitions", "Enter partition numbers or ranges, such as 0, 2, 5-7."),
            Some(ranges) if !ranges.is_empty() && topic.is_none() => {
                form.reject("topic", "Enter the partitions' topic.")
            }
            Some(_) => {}
        }
        let target = target(form.get("to"), form.get("value"));
        let target = target.inspect_err(|(field, message)| form.reject(field, message)).ok()?;
        Some(Selection { topic, partitions: partitions?, target }).filter(|_| form.is_valid())
    }
}

/// The target for a value of the field `to` and the text of the field `value`.
/// An error has the field and the message.
fn target(kind: &str, value: &str) -> Result<OffsetTarget, (&'static str, &'static str)> {
    // The pages print numbers with separators, so a copied offset may contain commas.
    let number = value.replace(',', "").parse::<i64>().ok();
    let (target, message) = match kind {
        "earliest" => return Ok(OffsetTarget::Earliest),
        "latest" => return Ok(OffsetTarget::Latest),
        "time" => (
            number
                .or_else(|| units::time_ms(value, Clock::system().now_ms()))
                .filter(|ms| *ms >= 0)
                .map(OffsetTarget::Timestamp),
            "Enter a time such as 2026-01-31 12:00, an age such as 15m, or milliseconds since 1970.",
        ),
        "offset" => (number.filter(|offset| *offset >= 0).map(OffsetTarget::Offset), "Enter an offset of 0 or more."),
        "shift" => (number.map(OffsetTarget::ShiftBy), "Enter a number of records. A negative one moves back."),
        _ => return Err(("to", "Choose a target.")),
    };
    target.ok_or(("value", message))
}

/// Parses a list such as `0, 2, 5-7`. `None` if an item is malformed, or is a range that descends.
fn parse_ranges(text: &str) -> Option<Vec<RangeInclusive<i32>>> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
    };
    text.split(',').filter(|item| !item.trim().is_empty()).map(range).collect()
}

/// Prints partition numbers as `0-3, 7`.
pub(super) fn ranges(mut numbers: Vec<i32>) -> String {
    numbers.sort_unstable();
    let runs = numbers.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_ranges_can_be_read_again() {
        assert_eq!(ranges(vec![7, 1, 0, 2]), "0-2, 7");
        assert_eq!(parse_ranges("0-2, 7"), Some(vec![0..=2, 7..=7]));
        assert_eq!(["-1", "3-1", "a", "1 2"].map(parse_ranges), [None, None, None, None]);
    }

    #[test]
    fn a_time_is_utc_unless_it_has_an_offset() {
        for text in ["1970-01-02", "1970-01-02 00:00", "1970-01-02T01:00:00+01:00", "86400000"] {
            assert_eq!(target("time", text), Ok(OffsetTarget::Timestamp(86_400_000)), "{text}");
        }
        assert!(matches!(target("time", "15m"), Ok(OffsetTarget::Timestamp(ms)) if ms > 86_400_000));
        // ListOffsets reads negative timestamps as commands.
        assert!(["-2", "1969-12-31", "noon", ""].iter().all(|text| target("time", text).is_err()));
    }
}
