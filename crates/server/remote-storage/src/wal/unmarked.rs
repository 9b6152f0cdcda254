//! Removes the records of the aborted transactions for whose markers an accepted gap has too few offsets. A reader that
//! relies on the markers, such as a mirror, would commit these records with their producer's next transaction.
//!
//! Each affected segment gets a copy of a higher generation. The leader deletes the original, as after a compaction.
//!
//! A restore with `--accept-loss` fills the gap of a lost segment with abort markers, one at each offset. Where
//! segments overlap, the higher *generation* wins.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchView, Batches};
use bucket_client::{Store, StoreError};
use storage::{AbortedList, IndexBuilder, RemoteIndex, StartState};
use tiering::{Author, Chain, ChunkChecksums, Manifest, PartitionId, Piece, RemoteSegment, epochs_within, history_of};
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX};
use types::{Offset, Uuid};

use super::objects::corrupt;
use super::segments::{LogReader, read_indexes};

/// The transactions without a marker in one partition.
pub(super) struct Unmarked {
    partition: PartitionId,
    /// Each with its producer id and the offsets that it spans.
    transactions: Vec<(i64, Range<Offset>)>,
    /// The parts of segments that overlap these transactions.
    pieces: Vec<Piece>,
}

impl Unmarked {
    pub(super) fn new(
        partition: PartitionId,
        segments: &[Arc<RemoteSegment>],
        log: Range<Offset>,
        transactions: Vec<(i64, Range<Offset>)>,
    ) -> Unmarked {
        // The chain selects one segment for each offset of the log, by the segments' newest history of leader epochs.
        let mut pieces = Chain::new(segments.iter().cloned(), &history_of(segments), log).pieces().to_vec();
        pieces.retain(|piece| {
            transactions.iter().any(|(_, offsets)| offsets.start < piece.end && piece.start < offsets.end)
        });
        Unmarked { partition, transactions, pieces }
    }

    /// Rewrites the affected segments.
    /// It can be repeated after an interruption.
    pub(super) async fn remove(&self, store: &Store) -> Result<(), StoreError> {
        for piece in &self.pieces {
            self.rewrite(store, piece).await?;
        }
        Ok(())
    }

    /// Whether the batch has records of one of the transactions.
    fn contains(&self, batch: &BatchView<'_>) -> bool {
        batch.is_transactional()
            && !batch.is_control()
            && self
                .transactions
                .iter()
                .any(|(producer, offsets)| *producer == batch.producer_id() && offsets.contains(&batch.last_offset()))
    }

    /// Uploads a copy of a segment from the piece's start on, without the transactions' batches. In the object store, a
    /// segment is three objects: its batches, its indexes, and a manifest that describes it and has the checksums.
    /// `sections` are the five files in the indexes object.
    async fn rewrite(&self, store: &Store, Piece { segment: old, start, .. }: &Piece) -> Result<(), StoreError> {
        let source = old.path(&self.partition);
        let (manifest, sections) = read_indexes(store, &source).await?;
        // The copy keeps the transaction index of the original.
        let mut aborted = AbortedList::new(0..Offset::MAX);
        let old_index = RemoteIndex::decode(old.start, &sections).map_err(|error| corrupt(&source, error))?;
        old_index.collect_aborted(*start..old.end, &mut aborted);

        let mut segment = RemoteSegment {
            // The id is not random, so that nodes that restore at the same time write the same objects. The 1 makes it
            // differ from the original's even at offset 0.
            id: Uuid::from_random(
                u128::from_be_bytes(old.id.to_bytes()).wrapping_add(*start as u128 + 1).to_be_bytes(),
            ),
            start: *start,
            epochs: epochs_within(&old.epochs, *start..old.end),
            generation: old.generation + 1,
            ..RemoteSegment::clone(old)
        };

        let path = segment.path(&self.partition);
        let mut reader = LogReader::new(store, &source, &manifest);
        let mut log = store.upload(&format!("{path}{LOG_SUFFIX}"));
        let mut index = IndexBuilder::new(*start);
        let mut checksums = ChunkChecksums::default();
        // The reader returns only whole batches that it has checked, so `map_while` drops none.
        while let Some(batches) = reader.read().await? {
            let mut kept = Vec::new();
            for batch in Batches::stored(&batches).map_while(Result::ok) {
                if batch.last_offset() >= *start && !self.contains(&batch) {
                    kept.extend_from_slice(batch.bytes());
                }
            }
            index.add(&kept).map_err(|error| corrupt(&source, error))?;
            checksums.update(&kept);
            log.write(kept.into()).await?;
        }
        log.finish().await?;

        segment.size = checksums.size() as u32;
        // The copy ends where the original does, so it keeps that one's producer snapshot and leader epochs.
        let [_, _, producers, epochs, _] = sections.map(Vec::from);
        let sections = index.finish(StartState { offset: segment.end, epochs, producers }, &aborted);
        // `Author` is the broker that a manifest names as its writer, which a restore leaves at the default.
        let (indexes, manifest) = Manifest::encode(&self.partition, &segment, &Author::default(), checksums, &sections);
        store.put(&format!("{path}{INDEXES_SUFFIX}"), indexes).await?;
        // The manifest comes last, because it makes the segment visible.
        store.put(&format!("{path}{MANIFEST_SUFFIX}"), manifest).await
    }
}
