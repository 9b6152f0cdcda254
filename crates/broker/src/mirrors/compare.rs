//! Finds tombstones and transaction markers that the source removed before they were copied.
//!
//! Compaction removes a committed value only if its key has a later record. If the source lacks a value, and the copy
//! has no such record after it has caught up, then the copy has missed one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::time::Duration;

use batch::{BatchError, BatchView, Batches, DecompressionLimit, KeyedRecord, UnpackedRecords, walk_keys};
use metadata::image::mirror::{key, settings_resource};
use types::{LeaderEpoch, NO_EPOCH, Offset};
use wire::{ApiKey, FetchRequest, Records, fetch_request};

use super::assign::leader_of;
use super::copy::{Assigned, Stop, missed_tombstones};
use super::source::{self, EARLIEST, LATEST, REQUEST_TIMEOUT, Source};
use super::view::ACTIVE;
use super::{Mirrors, Running};
use crate::partition::{Isolation, ReadRequest};
use crate::peers::{Address, PeerError};
use crate::tasks;

/// The keys that wait for a later record. More take further passes over the copy.
const MAX_KEYS: usize = if cfg!(test) { 2 } else { 500_000 };
const READ_BYTES: u32 = 1 << 20;
/// The last version that names topics.
const FETCH_VERSION: i16 = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a comparison waits for the object store, or for the copy to catch up.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A committed record of the copy.
struct Keyed {
    offset: Offset,
    key_hash: u64,
    has_value: bool,
}

struct Comparison<'a> {
    mirrors: &'a Mirrors,
    running: &'a Running,
    source: &'a mut Source,
    copy: &'a Assigned,
    leader: (Address, LeaderEpoch),
    /// The range of the source's last response, and the offsets of its records.
    fetched: (Range<Offset>, Vec<Offset>),
}

fn retry(error: impl ToString) -> Stop {
    Stop::Retry(error.to_string().into())
}

/// Returns the offset before which the copy's gaps are harmless.
pub(super) async fn run(
    mirrors: &Mirrors,
    running: &Running,
    source: &mut Source,
    copy: &Assigned,
) -> Result<Offset, Stop> {
    let (log, end) = (copy.partition.log(), copy.partition.log_end());
    let mut topics = source.metadata(Some(std::slice::from_ref(&copy.key.0))).await?;
    topics.values_mut().for_each(|topic| topic.partitions.sort_by_key(|it| it.partition_index));
    let leader = leader_of(copy, source, &topics)?;
    let mut comparison = Comparison { mirrors, running, source, copy, leader, fetched: Default::default() };
    let mut from = comparison.source_offset(EARLIEST).await?.max(copy.partition.log_start());
    // The source does not compact past the start of an open transaction.
    let stable = comparison.catch_up().await?;
    if (from..end).contains(&stable) && !comparison.source_has(stable).await? {
        comparison.catch_up().await?;
        if log.last_stable_offset() == stable {
            return Err(missed_tombstones(&format!("only the source has ended the transaction at offset {stable}")));
        }
    }
    let until = end.min(log.last_stable_offset());
    while from < until {
        from = comparison.pass(from, until).await?;
    }
    Ok(end)
}

impl Comparison<'_> {
    /// Checks the values in a range. Returns the offset of the next pass.
    async fn pass(&mut self, mut next: Offset, mut until: Offset) -> Result<Offset, Stop> {
        let mut removed = BTreeMap::new();
        while next < until {
            for record in self.read_copy(&mut next).await? {
                removed.remove(&record.key_hash);
                if record.has_value && record.offset < until && !self.source_has(record.offset).await? {
                    removed.insert(record.key_hash, record.offset);
                    if removed.len() == MAX_KEYS {
                        until = record.offset + 1;
                    }
                }
            }
        }
        let end = self.catch_up().await?;
        while next < end && !removed.is_empty() {
            for record in self.read_copy(&mut next).await? {
                removed.remove(&record.key_hash);
            }
        }
        let Some(offset) = removed.into_values().min() else { return Ok(until) };
        next = offset;
        if self.read_copy(&mut next).await?.first().is_none_or(|it| it.offset != offset) {
            return Err(retry("the copy was compacted during the check"));
        }
        Err(missed_tombstones(&format!("only the source has deleted the key of the record at offset {offset}")))
    }

    async fn source_offset(&mut self, timestamp: i64) -> Result<Offset, Stop> {
        let partitions = [(self.copy.key.clone(), self.leader.1)];
        let mut offsets = self.source.list_offsets(&self.leader.0, &partitions, timestamp).await?;
        offsets.remove(&self.copy.key).ok_or_else(|| retry("the source did not return its offsets"))
    }

    fn check_active(&self) -> Result<(), Stop> {
        let (image, resource) = (self.mirrors.image(), settings_resource(&self.running.name));
        let is_active = image.config(&resource, key::STATE).is_some_and(|it| it.as_str() == ACTIVE)
            && image.read_only_topic(&self.copy.key.0).is_some()
            && self.copy.partition.is_leader();
        if is_active { Ok(()) } else { Err(retry("this broker no longer copies the partition")) }
    }

    /// Waits until the copy has all that the source has now. Returns the copy's last stable offset.
    async fn catch_up(&mut self) -> Result<Offset, Stop> {
        let (end, deadline) = (self.source_offset(LATEST).await?, tasks::now() + WAIT_TIMEOUT);
        while self.copy.partition.high_watermark() < end {
            self.check_active()?;
            if tasks::now() > deadline {
                return Err(retry("the copy has not caught up"));
            }
            tasks::sleep(POLL_INTERVAL).await;
        }
        // Unlike `last_stable_offset`, a read cannot see the new high watermark with an older last stable offset.
        let (log, end) = (self.copy.partition.log(), self.copy.partition.log_end());
        Ok(log.read(end, 0, false, storage::Isolation::LastStable).map_err(retry)?.last_stable_offset)
    }

    async fn source_has(&mut self, offset: Offset) -> Result<bool, Stop> {
        while !self.fetched.0.contains(&offset) {
            self.fetch(offset).await?;
        }
        Ok(self.fetched.1.binary_search(&offset).is_ok())
    }

    async fn fetch(&mut self, offset: Offset) -> Result<(), Stop> {
        let ((address, epoch), (topic, partition)) = (self.leader.clone(), self.copy.key.clone());
        let partitions = vec![fetch_request::Partition {
            partition,
            current_leader_epoch: epoch,
            fetch_offset: offset,
            partition_max_bytes: READ_BYTES as i32,
            ..Default::default()
        }];
        let topics = vec![fetch_request::Topic { topic, partitions, ..Default::default() }];
        let max_wait_ms = REQUEST_TIMEOUT.as_millis() as i32 / 2;
        let request = FetchRequest { max_wait_ms, min_bytes: 1, topics, ..Default::default() };
        let (mut connection, failure) = (self.source.connect(&address).await?, |it| source::failure(&address, &it));
        let version = connection.version(ApiKey::Fetch).map_err(failure)?.min(FETCH_VERSION);
        let response = tasks::timeout(REQUEST_TIMEOUT, connection.ask_version(version, &request)).await;
        let response = response.unwrap_or(Err(PeerError::TimedOut)).map_err(failure)?;
        self.source.release(&address, connection);
        let (mut end, mut offsets, mut bytes) = (offset, Vec::new(), 0);
        for fetched in response.responses.iter().flat_map(|it| &it.partitions) {
            source::check(fetched.error_code, "Read on the topic")?;
            let Some(Records::Bytes(records)) = &fetched.records else { continue };
            bytes += records.len() as u64;
            walk(records, &mut end, |_| true, |record| offsets.push(record.offset)).map_err(retry)?;
        }
        if end == offset && response.throttle_time_ms <= 0 {
            return Err(retry(format!("the source returned no batch for offset {offset}")));
        }
        self.fetched = (offset..end, offsets);
        let delay = match self.source.settings.bytes_per_second {
            0 => Duration::ZERO,
            rate => self.running.pace.reserve(bytes, rate as f64, self.mirrors.parts.logs.clock.monotonic()),
        };
        tasks::sleep(delay.max(tasks::millis(response.throttle_time_ms))).await;
        self.check_active()
    }

    /// Reads committed records from `next` on, and moves it past them.
    async fn read_copy(&mut self, next: &mut Offset) -> Result<Vec<Keyed>, Stop> {
        let (partition, from, deadline) = (&self.copy.partition, *next, tasks::now() + WAIT_TIMEOUT);
        let request = ReadRequest {
            offset: from,
            max_bytes: READ_BYTES,
            at_least_one: true,
            isolation: Isolation::Committed,
            current_leader_epoch: self.copy.epoch,
            last_fetched_epoch: NO_EPOCH,
            allows_follower: false,
        };
        // Lets a shutdown cancel a long scan.
        tasks::sleep(Duration::from_millis(1)).await;
        let (slice, mut aborted) = loop {
            let was_remote = partition.is_remote(from);
            let read = partition.read(&request).map_err(|error| retry(format!("cannot read the copy: {error:?}")))?;
            match read.slice {
                Some(slice) => break (slice, read.aborted.unwrap_or_default()),
                None if !was_remote && !partition.is_remote(from) && from < read.last_stable_offset => {
                    *next = read.last_stable_offset;
                    return Ok(Vec::new());
                }
                None if tasks::now() > deadline => return Err(retry(format!("cannot read the copy at offset {from}"))),
                None => tasks::sleep(POLL_INTERVAL).await,
            }
        };
        let bytes = tasks::block_in_place(|| slice.read()).map_err(retry)?;
        aborted.sort_by_key(|it| it.1);
        let (mut aborted, mut aborting, mut found) = (aborted.into_iter().peekable(), BTreeSet::new(), Vec::new());
        let is_committed = |batch: &BatchView<'_>| {
            while let Some((producer, _)) = aborted.next_if(|it| it.1 <= batch.last_offset()) {
                aborting.insert(producer);
            }
            if batch.is_control() {
                aborting.remove(&batch.producer_id());
                return false;
            }
            !batch.is_transactional() || !aborting.contains(&batch.producer_id())
        };
        let add = |record: KeyedRecord<'_>| {
            let Some(key) = record.key.filter(|_| record.offset >= from) else { return };
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            found.push(Keyed { offset: record.offset, key_hash: hasher.finish(), has_value: record.has_value });
        };
        walk(&bytes, next, is_committed, add).map_err(retry)?;
        if *next > from { Ok(found) } else { Err(retry(format!("the copy has a corrupt batch at offset {from}"))) }
    }
}

/// Visits the records of the selected batches, and moves `end` past all complete batches.
fn walk(
    bytes: &[u8],
    end: &mut Offset,
    mut selects: impl FnMut(&BatchView<'_>) -> bool,
    mut visit: impl FnMut(KeyedRecord<'_>),
) -> Result<(), BatchError> {
    let mut buffer = UnpackedRecords::default();
    tasks::block_in_place(|| {
        for batch in Batches::stored(bytes).take_while(|it| !matches!(it, Err(BatchError::Incomplete { .. }))) {
            let batch = batch?;
            batch.check_crc()?;
            *end = batch.next_offset().max(*end);
            let limit = DecompressionLimit::for_stored(batch.bytes().len());
            let upgraded = batch.upgraded(limit)?;
            let batch = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
            if selects(&batch) && batch.count() > 0 {
                walk_keys(batch.header(), buffer.of(&batch, limit)?, |record, _| visit(record))?;
            }
        }
        Ok(())
    })
}
