//! The coordinator completes the two transitions that need other brokers. Neither needs the source.
//!
//! - Stopping to stopped: every leader has sealed its log, and no group is beyond the mirrored records.
//! - Rewinding to mirroring: every replica has truncated, and no group is beyond the common records. A tiered topic has
//!   a step in the object store before and after that (`remote_storage::tier::rewind`).
//!
//! A switch ends the copying: a leader seals its log with the markers that abort open transactions and reset the
//! producers. A rewind truncates an existing topic that joins the mirror to the common records, which the source has
//! too. The stored value `REMOVES` says what it may remove: `nothing`, the `tail` after those records, or `all`.

use std::sync::Arc;
use std::time::Duration;

use metadata::image::mirror::{Removes, TopicState, key};
use types::{Backoff, NodeId, Offset, Str};
use wire::mirror_task::Range;
use wire::mirror_update::Topic as TopicUpdate;

use super::discard::REHEARSAL_MS;
use super::gather::{Gathered, task};
use super::local::{CLAMP, DELETED, SEAL, STATUS};
use super::rejoin::REHEARSAL;
use super::view::{LocalTopic, REWOUND_MS, View, entry, names_of, of_topics, offset_entries};
use super::{Key, Mirrors, Result, Running};

const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A topic's next state with the valid group offsets, or what it waits for.
type Step = std::result::Result<(TopicUpdate, Vec<Range>), String>;

/// Runs on every broker, but acts only while that broker is the mirror's coordinator. While a topic waits, it retries
/// after a backoff or at the next change of the metadata.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>) {
    let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
    loop {
        let changed = mirrors.next_image();
        let mut waiting = Vec::new();
        if mirrors.is_coordinator(&mirrors.image()) {
            for state in [TopicState::Stopping, TopicState::Rewinding] {
                let reasons = advance(&mirrors, &running.name, state).await.unwrap_or_else(|error| vec![error.message]);
                if !reasons.is_empty() {
                    waiting.push((state, reasons));
                }
            }
        }
        let is_done = waiting.is_empty();
        running.sync.lock().waiting = waiting;
        if is_done {
            backoff.reset();
            changed.await;
        } else {
            tasks::timeout(backoff.next_delay(mirrors.parts.random.next_u64()), changed).await;
        }
    }
}

/// Moves each topic of the mirror `name` that is ready from `state`, which is `Stopping` or `Rewinding`, to its next
/// state. Returns what the other topics wait for.
///
/// `view` is the mirror in a snapshot of the metadata, and a topic's `stored` has the mirror's key-value entries for
/// it. `mirrors.update` sends changed entries to the controller, and refreshes `view`.
async fn advance(mirrors: &Mirrors, name: &str, state: TopicState) -> Result<Vec<Str>> {
    let mut view = mirrors.view(name);
    let topics = view.topics_in(state);
    let is_stop = state == TopicState::Stopping;
    if topics.is_empty() {
        return Ok(Vec::new());
    }

    // `gather` sends the task to all unfenced brokers, and collects their reports. `SEAL` makes the leaders seal their
    // logs before they report. Replicas rewind by themselves, so `STATUS` suffices.
    let reports = mirrors.gather(&view, &task(&view, if is_stop { SEAL } else { STATUS }, names_of(&topics))).await;
    let mut updates = Vec::new();
    let mut ranges = Vec::new();
    let mut waiting = Vec::new();
    let mut downloaded = Vec::new();
    for topic in &topics {
        // If `REMOVES` has the prefix `AFTER_DOWNLOAD`, the truncation waits until every replica has downloaded the
        // records to truncate from the object store. The update removes the prefix, and starts the leader epoch in
        // which the replicas truncate.
        if !is_stop && let Some(removes) = topic.stored.text(key::REMOVES).strip_prefix(key::AFTER_DOWNLOAD) {
            match check_downloaded(topic, &reports) {
                Ok(()) => downloaded.push(topic.update(vec![entry(key::REMOVES, removes), topic.next_epoch()])),
                Err(reason) => waiting.push(reason.into()),
            }
            continue;
        }
        match if is_stop { sealed(topic, &reports) } else { rewound(&view, topic, &reports, mirrors.now_ms()) } {
            Ok((update, valid)) => {
                updates.push(update);
                ranges.extend(valid);
            }
            Err(reason) => waiting.push(reason.into()),
        }
    }

    // A broker's error is the likely cause of the wait, so it comes first.
    if !waiting.is_empty() {
        waiting.splice(0..0, reports.errors.iter().map(|error| error.message.clone()));
    }
    if !downloaded.is_empty() {
        mirrors.update(&mut view, of_topics(downloaded)).await?;
    }

    if !updates.is_empty() {
        let count = updates.len();
        // The groups' offsets are corrected first, so that no topic enters its next state with an invalid one.
        if is_stop {
            // `CLAMP` moves the offsets of the groups without members into `ranges`, the valid offsets of each
            // partition.
            mirrors.clamp(&view, CLAMP, ranges).await?;
            // A rehearsal is a trial switch, whose group commits are discarded when the topic rejoins the mirror.
            // `REHEARSAL_MS` is the time at which those commits begin. The entry goes first, because the new state
            // must not become visible without it.
            for update in &mut updates {
                if view.topics.get(&update.name).is_some_and(|topic| !topic.stored.text(REHEARSAL).is_empty()) {
                    update.entries.insert(0, entry(REHEARSAL_MS, mirrors.now_ms()));
                }
            }
        } else {
            let rewound: Vec<LocalTopic> =
                updates.iter().filter_map(|update| view.topics.get(&update.name)).cloned().collect();
            let truncated = rewound.iter().filter(|topic| topic.stored.removes() != Some(Removes::Nothing));
            let truncated = truncated.map(|topic| topic.image.name.clone()).collect();
            // A topic that returns from a rehearsal first loses the progress that groups have made in it. The groups
            // are then moved back to the common records. `truncated` names the topics that may have lost records, and
            // the call fails while a group can still commit an offset beyond the common ones.
            Box::pin(mirrors.discard_rehearsal(&mut view, rewound)).await?;
            mirrors.rewind_groups(&view, truncated, ranges).await?;
            // `REWOUND_MS` is the end of the rewind. Group offsets that were committed earlier are from before the
            // mirror.
            for update in updates.iter_mut() {
                update.entries.insert(0, entry(REWOUND_MS, mirrors.now_ms()));
            }
        }
        mirrors.update(&mut view, of_topics(updates)).await?;
        tracing::info!(mirror = name, topics = count, "mirrored topics have finished {}", state.name());
    }
    Ok(waiting)
}

/// The offsets that a group may have in a partition, both ends included.
pub(super) fn range((topic, partition): Key, start_offset: Offset, end_offset: Offset) -> Range {
    Range { topic, partition, start_offset, end_offset, ..Range::default() }
}

/// The step to the state `Stopped`, once every leader has sealed its log. It records the offsets that a later failback
/// or rejoin needs.
fn sealed(topic: &LocalTopic, reports: &Gathered) -> Step {
    let mut ranges = Vec::new();
    let mut aborted = Vec::new();
    for key in topic.keys() {
        let leader = reports.leaders.get(&key).ok_or_else(|| format!("{}-{} waits for a leader", key.0, key.1))?;
        // `committed_end` is the end of the mirrored records. It is negative until the final markers are safe.
        if leader.committed_end < 0 {
            return Err(format!("{}-{}: {}", key.0, key.1, leader.error));
        }
        // The mirrored records are followed by the abort markers and one reset marker.
        aborted.push((leader.log_end_offset - leader.committed_end - 1).max(0));
        ranges.push(range(key, leader.log_start_offset, leader.committed_end));
    }
    let ends: Vec<Offset> = ranges.iter().map(|range| range.end_offset).collect();
    let starts: Vec<Offset> = ranges.iter().map(|range| range.start_offset).collect();
    let lists = [(key::COMMON_ENDS, ends), (key::ABORTED, aborted), (super::rejoin::START_OFFSETS, starts)];
    let entries = lists.iter().flat_map(|(key, offsets)| offset_entries(key, offsets)).collect();
    Ok((topic.enter(TopicState::Stopped, entries), ranges))
}

/// Fails with the reason to wait, unless every replica has downloaded the records to truncate from the object store.
fn check_downloaded(topic: &LocalTopic, reports: &Gathered) -> std::result::Result<(), String> {
    // Only the first `count` partitions existed here before. One that only the source had is empty.
    let count = topic.stored.offsets(key::COMMON_ENDS).len();
    for (key, registration) in topic.keys().into_iter().zip(topic.image.partitions.values()).take(count) {
        for node in &registration.replicas {
            let replica = (*node, key.clone());
            if !reports.log_ends.contains_key(&replica) {
                return Err(absent(&key, *node));
            } else if !reports.downloaded.contains(&replica) {
                return Err(format!(
                    "broker {node} has not downloaded the end of {}-{} from the object store: run `vltava cluster \
                     conditions`, and upgrade all nodes to this Vltava",
                    key.0, key.1
                ));
            }
        }
    }
    Ok(())
}

fn absent((topic, number): &Key, node: NodeId) -> String {
    format!("{topic}-{number} waits for broker {node}: start it, or reassign its replica")
}

/// The step to the state `Mirroring`, once every replica has truncated. The topic fails instead if a producer has
/// written to it although nothing may be removed.
fn rewound(view: &View, topic: &LocalTopic, reports: &Gathered, now_ms: i64) -> Step {
    let is_tiered = ["remote.storage.enable", "diskless.enable"]
        .iter()
        .any(|name| controller_client::live_config::is_enabled(&view.image, &topic.image.name, name));
    let ends = topic.stored.offsets(key::COMMON_ENDS);
    let removes = topic.stored.removes();
    let mut ranges = Vec::new();
    for (key, registration) in topic.keys().into_iter().zip(topic.image.partitions.values()) {
        let name = format!("{}-{}", key.0, key.1);
        let common_end = ends.get(key.1 as usize).copied().unwrap_or(0);
        for node in &registration.replicas {
            // A replica that has yet to truncate is listed with `Offset::MAX`.
            match reports.log_ends.get(&(*node, key.clone())) {
                None => return Err(absent(&key, *node)),
                Some(end) if *end <= if removes == Some(Removes::All) { 0 } else { common_end } => {}
                Some(_) if removes == Some(Removes::Nothing) && *node == registration.leader => {
                    let reason = "a producer wrote to the topic while it was added to the mirror: keep the records with \
                                  `vltava mirrors failover --topics`, or delete the topic here to copy it again";
                    return Ok((topic.fail(reason, now_ms), Vec::new()));
                }
                Some(_) => return Err(format!("broker {node} has not saved and truncated {name}: see its log")),
            }
        }
        // The leader reports `DELETED` in its `error` field once it has removed the records from the object store too.
        let is_in_store = is_tiered && removes != Some(Removes::Nothing) && (key.1 as usize) < ends.len();
        if is_in_store && reports.leaders.get(&key).is_none_or(|leader| leader.error != DELETED) {
            return Err(format!(
                "the object store still has truncated records of {name}: run `vltava cluster conditions`"
            ));
        }
        ranges.push(range(key, 0, common_end));
    }
    let mut update = topic.enter(TopicState::Mirroring, Vec::new());
    // This entry follows the new state, so a topic that is still rewinding never lacks `REMOVES`.
    update.entries.push(super::view::removal(key::REMOVES));
    Ok((update, ranges))
}
