//! Offsets by timestamp in remote segments. The catalog has each segment's highest timestamp, so a search usually
//! downloads one index and one chunk.
//!
//! A `Found` is the offset, the timestamp and the leader epoch of a record. The *chain* is the remote part of the log,
//! and a *piece* is the range of offsets that it takes from one segment.

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use batch::{BatchError, BatchView, Batches, DecompressionLimit, walk_records};
use controller_client::live_config::LiveConfig;
use replica_manager::partition::{Found, Partition, RemoteReads, Tiered};
use storage::StorageError;
use tiering::{Chain, Piece};
use types::{ErrorCode, Offset, TimestampMs};

use super::fetch::{ERROR_DELAY, MAX_KEPT_BYTES};
use super::{Access, Cursor, Remote, RemoteError};

/// What a scan looks for.
#[derive(Clone, Copy)]
struct Query {
    min_timestamp: TimestampMs,
    /// The scan returns the record with the highest timestamp. Otherwise it returns the first that matches.
    wants_newest: bool,
}

/// Of two records with the same timestamp, the earlier one ranks higher.
fn rank(found: &Found) -> (TimestampMs, Reverse<Offset>) {
    (found.1, Reverse(found.0))
}

impl Remote {
    /// Finds the first record at or after `timestamp`, or without one the record with the highest timestamp. `local` is
    /// the result in the local segments. All errors but corruption are retried until the timeout.
    pub(super) async fn search_with_retries(
        self: &Arc<Self>,
        partition: &Partition,
        timestamp: Option<TimestampMs>,
        local: Option<Found>,
    ) -> Result<Option<Found>, ErrorCode> {
        // The timeout is a dynamic config, so it is read for each search.
        let live = LiveConfig::of(&self.logs.cluster.image(), self.logs.node);
        let timeout_ms = live.layers(&self.logs.settings).value("remote.list.offsets.request.timeout.ms");
        let timeout = tasks::millis(timeout_ms.and_then(|value| value.trim().parse::<i64>().ok()).unwrap_or(0));

        // `report` logs an error and records it as the broker's problem, unless it is transient or logged elsewhere.
        let search = async {
            loop {
                match self
                    .search_once(partition, timestamp, local)
                    .await
                    .inspect_err(|error| self.report(partition, error))
                {
                    Err(error) if error.code() != ErrorCode::CorruptMessage => tasks::sleep(ERROR_DELAY).await,
                    found => return found.map_err(|error| error.code()),
                }
            }
        };
        tasks::timeout(timeout, search).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// One attempt of `search_with_retries`, which describes the parameters.
    async fn search_once(
        self: &Arc<Self>,
        partition: &Partition,
        timestamp: Option<TimestampMs>,
        local: Option<Found>,
    ) -> Result<Option<Found>, RemoteError> {
        // `end` is the offset below which this replica reads from the store, and `start` is the first offset of the
        // log.
        let end = self.remote_end(partition);
        let chain = self.chain(partition)?;
        let start = chain.log().start;
        // `covered_from` returns the first offset at or after its argument that no piece has. The record could be in
        // such a gap, so a gap fails the search.
        let covered = chain.covered_from(chain.log().start);
        if covered < end {
            return Err(RemoteError::Gap(covered));
        }

        let mut pieces: Vec<&Piece> = chain.within(start..end).iter().collect();
        // Remote records precede the local ones, so the first remote match wins.
        if let Some(min_timestamp) = timestamp {
            pieces.retain(|piece| piece.segment.max_timestamp >= min_timestamp);
            for piece in pieces {
                if let Some(found) =
                    self.scan(partition, &chain, piece, Query { min_timestamp, wants_newest: false }).await?
                {
                    return Ok(Some(found));
                }
            }
            return Ok(local);
        }

        // What remains is the search for the highest timestamp. A segment's `max_timestamp` is only an upper bound,
        // because the record that had it may be deleted. The sort is stable, so pieces with the same bound stay in the
        // order of offsets.
        pieces.sort_by_key(|piece| Reverse(piece.segment.max_timestamp));
        let mut newest = local;
        for piece in pieces {
            let bound = piece.segment.max_timestamp;
            // Neither this piece nor a later one can rank higher.
            if newest.is_some_and(|newest| rank(&newest) > (bound, Reverse(piece.start))) {
                break;
            }
            // The time index leads to the record with the bound. Only if that is gone is the whole piece scanned.
            let found =
                match self.scan(partition, &chain, piece, Query { min_timestamp: bound, wants_newest: false }).await? {
                    None => self.scan(partition, &chain, piece, Query { min_timestamp: 0, wants_newest: true }).await?,
                    found => found,
                };
            newest = newest.into_iter().chain(found).max_by_key(rank);
        }
        Ok(newest)
    }

    /// Runs a query on the records of one piece.
    async fn scan(
        self: &Arc<Self>,
        partition: &Partition,
        chain: &Chain,
        piece: &Piece,
        mut query: Query,
    ) -> Result<Option<Found>, RemoteError> {
        // The permit limits the memory that remote reads hold.
        let _permit = self.fetches.permit().await;
        // The time index gives the offset at which the scan starts. It is downloaded if the cache lacks it.
        let waits = true;
        let near =
            self.layout(&Tiered::of(partition).id(), piece, waits).await?.index.offset_before(query.min_timestamp);
        let offsets = near.max(piece.start)..piece.end;
        // Only a scan for the newest record reads the whole piece, so only it downloads ahead.
        let access = Access { waits, reads_ahead: query.wants_newest };
        let mut cursor = Cursor::new(self, partition, chain, offsets.clone(), access);

        let mut found = None;
        while !cursor.offsets.is_empty() && (found.is_none() || query.wants_newest) {
            let batches = cursor.read(MAX_KEPT_BYTES).await?;
            // Decompression can take much memory, so `run_large` lets only one thread do such work at a time.
            let scanned = tasks::block_in_place(|| self.client.work.run_large(|| query.scan(&batches, &offsets)));
            // A later match is newer than the earlier ones, so it replaces them.
            found = scanned.map_err(StorageError::from)?.or(found);
        }
        Ok(found)
    }
}

impl Query {
    /// Returns the first matching record within `offsets`, or the newest with `wants_newest`. Each match raises
    /// `min_timestamp`, so that only newer records match afterwards, also in later calls.
    fn scan(&mut self, batches: &[u8], offsets: &Range<Offset>) -> Result<Option<Found>, BatchError> {
        let mut found = None;
        for batch in Batches::stored(batches) {
            let batch = batch?;
            // Compaction can leave a batch without records.
            if batch.max_timestamp() < self.min_timestamp
                || batch.count() == 0
                || (found.is_some() && !self.wants_newest)
            {
                continue;
            }

            let limit = DecompressionLimit::for_stored(batch.size());
            // A message of format 0 or 1 is converted to a batch of format 2.
            let upgraded = batch.upgraded(limit)?;
            let batch = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
            walk_records(&batch, limit, |_, record, _| {
                let offset = batch.base_offset() + i64::from(record.offset_delta);
                let timestamp = record.timestamp(&batch);
                if timestamp >= self.min_timestamp && offsets.contains(&offset) {
                    found = Some((offset, timestamp, batch.leader_epoch()));
                    self.min_timestamp = timestamp.saturating_add(1);
                }
                if found.is_some() && !self.wants_newest { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        Ok(found)
    }
}
