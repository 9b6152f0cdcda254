//! `vltava topics offsets [TOPIC[:PARTITION,…]]…`: the start and end offsets of partitions.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, time};
use terminal::parse;
use types::TopicPartition;
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

use super::named_or_all;

/// Show partition offsets: earliest, latest or by timestamp.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava topics offsets orders                              first and next offset of each partition
  vltava topics offsets orders:0,1 --at max-timestamp
  vltava topics offsets orders --at 2026-01-31T12:00:00     the first record at or after this time")]
pub(crate) struct Offsets {
    /// Topics, each with an optional list of partitions [default: all topics except internal topics].
    #[arg(value_name = "TOPIC[:PARTITION,…]", value_parser = parse::topic_and_partitions)]
    topics: Vec<(String, Option<Vec<i32>>)>,
    /// Which offset: earliest, latest, max-timestamp, earliest-local, latest-tiered, earliest-pending-upload, or a time.
    #[arg(long, value_name = "POINT", value_parser = parse::offset_spec)]
    at: Option<OffsetSpec>,
    /// Use the read_committed isolation level.
    #[arg(long)]
    committed: bool,
}

impl Offsets {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let partitions = self.partitions(admin, &mut report).await?;
        match self.at {
            Some(spec) => self.one(admin, partitions, spec, &mut report).await,
            None => self.both_ends(admin, partitions, &mut report).await,
        }
        Ok(report)
    }

    /// The partitions that the arguments select. A topic that cannot be described becomes a failure in `report`. A
    /// named partition is returned even if it does not exist, so that the request for its offset reports the error.
    async fn partitions(&self, admin: &Admin, report: &mut Report) -> Result<Vec<TopicPartition>, Failure> {
        let names: Vec<String> = self.topics.iter().map(|(name, _)| name.clone()).collect();
        let include_internal = false;
        // Without names, this lists all topics except the internal ones.
        let names = named_or_all(admin, &names, include_internal).await?;
        if self.topics.is_empty() {
            // A broker silently omits the topics that the caller's ACLs hide. If there may be such ACLs, this prints a
            // note to standard error.
            crate::hidden::note(admin, security::ResourceType::Topic).await;
        }

        // A topic can be named several times. A mention without partitions is `None`, and selects all of them.
        let mut selections: BTreeMap<&str, Vec<&Option<Vec<i32>>>> = BTreeMap::new();
        for (topic, numbers) in self.topics.iter() {
            selections.entry(topic).or_default().push(numbers);
        }

        let mut partitions = Vec::new();
        for (name, outcome) in admin.describe_topics(names).await {
            // `asked` is empty if no topic was named.
            let asked = selections.remove(name.as_str()).unwrap_or_default();
            match outcome {
                Ok(topic) => {
                    let all = topic.partitions.iter().map(|partition| partition.partition);
                    let chosen: Vec<i32> = match asked.iter().all(|selection| selection.is_some()) && !asked.is_empty()
                    {
                        true => asked.into_iter().flat_map(|selection| selection.clone().unwrap_or_default()).collect(),
                        false => all.collect(),
                    };
                    partitions.extend(chosen.into_iter().map(|index| TopicPartition::new(name.as_str(), index)));
                }
                Err(error) => report.fail("topic", name, &error),
            }
        }
        Ok(partitions)
    }

    fn isolation(&self) -> IsolationLevel {
        if self.committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted }
    }

    /// Adds each partition's offset for `spec`, which is the value of `--at`.
    async fn one(&self, admin: &Admin, partitions: Vec<TopicPartition>, spec: OffsetSpec, report: &mut Report) {
        let asked = partitions.into_iter().map(|partition| (partition, spec));
        let mut table = Table::new(&["TOPIC", "PARTITION", "OFFSET", "TIME"]);
        let mut rows = Vec::new();
        for (key, outcome) in admin.list_offsets(asked, self.isolation()).await {
            match outcome {
                Ok(listed) => {
                    let at = listed.timestamp_ms.map(time::format);
                    table.row([key.topic.to_string(), key.partition.to_string(), dash(listed.offset), dash(at)]);
                    rows.push(json!({
                        "topic": *key.topic, "partition": key.partition, "offset": listed.offset,
                        "timestamp_ms": listed.timestamp_ms, "leader_epoch": listed.leader_epoch,
                    }));
                }
                Err(error) => report.fail("partition", key, &error),
            }
        }
        report.table(&table, "no partitions");
        report.set("offsets", Value::Array(rows));
    }

    /// Adds each partition's first offset and the offset of its next record.
    async fn both_ends(&self, admin: &Admin, partitions: Vec<TopicPartition>, report: &mut Report) {
        let ask = |spec| {
            let asked = partitions.iter().map(move |partition| (partition.clone(), spec));
            admin.list_offsets(asked, self.isolation())
        };
        let mut first = ask(OffsetSpec::Earliest).await;
        let next = ask(OffsetSpec::Latest).await;

        let mut table = Table::new(&["TOPIC", "PARTITION", "FIRST", "NEXT", "RECORDS"]);
        let mut rows = Vec::new();
        for (key, next) in next {
            let Some(first) = first.remove(&key) else { continue };
            match first.and_then(|first| Ok((first.offset, next?.offset))) {
                Ok((first, next)) => {
                    // This counts offsets, including those of compacted records and control records.
                    let between = first.zip(next).map(|(first, next)| next - first);
                    let place = [key.topic.to_string(), key.partition.to_string()];
                    table.row(place.into_iter().chain([dash(first), dash(next), dash(between)]));
                    rows.push(json!({
                        "topic": *key.topic, "partition": key.partition, "earliest": first, "latest": next,
                    }));
                }
                Err(error) => report.fail("partition", key, &error),
            }
        }
        report.table(&table, "no partitions");
        report.set("offsets", Value::Array(rows));
    }
}
