//! Derives a segment's aborted transactions from its batches, and compares a `.txnindex` with them.

use std::collections::BTreeMap;

use batch::BatchView;
use types::Offset;

use super::group::end_marker;
use crate::error::StorageError;
use crate::format::txn_index::AbortedTransaction;

/// The transaction state at one point of a scan over batches.
#[derive(Debug, Default)]
pub(crate) struct AbortReplay {
    /// By producer id.
    producers: BTreeMap<i64, ProducerHistory>,
    /// The first offset of each open transaction, by producer id.
    open: BTreeMap<i64, Offset>,
    /// By the offset of the marker.
    aborts: BTreeMap<Offset, Abort>,
}

/// The last marker and the following record that the scan has found for a producer.
#[derive(Clone, Copy, Debug, Default)]
struct ProducerHistory {
    last_marker: Option<Offset>,
    /// The first record since that marker.
    first_record: Option<Offset>,
}

#[derive(Debug)]
struct Abort {
    producer_id: i64,
    /// The producer's history just before this marker.
    before: ProducerHistory,
    /// `None` if no transaction was open.
    entry: Option<AbortedTransaction>,
}

impl AbortReplay {
    /// Starts with these open transactions, given as first offset and producer id.
    pub(crate) fn new(open: impl Iterator<Item = (Offset, i64)>) -> AbortReplay {
        AbortReplay { open: open.map(|(offset, id)| (id, offset)).collect(), ..AbortReplay::default() }
    }

    /// Continues in the next segment. Only the open transactions carry over.
    pub(crate) fn next_segment(&mut self) {
        self.producers.clear();
        self.aborts.clear();
    }

    /// Applies the next batch, which has a valid CRC.
    pub(crate) fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), StorageError> {
        let producer_id = batch.producer_id();
        let offset = batch.base_offset();
        if !batch.has_producer_id() {
            return Ok(());
        }

        // `end_marker` returns the commit or abort marker of a control batch, and its timestamp. It returns `None` for
        // any other batch, and for one that compaction has emptied.
        if let Some((marker, _)) = end_marker(batch.header(), batch.body())? {
            let seen = ProducerHistory { last_marker: Some(offset), first_record: None };
            let before = self.producers.insert(producer_id, seen).unwrap_or_default();
            // `None` if the producer has no open transaction that starts before this marker. An abort then has no index
            // entry, but `allows` still needs to know it.
            let first_offset = self.open.remove(&producer_id).filter(|first| *first < offset);
            if !marker.committed {
                // The last stable offset is the start of the oldest transaction that is still open, or else the offset
                // after the marker.
                let last_stable_offset = self.open.values().copied().min().unwrap_or(offset + 1);
                let entry = first_offset.map(|first_offset| AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset: offset,
                    last_stable_offset,
                });
                self.aborts.insert(offset, Abort { producer_id, before, entry });
            }
        } else if batch.is_transactional() && !batch.is_control() {
            self.open.entry(producer_id).or_insert(offset);
            // Compaction can leave an empty batch, which has no record that the index must cover.
            if batch.count() > 0 {
                self.producers.entry(producer_id).or_default().first_record.get_or_insert(offset);
            }
        }
        Ok(())
    }

    /// The entries of the segment's transaction index.
    pub(crate) fn entries(&self) -> Vec<AbortedTransaction> {
        self.aborts.values().filter_map(|abort| abort.entry).collect()
    }

    /// Returns true if the index covers exactly the aborted records of the segment. A valid index does so even after
    /// compaction, which keeps the first offsets of transactions, and drops an entry before its marker.
    pub(crate) fn allows(&self, index: &[AbortedTransaction]) -> bool {
        // An entry must end at an abort marker of its producer, start after that producer's previous marker, and
        // include the transaction's first record.
        let has_marker = |entry: &AbortedTransaction| {
            self.aborts.get(&entry.last_offset).is_some_and(|abort| {
                abort.producer_id == entry.producer_id
                    && abort.before.last_marker.is_none_or(|marker| marker < entry.first_offset)
                    && abort.before.first_record.is_none_or(|first| entry.first_offset <= first)
            })
        };

        let is_listed = |marker: &Offset| index.binary_search_by_key(marker, |entry| entry.last_offset).is_ok();
        // An abort needs an entry only if it has records in this segment.
        index.iter().all(has_marker)
            && self.aborts.iter().all(|(marker, abort)| abort.before.first_record.is_none() || is_listed(marker))
    }

    /// Returns true if the index equals the replayed entries, as it must if the segment was not compacted. A lower last
    /// stable offset is accepted, because it only makes a read search further.
    pub(crate) fn equals(&self, index: &[AbortedTransaction]) -> bool {
        let entries = self.entries();
        let is_equal = |(found, entry): (&AbortedTransaction, &AbortedTransaction)| {
            *found
                == AbortedTransaction {
                    last_stable_offset: found.last_stable_offset.min(entry.last_stable_offset),
                    ..*entry
                }
        };
        index.len() == entries.len() && index.iter().zip(&entries).all(is_equal)
    }
}
