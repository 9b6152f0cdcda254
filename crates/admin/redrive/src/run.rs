//! One redrive: it reads the letters in rounds, sends their records, and commits its progress after each round.
//!
//! A *letter* is a record of the dead letter topic. It names the partition and the offset of its *original*, which a
//! share group has given up, and may have a *copy* of that record's key and value.

use std::collections::{BTreeMap, BTreeSet};

use types::{ErrorCode, Offset, TimestampMs, TopicPartition};
use vltava_client::AclOperation::{Describe, DescribeConfigs as ReadConfigs, Read};
use vltava_client::AclResourceType::{self, Group, Topic};
use vltava_client::IsolationLevel::ReadCommitted;
use vltava_client::{Admin, ConfigResource, ConsumerRecord, Delivery, DescribeConfigs, ProducerConfig, SendError};

use crate::lock::Lock;
use crate::marks::{self, Marks};
use crate::progress::MAX_SPAN;
use crate::reader::Reader;
use crate::sender::{self, Sender};
use crate::{Error, Letter, Mismatch, Pending, pending, progress_group};

/// The only headers of a record that its copy in a letter has. They name the schemas of its key and its value.
const SCHEMA_HEADERS: [&str; 2] = ["__key_schema_id", "__value_schema_id"];

/// The limits of a round.
const MAX_ROUND_RECORDS: usize = 500;
const MAX_ROUND_BYTES: usize = 1 << 20;
/// A leader change can write a dead letter twice. This many records are remembered to send each once.
const MAX_REMEMBERED: usize = 100_000;
/// An earlier run may have handled the first of the two, so a run also reads this many letters before its start. A
/// broker repeats at most a batch of 1,000.
const LOOK_BACK: Offset = 2_000;

/// What to send. The default only counts.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The share group.
    pub group: String,
    /// The dead letter topic, if not the group's.
    pub topic: Option<String>,
    /// Send at most this many records.
    pub count: Option<u64>,
    /// If the original record is gone, send the dead letter's copy.
    pub use_copies: bool,
    /// Skip dead letters whose record cannot be restored.
    pub skip_missing: bool,
    /// Skip the dead letters with these partition numbers and offsets.
    pub skip: Vec<(i32, Offset)>,
    /// Trust the offset in a dead letter that has neither a topic id nor a copy.
    pub allow_unverified: bool,
    /// Also send to compacted topics.
    pub allow_compacted: bool,
    /// Also send to these topics, in which the group has no offsets.
    pub allow_topics: Vec<String>,
    /// Send the records, and store the progress.
    pub execute: bool,
}

/// What a redrive has done, or would do.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of records for each partition that they went to.
    pub sent: BTreeMap<TopicPartition, u64>,
    /// The number of dead letters that were skipped.
    pub skipped: u64,
    /// The partitions of the dead letter topic that were not finished.
    pub stops: Vec<Stop>,
}

/// Where the next redrive continues in a partition, and why this one has not.
#[derive(Debug)]
pub struct Stop {
    /// The partition of the dead letter topic.
    pub partition: TopicPartition,
    /// The offset of the dead letter, for [`Options::skip`]. `None` if the progress could not be stored.
    pub offset: Option<Offset>,
    /// The cause.
    pub error: Error,
}

/// A record that is not yet confirmed.
struct InFlight {
    /// The offset of its dead letter.
    position: Offset,
    target: TopicPartition,
    /// The record to send. Its offset is that of the original.
    record: ConsumerRecord,
    /// `None` in a dry run.
    begun: Option<Result<Delivery, SendError>>,
}

struct Run<'a> {
    options: &'a Options,
    admin: &'a Admin,
    on_skip: &'a mut (dyn FnMut(&Error) + Send),
    sender: Sender,
    /// `None` in a dry run.
    lock: Option<Lock>,
    marks: Marks,
    letters: Reader,
    originals: Reader,
    /// The originals that this run has sent, by partition and offset.
    seen: BTreeSet<(TopicPartition, Offset)>,
    /// The originals that earlier runs have met among the last letters of the present partition.
    met: BTreeSet<(TopicPartition, Offset)>,
    /// The topics that have passed `check_target`.
    checked: BTreeSet<String>,
    /// The ids that mirrored topics had in earlier clusters, separated by commas.
    former_ids: BTreeMap<String, String>,
    in_flight: Vec<InFlight>,
    /// How many more records the run may send.
    left: u64,
    outcome: Outcome,
}

/// The value of the group's `errors.deadletterqueue.topic.name`.
pub async fn dead_letter_topic(admin: &Admin, group: &str) -> Result<Option<String>, Error> {
    let topic = config_value(admin, Group, group, "errors.deadletterqueue.topic.name").await?;
    Ok(Some(topic).filter(|topic| !topic.is_empty()))
}

/// Runs a redrive. `on_skip` gets the cause for each letter that [`Options::skip_missing`] skips.
///
/// The producer's `max.request.size` and `buffer.memory` should be [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES).
pub async fn run(
    admin: &Admin,
    producer: ProducerConfig,
    options: &Options,
    on_skip: &mut (dyn FnMut(&Error) + Send),
) -> Result<Outcome, Error> {
    let topic = match &options.topic {
        Some(topic) => topic.clone(),
        None => dead_letter_topic(admin, &options.group).await?.ok_or(Error::NoTopic)?,
    };
    let sender = Sender::new(producer.clone())?;
    let marks = Marks::new(admin, producer.client.clone());
    // A missing topic or permission has a clearer error here than in the group's protocol.
    let partitions = pending(admin, &options.group, &topic).await?;
    let lock = match options.execute {
        true => Some(Lock::take(producer.client, progress_group(&options.group), &topic, admin.timeout()).await?),
        false => None,
    };
    let mut run = Run {
        options,
        admin,
        on_skip,
        sender,
        lock,
        marks,
        letters: Reader::new(admin, ReadCommitted),
        originals: Reader::new(admin, ReadCommitted),
        seen: BTreeSet::new(),
        met: BTreeSet::new(),
        checked: BTreeSet::new(),
        former_ids: BTreeMap::new(),
        in_flight: Vec::new(),
        left: options.count.unwrap_or(u64::MAX),
        outcome: Outcome::default(),
    };
    // Another run may have ended before this one got the lock.
    let partitions = if options.execute { pending(admin, &options.group, &topic).await } else { Ok(partitions) };
    let outcome = run.partitions(partitions).await;
    if let Some(lock) = run.lock {
        lock.release().await;
    }
    outcome
}

impl Run<'_> {
    /// The ends of the partitions are fixed already, so a record that fails again waits for the next run.
    async fn partitions(&mut self, partitions: Result<Vec<Pending>, Error>) -> Result<Outcome, Error> {
        for mut pending in partitions? {
            if let Err((offset, error)) = self.partition(&mut pending).await {
                self.outcome.stops.push(Stop { partition: pending.partition, offset, error });
            }
        }
        Ok(std::mem::take(&mut self.outcome))
    }

    /// Redrives one partition of the dead letter topic. An error has the offset of the letter at which it has stopped,
    /// or `None` if the progress could not be stored.
    async fn partition(&mut self, pending: &mut Pending) -> Result<(), (Option<Offset>, Error)> {
        if pending.offsets.is_empty() || self.left == 0 {
            // This renews the offset's retention in Apache Kafka.
            return if pending.is_new { Ok(()) } else { self.commit(pending).await.map_err(|error| (None, error)) };
        }
        self.look_back(pending).await.map_err(|error| (None, error))?;
        while !pending.offsets.is_empty() && self.left > 0 {
            // This commit also finds a missing permission or a lost lock before a record is sent.
            let now_ms = vltava_client::environment::clock().now_ms();
            let unsure_since_ms = pending.unsure_since_ms.or(Some(now_ms));
            self.commit(&Pending { unsure_since_ms, ..pending.clone() }).await.map_err(|error| (None, error))?;
            // The records in flight are awaited and the progress is stored even if the round has failed.
            let mut result = self.send_round(pending).await;
            for InFlight { position, target, record, begun } in std::mem::take(&mut self.in_flight) {
                let stored = match begun {
                    Some(begun) => self.sender.finish(&target, &record, begun).await,
                    None => Ok(()),
                };
                match stored {
                    Ok(()) => *self.outcome.sent.entry(target).or_default() += 1,
                    Err(error) => {
                        // After a timeout, for example, the record may be stored all the same.
                        if !error.is_missing() {
                            pending.unsure_since_ms.get_or_insert(now_ms);
                        }
                        // The round has counted the record as sent, so that is undone.
                        self.left += 1;
                        self.seen.remove(&(target, record.offset));
                        let Err(error) = self.skip(error) else { continue };
                        // The progress returns to the earliest failed letter, whose error the partition reports.
                        pending.handled.remove(&position);
                        if position < pending.offsets.start {
                            pending.offsets.start = position;
                            result = Err(error);
                        }
                    }
                }
            }
            // The committed offset covers the letters before the start, so only the later ones stay listed.
            pending.handled = pending.handled.split_off(&pending.offsets.start);
            pending.unsure_since_ms.take_if(|_| pending.offsets.is_empty());
            self.commit(pending).await.map_err(|error| (None, error))?;
            result.map_err(|error| (Some(pending.offsets.start), error))?;
        }
        Ok(())
    }

    /// Notes the originals of the last letters that earlier runs have handled.
    async fn look_back(&mut self, pending: &Pending) -> Result<(), Error> {
        self.met.clear();
        let end = pending.handled.last().map_or(pending.offsets.start, |last| last + 1);
        let mut next = (pending.offsets.start - LOOK_BACK).max(0);
        while let Some(letter) = self.letters.first(&pending.partition, next..end).await? {
            next = letter.offset + 1;
            if letter.offset < pending.offsets.start || pending.handled.contains(&letter.offset) {
                self.met.extend(Letter(&letter).source());
            }
        }
        Ok(())
    }

    /// Queues the records of the next letters, up to the limits of a round.
    /// Moves the start of the offsets past each dead letter that it has handled.
    async fn send_round(&mut self, pending: &mut Pending) -> Result<(), Error> {
        // The metadata of a commit can list handled letters only within this span.
        let end = pending.offsets.end.min(pending.offsets.start.saturating_add(MAX_SPAN));
        let mut bytes = 0;
        while self.left > 0 && self.in_flight.len() < MAX_ROUND_RECORDS && bytes < MAX_ROUND_BYTES {
            // `first` returns the first committed record in the range, or `None` if the range has none.
            let Some(letter) = self.letters.first(&pending.partition, pending.offsets.start..end).await? else {
                pending.offsets.start = end;
                break;
            };
            let position = letter.offset;
            // If this letter fails, the start stays at it. Several groups may share a dead letter topic.
            pending.offsets.start = position;
            if Letter(&letter).group() == Some(self.options.group.as_str()) && !pending.handled.contains(&position) {
                if self.options.skip.contains(&(pending.partition.partition, position)) {
                    self.outcome.skipped += 1;
                } else {
                    // Apache Kafka lets the progress expire, so there a missing one does not prove a first run.
                    if pending.is_new && Letter(&letter).is_from_apache_kafka() {
                        pending.unsure_since_ms = Some(0);
                    }
                    match self.send(letter, pending.unsure_since_ms).await {
                        Ok(size) => bytes += size,
                        Err(error) => self.skip(error)?,
                    }
                }
                pending.handled.insert(position);
            }
            pending.offsets.start = position + 1;
        }
        Ok(())
    }

    /// Queues a letter's original, or its copy if the options allow that, for the partition that the original was in.
    /// Returns the size of the record, or 0 if this run or an earlier one has sent it already.
    async fn send(&mut self, letter: ConsumerRecord, unsure_since_ms: Option<TimestampMs>) -> Result<usize, Error> {
        let (target, offset) = Letter(&letter).source().ok_or(Error::NoSource)?;
        let position = letter.offset;
        let (mut record, is_original) =
            match (self.original(Letter(&letter), &target, offset).await?, Letter(&letter).copy()) {
                (Ok(original), _) => (original, true),
                (Err(_), Some((key, value))) if self.options.use_copies => {
                    // The letter's other headers describe the failed delivery, and do not belong to the record.
                    let mut copy = ConsumerRecord { key, value, offset, ..letter };
                    copy.headers.retain(|header| SCHEMA_HEADERS.iter().any(|name| header.key == *name));
                    (copy, false)
                }
                (Err(reason), copy) => {
                    return Err(Error::NoOriginal { partition: target, offset, reason, has_copy: copy.is_some() });
                }
            };

        self.check_target(&target.topic).await?;
        marks::mark(&mut record, &self.options.group);
        let since_ms = if self.met.contains(&(target.clone(), offset)) { Some(0) } else { unsure_since_ms };
        // A copy may have gone to a recreated topic, in which the original's offset means nothing.
        let first = if is_original { offset + 1 } else { 0 };
        if let Some(since_ms) = since_ms
            && self.marks.contain(&target, &record, first, since_ms).await?
        {
            return Ok(0);
        }

        // Forgetting the originals bounds the memory. At worst, a letter that was written twice is sent twice.
        if self.seen.len() >= MAX_REMEMBERED {
            self.seen.clear();
        }
        // Only a verified original is certainly the same record as an earlier one with its offset.
        if is_original && !self.seen.insert((target.clone(), offset)) {
            return Ok(0);
        }

        // `begin` passes the record to the producer, and does not wait for the acknowledgement. An error that concerns
        // only this record stays in `begun`, because `finish` retries a record that is too large or invalid.
        let begun = match self.options.execute {
            true => Some(self.sender.begin(&target, &record).await),
            false => None,
        };
        if let Some(Err(error)) = &begun
            && !sender::is_about_record(error)
        {
            // The error affects all records, so the round ends. Each further record could wait for `max.block.ms` too.
            self.seen.remove(&(target, offset));
            return Err(error.clone().into());
        }

        let size = sender::size_of(&record);
        self.in_flight.push(InFlight { position, target, record, begun });
        self.left -= 1;
        Ok(size)
    }

    /// Reads and verifies a letter's original. The outer error is a failed read, and the inner one says why the record
    /// at that offset must not be sent.
    async fn original(
        &mut self,
        letter: Letter<'_>,
        source: &TopicPartition,
        offset: Offset,
    ) -> Result<Result<ConsumerRecord, Mismatch>, Error> {
        let Some(found) = self.originals.first(source, offset..offset + 1).await? else {
            return Ok(Err(Mismatch::Deleted));
        };
        // If an ACL is missing, `of_topic` makes the error name the operation `Read` and the topic.
        let topic_id = self
            .originals
            .topic_id(&source.topic)
            .await
            .map_err(|error| Error::of_topic(source, error, Read, &source.topic))?;
        let allow_unverified = self.options.allow_unverified;
        let mut verified = letter.verify(&found, topic_id, allow_unverified);
        if matches!(verified, Err(Mismatch::Recreated)) {
            // The letter names another topic id. A mirror changes the id, but keeps the offsets and leader epochs.
            let ids = self.former_ids(&source.topic).await?.split(',').filter_map(|id| id.parse().ok());
            let mut results = ids.map(|id| letter.verify(&found, id, allow_unverified));
            verified = results.find(|result| !matches!(result, Err(Mismatch::Recreated))).unwrap_or(verified);
        }
        if let Err(mismatch) = verified {
            return Ok(Err(mismatch));
        }
        // The producer takes header names only as text.
        let has_text_names = found.headers.iter().all(|header| str::from_utf8(&header.key).is_ok());
        Ok(if has_text_names { Ok(found) } else { Err(Mismatch::HeaderName) })
    }

    /// The ids that a mirror's copy has had in earlier clusters, separated by commas. Empty for any other topic.
    async fn former_ids(&mut self, topic: &str) -> Result<&str, Error> {
        if !self.former_ids.contains_key(topic) {
            let ids = config_value(self.admin, Topic, topic, "vltava.former.topic.ids").await?;
            self.former_ids.insert(topic.to_owned(), ids);
        }
        Ok(&self.former_ids[topic])
    }

    /// Counts the letter as skipped if `skip_missing` is set and the error means that its record cannot be restored.
    /// Otherwise it returns the error.
    fn skip(&mut self, error: Error) -> Result<(), Error> {
        if !self.options.skip_missing || !error.is_missing() {
            return Err(error);
        }
        (self.on_skip)(&error);
        self.outcome.skipped += 1;
        Ok(())
    }

    /// Rejects a topic that the group does not read. Any producer of the dead letter topic can forge a letter, which a
    /// redrive would send with the operator's permissions.
    /// It also rejects a compacted topic, in which the record would replace a newer value of its key.
    async fn check_target(&mut self, topic: &str) -> Result<(), Error> {
        if self.checked.contains(topic) {
            return Ok(());
        }
        if !self.options.allow_topics.iter().any(|allowed| allowed == topic) {
            let offsets = self.admin.list_share_group_offsets(&self.options.group).await;
            let offsets = offsets.map_err(|error| {
                Error::of_call("cannot read the group's offsets", error, Describe, &[(Group, &self.options.group)])
            })?;
            if !offsets.keys().any(|key| &*key.topic == topic) {
                return Err(Error::ForeignTopic(topic.to_owned()));
            }
        }
        if !self.options.allow_compacted
            && config_value(self.admin, Topic, topic, "cleanup.policy").await?.contains("compact")
        {
            return Err(Error::Compacted(topic.to_owned()));
        }
        self.checked.insert(topic.to_owned());
        Ok(())
    }

    /// Stores a partition's progress as a committed offset of the progress group, which is a consumer group named
    /// after the share group. The offset's metadata lists the handled letters after it. A dry run stores nothing.
    async fn commit(&mut self, pending: &Pending) -> Result<(), Error> {
        let Some(lock) = &mut self.lock else { return Ok(()) };
        match lock.commit(&pending.partition, pending.to_committed(true)).await {
            // `offset.metadata.max.bytes` is too small for the list.
            Err(Error::Progress { code: Some(ErrorCode::OffsetMetadataTooLarge), .. }) => {
                lock.commit(&pending.partition, pending.to_committed(false)).await
            }
            result => result,
        }
    }
}

/// The value of a key, or the empty string.
async fn config_value(admin: &Admin, kind: AclResourceType, name: &str, key: &str) -> Result<String, Error> {
    let resource = if kind == Group { ConfigResource::group(name) } else { ConfigResource::topic(name) };
    let described = admin.describe_configs([resource], DescribeConfigs::default()).await.into_values().next();
    let failed = |error| Error::of_call(format!("cannot read `{key}`"), error, ReadConfigs, &[(kind, name)]);
    let entries = described.transpose().map_err(failed)?;
    Ok(entries.into_iter().flatten().find(|entry| entry.name == key).and_then(|entry| entry.value).unwrap_or_default())
}
