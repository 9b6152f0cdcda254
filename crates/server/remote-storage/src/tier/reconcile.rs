//! An unclean election of `__remote_log_metadata` can lose the records of a compaction. The catalog then has no gap,
//! but lists deleted segments, and their replacements as unfinished or not at all. The leader finds these in the store.
//!
//! After `vltava store claim`, the leader also removes the segments from the catalog that the store has lost.
//!
//! The *catalog* is the list of remote segments in that topic. The *chain* is the selection of them that forms this
//! log, and a *piece* is the range of offsets that it takes from one segment. `check` fails if a later leader exists,
//! and `owner` fails unless this cluster owns the store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bucket_client::ErrorKind;
use replica_manager::partition::Tiered;
use tiering::{Chain, Event, Owner, RemoteSegment, State};
use types::Offset;

use super::leader::Leader;
use crate::remote::{RemoteError, claim_report};

/// The segments whose records share a batch.
const MAX_SEGMENTS_IN_BATCH: usize = 256;

impl Leader<'_> {
    /// Whether this leader has compared the catalog with the store since the catalog last may have lost records.
    fn is_reconciled(&self) -> bool {
        self.reconciled_at == Some(self.remote.catalog.reset_count())
    }

    /// Lists the store once in each leader epoch, and again after the catalog has lost records.
    /// It always returns false, which means that no further work waits.
    pub(super) async fn reconcile(&mut self) -> Result<bool, RemoteError> {
        if self.is_reconciled() || !self.partition.log().is_tiered() {
            return Ok(false);
        }

        let remote = self.remote;
        let key = self.id.key();
        let resets = remote.catalog.reset_count();
        let chain = self.chain()?;

        // Each step narrows the pieces whose objects are missing, and needs requests only if some are left.
        let mut missing: Vec<_> = chain.pieces().iter().collect();
        if !missing.is_empty() {
            let paths = remote.list_paths(&self.id).await?;
            missing.retain(|piece| !paths.contains(&piece.segment.path(&self.id)));
        }
        if !missing.is_empty() {
            // A regular deletion may have removed the objects, so first read the catalog to its end.
            remote.catch_up(key).await?;
            missing.retain(|piece| matches!(remote.catalog.state(key, &piece.segment), Ok(Some(State::Finished))));
        }
        if !missing.is_empty() {
            remote.owner().await?;
            let mut stored = remote.list_segments(&self.id).await?;
            // A compaction's replacement has a generation above 0, and a plain copy has 0. Only a replacement that
            // reaches into the chain matters.
            stored.retain(|segment| segment.generation > 0 && segment.end > chain.pieces()[0].start);
            self.check()?;
            // `register` adds them to the catalog as finished segments.
            remote.register(&self.id, &stored).await?;
            // The replica's task reads this offset again, and reports it if no replacement has it. The audit, a search
            // for lost segments, repairs what the disk still has, and `hasten` makes it due at once.
            let lost = missing.iter().rfind(|piece| piece.start < self.partition.local_start());
            *Tiered::of(self.partition).state().missing.lock() = lost.map(|piece| piece.start);
            self.audit.hasten();
        }

        self.reconciled_at = Some(resets);
        Ok(false)
    }

    /// Drops the lost segments from the catalog after `vltava store claim`, once for each claim. An empty marker object
    /// records that, so that a later loss is not accepted too. The owner's incarnation is the number of the claim.
    pub(super) async fn check_claim(&mut self) -> Result<(), RemoteError> {
        let remote = self.remote;
        // This is `None` unless the store was claimed and `checked_in`, which is set below, has another incarnation.
        let Some(owner) = remote.unchecked_claim(self.partition) else { return Ok(()) };
        if !self.partition.log().is_tiered() {
            return Ok(());
        }
        let marker = claim_report::marker(&self.id, owner.incarnation);
        // The marker is empty, so the size limit is 0.
        match remote.store.get(&marker, 0).await {
            Err(error) if error.is_not_found() => {
                self.drop_lost_segments(&owner).await?;
                remote.store.put(&marker, Default::default()).await?;
            }
            read => drop(read?),
        }

        // The catalog can be trusted again, so wake the task that backs up the log start and tiered offsets.
        Tiered::of(self.partition).state().checked_in.store(owner.incarnation, Ordering::Relaxed);
        remote.logs.partitions.store().uploads.log_start_moved.notify_one();
        Ok(())
    }

    /// Marks the segments that the catalog lists and the store lacks as being deleted, so that the log no longer uses
    /// them. Those that are still on the disk are then copied again, and `close_gap`, a later step of the leader, moves
    /// the log start past the others. `owner` is the store's owner as `vltava store claim` has written it.
    async fn drop_lost_segments(&mut self, owner: &Owner) -> Result<(), RemoteError> {
        let remote = self.remote;
        // This waits until this broker has read all committed catalog records of the partition.
        remote.catch_up(self.id.key()).await?;
        // First add the replacements that the catalog has missed, so that their records do not count as lost. Clearing
        // `reconciled_at` makes `reconcile` run even if it already has.
        self.reconciled_at = None;
        self.reconcile().await?;

        let segments = remote.catalog.segments(self.id.key()).ok_or(RemoteError::Loading)?;
        let paths = remote.list_paths(&self.id).await?;
        let mut lost = Vec::new();
        // Unless the claim had `--accept-loss`, only the segments that the disk still has are given up, which loses no
        // records.
        for segment in
            segments.into_iter().filter(|segment| owner.accepts_loss || segment.start >= self.partition.local_start())
        {
            // A segment with a `location` is from Aiven's tiered storage plug-in for Apache Kafka, and can be outside
            // the listed directory. It is checked alone. `is_loss` is true for a missing or corrupt object.
            let is_lost = match &segment.location {
                None => !paths.contains(&segment.path(&self.id)),
                Some(_) => match remote.check_stored(&self.id, &segment).await {
                    Err(error) if !error.is_loss() => return Err(error),
                    checked => checked.is_err(),
                },
            };
            if is_lost {
                lost.push((segment, Event::DeleteStarted));
            }
        }

        // The report of the lost offsets is stored first, because it is derived from segments that the catalog still
        // lists.
        self.report_loss(owner, &lost).await?;
        for some in lost.chunks(MAX_SEGMENTS_IN_BATCH) {
            // Each batch of catalog records is written only while this cluster owns the store and this broker leads.
            remote.owner().await?;
            self.check()?;
            remote.record(&self.id, self.epoch, some).await?;
        }
        if !lost.is_empty() {
            tracing::warn!(partition = %self.partition, segments = lost.len(), "gave up remote segments that the store has lost");
        }

        // `close_gap` pauses between its searches of the store. This lets it handle the dropped segments at once.
        self.next_gap_search = tasks::now();
        Ok(())
    }

    /// Writes down the offsets that only these segments have. The first report stays, because a repeated check no
    /// longer finds the segments that the catalog has dropped.
    async fn report_loss(&self, owner: &Owner, lost: &[(Arc<RemoteSegment>, Event)]) -> Result<(), RemoteError> {
        let ids: BTreeSet<_> = lost.iter().map(|(segment, _)| segment.id).collect();
        let chain = self.chain()?;
        let local_start = self.partition.local_start();
        let mut offsets: Vec<Range<Offset>> = Vec::new();
        for piece in chain.within(chain.log().start..local_start).iter().filter(|piece| ids.contains(&piece.segment.id))
        {
            // Adjacent ranges are joined.
            let start = offsets.pop_if(|last| last.end == piece.start).map_or(piece.start, |last| last.start);
            offsets.push(start..piece.end.min(local_start));
        }
        if offsets.is_empty() {
            return Ok(());
        }
        tracing::warn!(partition = %self.partition, ?offsets, "the claim gives up records that are neither in the store nor on the disk");
        let name = claim_report::name(&self.id, owner.incarnation);
        match self.remote.store.create(&name, claim_report::encode(&offsets)).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Do other segments or the disk have the records of a replacement that the catalog lists as unfinished?
    /// Only then may it be deleted. Before the comparison with the store, it may be a finished one whose record was
    /// lost.
    pub(super) fn can_abort(&self, chain: &Chain, segment: &RemoteSegment) -> bool {
        // This is the first offset from there on that no piece has.
        let covered = chain.covered_from(segment.start.max(chain.log().start));
        self.is_reconciled() && covered >= segment.end.min(self.partition.local_start())
    }
}
