//! What a crash may leave of a log, and what it must.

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
    /// Every batch of the log, also those that are deleted by now: producers remember them.
    pub batches: Vec<Bytes>,
    /// Batches that the log does not hold and that a crash may bring (back): appends that failed, truncations that are not durable.
    pub ghosts: Vec<Bytes>,
    /// The log before it was begun anew.
    pub former: Vec<Bytes>,
    pub end: Offset,
    /// Records before this offset survive everything.
    pub durable: Offset,
    /// The log starts here or after it, as far as that is durable.
    pub least_start: Offset,
    /// The highest log start that was ever asked for.
    pub most_start: Offset,
    /// The lowest offset of a truncation that no sync has covered yet.
    pub cut: Option<Offset>,
    pub epoch: i32,
    /// Of `batches`: those that are deleted and were not synced before.
    pub unsure: Range<usize>,
}

impl fmt::Debug for Model {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Model { end, durable, least_start, most_start, cut, epoch, .. } = self;
        let (batches, ghosts) = (shortly(&self.batches), shortly(&self.ghosts));
        write!(
            formatter,
            "{batches:?} ghosts {ghosts:?} end {end} durable {durable} start {least_start} to {most_start} cut {cut:?} epoch {epoch}"
        )
    }
}

/// First and last offset and epoch of each batch.
pub(super) fn shortly(batches: &[Bytes]) -> Vec<(Offset, Offset, i32)> {
    batches.iter().map(view).map(|batch| (batch.base_offset(), batch.last_offset(), batch.leader_epoch())).collect()
}

impl Model {
    /// The batch is about to be written.
    pub(super) fn attempt(&mut self, batch: &Bytes) {
        self.ghosts.push(batch.clone());
    }

    /// It is in the log.
    pub(super) fn appended(&mut self, batch: Bytes) {
        self.ghosts.retain(|ghost| *ghost != batch);
        self.end = view(&batch).next_offset();
        self.batches.push(batch);
    }

    /// A sync has returned: everything up to here is promised.
    pub(super) fn synced(&mut self, offset: Offset) {
        self.durable = self.durable.max(offset);
        // The sync of a file covers its length, and that of the names what was removed.
        if self.cut.is_some_and(|cut| offset >= cut && offset > 0) {
            self.ghosts.clear();
            self.cut = None;
        }
    }

    /// A truncation to this offset is about to happen.
    pub(super) fn lower(&mut self, offset: Offset) {
        self.durable = self.durable.min(offset);
        self.least_start = self.least_start.min(offset);
        self.cut = Some(self.cut.map_or(offset, |cut| cut.min(offset)));
    }

    /// A truncation has returned.
    pub(super) fn truncated(&mut self, end: Offset) {
        let keep = self.batches.partition_point(|batch| view(batch).last_offset() < end);
        self.ghosts.extend(self.batches.drain(keep..));
        self.end = end;
    }

    /// Everything goes, and the log begins anew at this offset. Old batches may come back as long as that is not durable.
    pub(super) fn restarted(&mut self, offset: Offset) {
        self.former.clone_from(&self.batches);
        self.ghosts.append(&mut self.batches);
        (self.end, self.durable) = (offset, 0);
        self.most_start = self.most_start.max(offset);
    }

    /// What the producers and the aborted transactions must be.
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

    /// The number that the producer's next batch must have.
    pub(super) fn sequence(&self, producer: i64) -> i32 {
        let of = |batch: &&Bytes| view(batch).producer_id() == producer && !view(batch).is_control();
        self.batches.iter().rev().find(of).map_or(0, |batch| view(batch).last_sequence() + 1)
    }
}

pub(super) fn partition() -> TopicPartition {
    TopicPartition::new("orders", 3)
}
