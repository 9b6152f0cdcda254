//! A remote segment without records that stands in for lost ones, so that readers and compaction can skip the gap.
//!
//! It aborts the transactions whose markers may have been in the gap. Otherwise `read_committed` consumers could get
//! aborted records. If the gap has no free offset for a marker, the transaction gets only an index entry, ending at the
//! gap's first offset. So a fetch response must not continue past this segment, and the caller must remove that
//! transaction's records.

use std::collections::BTreeMap;
use std::ops::Range;

use batch::{BatchBuilder, EndTransactionMarker};
use bytes::Bytes;
use types::{LeaderEpoch, Offset, SharedSort, TimestampMs};

use crate::format::epoch_file;
use crate::format::txn_index::{self, AbortedTransaction};
use crate::log::StartState;
use crate::producers::Producers;
use crate::remote_index::{AbortedList, IndexBuilder};

/// The content of a segment for a gap.
#[derive(Debug)]
#[non_exhaustive]
pub struct GapFiller {
    /// The abort markers.
    pub batches: Vec<u8>,
    /// The index files, in the order of [`IndexBuilder::finish`].
    pub indexes: [Bytes; 5],
    /// The log's leader epochs up to the end of the gap.
    pub history: Vec<(LeaderEpoch, Offset)>,
    /// The aborted transactions that have no marker, each with its producer id and the offsets that it spans.
    pub unmarked: Vec<(i64, Range<Offset>)>,
}

impl GapFiller {
    /// Takes the indexes of the segments before and after the gap. The later segment ends at `after_end`. Returns
    /// `None` if the indexes are invalid.
    /// Each array has the offset index, the time index, the producer snapshot at the segment's end, the leader epochs
    /// and the transaction index. `timestamp` is that of the markers.
    pub fn new(
        gap: Range<Offset>,
        [_, _, producers_before, ..]: &[Bytes; 5],
        ([_, _, producers_after, epochs, aborted_after], after_end): (&[Bytes; 5], Offset),
        timestamp: TimestampMs,
    ) -> Option<GapFiller> {
        let mut history = epoch_file::decode(epochs).ok()?;
        history.retain(|(_, start)| *start < gap.end);

        let no_producer_limit = usize::MAX;
        // By producer: the first offset of its earliest transaction that the later segment aborts or leaves open.
        let after = Producers::from_snapshot(producers_after, after_end, no_producer_limit).ok()?;
        let mut later: BTreeMap<i64, Offset> = after.open_transactions().map(|(first, id)| (id, first)).collect();
        let aborted_after = txn_index::decode_remote(aborted_after, gap.end).ok()?;
        // In reverse order, a producer's earliest transaction is inserted last and wins.
        later.extend(aborted_after.iter().rev().map(|entry| (entry.producer_id, entry.first_offset)));
        // The producer's marker must precede this offset, at which its next transaction starts or the gap ends.
        let next_start = |id: i64| later.get(&id).copied().unwrap_or(gap.end).min(gap.end);

        // The producers at the start of the gap. `transaction_start` is the first offset of a producer's open
        // transaction.
        let mut open = Producers::from_snapshot(producers_before, gap.start, no_producer_limit).ok()?.active();
        // This is the last stable offset at the gap's start, which each new entry of the transaction index gets.
        let last_stable_offset =
            open.iter().filter_map(|producer| producer.transaction_start).min().unwrap_or(gap.start);
        // A transaction that the later segment continues from before the gap did not end in it.
        open.retain(|producer| producer.transaction_start.is_some() && next_start(producer.producer_id) >= gap.start);
        // The producers whose next transaction starts first get the first offsets. `shared_sort_by_key` gives the
        // result of `sort_by_key` with less generated code.
        open.shared_sort_by_key(|producer| next_start(producer.producer_id));

        let mut batches = Vec::new();
        let mut aborted = AbortedList::default();
        // The markers take the gap's offsets one after another.
        let mut last_offset = gap.start;
        let mut unmarked = Vec::new();
        for producer in open {
            let producer_id = producer.producer_id;
            let first_offset = producer.transaction_start?;
            let entry = AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
            // No offset is left for this marker: a later one would lie beyond the gap, or would also end the producer's
            // next transaction. The transaction gets only an index entry.
            if last_offset >= next_start(producer_id) {
                aborted.entries.push(AbortedTransaction { last_offset: gap.start, ..entry });
                unmarked.push((producer_id, first_offset..gap.start));
                continue;
            }

            // The coordinator epoch is -1 for a producer that has never had a marker.
            let marker =
                EndTransactionMarker { committed: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
            let epoch = history.iter().rfind(|(_, start)| *start <= last_offset).map_or(0, |(epoch, _)| *epoch);
            let builder = BatchBuilder::end_transaction(producer_id, producer.epoch, timestamp, marker);
            let mut marker_bytes = builder.leader_epoch(epoch).build().ok()?.to_vec();
            batch::set_base_offset(&mut marker_bytes, last_offset);
            batches.extend(marker_bytes);
            aborted.entries.push(entry);
            last_offset += 1;
        }
        aborted.entries.shared_sort_by_key(|entry| entry.last_offset);

        let mut index = IndexBuilder::new(gap.start);
        index.add(&batches).ok()?;
        // The snapshot from before the gap serves for its end too. That only makes a reader look for markers in more
        // segments.
        let epochs = epoch_file::encode(history.iter().copied());
        let producers = producers_before.to_vec();
        let indexes = index.finish(StartState { offset: gap.end, epochs, producers }, &aborted);
        Some(GapFiller { batches, indexes, history, unmarked })
    }
}
