//! Samples the lag of the groups that this broker coordinates: once a minute, and when the console or a scrape of the
//! metrics requests it.
//!
//! The committed offsets are in memory. The rest takes three rounds of queries (`crate::lag`): the progress of share
//! groups, the bounds of the logs, and the oldest unread records that `Backlogs` does not know yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use activity_reports::{GroupLag, Key};
use broker_state::activity::{Backlogs, PartitionId, Progress};
use broker_state::node::Node;
use parking_lot::Mutex;
use shares::coordinator::ShareKey;
use tasks::TaskGroup;
use types::{CONSUMER_OFFSETS, Offset, TimestampMs, Uuid};

use crate::lag::{logs, share_offsets};

const INTERVAL: Duration = Duration::from_secs(60);
/// The pairs of a group and a partition in one sample.
const MAX_POSITIONS: usize = 1_000_000;

/// A group in one topic.
struct Reader {
    /// The group's id and the topic's id.
    key: Key,
    is_share: bool,
    members: usize,
    positions: Vec<Position>,
}

/// A group in one partition.
struct Position {
    partition: i32,
    /// The committed offset, or a share group's start offset; `None` if that is unknown.
    offset: Option<Offset>,
    /// The number of records from a share group's start offset on that are already finished.
    complete_count: i32,
    /// A member owns the partition and has no committed offset there, so the lag counts from the log start.
    is_uncommitted: bool,
}

/// For each group and partition without a committed offset: the earliest time at which it may have been assigned.
type Assignments = BTreeMap<(Key, i32), TimestampMs>;

/// Takes samples as long as the node runs. `group` runs the blocking work, and is unrelated to consumer groups.
pub(super) async fn run(node: Arc<Node>, group: TaskGroup) {
    let assigned = Arc::new(Mutex::new(Assignments::new()));
    loop {
        // The next sample comes at the full minute, or earlier if it is requested.
        let due = tasks::until_multiple(node.clock.now_ms(), INTERVAL);
        tasks::timeout(due, node.activity.lags.requested.notified()).await;
        // `None` means that blocking work panicked; the next round tries again.
        let _ = sample(&node, &group, &assigned).await;
    }
}

/// Takes one sample, and records it in the node's activity. `kept` carries the times of assignments to the next sample.
async fn sample(node: &Arc<Node>, group: &TaskGroup, kept: &Arc<Mutex<Assignments>>) -> Option<()> {
    let started_ms = node.clock.now_ms();
    let worker = node.clone();
    let (mut readers, skipped_groups) = group.blocking(move || read_groups(&worker)).await.ok()?;
    add_share_offsets(node, group, &mut readers).await;

    let readers = Arc::new(readers);
    let all = readers.clone();
    let partitions = group.blocking(move || partitions_of(&all)).await.ok()?;
    // The first query to the leaders returns only the bounds of the logs.
    let measured = logs::query(node, group, partitions).await;

    let worker = node.clone();
    let all = readers.clone();
    let assigned = kept.clone();
    // The plan lists the offsets whose oldest unread record is not known yet. The second query searches for those.
    let plan = move || {
        let mut assigned = assigned.lock();
        *assigned = assignments(&all, &assigned, started_ms);
        worker.activity.lags.backlogs.lock().plan(
            measured.iter().map(|log| (log.id, log.bounds)),
            offsets(&all),
            started_ms,
        )
    };
    let searches = group.blocking(plan).await.ok()?;
    let searched = logs::query(node, group, searches.into_iter().collect()).await;

    let node = node.clone();
    let assigned = kept.clone();
    let record = move || {
        let mut backlogs = node.activity.lags.backlogs.lock();
        for log in searched.iter() {
            backlogs.learn(log.id, &log.unread);
        }
        let sums = sums(&readers, &backlogs, &assigned.lock());
        drop(backlogs);
        node.activity.lags.record(sums, skipped_groups, node.clock.now_ms());
    };
    group.blocking(record).await.ok()
}

/// Lists the offsets of each group in each topic. Also returns the number of groups that are left out, because the
/// sample has reached `MAX_POSITIONS`.
fn read_groups(node: &Node) -> (Vec<Reader>, usize) {
    let image = node.cluster.image();
    let coordinators = &node.broker().groups;
    // Without `__consumer_offsets`, there are no groups. With it, the hash of a group's id modulo its number of
    // partitions selects the group's coordinator.
    let Some(partitions) = image.topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len()) else {
        return (Vec::new(), 0);
    };
    let mut ids = Vec::new();
    coordinators.for_each_group_id(&mut |id| ids.push(id.clone()));

    let mut readers: Vec<Reader> = Vec::new();
    let mut count = 0;
    for (index, id) in ids.iter().enumerate() {
        if count >= MAX_POSITIONS {
            return (readers, ids.len() - index);
        }
        // `ledger` is the coordinator's replicated state, and `soft` its in-memory state. A group whose coordinator is
        // not loaded here is skipped.
        coordinators.look_at(id, partitions, |ledger, soft| {
            // This is `None` for a group that was removed after its id was listed.
            let (_, members) = ledger.overview(soft, id)?;
            let mut topics: BTreeMap<Uuid, BTreeMap<i32, Position>> = BTreeMap::new();
            // The first position of a partition stays, so a committed offset takes precedence over an assignment.
            let mut add = |topic, partition, offset, is_uncommitted| {
                let position = Position { partition, offset, complete_count: 0, is_uncommitted };
                topics.entry(topic).or_default().entry(partition).or_insert(position);
            };

            for (topic, partition, committed) in ledger.committed_offsets(soft, id) {
                // A negative offset is no position in the log, and a deleted topic has no lag.
                if let Some(topic) = image.topic(topic).filter(|_| committed.offset >= 0) {
                    let is_uncommitted = false;
                    add(topic.id, partition, Some(committed.offset), is_uncommitted);
                }
            }
            for (topic, partition) in ledger.assigned_partitions(soft, id) {
                if image.topic_by_id(topic).is_some_and(|known| known.partitions.contains_key(&partition)) {
                    // Offset 0 stands for the log start.
                    let is_uncommitted = true;
                    add(topic, partition, Some(0), is_uncommitted);
                }
            }

            // A share group's offsets are at the share coordinators, for the partitions that they have initialized.
            // `add_share_offsets` fills them in.
            let share_group = ledger.share_group(id);
            for (topic, numbers) in share_group.iter().flat_map(|group| group.initialized().iter()) {
                if image.topic_by_id(*topic).is_some() {
                    for partition in numbers.iter() {
                        let is_uncommitted = false;
                        add(*topic, *partition, None, is_uncommitted);
                    }
                }
            }

            for (topic, positions) in topics {
                count += positions.len();
                let positions = positions.into_values().collect();
                readers.push(Reader { key: (id.clone(), topic), is_share: share_group.is_some(), members, positions });
            }
            Some(())
        });
    }
    (readers, 0)
}

/// Fills in the start offsets of the share groups, and removes the partitions that they have not started to read.
async fn add_share_offsets(node: &Arc<Node>, group: &TaskGroup, readers: &mut Vec<Reader>) {
    let mut keys = Vec::new();
    for reader in readers.iter().filter(|reader| reader.is_share) {
        for position in &reader.positions {
            keys.push(ShareKey { group: reader.key.0.clone(), topic_id: reader.key.1, partition: position.partition });
        }
    }
    if keys.is_empty() {
        return;
    }

    // The results are in the order of the keys.
    let mut results = share_offsets::query(node, group, keys).await.into_iter();
    for reader in readers.iter_mut().filter(|reader| reader.is_share) {
        reader.positions.retain_mut(|position| {
            // If the coordinator has not responded, the position stays with an unknown offset.
            let Some((start_offset, complete_count)) = results.next().flatten() else { return true };
            position.offset = Some(start_offset);
            position.complete_count = complete_count.max(0);
            // The group has not started to read a partition without a start offset.
            start_offset >= 0
        });
    }
    readers.retain(|reader| !reader.positions.is_empty());
}

/// The known offsets of all readers, each with its partition.
fn offsets(readers: &[Reader]) -> impl Iterator<Item = (PartitionId, Offset)> {
    readers.iter().flat_map(|reader| {
        reader.positions.iter().filter_map(move |position| Some(((reader.key.1, position.partition), position.offset?)))
    })
}

/// Each partition once, without offsets to search from.
fn partitions_of(readers: &[Reader]) -> Vec<(PartitionId, Vec<Offset>)> {
    let mut partitions = BTreeSet::new();
    partitions.extend(offsets(readers).map(|(id, _)| id));
    partitions.into_iter().map(|id| (id, Vec::new())).collect()
}

/// The partitions that are assigned and have no committed offset. Those of the `earlier` sample keep their time.
fn assignments(readers: &[Reader], earlier: &Assignments, now_ms: TimestampMs) -> Assignments {
    // A new assignment can be two intervals old: the last sample may be an interval old, and its coordinator may have
    // had the assignment for as long.
    let new_ms = now_ms - 2 * INTERVAL.as_millis() as TimestampMs;
    let uncommitted = readers.iter().flat_map(|reader| {
        reader
            .positions
            .iter()
            .filter(|position| position.is_uncommitted)
            .map(|position| (reader.key.clone(), position.partition))
    });
    uncommitted.map(|key| (key.clone(), earlier.get(&key).copied().unwrap_or(new_ms))).collect()
}

fn sums(readers: &[Reader], backlogs: &Backlogs, assignments: &Assignments) -> BTreeMap<Key, Progress> {
    readers.iter().map(|reader| (reader.key.clone(), sum(reader, backlogs, assignments))).collect()
}

/// Adds up the lag of one group in the partitions of one topic.
fn sum(reader: &Reader, backlogs: &Backlogs, assignments: &Assignments) -> Progress {
    // The age in the partitions where a consumer cannot have started after the last record.
    let mut certain_age_ms = 0;
    let mut sum = Progress { is_share: reader.is_share, members: reader.members, ..Progress::default() };

    for position in &reader.positions {
        // There is no backlog if the offset is unknown, or if the partition's leader has never responded.
        let backlog = position.offset.and_then(|offset| backlogs.behind((reader.key.1, position.partition), offset));
        let Some((offset, backlog)) = position.offset.zip(backlog) else {
            sum.is_incomplete = true;
            continue;
        };

        // Without a committed offset, `offset` is only a placeholder, and the group counts as being at the oldest
        // record.
        let offset = if position.is_uncommitted { backlog.offsets.start } else { offset };
        let finished = offset.saturating_add(position.complete_count.into());
        // Records before the oldest unread one, such as those that retention has deleted, are no lag.
        let lag = backlog.offsets.end.saturating_sub(finished.max(backlog.offsets.start)).max(0);

        sum.partitions += 1;
        sum.finished = sum.finished.saturating_add(finished);
        sum.lag = sum.lag.saturating_add(lag);
        sum.is_incomplete |= backlog.is_stale;
        if lag > 0 {
            sum.age_ms = sum.age_ms.max(backlog.age_ms.unwrap_or(0));
            sum.lacks_an_age |= backlog.age_ms.is_none();

            // The backlog is certain if the group has a committed offset, or if the log has grown since the assignment.
            // An unknown age counts as long.
            let assigned_ms =
                position.is_uncommitted.then(|| assignments.get(&(reader.key.clone(), position.partition)));
            if assigned_ms.flatten().is_none_or(|since_ms| backlog.appended_ms >= *since_ms) {
                certain_age_ms = certain_age_ms.max(backlog.age_ms.unwrap_or(i64::MAX));
            }
        }
    }

    // A group is behind when a record has waited for `BEHIND_MS`. If only the uncertain backlogs are that old, the
    // consumer may have started at the log's end. It then only looks behind because it has committed nothing.
    sum.predates_assignment = sum.age_ms >= GroupLag::BEHIND_MS && certain_age_ms < GroupLag::BEHIND_MS;
    sum
}
