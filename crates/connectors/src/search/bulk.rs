//! Sends operations in bulk requests, and handles the result of each item. The last record of a key always wins.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use connect_api::{Config, Error, Result, SinkRecord, TaskHost};
use serde_json::Value;

use super::document::{Operation, Version};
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

/// Operations that need no retry, in order. One with a version conflict has the document's version.
type Results<'a> = Vec<(Operation<'a>, Option<i64>)>;

pub(super) struct Writer {
    pub server: Server,
    pub config: Config,
    pub host: Arc<dyn TaskHost>,
}

fn is_malformed(response: &Response) -> bool {
    let is_about_target = || ["no write index", "op_type of create"].iter().any(|it| response.describe().contains(it));
    response.status == 413 || (MALFORMED.contains(&response.error_type()) && !is_about_target())
}

impl Writer {
    /// A record that the sink's own keys tolerate also goes to the dead letter queue, if the worker tolerates it.
    pub(super) async fn reject(&self, record: &SinkRecord, error: Error, is_tolerated: bool) -> Result<()> {
        if !is_tolerated || self.config.text("errors.tolerance").trim().eq_ignore_ascii_case("all") {
            return self.host.reject(record, error).await;
        }
        self.host.skip(record, &error.message);
        Ok(())
    }

    /// Sends a lane's operations in order.
    pub(super) async fn send<'a>(&self, mut lane: VecDeque<Operation<'a>>) -> Result<Results<'a>> {
        let mut results = Vec::new();
        let max_bytes = Some(self.config.count("bulk.size.bytes")).filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        let (mut limit, mut retries) = (self.config.count("batch.size"), 0);
        while !lane.is_empty() {
            let (mut body, mut count) = (Vec::new(), 0);
            while count < limit.min(lane.len()) && body.len() < max_bytes {
                lane[count].write(&mut body);
                count += 1;
            }
            let is_unversioned = lane.iter().take(count).any(Operation::is_unversioned);
            let response = self.server.bulk(body, is_unversioned).await?;
            let items = match is_malformed(&response) {
                // The server has rejected the whole request, and does not say for which document.
                true if count > 1 => {
                    limit = count / 2;
                    continue;
                }
                true => vec![response],
                false => items(response.into_success()?, count)?,
            };
            limit = (limit * 2).min(self.config.count("batch.size"));
            let sent = lane.drain(..count).zip(items).collect();
            let (again, cause) = self.settle(sent, &mut results).await?;
            if again.len() < count {
                retries = 0;
            }
            again.into_iter().rev().for_each(|operation| lane.push_front(operation));
            if let Some(cause) = cause {
                self.server.back_off(&mut retries, cause).await?;
            }
        }
        Ok(results)
    }

    /// Returns the operations to repeat, and the cause if they must wait. After an operation, it repeats all later ones
    /// on the same document.
    async fn settle<'a>(
        &self,
        sent: Vec<(Operation<'a>, Response)>,
        results: &mut Results<'a>,
    ) -> Result<(Vec<Operation<'a>>, Option<String>)> {
        let (mut again, mut repeated, mut cause) = (Vec::new(), HashSet::new(), None);
        for (operation, item) in sent {
            let is_ordered_by_server = operation.action == "create" || matches!(operation.version, Version::Header(_));
            let is_absent = operation.action == "delete" && item.status == 404;
            let has_offset = matches!(operation.version, Version::Offset | Version::Stored(_));
            let conflict = (has_offset && item.status == 409).then(|| stored_version(&item)).flatten();
            if item.is_success() || is_absent || conflict.is_some() {
                if is_ordered_by_server || operation.id.as_ref().is_none_or(|id| !repeated.contains(id)) {
                    results.push((operation, conflict));
                    continue;
                }
            } else if is_malformed(&item) {
                let is_tolerated = self.config.text("behavior.on.malformed.documents") != "fail";
                self.reject(operation.record, Error::data(item.describe()), is_tolerated).await?;
                // An invalid record ends its own wait, but not that of an earlier one.
                results.extend(matches!(operation.version, Version::Stored(_)).then_some((operation, None)));
                continue;
            } else if item.status == 409 && is_ordered_by_server {
                self.host.skip(operation.record, "a document with this id exists, and this record may not replace it");
                continue;
            } else if item.status == 409 || item.is_retriable() {
                cause = Some(item.describe());
            } else {
                return Err(Error::failed(item.describe()).context(format!("cannot write to {}", operation.index)));
            }
            repeated.extend(operation.id.clone());
            again.push(operation);
        }
        Ok((again, cause))
    }
}

fn stored_version(conflict: &Response) -> Option<i64> {
    conflict.body["error"]["reason"].as_str()?.rsplit_once("current version [")?.1.split_once(']')?.0.parse().ok()
}

fn items(mut body: Value, count: usize) -> Result<Vec<Response>> {
    let parse = |item: &mut Value| {
        let body = item.as_object_mut()?.values_mut().next()?.take();
        Some(Response { status: body["status"].as_u64()?, body })
    };
    let items = body.get_mut("items").and_then(Value::as_array_mut).filter(|items| items.len() == count);
    let items = items.and_then(|items| items.iter_mut().map(parse).collect());
    items.ok_or_else(|| Error::failed("the bulk response lacks the results of its items; check `connection.url`"))
}
