//! A follower whose next records are only in the store skips them (KIP-1023). It needs the leader epochs and the
//! producers at its new start.
//!
//! A Vltava leader sends them in tagged fields of ListOffsets, so replication depends on neither the store nor the
//! catalog. With an Apache Kafka leader they come from the last remote segment.

use std::sync::Arc;

use bytes::Bytes;
use replicas::partition::{Partition, Tiered};
use storage::StartState;
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};
use wire::tags::{START_EPOCHS_TAG, START_OFFSET_TAG, START_PRODUCERS_TAG};
use wire::{UnknownTags, list_offsets_request};

use crate::remote::Remote;

const EARLIEST: TimestampMs = -2;
const LATEST_TIERED: TimestampMs = -5;

fn field(tags: &UnknownTags, tag: u32) -> Option<&Bytes> {
    tags.as_slice().iter().find(|field| field.0 == tag).map(|field| &field.1)
}

/// Does a follower request the state?
pub fn is_requested(tags: &UnknownTags) -> bool {
    field(tags, START_OFFSET_TAG).is_some()
}

/// The leader's state at the segment that awaits its upload.
pub fn respond(remote: Option<&Remote>, partition: &Partition, epoch: LeaderEpoch) -> Result<UnknownTags, ErrorCode> {
    let tiered_end = remote.and_then(|remote| remote.tiered_end(partition)).unwrap_or_else(|| partition.local_start());
    let state = tasks::block_in_place(|| partition.log().start_state(tiered_end.min(partition.high_watermark())));
    partition.check_leader(epoch)?;
    let (state, mut tags) = (state.map_err(|error| error.code())?, UnknownTags::default());
    tags.push(START_OFFSET_TAG, state.offset.to_be_bytes().to_vec().into());
    tags.push(START_EPOCHS_TAG, state.epochs.into());
    tags.push(START_PRODUCERS_TAG, state.producers.into());
    Ok(tags)
}

fn decode(tags: &UnknownTags) -> Option<StartState> {
    let offset = Offset::from_be_bytes(*field(tags, START_OFFSET_TAG)?.first_chunk()?);
    Some(StartState {
        offset,
        epochs: field(tags, START_EPOCHS_TAG)?.to_vec(),
        producers: field(tags, START_PRODUCERS_TAG)?.to_vec(),
    })
}

/// Gets a state whenever the fetcher needs one. The fetcher retries, and logs a lasting failure.
pub(super) async fn run(remote: &Arc<Remote>, partition: &Partition) {
    loop {
        Tiered::of(partition).state().moved.notified().await;
        if Tiered::of(partition).state().start.lock().is_none() && !partition.is_leader() {
            let start = Box::pin(fetch(remote, partition)).await;
            remote.stats.starts.count(&start);
            *Tiered::of(partition).state().start.lock() = start.ok();
        }
    }
}

async fn fetch(remote: &Remote, partition: &Partition) -> Result<(LeaderEpoch, Offset, StartState), ErrorCode> {
    let ((leader, epoch), mut unknown_tags) = (partition.current_leader(), UnknownTags::default());
    unknown_tags.push(START_OFFSET_TAG, Bytes::new());
    let list = |timestamp, unknown_tags| {
        let wanted = list_offsets_request::Partition {
            partition_index: partition.number(),
            current_leader_epoch: epoch,
            timestamp,
            unknown_tags,
        };
        remote.list_offset(leader, remote.logs.node, partition.topic_name(), wanted)
    };
    let earliest = list(EARLIEST, unknown_tags).await?;
    if let Some(state) = decode(&earliest.unknown_tags) {
        return Ok((epoch, earliest.offset, state));
    }
    let last = list(LATEST_TIERED, UnknownTags::default()).await?;
    let segments = remote.catalog.segments(partition.key()).unwrap_or_default();
    let segment = segments.iter().find(|it| (it.end - 1, it.last_epoch()) == (last.offset, Some(last.leader_epoch)));
    let state = remote.start_state(&Tiered::of(partition).id(), segment.ok_or(ErrorCode::OffsetNotAvailable)?).await;
    Ok((epoch, earliest.offset, state.map_err(|_| ErrorCode::KafkaStorageError)?))
}
