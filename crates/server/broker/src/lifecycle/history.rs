//! Writes this node's administrative changes to `__vltava_history`, which has one partition.
//!
//! The file `vltava-history` has what the node's next process must write, one change on each line. While a node runs,
//! that is a gap, because a crash loses the queue. A clean stop replaces it with the rest of the queue, and with the
//! running services that no other broker knows of. Otherwise a restart of all brokers would hide a service's crash.
//!
//! A *gap* is an entry that marks missing changes. A *service* is a process beside the brokers, such as the Schema
//! Registry, that reports its callers' changes.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use activity_reports::changes::{Change, Heartbeat};
use batch::BatchBuilder;
use broker_state::node::Node;
use bytes::Bytes;
use conditions::table::nodes::HISTORY_STALLED;
use config::key;
use replica_manager::partition::Unacknowledged;
use replica_manager::peers::BrokerClient;
use runtime::Disk;
use storage::Origin;
use tasks::TaskGroup;
use types::{Backoff, CHANGE_HISTORY, ErrorCode, NodeId, Uuid};
use wire::ProduceRequest;
use wire::produce_request::{PartitionData, TopicData};

use super::history_topic;

const FILE: &str = "vltava-history";
const MAX_FILE_BYTES: usize = 64 << 20;
const BATCH_BYTES: usize = 128 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// Readers are warned of writes that have failed for this long. An election takes less.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// How long a broker that stops tries to write the rest. It may never start again.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Leaves the gap for a crash before the node takes its first request.
pub(super) async fn prepare(node: &Arc<Node>, group: &TaskGroup) {
    // The file is missing after a clean stop, but also on the empty disk that replaces a lost one. So the registration
    // decides whether the previous process has crashed.
    let follows_crash = node.activity.changes.follows_crash.load(Ordering::Relaxed);
    if follows_crash && node.cluster.image().topic(CHANGE_HISTORY).is_some() {
        let worker = node.clone();
        // Blocking work fails only if it panics, and the start continues without the file then.
        let _ = group.blocking(move || leave_gap(&worker)).await;
    }

    if is_enabled(node) {
        let worker = node.clone();
        let _ = group.blocking(move || take_over_file(&worker)).await;
    }
}

/// Appends this node's in-memory queue of changes to the topic for as long as the node runs. A change leaves the queue
/// only after its write has succeeded, so a write that times out can cause a duplicate.
pub(super) async fn write(node: Arc<Node>, group: TaskGroup) {
    let changes = &node.activity.changes;
    // A node that runs without the history records nothing, so an existing history needs a gap for this time.
    if !is_enabled(&node) {
        if node.cluster.image().topic(CHANGE_HISTORY).is_some() {
            let worker = node.clone();
            let _ = group.blocking(move || leave_gap(&worker)).await;
        }
        // The task starts once the history is turned on, or the queue has a change (`wait`). That can come from a
        // request that began while the history was on.
        tokio::select! {
            biased;
            () = changes.wait(&node.clock) => {}
            _ = node.cluster.wait_for(|_| is_enabled(&node)) => {}
        }
    }
    // This queues what the previous process has left in the file, unless `prepare` has already done so.
    let worker = node.clone();
    let _ = group.blocking(move || take_over_file(&worker)).await;

    let brokers = BrokerClient::new(node.peers.clone(), node.cluster.clone(), &node.settings);
    // A condition is a problem that the node reports to the operator. `retry` raises and clears the one for these
    // writes.
    let mut retry = node.conditions.retry(BACKOFF);
    let mut has_checked_topic = false;
    let mut failing_since = None;
    loop {
        // This returns as soon as the queue has a change.
        changes.wait(&node.clock).await;
        let oldest = changes.oldest(BATCH_BYTES);
        let started = failing_since.unwrap_or_else(tasks::now);
        let appended = tasks::timeout(TIMEOUT, append(&node, &brokers, &oldest)).await;

        let has_failed = !matches!(appended, Some(Ok(())));
        failing_since = has_failed.then_some(started);
        // Responses to readers of the history carry this flag, as a warning that recent changes are missing.
        changes.is_stalled.store(has_failed && tasks::now() >= started + STALLED_AFTER, Ordering::Relaxed);

        match appended.unwrap_or_else(|| Err(format!("{CHANGE_HISTORY} did not take the changes in time"))) {
            Ok(()) => {
                changes.remove(oldest.len());
                retry.succeeded();
                // The topic exists now. If it has the size limit that an earlier version set, `upgrade` removes that
                // and protects the topic. It returns false if it must be called again.
                if !has_checked_topic {
                    has_checked_topic = tasks::timeout(TIMEOUT, history_topic::upgrade(&node)).await == Some(true);
                }
            }
            // `passing` raises the condition only if the failures last, and returns the backoff.
            Err(cause) if is_enabled(&node) => tasks::sleep(retry.passing(HISTORY_STALLED.because(cause))).await,
            // The history has been turned off. The changes wait in case it returns. They need no operator's attention,
            // so `succeeded` clears the condition.
            Err(_) => {
                retry.succeeded();
                tasks::sleep(TIMEOUT).await;
            }
        }
    }
}

fn is_enabled(node: &Node) -> bool {
    node.is_on(key!("vltava.history.enable"))
}

/// Appends the changes as one batch, and creates the topic first if it is missing.
async fn append(node: &Node, brokers: &BrokerClient, changes: &[Vec<u8>]) -> Result<(), String> {
    if node.cluster.image().topic(CHANGE_HISTORY).is_none() {
        history_topic::create(node).await?;
    }
    let topic = node.cluster.image().topic(CHANGE_HISTORY).cloned();
    let led = topic.and_then(|topic| {
        Some((topic.id, topic.partitions.get(&0).filter(|partition| partition.has_leader())?.leader))
    });
    let (topic_id, leader) = led.ok_or_else(|| format!("{CHANGE_HISTORY} has no leader"))?;

    let base_offset = 0;
    let mut builder = BatchBuilder::new(base_offset);
    for json in changes {
        // The records have no key and no headers.
        builder.append(node.clock.now_ms(), None, Some(json), &[]);
    }
    let batch = builder.build().map_err(|error| error.to_string())?;

    // A leader appends directly, because a node in a container may be unable to reach the address that it advertises.
    let code = if leader == node.id {
        append_here(node, &batch).await
    } else {
        produce(brokers, leader, topic_id, batch).await?
    };
    match code {
        ErrorCode::None => Ok(()),
        // The leader returns INVALID_TOPIC_EXCEPTION for this internal topic if it does not take the producer for a
        // node.
        ErrorCode::TopicAuthorizationFailed | ErrorCode::InvalidTopicException => {
            Err(format!("this node's principal needs ClusterAction, and Write on the topic {CHANGE_HISTORY}"))
        }
        code => Err(format!("broker {leader} rejects writes to {CHANGE_HISTORY}: {code}")),
    }
}

/// Appends to this broker's own replica, and waits for the ISR as `acks=all` does.
async fn append_here(node: &Node, batch: &Bytes) -> ErrorCode {
    let Some(partition) = node.broker().partitions.topic(CHANGE_HISTORY).and_then(|topic| topic.partition(0)) else {
        return ErrorCode::NotLeaderOrFollower;
    };
    // As for a coordinator's batch, sequence numbers are not checked. The version matters only for transaction markers.
    let origin = Origin::Coordinator { transaction_version: 0 };
    // A term is one leadership of the partition. `None` lets the batch go into whichever is current.
    let any_term = None;
    let no_verification_guard = None;
    match partition.append_own(any_term, batch, origin, no_verification_guard) {
        Ok(appended) => {
            let records =
                Unacknowledged { term: appended.term, end: appended.end_offset, needs_isr: true, needs_disk: false };
            partition.wait_for_isr_and_disk(records, tasks::now() + TIMEOUT).await
        }
        Err(error) => error.code(),
    }
}

/// Sends the batch to the leader with `acks=all`, and returns the partition's error code.
async fn produce(brokers: &BrokerClient, leader: NodeId, topic_id: Uuid, batch: Bytes) -> Result<ErrorCode, String> {
    let partition = PartitionData { index: 0, records: Some(batch.into()), ..PartitionData::default() };
    let topic =
        TopicData { name: CHANGE_HISTORY.into(), topic_id, partition_data: vec![partition], ..TopicData::default() };
    let timeout_ms = TIMEOUT.as_millis() as i32;
    let request = ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..ProduceRequest::default() };

    let response =
        brokers.ask(leader, &request).await.map_err(|error| format!("cannot reach broker {leader}: {error}"))?;
    let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
    Ok(result.map_or(ErrorCode::UnknownServerError, |result| ErrorCode::from_code(result.error_code)))
}

fn file(node: &Node) -> (&Disk, PathBuf) {
    let directory = node.directories.of_metadata();
    (directory.disk(), directory.path().join(FILE))
}

/// Queues what the previous process has left, and leaves a gap in its place.
fn take_over_file(node: &Node) {
    if node.activity.changes.owns_file.load(Ordering::Relaxed) {
        return;
    }
    let (disk, path) = file(node);
    let now_ms = node.clock.now_ms();
    let crash =
        format!("node {} crashed or ran without the history, so changes before this time may be missing", node.id);

    let read = disk.read_bounded(&path, MAX_FILE_BYTES);
    // The file is overwritten below, so the changes in an unreadable one are lost.
    if let Err(error) = &read
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot read a file, so the history will show a gap");
        let cause = format!("node {} could not read {FILE}, so changes before this time may be missing", node.id);
        node.activity.changes.restore(Change::gap(&cause, now_ms));
    }

    // A gap is an empty line. An empty file is also what a power failure can leave of any other.
    if let Ok(content) = read {
        for line in content.split(|byte| *byte == b'\n') {
            // Such a line is a running instance of a service. Its timeout starts again now.
            if let Ok((id, service, sequence)) = serde_json::from_slice(line) {
                let heartbeat = Heartbeat { sequence, ..Heartbeat::default() };
                // No other broker is known to have heard of the instance.
                let no_broker_epoch = -1;
                node.activity.changes.note_heartbeat(id, service, &heartbeat, no_broker_epoch, now_ms);
                continue;
            }
            let change = serde_json::from_slice(line).unwrap_or_else(|_| Change::gap(&crash, now_ms));
            node.activity.changes.restore(change);
        }
    }

    node.activity.changes.owns_file.store(true, Ordering::Relaxed);
    // The empty file is the gap that the next process finds if this one crashes.
    if let Err(error) = disk.write_durably(&path, b"") {
        tracing::warn!(path = %path.display(), %error, "cannot write a file, so the history will not show a crash of this node");
    }
}

/// Adds a gap to the file, unless it ends with one.
fn leave_gap(node: &Node) {
    let (disk, path) = file(node);
    let content = match disk.read_bounded(&path, MAX_FILE_BYTES) {
        Ok(content) if content.is_empty() || content.ends_with(b"\n") => return,
        Ok(content) => [&content[..], b"\n"].concat(),
        // Without a readable file, an empty one stands for the gap.
        Err(_) => Vec::new(),
    };
    if let Err(error) = disk.write_durably(&path, &content) {
        tracing::debug!(path = %path.display(), %error, "cannot note a gap in the history");
    }
}

/// Gives the queue a moment to empty.
pub(super) async fn flush(node: &Node) {
    // The sums count the changes that were not written one by one. They are queued now, although they are not due.
    node.activity.changes.add_sums(node.clock.now_ms());
    let deadline = tasks::now() + FLUSH_TIMEOUT;
    while !node.activity.changes.is_empty() && tasks::now() < deadline {
        tasks::sleep(Duration::from_millis(10)).await;
    }
}

/// Leaves the rest of the queue to the next process. Waits for the disk.
pub(super) fn close(node: &Node) {
    let changes = &node.activity.changes;
    if !changes.owns_file.load(Ordering::Relaxed) {
        return;
    }
    let (disk, path) = file(node);
    changes.add_sums(node.clock.now_ms());
    let mut rest = changes.oldest(usize::MAX);
    let image = node.cluster.image();
    let others = image.brokers().values().filter(|broker| broker.id != node.id && broker.is_active());
    // The next process must watch the services whose crash no other broker would notice. A broker that registered after
    // a service's last heartbeat has not heard of it, so the lowest broker epoch decides.
    for instance in changes.heard_only_here(others.map(|other| other.epoch).min()) {
        rest.push(serde_json::to_vec(&instance).expect("an instance has only numbers and text"));
    }

    // Without a file, the next process writes no gap.
    let closed = if rest.is_empty() { disk.remove_file(&path) } else { disk.write_durably(&path, &rest.join(&b'\n')) };
    if let Err(error) = closed {
        tracing::debug!(path = %path.display(), %error, "cannot update a file, so the history will show a gap");
    }
}
