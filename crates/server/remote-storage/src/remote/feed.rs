//! Reads `__remote_log_metadata` into the catalog, with one fetch at a time for each broker that leads a part of it.
//!
//! The catalog is this broker's in-memory list of the segments in the object store. A `number` names a partition of
//! `__remote_log_metadata`. The catalog's position in one is the next offset to read, the leader epoch of the last
//! batch, and whether the partition is loaded, which means that it was once read to its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conditions::table::store::STORE_CATALOG_UNAVAILABLE;
use metadata::ClusterImage;
use replica_manager::partition::{Isolation, ReadError, ReadRequest, Tiered, Waiter};
use types::{Backoff, ErrorCode, NO_EPOCH, NO_NODE, NodeId, Offset, TimestampMs, Uuid};
use wire::{FetchRequest, ListOffsetsRequest, fetch_request, list_offsets_request, list_offsets_response};

use super::{CATALOG_TOPIC, Remote, RemoteError};

/// The timestamps with which ListOffsets requests the end and the start of a log.
pub(super) const LATEST: TimestampMs = -1;
const EARLIEST: TimestampMs = -2;

const MAX_WAIT: Duration = Duration::from_secs(5);
const MAX_FETCH_BYTES: i32 = 1024 * 1024;
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// The failures in a row for which an unavailable leader is not reported. They take about 8 s.
const ROUTINE_FAILURES: u32 = 10;

/// A partition of the topic, with its batches and its high watermark.
type Fetched = (i32, Result<(Bytes, Offset), ErrorCode>);

/// The topic's id, and the leader of each partition.
fn leaders(image: &ClusterImage) -> (Uuid, BTreeMap<i32, NodeId>) {
    let Some(topic) = image.topic(CATALOG_TOPIC) else { return Default::default() };
    (topic.id, topic.partitions.iter().map(|(&number, partition)| (number, partition.leader)).collect())
}

fn snapshot_name(number: i32) -> String {
    format!("vltava-remote-catalog-{number}")
}

impl Remote {
    /// The first working log directory. It holds the catalog's snapshots, which spare a restart from reading the whole
    /// topic.
    fn snapshot_directory(&self) -> Option<Arc<storage::LogDirectory>> {
        self.logs.directories.with_metadata().find(|directory| directory.failure().is_none()).cloned()
    }

    /// Keeps the catalog current.
    pub(crate) async fn read_catalog(self: Arc<Self>) {
        // The local replicas are opened only once the metadata has determined which of the loaded logs are in use.
        self.logs.cluster.wait_for(|_| self.logs.directories.are_claimed()).await;
        loop {
            // `known` is the topic's id and the leader of each partition. If the topic is another one than before,
            // `follow` restarts the catalog from the snapshots.
            let known = leaders(&self.logs.cluster.image());
            self.catalog
                .follow(known.0, known.1.len(), |number| self.snapshot_directory()?.read_cache(&snapshot_name(number)));

            let mut readers = Vec::new();
            for leader in known.1.values().copied().filter(|&leader| leader != NO_NODE).collect::<BTreeSet<_>>() {
                let numbers =
                    known.1.iter().filter(|(_, led_by)| **led_by == leader).map(|(number, _)| *number).collect();
                readers.push(self.read_from(known.0, leader, numbers));
            }

            let has_readers = !readers.is_empty();
            // The readers never finish. They are replaced when a leader or the topic changes.
            tokio::select! {
                biased;
                () = self.logs.cluster.wait_for(|image| leaders(image) != known) => {}
                _ = tasks::join_all(readers), if has_readers => {}
            }
        }
    }

    /// Fetches these partitions from one leader into the catalog, and never returns.
    async fn read_from(&self, topic_id: Uuid, leader: NodeId, numbers: Vec<i32>) {
        let mut retry = self.logs.conditions.retry(Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
        loop {
            // A partition counts as loaded only after a fetch has reached its end, so that fetch must not wait for new
            // records.
            let is_loaded = numbers.iter().all(|&number| self.catalog.position(number).2);
            let wait = if is_loaded { MAX_WAIT } else { Duration::ZERO };
            let fetched = match leader == self.logs.node {
                true => self.fetch_here(topic_id, &numbers, wait).await,
                false => self.fetch_there(topic_id, leader, &numbers, wait).await.unwrap_or_default(),
            };

            // There is no result at all if the leader has not responded.
            let mut failure = fetched.is_empty().then_some(ErrorCode::LeaderNotAvailable);
            for fetched in fetched {
                // An error of one partition does not stop the others.
                failure = self.apply_fetched(fetched).await.err().or(failure);
            }
            let Some(code) = failure else {
                retry.succeeded();
                // A local read may never wait, so this lets other tasks run.
                tokio::task::coop::consume_budget().await;
                continue;
            };

            let condition = STORE_CATALOG_UNAVAILABLE.because(RemoteError::Catalog(code));
            // A leader that has stopped is routine: the controller replaces it, which starts new readers.
            let is_routine = code == ErrorCode::LeaderNotAvailable && retry.failures() < ROUTINE_FAILURES;
            // Both calls return the backoff. Only `passing` raises the condition, which operators see if the failures
            // last.
            tasks::sleep(if is_routine { retry.expected() } else { retry.passing(condition) }).await;
        }
    }

    /// Applies one partition's batches to the catalog, and writes a snapshot if one is due.
    async fn apply_fetched(&self, (number, result): Fetched) -> Result<(), ErrorCode> {
        if result == Err(ErrorCode::OffsetOutOfRange) {
            // The log has lost records. Leaders find the segments of those again in the store.
            self.catalog.reset(number, self.catalog_offset(number, EARLIEST).await?);
        }
        // The error is returned after a reset too, so the next fetch follows a backoff.
        let (batches, high_watermark) = result?;
        // Wake the tiering task of each local replica whose remote segments have changed.
        for key in self.catalog.apply(number, &batches, high_watermark).map_err(|error| error.code())? {
            self.replica(key).inspect(|partition| Tiered::of(partition).state().changed.notify_one());
        }
        if let Some((content, directory)) = self.catalog.take_snapshot(number).zip(self.snapshot_directory()) {
            // After a failure, the next start only reads more records.
            let _ = self.tasks.blocking(move || directory.write_cache(&snapshot_name(number), &content)).await;
        }
        Ok(())
    }

    /// Reads the partitions that this broker leads. If none has new records, it first waits up to `wait` for some.
    async fn fetch_here(&self, topic_id: Uuid, numbers: &[i32], wait: Duration) -> Vec<Fetched> {
        let partitions: Vec<_> = numbers.iter().filter_map(|&number| self.replica((topic_id, number))).collect();
        let waiter = Waiter::default();
        // The waiter is registered before the check, so that no append is missed.
        let _entered: Vec<_> = partitions.iter().map(|partition| partition.waiters().enter(&waiter)).collect();
        if partitions.iter().all(|partition| partition.high_watermark() <= self.catalog.position(partition.number()).0)
        {
            tasks::timeout(wait, waiter.changed()).await;
        }

        let read = |number: i32| -> Result<(Bytes, Offset), ErrorCode> {
            let (offset, last_fetched_epoch, _) = self.catalog.position(number);
            // This reads like a consumer: from the leader only, up to the high watermark, and at least one batch.
            // Without `is_estimate`, the read checks the batch headers.
            let request = ReadRequest {
                offset,
                max_bytes: MAX_FETCH_BYTES as u32 / numbers.len() as u32,
                at_least_one: true,
                isolation: Isolation::Uncommitted,
                current_leader_epoch: NO_EPOCH,
                last_fetched_epoch,
                allows_follower: false,
                is_estimate: false,
            };
            let partition = self.replica((topic_id, number)).ok_or(ErrorCode::KafkaStorageError)?;
            let read = partition.read(&request).map_err(|error| match error {
                ReadError::Refused(code) => code,
                // The log has lost records that the catalog has read. This code makes the caller reset the catalog's
                // partition.
                ReadError::Diverging { .. } => ErrorCode::OffsetOutOfRange,
            })?;
            let batches = read.data.map(|data| tasks::block_in_place(|| data.read())).transpose();
            Ok((batches.map_err(|_| ErrorCode::KafkaStorageError)?.unwrap_or_default(), read.high_watermark))
        };
        numbers.iter().map(|&number| (number, read(number))).collect()
    }

    /// Fetches the partitions `numbers` from another broker, which waits up to `wait` for new records. Returns `None`
    /// if the request fails or times out.
    async fn fetch_there(
        &self,
        topic_id: Uuid,
        leader: NodeId,
        numbers: &[i32],
        wait: Duration,
    ) -> Option<Vec<Fetched>> {
        let wanted = |partition: i32| {
            let (fetch_offset, last_fetched_epoch, _) = self.catalog.position(partition);
            let partition_max_bytes = MAX_FETCH_BYTES;
            fetch_request::Partition {
                partition,
                fetch_offset,
                last_fetched_epoch,
                partition_max_bytes,
                ..Default::default()
            }
        };
        let partitions = numbers.iter().copied().map(wanted).collect();
        // With the defaults, this is a consumer's fetch without a session, which reads up to the high watermark.
        let request = FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: MAX_FETCH_BYTES,
            topics: vec![fetch_request::Topic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };

        // The response may take `MAX_WAIT` longer than the leader waits.
        let response = tasks::timeout(wait + MAX_WAIT, self.client.brokers.ask(leader, &request)).await?.ok()?;
        let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).map(|partition| {
            let batches =
                partition.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
            let result = match ErrorCode::from_code(partition.error_code) {
                // A diverging epoch means that the log has lost records that the catalog has read. This code makes the
                // caller reset the catalog's partition.
                ErrorCode::None if partition.diverging_epoch.epoch >= 0 => Err(ErrorCode::OffsetOutOfRange),
                ErrorCode::None => Ok((batches, partition.high_watermark)),
                code => Err(code),
            };
            (partition.partition_index, result)
        });
        Some(fetched.collect())
    }

    /// The start or the committed end of a partition of the topic.
    /// `timestamp` is `EARLIEST` or `LATEST`.
    pub(super) async fn catalog_offset(&self, number: i32, timestamp: TimestampMs) -> Result<Offset, ErrorCode> {
        let (topic_id, leaders) = leaders(&self.logs.cluster.image());
        match self.replica((topic_id, number)).filter(|replica| replica.is_leader()) {
            Some(partition) if timestamp == EARLIEST => Ok(partition.log_start()),
            Some(partition) if partition.knows_high_watermark() => Ok(partition.high_watermark()),
            // A new leader's high watermark may still be below its predecessor's (KIP-207).
            Some(_) => Err(ErrorCode::OffsetNotAvailable),
            None => {
                let wanted =
                    list_offsets_request::Partition { partition_index: number, timestamp, ..Default::default() };
                let leader = leaders.get(&number).copied().unwrap_or(NO_NODE);
                let consumer_replica_id = NO_NODE;
                Ok(self.list_offset(leader, consumer_replica_id, CATALOG_TOPIC, wanted).await?.offset)
            }
        }
    }

    /// Sends ListOffsets for one partition to another broker.
    /// A response without an offset fails with OFFSET_NOT_AVAILABLE.
    /// `replica_id` is -1 for a consumer's view of the log, and this broker's id for a follower's.
    pub(crate) async fn list_offset(
        &self,
        leader: NodeId,
        replica_id: NodeId,
        topic: &str,
        wanted: list_offsets_request::Partition,
    ) -> Result<list_offsets_response::Partition, ErrorCode> {
        let topics =
            vec![list_offsets_request::Topic { name: topic.into(), partitions: vec![wanted], ..Default::default() }];
        let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
        // The future is boxed, so that the future of this function stays small.
        let response =
            Box::pin(self.client.brokers.ask(leader, &request)).await.map_err(|_| ErrorCode::LeaderNotAvailable)?;
        let found = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .ok_or(ErrorCode::UnknownServerError)?;
        match ErrorCode::from_code(found.error_code) {
            ErrorCode::None if found.offset >= 0 => Ok(found),
            ErrorCode::None => Err(ErrorCode::OffsetNotAvailable),
            code => Err(code),
        }
    }
}
