//! Recognizes the topics in which services keep their state. A pattern that selects topics for Iceberg tables skips
//! them, because they have secrets, and anyone who reads the tables' directory bypasses the topics' ACLs.

use vltava_client::ConsumerRecord;

/// The starts of the keys in Connect's config and status topics, and in a Schema Registry's topic, each with a text
/// that the record's value has.
const RECORDS: [(&str, &str); 7] = [
    ("session-key", "\"algorithm\""),
    ("connector-", "\"properties\""),
    ("task-", "\"properties\""),
    ("target-state-", "\"state\""),
    ("status-connector-", "\"worker_id\""),
    ("status-task-", "\"worker_id\""),
    ("{\"keytype\":", ""),
];

/// Whether a topic has one of the names that services usually get.
pub(crate) fn has_usual_name(name: &str, is_compacted: bool) -> bool {
    let words: Vec<&str> = name.split(['-', '_', '.']).collect();
    let is_of_connect = match words[..] {
        // MirrorMaker 2 uses these names.
        ["mm2", "configs" | "offsets" | "status" | "offset", .., "internal"] | [.., "checkpoints", "internal"] => true,
        [.., "config" | "configs" | "offset" | "offsets" | "status" | "statuses"] => words.contains(&"connect"),
        _ => false,
    };
    let is_of_registry = name.starts_with('_') && words.contains(&"schemas");
    // The two prefixes mark the internal topics of Kafka and of Confluent's services. Connect and the registry keep
    // their state only in compacted topics, so a similar name alone does not count.
    name.starts_with("__") || name.starts_with("_confluent") || (is_compacted && (is_of_connect || is_of_registry))
}

/// Whether a compacted topic with this record belongs to a service, whatever its name.
pub(crate) fn has_state(record: &ConsumerRecord) -> bool {
    let key = record.key.as_deref().unwrap_or_default();
    let value = || String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    RECORDS.iter().any(|(start, text)| key.starts_with(start.as_bytes()) && value().contains(text))
}
