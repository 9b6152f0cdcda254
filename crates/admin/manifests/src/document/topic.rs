//! Reads the `spec` of a `KafkaTopic`.

use super::Topic;
use super::fields::{Field, Numbers};
use crate::{OWNERS_TOPIC, Problem};

/// Validates a topic's name, and reads its counts and overrides.
pub(super) fn read(spec: &Field<'_>, metadata: &Field<'_>) -> Result<Topic, Problem> {
    spec.allow(&["topicName", "partitions", "replicas", "config"])?;

    let name = spec.get("topicName").map_or_else(|| metadata.require("name"), Ok)?;
    if let Err(error) = types::validate_topic_name(name.name()?) {
        return Err(name.problem(&format!("is not a valid topic name: {error}")));
    }
    if name.text()? == OWNERS_TOPIC {
        return Err(name.problem(&format!("is {OWNERS_TOPIC}, which records the owners; remove the document")));
    }

    Ok(Topic {
        partitions: spec.integer("partitions", 1..=i32::MAX as u32)?.map(|count| count as i32),
        replicas: spec.integer("replicas", 1..=i16::MAX as u32)?.map(|count| count as i16),
        // As in the flags, a size or a duration may have a unit. The brokers take and report only numbers.
        config: config::units::all_plain(spec.config(Numbers::All)?).into_iter().collect(),
    })
}
