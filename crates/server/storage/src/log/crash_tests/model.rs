//! Models which batches may survive a crash and which must.

use std::fmt;
use std::ops::Range;

use batch::BatchView;
use bytes::Bytes;
use types::{Offset, TopicPartition};

use super::super::replay::apply;
use crate::producers::{ActiveProducer, Applied, CompletedTransaction, Producers};

pub(super) fn view(batch: &Bytes) -> BatchView<'_> {
    BatchView::parse(batch).unwrap()
}

#[derive(Clone, Default)]
pub(super) struct Model {
    /// Every batch of the log, including deleted ones, which still determine the producer state.
    pub batches: Vec<Bytes>,
    /// Batches that are not in the log but can appear after a crash: from failed appends, and from truncations that are
    /// not durable.
    pub ghosts: Vec<Bytes>,
    /// The batches before the last full truncation.
    pub former: Vec<Bytes>,
    pub end: Offset,
    /// Records before this offset survive any crash.
    pub durable: Offset,
    /// The durable lower bound of the log start offset.
    pub min_start: Offset,
    /// The highest log start offset that was requested.
    pub max_start: Offset,
    /// The lowest offset of a truncation that no sync has covered yet.
    pub cut: Option<Offset>,
    pub epoch: i32,
    /// The range of `batches` that was deleted before it was fsynced.
    pub deleted_unsynced: Range<usize>,
}

impl fmt::Debug for Model {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Model { end, durable, min_start, max_start, cut, epoch, .. } = self;
        let batches = summarize(&self.batches);
        let ghosts = summarize(&self.ghosts);
        write!(
            formatter,
            "{batches:?} ghosts {ghosts:?} end {end} durable {durable} start {min_start} to {max_start} cut {cut:?} epoch {epoch}"
        )
    }
}

/// First and last offset and epoch of each batch.
pub(super) fn summarize(batches: &[Bytes]) -> Vec<(Offset, Offset, i32)> {
    batches.iter().map(view).map(|batch| (batch.base_offset(), batch.last_offset(), batch.leader_epoch())).collect()
}

impl Model {
    /// Records that a batch is about to be written.
    pub(super) fn attempt(&mut self, batch: &Bytes) {
        self.ghosts.push(batch.clone());
    }

    /// Records a successful append.
    pub(super) fn appended(&mut self, batch: Bytes) {
        self.ghosts.retain(|ghost| *ghost != batch);
        self.end = view(&batch).next_offset();
        self.batches.push(batch);
    }

    /// Records an fsync: all records before `offset` are durable.
    pub(super) fn synced(&mut self, offset: Offset) {
        self.durable = self.durable.max(offset);
        // An fsync of a file covers its length, and an fsync of the directory covers removed files.
        if self.cut.is_some_and(|cut| offset >= cut && offset > 0) {
            self.ghosts.clear();
            self.cut = None;
        }
    }

    /// Records that a truncation to this offset is about to start.
    pub(super) fn lower(&mut self, offset: Offset) {
        self.durable = self.durable.min(offset);
        self.min_start = self.min_start.min(offset);
        self.cut = Some(self.cut.map_or(offset, |cut| cut.min(offset)));
    }

    /// Records a completed truncation.
    pub(super) fn truncated(&mut self, end: Offset) {
        let keep = self.batches.partition_point(|batch| view(batch).last_offset() < end);
        self.ghosts.extend(self.batches.drain(keep..));
        self.end = end;
    }

    /// Records a full truncation to this offset. Old batches can reappear until it is durable.
    pub(super) fn restarted(&mut self, offset: Offset) {
        self.former.clone_from(&self.batches);
        self.ghosts.append(&mut self.batches);
        self.end = offset;
        self.durable = 0;
        self.max_start = self.max_start.max(offset);
    }

    /// The expected producers, aborted transactions and first open transaction.
    pub(super) fn producers(&self) -> (Vec<ActiveProducer>, Vec<(Offset, Offset)>, Option<Offset>) {
        let mut producers = Producers::new(0, 1000);
        let mut aborted = Vec::new();
        for batch in &self.batches {
            let batch = view(batch);
            if batch.has_producer_id()
                && let Applied::Completed(CompletedTransaction { first_offset, last_offset, aborted: true, .. }) =
                    apply(&mut producers, batch.header(), batch.body()).unwrap()
            {
                aborted.push((first_offset, last_offset));
            }
        }
        let open = producers.open_transactions().map(|(offset, _)| offset).min();
        (producers.active(), aborted, open)
    }

    /// The producer's next sequence number.
    pub(super) fn sequence(&self, producer: i64) -> i32 {
        let is_from_producer = |batch: &&Bytes| view(batch).producer_id() == producer && !view(batch).is_control();
        self.batches.iter().rev().find(is_from_producer).map_or(0, |batch| view(batch).last_sequence() + 1)
    }
}

pub(super) fn partition() -> TopicPartition {
    TopicPartition::new("orders", 3)
}
