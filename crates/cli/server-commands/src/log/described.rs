//! Records of the cluster's own logs as JSON, in the form of Kafka's dump tool.
//!
//! `Described` is a decoded record as a tree of named fields, independent of the record's type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use internal_records::RecordError;
use internal_records::describe::{
    CoordinatorLog, Described, DescribedRecord, describe_key, describe_metadata, describe_remote_log, describe_value,
};
use metadata::image::mirror;
use types::{CLUSTER_METADATA, CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

use super::member::with_members;

/// How records are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoder {
    /// Keys and values as text.
    Text,
    /// Records of the metadata log, without passwords and the secrets derived from them.
    ClusterMetadata,
    /// Records of the metadata log as Kafka's tool prints them. Only the settings of mirrors are hidden.
    ClusterMetadataWithSecrets,
    /// Records of the tiering log.
    RemoteLogMetadata,
    /// Records of a coordinator's log.
    Coordinator(CoordinatorLog),
}

impl Decoder {
    /// The decoder for a topic's log.
    pub(crate) fn for_topic(topic: &str) -> Decoder {
        match topic {
            CLUSTER_METADATA => Decoder::ClusterMetadata,
            CONSUMER_OFFSETS => Decoder::Coordinator(CoordinatorLog::Groups),
            TRANSACTION_STATE => Decoder::Coordinator(CoordinatorLog::Transactions),
            SHARE_GROUP_STATE => Decoder::Coordinator(CoordinatorLog::Shares),
            "__remote_log_metadata" => Decoder::RemoteLogMetadata,
            _ => Decoder::Text,
        }
    }

    /// Whether a record's bytes may be printed as they are. Those of the cluster's own logs can contain secrets.
    pub(crate) fn shows_bytes(self, value: Option<&Bytes>) -> bool {
        self == Decoder::Text && !value.is_some_and(is_mirror_setting)
    }

    /// The key and the value of a record as text. A missing one is omitted.
    pub fn texts(self, key: Option<&Bytes>, value: Option<&Bytes>) -> (Option<String>, Option<String>) {
        let plain = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        match self {
            // A mirror copies topics from another cluster, and keeps its settings in metadata records, which have no
            // key.
            Decoder::Text | Decoder::ClusterMetadata | Decoder::ClusterMetadataWithSecrets
                if key.is_none() && value.is_some_and(is_mirror_setting) =>
            {
                let hidden =
                    |value: &Bytes| describe_metadata(value.clone()).map(|described| hide(described, &["value"]));
                (None, value.map(|value| metadata(hidden(value))))
            }
            Decoder::Text => (key.map(plain), value.map(plain)),
            Decoder::ClusterMetadata => {
                (None, value.map(|value| metadata(describe_metadata(value.clone()).map(without_secrets))))
            }
            Decoder::ClusterMetadataWithSecrets => {
                (None, value.map(|value| metadata(describe_metadata(value.clone()))))
            }
            Decoder::RemoteLogMetadata => (None, value.map(|value| metadata(describe_remote_log(value.clone())))),
            Decoder::Coordinator(log) => coordinator(log, key, value),
        }
    }
}

/// A mirror's settings include the credentials of another cluster, so they are hidden also in a dump as text.
fn is_mirror_setting(value: &Bytes) -> bool {
    // The frame version, the type and version of a ConfigRecord, and its resource type.
    const START: [u8; 4] = [1, 4, 0, mirror::RESOURCE_TYPE.0 as u8];
    // With an empty mirror name, the resource name is the prefix that the settings of all mirrors have.
    let names_mirror = |(name, value): &(String, Described)| match value {
        Described::Text(text) => {
            name == "resourceName" && text.starts_with(mirror::settings_resource("").name.as_str())
        }
        _ => false,
    };
    // The cheap test of the first bytes avoids decoding other records.
    value.starts_with(&START)
        && describe_metadata(value.clone())
            .is_ok_and(|record| matches!(&record.fields, Described::Fields(fields) if fields.iter().any(names_mirror)))
}

/// Hides values of sensitive keys, and the keys of SCRAM credentials: passwords can be guessed from them.
fn without_secrets(record: DescribedRecord) -> DescribedRecord {
    let Described::Fields(fields) = &record.fields else { return record };
    let is_secret = |(name, value): &(String, Described)| match value {
        Described::Text(key) => name == "name" && config::is_sensitive(key),
        _ => false,
    };
    let secrets: &[&str] = match record.name.as_str() {
        "ConfigRecord" if fields.iter().any(is_secret) => &["value"],
        "UserScramCredentialRecord" => &["storedKey", "serverKey"],
        _ => &[],
    };
    hide(record, secrets)
}

/// Replaces the values of the fields named in `secrets` with a placeholder. A null value stays null.
fn hide(mut record: DescribedRecord, secrets: &[&str]) -> DescribedRecord {
    let Described::Fields(fields) = &mut record.fields else { return record };
    for (name, value) in fields {
        if secrets.contains(&name.as_str()) && *value != Described::Null {
            *value = Described::Text("[hidden]".into());
        }
    }
    record
}

/// `{"type":"TOPIC_RECORD","version":0,"data":{…}}`.
fn metadata<E: std::fmt::Display>(described: Result<DescribedRecord, E>) -> String {
    match described {
        Ok(decoded) => {
            let data = json(&decoded.fields);
            format!(r#"{{"type":"{}","version":{},"data":{data}}}"#, snake_case(&decoded.name), decoded.version)
        }
        Err(error) => format!("Error at {error}"),
    }
}

/// The key and the value of a coordinator's record as JSON. A tombstone's value is `<DELETE>`.
/// `log` selects the coordinator whose record types apply. Only the key has the type, so the value is omitted if the
/// key is missing or cannot be decoded.
fn coordinator(log: CoordinatorLog, key: Option<&Bytes>, value: Option<&Bytes>) -> (Option<String>, Option<String>) {
    let Some(described) = key.map(|key| describe_key(log, key.clone())) else { return (None, None) };
    match described {
        Err(error) => (Some(format!("Unknown record: {error}")), None),
        Ok(key) => {
            let text = format!(r#"{{"type":"{}","data":{}}}"#, key.number, json(&key.fields));
            // `key.number` is the record type, which also determines the schema of the value.
            let value = match value.map(|value| describe_value(log, key.number, value.clone())) {
                None => "<DELETE>".to_owned(),
                Some(Ok(decoded)) => {
                    // A classic group's record has its members' subscriptions and assignments as bytes, which
                    // `with_members` decodes.
                    let fields = if decoded.name == "GroupMetadataValue" {
                        with_members(decoded.fields)
                    } else {
                        decoded.fields
                    };
                    format!(r#"{{"version":"{}","data":{}}}"#, decoded.version, json(&fields))
                }
                Some(Err(error)) => format!("Error at {error}"),
            };
            (Some(text), Some(value))
        }
    }
}

/// A coordinator record in the format of Kafka's console consumer:
/// `{"key":{"type":1,"data":{…}},"value":{"version":3,"data":{…}}}`. Unknown kinds and those outside `kinds` are
/// omitted, which gives `None`. A kind is the record type in the key, and an empty `kinds` selects all.
pub fn document(
    log: CoordinatorLog,
    kinds: &[i16],
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<String>, RecordError> {
    let key = match describe_key(log, key.clone()) {
        Err(RecordError::UnknownType(_)) => return Ok(None),
        described => described?,
    };
    if !kinds.is_empty() && !kinds.contains(&key.number) {
        return Ok(None);
    }
    let value = match value {
        None => "null".to_owned(),
        Some(value) => {
            let value = describe_value(log, key.number, value.clone())?;
            format!(r#"{{"version":{},"data":{}}}"#, value.version, json(&value.fields))
        }
    };
    Ok(Some(format!(r#"{{"key":{{"type":{},"data":{}}},"value":{value}}}"#, key.number, json(&key.fields))))
}

/// The value as JSON, with the fields in the order of the record's schema.
pub(crate) fn json(described: &Described) -> String {
    let text = |text: &str| serde_json::Value::from(text).to_string();
    match described {
        Described::Null => "null".to_owned(),
        Described::Bool(value) => value.to_string(),
        Described::Int(value) => value.to_string(),
        Described::Float(value) => double(*value),
        Described::Text(value) => text(value),
        Described::Uuid(value) => text(&value.to_string()),
        Described::Bytes(value) => text(&STANDARD.encode(value)),
        Described::List(values) => format!("[{}]", values.iter().map(json).collect::<Vec<_>>().join(",")),
        Described::Fields(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{}:{}", text(name), json(value))).collect();
            format!("{{{}}}", fields.join(","))
        }
    }
}

/// `TOPIC_RECORD` for `TopicRecord`.
fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for (place, letter) in name.chars().enumerate() {
        if place > 0 && letter.is_ascii_uppercase() {
            text.push('_');
        }
        text.push(letter.to_ascii_uppercase());
    }
    text
}

/// Formats a number as Java's `Double.toString()` does: always with a fraction, and with an exponent outside the range
/// from 0.001 to 10 million.
pub fn double(value: f64) -> String {
    let fraction = |text: &str| if text.contains('.') { text.to_owned() } else { format!("{text}.0") };
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return fraction(&value.to_string());
    }
    let text = format!("{value:E}");
    match text.split_once('E') {
        Some((digits, exponent)) => format!("{}E{exponent}", fraction(digits)),
        // Infinity and NaN have no exponent.
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_except_from_kafkas_tool() {
        let shown = |decoder: Decoder, name: &str| {
            let record = internal_records::ConfigRecord {
                resource_type: 4,
                name: name.into(),
                value: Some("s3cret".into()),
                ..Default::default()
            };
            let value = internal_records::metadata::encode_one(&record, 0).unwrap();
            decoder.texts(None, Some(&value)).1.unwrap().contains("s3cret")
        };
        assert!(!shown(Decoder::ClusterMetadata, "listener.name.external.ssl.keystore.password"));
        assert!(shown(Decoder::ClusterMetadata, "retention.ms"));
        assert!(shown(Decoder::ClusterMetadataWithSecrets, "ssl.keystore.password"));
    }

    #[test]
    fn settings_of_a_mirror_are_hidden_by_every_decoder() {
        for name in ["sasl.jaas.config", "sasl.password", "sasl.oauthbearer.token.endpoint.url"] {
            let record = internal_records::ConfigRecord {
                resource_type: mirror::RESOURCE_TYPE.0,
                resource_name: mirror::settings_resource("old").name,
                name: name.into(),
                value: Some("s3cret".into()),
                ..Default::default()
            };
            let value = internal_records::metadata::encode_one(&record, 0).unwrap();
            for decoder in [Decoder::Text, Decoder::ClusterMetadata, Decoder::ClusterMetadataWithSecrets] {
                let text = decoder.texts(None, Some(&value)).1.unwrap();
                assert!(text.contains(name) && !text.contains("s3cret"), "{text}");
            }
        }
    }

    #[test]
    fn names_of_records_are_kafkas() {
        assert_eq!(snake_case("RegisterBrokerRecord"), "REGISTER_BROKER_RECORD");
        let fields =
            vec![("a".to_owned(), Described::Int(1)), ("b".to_owned(), Described::Bytes(Bytes::from_static(b"x")))];
        assert_eq!(json(&Described::Fields(fields)), r#"{"a":1,"b":"eA=="}"#);
    }
}
