//! The requests of `vltava log resend` for this broker's copies of truncated records. They travel in a tagged field.
//!
//! A copy holds records that a replica has truncated and that the cluster may have lost. The command lists the copies,
//! reads one, marks how far it has produced its records again, and deletes it.
//!
//! Authorization: Alter on the cluster, because a copy can belong to an earlier topic of the same name. Reading and
//! marking a copy also need Read on its topic, and deleting it needs Delete. A principal that may alter the cluster
//! can grant itself any permission, so the list hides no topic.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use activity_reports::changes::kind;
use broker_state::node::Node;
use metadata::Refusal;
use request_path::request::{Context, partition_key};
use security::{Operation, Resource};
use storage::{CopyPosition, LogDirectory, SavedCopy};
use types::ErrorCode;
use wire::copy_report::Item;
use wire::{CopyReport, CopyRequest, DescribeActivityRequest, DescribeActivityResponse};

/// The memory to reserve for the response. A read stops after the batch that reaches `READ_BYTES`, which can double
/// that size, and the batches are in memory twice while they are encoded.
pub(super) fn response_bytes(request: &DescribeActivityRequest) -> usize {
    if request.has_copy_request() { 4 * SavedCopy::READ_BYTES } else { 0 }
}

pub(super) async fn handle(context: &Context, request: &DescribeActivityRequest) -> DescribeActivityResponse {
    let mut response = DescribeActivityResponse::default();
    match respond(context, request).await {
        Ok(report) => response.set_copy_report(&report),
        Err(refusal) => {
            response.error_code = refusal.code.code();
            response.error_message = Some(refusal.message);
        }
    }
    response
}

/// Authorizes and runs the request's action: `list`, `read`, `mark` or `delete`.
async fn respond(context: &Context, request: &DescribeActivityRequest) -> Result<CopyReport, Refusal> {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        return Err(Refusal::new(ErrorCode::ClusterAuthorizationFailed, "this needs Alter on the cluster"));
    }
    let request = request.copy_request().map_err(invalid)?;
    let node = context.node.clone();
    let operation = match request.action.as_str() {
        "list" => return on_disk(move || list(&node)).await,
        "read" | "mark" => Operation::Read,
        "delete" => Operation::Delete,
        _ => return Err(invalid("the action is not supported")),
    };

    // The topic to authorize is known only when the copy has been found.
    let wanted = request.clone();
    let (directory, copy) = on_disk(move || find(&node, &wanted)).await?;
    if !context.allows(operation, Resource::topic(&copy.partition.topic)) {
        let message = format!("this needs {operation:?} on the topic {}", copy.partition.topic);
        return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, message));
    }

    // A deletion is recorded in the cluster's history of administrative changes. `pending` is `None` for the other
    // actions, and for a request that another node has forwarded or that a node has sent to a controller for itself.
    let mut pending = (operation == Operation::Delete).then(|| context.begin_changes()).flatten();
    // The key only distinguishes the changes of one request. This request has one, so it cannot exceed the limit on
    // changes, beyond which `change` returns `None`.
    let only_change_key = "";
    if let Some(change) = pending
        .as_mut()
        .and_then(|pending| pending.change(only_change_key, "delete-copy", kind::TOPIC, &copy.partition.topic))
    {
        // The entry names the partition, with the copy's path as the value before and no value after.
        change.set(&partition_key(copy.partition.partition), Some(copy.path.display().to_string()), None);
    }

    let result = on_disk(move || apply(&directory, &copy, &request)).await;
    if let Some(mut pending) = pending {
        // This adds the entry to the history with its outcome: the error code, or 0 after a success.
        pending.settle_all(result.as_ref().map_or_else(|error| error.code.code(), |_| 0));
    }
    result
}

/// Runs work that waits for the disk on a blocking thread.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, Refusal> {
    tasks::blocking(work).await.map_err(|_| Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is stopping"))?
}

/// Lists the copies in all log directories, including that of the metadata log. A failed directory is reported as
/// offline.
fn list(node: &Node) -> Result<CopyReport, Refusal> {
    let mut report = CopyReport::default();
    for directory in node.directories.with_metadata() {
        if directory.failure().is_some() {
            report.offline_directories.push(directory.path().display().to_string().into());
            continue;
        }
        // A stray is a directory that was set aside. Only some of them are copies of truncated records.
        for stray in directory.strays().map_err(failed)? {
            let Some(copy) = directory.saved_copy(&stray.path).map_err(failed)? else { continue };
            // An unconfirmed copy has records that the cluster may still have. A split one starts with a transaction
            // that a failover has split. `progress` says how far the copy has been sent to each topic.
            report.items.push(Item {
                path: copy.path.display().to_string().into(),
                topic: copy.partition.topic.to_string().into(),
                partition: copy.partition.partition,
                is_unconfirmed: copy.is_unconfirmed,
                is_split: copy.is_split,
                note: copy.note.into(),
                progress: copy.progress.into(),
                ..Item::default()
            });
        }
    }
    Ok(report)
}

/// Finds the copy with the request's path and note, which is the description that the broker wrote with the copy.
///
/// A later truncation can reuse a directory. It writes another note, so a request never affects records that the client
/// has not listed.
fn find(node: &Node, request: &CopyRequest) -> Result<(Arc<LogDirectory>, SavedCopy), Refusal> {
    for directory in node.directories.with_metadata().filter(|directory| directory.failure().is_none()) {
        let copy = directory.saved_copy(Path::new(request.path.as_str())).map_err(failed)?;
        if let Some(copy) = copy.filter(|copy| copy.note == request.note.as_str()) {
            return Ok((directory.clone(), copy));
        }
    }
    Err(invalid("the copy has been deleted or has changed; run the command again"))
}

/// Runs an authorized action on a copy. Blocks on disk I/O.
fn apply(directory: &LogDirectory, copy: &SavedCopy, request: &CopyRequest) -> Result<CopyReport, Refusal> {
    match request.action.as_str() {
        "read" => return read(copy, request),
        // The copy stores how far it has been sent to each topic.
        "mark" => copy.mark_sent(&request.topic, request.offset).map_err(failed)?,
        // `respond` lets no other action than `delete` get here.
        _ => {
            directory.remove_copy(&copy.path, &copy.partition).map_err(failed)?;
            tracing::info!(copy = %copy.path.display(), "deleted a copy of truncated records for `vltava log resend`");
        }
    }
    Ok(CopyReport::default())
}

/// Reads the next batches from the request's position. The report has the position from which to continue.
fn read(copy: &SavedCopy, request: &CopyRequest) -> Result<CopyReport, Refusal> {
    let topic: &str = &copy.partition.topic;
    if types::is_internal(topic) || topic == types::CLUSTER_METADATA {
        return Err(invalid("the records of an internal topic cannot be sent again"));
    }
    let segment = usize::try_from(request.segment).map_err(invalid)?;
    let byte = u64::try_from(request.position).map_err(invalid)?;

    let (records, next) = copy.read(CopyPosition { segment, byte }).map_err(failed)?;
    Ok(CopyReport { records, segment: next.segment as i32, position: next.byte as i64, ..CopyReport::default() })
}

fn invalid(reason: impl Display) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, reason.to_string())
}

fn failed(error: impl Display) -> Refusal {
    Refusal::new(ErrorCode::KafkaStorageError, error.to_string())
}
