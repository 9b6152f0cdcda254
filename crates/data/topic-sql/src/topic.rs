//! A topic's partitions and offsets, and the reading of ranges of them. Only committed records count.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use record_filter::reader::{Event, Reader};
use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::{AdminError, ConfigResource, ConsumerRecord, IsolationLevel, ListedOffset, OffsetSpec};

use crate::error::Result;
use crate::session::Session;
use crate::{Error, ErrorKind};

const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;

/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<Offset>>;

/// A topic as it was at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: Arc<str>,
    pub(crate) id: String,
    /// From the log start offset to the last stable offset, in the partitions that the user has selected.
    pub(crate) ranges: Ranges,
    /// The partitions that an open transaction keeps the query from reading to their ends, with their high watermarks.
    pub(crate) held_back: BTreeMap<i32, Offset>,
}

impl Topic {
    /// `None` if the topic does not exist.
    /// Otherwise it has the current offsets of the partitions that the options select.
    pub(crate) fn find(session: &Session, name: &str) -> Result<Option<Topic>> {
        // SQL allows table names that no topic can have.
        if types::validate_topic_name(name).is_err() {
            return Ok(None);
        }
        // `wait` blocks until the work is done. It fails if the caller drops the query meanwhile.
        let described = session.wait(async { Ok(session.cluster.admin.describe_topics([name.to_owned()]).await) })?;
        let described = match described.into_values().next().unwrap_or(Err(AdminError::Unanswered("describe_topics"))) {
            Ok(described) => described,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Ok(None),
            Err(error) => return Err(Error::of_cluster(name, &error)),
        };

        let chosen = &session.options.partitions;
        let all: Vec<i32> = described.partitions.iter().map(|partition| partition.partition).collect();
        if let Some(missing) = chosen.iter().find(|partition| !all.contains(partition)) {
            return Err(Error::invalid(format!("{name} has no partition {missing}")));
        }
        let partitions = if chosen.is_empty() { &all } else { chosen };

        let name: Arc<str> = name.into();
        // The starts are listed before the ends, so that a start exceeds its end only if retention has deleted records
        // beyond the last stable offset. The range is then empty.
        // A start is the same at both isolation levels. But the service that writes Iceberg tables polls the start with
        // `read_committed`, and brokers conclude from that request that it is running, so a query must not send one.
        let starts = list(session, &name, partitions, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted)?;
        let high_watermarks = list(session, &name, partitions, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)?;
        let stable_ends = list(session, &name, partitions, OffsetSpec::Latest, ISOLATION)?;
        // A last stable offset below the high watermark means an open transaction.
        let held_back =
            high_watermarks.into_iter().filter(|(partition, end)| stable_ends.get(partition) < Some(end)).collect();
        let range = |partition: &i32| {
            let start = starts.get(partition).copied().unwrap_or(0);
            (*partition, start..stable_ends.get(partition).copied().unwrap_or(0).max(start))
        };
        let ranges = partitions.iter().map(range).collect();
        Ok(Some(Topic { name, id: described.id.to_string(), ranges, held_back }))
    }

    /// The same topic as it is now.
    pub(crate) fn refreshed(&self, session: &Session) -> Result<Topic> {
        let gone = || Error::new(ErrorKind::Unavailable, format!("the topic {} no longer exists", self.name));
        Topic::find(session, &self.name)?.ok_or_else(gone)
    }

    /// Whether an open transaction still keeps the query from reading a partition up to `end`.
    pub(crate) fn holds_back(&self, partition: i32, end: Offset) -> bool {
        self.held_back.contains_key(&partition) && self.ranges.get(&partition).is_some_and(|range| range.end < end)
    }

    /// Whether `cleanup.policy` includes `compact`. It is false also if the caller may not read the configuration.
    pub(crate) fn is_compacted(&self, session: &Session) -> Result<bool> {
        Ok(self.cleanup_policy(session)?.contains("compact"))
    }

    /// It is empty if the caller may not read the configuration.
    pub(crate) fn cleanup_policy(&self, session: &Session) -> Result<String> {
        let request = session.cluster.admin.describe_configs([ConfigResource::topic(&*self.name)], Default::default());
        let mut entries = session.wait(async { Ok(request.await) })?.into_values().flatten().flatten();
        Ok(entries.find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value).unwrap_or_default())
    }

    /// The earliest timestamp among the first records of the partitions.
    pub(crate) fn first_time_ms(&self, session: &Session) -> Result<Option<i64>> {
        let partitions: Vec<i32> = self.ranges.keys().copied().collect();
        let firsts = look_up(session, &self.name, &partitions, OffsetSpec::Timestamp(0), ISOLATION)?;
        Ok(firsts.into_values().filter_map(|first| first.offset.and(first.timestamp_ms)).min())
    }

    /// Moves the start of each range to the first record with this timestamp or a later one.
    /// A range without such a record becomes empty.
    pub(crate) fn skip_before(&self, session: &Session, ranges: &mut Ranges, time_ms: i64) -> Result<()> {
        if time_ms <= 0 {
            return Ok(());
        }
        let partitions: Vec<i32> =
            ranges.iter().filter(|(_, range)| !range.is_empty()).map(|(partition, _)| *partition).collect();
        let found = list(session, &self.name, &partitions, OffsetSpec::Timestamp(time_ms), ISOLATION)?;
        for (partition, range) in ranges.iter_mut().filter(|(_, range)| !range.is_empty()) {
            range.start = found.get(partition).map_or(range.end, |first| range.start.max(*first).min(range.end));
        }
        Ok(())
    }
}

/// A partition without such an offset is left out.
fn list(
    session: &Session,
    topic: &Arc<str>,
    partitions: &[i32],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<i32, Offset>> {
    let found = look_up(session, topic, partitions, spec, isolation)?;
    Ok(found.into_iter().filter_map(|(partition, listed)| Some((partition, listed.offset?))).collect())
}

/// Sends ListOffsets for the partitions. An error in any of them fails the query.
fn look_up(
    session: &Session,
    topic: &Arc<str>,
    partitions: &[i32],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<i32, ListedOffset>> {
    let specs: Vec<_> =
        partitions.iter().map(|partition| (TopicPartition::new(topic.clone(), *partition), spec)).collect();
    let listed = session.wait(async { Ok(session.cluster.admin.list_offsets(specs, isolation).await) })?;

    let mut offsets = BTreeMap::new();
    for (partition, outcome) in listed {
        offsets.insert(
            partition.partition,
            outcome.map_err(|error| Error::of_partition(&partition.topic, partition.partition, &error))?,
        );
    }
    Ok(offsets)
}

pub(crate) fn count_offsets(ranges: &Ranges) -> u64 {
    ranges.values().map(|range| u64::try_from(range.end.saturating_sub(range.start)).unwrap_or(0)).sum()
}

/// The records in some ranges. Those of one partition come in the order of their offsets.
pub(crate) struct Records {
    topic: Arc<str>,
    /// `None` after the last record.
    reader: Option<Reader>,
}

impl Records {
    pub(crate) fn new(session: &Session, topic: &Arc<str>, ranges: &Ranges) -> Records {
        // With `without_gaps`, a partition fails if retention has deleted records of its range, instead of skipping
        // them.
        let mut reader = Reader::new(session.cluster.admin.clone(), topic.clone(), ISOLATION).without_gaps();
        for (partition, range) in ranges {
            reader.add(*partition, std::slice::from_ref(range));
        }
        // The session's counts of offsets and records are the query's progress.
        session.offsets.fetch_add(count_offsets(ranges), Relaxed);
        Records { topic: topic.clone(), reader: Some(reader) }
    }

    /// Some more records, which may be none. `None` after the last.
    pub(crate) fn next_chunk(&mut self, session: &Session) -> Result<Option<Vec<ConsumerRecord>>> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        // This enforces the query's limits, and reports its progress.
        session.check()?;

        let topic = &self.topic;
        let mut records = Vec::new();
        let has_more = session.wait(async {
            loop {
                match reader.next().await {
                    Some(Event::Record(record)) => records.push(record),
                    // A chunk ends whenever the reader reports progress, or the end of one partition.
                    Some(Event::Progress | Event::Finished(_)) => return Ok(true),
                    None => return Ok(false),
                    Some(Event::Failed(partition, error)) => {
                        return Err(Error::of_partition(topic, partition, &error));
                    }
                    // The reader has passed over something that it cannot read, so the result would be incomplete.
                    Some(Event::Skipped(what)) => return Err(Error::invalid(format!("cannot read {topic} at {what}"))),
                }
            }
        })?;
        if reader.is_throttled() {
            session.report_throttle()?;
        }
        if !has_more {
            self.reader = None;
        }
        session.records.fetch_add(records.len() as u64, Relaxed);
        Ok(Some(records))
    }
}
