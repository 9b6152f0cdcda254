//! A follower whose next records are only in the store skips them (KIP-1023). It needs the leader epochs and the
//! producers at its new start.
//!
//! A Vltava leader sends them in tagged fields of ListOffsets, so replication depends on neither the store nor the
//! catalog. With an Apache Kafka leader they come from the last remote segment.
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

const EARLIEST: TimestampMs = -2;
const LATEST_TIERED: TimestampMs = -5;
/// A follower tries this long to compare its log before it saves a copy instead. An operator must remove that copy, so
/// an ordinary start, in which the catalog loads, must not cause one.
const PATIENCE: Duration = Duration::from_secs(30);

/// Adds the leader's state at the segment that awaits its upload to a response.
pub fn add_state(
    remote: Option<&Remote>,
    partition: &Partition,
    epoch: LeaderEpoch,
    mut response: list_offsets_response::Partition,
) -> Result<list_offsets_response::Partition, ErrorCode> {
    let tiered_end = remote.and_then(|remote| remote.tiered_end(partition)).unwrap_or_else(|| partition.local_start());
    let state = tasks::block_in_place(|| partition.log().start_state(tiered_end.min(partition.high_watermark())));
    partition.check_leader(epoch)?;
    let state = state.map_err(|error| error.code())?;
    response.set_start_offset(state.offset);
    response.set_start_epochs(state.epochs);
    response.set_start_producers(state.producers);
    Ok(response)
}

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
        Tiered::of(partition).state().moved.notified().await;
        if Tiered::of(partition).state().start.lock().is_none() && !partition.is_leader() {
            let start = Box::pin(fetch(remote, partition)).await;
            if let Ok((_, log_start, _)) = start
                && !Box::pin(guard.allows(remote, partition, log_start)).await
            {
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
    /// A copy has not fitted, so only a comparison ends the wait.
    lacks_room: bool,
}

impl SkipGuard {
    async fn allows(&mut self, remote: &Arc<Remote>, partition: &Partition, log_start: Offset) -> bool {
        let log_end = partition.log_end();
        if self.unknown_since.is_some_and(|(end, _)| end != log_end) {
            *self = SkipGuard::default();
        }
        let from = match holes::compare(remote, partition, log_start).await {
            Comparison::Stored => return true,
            Comparison::Differs => return false,
            Comparison::UnknownFrom(_) if canary::planted("skip-drops-uncompared-records") => return true,
            Comparison::UnknownFrom(offset) => offset,
        };
        let (_, since) = *self.unknown_since.get_or_insert((log_end, tasks::now()));
        if self.lacks_room || tasks::now() < since + PATIENCE {
            return false;
        }

        let Some(directory) = remote.logs.directories.at(partition.directory()).cloned() else { return false };
        let log = partition.log().clone();
        match remote.blocking(move || directory.keep_copy(&log, from, Truncation::Unconfirmed)).await {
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
    let last = list(LATEST_TIERED).await?;
    let segments = remote.catalog.segments(partition.key()).unwrap_or_default();
    let segment = segments
        .iter()
        .find(|segment| (segment.end - 1, segment.last_epoch()) == (last.offset, Some(last.leader_epoch)));
    let state = remote.start_state(&Tiered::of(partition).id(), segment.ok_or(ErrorCode::OffsetNotAvailable)?).await;
    Ok((epoch, earliest.offset, state.map_err(|_| ErrorCode::KafkaStorageError)?))
}
