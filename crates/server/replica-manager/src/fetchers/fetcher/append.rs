//! Step 5 of a fetcher: appends the records of each partition, or truncates its log where the leader's differs.
//!
//! A *diskless* partition also has its records in a bucket of the object store, in the objects of a write-ahead log
//! (WAL). A *section* is one partition's records in one such object. In place of records, the leader can send a
//! *referral* to sections, which the follower has downloaded before this step.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use types::{ErrorCode, NO_OFFSET, Offset};
use wire::{Records, fetch_response};

use super::Fetcher;
use super::backoff::PartitionError;
use super::referrals::Downloaded;
use super::throttle::Appended;
use crate::fetchers::download::TimeSlice;
use crate::fetchers::{Followed, Key, log_starts, messages};
use crate::partition::{Diskless, Partition, Tiered};
use crate::peers::PeerError;

/// The work that remains after a response was appended, and that is done once for all partitions. The lists are usually
/// empty.
#[derive(Default)]
pub(super) struct AppendedResponse {
    bytes: usize,
    max_lag: i64,
    truncated: Vec<Arc<Partition>>,
    moved_log_starts: Vec<(Key, Followed)>,
    throttled: Vec<Key>,
}

impl Fetcher {
    /// Applies each partition of a response to its log. An error of one partition delays only that partition, and the
    /// returned error is that of the connection.
    pub(super) async fn append_partitions(&mut self, downloaded: Downloaded) -> Result<AppendedResponse, PeerError> {
        let Downloaded { response, referrals, mut resolved } = downloaded;
        let mut appended = AppendedResponse::default();
        let mut time_slice = TimeSlice::default();

        for topic in response.responses {
            for mut fetched in topic.partitions {
                let key = (topic.topic_id, fetched.partition_index);
                // `followed` is the partition with the leader epoch to follow. It is missing if this fetcher no longer
                // has the partition.
                let Some(followed) = self.partitions.get(&key).cloned() else { continue };
                // For a diskless partition, the leader reports the offset below which the bucket has all records.
                let stored_end = referrals.get(&key).map_or(NO_OFFSET, |referral| referral.stored_end);
                // The download has put the first section of a partition into `response`, and these follow it. They are
                // kept apart because joining them would copy them. The list exists for every downloaded partition.
                let later_sections = resolved.later_sections.remove(&key);
                let is_downloaded = later_sections.is_some();
                // The balancer moves replicas automatically. While it adds this one, its throttle needs the number of
                // offsets that the replica gains.
                let end_before = followed.0.is_balanced_here().then(|| followed.0.log_end());

                // The result has the number of bytes appended. `time_slice.spend` yields after a number of bytes, so
                // that a large response does not block the thread's other tasks.
                let result = match ErrorCode::from_code(fetched.error_code) {
                    ErrorCode::None => {
                        let mut result = self.append_unless_moved(&key, &followed, &fetched, stored_end);
                        time_slice.spend(*result.as_ref().unwrap_or(&0)).await;
                        for section in later_sections.unwrap_or_default() {
                            let Ok(bytes) = result else { break };
                            time_slice.spend(section.len()).await;
                            fetched.records = Some(Records::Bytes(section));
                            result = self
                                .append_unless_moved(&key, &followed, &fetched, stored_end)
                                .map(|appended| bytes + appended);
                        }
                        result
                    }
                    // These two errors move the log to an offset that the leader can serve, and append nothing.
                    ErrorCode::OffsetOutOfRange => Box::pin(self.move_into_range(&key, &followed)).await?.map(|()| 0),
                    ErrorCode::OffsetMovedToTieredStorage => self.skip_remote(&key, &followed).map(|()| 0),
                    code => Err(PartitionError::Leader(code)),
                };
                // A gap in the offsets shows that the downloaded objects lack records, so the next fetches request them
                // from the leader itself.
                if is_downloaded && matches!(result, Err(PartitionError::Gap { .. })) {
                    self.reject_download();
                }
                self.note_partition(&mut appended, key, followed, &fetched, end_before, result);
            }
        }

        // The downloaded records are in the logs, so their memory returns to the budget.
        drop(resolved.memory);
        Ok(appended)
    }

    /// Writes the checkpoints of truncated logs and the moved log start offsets, which the next fetch must not confirm
    /// before they are on the disk. Then it updates the throttle and the metrics.
    pub(super) fn finish_response(&mut self, appended: AppendedResponse) {
        for partition in &appended.truncated {
            partition.finish_truncation();
        }
        if !appended.moved_log_starts.is_empty() {
            for (key, followed, result) in log_starts::store(&self.parts, appended.moved_log_starts) {
                match result {
                    Ok(()) => self.note_success(key, &followed),
                    Err(error) => self.delay_partition(key, &followed, &PartitionError::Local(error.into())),
                }
            }
        }
        self.throttle(appended.throttled);

        self.window.note_response(appended.bytes, tasks::now());
        self.parts.metrics.bytes_in.add(appended.bytes as u64);
        self.parts.metrics.fetches.add(1);
        self.mailbox.max_lag.store(appended.max_lag, Ordering::Relaxed);
        // An idle fetcher keeps no receive buffer.
        if appended.bytes == 0 {
            self.receiver.free_buffer(self.connection.as_mut());
        }
    }

    /// Like `append`, but appends nothing and returns 0 if the partition has an unapplied change, such as its removal.
    fn append_unless_moved(
        &self,
        key: &Key,
        followed: &Followed,
        fetched: &fetch_response::Partition,
        stored_end: Offset,
    ) -> Result<usize, PartitionError> {
        self.mailbox.write(key, || self.append(followed, fetched, stored_end)).unwrap_or(Ok(0))
    }

    /// Returns the bytes appended. `stored_end` is the offset below which the bucket has a diskless partition's
    /// records.
    fn append(
        &self,
        (partition, epoch): &Followed,
        fetched: &fetch_response::Partition,
        stored_end: Offset,
    ) -> Result<usize, PartitionError> {
        let directory = self.parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
        let records = match &fetched.records {
            Some(Records::Bytes(records)) => records,
            _ => &Bytes::new(),
        };
        // The epoch is -1 unless the leader has found that this log diverges from its own.
        let is_diverging = fetched.diverging_epoch.epoch >= 0;
        // A truncation or an append must change the fetch position. An empty response need not.
        let must_move_from = (is_diverging || !records.is_empty()).then(|| partition.position(*epoch));

        if is_diverging {
            let common = (fetched.diverging_epoch.epoch, fetched.diverging_epoch.end_offset);
            tasks::block_in_place(|| partition.truncate_diverging(*epoch, directory, common))?;
        } else {
            partition.append_fetched(*epoch, directory, records, fetched)?;
            // A follower of a diskless partition remembers what is in the bucket, in case it becomes the leader.
            Diskless::of(partition).update(|state, log| state.note_leaders_stored_end(stored_end, log));
        }

        // The same fetch would get the same response at once, so the partition backs off.
        if must_move_from.is_some_and(|before| partition.position(*epoch) == before) {
            return Err(PartitionError::NoProgress);
        }
        Ok(records.len())
    }

    /// Records a partition's result in `appended`, and then either delays the partition or advances its fetch position.
    /// `result` has the bytes appended. `end_before` is the earlier log end of a replica that the balancer adds.
    fn note_partition(
        &mut self,
        appended: &mut AppendedResponse,
        key: Key,
        followed: Followed,
        fetched: &fetch_response::Partition,
        end_before: Option<Offset>,
        result: Result<usize, PartitionError>,
    ) {
        let (partition, _) = &followed;
        let high_watermark = fetched.high_watermark;
        if partition.has_pending_truncation() {
            appended.truncated.push(partition.clone());
        }
        let lag = high_watermark.saturating_sub(partition.log_end());
        appended.max_lag = appended.max_lag.max(lag);

        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => return self.delay_partition(key, &followed, &error),
        };
        appended.bytes += bytes;
        self.count_reassignment(partition, bytes);
        let offsets = end_before.map_or(0, |before| partition.log_end().saturating_sub(before).max(0) as u64);
        let leaders_backlog = end_before.and_then(|_| fetched.balancer_backlog());
        // This counts the bytes towards a replication throttle, and returns whether that may delay the replica. The
        // backlog is what the leader has counted towards the balancer's throttle.
        if self.charge_throttle(partition, Appended { bytes, offsets, leaders_backlog }, high_watermark) {
            appended.throttled.push(key);
        }

        // The next fetch confirms the log start offset. So the position advances only after `finish_response` has
        // stored it.
        if partition.has_unstored_log_start() {
            appended.moved_log_starts.push((key, followed));
        } else {
            self.note_success(key, &followed);
        }
    }

    /// Sets the partition's new position for the next fetch, and ends its series of errors.
    fn note_success(&mut self, key: Key, (partition, epoch): &Followed) {
        // Dropping the entry clears the condition that was raised for the failing partition.
        if !self.stuck.is_empty() {
            self.stuck.remove(&key);
        }
        self.session.set(key, partition.position(*epoch));
    }

    fn count_reassignment(&self, partition: &Partition, bytes: usize) {
        let parts = &self.parts;
        if partition.has_adding_replicas()
            && parts.cluster.is_adding(parts.options.node, partition.topic_id(), partition.number())
        {
            parts.metrics.reassignment_bytes_in.add(bytes as u64);
        }
    }

    /// After OFFSET_OUT_OF_RANGE, queries the leader for its offsets. The outer error is that of the connection.
    async fn move_into_range(
        &mut self,
        key: &Key,
        (partition, epoch): &Followed,
    ) -> Result<Result<(), PartitionError>, PeerError> {
        let parts = &self.parts;
        let connection = self.connection.as_mut().ok_or(PeerError::Closed)?;
        let range = messages::offset_range(connection, parts.options.node, partition, *epoch);
        let range = tasks::timeout(parts.options.socket_timeout, range).await.ok_or(PeerError::TimedOut)??;

        Ok(range.map_err(PartitionError::Leader).and_then(|range| {
            let directory = parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
            let before = partition.log_end();
            let write = || tasks::block_in_place(|| partition.move_into_range(*epoch, directory, range));
            // The mailbox skips the write if this fetcher is about to lose the partition.
            self.mailbox.write(key, write).transpose()?;
            if partition.log_end() == before { Err(PartitionError::NoProgress) } else { Ok(()) }
        }))
    }

    /// After OFFSET_MOVED_TO_TIERED_STORAGE, continues behind the records that only the object store has.
    #[cold]
    fn skip_remote(&self, key: &Key, (partition, epoch): &Followed) -> Result<(), PartitionError> {
        let directory = self.parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
        let write = || tasks::block_in_place(|| Tiered::of(partition).skip_remote(*epoch, directory));

        match self.mailbox.write(key, write).transpose()? {
            // The producer state and the epochs at the new start are not loaded yet, so the partition backs off and
            // retries.
            Some(false) => Err(PartitionError::Leader(ErrorCode::OffsetMovedToTieredStorage)),
            // `None` means that this fetcher is about to lose the partition.
            Some(true) | None => Ok(()),
        }
    }
}
