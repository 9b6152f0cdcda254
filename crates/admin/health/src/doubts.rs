//! Typed input that is valid but probably not meant, such as `retention.ms=7`. Commands and forms show these warnings.
//!
//! A value with a unit is never doubted, so writing the unit also avoids the warning.

use vltava_client::CreatedTopic;

const MINUTE_MS: i64 = 60_000;
const DAY_SECONDS: i64 = 86_400;
const MAX_USUAL_PARTITIONS: i32 = 1_000;

/// Durations that are minutes or longer in ordinary use.
const LONG_DURATIONS: [&str; 8] = [
    "retention.ms",
    "log.retention.ms",
    "delete.retention.ms",
    "log.cleaner.delete.retention.ms",
    "segment.ms",
    "log.roll.ms",
    "max.compaction.lag.ms",
    "vltava.table.retention.ms",
];

/// Sizes and rates, each with the smallest value of ordinary use.
const SIZES: [(&str, i64); 8] = [
    ("retention.bytes", 1 << 20),
    ("log.retention.bytes", 1 << 20),
    ("max.message.bytes", 1_000),
    ("message.max.bytes", 1_000),
    ("producer_byte_rate", 1_000),
    ("consumer_byte_rate", 1_000),
    ("leader.replication.throttled.rate", 1_000),
    ("follower.replication.throttled.rate", 1_000),
];

/// The warning for a configuration key or a quota, or `None` if the value looks intended. `typed` is the value as the
/// user wrote it, with its unit if it has one.
pub fn setting(key: &str, typed: &str) -> Option<String> {
    let typed = typed.trim();
    if key == "request_percentage" {
        let fraction = typed.parse::<f64>().ok().filter(|number| *number > 0.0 && *number < 1.0)?;
        return Some(format!("{key}={fraction} is less than one percent of a CPU core; a whole core is 100"));
    }

    // A value with a unit does not parse. A negative one, such as -1 for no limit, is neither a duration nor a size.
    let number = typed.parse::<i64>().ok().filter(|number| *number >= 0)?;
    if LONG_DURATIONS.contains(&key) {
        // A multiple of 86,400 was probably meant as days in seconds, such as 604800 for a week. It is taken as
        // intended if it also makes sense in milliseconds: as a whole number of minutes, or as a day or more.
        let is_days_in_seconds = number % DAY_SECONDS == 0 && number % MINUTE_MS != 0 && number < DAY_SECONDS * 1_000;
        // The keys with `delete` are about tombstones, so 0 deletes no records there.
        let advice = if number == 0 && key.ends_with("retention.ms") && !key.contains("delete") {
            "it deletes records at once, and -1 keeps them forever".to_owned()
        } else if number < MINUTE_MS || is_days_in_seconds {
            format!("that is {} s; add a unit, as in 7d, or as in {number}ms if you mean it", number as f64 / 1e3)
        } else {
            return None;
        };
        return Some(format!("{key}={number} is in milliseconds: {advice}"));
    }

    // Any other key is doubted only if it is a size below its usual minimum.
    SIZES.iter().find(|(name, least)| *name == key && number < *least)?;
    Some(format!("{key}={number} is in bytes, which is very little; add a unit, as in 10MiB"))
}

/// The doubt about a topic's number of partitions.
pub fn partitions(count: i32) -> Option<String> {
    (count > MAX_USUAL_PARTITIONS).then(|| {
        format!("{count} partitions are unusually many: each needs files and memory, and a topic cannot shrink")
    })
}

/// The doubts about a topic that was created with these `typed` keys and values.
pub fn new_topic(topic: &CreatedTopic, typed: &[(String, String)]) -> Vec<String> {
    // The partition count and the replication factor are `None` if the broker has not reported them.
    let mut doubts = Vec::from_iter(topic.partitions.and_then(partitions));
    for (key, value) in typed {
        doubts.extend(setting(key, value));
        if let ("min.insync.replicas", Some(factor)) = (key.as_str(), topic.replication_factor)
            && value.trim().parse::<i16>().is_ok_and(|wanted| wanted > factor)
        {
            doubts.push(format!(
                "{key}={value} exceeds the replication factor, so a record has only {factor} of these copies"
            ));
        }
    }
    doubts
}

/// True if a time is further ahead than clocks usually differ.
pub fn is_in_future(time_ms: i64, now_ms: i64) -> bool {
    time_ms.saturating_sub(now_ms) > MINUTE_MS
}

/// The doubt about a time, which was typed as `typed`.
pub fn time(typed: &str, time_ms: i64, now_ms: i64) -> Option<String> {
    // These numbers look like seconds since 1970 (the years 1973 to 2286), or like a date such as 20260131.
    const SECONDS: std::ops::Range<i64> = 100_000_000..10_000_000_000;
    const DATES_WITHOUT_DASHES: std::ops::Range<i64> = 19_700_101..21_000_101;
    let typed = typed.trim();
    let is_number = typed.parse::<i64>().is_ok();
    let unit = "a number is milliseconds since 1970";
    if is_number && (SECONDS.contains(&time_ms) || DATES_WITHOUT_DASHES.contains(&time_ms)) {
        return Some(format!("{typed} is a time in 1970, because {unit}; write a date as 2026-01-31"));
    }
    if !is_in_future(time_ms, now_ms) {
        return None;
    }

    // Only the part after the date is searched for a zone, because the date has hyphens of its own.
    let clock = typed.get("2026-01-31".len()..).unwrap_or_default();
    let has_zone = clock.contains(['Z', 'z', '+', '-', '[']);
    let cause = if is_number {
        format!(": {unit}")
    } else if typed.contains('-') && !has_zone {
        ": a time without a zone is UTC; for a local time, add its offset, as in 2026-01-31T12:00+01:00".to_owned()
    } else {
        String::new()
    };
    Some(format!("{typed} is in the future{cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_in_the_wrong_unit_is_doubted_and_one_with_a_unit_is_not() {
        for (key, typed, expected) in [
            ("retention.ms", "7", "0.007 s"),
            ("retention.ms", "604800", "604.8 s"),
            ("retention.ms", "0", "-1 keeps them"),
            ("segment.ms", " 10 ", "milliseconds"),
            ("retention.bytes", "100", "in bytes"),
            ("producer_byte_rate", "10", "in bytes"),
            ("request_percentage", "0.5", "a whole core is 100"),
        ] {
            assert!(setting(key, typed).is_some_and(|doubt| doubt.contains(expected)), "{key}={typed}");
        }
        for typed in ["7ms", "5s", "-1", "60000", "86400000", "604800000", "many"] {
            assert_eq!(setting("retention.ms", typed), None, "{typed}");
        }
        assert_eq!([setting("linger.ms", "7"), setting("retention.bytes", "1KiB")], [None, None]);
    }

    #[test]
    fn a_time_in_seconds_or_in_the_future_is_doubted() {
        const NOW: i64 = 1_800_000_000_000;
        let hour_ahead = NOW + 60 * MINUTE_MS;
        assert!(time("1800000000", 1_800_000_000, NOW).unwrap().contains("in 1970"));
        assert!(time("20270115", 20_270_115, NOW).unwrap().contains("in 1970"));
        assert!(time("1800000000000000", NOW * 1_000, NOW).unwrap().contains("future: a number is"));
        assert!(time("2027-01-15T09:00", hour_ahead, NOW).unwrap().contains("without a zone is UTC"));
        assert!(time("2027-01-15T10:00+01:00", hour_ahead, NOW).unwrap().ends_with("in the future"));
        assert_eq!(
            [time("0", 0, NOW), time("now", NOW + 5, NOW), time("1970-01-20", 1_641_600_000, NOW)],
            [None, None, None]
        );
    }
}
