//! Applies a truncate after the older rows of all partitions, and before the newer ones. The end of a new read takes the
//! same steps.
//!
//! The source writes the truncate to every partition. The tasks meet there through the metadata of their committed offsets:
//!
//! 1. A partition that reaches the truncate is paused, and commits [`WAITING`] at its offset.
//! 2. When all wait, the task of partition 0 deletes the rows, and commits [`APPLIED`].
//! 3. Each other partition sees that, commits the next offset, and continues.
//! 4. When none waits any more, partition 0 does the same.
//!
//! Each step can be repeated after a crash or a rebalance. A source that crashes may have written a truncate to only some
//! partitions. It then writes it again with a larger id, and the incomplete one is skipped.
//!
//! In a new read, change capture sends all rows of a table again. At its end, the sink removes the other rows.

use std::collections::BTreeMap;

use connect_api::{CommittedOffset, Error, Record, Result, SinkOffsets, SinkRecord, TaskHost, TopicPartition};
use tokio::time::Instant;

use super::change::{end_of, is_truncate};
use super::config::{KeyMode, Settings};
use super::sweep::refuse;

/// The truncate's id follows these texts.
const WAITING: &str = "vltava:truncate-waiting:";
const APPLIED: &str = "vltava:truncate-applied:";
pub(super) const SKIP_REMEDY: &str =
    "To continue, set `truncate.enabled=false`. Then empty the table, and take a snapshot of its source";

/// The metadata of an offset before which the topic has had only the reads of an empty table.
pub(super) const NO_ROWS: &str = "vltava:no-rows";

/// A partition that has reached a truncate.
pub(super) struct Held {
    /// The truncate, and the records that were fetched with it.
    pub records: Vec<SinkRecord>,
    pub since: Instant,
    /// The number of partitions to which the source has written the truncate.
    pub count: usize,
    /// The foreign key that has kept the rows from being deleted.
    pub error: Option<Error>,
    id: i64,
}

/// What a held partition does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Commit `WAITING`.
    Announce,
    Wait,
    /// Delete the rows, and commit `APPLIED`.
    Apply,
    /// Commit the next offset, because the truncate is applied.
    Continue,
    /// Commit the next offset, because the truncate has not reached every partition and is written again.
    Skip,
}

#[derive(Default)]
pub(super) struct Truncates {
    pub held: BTreeMap<TopicPartition, Held>,
    /// The records after a finished truncate, until they are written.
    pub released: Vec<SinkRecord>,
    /// The committed offsets with this module's metadata. No other commit may replace them.
    marks: SinkOffsets,
}

/// The id of a truncate and the number of its copies, if it has several.
fn copies(record: &Record) -> Option<(i64, usize)> {
    let header = |name: &str| {
        record.headers.iter().find(|header| *header.key == *name).map(|header| header.data.value.to_string())
    };
    Some((header(Record::BROADCAST_ID)?.parse().ok()?, header(Record::BROADCAST_PARTITIONS)?.parse().ok()?))
}

impl Truncates {
    /// Remembers a committed offset that has this module's metadata, so that later commits of the same offset keep it.
    pub(super) fn open(&mut self, partition: &TopicPartition, committed: &CommittedOffset) {
        if [WAITING, APPLIED, NO_ROWS].iter().any(|state| committed.metadata.starts_with(state)) {
            self.marks.insert(partition.clone(), committed.clone());
        }
    }

    /// Forgets the state of partitions that the task no longer reads.
    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        self.held.retain(|partition, _| !partitions.contains(partition));
        self.marks.retain(|partition, _| !partitions.contains(partition));
        self.released.retain(|record| !partitions.contains(&record.origin.partition));
    }

    /// Divides records into those to write now and those to `hold`. A partition's records are held from its first
    /// truncate or end of a read on. It fails at a truncate that is not in each partition, because the steps above
    /// cannot order it with their rows. Truncates count only with `truncate.enabled`. `host` is the worker.
    pub(super) async fn split<'a>(
        &self,
        records: &'a [SinkRecord],
        settings: &Settings,
        host: &dyn TaskHost,
    ) -> Result<[Vec<&'a SinkRecord>; 2]> {
        let mut now = Vec::with_capacity(records.len());
        let mut later = Vec::new();
        let mut reached = Vec::new();

        for record in records {
            // `origin` is the record as Kafka has it, and `record.record` is the result of the transforms.
            let partition = &record.origin.partition;
            if self.held.contains_key(partition) || reached.contains(&partition) {
                later.push(record);
                continue;
            } else if let Some(end) = end_of(record) {
                // The record marks the end of a new read. It is held like a truncate, or else dropped, and then no rows
                // are removed. `count` is the number of partitions to which the source has written it, from 0 on.
                let count = copies(&record.record).map_or(1, |(_, count)| count);
                // `committed` has an item for each partition, and is empty if the worker does not know the topic.
                let partitions = host.committed(&partition.topic).await?.len().max(1);
                // A router other than `RegexRouter` may send the rows to tables that the sink cannot derive from the
                // topic.
                let obstacle = if settings.has_other_router {
                    Some("a transform routes its records")
                } else if count > partitions || count <= partition.partition as usize {
                    Some("its end is not in each partition, as after a copy to another topic")
                } else {
                    None
                };
                // `end.has_key` says whether the source table has a key. `refuse` warns that the sink's table may
                // differ from its source.
                match obstacle {
                    _ if end.has_key && settings.key_mode == KeyMode::None => {
                        let reason = "the source table has a key and the sink has none, so it has added each row again; \
                            use `pk.mode=record_key`, unless the copy is a history";
                        refuse(settings, &partition.topic, &end, reason);
                    }
                    // A table that keeps a history or deleted rows has nothing to remove.
                    _ if !settings.mirrors_source(end.has_key) => {}
                    // With `pk.mode=record_key`, the sink has written none of these rows, because they have no key.
                    _ if !end.has_key && settings.key_mode == KeyMode::RecordKey => {}
                    Some(reason) => refuse(settings, &partition.topic, &end, reason),
                    None => {
                        reached.push(partition);
                        later.push(record);
                    }
                }
                continue;
            } else if !settings.truncates || !is_truncate(&record.record) {
                now.push(record);
                continue;
            }

            // A truncate without a count of copies was written only once, which suffices only for a topic with one
            // partition.
            let count = copies(&record.record).map(|(_, count)| count);
            let partitions = host.committed(&partition.topic).await?.len();
            if count.map_or(partitions > 1, |count| count > partitions || count <= partition.partition as usize) {
                return Err(Error::fatal(format!(
                    "the truncate in {partition} at offset {} is not in each of the topic's {partitions} partitions, so it \
                     could delete newer rows. {SKIP_REMEDY}. Debezium's truncates need a topic with one partition",
                    record.origin.offset
                )));
            } else if count.is_some() {
                reached.push(partition);
                later.push(record);
            } else {
                // The topic has only this partition, so the truncate is in order with all rows.
                now.push(record);
            }
        }
        Ok([now, later])
    }

    /// Holds the records that `split` has put aside. The first one of each partition is its truncate, or the end of a
    /// read.
    pub(super) fn hold(&mut self, records: &[&SinkRecord]) {
        for record in records {
            // In a topic with one partition, an end has no header for its copies, so the read's id serves.
            let (id, count) = copies(&record.record).or_else(|| Some((end_of(record)?.id, 1))).unwrap_or_default();
            let new = || Held { records: Vec::new(), since: Instant::now(), count, error: None, id };
            self.held.entry(record.origin.partition.clone()).or_insert_with(new).records.push((*record).clone());
        }
    }

    /// The next step of a held partition, as the module's documentation lists them. `committed` has the offsets of all
    /// partitions of the topic.
    pub(super) fn step(&self, partition: &TopicPartition, committed: &[Option<CommittedOffset>]) -> Step {
        let Some(Held { id, count, .. }) = self.held.get(partition) else { return Step::Wait };
        // The id of the truncate for which a partition has committed this state. The table's identity may follow a
        // space.
        let id_in = |state: &str, index: usize| -> Option<i64> {
            committed.get(index)?.as_ref()?.metadata.strip_prefix(state)?.split(' ').next()?.parse().ok()
        };
        let own = partition.partition as usize;
        let waits = |index| id_in(WAITING, index) == Some(*id);

        if id_in(APPLIED, 0) == Some(*id) {
            // Partition 0 keeps `APPLIED` until no other partition needs to see it.
            if own > 0 || !(1..*count).any(waits) { Step::Continue } else { Step::Wait }
        } else if !waits(own) {
            Step::Announce
        } else if (0..*count).any(|index| id_in(WAITING, index) > Some(*id)) {
            // A partition waits at a later truncate, so it will never reach this one.
            Step::Skip
        } else if own == 0 && (1..*count).all(waits) {
            Step::Apply
        } else {
            Step::Wait
        }
    }

    /// Commits that a partition has taken a step, and returns the offset. At the end of a read, the metadata keeps
    /// `identity`, a text that identifies the table, because the sweeps of other topics look for it. A sweep removes
    /// the rows that a read lacks.
    pub(super) async fn commit(
        &mut self,
        partition: &TopicPartition,
        step: Step,
        identity: Option<String>,
        host: &dyn TaskHost,
    ) -> Result<Option<CommittedOffset>> {
        let Some(held) = self.held.get(partition) else { return Ok(None) };
        let mut offset = CommittedOffset::new(held.records[0].origin.offset);
        let identity = identity.filter(|_| end_of(&held.records[0]).is_some());
        if let Step::Continue | Step::Skip = step {
            offset.offset += 1;
            // The truncate itself is done, so only the records after it are released.
            self.released.extend(self.held.remove(partition).into_iter().flat_map(|held| held.records).skip(1));
        } else {
            offset.metadata = format!("{}{}", if step == Step::Apply { APPLIED } else { WAITING }, held.id);
        }
        if let Some(identity) = identity {
            offset.metadata = format!("{} {identity}", offset.metadata).trim_start().to_owned();
        }
        // A commit that reports a failure may have succeeded, so later ones must not go back behind it.
        self.marks.insert(partition.clone(), offset.clone());
        host.commit([(partition.clone(), offset.clone())].into()).await?;
        Ok(Some(offset))
    }

    /// The offset that a held partition has last committed.
    pub(super) fn mark_of(&self, partition: &TopicPartition) -> SinkOffsets {
        self.marks
            .get_key_value(partition)
            .map(|(partition, mark)| (partition.clone(), mark.clone()))
            .into_iter()
            .collect()
    }

    /// Lowers the offsets to be committed, so that none passes a held or released record, and keeps this module's
    /// metadata in them.
    pub(super) fn limit(&self, offsets: &mut SinkOffsets) {
        for SinkRecord { origin, .. } in self.held.values().map(|held| &held.records[0]).chain(&self.released) {
            if let Some(next) = offsets.get_mut(&origin.partition).filter(|offset| offset.offset > origin.offset) {
                *next = CommittedOffset::new(origin.offset);
            }
        }
        for (partition, mark) in &self.marks {
            // A commit of the same offset must not erase the state that the other tasks read.
            if let Some(next) = offsets.get_mut(partition).filter(|offset| offset.offset == mark.offset) {
                next.clone_from(mark);
            }
        }
    }
}
