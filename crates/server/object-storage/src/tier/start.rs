//! A follower whose next records are only in the store skips them (KIP-1023). It needs the leader epochs and the
//! producers at its new start.
//!
//! A Vltava leader sends them in tagged fields of ListOffsets, so replication depends on neither the store nor the
//! catalog. With an Apache Kafka leader they come from the last remote segment.

use std::sync::Arc;

use replicas::partition::{Partition, Tiered};
use storage::StartState;
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};
use wire::{list_offsets_request, list_offsets_response};

use super::holes;
use crate::remote::Remote;

const EARLIEST: TimestampMs = -2;
const LATEST_TIERED: TimestampMs = -5;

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
    loop {
        Tiered::of(partition).state().moved.notified().await;
        if Tiered::of(partition).state().start.lock().is_none() && !partition.is_leader() {
            // The skip deletes the local log.
            if Box::pin(holes::may_have_only_copy(remote, partition)).await {
                Tiered::of(partition).state().changed.notify_one();
                continue;
            }
            let start = Box::pin(fetch(remote, partition)).await;
            remote.stats.starts.count(&start);
            *Tiered::of(partition).state().start.lock() = start.ok();
        }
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
    let segment = segments.iter().find(|it| (it.end - 1, it.last_epoch()) == (last.offset, Some(last.leader_epoch)));
    let state = remote.start_state(&Tiered::of(partition).id(), segment.ok_or(ErrorCode::OffsetNotAvailable)?).await;
    Ok((epoch, earliest.offset, state.map_err(|_| ErrorCode::KafkaStorageError)?))
}
