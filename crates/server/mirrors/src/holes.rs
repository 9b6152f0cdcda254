//! Offsets that the source has deleted before they were copied. The copy continues at the source's log start offset,
//! and counts them.
//!
//! The hole stays in the log as a gap, like one that compaction leaves, so followers need no truncation. Markers inside
//! it do the work of the batches that are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchBuilder, Batches, EndTransactionMarker};
use metadata::image::mirror::MirroredTopic;
use parking_lot::Mutex;
use replica_manager::partition::Mirrored;
use storage::RESET_PRODUCER_ID;
use tokio::sync::Notify;
use types::{NO_EPOCH, Offset, Str, Uuid};
use wire::mirror_update::Entry;

use super::copy::{Assigned, Stop};
use super::settings::MirrorSettings;
use super::view::{entry, of_topics, removal};
use super::writes::SourceBatches;
use super::{Mirrors, Running};

/// The keys of a topic's stored state: all skipped offsets, those that raise a condition until an operator dismisses
/// them, and the time since when they do.
pub(super) const SKIPPED: &str = "skipped";
pub(super) const UNDISMISSED: &str = "skipped.undismissed";
pub(super) const UNDISMISSED_MS: &str = "skipped.ms";
/// Each change of the mirror interrupts the coordinator's round, so counts are stored at most this often.
const STORE_INTERVAL: Duration = Duration::from_secs(2);
/// The positions of two header fields that the CRC does not cover.
const BASE_OFFSET: std::ops::Range<usize> = 0..8;
const LEADER_EPOCH: std::ops::Range<usize> = 12..16;

/// Skipped offsets.
#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) all: i64,
    /// Those that a reader in this cluster may miss.
    pub(super) unexpected: i64,
}

impl Count {
    /// Counts `all` skipped offsets. None is unexpected if a first copy that follows the source's log start offset
    /// loses its race with retention, or in a repartition topic, from which Streams deletes what it has processed.
    /// `has_started` means that the partition's first copy has caught up.
    pub(super) fn of(all: i64, topic: &str, has_started: bool, settings: &MirrorSettings) -> Count {
        let is_routine = (settings.follows_log_start && !has_started) || topic.ends_with("-repartition");
        Count { all, unexpected: if is_routine { 0 } else { all } }
    }
}

/// The counts of this broker that are not stored yet, by topic name and id.
#[derive(Default)]
pub(super) struct Unstored {
    counts: Mutex<BTreeMap<(Str, Uuid), Count>>,
    added: Notify,
}

impl Unstored {
    /// Adds to a topic's count, and wakes the task that stores it.
    pub(super) fn add(&self, topic: (Str, Uuid), count: Count) {
        let mut counts = self.counts.lock();
        let sum = counts.entry(topic).or_default();
        sum.all += count.all;
        sum.unexpected += count.unexpected;
        self.added.notify_one();
    }
}

/// Prepares the fetched `batches` for an append to `copy`, the mirrored partition in this cluster, whose log ends
/// before `start`. That is the offset of their first batch, or the end of an empty source. It puts the markers that the
/// hole needs in front of them.
///
/// `Stop::Fail` ends the topic's mirroring, if the records before the hole are kept and may be wrong without the
/// missing ones. After `Stop::Retry`, the caller tries again later.
pub(super) fn bridge(
    copy: &Assigned,
    settings: &MirrorSettings,
    batches: &mut SourceBatches,
    start: Offset,
) -> Result<(), Stop> {
    let log = copy.partition.log();
    // `from` and `to` are the log end offsets before and after the append of `batches`.
    let end = batches.from;
    debug_assert!(end < start && start <= batches.to);
    // These are the producers with an open transaction in the copy. Its marker may have been in the hole.
    let mut open = log.active_producers().map_err(|error| Stop::Retry(error.to_string().into()))?;
    open.retain(|producer| producer.transaction_start.is_some());

    let fail = |cause: &str, remedy: &str| {
        let hole = format!("the source deleted offsets {end} to {} before they were copied", start - 1);
        Err(Stop::Fail(format!("{hole}, and {cause}: {remedy}").into()))
    };
    // If the copy follows the source's log start offset, the records before the hole are deleted, so none can be wrong.
    if settings.follows_log_start {
        // The append first deletes the records before this offset.
        batches.log_start = start;
    } else {
        let remedy = "keep the copy with `vltava mirrors failover --topics`, or give up its old records with \
                      log.start.follow=true and `vltava mirrors resume`";
        if !open.is_empty() {
            return fail("they may have ended a transaction of the copy", remedy);
        }
        // `tombstone_ms` is set if the source compacts the topic. With `compaction.gaps.allowed`, the operator accepts
        // missed tombstones.
        if (copy.tombstone_ms.is_some() || log.options().compact) && !settings.allows_compaction_gaps {
            return fail("they may have had tombstones for keys of the copy", remedy);
        }
    }

    // A producer with transactional batches after the hole needs no marker here: the source's next one ends its
    // transaction.
    let fetched = Batches::stored(&batches.records).map_while(Result::ok);
    let continuing: BTreeSet<i64> =
        fetched.filter(|batch| batch.is_transactional()).map(|batch| batch.producer_id()).collect();
    open.retain(|producer| !continuing.contains(&producer.producer_id));
    // Each open transaction needs an abort marker, which takes one offset of the hole.
    if open.len() as i64 > start - end {
        // The source would also have needed an offset for each marker, so some of these transactions are still open
        // there. Later batches show which, or further deletions widen the hole.
        return Err(Stop::Retry(format!("waiting for the source to end its transactions after offset {start}").into()));
    }

    // Aborting is harmless, because the records so far of these transactions are deleted. If one continues at the
    // source, its later records get the real outcome. A producer's coordinator epoch is negative until its first
    // marker.
    let aborts = open.iter().map(|producer| (producer.producer_id, producer.epoch, producer.coordinator_epoch.max(0)));
    let mut markers: Vec<_> = (end..).zip(aborts).collect();
    if batches.records.is_empty() && end + (markers.len() as i64) < start {
        // Only a batch moves the log end offset, so a marker takes the hole's last offset. Consumers skip it. Its
        // producer id belongs to no producer and clears the log's producer state, so both epochs are 0.
        markers.push((start - 1, (RESET_PRODUCER_ID, 0, 0)));
    }

    // The markers get the time of the last copied batch. A later time would mislead the search by timestamp.
    let timestamp_ms = tasks::block_in_place(|| Mirrored::of(&copy.partition).last_header())
        .map_or(0, |last| last.max_timestamp().max(0));
    let mut bytes = Vec::new();
    for (offset, (producer_id, epoch, coordinator_epoch)) in markers {
        let marker = EndTransactionMarker { committed: false, coordinator_epoch };
        let built = BatchBuilder::end_transaction(producer_id, epoch, timestamp_ms, marker).build();
        let mut batch = built.map_err(|error| Stop::Retry(error.to_string().into()))?.to_vec();
        // The batches are appended unchanged, as by a follower, so each needs its offset and a leader epoch of the
        // copy.
        batch[BASE_OFFSET].copy_from_slice(&offset.to_be_bytes());
        batch[LEADER_EPOCH].copy_from_slice(&log.latest_epoch().unwrap_or(NO_EPOCH).to_be_bytes());
        bytes.extend(batch);
    }

    if !bytes.is_empty() {
        bytes.extend_from_slice(&batches.records);
        batches.records = bytes.into();
    }
    // `restart_at` would move the log to `start` first. It continues across the hole instead.
    batches.restart_at = None;
    Ok(())
}

/// The entries that clear a topic's condition when an operator accepts the loss. The total count stays.
pub(super) fn dismissal() -> Vec<Entry> {
    vec![removal(UNDISMISSED), removal(UNDISMISSED_MS)]
}

/// The entries that add `count` to a topic's stored counts. `number` is -1 for a key that is not set.
fn entries(stored: &MirroredTopic, count: Count, now_ms: i64) -> Vec<Entry> {
    let sum = |key: &str, more: i64| entry(key, stored.number(key).max(0).saturating_add(more));
    let mut entries = vec![sum(SKIPPED, count.all)];
    if count.unexpected > 0 {
        entries.push(sum(UNDISMISSED, count.unexpected));
        if stored.number(UNDISMISSED_MS) < 0 {
            entries.push(entry(UNDISMISSED_MS, now_ms));
        }
    }
    entries
}

/// Stores this broker's counts.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>) {
    loop {
        let counts = running.skipped.counts.lock().clone();
        if counts.is_empty() {
            running.skipped.added.notified().await;
            continue;
        }
        let mut view = mirrors.view(&running.name);
        // The counts of a topic that has left the mirror or was created again are dropped.
        let updates = counts.iter().filter_map(|((name, id), count)| {
            let topic = view.topics.get(name).filter(|topic| topic.image.id == *id)?;
            Some(topic.update(entries(&topic.stored, *count, mirrors.now_ms())))
        });
        let updates: Vec<_> = updates.collect();
        // After an error the counts stay for the next attempt. The error is not reported, because a controller that is
        // down has a condition of its own.
        if updates.is_empty() || mirrors.update(&mut view, of_topics(updates)).await.is_ok() {
            // Fetchers may have added more during the update, so only the stored part is subtracted.
            running.skipped.counts.lock().retain(|topic, left| {
                let stored = counts.get(topic).copied().unwrap_or_default();
                left.all -= stored.all;
                left.unexpected -= stored.unexpected;
                left.all > 0
            });
        }
        tasks::sleep(STORE_INTERVAL).await;
    }
}
