//! The topic arguments of `vltava consume`. As in kcat, one that starts with `^` is a regular expression.

use terminal::connect::settings::Settings;
use terminal::connect::{DEFAULT_TIMEOUT_MS, block_on};
use terminal::exit::Failure;
use terminal::pairs::default;
use vltava_client::AdminConfig;

use crate::topics::patterns::{is_pattern, matching, no_match};

/// Rejects an argument that cannot name a topic, and says what it was probably meant to be.
pub(super) fn check_names(arguments: &[String]) -> Result<(), Failure> {
    for argument in arguments.iter().filter(|argument| !is_pattern(argument)) {
        let Err(error) = types::validate_topic_name(argument) else { continue };
        // A `%` suggests a format string: in kcat, `-f` takes one.
        let advice = if argument.contains('%') {
            "-f means --follow here, and the output format is --format".to_owned()
        } else if argument.contains(['*', '|', '[']) {
            "a pattern is a regular expression that starts with ^, such as '^orders-.*'".to_owned()
        } else {
            return Err(Failure::new(terminal::visible(&error.to_string())));
        };
        return Err(Failure::new(format!("'{}' is not a topic name: {advice}", terminal::visible(argument))));
    }
    Ok(())
}

/// Replaces each pattern by the topics that it matches.
/// Fails if a pattern matches no topic.
pub(super) fn expand(settings: &Settings, arguments: &[String]) -> Result<Vec<String>, Failure> {
    if !arguments.iter().any(|argument| is_pattern(argument)) {
        return Ok(arguments.to_vec());
    }

    let mut pairs = settings.pairs.clone();
    // `pairs` are the client's properties. Unless the user has set a timeout, `default` sets one that is shorter than
    // Kafka's minute, because a person is waiting.
    default(&mut pairs, "default.api.timeout.ms", &DEFAULT_TIMEOUT_MS.to_string());
    // The warnings about keys are dropped, because the consumer reports them.
    let (config, _) = AdminConfig::from_properties(pairs).map_err(Failure::usage)?;
    let existing = block_on(async { Ok(settings.admin(config.client)?.list_topics().await?) })?;

    let mut topics = Vec::new();
    for argument in arguments {
        if !is_pattern(argument) {
            topics.push(argument.clone());
            continue;
        }
        // Only a pattern that starts with `^_` matches internal topics.
        let matches = matching(argument, &existing)?;
        if matches.is_empty() {
            return Err(no_match(argument));
        }
        topics.extend(matches);
    }

    topics.sort();
    topics.dedup();
    Ok(topics)
}
