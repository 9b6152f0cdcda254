//! The pass of `vltava produce` that sends the records and saves its progress.

use std::time::Duration;

use runtime::Clock;
use terminal::exit::Failure;
use terminal::stop::Stop;
use vltava_client::{Acks, OffsetSpec, ProducerConfig};

use super::limits::Limits;
use super::placement::Placement;
use super::progress::{self, Progress};
use super::records::Records;
use super::{PROGRESS, Produce};
use crate::produce_consume::line_format::Outgoing;
use crate::produce_consume::lines::Reader;
use crate::produce_consume::sending::Sending;

/// A younger record is not expected to be near the topic's retention.
const RECENT_MS: i64 = 3_600_000;
/// A pipe can run for days, so a record fails only by limits that are at most this old.
const MAX_LIMITS_AGE_MS: i64 = 1_000;
/// The broker that is queried may not know a new topic yet.
const MAX_LOOKUPS: u32 = 10;
const LOOKUP_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct Run<'a> {
    pub(super) flags: &'a Produce,
    pub(super) config: &'a ProducerConfig,
    pub(super) sending: &'a mut Sending,
    /// The topic's rules for sizes, keys and timestamps, once they are looked up.
    pub(super) limits: Option<Limits>,
    /// The checkpoint from which the same command continues. `None` if this run cannot be continued.
    pub(super) progress: Option<Progress>,
    /// True once this run has saved a checkpoint.
    pub(super) has_begun: bool,
}

impl Run<'_> {
    /// Hands all records to the producer. Returns true at the end of the input, and false after a stop signal.
    pub(super) async fn send(
        &mut self,
        reader: Reader,
        mut records: Records<'_>,
        stop: &mut Stop,
    ) -> Result<bool, Failure> {
        // A separate thread reads the input.
        let mut lines = reader.spawn(self.flags.source())?;
        // A stream, such as a pipe, can be read only once, so no earlier pass has checked its records.
        let is_unchecked = self.flags.has_stream();
        // The range starts at 0, because the timestamp -1 means that a record has none.
        let old_times = 0..Clock::system().now_ms() - RECENT_MS;
        let mut count = 0_u64;
        let mut placement = None;

        loop {
            let line = tokio::select! {
                biased;
                () = stop.asked() => return Ok(false),
                line = lines.recv() => line,
                // This completes only if a record in flight fails.
                failure = self.sending.failure() => return Err(failure),
            };
            let Some(line) = line else { break };
            // A line gives `None` if it is no record or its record is skipped. `place` is its file and line number.
            let Some((mut record, place)) = records.next(line.map_err(Failure::new)?).map_err(Failure::new)? else {
                continue;
            };

            // `check` looks up the topic's limits. An old record needs them, because retention could delete it at once.
            // Any other is checked only so that later records do not overtake a rejected one. So the first record is
            // exempt, which saves the lookup for a single one. With `acks=0` the user has waived the broker's errors.
            let is_old = record.timestamp_ms.is_some_and(|time| old_times.contains(&time));
            if is_unchecked && (is_old || (count > 0 && self.config.acks != Acks::None)) {
                self.check(&record, stop).await.map_err(|why| Failure::new(records.error(place, &why)))?;
            }
            // `finish` awaits the future, and returns `None` if a stop signal has cut it short.
            if count == 0 && stop.finish(self.begin()).await.transpose()?.is_none() {
                return Err(super::interrupted());
            }

            // The first record with a key decides once which hash maps keys to partitions.
            if let Some(key) = record.key.as_ref().filter(|_| record.partition.is_none()) {
                if placement.is_none() {
                    placement = Some(stop.finish(self.placement()).await.ok_or_else(super::interrupted)??);
                }
                // The hash is Java's murmur2 or librdkafka's CRC-32. For murmur2, the partition stays `None`, and the
                // producer chooses it.
                record.partition = placement.and_then(|placement| placement.partition(key, self.sending.partitions));
            }

            count += 1;
            // The record's number in the input, under which its acknowledgement is recorded.
            self.sending.position = records.position;
            self.sending.send(&record, stop).await?;
            if count.is_multiple_of(PROGRESS) {
                self.save_progress();
                terminal::progress(&format!("{count} records sent"));
            }
        }

        // A name in `--skip-column` that no JSON value had may be misspelt, so that the intended member was sent.
        for message in records.unseen_columns().iter() {
            terminal::warn(message);
        }
        Ok(true)
    }

    /// Stops a pipe at a record that the broker would reject, because later batches would overtake that one.
    async fn check(&mut self, record: &Outgoing, stop: &mut Stop) -> Result<(), String> {
        if let Some(limits) = &self.limits {
            let checked = limits.check(record);
            if checked.is_ok() || Clock::system().now_ms() - limits.read_ms <= MAX_LIMITS_AGE_MS {
                return checked;
            }
        }
        // The limits are unknown, or too old to fail a record. After a signal there are none, and the record passes.
        self.limits = stop.finish(Limits::of(&self.sending.admin(), &self.flags.topic, self.config)).await;
        self.limits.as_ref().map_or(Ok(()), |limits| limits.check(record))
    }

    /// The hash that maps keys to partitions. Only a compacted topic is sampled, because only there a key's new record
    /// must reach the partition of its old one.
    async fn placement(&self) -> Result<Placement, Failure> {
        if let Some(named) = self.flags.partitioner {
            return Ok(named);
        }
        let admin = self.sending.admin();
        let topic = &self.flags.topic;
        let partitions = self.sending.partitions;
        let is_compacted = match &self.limits {
            _ if partitions < 2 => return Ok(Placement::Murmur2),
            Some(limits) => limits.is_compacted,
            None => Limits::of(&admin, topic, self.config).await.is_compacted,
        };
        if is_compacted {
            Placement::of(&admin, &self.config.client, topic, partitions).await
        } else {
            Ok(Placement::Murmur2)
        }
    }

    /// Finds or creates the topic, and saves its end offsets before the first record.
    async fn begin(&mut self) -> Result<(), Failure> {
        // The warning is present if the topic does not exist yet. `find_topic` may then create it.
        let creation = self.sending.creation_warning().await;
        self.sending.find_topic().await?;
        if let Some(warning) = &creation {
            terminal::warn(warning);
            // Any limits that `check` has read were those of a missing topic.
            self.limits = None;
        }

        let Some(progress) = &mut self.progress else { return Ok(()) };
        for _ in 0..if creation.is_some() { MAX_LOOKUPS } else { 1 } {
            let listed = progress::offsets(&self.sending.admin(), &self.flags.topic, OffsetSpec::Latest).await;
            // A new topic must report all its partitions. An existing one may have some without a leader.
            let needed = if creation.is_some() { self.sending.partitions } else { 1 };
            if let Some((id, ends)) = listed.filter(|(_, ends)| ends.len() >= needed) {
                let checkpoint = &mut progress.checkpoint;
                // A run that continues an earlier one keeps that run's start offsets.
                if checkpoint.starts.is_empty() {
                    checkpoint.starts.clone_from(&ends);
                }
                checkpoint.topic_id = id;
                // After a kill, the next run searches the topic from here for records that the checkpoint lacks.
                checkpoint.unlisted_from = ends;
                self.has_begun = true;
                progress.save();
                return Ok(());
            }
            tokio::time::sleep(LOOKUP_BACKOFF).await;
        }
        // Without the end offsets, this run saves no checkpoint. That of an earlier run would lack this run's records.
        progress.delete();
        Ok(())
    }

    /// Saves the acknowledged records, and moves the start of a later search behind them.
    fn save_progress(&mut self) {
        let Some(progress) = self.progress.as_mut().filter(|_| self.has_begun) else { return };
        progress.checkpoint.done.add_all(&self.sending.written.positions);
        progress.checkpoint.unlisted_from.extend(&self.sending.written.next_offsets);
        progress.save();
    }
}
