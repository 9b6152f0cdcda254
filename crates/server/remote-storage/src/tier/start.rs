//! A follower whose next records are only in the object store skips them (KIP-1023). It needs the leader epochs and the
//! producers at its new start.
//!
//! A Vltava leader sends them in tagged fields of ListOffsets, so replication depends on neither the store nor the
//! catalog (the list of remote segments). With an Apache Kafka leader they come from the last remote segment.
//!
//! The skip deletes the follower's log, which may have records that the store lacks. So the follower first compares
//! the two (`holes`), and saves a copy of what it cannot compare.

use std::sync::Arc;
use std::time::Duration;

use replica_manager::partition::{Partition, Tiered};
use storage::{StartState, Truncation};
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs, canary};
use wire::{list_offsets_request, list_offsets_response};

use super::holes::{self, Comparison};
use crate::remote::Remote;

/// The timestamps with which ListOffsets requests the log start offset, and the last offset in the store.
const EARLIEST: TimestampMs = -2;
const LATEST_TIERED: TimestampMs = -5;
/// A follower tries this long to compare its log before it saves a copy instead. An operator must remove that copy, so
/// an ordinary start, in which the catalog loads, must not cause one.
const PATIENCE: Duration = Duration::from_secs(30);

/// Adds the state with which a follower can start to a ListOffsets response. That is the leader epochs and the producer
/// snapshot at the base offset of the first segment that awaits its upload.
pub fn add_state(
    remote: Option<&Remote>,
    partition: &Partition,
    epoch: LeaderEpoch,
    mut response: list_offsets_response::Partition,
) -> Result<list_offsets_response::Partition, ErrorCode> {
    // Without a store, or while its segments are unknown, the follower starts at the first local offset.
    let tiered_end = remote.and_then(|remote| remote.tiered_end(partition)).unwrap_or_else(|| partition.local_start());
    let state = tasks::block_in_place(|| partition.log().start_state(tiered_end.min(partition.high_watermark())));
    // Checked after the read, so that the state is that of this leader epoch.
    partition.check_leader(epoch)?;
    let state = state.map_err(|error| error.code())?;
    response.set_start_offset(state.offset);
    response.set_start_epochs(state.epochs);
    response.set_start_producers(state.producers);
    Ok(response)
}

/// The state that `add_state` has added; `None` in the response of an Apache Kafka leader.
fn state_in(response: &list_offsets_response::Partition) -> Option<StartState> {
    Some(StartState {
        offset: response.start_offset()?,
        epochs: response.start_epochs()?.to_vec(),
        producers: response.start_producers()?.to_vec(),
    })
}

/// Gets a state whenever the fetcher needs one. The fetcher retries, and logs a lasting failure.
pub(super) async fn run(remote: &Arc<Remote>, partition: &Partition) {
    let mut guard = SkipGuard::default();
    loop {
        // The fetcher signals this after OFFSET_MOVED_TO_TIERED_STORAGE, and takes the result from `start` at a later
        // attempt.
        Tiered::of(partition).state().moved.notified().await;
        if Tiered::of(partition).state().start.lock().is_none() && !partition.is_leader() {
            // The futures are boxed, so that an idle task does not hold their memory.
            let start = Box::pin(fetch(remote, partition)).await;
            // `log_start` is the leader's. While the guard forbids the skip, `start` stays empty, so the fetcher
            // signals again.
            if let Ok((_, log_start, _)) = start
                && !Box::pin(guard.allows(remote, partition, log_start)).await
            {
                // Wake the replica's tiering task, which uploads the records that the store lacks.
                Tiered::of(partition).state().changed.notify_one();
                continue;
            }
            remote.stats.starts.count(&start);
            *Tiered::of(partition).state().start.lock() = start.ok();
        }
    }
}

/// Decides whether a follower may delete its log.
#[derive(Default)]
struct SkipGuard {
    /// Since when the log, with this end offset, could not be compared.
    unknown_since: Option<(Offset, Instant)>,
    /// A copy has failed or has not fitted, so only a comparison ends the wait.
    lacks_room: bool,
}

impl SkipGuard {
    /// Returns true if the store has the log's records, or a copy of the uncertain ones was saved. After false, the
    /// follower keeps its log, and `run` calls this again later. The records before `log_start`, the leader's log start
    /// offset, need no check.
    async fn allows(&mut self, remote: &Arc<Remote>, partition: &Partition, log_start: Offset) -> bool {
        let log_end = partition.log_end();
        // A log that has changed starts its wait again.
        if self.unknown_since.is_some_and(|(end, _)| end != log_end) {
            *self = SkipGuard::default();
        }
        let from = match holes::compare(remote, partition, log_start).await {
            Comparison::Stored => return true,
            // A remote segment may lack records that this log has.
            Comparison::Differs => return false,
            // A canary is a deliberate bug that only tests turn on.
            Comparison::UnknownFrom(_) if canary::planted("skip-drops-uncompared-records") => return true,
            // The catalog or the store has not shown that it has the records from this offset on.
            Comparison::UnknownFrom(offset) => offset,
        };

        let (_, since) = *self.unknown_since.get_or_insert((log_end, tasks::now()));
        if self.lacks_room || tasks::now() < since + PATIENCE {
            return false;
        }

        let Some(directory) = remote.logs.directories.at(partition.directory()).cloned() else { return false };
        let log = partition.log().clone();
        // `keep_copy` saves the batches from `from` on in the replica's log directory, up to a size limit. Its last
        // argument marks the copy with a reason, which selects the condition that the broker reports for it.
        match remote.blocking(move || directory.keep_copy(&log, from, Truncation::Unconfirmed)).await {
            // No bytes were left out, so the copy is complete.
            Ok((copy, 0)) => {
                tracing::warn!(%partition, from, log_end, copy = %copy.display(),
                    "cannot check that the object store has these records; saved them in a copy before skipping ahead");
                return true;
            }
            Ok((copy, omitted_bytes)) => {
                tracing::warn!(%partition, from, log_end, copy = %copy.display(), omitted_bytes,
                    "cannot check that the object store has these records, and their copy does not fit; the replica \
                     keeps them and stays out of the ISR until it can check them");
            }
            Err(error) => {
                tracing::warn!(%partition, from, log_end, %error,
                    "cannot check that the object store has these records, or copy them; the replica keeps them and \
                     stays out of the ISR until it can check them");
            }
        }
        self.lacks_room = true;
        false
    }
}

/// Returns the leader's epoch, its log start offset, and the state with which this follower continues.
async fn fetch(remote: &Remote, partition: &Partition) -> Result<(LeaderEpoch, Offset, StartState), ErrorCode> {
    let (leader, epoch) = partition.current_leader();
    let list = |timestamp| {
        let mut wanted = list_offsets_request::Partition {
            partition_index: partition.number(),
            current_leader_epoch: epoch,
            timestamp,
            ..Default::default()
        };
        wanted.set_wants_start_state(timestamp == EARLIEST);
        remote.list_offset(leader, remote.logs.node, partition.topic_name(), wanted)
    };

    let earliest = list(EARLIEST).await?;
    if let Some(state) = state_in(&earliest) {
        return Ok((epoch, earliest.offset, state));
    }

    // An Apache Kafka leader names only its last tiered offset and that record's epoch, which identify the remote
    // segment.
    let last = list(LATEST_TIERED).await?;
    let segments = remote.catalog.segments(partition.key()).unwrap_or_default();
    let segment = segments
        .iter()
        .find(|segment| (segment.end - 1, segment.last_epoch()) == (last.offset, Some(last.leader_epoch)));
    let state = remote.start_state(&Tiered::of(partition).id(), segment.ok_or(ErrorCode::OffsetNotAvailable)?).await;
    Ok((epoch, earliest.offset, state.map_err(|_| ErrorCode::KafkaStorageError)?))
}
