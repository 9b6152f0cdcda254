//! DeleteTopics (20), versions 1–6: removes topics and their data.
//!
//! Behaviour: every topic of the request gets a result. After a successful response, the topic is gone from this node,
//! and its files are removed after `file.delete.delay.ms`. Version notes: 5+ error messages and
//! THROTTLING_QUOTA_EXCEEDED (KIP-599), while older clients are only throttled; 6 topics by id.
//! Authorization: Delete on each topic, or on the cluster. A request by id does not reveal the name of a topic that the
//! client may not delete.

use metadata::controller::{DeleteTopics, TopicSelector};
use metadata::{Answer, Command};
use remote_storage::catalog_topic::{self, CATALOG_TOPIC};
use request_path::request::Mutations;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{ErrorCode, Str, Uuid};
use wire::delete_topics_response::Response;
use wire::{DeleteTopicsRequest, DeleteTopicsResponse};

/// The first version that fails with THROTTLING_QUOTA_EXCEEDED when it exceeds the quota.
const STRICT_SINCE: i16 = 5;

/// Rejects the topics that fail this node's own checks, and passes the others to the controller in one command. A
/// broker forwards the request to the active controller, so this normally runs there.
pub(crate) async fn handle(context: Context, request: DeleteTopicsRequest) -> Outcome<DeleteTopicsResponse> {
    let selectors: Vec<TopicSelector> = if context.version() >= 6 {
        let topics = request.topics.into_iter();
        topics.map(|topic| TopicSelector { name: topic.name, topic_id: topic.topic_id }).collect()
    } else {
        let names = request.topic_names.into_iter();
        names.map(|name| TopicSelector { name: Some(name), topic_id: Uuid::ZERO }).collect()
    };

    // `responses` has one entry for each topic, in the request's order. `None` marks one that needs the controller's
    // result, and `asked` has those topics.
    let mut responses = Vec::with_capacity(selectors.len());
    let mut asked = Vec::new();
    // Each deleted partition is charged to the client's quota for partition mutations.
    let mut mutations = Mutations::of(&context, STRICT_SINCE);
    // Unlike `allows`, `would_allow` does not audit a denial as a rejection, because Delete on the topic also suffices.
    let may_delete_all = context.would_allow(Operation::Delete, Resource::CLUSTER);
    for selector in selectors {
        let rejected = refusal(&context, &selector, may_delete_all);
        let rejected = rejected.or_else(|| {
            // `take` fails only from `STRICT_SINCE` on. A topic that was rejected above is not charged.
            let exceeded = mutations.take(partitions(&context, &selector)).err();
            exceeded.map(|(code, message)| (code, Some(message.into())))
        });
        responses.push(match rejected {
            Some((code, message)) => Some(topic_result(selector.name, selector.topic_id, code, message)),
            None => {
                asked.push(selector);
                None
            }
        });
    }

    // The partitions are counted for a refund now, because a deletion removes the topic from the metadata.
    let counts: Vec<usize> = asked.iter().map(|selector| partitions(&context, selector)).collect();
    // The error of each topic for which the controller returns no result.
    let mut failure = ErrorCode::UnknownServerError;
    let mut results = Vec::new();
    let count = asked.len();
    if count > 0 {
        match context.ask_controller(Command::DeleteTopics(DeleteTopics { topics: asked.clone() })).await {
            Ok(Answer::DeleteTopics(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of `asked`. A failed deletion is refunded to the quota.
    let mut results = results.into_iter();
    let mut asked = asked.into_iter().zip(counts);
    let responses = responses.into_iter().filter_map(|response| {
        response.or_else(|| {
            let (selector, count) = asked.next()?;
            let result = results.next();
            if result.as_ref().is_none_or(|result| result.result.is_err()) {
                mutations.give_back(count);
            }
            Some(match result {
                Some(result) => match result.result {
                    Ok(()) => topic_result(result.name, result.topic_id, ErrorCode::None, None),
                    Err(refusal) => topic_result(result.name, result.topic_id, refusal.code, Some(refusal.message)),
                },
                None => topic_result(selector.name, selector.topic_id, failure, None),
            })
        })
    });
    let responses = responses.collect();
    // This adds the quota's throttle time.
    mutations.answer(DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() })
}

/// The number of partitions that the deletion would remove.
fn partitions(context: &Context, selector: &TopicSelector) -> usize {
    let image = context.node.cluster.image();
    let topic = match &selector.name {
        Some(name) => image.topic(name),
        None => image.topic_by_id(selector.topic_id),
    };
    topic.map_or(0, |topic| topic.partitions.len())
}

/// The error with which this broker rejects a deletion; `None` passes it to the controller.
fn refusal(context: &Context, selector: &TopicSelector, may_delete_all: bool) -> Option<(ErrorCode, Option<Str>)> {
    let image = context.node.cluster.image();
    let name = match &selector.name {
        Some(name) => name,
        // An unknown id has no name to authorize, and the controller reports it.
        None => &image.topic_by_id(selector.topic_id)?.name,
    };
    let is_allowed = may_delete_all || context.allows(Operation::Delete, Resource::topic(name));
    // The topic with the history of changes also needs a permission on the cluster.
    if !is_allowed || !context.may_administer_topic(name) {
        return Some((ErrorCode::TopicAuthorizationFailed, None));
    }
    // The catalog topic lists the segments in the object store, so it cannot be deleted while a topic is tiered. One
    // special client id overrides that, so that an operator can replace a corrupt catalog.
    let reason = (name == CATALOG_TOPIC).then(|| catalog_topic::why_needed(&image, context.client_id())).flatten()?;
    Some((ErrorCode::PolicyViolation, Some(reason.into())))
}

/// Builds a topic's result. An error without a message gets the name of its code.
fn topic_result(name: Option<Str>, topic_id: Uuid, code: ErrorCode, message: Option<Str>) -> Response {
    let message = message.or_else(|| (!code.is_none()).then(|| code.name().into()));
    Response { name, topic_id, error_code: code.code(), error_message: message, ..Response::default() }
}
