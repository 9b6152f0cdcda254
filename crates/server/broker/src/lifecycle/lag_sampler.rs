//! Samples the lag of the groups that this broker coordinates: once a minute, and when the console requests it.
//!
//! The committed offsets are in memory. The end offsets come from the leaders, with ListOffsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_state::activity::Progress;
use broker_state::node::Node;
use coordinators::share_partitions::LogEnd;
use shares::coordinator::ShareKey;
use tasks::Group;
use traffic::Key;
use types::{CONSUMER_OFFSETS, Offset, Uuid};

const INTERVAL: Duration = Duration::from_secs(60);
/// The pairs of a group and a partition in one sample.
const MAX_POSITIONS: usize = 200_000;
/// The task yields to requests after this many partitions.
const PARTITIONS_AT_ONCE: usize = 1_000;

/// A group in one partition.
struct Position {
    key: Key,
    partition: i32,
    is_share: bool,
    members: usize,
    /// The committed offset. For a share group, the start offset plus the records behind it that are finished.
    finished: Option<Offset>,
}

pub(super) async fn run(node: Arc<Node>, group: Group) {
    loop {
        let due = tasks::until_multiple(node.clock.now_ms(), INTERVAL);
        tasks::timeout(due, node.activity.lags.requested.notified()).await;
        let reader = node.clone();
        // An error means that the work panicked; the next round tries again.
        let Ok(mut positions) = group.blocking(move || positions(&reader)).await else { continue };
        let is_truncated = positions.len() >= MAX_POSITIONS;
        add_share_offsets(&node, &mut positions).await;
        let ends = end_offsets(&node, &positions).await;
        let node = node.clone();
        let record = move || node.activity.lags.record(sums(positions, &ends), is_truncated, node.clock.now_ms());
        let _ = group.blocking(record).await;
    }
}

fn positions(node: &Node) -> Vec<Position> {
    let (image, coordinators) = (node.cluster.image(), &node.broker().groups);
    let (mut ids, mut positions) = (Vec::new(), Vec::new());
    let Some(partitions) = image.topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len()) else { return positions };
    coordinators.for_each_group_id(&mut |id| ids.push(id.clone()));
    for id in ids {
        if positions.len() >= MAX_POSITIONS {
            break;
        }
        coordinators.look_at(&id, partitions, |ledger, soft| {
            let (_, members) = ledger.overview(soft, &id)?;
            let mut add = |topic, partition, finished: Option<Offset>| {
                let (key, is_share) = ((id.clone(), topic), finished.is_none());
                if image.topic_by_id(topic).is_some() {
                    positions.push(Position { key, partition, is_share, members, finished });
                }
            };
            for (topic, partition, committed) in ledger.committed_offsets(soft, &id) {
                if let Some(topic) = image.topic(topic).filter(|_| committed.offset >= 0) {
                    add(topic.id, partition, Some(committed.offset));
                }
            }
            for (topic, numbers) in ledger.share_group(&id)?.initialized().iter() {
                numbers.iter().for_each(|partition| add(*topic, *partition, None));
            }
            Some(())
        });
    }
    positions
}

async fn add_share_offsets(node: &Node, positions: &mut Vec<Position>) {
    let shared = positions.iter().filter(|it| it.is_share);
    let key = |it: &Position| ShareKey { group: it.key.0.clone(), topic_id: it.key.1, partition: it.partition };
    let keys: Vec<ShareKey> = shared.map(key).collect();
    if keys.is_empty() {
        return;
    }
    let mut summaries = node.broker().persister.summaries(keys).await.into_iter();
    positions.retain_mut(|position| {
        let Some(Ok(state)) = position.is_share.then(|| summaries.next()).flatten() else { return true };
        position.finished = Some(state.start_offset.saturating_add(state.complete_count.max(0).into()));
        // The group has not started to read a partition without a start offset.
        state.start_offset >= 0
    });
}

async fn end_offsets(node: &Node, positions: &[Position]) -> BTreeMap<(Uuid, i32), Offset> {
    let mut ends = BTreeMap::new();
    for chunk in positions.chunks(PARTITIONS_AT_ONCE) {
        let partitions = chunk.iter().map(|it| (it.key.1, it.partition));
        let unknown: BTreeSet<(Uuid, i32)> = partitions.filter(|it| !ends.contains_key(it)).collect();
        ends.extend(
            node.broker().share_partitions.log_offsets(&node.broker().coordinators, LogEnd::Latest, &unknown).await,
        );
        tokio::task::yield_now().await;
    }
    ends
}

fn sums(positions: Vec<Position>, ends: &BTreeMap<(Uuid, i32), Offset>) -> BTreeMap<Key, Progress> {
    let mut sums: BTreeMap<Key, Progress> = BTreeMap::new();
    for Position { key, partition, is_share, members, finished } in positions {
        let end = ends.get(&(key.1, partition));
        let sum = sums.entry(key).or_insert(Progress { is_share, members, ..Progress::default() });
        let Some((finished, end)) = finished.zip(end) else {
            sum.is_incomplete = true;
            continue;
        };
        sum.partitions += 1;
        sum.finished = sum.finished.saturating_add(finished);
        sum.lag = sum.lag.saturating_add(end.saturating_sub(finished).max(0));
    }
    sums
}
