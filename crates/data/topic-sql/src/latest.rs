//! `TOPIC@latest`: the newest record of each key, without the deleted keys.
//!
//! For a standing query, a record takes effect in the step of its timestamp, by the rules in `steps.rs`. So a step that
//! runs late gets the values that it would have got on time.
//!
//! For a captured table, it has the table's current rows: a delete event, a truncate event and the end of a new read
//! remove rows too.
//!
//! A key's last record can be of any age, so a log that has lost its oldest records fails the query.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use formats::Decoder;
use formats::data::read::End;
use parking_lot::Mutex;
use types::Offset;
use vltava_client::ConsumerRecord;

use crate::decode::{Decoding, Part};
use crate::error::{Error, Result};
use crate::fields::Opened;
use crate::reads::WholeReads;
use crate::session::Session;
use crate::steps::{MAX_CLOCK_SKEW_MS, lookahead_ms};
use crate::topic::{Ranges, Records, Topic};
use crate::{reads, row};

/// What a record and its entry take besides their bytes.
const ENTRY_BYTES: usize = size_of::<ConsumerRecord>() + 100;
/// After reading this many records beyond the step, an update starts a new read without their partitions.
const MAX_IGNORED_RECORDS: usize = 5_000;
/// The records that wait for a later step may take this part of the query's memory.
const EARLY_MEMORY_DIVISOR: u64 = 16;
/// A record or a run is late if it is this long after a step's end.
const LATE_MS: i64 = 5_000;

/// A record's key, after a number that decides the order of the rows. For a caller with masks that is a hash, because
/// the order of the keys would tell something about masked ones.
pub(crate) type Key = (u64, Bytes);

/// The records are kept undecoded, so a replaced record never fails a query.
#[derive(Default)]
pub(crate) struct Latest {
    pub(crate) topic_id: String,
    /// Whether the topic has Debezium's change events. Their keys, and the values without a key, are decoded.
    is_captured: bool,
    decoder: Option<Decoder>,
    /// The offset of each partition's last truncate event.
    truncated: BTreeMap<i32, Offset>,
    whole_reads: WholeReads,
    /// Whether the topic is known to be a table whose keys are meant to expire.
    expires_keys: bool,
    /// Tombstones stay, because another partition may have an older record of their key.
    records: BTreeMap<Key, ConsumerRecord>,
    hasher: RandomState,
    /// Where the next update starts in each partition.
    positions: BTreeMap<i32, Offset>,
    /// The log start offsets at the last update.
    starts: BTreeMap<i32, Offset>,
    pub(crate) reserved_bytes: usize,
    /// The records that were read before their steps, by timestamp, partition and offset, and their size.
    early: BTreeMap<(i64, i32, Offset), ConsumerRecord>,
    early_bytes: usize,
    /// How far beyond its end a step looks for its records.
    lookahead_ms: i64,
    /// For each partition that was not read to its end, a time in the first step that must read on.
    pending_ms: BTreeMap<i32, i64>,
    /// Whether a row may have changed since the table's last run.
    pub(crate) has_changed: bool,
    /// Whether an offset had no record, as after compaction.
    has_gaps: bool,
    /// The time just before the offsets were first looked up for a step. They serve all steps that were due by then.
    seen_at_ms: i64,
    /// The high watermarks at that time which the last stable offsets have not reached yet.
    awaited: BTreeMap<i32, Offset>,
}

impl Latest {
    pub(crate) fn new(is_captured: bool, decoder: Option<Decoder>) -> Latest {
        Latest { is_captured, decoder, ..Latest::default() }
    }

    /// Reads the records before `step_end_ms` that the table lacks, and returns the topic as it is now.
    pub(crate) fn update(&mut self, session: &Session, topic: &Topic, step_end_ms: i64) -> Result<Topic> {
        // During the long first read, compaction may remove a key's record for one beyond the read's end.
        if self.positions.is_empty() {
            self.read(session, &topic.refreshed(session)?, step_end_ms)?;
        }
        let topic = topic.refreshed(session)?;
        self.read(session, &topic, step_end_ms)?;
        self.check_whole(session, &topic)?;

        // Debezium itself writes a truncate event to only one partition.
        let is_missed = |record: &ConsumerRecord| !self.truncated.contains_key(&record.partition.partition);
        if (1..topic.ranges.len()).contains(&self.truncated.len()) && self.records.values().any(is_missed) {
            session.warn(format!(
                "only some partitions of {0} have a truncate event, so {0}@latest may have rows that the table has lost",
                topic.name
            ))?;
        }
        Ok(topic)
    }

    /// Fails if retention or DeleteRecords may have removed the last record of a key. Compaction does not move the log
    /// start offset.
    fn check_whole(&mut self, session: &Session, topic: &Topic) -> Result<()> {
        let read_again = self.whole_reads.partitions();
        let is_cut = |(partition, start): (&i32, &Offset)| {
            *start > 0 && !read_again.contains(partition) && !self.truncated.contains_key(partition)
        };
        if self.expires_keys || !self.starts.iter().any(is_cut) {
            return Ok(());
        }

        // `compact,delete` asks for keys that expire, but the rows of a database do not.
        let policy = topic.cleanup_policy(session)?;
        self.expires_keys = !self.is_captured && policy.contains("compact") && policy.contains("delete");
        if self.expires_keys {
            return Ok(());
        }
        let name = &topic.name;
        let for_others = "; for another topic, query it without @latest, or set cleanup.policy=compact,delete to let its \
                          keys expire";
        Err(Error::invalid(format!(
            "the oldest records of {name} have been deleted, so {name}@latest would lack the keys that have not changed \
             since; for a captured table, give the topic cleanup.policy=compact, and read the table again with \
             `vltava connect snapshot CONNECTOR TABLE --replace --wait`{}",
            if self.is_captured { "" } else { for_others }
        )))
    }

    /// Updates the table for the step that ends at `end_ms`, and is due at `due_ms`.
    pub(crate) fn advance(&mut self, session: &Session, topic: &Topic, end_ms: i64, due_ms: i64) -> Result<()> {
        let now_ms = session.clock.now_ms();
        self.lookahead_ms = lookahead_ms(due_ms - end_ms);
        let topic = self.update(session, topic, end_ms)?;
        // The awaited offsets stay fixed, because a busy producer always has an open transaction.
        if self.seen_at_ms < due_ms {
            self.seen_at_ms = now_ms;
            self.awaited.clone_from(&topic.held_back);
        }
        self.awaited.retain(|partition, end| topic.holds_back(*partition, *end));

        let name = &topic.name;
        let Some(next_ms) = self.next_change_ms() else { return Ok(()) };
        if self.records.is_empty() && next_ms - end_ms >= LATE_MS {
            session.warn(format!(
                "{name}@latest is empty in the steps before its first record; a query that ends has its current values"
            ))?;
        }
        if self.has_gaps && now_ms - due_ms >= LATE_MS {
            session.warn(format!(
                "a step has run late, so {name}@latest lacks the values of that time that compaction may have \
                 removed; the topic's min.compaction.lag.ms keeps them"
            ))?;
        }
        Ok(())
    }

    /// Since when records of the step may be in or behind an open transaction.
    pub(crate) fn held_back_since_ms(&self) -> Option<i64> {
        self.awaited.keys().any(|partition| !self.pending_ms.contains_key(partition)).then_some(self.seen_at_ms)
    }

    /// A time in the first of the later steps in which the table may change.
    pub(crate) fn next_change_ms(&self) -> Option<i64> {
        let first_early_ms = self.early.first_key_value().map(|((time_ms, ..), _)| *time_ms);
        self.pending_ms.values().copied().chain(first_early_ms).min()
    }

    fn read(&mut self, session: &Session, topic: &Topic, step_end_ms: i64) -> Result<()> {
        let is_behind = |(partition, position): (&i32, &Offset)| {
            topic.ranges.get(partition).is_some_and(|range| range.start > *position)
        };
        // Deleted records that were never read may have been tombstones.
        if self.topic_id != topic.id || self.positions.iter().any(is_behind) || self.has_deleted_records(topic) {
            session.release(self.reserved_bytes);
            let lookahead_ms = self.lookahead_ms;
            *self = Latest {
                topic_id: topic.id.clone(),
                lookahead_ms,
                has_changed: true,
                ..Latest::new(self.is_captured, self.decoder.take())
            };
        }
        self.starts = topic.ranges.iter().map(|(partition, range)| (*partition, range.start)).collect();
        self.pending_ms.retain(|_, time_ms| *time_ms >= step_end_ms);
        let mut decoding = self.decoding(session, topic);
        while let Some(entry) = self.early.first_entry().filter(|entry| entry.key().0 < step_end_ms) {
            let record = entry.remove();
            self.early_bytes -= size(&record);
            self.reserved_bytes -= size(&record);
            session.release(size(&record));
            self.add(session, record, decoding.as_mut())?;
        }

        let end_offset = session.options.offsets().end;
        let mut ranges = Ranges::new();
        for (partition, range) in &topic.ranges {
            let position = *self.positions.entry(*partition).or_insert(range.start);
            ranges.insert(*partition, position..range.end.min(end_offset));
        }
        loop {
            ranges.retain(|partition, range| !range.is_empty() && !self.pending_ms.contains_key(partition));
            if ranges.is_empty() {
                return Ok(());
            }

            let is_complete = self.read_ranges(session, topic, &ranges, step_end_ms)?;
            for (partition, range) in &mut ranges {
                let has_ended = is_complete && !self.pending_ms.contains_key(partition);
                range.start = if has_ended { range.end } else { self.positions[partition] };
                self.positions.insert(*partition, range.start);
            }
        }
    }

    fn decoding(&self, session: &Session, topic: &Topic) -> Option<Decoding> {
        let decodes_keys = self.decoder.is_some() && !session.options.has_untyped_json;
        (self.is_captured || decodes_keys).then(|| Decoding::new(session, &topic.name, self.decoder.clone()))
    }

    /// Whether it has a record that retention or DeleteRecords has removed since the last update. A restart would not
    /// find that record.
    fn has_deleted_records(&self, topic: &Topic) -> bool {
        let start = |partition: i32| topic.ranges.get(&partition).map_or(0, |range| range.start);
        let has_moved = self.starts.iter().any(|(partition, before)| start(*partition) > *before);
        let mut records = self.records.values().chain(self.early.values());
        has_moved && records.any(|record| record.offset < start(record.partition.partition))
    }

    /// Returns false if it has stopped early, because too many of the records belong to later steps.
    fn read_ranges(&mut self, session: &Session, topic: &Topic, ranges: &Ranges, step_end_ms: i64) -> Result<bool> {
        // As in a step, a timestamp in the future ends nothing.
        let later_ms = step_end_ms..=session.clock.now_ms() + MAX_CLOCK_SKEW_MS;
        let end_ms = session.options.times_ms().end;

        let mut ignored = 0;
        let mut decoding = self.decoding(session, topic);
        let mut records = Records::new(session, &topic.name, ranges);
        while let Some(chunk) = records.next_chunk(session)? {
            for record in chunk {
                let partition = record.partition.partition;
                if self.pending_ms.contains_key(&partition) {
                    ignored += 1;
                    continue;
                }

                let is_later = later_ms.contains(&record.timestamp_ms);
                let pending_ms = if is_later { self.pending_until(session, &record, step_end_ms)? } else { None };
                let position = if pending_ms.is_some() { record.offset } else { record.offset + 1 };
                let expected = self.positions.insert(partition, position);
                self.has_gaps |= expected != Some(record.offset);
                if pending_ms.is_none() && record.timestamp_ms < end_ms {
                    self.whole_reads.note(&record, expected.map_or(0, |expected| record.offset.abs_diff(expected)));
                }
                if let Some(time_ms) = pending_ms {
                    self.pending_ms.insert(partition, time_ms);
                } else if is_later {
                    self.keep_early(session, record)?;
                } else if record.timestamp_ms < end_ms {
                    self.add(session, record, decoding.as_mut())?;
                }
            }
            if ignored > MAX_IGNORED_RECORDS {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// For a record of a later step at which the read of its partition must stop, a time in the step that reads on.
    fn pending_until(&self, session: &Session, record: &ConsumerRecord, step_end_ms: i64) -> Result<Option<i64>> {
        let first_open_ms = record.timestamp_ms - self.lookahead_ms;
        if first_open_ms >= step_end_ms {
            return Ok(Some(first_open_ms));
        }
        if self.early_bytes as u64 <= session.options.limits.memory_bytes / EARLY_MEMORY_DIVISOR {
            return Ok(None);
        }
        let topic = &record.partition.topic;
        session.warn(format!(
            "{topic}@latest has too many changes within the delay to put them in order, so a change that arrives \
             behind later ones may count in a later step; a shorter delay needs less memory"
        ))?;
        Ok(Some(record.timestamp_ms))
    }

    fn keep_early(&mut self, session: &Session, record: ConsumerRecord) -> Result<()> {
        let topic = record.partition.topic.clone();
        let bytes = size(&record);
        self.early.insert((record.timestamp_ms, record.partition.partition, record.offset), detached(record));
        self.early_bytes += bytes;
        self.reserved_bytes += bytes;
        session.reserve(bytes, || format!("the keys of {topic}@latest"))
    }

    /// Without `decoding`, keys are compared by their bytes.
    fn add(&mut self, session: &Session, record: ConsumerRecord, decoding: Option<&mut Decoding>) -> Result<()> {
        self.has_changed = true;
        if self.truncated.get(&record.partition.partition).is_some_and(|offset| record.offset < *offset) {
            return Ok(());
        }
        if let Some(end) = reads::end_of(&record) {
            return self.end_read(session, &record, &end, decoding);
        }
        let record = detached(record);
        let topic = record.partition.topic.clone();
        let Some(written_key) = record.key.clone().filter(|_| !reads::has_filler_key(&record)) else {
            if self.is_captured && decoding.map_or(Ok(false), |decoding| is_truncate(session, decoding, &record))? {
                self.truncate(session, &record);
                return Ok(());
            }
            return session.warn(format!("{topic}@latest leaves out the records without a key"));
        };
        let identify = if self.is_captured { row_identity } else { key_identity };
        let identity = decoding.map_or(Ok(None), |decoding| identify(session, decoding, &record))?;
        let key = identity.unwrap_or(written_key);
        let key = (session.cluster.masks.as_ref().map_or(0, |_| self.hasher.hash_one(&key)), key);
        // A key moves to another partition when the topic gets more. Only the timestamps order the two.
        let order = |it: &ConsumerRecord| (it.timestamp_ms, it.partition.partition);
        let is_newer = |known: &ConsumerRecord| match known.partition == record.partition {
            true => known.offset > record.offset,
            false => order(known) > order(&record),
        };
        if self.records.get(&key).is_some_and(is_newer) {
            return Ok(());
        }

        let added = size(&record);
        let freed = self.records.insert(key, record).as_ref().map_or(0, size);
        self.reserved_bytes = self.reserved_bytes + added - freed;
        session.release(freed);
        session.reserve(added, || format!("the keys of {topic}@latest"))
    }

    /// Removes the earlier rows of the `marker`'s partition that the read has not found.
    fn end_read(
        &mut self,
        session: &Session,
        marker: &ConsumerRecord,
        end: &End,
        mut decoding: Option<&mut Decoding>,
    ) -> Result<()> {
        let mut gone = Vec::new();
        for (key, record) in &self.records {
            let is_earlier = record.partition == marker.partition && record.offset < marker.offset;
            if !is_earlier || record.value.is_none() || reads::is_in_read(record, end) {
                continue;
            }
            let value = decoding.as_mut().map(|decoding| decoding.decode(session, record, 1)).transpose()?;
            let text = value.as_ref().and_then(|value| row::object_text(value, record.value.as_deref()).ok()?);
            if !text.is_some_and(|text| reads::is_of_other_table(text, end)) {
                gone.push(key.clone());
            }
        }

        let freed: usize = gone.iter().filter_map(|key| self.records.remove(key)).map(|record| size(&record)).sum();
        self.reserved_bytes -= freed;
        session.release(freed);
        Ok(())
    }

    fn truncate(&mut self, session: &Session, event: &ConsumerRecord) {
        let is_earlier = |record: &ConsumerRecord| record.partition == event.partition && record.offset < event.offset;
        let removed = self.records.extract_if(.., |_, record| is_earlier(record));
        let freed: usize = removed.map(|(_, record)| size(&record)).sum();
        self.reserved_bytes -= freed;
        session.release(freed);
        self.truncated.insert(event.partition.partition, event.offset);
    }

    /// The records of the next `count` keys after `after`, which moves on, without tombstones. `None` after the last key.
    pub(crate) fn page(&self, after: &mut Option<Key>, count: usize) -> Option<Vec<ConsumerRecord>> {
        let page: Vec<_> =
            self.records.range((after.clone().map_or(Unbounded, Excluded), Unbounded)).take(count).collect();
        *after = Some(page.last()?.0.clone());
        Some(page.into_iter().map(|(_, record)| record).filter(|record| record.value.is_some()).cloned().collect())
    }
}

fn size(record: &ConsumerRecord) -> usize {
    record_filter::reader::size(record) + ENTRY_BYTES
}

/// A fetched record's bytes are slices of a whole response, which they would keep in memory.
fn detached(mut record: ConsumerRecord) -> ConsumerRecord {
    record.key = record.key.as_deref().map(Bytes::copy_from_slice);
    record.value = record.value.as_deref().map(Bytes::copy_from_slice);
    for header in &mut record.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        header.value = header.value.as_deref().map(Bytes::copy_from_slice);
    }
    record
}

fn is_truncate(session: &Session, decoding: &mut Decoding, record: &ConsumerRecord) -> Result<bool> {
    let value = decoding.decode(session, record, 1)?;
    let Ok(Some(text)) = row::object_text(&value, record.value.as_deref()) else { return Ok(false) };
    Ok(Opened::new(text, None, &Mutex::default(), true).is_truncate())
}

/// The name of a key's type and its decoded value, which are the same in each version of its schema. `None` if it has
/// no schema.
fn key_identity(session: &Session, decoding: &mut Decoding, record: &ConsumerRecord) -> Result<Option<Bytes>> {
    let Part::Decoded(json, written) = decoding.decode(session, record, 0)? else { return Ok(None) };
    let message = written.codec.message().map(|message| message.full_name().to_owned());
    let type_name = message.or_else(|| written.codec.schema().record_name()).unwrap_or_default();
    Ok(Some(format!("\0{type_name}\0{json}").into()))
}

/// The values of a row's primary key, so that the row stays one when the key gets another schema, as from `int` to
/// `bigint`. `None` if the key has no fields.
fn row_identity(session: &Session, decoding: &mut Decoding, record: &ConsumerRecord) -> Result<Option<Bytes>> {
    let key = decoding.decode(session, record, 0)?;
    let Ok(Some(text)) = row::object_text(&key, record.key.as_deref()) else { return Ok(None) };
    let payload = record_types::split_envelope(text).and_then(|(_, rest)| record_types::payload_of(rest));

    let mut values = Vec::new();
    let read = row::members(payload.unwrap_or(text), &mut |_, json| values.push(json));
    Ok(read.is_ok().then(|| format!("[{}]", values.join(",")).into()))
}
