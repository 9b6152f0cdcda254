//! Topics that a broker creates on demand: those that clients ask for, and the internal topics.
//!
//! A client's topic goes to a remote controller in an Envelope, with the client's principal. An internal topic goes as
//! the broker's own request, as in Kafka.

use std::time::Duration;

use broker_state::node::Node;
use metadata::controller::CreateTopics;
use metadata::{Answer, Command};
use metadata_link::controller_link::Routed;
use observe::Seldom;
use request_path::request::Context;
use types::{CONSUMER_OFFSETS, ErrorCode, SHARE_GROUP_STATE, Str, TRANSACTION_STATE};
use wire::create_topics_request::{Config, Topic};
use wire::{Api, CreateTopicsRequest, CreateTopicsResponse};

use super::create_topics::new_topic;

/// How long a client's request waits for the topic. After that the client asks again.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a topic and waits until this broker's metadata has it. It may also exist already.
pub(crate) async fn auto_create(context: &Context, name: &str) -> ErrorCode {
    let node = &*context.node;
    let created = async {
        let (code, reason) = create(context, topic(node, name)).await.unwrap_or_else(|code| (code, None));
        if matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            node.cluster.wait_for(|image| image.topic(name).is_some()).await;
            return ErrorCode::None;
        }
        // The client's response has no field for the reason.
        if let Some(reason) = reason.filter(|_| code == ErrorCode::PolicyViolation || types::is_internal(name)) {
            static LINE: Seldom = Seldom::new();
            LINE.say(node.clock.monotonic(), |left_out| {
                tracing::info!(topic = name, %reason, left_out, "cannot auto-create a topic");
            });
        }
        code
    };
    match tasks::timeout(TIMEOUT, created).await {
        None | Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => ErrorCode::LeaderNotAvailable,
        Some(code) => code,
    }
}

/// Creates one topic, and returns the error code and message of the controller.
pub(crate) async fn create(context: &Context, topic: Topic) -> Result<(ErrorCode, Option<Str>), ErrorCode> {
    let (node, is_internal) = (&*context.node, types::is_internal(&topic.name));
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT.as_millis() as i32, ..Default::default() };
    let remote = if is_internal {
        let is_not_controller =
            |it: &CreateTopicsResponse| it.topics.iter().any(|it| it.error_code == ErrorCode::NotController.code());
        match node.controller.send(&request, is_not_controller).await? {
            Routed::Response(response) => Some(response),
            Routed::Here => None,
        }
    } else {
        context.forward_version(*Api::CreateTopics.stable_versions().end(), &request).await?
    };
    if let Some(response) = remote {
        let topic = response.topics.into_iter().next().ok_or(ErrorCode::UnknownServerError)?;
        return Ok((ErrorCode::from_code(topic.error_code), topic.error_message));
    }
    let (topics, seed) =
        (request.topics.into_iter().map(new_topic).collect(), u128::from_le_bytes(node.random.next_16()));
    let command = Command::CreateTopics(CreateTopics { topics, validate_only: false, seed });
    let (Answer::CreateTopics(mut results), _) = node.controller.ask_here(command, None).await? else {
        return Err(ErrorCode::UnknownServerError);
    };
    let result = results.pop().ok_or(ErrorCode::UnknownServerError)?.result;
    Ok(result.map_or_else(|refusal| (refusal.code, Some(refusal.message)), |_| (ErrorCode::None, None)))
}

/// A client's topic gets the defaults. The internal topics have their own settings.
pub(crate) fn topic(node: &Node, name: &str) -> Topic {
    let number = |key: &str| node.settings.get_int(key);
    let (num_partitions, replication_factor, configs) = match name {
        CONSUMER_OFFSETS => (
            number("offsets.topic.num.partitions"),
            number("offsets.topic.replication.factor"),
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("segment.bytes", number("offsets.topic.segment.bytes").to_string()),
            ],
        ),
        // No record of this topic may be lost or compressed, whatever the defaults are.
        TRANSACTION_STATE => (
            number("transaction.state.log.num.partitions"),
            number("transaction.state.log.replication.factor"),
            vec![
                ("unclean.leader.election.enable", "false".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("cleanup.policy", "compact".to_owned()),
                ("min.insync.replicas", number("transaction.state.log.min.isr").to_string()),
                ("segment.bytes", number("transaction.state.log.segment.bytes").to_string()),
            ],
        ),
        // The share coordinator prunes this topic itself. Retention or compaction would lose state.
        SHARE_GROUP_STATE => (
            number("share.coordinator.state.topic.num.partitions"),
            number("share.coordinator.state.topic.replication.factor"),
            vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("min.insync.replicas", number("share.coordinator.state.topic.min.isr").to_string()),
                ("retention.bytes", "-1".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("segment.bytes", number("share.coordinator.state.topic.segment.bytes").to_string()),
            ],
        ),
        // A broker's own defaults count where they are set; otherwise the controller's do.
        _ => {
            let own = |key: &str| node.settings.explicit(key).map_or(-1, |_| number(key));
            (own("num.partitions"), own("default.replication.factor"), Vec::new())
        }
    };
    let config = |(name, value): (&'static str, String)| Config {
        name: Str::from_static(name),
        value: Some(value.into()),
        ..Default::default()
    };
    Topic {
        name: name.into(),
        num_partitions,
        replication_factor: replication_factor as i16,
        configs: configs.into_iter().map(config).collect(),
        ..Default::default()
    }
}
