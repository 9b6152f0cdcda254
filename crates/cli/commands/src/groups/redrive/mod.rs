//! `vltava groups redrive GROUP`: sends the dead letters of a share group (KIP-1191) back to their partitions.
//!
//! A dead letter never has the record's headers, and often no key or value, so the original record is read again.
//! Progress is the committed offset of a consumer group. It moves past a dead letter only after the record is stored.

mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::pairs::{default, set};
use types::{TopicPartition, Uuid};
use vltava_client::{
    Admin, CommittedOffset, ConfigResource, ConsumerRecord, Delivery, DescribeConfigs, Producer, ProducerConfig,
    ProducerRecord,
};

use super::partitions_of;
use reader::Reader;

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
/// The dead letters between two commits. An interrupted run repeats at most this many.
const COMMIT_INTERVAL: usize = 500;
/// A leader change can write a dead letter twice. This many records are remembered to send each once.
const MAX_REMEMBERED: usize = 100_000;
/// The producer's size limits. The topic's own limit decides whether a record fits.
const MAX_RECORD_BYTES: usize = 128 << 20;

/// Send the dead letters of a share group back to their topics.
#[derive(Debug, Args)]
#[command(
    after_help = "Each record is appended to its original partition with its key, value and headers, so every group that
reads the topic receives it again. The next run continues after the last dead letter that was sent.

Examples:
  vltava groups redrive workers                  count the dead letters
  vltava groups redrive workers --execute"
)]
pub(crate) struct Redrive {
    /// The share group.
    group: String,
    /// The dead letter topic [default: the group's errors.deadletterqueue.topic.name].
    #[arg(long)]
    topic: Option<String>,
    /// Send at most this many records.
    #[arg(short = 'n', long, value_name = "RECORDS")]
    count: Option<u64>,
    /// If the original record is gone, send the dead letter's copy of its key and value, without headers.
    #[arg(long)]
    use_copies: bool,
    /// Skip dead letters whose record cannot be restored, instead of stopping there.
    #[arg(long)]
    skip_missing: bool,
    /// Trust the offset in a dead letter that has neither a topic id nor a copy, as Apache Kafka writes it.
    #[arg(long)]
    allow_unverified: bool,
    /// Also send to compacted topics, where a record replaces any newer value of its key.
    #[arg(long)]
    allow_compacted: bool,
    /// Also send to this topic, in which the group has no offsets. Repeat the flag for more topics.
    #[arg(long, value_name = "TOPIC")]
    allow_topic: Vec<String>,
    /// Send the records. Without this flag, they are only counted.
    #[arg(long)]
    execute: bool,
}

struct Run<'a> {
    options: &'a Redrive,
    admin: Admin,
    producer: Producer,
    /// The consumer group that stores the progress.
    progress_group: String,
    letters: Reader,
    originals: Reader,
    seen: BTreeSet<(TopicPartition, i64)>,
    /// The topics that have passed `check_target`.
    checked: BTreeSet<String>,
    /// Records that are not yet confirmed, with the offsets of their dead letters. A dry run has no deliveries.
    in_flight: Vec<(i64, TopicPartition, Option<Delivery>)>,
    left: u64,
    sent: BTreeMap<TopicPartition, u64>,
    skipped: u64,
}

impl Redrive {
    pub(crate) fn run(self, connect: &Connect) -> Result<ExitCode, Failure> {
        Ok(block_on(self.redrive(connect))?.print(connect.json)?)
    }

    async fn redrive(&self, connect: &Connect) -> Result<Report, Failure> {
        let mut settings = connect.settings(&[])?;
        set(&mut settings.pairs, "acks", "all");
        set(&mut settings.pairs, "transactional.id", "");
        for key in ["max.request.size", "buffer.memory"] {
            default(&mut settings.pairs, key, &MAX_RECORD_BYTES.to_string());
        }
        let (config, warnings) =
            ProducerConfig::from_properties(settings.pairs.clone()).map_err(|error| connect.explain(&error))?;
        settings.warn(&warnings);
        let admin = settings.admin(config.client.clone())?;
        let topic = match &self.topic {
            Some(topic) => topic.clone(),
            None => config_value(&admin, ConfigResource::group(&self.group), TOPIC_KEY).await?,
        };
        if topic.is_empty() {
            return Err(Failure::new(format!(
                "the group has no `{TOPIC_KEY}`: name its dead letter topic with --topic"
            )));
        }
        let mut report = Report::new();
        let partitions =
            partitions_of(&admin, &[(topic, None)], &mut |topic, error| report.fail("topic", topic, &error)).await;
        let mut run = Run {
            options: self,
            producer: Producer::new(config)?,
            progress_group: format!("vltava-redrive.{}", self.group),
            letters: Reader::new(&admin),
            originals: Reader::new(&admin),
            admin,
            seen: BTreeSet::new(),
            checked: BTreeSet::new(),
            in_flight: Vec::new(),
            left: self.count.unwrap_or(u64::MAX),
            sent: BTreeMap::new(),
            skipped: 0,
        };
        for (partition, range) in run.pending(&partitions).await? {
            if let Err(failure) = run.partition(&partition, range).await {
                report.refuse("partition", partition, failure);
            }
        }
        run.summarize(&mut report);
        Ok(report)
    }

    /// Checks that the record at a dead letter's offset, in the topic with this id, is its original.
    fn original(
        &self,
        letter: &ConsumerRecord,
        found: ConsumerRecord,
        topic_id: Uuid,
    ) -> Result<ConsumerRecord, &'static str> {
        let expected_id = header(letter, "vltava.dlq.topic.id");
        let expected_epoch = header(letter, "vltava.dlq.leader.epoch").and_then(|it| it.parse::<i32>().ok());
        if has_copy(letter) && (&found.key, &found.value) != (&letter.key, &letter.value) {
            Err("differs from the dead letter's copy")
        } else if expected_id.is_some_and(|id| id.parse::<Uuid>().ok() != Some(topic_id)) {
            Err("is not the original, because the topic was recreated")
        } else if expected_epoch.zip(found.leader_epoch).is_some_and(|(expected, actual)| expected != actual) {
            Err("is not the original, because the log was truncated")
        } else if expected_id.is_none() && !has_copy(letter) && !self.allow_unverified {
            Err("cannot be verified (if the topic was neither recreated nor truncated, add --allow-unverified)")
        } else if found.headers.iter().any(|header| str::from_utf8(&header.key).is_err()) {
            Err("has a header name that is not UTF-8")
        } else {
            Ok(found)
        }
    }
}

impl Run<'_> {
    /// The offsets to read. The ends are fixed first, so that a record that fails again waits for the next run.
    async fn pending(&self, partitions: &[TopicPartition]) -> Result<Vec<(TopicPartition, Range<i64>)>, Failure> {
        let mut committed = self.admin.list_group_offsets(&self.progress_group, Some(partitions)).await?;
        let mut pending = Vec::new();
        for partition in partitions {
            let stored = self.letters.offsets(partition).await?;
            let next = committed.remove(partition).transpose()?.flatten().map(|it| it.offset);
            let start = next.filter(|next| (stored.start..=stored.end).contains(next)).unwrap_or(stored.start);
            pending.push((partition.clone(), start..stored.end));
        }
        Ok(pending)
    }

    async fn partition(&mut self, partition: &TopicPartition, mut range: Range<i64>) -> Result<(), Failure> {
        // This finds a missing permission before a record is sent, and renews the offset's retention.
        self.commit(partition, range.start).await?;
        while !range.is_empty() && self.left > 0 {
            let mut result = self.send_some(partition, &mut range).await;
            for (offset, target, delivery) in std::mem::take(&mut self.in_flight) {
                match if let Some(delivery) = delivery { delivery.await.map(drop) } else { Ok(()) } {
                    Ok(()) => *self.sent.entry(target).or_default() += 1,
                    Err(error) if offset < range.start => (range.start, result) = (offset, Err(error.into())),
                    Err(_) => {}
                }
            }
            self.commit(partition, range.start).await?;
            result.map_err(|failure| failure.about(format!("stopped at offset {}", range.start)))?;
        }
        Ok(())
    }

    /// Moves the start of the range past each dead letter that it has handled.
    async fn send_some(&mut self, partition: &TopicPartition, range: &mut Range<i64>) -> Result<(), Failure> {
        while !range.is_empty() && self.left > 0 && self.in_flight.len() < COMMIT_INTERVAL {
            let Some(letter) = self.letters.first(partition, range.clone()).await? else {
                range.start = range.end;
                break;
            };
            let next = letter.offset + 1;
            if header(&letter, "__dlq.errors.group") == Some(self.options.group.as_str()) {
                self.send(letter).await?;
            }
            range.start = next;
        }
        Ok(())
    }

    async fn send(&mut self, letter: ConsumerRecord) -> Result<(), Failure> {
        let Some((target, offset)) = source(&letter) else {
            return self.skip("a dead letter has no valid topic, partition and offset headers");
        };
        let (position, found) = (letter.offset, self.originals.first(&target, offset..offset + 1).await?);
        if self.seen.len() >= MAX_REMEMBERED {
            self.seen.clear();
        }
        let checked = match found {
            Some(found) => self.options.original(&letter, found, self.originals.topic_id(&target.topic).await?),
            None => Err("was deleted or aborted"),
        };
        let record = match checked {
            Ok(_) if !self.seen.insert((target.clone(), offset)) => return Ok(()),
            Ok(original) => original,
            Err(_) if self.options.use_copies && has_copy(&letter) => ConsumerRecord { headers: Vec::new(), ..letter },
            Err(reason) => {
                let copy =
                    if has_copy(&letter) { "; --use-copies sends its key and value without headers" } else { "" };
                return self.skip(&format!("the record at offset {offset} of {target} {reason}{copy}"));
            }
        };
        if !self.check_target(&target.topic).await? {
            let topic = &target.topic;
            return self
                .skip(&format!("the group has no offsets in {topic}; --allow-topic sends to that topic anyway"));
        }
        let mut headers = Vec::new();
        for header in &record.headers {
            headers.push((str::from_utf8(&header.key)?, header.value.as_deref()));
        }
        // The timestamp is the present, because retention could delete a record with its old one at once.
        let outgoing = ProducerRecord::to(&target.topic).partition(target.partition).headers(&headers);
        let outgoing = ProducerRecord { key: record.key.as_deref(), value: record.value.as_deref(), ..outgoing };
        let delivery = if self.options.execute { Some(self.producer.send(outgoing).await?) } else { None };
        self.in_flight.push((position, target, delivery));
        self.left -= 1;
        Ok(())
    }

    fn skip(&mut self, reason: &str) -> Result<(), Failure> {
        let reason = terminal::visible(reason);
        if !self.options.skip_missing {
            return Err(Failure::new(format!("{reason}; --skip-missing continues without it")));
        }
        terminal::warn(&format!("skipped: {reason}"));
        self.skipped += 1;
        Ok(())
    }

    /// Returns false for a topic that the group does not read. Any producer of the dead letter topic can forge a
    /// letter, which this command would send with the operator's permissions.
    async fn check_target(&mut self, topic: &str) -> Result<bool, Failure> {
        if self.checked.contains(topic) {
            return Ok(true);
        }
        if !self.options.allow_topic.iter().any(|it| it == topic) {
            let offsets = self.admin.list_share_group_offsets(&self.options.group).await?;
            if !offsets.keys().any(|it| &*it.topic == topic) {
                return Ok(false);
            }
        }
        if !self.options.allow_compacted
            && config_value(&self.admin, ConfigResource::topic(topic), "cleanup.policy").await?.contains("compact")
        {
            let risk = "a record would replace any newer value of its key";
            return Err(Failure::new(format!("{topic} is compacted, so {risk}; --allow-compacted sends it anyway")));
        }
        self.checked.insert(topic.to_owned());
        Ok(true)
    }

    async fn commit(&self, partition: &TopicPartition, offset: i64) -> Result<(), Failure> {
        if !self.options.execute {
            return Ok(());
        }
        let (group, offsets) = (&self.progress_group, [(partition.clone(), CommittedOffset::new(offset))]);
        let committed = self.admin.alter_group_offsets(group, offsets).await.and_then(|it| it.into_values().collect());
        committed.map_err(|error| Failure::from(error).about(format!("cannot store the progress in the group {group}")))
    }

    fn summarize(&self, report: &mut Report) {
        let (mut table, mut rows) = (Table::new(&["TOPIC", "PARTITION", "RECORDS"]), Vec::new());
        for (TopicPartition { topic, partition }, records) in &self.sent {
            table.row([topic.to_string(), partition.to_string(), records.to_string()]);
            rows.push(json!({ "topic": **topic, "partition": partition, "records": records }));
        }
        report.table(&table, "no records to send");
        let total: u64 = self.sent.values().sum();
        match (total, self.options.execute) {
            (0, _) => {}
            (_, true) => report.line(format!("{} sent", counted(total, "record"))),
            (_, false) => report.line("nothing was changed: add --execute to send these records"),
        }
        report.set("partitions", Value::Array(rows));
        report.set("records", total);
        report.set("skipped", self.skipped);
        report.set("executed", self.options.execute);
    }
}

/// The value of a key, or the empty string.
async fn config_value(admin: &Admin, resource: ConfigResource, key: &str) -> Result<String, Failure> {
    let described = admin.describe_configs([resource], DescribeConfigs::default()).await.into_values().next();
    let entries = described.transpose().map_err(|error| Failure::from(error).about(format!("cannot read `{key}`")))?;
    Ok(entries.into_iter().flatten().find(|it| it.name == key).and_then(|it| it.value).unwrap_or_default())
}

fn has_copy(letter: &ConsumerRecord) -> bool {
    letter.key.is_some() || letter.value.is_some()
}

fn header<'a>(letter: &'a ConsumerRecord, name: &str) -> Option<&'a str> {
    let found = letter.headers.iter().rfind(|it| it.key[..] == *name.as_bytes())?;
    str::from_utf8(found.value.as_deref()?).ok()
}

/// The partition and the offset of the original record.
fn source(letter: &ConsumerRecord) -> Option<(TopicPartition, i64)> {
    let partition = TopicPartition::new(
        header(letter, "__dlq.errors.topic")?,
        header(letter, "__dlq.errors.partition")?.parse().ok()?,
    );
    Some((
        partition,
        header(letter, "__dlq.errors.offset")?.parse().ok().filter(|offset| (0..i64::MAX).contains(offset))?,
    ))
}
