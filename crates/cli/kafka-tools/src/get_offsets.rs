//! `kafka-get-offsets`.

use clap::Parser;
use regex::Regex;
use terminal::exit::Failure;
use types::TopicPartition;
use vltava_client::{IsolationLevel, OffsetSpec};

use super::arguments::Bootstrap;
use super::patterns::include_list;
use super::printed::{Printed, message};

/// Show partition offsets.
#[derive(Debug, Parser)]
pub(crate) struct GetOffsets {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// A regular expression that selects the topics.
    #[arg(long)]
    topic: Option<String>,
    /// Partition ids, separated by commas.
    #[arg(long, value_name = "PARTITION,…")]
    partitions: Option<String>,
    /// Topics and ranges of partitions: topic1:1,topic2:0-3,topic3,topic4:5-,topic5:-3.
    #[arg(long, value_name = "TOPIC:RANGE,…", conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// A timestamp, or -1 or latest, -2 or earliest, -3 or max-timestamp, -4 or earliest-local, -5 or latest-tiered,
    /// -6 or earliest-pending-upload.
    #[arg(long, default_value = "latest", allow_hyphen_values = true)]
    time: String,
    /// Exclude internal topics.
    #[arg(long)]
    exclude_internal_topics: bool,
}

/// Which partitions of which topics.
#[derive(Debug)]
struct Rule {
    topics: Regex,
    partitions: Numbers,
}

#[derive(Debug, PartialEq)]
enum Numbers {
    /// These partitions, sorted. An empty list means all.
    Listed(Vec<i32>),
    /// From the first to before the second.
    Between(i32, i32),
}

impl Rule {
    fn fits(&self, topic: &str, partition: i32) -> bool {
        let fits = match &self.partitions {
            Numbers::Listed(listed) => listed.is_empty() || listed.binary_search(&partition).is_ok(),
            Numbers::Between(first, end) => (*first..*end).contains(&partition),
        };
        fits && self.topics.is_match(topic)
    }
}

impl GetOffsets {
    /// Prints `TOPIC:PARTITION:OFFSET` for each selected partition. A partition whose offset cannot be fetched gets a
    /// line on standard error, and does not change the exit code.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let spec = spec(&self.time)?;
        let rules = self.rules()?;
        let admin = self.bootstrap.connect().admin()?;

        let topics = admin.list_topics().await?.into_iter();
        let topics = topics
            .filter(|topic| !(self.exclude_internal_topics && topic.is_internal))
            .map(|topic| topic.name)
            .filter(|name| rules.iter().any(|rule| rule.topics.is_match(name)));

        let mut partitions = Vec::new();
        for (name, outcome) in admin.describe_topics(topics.collect::<Vec<_>>()).await {
            let numbers = outcome?.partitions.into_iter().map(|partition| partition.partition);
            let fitting = numbers.filter(|number| rules.iter().any(|rule| rule.fits(&name, *number)));
            partitions.extend(fitting.map(|number| TopicPartition::new(name.as_str(), number)));
        }
        if partitions.is_empty() {
            return Err(Failure::new("Could not match any topic-partitions with the specified filters"));
        }

        // Kafka sorts by the partition's name as text.
        partitions.sort_by_cached_key(ToString::to_string);
        let asked = partitions.iter().map(|key| (key.clone(), spec));
        // With this isolation level, the latest offset is the high watermark, and not the last stable offset.
        let mut offsets = admin.list_offsets(asked, IsolationLevel::ReadUncommitted).await;

        let mut printed = Printed::new();
        for key in partitions {
            match offsets.remove(&key) {
                // A partition without such an offset, as for a time after its last record, gets no line.
                Some(Ok(listed)) => {
                    let offset = listed.offset.map(|offset| format!("{}:{}:{offset}", key.topic, key.partition));
                    if let Some(line) = offset {
                        printed.line(line);
                    }
                }
                Some(Err(error)) => printed
                    .error(format!("Skip getting offsets for topic-partition {key} due to error: {}", message(&error))),
                None => {}
            }
        }
        Ok(printed)
    }

    /// The rules of `--topic-partitions`, or else the one rule of `--topic` and `--partitions`. A partition is shown if
    /// any rule fits it.
    fn rules(&self) -> Result<Vec<Rule>, Failure> {
        if let Some(text) = &self.topic_partitions {
            return text.split(',').map(rule).collect();
        }
        let numbers = self.partitions.as_deref().filter(|text| !text.is_empty());
        let numbers: Result<Vec<i32>, _> =
            numbers.into_iter().flat_map(|text| text.split(',')).map(str::parse).collect();
        let mut numbers = numbers.map_err(|_| {
            let given = self.partitions.as_deref().unwrap_or_default();
            Failure::new(format!(
                "--partitions expects a comma separated list of numeric partition ids, but received: {given}"
            ))
        })?;
        // `Rule::fits` uses a binary search.
        numbers.sort_unstable();
        // An include list is a regular expression for the whole name, in which a comma means "or".
        let topics = include_list(self.topic.as_deref().unwrap_or(".*"))?;
        Ok(vec![Rule { topics, partitions: Numbers::Listed(numbers) }])
    }
}

/// `TOPIC`, `TOPIC:3`, `TOPIC:0-3`, `:5-`, `TOPIC:-3`.
/// The end of a range is exclusive. A missing topic, partition or bound means no restriction.
fn rule(text: &str) -> Result<Rule, Failure> {
    let wrong = || Failure::new(format!("Invalid rule specification: {text}"));
    let (topic, range) = text.split_once(':').unwrap_or((text, ""));
    let number = |text: &str, otherwise: i32| match text {
        "" => Ok(otherwise),
        text => text.parse::<i32>().map_err(|_| wrong()),
    };
    let partitions = match range.split_once('-') {
        Some((first, end)) => Numbers::Between(number(first, 0)?, number(end, i32::MAX)?),
        None if range.is_empty() => Numbers::Listed(Vec::new()),
        None => Numbers::Listed(vec![number(range, 0)?]),
    };
    let topics = include_list(if topic.is_empty() { ".*" } else { topic })?;
    Ok(Rule { topics, partitions })
}

/// Parses `--time`. The negative numbers are the special timestamps of ListOffsets.
fn spec(text: &str) -> Result<OffsetSpec, Failure> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" | "-6" => OffsetSpec::EarliestPendingUpload,
        text => OffsetSpec::Timestamp(text.parse().map_err(|_| {
            Failure::new(format!(
                "Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / -4 or \
                 earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long format timestamp"
            ))
        })?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_partitions_are_kafkas() {
        let fits = |text: &str, topic: &str, partition| rule(text).expect("valid").fits(topic, partition);
        assert!(fits("a:1", "a", 1) && !fits("a:1", "a", 2) && !fits("a:1", "b", 1));
        assert!(fits("a:0-3", "a", 2) && !fits("a:0-3", "a", 3));
        assert!(fits("a:5-", "a", 99) && !fits("a:5-", "a", 4));
        assert!(fits("a:-3", "a", 0) && !fits("a:-3", "a", 3));
        assert!(fits(":1", "b", 1) && fits("a.*", "abc", 7));
        assert!(rule("a:x").is_err());
    }
}
