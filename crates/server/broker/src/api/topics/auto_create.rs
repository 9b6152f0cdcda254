//! Topics that a broker creates on demand: those that clients request, and the internal topics.
//!
//! A client's topic goes to a remote controller in an Envelope, with the client's principal. An internal topic goes as
//! the broker's own request, as in Kafka.

use std::time::Duration;

use broker_state::node::Node;
use config::Settings;
use controller_client::controller_link::Routed;
use metadata::controller::CreateTopics;
use metadata::{Answer, Command};
use observe::RateLimitedLog;
use request_path::request::Context;
use types::{CHANGE_HISTORY, CONSUMER_OFFSETS, ErrorCode, SHARE_GROUP_STATE, Str, TRANSACTION_STATE};
use wire::create_topics_request::{Config, Topic};
use wire::{Api, CreateTopicsRequest, CreateTopicsResponse};

use super::create_topics::new_topic;
use crate::api::changes;

/// How long a client's request waits for the topic. After that the client retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The smallest `segment.bytes` of a topic. The keys for the internal topics accept less, as they did before Kafka 4.0.
const MIN_SEGMENT_BYTES: i32 = 1 << 20;

/// Creates a topic and waits until this broker's metadata has it. It may also exist already.
/// Returns the error code for the client, which is NONE if the topic is usable.
pub(crate) async fn auto_create(context: &Context, name: &str) -> ErrorCode {
    let node = &*context.node;
    let created = async {
        let (code, reason) = create(context, topic(&node.settings, name)).await.unwrap_or_else(|code| (code, None));
        if matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            node.cluster.wait_for(|image| image.topic(name).is_some()).await;
            return ErrorCode::None;
        }
        // The client's response has no field for the reason, so it is logged for a policy or an internal topic.
        if let Some(reason) = reason.filter(|_| code == ErrorCode::PolicyViolation || types::is_internal(name)) {
            static LINE: RateLimitedLog = RateLimitedLog::new();
            // `left_out` is the number of lines that the rate limit has suppressed.
            LINE.log(node.clock.monotonic(), |left_out| {
                tracing::info!(topic = name, %reason, left_out, "cannot auto-create a topic");
            });
        }
        code
    };
    match tasks::timeout(TIMEOUT, created).await {
        // The outcome is unknown or the controller has changed, and clients retry this error.
        None | Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => ErrorCode::LeaderNotAvailable,
        Some(code) => code,
    }
}

/// Creates one topic, and returns the error code and message of the controller.
/// `Err` means that there is no result from a controller.
pub(crate) async fn create(context: &Context, topic: Topic) -> Result<(ErrorCode, Option<Str>), ErrorCode> {
    if types::is_internal(&topic.name) {
        return create_internal(&context.node, topic).await;
    }
    // The history of changes records the creation as the client's.
    let pending = changes::begin_auto_creation(context, &topic);
    let name = topic.name.clone();
    let request = request_for(topic);

    // The client's request was of another API, so the latest stable version of CreateTopics is used. `remote` is `None`
    // if the request was not forwarded, because this node handles it itself.
    let created = match context.forward_version(*Api::CreateTopics.stable_versions().end(), &request).await {
        Ok(remote) => finish(&context.node, request, remote).await,
        Err(code) => Err(code),
    };
    if let Some(mut pending) = pending {
        let code = created.as_ref().map_or_else(|code| *code, |(code, _)| *code);
        changes::settle_creation(&mut pending, &name, code.code());
    }
    created
}

/// Like `create`, but as the node's own request, without a client's principal.
pub(crate) async fn create_internal(node: &Node, topic: Topic) -> Result<(ErrorCode, Option<Str>), ErrorCode> {
    let request = request_for(topic);
    // This tells the link to the controller when it has reached the wrong node.
    let is_not_controller = |response: &CreateTopicsResponse| {
        response.topics.iter().any(|topic| topic.error_code == ErrorCode::NotController.code())
    };
    let remote = match node.controller.send(&request, is_not_controller).await? {
        Routed::Response(response) => Some(response),
        Routed::Here => None,
    };
    finish(node, request, remote).await
}

fn request_for(topic: Topic) -> CreateTopicsRequest {
    CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT.as_millis() as i32, ..Default::default() }
}

/// Reads a remote controller's response. Without one, this node is the controller, and creates the topic here.
async fn finish(
    node: &Node,
    request: CreateTopicsRequest,
    remote: Option<CreateTopicsResponse>,
) -> Result<(ErrorCode, Option<Str>), ErrorCode> {
    if let Some(response) = remote {
        let topic = response.topics.into_iter().next().ok_or(ErrorCode::UnknownServerError)?;
        return Ok((ErrorCode::from_code(topic.error_code), topic.error_message));
    }

    let topics = request.topics.into_iter().map(new_topic).collect();
    // The controller derives the topic id and the placement of the replicas from the seed.
    let seed = u128::from_le_bytes(node.random.next_16());
    let command = Command::CreateTopics(CreateTopics { topics, validate_only: false, seed });
    // The command takes no share of the memory for administrative requests.
    let no_memory_permit = None;
    let (Answer::CreateTopics(mut results), _) = node.controller.ask_here(command, no_memory_permit).await? else {
        return Err(ErrorCode::UnknownServerError);
    };
    let result = results.pop().ok_or(ErrorCode::UnknownServerError)?.result;
    Ok(result.map_or_else(|refusal| (refusal.code, Some(refusal.message)), |_| (ErrorCode::None, None)))
}

/// The request entry that creates a topic. A client's topic gets the defaults. The internal topics have their own
/// settings.
pub(crate) fn topic(settings: &Settings, name: &str) -> Topic {
    let number = |key: &str| settings.get_int(key);
    let segment_bytes = |key: &str| ("segment.bytes", number(key).max(MIN_SEGMENT_BYTES).to_string());
    let (num_partitions, replication_factor, configs) = match name {
        CONSUMER_OFFSETS => (
            number("offsets.topic.num.partitions"),
            number("offsets.topic.replication.factor"),
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                segment_bytes("offsets.topic.segment.bytes"),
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
                segment_bytes("transaction.state.log.segment.bytes"),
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
                segment_bytes("share.coordinator.state.topic.segment.bytes"),
            ],
        ),
        // The history of administrative changes has one partition, and is protected against deletion.
        CHANGE_HISTORY => (
            1,
            number("offsets.topic.replication.factor"),
            vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                // This is Kafka's default. As an override, it stays in force if the brokers' default is lowered.
                ("max.message.bytes", "1048588".to_owned()),
                // A limit on the size would let one user push out the others' entries. The brokers limit the bytes that
                // each user's entries may take in a day instead.
                ("retention.bytes", "-1".to_owned()),
                ("retention.ms", (400 * activity_reports::DAY_MS).to_string()),
                ("segment.bytes", (16 << 20).to_string()),
                (metadata::controller::PROTECTION, "true".to_owned()),
            ],
        ),
        // A client's topic gets this broker's defaults where its configuration sets them, and else the controller's.
        _ => {
            // In the request, -1 selects the controller's default.
            let own = |key: &str| settings.explicit(key).map_or(-1, |_| number(key));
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metadata::ConfigResource;
    use metadata::controller::ConfigRules;
    use metadata::image::Configs;
    use metadata::state::StateTopic;

    use super::*;
    use crate::config_rules::KeyTable;

    /// The keys from which an internal topic takes a value, by its name or as a default.
    const PREFIXES: [&str; 5] =
        ["offsets.topic.", "transaction.state.log.", "share.coordinator.state.topic.", "log.", "min.insync."];
    const EXTREMES: [&str; 7] = ["-2", "-1", "0", "1", "1024", "2147483647", "9223372036854775807"];

    fn check_internal_topics(changes: &[(&str, &str)]) -> bool {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.extend(changes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let Ok((settings, _)) = Settings::from_properties(&pairs) else { return false };
        let settings = Arc::new(settings);
        let rules = KeyTable::new(settings.clone());

        for name in [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, CHANGE_HISTORY] {
            let configs = topic(&settings, name).configs.into_iter();
            let configs = configs.map(|it| (it.name, it.value.unwrap_or_default())).collect();
            assert_eq!(rules.check(&ConfigResource::topic(name), &configs), Ok(()), "{name} with {changes:?}");
        }

        // A node with a backup adds keys to the topics of its services.
        let mut configs = Configs::from([("cleanup.policy".into(), "compact".into())]);
        configs.insert("retention.ms".into(), "60000".into());
        configs.extend(StateTopic::backup_configs("_schemas", &Configs::new(), &configs));
        assert_eq!(rules.check(&ConfigResource::topic("_schemas"), &configs), Ok(()), "_schemas with {changes:?}");
        true
    }

    #[test]
    fn internal_topics_are_valid_under_all_settings_that_a_node_accepts() {
        let keys = config::keys(config::Scope::Broker).map(|key| key.name);
        let keys = keys.filter(|key| PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        let changes = keys.flat_map(|key| EXTREMES.map(|value| (key, value)));
        assert!(changes.filter(|change| check_internal_topics(&[*change])).count() > 100);

        let lags = [("log.cleaner.min.compaction.lag.ms", "5"), ("log.cleaner.max.compaction.lag.ms", "4")];
        assert!(check_internal_topics(&lags));
    }
}
