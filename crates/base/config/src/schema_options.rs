//! A topic's keys for schema validation, as typed values.

use std::collections::BTreeMap;

use crate::key;
use crate::key::Scope;
use crate::layered::Layered;

pub(crate) const TOPIC_NAME: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const TOPIC_RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(crate) const STRATEGIES: &[&str] = &[TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME];

/// How the subject of a key or a value is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SubjectNameStrategy {
    /// `<topic>-key` or `<topic>-value`.
    TopicName,
    /// The full name of the schema's record.
    RecordName,
    /// `<topic>-<the full name of the schema's record>`.
    TopicRecordName,
}

/// What a topic validates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaOptions {
    /// The strategy for keys, if they are validated.
    pub key: Option<SubjectNameStrategy>,
    /// The strategy for values, if they are validated.
    pub value: Option<SubjectNameStrategy>,
}

impl SchemaOptions {
    /// The keys that turn the validation on.
    pub const SWITCHES: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];
    /// The keys that name the strategies.
    pub const STRATEGY_KEYS: [&str; 2] =
        ["confluent.key.subject.name.strategy", "confluent.value.subject.name.strategy"];

    /// Whether this value of a topic's key turns the validation on.
    pub fn is_turned_on_by(key: &str, value: &str) -> bool {
        SchemaOptions::SWITCHES.contains(&key) && value.trim().eq_ignore_ascii_case("true")
    }

    /// Resolves a topic's overrides. No broker key gives them a default.
    pub fn resolve(overrides: &BTreeMap<String, String>) -> SchemaOptions {
        // `Layered` reads the topic's override, or else the key's default.
        let topic = Layered { scope: Scope::Topic, overrides, broker_value: |_: &str| None };
        // A key accepts only the values in `STRATEGIES`, so the last arm stands for `TOPIC_NAME`, which is the default.
        let strategy = |name: &str| match topic.text(name).as_str() {
            RECORD_NAME => SubjectNameStrategy::RecordName,
            TOPIC_RECORD_NAME => SubjectNameStrategy::TopicRecordName,
            _ => SubjectNameStrategy::TopicName,
        };
        // `key!` returns the name, and checks at compile time that topics have such a key.
        let validates_keys = topic.boolean(key!(Topic, "confluent.key.schema.validation"));
        let validates_values = topic.boolean(key!(Topic, "confluent.value.schema.validation"));
        SchemaOptions {
            key: validates_keys.then(|| strategy(key!(Topic, "confluent.key.subject.name.strategy"))),
            value: validates_values.then(|| strategy(key!(Topic, "confluent.value.subject.name.strategy"))),
        }
    }
}
