//! The leader copies closed segments below the last stable offset, oldest first. It checks every batch on the way,
//! and every gap before it begins (`gaps`), because the copy will be the only one.
//!
//! The *chain* is the remote part of the log, and the *catalog* lists all segments in the store. A *draft* describes a
//! segment before its upload. Where segments overlap, the higher *generation* wins, and a plain copy has generation 0.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use controller_client::live_config::is_enabled;
use replica_manager::partition::{Diskless, Tiered};
use storage::{LocalSegment, Tiering};
use tiering::{Chain, RemoteSegment, State};
use types::{Offset, Uuid};

use super::leader::Leader;
use super::upload::{Draft, read_local};
use crate::remote::RemoteError;

/// Limits the uploads to a store that keeps losing them.
pub(super) const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// How long the records of a diskless topic may wait for the roll of their segment. A simulation shortens it.
/// Until they are tiered, their WAL objects stay. Each of those holds the newest records of many partitions, so it
/// also keeps the deleted records of the others.
fn max_time_in_wal() -> Duration {
    Duration::from_secs(if tasks::is_simulated() { 90 } else { 3_600 })
}

impl Leader<'_> {
    /// Copies the next segment. Returns false if none is due.
    pub(super) async fn copy(&mut self) -> Result<bool, RemoteError> {
        let log = self.partition.log().clone();
        // These are the topic's settings for tiered storage.
        let rules = *Tiered::of(self.partition).state().rules.lock();
        // `Copying` means that tiered storage is on and that `remote.log.copy.disable` is not set. A running compaction
        // or move between log directories would replace the local segments during the copy.
        if rules.tiering != Tiering::Copying || (log.options().compact && log.is_in_maintenance()) {
            return Ok(false);
        }

        let chain = self.chain()?;
        let local_start = self.partition.local_start();
        // `tiered_end` is the first local offset that the store lacks. `unreadable` is an offset whose remote segment
        // is missing or corrupt, and its repair comes first.
        let tiered_end = chain.covered_from(local_start);
        let unreadable = self.take_unreadable(&chain);
        // `closed_end` is the base offset of the active segment, so the store has every closed one.
        if unreadable.is_none() && tiered_end >= log.closed_end() {
            return Ok(false);
        }

        // Below the purged offset, the local cleaner may have removed tombstones. The remote segments there may come
        // from another replica, and still have the values that those tombstones deleted, so a mixture of the two logs
        // would bring the values back. So they are replaced, from the end of this leader's last copy (`copied_end`) on.
        let next =
            if tiered_end < log.purged_offset()? { self.copied_end.clamp(local_start, tiered_end) } else { tiered_end };
        let next = unreadable.unwrap_or(next);
        let Some(local) = self.remote.blocking(move || log.local_segment(next)).await? else { return Ok(false) };

        let age_ms = self.remote.logs.clock.now_ms().saturating_sub(local.newest_ms);
        let is_stable = !local.is_active && local.offsets.end <= self.partition.log().last_stable_offset();
        let is_corrupt = self.partition.corrupt_segments().contains_key(&local.offsets.start);
        // `is_due` applies the topic's copy lag, which delays an upload until the segment is old enough or enough bytes
        // follow it. A replica whose disk runs short overrides that by requesting the offsets below `upload_before`.
        let is_needed = local.offsets.start < Tiered::of(self.partition).state().upload_before.load(Ordering::Relaxed);
        if !is_stable || is_corrupt || !(is_needed || rules.remote.is_due(age_ms, local.newer_bytes)) {
            return Ok(false);
        }

        // A gap is a range of offsets without batches. This fails while the segment has one that no replica has
        // explained. The upload starts after any gap before `next`, which would otherwise hide records in the store.
        // The future is boxed to keep this one small.
        let start = self.gap_check.upload_start(self.remote, self.partition, &chain, local.offsets.clone(), next);
        let start = Box::pin(start).await?;
        // A failed copy is repeated under its id, so that an outage does not fill the catalog.
        let draft = match self.failed_copy.take() {
            Some(draft) if self.can_repeat(&draft, &local, start) => draft,
            _ => Box::new(self.draft(&chain, &local, start, next < tiered_end).await?),
        };

        let copied = self.upload_local(&draft, local_start..tiered_end).await;
        self.remote.stats.copies.count(&copied);
        match copied {
            // A repair of an earlier segment must not move `copied_end` back.
            Ok(()) if unreadable.is_some() => {}
            Ok(()) => self.copied_end = draft.segment.end,
            Err(_) => self.failed_copy = Some(draft),
        }
        copied?;

        // The copy goes into the broker's next receipt, the list of its uploads with which a restore detects missing
        // objects. The notification wakes the task that writes the receipt.
        Diskless::of(self.partition).note_stored(self.epoch, self.remote.tiered_end(self.partition));
        self.remote.logs.partitions.store().uploads.stored.notify_one();
        Ok(true)
    }

    /// Rolls the active segment of a diskless topic after an hour, whatever its `segment.ms`.
    ///
    /// A mirrored one has no WAL objects, so only its closed segments are in the backup. Its first segment rolls at
    /// once, because a restore would otherwise return it empty.
    /// It always returns false, which means that no further work waits.
    pub(super) async fn roll_if_old(&mut self) -> Result<bool, RemoteError> {
        let log = self.partition.log().clone();
        let base = log.closed_end();
        // `base` starts the active segment. `in_wal_since` says since when that has had records, so a roll resets it.
        self.in_wal_since.take_if(|(first, _)| *first != base);
        let has_records = self.partition.log_end() > base;
        let is_mirrored = has_records && self.is_diskless_copy();
        if is_mirrored || has_records && Diskless::of(self.partition).is_on() {
            self.in_wal_since.get_or_insert((base, tasks::now()));
        }
        let is_first = is_mirrored && base <= self.partition.log_start();
        if is_first || self.in_wal_since.is_some_and(|(_, since)| tasks::now() >= since + max_time_in_wal()) {
            self.remote.blocking(move || log.roll().map(drop)).await?;
        }
        Ok(false)
    }

    /// Whether the topic has `diskless.enable`, but is still a mirror's read-only copy of another cluster's topic.
    fn is_diskless_copy(&self) -> bool {
        let image = self.remote.logs.cluster.image();
        let Some(topic) = image.topic(self.partition.topic_name()) else { return false };
        image.read_only_topic(&topic.name).is_some() && is_enabled(&image, &topic.name, "diskless.enable")
    }

    /// An offset to copy again. A local segment must not replace a compacted one, whose tombstones may be gone.
    /// Returns `None` if no remote segment was found missing or corrupt, or if the repair is not allowed now.
    fn take_unreadable(&mut self, chain: &Chain) -> Option<Offset> {
        let offset = Tiered::of(self.partition).state().unreadable.lock().take()?;
        // Compaction has rewritten the remote segments below `rewritten_end`.
        if tasks::now() < self.next_repair || self.partition.log().segment_range(offset)?.start < chain.rewritten_end()
        {
            return None;
        }
        self.next_repair = tasks::now() + REPAIR_INTERVAL;
        tracing::warn!(partition = %self.partition, offset,
            "a remote segment is missing or corrupt; copying it again. Check the bucket's lifecycle rules");
        Some(offset)
    }

    /// Whether a failed copy can be repeated under its id: it still describes the local segment from `start` on, and
    /// the catalog lists it as unfinished.
    fn can_repeat(&self, draft: &Draft, local: &LocalSegment, start: Offset) -> bool {
        let segment = &draft.segment;
        // A repair or a compaction changes the size.
        let size = match start == local.offsets.start {
            true => Some(local.size),
            false => tasks::block_in_place(|| self.partition.log().bytes_between(start..local.offsets.end)).ok(),
        };
        (segment.start..segment.end) == (start..local.offsets.end)
            && size == Some(segment.size.into())
            && segment.generation == 0
            && matches!(self.state(draft), Ok(Some(State::Copying)))
    }

    /// Describes the copy of a local segment from `start` on. `replaces` means that the store has segments at these
    /// offsets, which the copy must shadow with a higher generation.
    async fn draft(
        &self,
        chain: &Chain,
        local: &LocalSegment,
        start: Offset,
        replaces: bool,
    ) -> Result<Draft, RemoteError> {
        // A replacement is exempt from the limit, because the segments that it shadows are deleted.
        if !replaces {
            self.remote.check_catalog_limit()?;
        }
        let author = self.remote.author(self.epoch);
        let mut draft = Draft::of_local(self.remote, self.partition, chain, local, start, author).await?;
        // The draft has its leader epochs from the chain, which can be older than the first batch of this leader's
        // epoch.
        if self.chain()?.history() != chain.history() {
            return Err(RemoteError::Outdated);
        }

        // The new generation must be above that of every segment, so none is exempt.
        let no_exception = Uuid::ZERO;
        let generation = if replaces { self.next_generation(no_exception)? } else { 0 };
        draft.segment =
            Arc::new(RemoteSegment { id: self.new_id(), generation, ..RemoteSegment::clone(&draft.segment) });
        Ok(draft)
    }

    /// `tiered` are the local offsets that the store had when the draft was chosen.
    async fn upload_local(&self, draft: &Draft, tiered: Range<Offset>) -> Result<(), RemoteError> {
        let mut upload = self.begin_upload(draft).await?;
        // A new leader may only now have learnt of its predecessor's last copy. A second copy could take that one's
        // place after a replica has compared it, and has deleted records that this log lacks.
        if self.chain()?.covered_from(tiered.start) > tiered.end {
            return Err(RemoteError::Outdated);
        }
        let mut offset = draft.segment.start;
        while offset < draft.segment.end {
            let (batches, next_offset) = read_local(self.remote, self.partition, offset..draft.segment.end).await?;
            upload.write(batches).await?;
            offset = next_offset;
        }
        upload.finish().await
    }

    pub(super) fn other_live_replicas(&self) -> Vec<types::NodeId> {
        let logs = &self.remote.logs;
        let mut replicas =
            logs.registration(self.partition).map(|registration| registration.replicas.to_vec()).unwrap_or_default();
        replicas.retain(|&node| node != logs.node && logs.cluster.image().is_active(node));
        replicas
    }
}
