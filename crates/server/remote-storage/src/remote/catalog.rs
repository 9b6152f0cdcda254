//! This broker's copy of the catalog, and its writes to `__remote_log_metadata`. A broker acts only on records that it
//! has read back.
//!
//! The catalog lists the segments in the object store. Each partition of a tiered topic has its records in one
//! partition of `__remote_log_metadata`. Here, a `key` names the former, and a `number` the latter, whose state is a
//! shard.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchBuilder, BatchError, Batches, Records};
use bytes::Bytes;
use parking_lot::Mutex;
use tasks::Watched;
use tiering::{Catalog, Event, PartitionCatalog, PartitionId, PartitionKey, RemoteSegment, State};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, Offset, Uuid};

use super::{CATALOG_TOPIC, Remote, RemoteError};

const READ_BACK_TIMEOUT: Duration = Duration::from_secs(15);
/// The segments whose records share a batch.
const MAX_SEGMENTS_IN_BATCH: usize = 256;

/// A snapshot is due after this many records, plus four for each segment that the snapshot would list.
fn min_snapshot_records() -> Offset {
    // A simulation uses a low number, so that short runs reach it.
    if tasks::is_simulated() { 8 } else { 4_096 }
}

/// The catalog of the whole cluster.
#[derive(Debug, Default)]
pub struct SharedCatalog {
    topic: Mutex<Topic>,
    /// Rises with every change.
    pub version: Watched<u64>,
}

#[derive(Debug, Default)]
struct Topic {
    id: Uuid,
    shards: Vec<Shard>,
    reset_count: u64,
}

/// What was read of one partition of the topic.
#[derive(Debug, Default)]
struct Shard {
    catalog: Catalog,
    next_offset: Offset,
    last_epoch: Option<LeaderEpoch>,
    /// The partition has been read up to its high watermark.
    is_loaded: bool,
    /// The value of `next_offset` at the last snapshot.
    snapshot_offset: Offset,
}

impl Topic {
    /// The shard with a partition's records, chosen as Apache Kafka chooses it.
    fn number_of(&self, key: PartitionKey) -> usize {
        vltava_client::partition_for_key(&PartitionId::routing_key(key), self.shards.len().max(1)) as usize
    }
}

impl SharedCatalog {
    /// Calls `read` with a partition's segments, and returns its result. `None` if the partition has none.
    /// It fails with `Loading` until the partition's shard has been read to its end.
    pub fn with<T>(
        &self,
        key: PartitionKey,
        read: impl FnOnce(&PartitionCatalog) -> T,
    ) -> Result<Option<T>, RemoteError> {
        let topic = self.topic.lock();
        let shard =
            topic.shards.get(topic.number_of(key)).filter(|shard| shard.is_loaded).ok_or(RemoteError::Loading)?;
        Ok(shard.catalog.partition(key).map(read))
    }

    /// A partition's finished segments; `None` while they are loading.
    pub fn segments(&self, key: PartitionKey) -> Option<Vec<Arc<RemoteSegment>>> {
        self.with(key, |catalog| catalog.finished().collect()).ok().map(Option::unwrap_or_default)
    }

    /// A segment's state in the catalog; `None` if the catalog does not list it.
    pub fn state(&self, key: PartitionKey, segment: &RemoteSegment) -> Result<Option<State>, RemoteError> {
        Ok(self.with(key, |catalog| catalog.state(segment.id))?.flatten())
    }

    /// Visits the loaded partitions, each with its partition of the topic. Returns the number of those still loading.
    pub fn each(&self, mut visit: impl FnMut(i32, &PartitionCatalog)) -> usize {
        let topic = self.topic.lock();
        for (number, shard) in (0..).zip(&topic.shards).filter(|(_, shard)| shard.is_loaded) {
            shard.catalog.partitions().for_each(|partition| visit(number, partition));
        }
        topic.shards.iter().filter(|shard| !shard.is_loaded).count()
    }

    pub(super) fn is_loaded(&self) -> bool {
        let topic = self.topic.lock();
        !topic.shards.is_empty() && topic.shards.iter().all(|shard| shard.is_loaded)
    }

    /// Rebuilds the shards from their snapshots, unless `id` and `partitions` describe the `__remote_log_metadata` that
    /// is already loaded. `read_snapshot` returns a shard's snapshot. The first fetch checks that it fits the log.
    pub(super) fn follow(&self, id: Uuid, partitions: usize, read_snapshot: impl Fn(i32) -> Option<Vec<u8>>) {
        let is_known = |topic: &Topic| (topic.id, topic.shards.len()) == (id, partitions);
        if is_known(&self.topic.lock()) {
            return;
        }
        // A shard without a valid snapshot starts empty. A restored one counts as changed in the next version.
        let restore = |number: i32| {
            let (catalog, next_offset, epoch) =
                Catalog::from_snapshot(&read_snapshot(number)?.into(), id, self.version.get() + 1)?;
            Some(Shard {
                catalog,
                next_offset,
                last_epoch: Some(epoch),
                is_loaded: false,
                snapshot_offset: next_offset,
            })
        };
        let shards = tasks::block_in_place(|| {
            (0..partitions as i32).map(|number| restore(number).unwrap_or_default()).collect()
        });
        let mut topic = self.topic.lock();
        *topic = Topic { id, shards, reset_count: topic.reset_count + 1 };
    }

    /// Rises whenever the catalog may have lost records.
    pub(crate) fn reset_count(&self) -> u64 {
        self.topic.lock().reset_count
    }

    /// A snapshot of one partition of the topic, if one is due.
    pub(super) fn take_snapshot(&self, number: i32) -> Option<Vec<u8>> {
        let Topic { id, shards, .. } = &mut *self.topic.lock();
        let shard = shards.get_mut(number as usize).filter(|shard| shard.is_loaded)?;
        // The conversion fails while fewer than the minimum number of records have been read since the last snapshot.
        let surplus = usize::try_from(shard.next_offset - shard.snapshot_offset - min_snapshot_records()).ok()?;
        if surplus < 4 * shard.catalog.partitions().map(|catalog| catalog.all().len()).sum::<usize>() {
            return None;
        }
        shard.snapshot_offset = shard.next_offset;
        shard.catalog.snapshot(*id, shard.next_offset, shard.last_epoch?)
    }

    /// The next offset to read, the epoch of the last batch, and whether the end was reached.
    pub(super) fn position(&self, number: i32) -> (Offset, LeaderEpoch, bool) {
        let topic = self.topic.lock();
        let shard = topic.shards.get(number as usize);
        shard.map_or((0, NO_EPOCH, false), |shard| {
            (shard.next_offset, shard.last_epoch.unwrap_or(NO_EPOCH), shard.is_loaded)
        })
    }

    /// Forgets one partition of the topic, and reads it again from this offset.
    pub(super) fn reset(&self, number: i32, next_offset: Offset) {
        let mut topic = self.topic.lock();
        topic.reset_count += 1;
        if let Some(shard) = topic.shards.get_mut(number as usize) {
            *shard = Shard { next_offset, ..Shard::default() };
        }
    }

    /// Applies the batches that were fetched from the partition `number` of `__remote_log_metadata`. Returns the
    /// partitions whose segments have changed. After an error, the records before it stay applied.
    pub(super) fn apply(
        &self,
        number: i32,
        batches: &Bytes,
        high_watermark: Offset,
    ) -> Result<BTreeSet<PartitionKey>, BatchError> {
        let mut topic = self.topic.lock();
        let mut changed = BTreeSet::new();
        let version = self.version.get() + 1;
        // An empty fetch changes nothing, unless it can complete the loading of the shard.
        let Some(shard) = topic.shards.get_mut(number as usize).filter(|shard| !shard.is_loaded || !batches.is_empty())
        else {
            return Ok(changed);
        };

        // The version can rise before the change, because the tasks that this wakes wait for the lock.
        self.version.set(version);
        // A fetch can end in an incomplete batch, which the next one returns in full.
        for batch in Batches::new(batches).take_while(|batch| !matches!(batch, Err(BatchError::Incomplete { .. }))) {
            let batch = batch?;
            batch.check_crc()?;
            for record in Records::new(&batches.slice_ref(batch.bytes()))?.filter(|_| !batch.is_control()) {
                let record = record?;
                match record.value.map(internal_records::remote_log::decode) {
                    // Each changed partition keeps `version` as the number of its last change.
                    Some(Ok(record)) => changed.extend(shard.catalog.apply(&record, version)),
                    Some(Err(error)) => {
                        tracing::warn!(number, offset = record.offset, %error, "skipping an invalid record of {CATALOG_TOPIC}")
                    }
                    None => {}
                }
            }
            shard.next_offset = batch.next_offset();
            shard.last_epoch = Some(batch.leader_epoch());
        }

        shard.is_loaded |= shard.next_offset >= high_watermark;
        Ok(changed)
    }

    /// Waits until a partition's segments are loaded. Returns the catalog topic's id, and the number of their shard.
    pub async fn loaded(&self, key: PartitionKey) -> Result<(Uuid, i32), RemoteError> {
        self.wait_for(|| self.with(key, |_| ()).is_ok()).await?;
        let topic = self.topic.lock();
        Ok((topic.id, topic.number_of(key) as i32))
    }

    /// Waits until `holds` is true, and checks it after each change of the catalog. Fails after a timeout.
    pub(super) async fn wait_for(&self, holds: impl Fn() -> bool) -> Result<(), RemoteError> {
        let reached = tasks::timeout(READ_BACK_TIMEOUT, self.version.wait_for(|_| holds())).await;
        reached.map(drop).ok_or(RemoteError::Catalog(ErrorCode::RequestTimedOut))
    }
}

impl Remote {
    /// Fails if the catalog has no memory for another segment.
    pub(crate) fn check_catalog_limit(&self) -> Result<(), RemoteError> {
        let limit = self.logs.settings.get_long("vltava.store.max.segments") as usize;
        // The segments of shards that are still loading are not counted.
        let mut count = 0;
        self.catalog.each(|_, partition| count += partition.all().len());
        if count < limit { Ok(()) } else { Err(RemoteError::TooManySegments(limit)) }
    }

    /// Creates the topic unless it exists.
    pub(crate) async fn create_catalog(&self) -> Result<(), RemoteError> {
        if self.logs.cluster.image().topic(CATALOG_TOPIC).is_some() {
            return Ok(());
        }
        let topic = self.logs.settings.remote_log_topic();
        let retention_ms = topic.retention_ms.to_string();
        let min_isr = topic.min_isr.to_string();
        let configs = [
            ("cleanup.policy", "delete"),
            ("retention.ms", retention_ms.as_str()),
            ("retention.bytes", "-1"),
            ("min.insync.replicas", min_isr.as_str()),
            ("remote.storage.enable", "false"),
            ("unclean.leader.election.enable", "false"),
        ];
        let created = self.client.create_topic(CATALOG_TOPIC, topic.partitions, topic.replication_factor, &configs);
        // The future is boxed to keep this function's own small.
        Box::pin(created).await.map_err(RemoteError::Catalog)
    }

    /// Writes records in one batch, and waits until they are read back. After an error they may still take effect.
    pub async fn record(
        &self,
        partition: &PartitionId,
        leader_epoch: LeaderEpoch,
        events: &[(Arc<RemoteSegment>, Event)],
    ) -> Result<(), RemoteError> {
        if events.is_empty() {
            return Ok(());
        }
        let (topic_id, number) = self.catalog.loaded(partition.key()).await?;
        // The author is this broker, with the leader epoch and the time that each record names.
        let author = self.author(leader_epoch);
        let base_offset = 0;
        let mut batch = BatchBuilder::new(base_offset);
        for (segment, event) in events {
            let value = internal_records::remote_log::encode(&author.record(partition, segment, *event));
            let value = value.map_err(|_| RemoteError::Catalog(ErrorCode::InvalidRecord))?;
            // The records have neither a key nor headers.
            batch.append_record(author.now_ms, None, Some(&value[..]), std::iter::empty());
        }
        let batch = batch.build().map_err(|error| RemoteError::Catalog(error.code()))?;
        let offset = Box::pin(self.client.produce(topic_id, number, batch)).await.map_err(RemoteError::Catalog)?;
        // A batch is applied as a whole, so the next offset to read passes its first offset only with all its records.
        self.catalog.wait_for(|| self.catalog.position(number).0 > offset).await
    }

    /// Waits until this broker has all records that were committed for a partition.
    pub(crate) async fn catch_up(&self, key: PartitionKey) -> Result<(), RemoteError> {
        let (_, number) = self.catalog.loaded(key).await?;
        let end = self.catalog_offset(number, super::feed::LATEST).await.map_err(RemoteError::Catalog)?;
        self.catalog.wait_for(|| self.catalog.position(number).0 >= end).await
    }

    /// Adds segments that are complete in the store to the catalog.
    pub async fn register(&self, partition: &PartitionId, segments: &[Arc<RemoteSegment>]) -> Result<(), RemoteError> {
        self.create_catalog().await?;
        self.catalog.loaded(partition.key()).await?;
        for segments in segments.chunks(MAX_SEGMENTS_IN_BATCH) {
            let mut events = Vec::new();
            for segment in segments {
                // Only the missing events are written, so an interrupted registration can be repeated.
                let state = self.catalog.state(partition.key(), segment)?;
                if state.is_none() {
                    events.push((segment.clone(), Event::CopyStarted));
                }
                events.extend(
                    state.is_none_or(|state| state == State::Copying).then(|| (segment.clone(), Event::CopyFinished)),
                );
            }
            self.record(partition, NO_EPOCH, &events).await?;
        }
        Ok(())
    }
}
