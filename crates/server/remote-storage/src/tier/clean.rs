//! Compaction of remote segments. Segments are copied as they are, and the leader rewrites them in the store.
//!
//! A run fills the offset map from the dirty part. It then replaces groups of segments from the log start on, each by
//! one segment of a higher generation. The catalog needs a segment's size before the upload, so a group is filtered
//! twice. That takes no disk space, and a clean group that would not change is not uploaded.
//!
//! The *chain* is the remote part of the log, and a *piece* is the range of offsets that it takes from one segment. A
//! piece is *whole* if it ends with its segment. Where segments overlap, the higher *generation* wins.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use replica_manager::peers::PeerError;
use storage::{CleanerOptions, CleanerPosition, LogOptions, StreamCleaner, Tiering};
use tiering::{Chain, Piece, RemoteSegment, epochs_within};
use types::{Offset, TimestampMs, Uuid};

use super::leader::{Leader, READ_BYTES, Upload};
use super::local;
use super::upload::Draft;
use crate::remote::{Access, Cursor, RemoteError};

/// A read that waits for downloads, and also starts those of the following chunks.
pub(super) const SEQUENTIAL: Access = Access { waits: true, reads_ahead: true };
/// A run is long, so it repeats a read this often before it gives up.
const READ_ATTEMPTS: usize = 4;
const READ_BACKOFF: Duration = Duration::from_millis(500);

/// The dirty offsets, if a run is due. A run ends with a segment, whose producer snapshot it reuses.
/// Nothing from `stable_end` on is cleaned.
fn plan(chain: &Chain, options: &LogOptions, stable_end: Offset, now_ms: TimestampMs) -> Option<Range<Offset>> {
    // The dirty part starts at the first offset whose key no run has seen.
    let start = chain.first_dirty();
    // A run cannot pass a gap between the remote segments.
    let limit = chain.covered_from(chain.log().start).min(stable_end);
    let age_ms = |piece: &Piece| now_ms.saturating_sub(piece.segment.max_timestamp);
    let is_old = |piece: &Piece| options.min_compaction_lag_ms <= 0 || age_ms(piece) >= options.min_compaction_lag_ms;
    let cleanable = chain.from(start).iter().take_while(|piece| piece.end <= limit && is_old(piece));
    let end = cleanable.filter(|piece| piece.is_whole()).last()?.end;

    // A run is due by `max.compaction.lag.ms` or by `min.cleanable.dirty.ratio`.
    let clean_bytes = chain.size_below(start);
    let total_bytes = chain.size_below(end);
    // A segment's first record can be `segment.ms` older than its last.
    let is_overdue =
        age_ms(chain.from(start).first()?).saturating_add(options.segment_ms) > options.max_compaction_lag_ms;
    (is_overdue || (total_bytes - clean_bytes) as f64 > total_bytes as f64 * options.min_cleanable_dirty_ratio)
        .then_some(start..end)
}

/// The number of pieces that form the next segment.
/// The group ends with a whole piece, and has at least one even if that exceeds `segment_bytes`. Returns `None` if
/// there is no such group.
fn group_length(pieces: &[Piece], segment_bytes: u32) -> Option<usize> {
    let mut size = 0;
    let mut length = None;
    for (index, piece) in pieces.iter().enumerate() {
        size += u64::from(piece.segment.size);
        // The indexes store a segment's offsets as 32-bit distances from its base offset.
        if piece.end - 1 - pieces[0].start > i32::MAX.into() || (length.is_some() && size > segment_bytes.into()) {
            break;
        }
        length = piece.is_whole().then_some(index + 1).or(length);
    }
    length
}

/// Reads the cursor's next batches, and retries errors of the store.
pub(super) async fn read(cursor: &mut Cursor<'_>) -> Result<Vec<u8>, RemoteError> {
    for _ in 1..READ_ATTEMPTS {
        match cursor.read(READ_BYTES).await {
            Err(RemoteError::Store(_)) => tasks::sleep(READ_BACKOFF).await,
            read => return read,
        }
    }
    cursor.read(READ_BYTES).await
}

/// A run whose offset map is filled.
struct Run<'r> {
    chain: &'r Chain,
    cleaner: StreamCleaner,
    /// The offsets in the map.
    mapped: Range<Offset>,
}

impl Leader<'_> {
    /// Compacts the partition's remote segments if that is due. Returns true if it has, and also if another
    /// partition's run has kept it waiting, so that the caller tries again soon.
    pub(super) async fn clean(&mut self) -> Result<bool, RemoteError> {
        let manager = self.manager;
        let log = self.partition.log().clone();
        // A run uploads segments, so `remote.log.copy.disable` stops it too.
        if !log.options().compact || self.tiering() != Tiering::Copying || tasks::now() < self.next_compaction {
            return Ok(false);
        }

        // `next_generation` is one above the highest of all segments; the zero id exempts none. It is read before the
        // chain, so a segment that the chain misses has at least this generation, and `begin_upload` then fails.
        let no_exception = Uuid::ZERO;
        let generation = self.next_generation(no_exception)?;
        let chain = self.chain()?;
        // Below the purged offset, the compaction of the local log may have removed tombstones. A run starts only when
        // the chain covers all of that part without a gap.
        let is_copied = chain.covered_from(chain.log().start) >= log.purged_offset()?;
        // This first plan needs no download. It only shows whether a run can be due. The dirty offsets are those that
        // no run has compacted yet.
        let dirty = plan(&chain, &log.options(), log.last_stable_offset(), self.remote.logs.clock.now_ms());
        let last = chain.pieces().iter().rfind(|piece| piece.is_whole());
        let Some(last) = last.filter(|_| is_copied && dirty.is_some()) else { return Ok(false) };

        // Only one run at a time is allowed on a broker. The wait is limited, because the same task also uploads this
        // partition's closed segments.
        let Some(_permit) = tasks::timeout(READ_BACKOFF, manager.cleaner.acquire()).await else { return Ok(true) };
        let settings = self.remote.logs.live_settings();
        self.next_compaction = tasks::now() + tasks::millis(settings.get_long("log.cleaner.backoff.ms"));
        if !settings.get_bool("log.cleaner.enable") || !self.has_only_vltava_replicas().await {
            return Ok(false);
        }

        // A restore from the store aborts a transaction whose commit marker was not uploaded yet, so its records must
        // not replace others. The run therefore ends at the last stable offset of the store's own data, which the
        // producer snapshot at the end of the last whole segment gives. If that is corrupt, 0 lets nothing be cleaned.
        let stable_end = self.remote.start_state(&self.id, &last.segment).await?.last_stable_offset().unwrap_or(0);
        // In a mirrored topic, the source cluster can limit compaction further.
        let stable_end = stable_end.min(self.partition.compactable_end());
        let dirty =
            plan(&chain, &log.options(), stable_end.min(log.last_stable_offset()), self.remote.logs.clock.now_ms());
        let Some(dirty) = dirty else { return Ok(false) };

        // The offset map takes at most half of the memory for uploads: that memory is in KiB, hence the factor 512. No
        // fsync of the local log is needed first, because the run reads only what the store has.
        let options = CleanerOptions {
            dedupe_bytes: (settings.get_long("log.cleaner.dedupe.buffer.size") as usize)
                .clamp(1, manager.upload_kibibytes as usize * 512)
                .max(READ_BYTES),
            load_factor: settings.get_double("log.cleaner.io.buffer.load.factor"),
            io_bytes: READ_BYTES,
            fsyncs_first: false,
        };

        let cleaned = self.run_cleaner(&chain, dirty.clone(), generation, options).await;
        self.remote.stats.compactions.count(&cleaned);
        let to = cleaned?;
        tracing::info!(partition = %self.partition, from = dirty.start, to, "compacted remote segments");
        // This cancels the backoff that was set above, so that only a run that has failed or was not due is followed by
        // it.
        self.next_compaction = tasks::now();
        Ok(true)
    }

    /// Apache Kafka knows no generations.
    /// So remote segments are compacted only if every other live replica responds to a query that only Vltava supports.
    async fn has_only_vltava_replicas(&self) -> bool {
        for broker in self.other_live_replicas() {
            // An empty range, which costs the replica nothing.
            let query = wire::ReplicaQuery { start_offset: 0, end_offset: 0, ..Default::default() };
            if let Err(error) = self.partition.query(&self.remote.client.brokers, broker, query).await {
                if matches!(error, PeerError::Unsupported(_)) {
                    tracing::warn!(partition = %self.partition, broker, "a tiered topic is compacted only when all its replicas run Vltava");
                }
                return false;
            }
        }
        true
    }

    /// Fills the offset map, and rewrites the segments. `generation` is that of the first new segment.
    /// Returns the offset up to which it has cleaned.
    async fn run_cleaner(
        &mut self,
        chain: &Chain,
        dirty: Range<Offset>,
        mut generation: u64,
        options: CleanerOptions,
    ) -> Result<Offset, RemoteError> {
        let remote = self.remote;
        let partition = self.partition;
        let all = chain.log().start..dirty.end;
        // This fails unless the cluster owns the store.
        remote.owner().await?;

        // Tombstones must stay where the store still has an older version of the records, which a restore could fall
        // back on.
        let keeps_from =
            remote.catalog.with(self.id.key(), |catalog| catalog.keeps_tombstones_from(chain))?.unwrap_or(0);
        // A consumer that has read a value from the disk must find its tombstone, even after the segment has left it.
        let on_disk = partition.local_start().max(partition.log().purged_offset()?);
        let keeps_from = keeps_from.min(on_disk);
        let log = partition.log().clone();
        let offsets = dirty.clone();
        // The lookup of the aborted transactions waits for downloads, instead of failing on what is not cached.
        let waits = true;
        let aborted = remote.aborted(partition, chain, all.clone(), waits).await?;
        let (mut cleaner, mut position) =
            remote.blocking(move || log.stream_cleaner(offsets, aborted, keeps_from, &options)).await?;

        let mut cursor = Cursor::new(remote, partition, chain, dirty.clone(), SEQUENTIAL);
        let mut has_space = true;
        while has_space && !cursor.offsets.is_empty() {
            let batches = read(&mut cursor).await?;
            // This fails if a later leader exists.
            self.check()?;
            // A full map ends the run before the end of the dirty offsets.
            has_space = tasks::block_in_place(|| cleaner.map(&batches))?;
        }
        drop(cursor);

        // `finish_map` returns the offset up to which the map has the keys, and so up to which this run cleans.
        let run = Run { chain, mapped: dirty.start..cleaner.finish_map(), cleaner };
        let mut pieces = chain.within(all);
        while pieces.first().is_some_and(|piece| piece.start < run.mapped.end) {
            let (group, rest) = pieces
                .split_at(group_length(pieces, partition.log().options().segment_bytes).ok_or(RemoteError::Outdated)?);
            // Each uploaded segment uses up one generation.
            generation += u64::from(Box::pin(self.replace(&run, group, generation, &mut position)).await?);
            pieces = rest;
            // The disk must not fill up during a long run, so closed segments are copied between the groups, and local
            // retention deletes them. The errors are ignored here, because the next round reports them.
            while matches!(Box::pin(self.copy()).await, Ok(true)) {
                let _ = Box::pin(local::retain(remote, partition)).await;
            }
        }
        Ok(run.mapped.end)
    }

    /// Uploads one segment with what compaction keeps of a group. `position` is the cleaner's state between groups.
    /// Returns false if the group stays as it is.
    async fn replace(
        &self,
        run: &Run<'_>,
        group: &[Piece],
        generation: u64,
        position: &mut CleanerPosition,
    ) -> Result<bool, RemoteError> {
        let last = &group[group.len() - 1];
        // The second filtering must start from the same state as the first, which only measures and uploads nothing.
        let mut repeated = position.clone();
        let offsets = group[0].start..last.end;
        let (size, has_changed) = self.filter(run, offsets.clone(), position, None).await?;
        // These are the aborted transactions of the kept batches, which form the new segment's transaction index.
        let aborted = position.take_aborted();
        // A dirty segment is rewritten even without a change, so that its `cleaned_to` records the progress.
        if !has_changed && group.len() == 1 && offsets.end <= run.mapped.start {
            return Ok(false);
        }

        let segment = RemoteSegment {
            id: self.new_id(),
            start: offsets.start,
            end: offsets.end,
            size: i32::try_from(size).map_err(|_| RemoteError::Outdated)? as u32,
            max_timestamp: group.iter().map(|piece| piece.segment.max_timestamp).max().unwrap_or(0),
            epochs: epochs_within(run.chain.history(), offsets.clone()),
            has_aborted: !aborted.is_empty(),
            generation,
            cleaned_to: run.mapped.end,
            location: None,
        };

        // The new segment ends where the group does, so it has the same producer snapshot and leader epochs.
        let end = self.remote.start_state(&self.id, &last.segment).await?;
        let draft = Draft { segment: Arc::new(segment), author: self.remote.author(self.epoch), end, aborted };
        let mut upload = self.begin_upload(&draft).await?;
        self.filter(run, offsets, &mut repeated, Some(&mut upload)).await?;
        upload.finish().await.map(|()| true)
    }

    /// Reads these offsets through the cleaner, and writes the kept batches to `upload`, if there is one.
    /// Returns the size of what stays, and whether that differs from the input.
    async fn filter(
        &self,
        run: &Run<'_>,
        offsets: Range<Offset>,
        position: &mut CleanerPosition,
        mut upload: Option<&mut Upload<'_>>,
    ) -> Result<(usize, bool), RemoteError> {
        let mut cursor = Cursor::new(self.remote, self.partition, run.chain, offsets, SEQUENTIAL);
        let mut size = 0;
        let mut has_changed = false;
        while !cursor.offsets.is_empty() {
            let batches = read(&mut cursor).await?;
            // A later leader or a change of `cleanup.policy` ends the run.
            self.check()?;
            if !self.partition.log().options().compact {
                return Err(RemoteError::Outdated);
            }

            // The cleaner keeps the batch that ends the group, if necessary as an empty batch.
            let kept = tasks::block_in_place(|| run.cleaner.filter(&batches, cursor.offsets.end, position))?;
            size += kept.len();
            has_changed = has_changed || kept != batches;
            if let Some(upload) = &mut upload {
                upload.write(kept).await?;
            }
        }
        Ok((size, has_changed))
    }
}
