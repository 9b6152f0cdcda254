//! Reads the `spec` of a `KafkaTopic`, the manifest that declares a topic for `vltava apply`.

use super::Topic;
use super::fields::{Field, Numbers};
use crate::{OWNERS_TOPIC, Problem};

/// Validates a topic's name, and reads its counts and configuration overrides. `metadata` is the field beside `spec`.
/// Both counts are optional: a new topic then gets the brokers' default, and an existing one keeps its count.
pub(super) fn read(spec: &Field<'_>, metadata: &Field<'_>) -> Result<Topic, Problem> {
    // Any other field is an error.
    spec.allow(&["topicName", "partitions", "replicas", "config"])?;

    let name = spec.get("topicName").map_or_else(|| metadata.require("name"), Ok)?;
    // `name` is like `text`, but rejects an empty value and typographic quotes.
    if let Err(error) = types::validate_topic_name(name.name()?) {
        return Err(name.problem(&format!("is not a valid topic name: {error}")));
    }
    // This internal topic records who owns each applied object, so no manifest may change it.
    if name.text()? == OWNERS_TOPIC {
        return Err(name.problem(&format!("is {OWNERS_TOPIC}, which records the owners; remove the document")));
    }

    Ok(Topic {
        partitions: spec.integer("partitions", 1..=i32::MAX as u32)?.map(|count| count as i32),
        replicas: spec.integer("replicas", 1..=i16::MAX as u32)?.map(|count| count as i16),
        // Helm prints large numbers as `6.048e+08`, and `Numbers::All` rewrites such whole numbers as digits.
        // `all_plain` converts sizes and durations with a unit, because the brokers take and report only numbers.
        config: config::units::all_plain(spec.config(Numbers::All)?).into_iter().collect(),
    })
}
