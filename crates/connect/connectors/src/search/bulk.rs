//! Sends operations in bulk requests, and handles the result of each item. The last record of a key always wins.
//!
//! A lane is a queue of operations with one request in flight. All operations on one document share a lane.
//! A conditional write takes two requests. The first reads the document (`Version::Unread`), and the second writes it
//! only if it is still in the state that was read (`Version::Present` or `Version::Absent`).

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use connect_api::{Config, Error, Result, SinkOffsets, SinkRecord, TaskHost};
use serde_json::Value;

use super::document::{Action, Operation, Version};
use super::existing::Replays;
use super::server::{Response, Server};

/// The errors that concern one document. Tolerating others would empty the topic into the dead letter queue.
const MALFORMED: [&str; 7] = [
    "mapper_parsing_exception",
    "document_parsing_exception",
    "strict_dynamic_mapping_exception",
    "illegal_argument_exception",
    "action_request_validation_exception",
    "x_content_parse_exception",
    "mapper_exception",
];

/// The reasons with which those errors concern the index or the server instead.
const ABOUT_TARGET: [&str; 6] = [
    "no write index",
    "op_type of create",
    "pipeline with id",
    "Limit of total fields",
    "unknown parameter",
    "unrecognized parameter",
];

/// Operations that need no retry, in order. The flag is set if the document is from a higher offset.
type Results<'a> = Vec<(Operation<'a>, bool)>;

pub(super) struct Writer {
    pub server: Server,
    pub config: Config,
    pub host: Arc<dyn TaskHost>,
    /// The partitions whose records may have been written already.
    pub replays: Replays,
    /// The number of requests in doubt before the present batch. Such a request got no result, so the server may still
    /// execute it.
    pub earlier_doubts: usize,
}

/// Whether the server has rejected a document for its content or its size (413), so that the record is at fault.
fn is_malformed(response: &Response) -> bool {
    let is_about_target = || {
        let error = &response.body["error"];
        let reasons =
            [&error["reason"], &error["caused_by"]["reason"]].map(|reason| reason.as_str().unwrap_or_default());
        // An error that quotes the record's value is about that value.
        !reasons[0].contains("Preview of field's value")
            && ABOUT_TARGET.iter().any(|phrase| reasons.iter().any(|reason| reason.contains(phrase)))
    };
    response.status == 413 || (MALFORMED.contains(&response.error_type()) && !is_about_target())
}

impl Writer {
    /// Rejects or skips a record that cannot be written. `is_tolerated` says that the sink's own keys allow skipping
    /// it. Otherwise `errors.tolerance` decides whether the task fails. With `errors.tolerance=all`, a tolerated record
    /// is rejected too, so that it reaches the dead letter queue.
    pub(super) async fn reject(&self, record: &SinkRecord, error: Error, is_tolerated: bool) -> Result<()> {
        if !is_tolerated || self.config.text("errors.tolerance").trim().eq_ignore_ascii_case("all") {
            return self.host.reject(record, error).await;
        }
        self.host.skip(record, &error.message);
        Ok(())
    }

    /// Sends a lane's operations in the order of each document. `start` has the first offsets of their batch.
    pub(super) async fn send<'a>(&self, mut lane: VecDeque<Operation<'a>>, start: &SinkOffsets) -> Result<Results<'a>> {
        let mut results = Vec::new();
        let max_bytes = Some(self.config.count("bulk.size.bytes")).filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        let mut limit = self.config.count("batch.size");
        let mut retries = 0;
        // While attempts keep failing, the worker reports that in the task's status.
        let mut retrying = self.config.warnings().retrying("write documents");
        let is_conditional = lane.iter().any(Operation::is_conditional);

        while !lane.is_empty() {
            // Only the first `ready` operations may go into this request.
            let ready = if is_conditional { move_first_of_each_id_to_front(&mut lane) } else { lane.len() };
            let mut body = Vec::new();
            let mut count = 0;
            while count < limit.min(ready) && body.len() < max_bytes {
                lane[count].write(&mut body);
                count += 1;
            }

            if lane
                .iter()
                .take(count)
                .any(|operation| matches!(operation.version, Version::Present(..) | Version::Absent(_)))
            {
                // The commit fails if another task has taken the partitions, whose writes the read may have seen. It
                // comes between the read and the write, and so keeps this task from overwriting the new owner's
                // documents.
                self.host.commit(start.clone()).await?;
            }

            let response = self.server.bulk(body, is_conditional).await?;
            let items = match is_malformed(&response) {
                // The server has rejected the whole request, and does not say for which document.
                true if count > 1 => {
                    // Halving the request isolates that document.
                    limit = count / 2;
                    continue;
                }
                // The request had one operation, so its response serves as that operation's result.
                true => vec![response],
                false => items(response.into_success()?, count)?,
            };

            // The limit recovers after a halving.
            limit = (limit * 2).min(self.config.count("batch.size"));
            let sent = lane.drain(..count).zip(items).collect();
            let (again, cause) = self.settle(sent, &mut results, start).await?;
            // Any progress resets the count of retries.
            if again.len() < count {
                retries = 0;
                retrying.succeeded();
            }

            // The repeated operations go before the rest of the lane, in their original order.
            for operation in again.into_iter().rev() {
                lane.push_front(operation);
            }
            if let Some(cause) = cause {
                retrying.failed(&cause);
                // This fails after `max.retries`.
                self.server.back_off(&mut retries, cause).await?;
            }
        }
        Ok(results)
    }

    /// Handles the result of each sent operation. Returns the operations to repeat, and the error that caused a repeat
    /// if it needs a backoff. If an operation is repeated, so are the later ones on the same document. The finished
    /// operations go to `results`, unless their records are rejected or skipped. `start` has the first offsets of the
    /// batch, from which a stopped task resumes.
    async fn settle<'a>(
        &self,
        sent: Vec<(Operation<'a>, Response)>,
        results: &mut Results<'a>,
        start: &SinkOffsets,
    ) -> Result<(Vec<Operation<'a>>, Option<String>)> {
        let mut again = Vec::new();
        let mut repeated_ids = HashSet::new();
        let mut cause = None;
        // The creates that failed because their id exists. `existing::check` compares each with the stored document:
        // an equal one was written by an earlier attempt, and another one means that this record would be lost.
        let mut existing = Vec::new();

        for (mut operation, item) in sent {
            // `Unread(n)` has the version to write if the read finds no document. It is above 0 only after a conflict
            // has shown the version of a deleted document. If the new read finds none either, a delete is finished.
            //
            // It must end here in a sink that writes through an index alias, which lets the server reject delayed
            // requests. A further delete with a higher version would have no alias. A delayed copy of it could then
            // remove a new document, which starts at version 0 once the server has forgotten the deleted one's version
            // (`index.gc_deletes`).
            let is_deleted = operation.action == Action::Delete
                && operation.alias.is_some()
                && matches!(operation.version, Version::Unread(1..))
                && item.error_type() == "document_missing_exception";
            if !is_deleted && let Some(version) = next_condition(operation.version, &item)? {
                // Another write came between the read and this write, so the next attempt backs off.
                if matches!(operation.version, Version::Present(..)) {
                    cause = Some(item.describe());
                }
                operation.version = version;
                again.push(operation);
                continue;
            }

            // The server itself decides which write of a document wins: the first create, or the highest version from a
            // record header (`external.version.header`). So the order in which these arrive does not matter.
            let is_ordered_by_server =
                operation.action == Action::Create || matches!(operation.version, Version::Header(_));
            let is_absent = operation.action == Action::Delete && item.status == 404;
            // With the record's offset as the version, a conflict means that the document is from a higher offset.
            let is_conflict = operation.version == Version::Offset && item.status == 409;
            if item.is_success() || is_absent || is_conflict {
                // If an earlier operation on this document is repeated, this one must follow it again.
                if is_ordered_by_server || operation.id.as_ref().is_none_or(|id| !repeated_ids.contains(id)) {
                    results.push((operation, is_conflict));
                    continue;
                }
            } else if is_malformed(&item) {
                let is_tolerated = self.config.text("behavior.on.malformed.documents") != "fail";
                self.reject(operation.record, Error::data(item.describe()), is_tolerated).await?;
                continue;
            } else if item.status == 409 && operation.action == Action::Create {
                existing.push((operation, item));
                continue;
            } else if item.status == 409 && is_ordered_by_server {
                self.host.skip(operation.record, "a document with this id exists, and this record may not replace it");
                continue;
            } else if item.status == 409 || item.is_retriable() {
                // The server's coordinating node may have lost its connection to a primary shard that still has the
                // write. Noting that lets `existing::check` attribute a document that it finds later to this request.
                if item.status == 500 {
                    self.server.note_request_in_doubt();
                }
                cause = Some(item.describe());
            } else {
                return Err(Error::failed(item.describe()).context(format!("cannot write to {}", operation.index)));
            }
            repeated_ids.extend(operation.id.clone());
            again.push(operation);
        }

        if !existing.is_empty() {
            super::existing::check(self, &existing, start).await?;
        }
        Ok((again, cause))
    }
}

/// Moves the first operation of each document to the front, and returns their number. Only they can be sent now,
/// because the condition of a document's next operation depends on the result of the first.
fn move_first_of_each_id_to_front(lane: &mut VecDeque<Operation<'_>>) -> usize {
    let mut seen = HashSet::new();
    let (first, later): (Vec<_>, Vec<_>) = lane.drain(..).partition(|operation| seen.insert(operation.id.clone()));
    lane.extend(first.into_iter().chain(later));
    seen.len()
}

/// The next step of a conditional write: the write after a read, or another read after a conflict.
/// Returns `None` if there is no such step, so that the item is an ordinary success or error.
fn next_condition(sent: Version, item: &Response) -> Result<Option<Version>> {
    let is_missing = item.error_type() == "document_missing_exception";
    let next = match sent {
        Version::Unread(version) if is_missing => Some(Version::Absent(version)),
        Version::Unread(_) if item.is_success() => {
            let found = item.body["_seq_no"].as_u64().zip(item.body["_primary_term"].as_u64());
            found.map(|(number, term)| Version::Present(number, term))
        }
        // The document has changed since the read. The 0 is the version that it gets if the next read finds it absent.
        Version::Present(..) if is_missing || item.status == 409 => Some(Version::Unread(0)),
        // Only a conflict shows the version of a deleted document.
        Version::Absent(version) if item.status == 409 => stored_version(item)
            .filter(|stored| *stored >= version)
            .and_then(|stored| stored.checked_add(1))
            .map(Version::Unread),
        _ => return Ok(None),
    };

    let message = "the response lacks a document's version; upgrade the server, or use inserts without `overwrite`";
    next.map(Some).ok_or_else(|| Error::failed(message))
}

/// The document's current version, which the server reports only in the text of a conflict's reason.
fn stored_version(conflict: &Response) -> Option<i64> {
    conflict.body["error"]["reason"].as_str()?.rsplit_once("current version [")?.1.split_once(']')?.0.parse().ok()
}

/// Splits a bulk response into the results of its `count` operations, in their order.
fn items(mut body: Value, count: usize) -> Result<Vec<Response>> {
    let parse = |item: &mut Value| {
        // An item is an object whose only member is named after the action.
        let body = item.as_object_mut()?.values_mut().next()?.take();
        Some(Response { status: body["status"].as_u64()?, body })
    };
    let items = body.get_mut("items").and_then(Value::as_array_mut).filter(|items| items.len() == count);
    let items = items.and_then(|items| items.iter_mut().map(parse).collect());
    items.ok_or_else(|| Error::failed("the bulk response lacks the results of its items; check `connection.url`"))
}
