//! Tracks the partitions in which the source has compacted records before they were copied.
//!
//! Such a gap may have held a tombstone, and Kafka keeps no history of the configs that would rule that out. So the
//! leader marks the partition in the metadata log before it appends past a gap. The mark blocks a promotion until a
//! leader has compared the copy with the source.
//!
//! A promotion is the planned switch that makes the mirrored topics writable without loss. A failover is the unplanned
//! one.

use std::sync::Arc;
use std::time::Duration;

use metadata::image::mirror::{MirroredTopic, TopicState};
use types::{Backoff, LeaderEpoch, Offset, Str, TimestampMs};

use super::copy::{Assigned, Stop};
use super::source::Source;
use super::view::{LocalTopic, MirrorState, View, entry, of_topics, removal};
use super::{Mirrors, Result, Running, compare, unavailable};

/// The key of a mark is this and the partition's number.
const MARK_PREFIX: &str = "gaps.unchecked.";
const INTERVAL: Duration = Duration::from_millis(500);
const ERROR_BACKOFF: Duration = Duration::from_secs(5);
/// How often a long round stores its results.
const UNMARK_INTERVAL: Duration = Duration::from_secs(30);

/// What a leader knows about the gaps of its partition.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The end offset and the time of the last response with a gap.
    end: Offset,
    pub(super) seen_ms: TimestampMs,
    /// The number of such responses.
    pub(super) count: u64,
    /// Why the comparison makes no progress.
    pub(super) error: Option<Str>,
    /// The leader epoch in which this broker has stored the mark.
    marked_in: Option<LeaderEpoch>,
    /// The leader epoch and the end offset of the last comparison that found no difference.
    compared: Option<(LeaderEpoch, Offset)>,
}

impl Gaps {
    /// Records a response with a gap. Returns whether it may be appended.
    /// That requires a mark that this broker has stored in the current leader epoch.
    pub(super) fn admit(&mut self, epoch: LeaderEpoch, end: Offset, now_ms: TimestampMs) -> bool {
        self.end = end;
        self.seen_ms = now_ms;
        self.count += 1;
        self.marked_in == Some(epoch)
    }

    /// Whether a comparison in this leader epoch has covered the last gap.
    fn are_checked(&self, epoch: LeaderEpoch) -> bool {
        self.compared.is_some_and(|(compared_in, compared_end)| compared_in == epoch && compared_end >= self.end)
    }
}

/// The key of the partition's mark in its topic's stored state. `partition.key` is the topic name and the number.
fn mark_of(partition: &Assigned) -> String {
    format!("{MARK_PREFIX}{}", partition.key.1)
}

/// The numbers of the topic's marked partitions.
fn marked(topic: &LocalTopic) -> impl Iterator<Item = i32> {
    topic.stored.entries().keys().filter_map(|name| name.strip_prefix(MARK_PREFIX)?.parse().ok())
}

pub(super) fn is_marked(stored: &MirroredTopic, partition: i32) -> bool {
    !stored.text(&format!("{MARK_PREFIX}{partition}")).is_empty()
}

/// Reports a comparison of this broker that makes no progress, unless the copy has an error of its own.
pub(super) fn problem(running: &Running) -> Option<Str> {
    running.progress.lock().iter().find_map(|((topic, number), (_, progress))| {
        let progress = progress.lock();
        let error = progress.gaps.error.as_ref().filter(|_| progress.error.is_empty())?;
        let remedy = "the mirror keeps trying, and compaction.gaps.allowed=true skips the check";
        Some(format!("{}; {remedy}", cause(topic, *number, error)).into())
    })
}

pub(super) fn cause(topic: &str, partition: i32, error: &str) -> String {
    format!("cannot check {topic}-{partition} for missed tombstones: {error}")
}

/// The blocker of a promotion, and the warning of a failover.
pub(super) fn warning(topic: &LocalTopic) -> Option<Str> {
    let name = &topic.image.name;
    let number = marked(topic).next()?;
    let cause = format!("the source compacted {name}-{number} before it was copied");
    Some(format!("{cause}, and the check for missed tombstones has not finished").into())
}

/// Stores the marks of these partitions, after which their fetcher may append past a gap.
/// Also for an existing mark, this raises the mirror's version. The controller then rejects a removal in flight.
pub(super) async fn mark(mirrors: &Mirrors, name: &str, partitions: &[Assigned]) -> Result<()> {
    let mut view = mirrors.view(name);
    let mut updates = Vec::new();
    for partition in partitions {
        let topic = view.topics.get(&partition.key.0).ok_or_else(|| unavailable("a topic has left the mirror"))?;
        updates.push(topic.update(vec![entry(&mark_of(partition), true)]));
    }
    mirrors.update(&mut view, of_topics(updates)).await?;
    for partition in partitions.iter() {
        partition.progress.lock().gaps.marked_in = Some(partition.epoch);
    }
    Ok(())
}

/// The marked partitions that this broker copies.
fn led(mirrors: &Mirrors, running: &Running, view: &View, topics: &[LocalTopic]) -> Vec<Assigned> {
    let logs = &mirrors.parts.logs;
    // This is `None` unless this broker leads the partition, and tracks the progress of this very topic.
    let assigned = |topic: &LocalTopic, number: i32| {
        let epoch = topic.image.partitions.get(&number).filter(|partition| partition.leader == logs.node)?.leader_epoch;
        let key = (topic.image.name.clone(), number);
        let local = logs.partitions.topic_by_id(topic.image.id)?;
        let (_, progress) = running.progress.lock().get(&key).filter(|(id, _)| *id == topic.image.id)?.clone();
        Some(Assigned::new(key, local.partition(number)?, local, epoch, &topic.stored, progress))
    };
    // Nothing is compared while the mirror is paused.
    let topics = topics.iter().filter(|_| view.state() == MirrorState::Active);
    topics.flat_map(|topic| marked(topic).filter_map(move |number| assigned(topic, number))).collect()
}

/// Compares each marked partition that this broker leads with the source, and removes the marks of those that pass.
/// With `compaction.gaps.allowed`, it removes the marks without a comparison.
/// It is a background task of the mirror `running`, and never returns. `source` is the cluster that the mirror copies.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>, mut source: Source) {
    let are_allowed = source.settings.allows_compaction_gaps;
    let mut backoff = Backoff::constant(ERROR_BACKOFF);
    loop {
        tasks::sleep(INTERVAL).await;
        // `changed` completes at the next metadata image. It is created before `view` reads the mirror's state from the
        // present one, so that no change is missed.
        let changed = mirrors.next_image();
        let view = mirrors.view(&running.name);
        let topics = view.topics_in(TopicState::Mirroring);
        // Without a mark, nothing is to be done until this cluster's metadata changes.
        if topics.iter().flat_map(marked).next().is_none() {
            changed.await;
            continue;
        }

        let mut has_error = false;
        let mut unmark_at = tasks::now() + UNMARK_INTERVAL;
        for partition in led(&mirrors, &running, &view, &topics) {
            let is_checked = are_allowed || partition.progress.lock().gaps.are_checked(partition.epoch);
            // The comparison waits until the copy has caught up since its last gap.
            if is_checked || !partition.progress.lock().has_passed_gaps() {
                continue;
            }
            match compare::run(&mirrors, &running, &mut source, &partition).await {
                // The gaps before `end` hide no tombstone. `unmark` acts on this result.
                Ok(end) => partition.progress.lock().gaps.compared = Some((partition.epoch, end)),
                // The next round tries again, also after an error that lasts until an operator acts (`Blocked`).
                Err(Stop::Retry(error) | Stop::Blocked(error)) => {
                    has_error = true;
                    partition.progress.lock().gaps.error = Some(error);
                }
                // The copy is wrong or cannot continue. Storing that in its progress fails the topic.
                Err(stop) => partition.note(&stop),
            }
            // A pass over many partitions can take long, so it removes the marks of the finished ones along the way.
            if tasks::now() >= unmark_at && unmark(&mirrors, &running, are_allowed).await.is_ok() {
                unmark_at = tasks::now() + UNMARK_INTERVAL;
            }
        }

        // After an error, the next round tries again.
        let _ = unmark(&mirrors, &running, are_allowed).await;
        if has_error {
            tasks::sleep(backoff.next_delay(mirrors.parts.random.next_u64())).await;
        }
    }
}

/// Removes the marks of the partitions whose gaps are checked, or all marks if gaps are allowed.
async fn unmark(mirrors: &Mirrors, running: &Running, are_allowed: bool) -> Result<()> {
    let mut view = mirrors.view(&running.name);
    let mut updates = Vec::new();
    for partition in led(mirrors, running, &view, &view.topics_in(TopicState::Mirroring)) {
        let gaps = &mut partition.progress.lock().gaps;
        if are_allowed || gaps.are_checked(partition.epoch) {
            // This comes before the update, so that a gap which arrives meanwhile needs a new mark.
            gaps.marked_in = None;
            gaps.error = None;
            updates.extend(
                view.topics.get(&partition.key.0).map(|topic| topic.update(vec![removal(&mark_of(&partition))])),
            );
        }
    }
    if updates.is_empty() { Ok(()) } else { mirrors.update(&mut view, of_topics(updates)).await }
}
