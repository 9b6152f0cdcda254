//! The leader copies closed segments below the last stable offset, oldest first. It checks every batch on the way,
//! because the copy will be the only one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use replicas::partition::{Diskless, Tiered, gaps};
use storage::{AbortedList, Gaps, LocalSegment, Tiering, Verified};
use tiering::{Chain, Segment, State, epochs_within};
use types::{Offset, Uuid};

use super::leader::{Draft, Leader, READ_BYTES};
use crate::remote::RemoteError;

/// Limits the uploads to a store that keeps losing them.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// A WAL object stays until all its records are tiered, and with it the deleted records of other partitions.
fn max_time_in_wal() -> Duration {
    Duration::from_secs(if tasks::is_simulated() { 90 } else { 3_600 })
}

impl Leader<'_> {
    /// Copies the next segment. Returns false if none is due.
    pub(super) async fn copy(&mut self) -> Result<bool, RemoteError> {
        let (log, rules) = (self.partition.log().clone(), *Tiered::of(self.partition).state().rules.lock());
        if rules.tiering != Tiering::Copying || (log.options().compact && log.is_in_maintenance()) {
            return Ok(false);
        }
        let (chain, local_start) = (self.chain()?, self.partition.local_start());
        let tiered_end = chain.covered_from(local_start);
        let unreadable = self.take_unreadable(&chain);
        if unreadable.is_none() && tiered_end >= log.closed_end() {
            return Ok(false);
        }
        // Below its purged offset, a log that was compacted on the disk is consistent only as a whole. Another
        // replica's segments could have values whose tombstones this log has lost, so they are replaced.
        let next =
            if tiered_end < log.purged_offset()? { self.copied_end.clamp(local_start, tiered_end) } else { tiered_end };
        let next = unreadable.unwrap_or(next);
        let Some(local) = self.remote.blocking(move || log.local_segment(next)).await? else { return Ok(false) };
        let age_ms = self.remote.logs.clock.now_ms().saturating_sub(local.newest_ms);
        let is_stable = !local.is_active && local.offsets.end <= self.partition.log().last_stable_offset();
        let is_corrupt = self.partition.corrupt_segments().contains_key(&local.offsets.start);
        let is_needed = local.offsets.start < Tiered::of(self.partition).state().upload_before.load(Ordering::Relaxed);
        if !is_stable || is_corrupt || !(is_needed || rules.remote.is_due(age_ms, local.newer_bytes)) {
            return Ok(false);
        }
        let draft = match self.failed_copy.take() {
            Some(draft) if self.can_repeat(&draft, &local) => draft,
            _ => Box::new(self.draft(&chain, local, next < tiered_end).await?),
        };
        let copied = self.upload_local(&draft).await;
        self.remote.stats.copies.count(&copied);
        match copied {
            Ok(()) if unreadable.is_some() => {}
            Ok(()) => self.copied_end = draft.segment.end,
            Err(_) => self.failed_copy = Some(draft),
        }
        copied?;
        Diskless::of(self.partition).note_stored(self.epoch, self.remote.tiered_end(self.partition));
        self.remote.logs.partitions.store().uploads.stored.notify_one();
        Ok(true)
    }

    /// Rolls the active segment of a diskless topic after an hour, whatever its `segment.ms`.
    pub(super) async fn roll_if_old(&mut self) -> Result<bool, RemoteError> {
        let log = self.partition.log().clone();
        let base = log.closed_end();
        self.in_wal_since.take_if(|it| it.0 != base);
        if Diskless::of(self.partition).is_on() && self.partition.log_end() > base {
            self.in_wal_since.get_or_insert((base, tasks::now()));
        }
        if self.in_wal_since.is_some_and(|it| tasks::now() >= it.1 + max_time_in_wal()) {
            self.remote.blocking(move || log.roll().map(drop)).await?;
        }
        Ok(false)
    }

    /// An offset to copy again. A local segment must not replace a compacted one, whose tombstones may be gone.
    fn take_unreadable(&mut self, chain: &Chain) -> Option<Offset> {
        let offset = Tiered::of(self.partition).state().unreadable.lock().take()?;
        if tasks::now() < self.next_repair || self.partition.log().segment_range(offset)?.start < chain.rewritten_end()
        {
            return None;
        }
        self.next_repair = tasks::now() + REPAIR_INTERVAL;
        tracing::warn!(partition = %self.partition, offset,
            "a remote segment is missing or corrupt; copying it again. Check the bucket's lifecycle rules");
        Some(offset)
    }

    fn can_repeat(&self, draft: &Draft, local: &LocalSegment) -> bool {
        let Segment { start, end, size, generation, .. } = *draft.segment;
        (start..end, u64::from(size), generation) == (local.offsets.clone(), local.size, 0)
            && matches!(self.state(draft), Ok(Some(State::Copying)))
    }

    async fn draft(&self, chain: &Chain, local: LocalSegment, replaces: bool) -> Result<Draft, RemoteError> {
        if !replaces {
            self.remote.check_catalog_limit()?;
        }
        let (log, offsets) = (self.partition.log().clone(), local.offsets.clone());
        let read = move || {
            // A power failure must not leave the store with records that the log lacks.
            log.sync_up_to(offsets.end)?;
            let mut aborted = AbortedList::new(0..Offset::MAX);
            log.collect_aborted(offsets.clone(), &mut aborted)?;
            Ok((log.start_state(offsets.end)?, aborted))
        };
        let (end, aborted) = self.remote.blocking(read).await?;
        // The chain can be older than the first batch of this leader's epoch.
        if self.chain()?.history() != chain.history() {
            return Err(RemoteError::Outdated);
        }
        let segment = Segment {
            id: self.new_id(),
            start: local.offsets.start,
            end: local.offsets.end,
            size: local.size as u32,
            max_timestamp: local.newest_ms,
            epochs: epochs_within(chain.history(), local.offsets),
            has_aborted: !aborted.is_empty(),
            generation: if replaces { self.next_generation(Uuid::ZERO)? } else { 0 },
            ..Segment::default()
        };
        Ok(Draft { segment: Arc::new(segment), author: self.remote.author(self.epoch), end, aborted })
    }

    async fn upload_local(&self, draft: &Draft) -> Result<(), RemoteError> {
        let (mut upload, mut offset, end) = (self.begin_upload(draft).await?, draft.segment.start, draft.segment.end);
        let log = self.partition.log().clone();
        let directory = self.remote.logs.directories.at(self.partition.directory()).cloned();
        let mut known = self.remote.blocking(move || gaps::explained(&log, directory.as_deref())).await?.known;
        while offset < end {
            // Inherited gaps may be losses. An upload would make them permanent.
            let (gaps, end) = if offset < known { (Gaps::Allowed, end.min(known)) } else { (Gaps::Rejected, end) };
            let log = self.partition.log().clone();
            match self.remote.blocking(move || log.read_verified(offset..end, READ_BYTES, gaps)).await? {
                Verified::Intact { records, next_offset } => {
                    upload.write(records).await?;
                    offset = next_offset;
                }
                // A topic that was once compacted has gaps too.
                Verified::Corrupt { .. } if gaps == Gaps::Rejected && !self.is_dense_elsewhere(offset, end).await => {
                    known = end
                }
                Verified::Corrupt { reason, .. } => {
                    self.partition.note_corruption(draft.segment.start, gaps, &reason);
                    return Err(RemoteError::Outdated);
                }
            }
        }
        upload.finish().await
    }

    /// Has another replica a record at each of these offsets? This log then lacks some, and can be repaired.
    async fn is_dense_elsewhere(&self, start: Offset, end_offset: Offset) -> bool {
        for node in self.other_live_replicas() {
            let mut start_offset = start;
            loop {
                let query = wire::ReplicaQuery { start_offset, end_offset, rejects_gaps: true, ..Default::default() };
                match self.partition.query(&self.remote.client.brokers, node, query).await {
                    Ok(report) if report.error_code == 0 && report.next_offset >= end_offset => return true,
                    Ok(report) if report.error_code == 0 && report.next_offset > start_offset => {
                        start_offset = report.next_offset
                    }
                    _ => break,
                }
            }
        }
        false
    }

    pub(super) fn other_live_replicas(&self) -> Vec<types::NodeId> {
        let logs = &self.remote.logs;
        let mut replicas = logs.registration(self.partition).map(|it| it.replicas.to_vec()).unwrap_or_default();
        replicas.retain(|&node| node != logs.node && logs.cluster.image().is_active(node));
        replicas
    }
}
