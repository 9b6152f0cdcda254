//! Finds settings with which a task would start, and then fail at its first record.
//!
//! A worker reports them as warnings. Apache's worker accepts them too, and such a setting may never apply to a record.

use std::time::Duration;

use config::{Scope, units};
use connect_api::{ConfigError, ConnectorType, DatePattern, Pattern, Properties};
use jiff::tz::TimeZone;

use crate::catalog::stages;
use crate::plugins::{PluginType, Plugins};
use crate::stores::log::partition_count;
use crate::tasks::TaskSettings;

/// How long each request to the brokers may delay the warnings.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the transforms that route records and a source's `topic.creation.*` configs, without a request to the
/// brokers.
pub(crate) fn check(plugins: &Plugins, direction: ConnectorType, properties: &Properties) -> Vec<ConfigError> {
    // `stages` lists the transforms and predicates, each with the prefix of its keys.
    let transforms = stages(properties).into_iter().filter(|(_, kind, _)| *kind == PluginType::Transformation);
    let mut errors = Vec::new();
    let mut last_route = None;
    for (_, _, prefix) in transforms {
        last_route = route(plugins, &prefix, properties).unwrap_or_else(|error| {
            errors.push(error);
            None
        });
    }
    // Only the last transform of a source is known to produce the name of a Kafka topic:
    // a sink's topic may name a table or a path, and a later transform may change a topic again.
    if direction == ConnectorType::Source {
        errors.extend(last_route.and_then(|(key, text)| check_topic_text(key, &text)));
        errors.extend(properties.iter().filter_map(|(key, value)| check_topic_config(key, value)));
    }
    errors
}

/// Finds replication factors that exceed the number of brokers, for the dead letter queue and for the topics that a
/// source creates. Fenced brokers count as brokers.
pub(crate) async fn check_replicas(
    settings: &TaskSettings,
    direction: ConnectorType,
    properties: &Properties,
) -> Vec<ConfigError> {
    // `topic_creation` is the worker's `topic.creation.enable`.
    let creates_topics = direction == ConnectorType::Source && settings.topic_creation;
    let mut errors = Vec::new();
    for (key, value) in properties {
        // `topic` is the topic to which the factor applies, if the configuration names it.
        let topic = match key.strip_suffix(".replication.factor") {
            Some("errors.deadletterqueue.topic") => match properties.get("errors.deadletterqueue.topic.name") {
                Some(name) if !name.trim().is_empty() => Some(name),
                _ => continue,
            },
            // A source that writes to one topic may name it in the key `topic`.
            Some(group) if creates_topics && group.starts_with("topic.creation.") => properties.get("topic"),
            _ => continue,
        };
        // A factor of 1 fits any cluster, and -1 selects the brokers' default, so neither needs a request.
        let Some(factor) = value.trim().parse::<usize>().ok().filter(|factor| *factor > 1) else { continue };
        // Without a response, the result is unknown. The task reports any failure later.
        let Ok(admin) = settings.admin(properties).map(|admin| admin.within(BROKERS_TIMEOUT)) else { break };
        let include_fenced = true;
        let Ok(cluster) = admin.describe_cluster(include_fenced).await else { break };
        let brokers = cluster.nodes.len();
        // The factor has no effect on a topic that exists. A topic whose name is unknown may have to be created.
        // `Ok(None)` means that the topic does not exist. A failed lookup gives no warning.
        let is_missing = match topic {
            Some(topic) => matches!(partition_count(&admin, topic.trim()).await, Ok(None)),
            None => true,
        };
        if factor > brokers && is_missing {
            let remedy = "lower it, or set it to -1 for the brokers' default";
            let problem = format!("{factor} replicas need {factor} brokers, and the cluster has {brokers}; {remedy}");
            errors.push(ConfigError::new(key, problem));
        }
    }
    errors
}

/// For a transform that routes records, returns one of its keys and the text that this key puts into every topic name.
/// Other transforms give `None`.
fn route(plugins: &Plugins, prefix: &str, properties: &Properties) -> Result<Option<(String, String)>, ConfigError> {
    let key = |name: &str| format!("{prefix}.{name}");
    let value = |name: &str| properties.get(&key(name)).map(|value| value.trim());
    let Ok(description) = plugins.description(PluginType::Transformation, value("type").unwrap_or_default()) else {
        return Ok(None);
    };
    let (regex, replacement) = match description.class.rsplit('.').next().unwrap_or_default() {
        "RegexRouter" => ("regex", "replacement"),
        "ByLogicalTableRouter" | "ToLogicalTopicRouter" => ("topic.regex", "topic.replacement"),
        "TimestampRouter" => {
            let pattern = value("timestamp.format").and_then(|format| DatePattern::new(format).ok());
            // Any time shows which separators the pattern prints, so this takes the start of 1970.
            let time = pattern.and_then(|pattern| pattern.format(0, &TimeZone::UTC).ok()).unwrap_or_default();
            let format = value("topic.format").unwrap_or("${timestamp}").replace("${topic}", "");
            let name = if time.contains(is_illegal) { "timestamp.format" } else { "topic.format" };
            return Ok(Some((key(name), format.replace("${timestamp}", &time))));
        }
        _ => return Ok(None),
    };
    // The transform itself reports a missing key or an invalid pattern.
    let (Some(Ok(pattern)), Some(text)) = (value(regex).map(Pattern::new), value(replacement)) else { return Ok(None) };
    // The replacement without its group references is in every name, whatever the groups match.
    let literal = pattern.literal_text(text).map_err(|error| ConfigError::new(key(replacement), error))?;
    Ok(Some((key(replacement), literal)))
}

fn is_illegal(character: char) -> bool {
    !character.is_ascii_alphanumeric() && !"._-".contains(character)
}

fn check_topic_text(key: String, text: &str) -> Option<ConfigError> {
    let illegal = text.chars().find(|char| is_illegal(*char))?;
    let rule = "a topic name has only letters, digits, `.`, `_` and `-`";
    Some(ConfigError::new(key, format!("every topic would contain `{}`; {rule}", illegal.escape_debug())))
}

/// Checks `topic.creation.GROUP.KEY`. An unknown key is left to the brokers, which may be another vendor's.
fn check_topic_config(key: &str, value: &str) -> Option<ConfigError> {
    let (_, name) = key.strip_prefix("topic.creation.")?.split_once('.')?;
    // `find` returns `None` for an unknown key. `plain` turns a value with a unit into the number that brokers expect.
    config::find(Scope::Topic, name)?;
    let error = config::validate(Scope::Topic, name, &units::plain(name, value)).err()?;
    Some(ConfigError::new(key, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong_keys(direction: ConnectorType, settings: &str) -> Vec<String> {
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        check(&Plugins::new(Vec::new()), direction, &properties).into_iter().map(|error| error.key).collect()
    }

    #[test]
    fn a_route_that_no_record_can_take_is_rejected() {
        let regex = "transforms=r transforms.r.type=RegexRouter transforms.r.regex=(.*) transforms.r.replacement=";
        for (direction, rest, is_rejected) in [
            (ConnectorType::Source, "a.$1", false),
            (ConnectorType::Source, "a/$1", true),
            (ConnectorType::Source, "a/$1 transforms=r,later", false),
            (ConnectorType::Sink, "a/$1", false),
            (ConnectorType::Sink, "$2", true),
        ] {
            let expected = Vec::from_iter(is_rejected.then_some("transforms.r.replacement"));
            assert_eq!(wrong_keys(direction, &format!("{regex}{rest}")), expected, "{rest}");
        }
        let time = "transforms=r transforms.r.type=TimestampRouter transforms.r.timestamp.format=";
        assert!(wrong_keys(ConnectorType::Source, &format!("{time}yyyy-MM")).is_empty());
        assert_eq!(wrong_keys(ConnectorType::Source, &format!("{time}yyyy/MM")), ["transforms.r.timestamp.format"]);
    }

    #[test]
    fn the_configuration_of_new_topics_is_checked() {
        let settings =
            "topic.creation.a.retention.ms=7d topic.creation.a.vendor.key=x topic.creation.a.cleanup.policy=keep";
        assert_eq!(wrong_keys(ConnectorType::Source, settings), ["topic.creation.a.cleanup.policy"]);
    }
}
