//! `PendingWrites`: the partitions in whose write queues the requests of a connection have left batches.

use std::sync::Arc;

use foldhash::HashSet;
use replica_manager::partition::{Partition, Precedence};

/// An idle connection keeps the list's memory for this many partitions.
const KEPT_CAPACITY: usize = 128;

#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    partitions: Vec<Arc<Partition>>,
    /// Two requests have added partitions, so one may be listed twice.
    may_repeat: bool,
}

impl PendingWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Adds the partitions of one request.
    pub(super) fn add<'p>(&mut self, partitions: impl Iterator<Item = &'p Arc<Partition>>) {
        let is_first_request = self.is_empty();

        for (index, partition) in partitions.enumerate() {
            // A pipelined request usually names the same partitions in the same order as the first.
            let is_listed = self.partitions.get(index).is_some_and(|listed| Arc::ptr_eq(listed, partition));
            if !is_listed {
                self.partitions.push(partition.clone());
                self.may_repeat |= !is_first_request;
            }
        }
    }

    /// Writes each partition's queued batches to its log, and empties the list. The requests that have queued them get
    /// the results. `readers` counts the waiting fetches that this wakes, until they have run.
    pub(super) fn write(&mut self, readers: &Precedence) {
        // Each partition stays in the list once, at its first position.
        if std::mem::take(&mut self.may_repeat) {
            let mut seen = HashSet::default();
            seen.reserve(self.partitions.len());
            self.partitions.retain(|partition| seen.insert(Arc::as_ptr(partition)));
        }

        let write_all = || self.partitions.iter().for_each(|partition| partition.write_log());
        // On a slow disk, each write hands the worker's other tasks to another thread. For several partitions, one
        // hand-off around all writes costs less. The first partition's log decides whether the disk counts as slow.
        match &self.partitions[..] {
            [first, _, ..] => first.block_if_slow(write_all),
            _ => write_all(),
        }
        // Followers and consumers wake up after all writes, and so get them in one response.
        Partition::logs_have_grown(&self.partitions, readers);
        self.partitions.clear();
        self.partitions.shrink_to(KEPT_CAPACITY);
    }
}
