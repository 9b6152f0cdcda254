//! Parsers for structured arguments: pairs, partitions, offsets and lists of nodes.
//!
//! clap rejects an invalid argument with the flag's name and the reason that the parser returns.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::str::FromStr;

use config::units;
use runtime::Clock;
use types::TopicPartition;
use vltava_client::OffsetSpec;

use crate::output::{size, time};

/// `KEY=VALUE`; the value may be empty and may contain `=`.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// `KEY=VALUE` of a configuration key. A size or a duration may have a unit, as in `retention.ms=7d`.
pub fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = pair(text)?;
    let value = units::plain(&key, &value);
    Ok((key, value))
}

/// A number of milliseconds, or a duration with a unit.
pub fn millis<T: FromStr>(text: &str) -> Result<T, String> {
    count_of(text, 1).ok_or_else(|| "expected milliseconds, or a duration such as 30s or 1h30m".to_owned())
}

/// Like [`millis`], with a warning for a bare number below `USUAL`, which was probably meant in a larger unit.
pub fn millis_from<const USUAL: u64>(text: &str) -> Result<u64, String> {
    if text.parse().is_ok_and(|number| (1..USUAL).contains(&number)) {
        crate::warn(&format!("{text} is in milliseconds; add a unit, as in {text}s, or as in {text}ms if you mean it"));
    }
    millis(text)
}

/// Like [`millis`], for a timeout that must not be zero.
pub fn timeout_millis(text: &str) -> Result<u32, String> {
    millis::<NonZeroU32>(text).map(NonZeroU32::get)
}

/// A number of seconds, or a duration with a unit.
pub fn seconds<T: FromStr>(text: &str) -> Result<T, String> {
    count_of(text, 1000).ok_or_else(|| "expected seconds, or whole seconds with a unit, such as 90s or 10m".to_owned())
}

/// A number of minutes, or a duration with a unit.
pub fn minutes<T: FromStr>(text: &str) -> Result<T, String> {
    count_of(text, 60_000).ok_or_else(|| "expected minutes, or whole minutes with a unit, such as 2h".to_owned())
}

/// A number of days above zero, or a duration with a unit.
pub fn days(text: &str) -> Result<u16, String> {
    let days = count_of(text, 86_400_000).map(NonZeroU16::get);
    days.ok_or_else(|| "expected 1 to 65535 days, as in 30, 30d or 4w".to_owned())
}

/// Parses a bare number, or converts a duration with a unit to a number of units of `unit_ms` milliseconds.
fn count_of<T: FromStr>(text: &str, unit_ms: i64) -> Option<T> {
    text.parse().ok().or_else(|| units::in_units(text, unit_ms)?.to_string().parse().ok())
}

/// A number of bytes, with or without a unit.
pub fn bytes(text: &str) -> Result<usize, String> {
    let bytes = size::parse(text).and_then(|bytes| usize::try_from(bytes).ok());
    bytes.ok_or_else(|| "expected a size such as 100, 64KiB or 1MB".to_owned())
}

/// `KEY=VALUE` that keeps the value's spaces, as separators need.
pub fn untrimmed_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// `TOPIC:PARTITION`.
pub fn partition(text: &str) -> Result<TopicPartition, String> {
    let parsed = text.rsplit_once(':').and_then(|(topic, partition)| Some((topic, partition.parse().ok()?)));
    match parsed {
        Some((topic, partition)) if !topic.is_empty() && partition >= 0 => Ok(TopicPartition::new(topic, partition)),
        _ => Err("expected TOPIC:PARTITION, such as orders:0".to_owned()),
    }
}

/// `TOPIC` or `TOPIC:PARTITION,PARTITION`: a topic, and which of its partitions (none: all).
pub fn topic_and_partitions(text: &str) -> Result<(String, Option<Vec<i32>>), String> {
    let Some((topic, partitions)) = text.split_once(':') else {
        return Ok((text.to_owned(), None));
    };
    let partitions: Result<Vec<i32>, String> = partitions
        .split(',')
        .map(|text| {
            let number = text.trim().parse().ok().filter(|number| *number >= 0);
            number.ok_or_else(|| format!("'{text}' is not a partition number"))
        })
        .collect();
    Ok((topic.to_owned(), Some(partitions?)))
}

/// `TOPIC:PARTITION=VALUE`.
/// `value` parses the part after the equals sign, and `expected` describes that part in error messages.
pub fn partition_and<T>(
    text: &str,
    expected: &str,
    value: impl Fn(&str) -> Option<T>,
) -> Result<(TopicPartition, T), String> {
    let (left, right) = text.split_once('=').ok_or_else(|| format!("expected TOPIC:PARTITION={expected}"))?;
    let right = value(right.trim()).ok_or_else(|| format!("'{right}' is not {expected}"))?;
    Ok((partition(left.trim())?, right))
}

/// `TOPIC:PARTITION=OFFSET`. The offset -1 is accepted, because it stands for all records in `topics delete-records`.
pub fn partition_and_offset(text: &str) -> Result<(TopicPartition, i64), String> {
    partition_and(text, "an offset", |offset| offset.parse().ok().filter(|offset| *offset >= -1))
}

/// `TOPIC:PARTITION=NODE,NODE`.
pub fn partition_and_nodes(text: &str) -> Result<(TopicPartition, Vec<i32>), String> {
    partition_and(text, "a list of broker ids such as 1,2,3", nodes)
}

/// `1,2,3`.
pub fn nodes(text: &str) -> Option<Vec<i32>> {
    text.split(',').map(|node| node.trim().parse().ok().filter(|node| *node >= 0)).collect()
}

/// Replicas of each partition: `1:2,2:3`, as Kafka's tools write it.
pub fn assignment(text: &str) -> Result<BTreeMap<i32, Vec<i32>>, String> {
    let expected =
        || format!("'{text}': expected the broker ids of each partition, such as 1:2,2:3 for two partitions");
    let mut all = BTreeMap::new();
    for (partition, replicas) in (0..).zip(text.split(',')) {
        let replicas: Option<Vec<i32>> = replicas.split(':').map(|node| node.trim().parse().ok()).collect();
        let replicas = replicas.filter(|nodes| nodes.iter().all(|node| *node >= 0)).ok_or_else(expected)?;
        let distinct: std::collections::BTreeSet<_> = replicas.iter().collect();
        if distinct.len() != replicas.len() {
            return Err(format!("'{text}': partition {partition} lists a broker twice"));
        }
        all.insert(partition, replicas);
    }
    Ok(all)
}

/// A point in a partition: `earliest`, `latest`, `max-timestamp`, … or a time.
pub fn offset_spec(text: &str) -> Result<OffsetSpec, String> {
    Ok(match text {
        "earliest" => OffsetSpec::Earliest,
        "latest" => OffsetSpec::Latest,
        "max-timestamp" => OffsetSpec::MaxTimestamp,
        "earliest-local" => OffsetSpec::EarliestLocal,
        "latest-tiered" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" => OffsetSpec::EarliestPendingUpload,
        _ => OffsetSpec::Timestamp(timestamp(text).map_err(|_| {
            "expected earliest, latest, max-timestamp, earliest-local, latest-tiered, earliest-pending-upload, \
             milliseconds since 1970, a time such as 2026-01-31T12:00:00 or an age such as 15m"
                .to_owned()
        })?),
    })
}

/// Milliseconds since 1970, a time in ISO 8601, an age, or a time by this machine's clock. Warns of an unlikely one.
pub fn timestamp(text: &str) -> Result<i64, String> {
    let now_ms = Clock::system().now_ms();
    let time_ms = units::time_ms(text, now_ms).or_else(|| time::parse_local(text, now_ms)).ok_or_else(|| {
        "expected milliseconds since 1970, a time such as 2026-01-31T12:00:00+01:00 or an age such as 15m".to_owned()
    })?;
    if let Some(doubt) = health::doubts::time(text, time_ms, now_ms) {
        crate::warn(&doubt);
    }
    Ok(time_ms)
}

/// A duration, in milliseconds.
pub fn duration(text: &str) -> Result<i64, String> {
    time::parse_duration(text).ok_or_else(|| "expected a duration such as 1h30m, 7d or PT1H30M".to_owned())
}

/// Warns if `name` is not among the `known` names of a `kind`, but close to one of them.
pub fn warn_of_unknown(kind: &str, known: &[&'static str], name: &str) {
    if let Some(nearest) = config::nearest_of(known.iter().copied(), name).filter(|_| !known.contains(&name)) {
        crate::warn(&format!("unknown {kind} {name}: did you mean {nearest}?"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(pair("=b").is_err() && pair("ab").is_err());
        assert_eq!(partition("a:1"), Ok(TopicPartition::new("a", 1)));
        assert!(partition("a").is_err() && partition("a:-1").is_err() && partition(":1").is_err());
        assert_eq!(topic_and_partitions("a:0,2"), Ok(("a".to_owned(), Some(vec![0, 2]))));
        assert_eq!(partition_and_offset("a:1=7"), Ok((TopicPartition::new("a", 1), 7)));
        assert!(partition_and_offset("a:1=x").is_err());
        assert_eq!(assignment("1:2,2:1").map(|it| it[&1].clone()), Ok(vec![2, 1]));
        assert!(assignment("1:1").is_err() && assignment("1,,2").is_err());
        assert_eq!(offset_spec("1970-01-01T00:00:01"), Ok(OffsetSpec::Timestamp(1_000)));
        assert!(offset_spec("soon").is_err());
    }

    #[test]
    fn flags_take_a_number_in_their_unit_or_a_duration() {
        assert_eq!(["1500", "1.5s"].map(millis::<u64>), [Ok(1500), Ok(1500)]);
        assert_eq!(["600", "10m"].map(seconds::<u32>), [Ok(600), Ok(600)]);
        assert_eq!(days("4w"), Ok(28));
        assert!(seconds::<u32>("500ms").is_err() && days("0").is_err() && timeout_millis("60d").is_err());
    }
}
