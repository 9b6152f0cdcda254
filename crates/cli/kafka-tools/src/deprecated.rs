//! Flags that Kafka has renamed. The old names still work, and the tool prints the new one on standard output, as
//! Kafka's does.
//!
//! The parser treats an old name as an alias, so only the raw arguments show which name was used.

use std::ffi::OsString;

/// A flag under its old name.
struct Renamed {
    tool: &'static str,
    old: &'static str,
    now: &'static str,
    /// The warning's text before and after the old name.
    says: (&'static str, &'static str),
}

const OPTION: (&str, &str) = ("Option", "is deprecated and will be removed in a future version.");
const PAST: (&str, &str) = ("Option", "has been deprecated and will be removed in a future version.");
const WARNING: (&str, &str) = ("Warning:", "is deprecated and will be removed in a future version.");
const WITH_VERSION: (&str, &str) = ("Warning:", "is deprecated and will be removed in Apache Kafka 5.0.");
const BRIEF: (&str, &str) = ("Warning:", "is deprecated.");

const RENAMED: &[Renamed] = &[
    row("kafka-console-consumer", "--property", "--formatter-property", OPTION),
    row("kafka-console-consumer", "--consumer-property", "--command-property", OPTION),
    row("kafka-console-consumer", "--consumer.config", "--command-config", OPTION),
    row("kafka-console-producer", "--producer-property", "--command-property", WARNING),
    row("kafka-console-producer", "--producer.config", "--command-config", WARNING),
    row("kafka-console-producer", "--property", "--reader-property", WARNING),
    row("kafka-console-producer", "--max-partition-memory-bytes", "--batch-size", WITH_VERSION),
    row("kafka-console-share-consumer", "--consumer-property", "--command-property", OPTION),
    row("kafka-console-share-consumer", "--consumer-config", "--command-config", OPTION),
    row("kafka-console-share-consumer", "--property", "--formatter-property", OPTION),
    row("kafka-share-consumer-perf-test", "--messages", "--num-records", BRIEF),
    row("kafka-share-consumer-perf-test", "--consumer.config", "--command-config", BRIEF),
    row("kafka-consumer-perf-test", "--messages", "--num-records", BRIEF),
    row("kafka-consumer-perf-test", "--consumer.config", "--command-config", BRIEF),
    row("kafka-producer-perf-test", "--producer-props", "--command-property", PAST),
    row("kafka-producer-perf-test", "--producer.config", "--command-config", PAST),
];

const fn row(tool: &'static str, old: &'static str, now: &'static str, says: (&'static str, &'static str)) -> Renamed {
    Renamed { tool, old, now, says }
}

/// The warnings for the old names among the arguments.
pub(super) fn warnings(tool: &str, words: &[OsString]) -> Vec<String> {
    // A flag can carry its value, as in `--property=x`.
    let used = |old: &str| {
        words.iter().filter_map(|word| word.to_str()).any(|word| word.split('=').next().is_some_and(|flag| flag == old))
    };
    RENAMED
        .iter()
        .filter(|flag| flag.tool == tool && used(flag.old))
        .map(|Renamed { old, now, says: (before, after), .. }| format!("{before} {old} {after} Use {now} instead."))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_name_gets_one_warning_and_only_from_its_tool() {
        let words = ["--property", "a=b", "--property=c=d", "--topic", "x"].map(OsString::from);
        assert_eq!(
            warnings("kafka-console-consumer", &words),
            [
                "Option --property is deprecated and will be removed in a future version. Use --formatter-property instead."
            ]
        );
        assert!(warnings("kafka-topics", &words).is_empty());
    }
}
