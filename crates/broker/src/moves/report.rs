//! The controller hears in which directory each replica of this node is (KIP-858): after a move, after a start, and of new partitions, whose
//! directory this node has chosen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::controller::{AssignReplicasToDirs, DirectoryAssignment, MAX_ASSIGNMENTS, TopicAssignment};
use metadata::{Answer, Command};
use types::{Offset, Uuid};

use super::Moves;
use crate::tasks;

/// How often somebody looks whether there is something to tell, besides after each move.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// No offset of the metadata log was looked at.
const NEVER: Offset = -1;

/// Tells the controller as long as the node runs. A node with one directory tells it once: new replicas are assigned to that one.
pub(crate) async fn keep_reported(moves: Arc<Moves>) {
    let ids = moves.logs.directories.ids();
    let mut seen = NEVER;
    loop {
        // Where neither the cluster's metadata nor a directory has changed, there is no news.
        let offset = moves.logs.cluster.published_offset();
        if offset != seen && report(&moves, &ids).await {
            seen = offset;
        }
        if ids.len() == 1 && seen != NEVER {
            return;
        }
        tokio::select! {
            biased;
            () = moves.changed.notified() => seen = NEVER,
            () = tasks::sleep(LOOK_EVERY) => {}
        }
    }
}

/// Tells it now: a node that has stopped cleanly leaves no replica of which nobody knows the directory.
pub(crate) async fn report_now(moves: &Moves) {
    report(moves, &moves.logs.directories.ids()).await;
}

/// Replicas of which the controller does not know yet in which directory they are.
pub(crate) fn unreported(moves: &Moves) -> usize {
    let is_told = moves.logs.cluster.image().metadata_version().has_directories();
    if is_told { news(moves, &moves.logs.directories.ids()).len() } else { 0 }
}

/// False: it must be said again.
async fn report(moves: &Moves, ids: &[Uuid]) -> bool {
    if !moves.logs.cluster.image().metadata_version().has_directories() {
        return true;
    }
    let mut all = news(moves, ids);
    while !all.is_empty() {
        let rest = all.split_off(all.len().min(MAX_ASSIGNMENTS));
        let command = AssignReplicasToDirs {
            broker_id: moves.logs.node,
            broker_epoch: moves.logs.cluster.broker_epoch(),
            directories: grouped(std::mem::replace(&mut all, rest)),
        };
        match moves.controller.ask(Command::AssignReplicasToDirs(command)).await {
            Ok(Answer::AssignReplicasToDirs(Ok(_))) => {}
            answer => {
                tracing::warn!(?answer, "the controller did not accept the assignment of replicas to log directories");
                return false;
            }
        }
    }
    true
}

/// Replicas that are elsewhere than the cluster's metadata says.
fn news(moves: &Moves, ids: &[Uuid]) -> Vec<(Uuid, Uuid, i32)> {
    let image = moves.logs.cluster.image();
    let mut news = Vec::new();
    for partition in moves.logs.partitions.all() {
        let topic_id = partition.topic_id();
        let known = image
            .topic_by_id(topic_id)
            .and_then(|topic| topic.partitions.get(&partition.number()))
            .and_then(|known| known.directory_of(moves.logs.node));
        if let (Some(known), Some(&here)) = (known, ids.get(partition.directory()))
            && known != here
        {
            news.push((here, topic_id, partition.number()));
        }
    }
    news
}

fn grouped(assignments: Vec<(Uuid, Uuid, i32)>) -> Vec<DirectoryAssignment> {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<i32>>> = BTreeMap::new();
    for (directory, topic, partition) in assignments {
        directories.entry(directory).or_default().entry(topic).or_default().push(partition);
    }
    let topics = |topics: BTreeMap<Uuid, Vec<i32>>| {
        topics.into_iter().map(|(topic_id, partitions)| TopicAssignment { topic_id, partitions }).collect()
    };
    directories.into_iter().map(|(directory, of)| DirectoryAssignment { directory, topics: topics(of) }).collect()
}
