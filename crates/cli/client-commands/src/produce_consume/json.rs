//! A record as one line of JSON: what `vltava consume --json` prints, `vltava produce --json-lines` reads.
//!
//! ```text
//! {"key":"k","value":{"base64":"/w=="},"headers":[{"key":"h","value":null}],"partition":0,"timestamp_ms":5,…}
//! ```
//!
//! Bytes that are no text are an object with the only field `base64`. Headers may also be written as an object of names and values.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::text::excerpt;
use record_filter::content::as_json as of_bytes;
use serde_json::value::RawValue;
use serde_json::{Value, from_str, json};
use vltava_client::{ConsumerRecord, Header};

use super::line_format::{Headers, Outgoing};
use super::produce::Origin;
use super::registry::{Decoded, Encoding};

/// An object whose values keep their source text. Parsing them would lose digits of numbers and the order of fields.
pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// A record that was read.
fn of_record(record: &ConsumerRecord) -> Value {
    let headers: Vec<Value> = record.headers.iter().map(of_header).collect();
    let timestamp_type = terminal::output::time::type_name(record.timestamp_type);
    json!({
        "topic": *record.partition.topic, "partition": record.partition.partition, "offset": record.offset,
        "timestamp_ms": record.timestamp_ms, "timestamp_type": timestamp_type, "leader_epoch": record.leader_epoch,
        "key": of_bytes(record.key.as_deref()), "value": of_bytes(record.value.as_deref()), "headers": headers,
    })
}

/// A header as JSON. A name that is not UTF-8 is printed with replacement characters, and exactly in `key_base64`.
fn of_header(header: &Header) -> Value {
    let mut fields = json!({ "key": String::from_utf8_lossy(&header.key), "value": of_bytes(header.value.as_deref()) });
    if str::from_utf8(&header.key).is_err() {
        fields["key_base64"] = STANDARD.encode(&header.key).into();
    }
    fields
}

/// The line of a record. A decoded key or value is embedded as JSON, next to `key_schema_id` or `value_schema_id`.
/// `parts` are the key and the value after decoding, and `delivery_count` is present only in a share group.
pub(super) fn line(record: &ConsumerRecord, delivery_count: Option<i16>, parts: &[Decoded; 2]) -> String {
    let mut fields = of_record(record);
    let mut embedded = String::new();
    if let Some(count) = delivery_count {
        fields["delivery_count"] = count.into();
    }
    for (name, part) in ["key", "value"].into_iter().zip(parts) {
        part.embed(name, &mut fields, &mut embedded);
    }
    let mut line = fields.to_string();
    // `embedded` has the decoded parts as `,"name":…`, and goes before the closing brace.
    line.insert_str(line.len() - 1, &embedded);
    line + "\n"
}

/// Parses a record to send. A string is taken as it is, and any other value except `base64` as its JSON text. A key or
/// a value that has a schema stays JSON text.
/// The `Origin` tells the caller whether to skip the record, and whether to check its JSON for likely mistakes.
/// `encoding` has the schemas that the flags give to the key and the value, which are the record's two *parts*.
pub(super) fn to_record(line: &[u8], encoding: &Encoding) -> Result<(Outgoing, Origin), String> {
    let document: &RawValue = serde_json::from_slice(line).map_err(|error| format!("invalid JSON: {error}"))?;
    let fields: Fields<'_> = from_str(document.get()).map_err(|_| "expected an object: {\"key\": …, \"value\": …}")?;
    let mut record = Outgoing::default();
    // The web console's export marks the records of aborted transactions.
    if text_of(&fields, "transaction").is_some_and(|mark| mark == "aborted") {
        return Ok((record, Origin::Aborted));
    }

    for (name, &value) in &fields {
        let number = || from_str::<Option<i64>>(value.get()).map_err(|_| format!("{name} must be a number"));
        match name.as_str() {
            // The source's schema id is dropped, because the part is encoded again with the schema of the flags.
            "key_schema_id" if encoding.encodes("key") => {}
            "value_schema_id" if encoding.encodes("value") => {}
            "key_schema_id" | "value_schema_id" => {
                let flag = if name.starts_with("key") { "--key-subject" } else { "--subject" };
                return Err(format!("the record was decoded; encode it with {flag}, or copy it with `consume --raw`"));
            }
            "key" => record.key = encoding.to_part(&fields, name, value)?,
            "value" => record.value = encoding.to_part(&fields, name, value)?,
            // `to_part` reads these: why a part was not decoded, and the name of its Protobuf message.
            "key_error" | "value_error" | "key_message" | "value_message" => {}
            "partition" => {
                record.partition = number()?.map(i32::try_from).transpose().map_err(|_| "partition is too large")?
            }
            "timestamp_ms" => match number()? {
                // -1 is what `consume --json` prints for a record without a timestamp.
                Some(time) if time < -1 => return Err(format!("timestamp_ms is {time}; it cannot be negative")),
                time => record.timestamp_ms = time,
            },
            "headers" => record.headers.extend(to_headers(value)?),
            // `consume --fields` prints these two.
            "timestamp" if value.get() == "null" => {}
            "timestamp" => {
                let time = text_of(&fields, name).and_then(|text| config::units::date_ms(&text)).filter(|ms| *ms >= 0);
                record.timestamp_ms = Some(time.ok_or(
                    "timestamp must be a time such as \"2026-01-31T12:00:00Z\"; for a number, use timestamp_ms",
                )?);
            }
            _ if let Some(header) = name.strip_prefix("header.") => {
                // `consume --fields` prints null for a header that the record lacks, so null adds none.
                record.headers.extend(to_bytes(value)?.map(|bytes| (header.to_owned(), Some(bytes))));
            }
            // These fields describe the record's source, and do not affect its destination. The console's export adds
            // `columns`, with the fields that the user has chosen to display.
            "topic" | "offset" | "timestamp_type" | "leader_epoch" | "delivery_count" | "transaction" | "columns" => {}
            other => {
                let known = ["key", "value", "headers", "partition", "timestamp_ms"];
                let advice = match config::nearest_of(known.into_iter(), other) {
                    Some(nearest) => format!("did you mean '{nearest}'?"),
                    None => format!("use {}, or omit --json-lines to send each line as a value", known.join(", ")),
                };
                return Err(format!("'{}' is not a record field: {advice}", excerpt(other)));
            }
        }
    }
    // A value with a schema id was decoded by `consume`. It is a `Copy` of what was stored, so it needs no check.
    Ok((record, if fields.contains_key("value_schema_id") { Origin::Copy } else { Origin::Json }))
}

/// The bytes of a key, a value or a header that has no schema: a string's content, the decoded `{"base64": "…"}`, or
/// else the JSON text itself. Null is `None`.
pub(super) fn to_bytes(value: &RawValue) -> Result<Option<Vec<u8>>, String> {
    if value.get().starts_with('"') || value.get() == "null" {
        let text: Option<String> = from_str(value.get()).map_err(|error| format!("expected a string: {error}"))?;
        return Ok(text.map(String::into_bytes));
    }
    match encoded(value) {
        Some(text) => {
            STANDARD.decode(&text).map(Some).map_err(|error| format!("'{}' is not base64: {error}", excerpt(&text)))
        }
        None => Ok(Some(value.get().into())),
    }
}

/// The bytes of a cell that is `{"base64": "…"}`.
pub(super) fn base64_bytes(text: &str) -> Option<Vec<u8>> {
    let json = Some(text).filter(|text| text.starts_with(r#"{"base64":"#))?;
    STANDARD.decode(encoded(from_str(json).ok()?)?).ok()
}

/// The text of `{"base64": "…"}`.
fn encoded(value: &RawValue) -> Option<String> {
    let fields: Fields<'_> = from_str(value.get()).ok()?;
    text_of(&fields, "base64").filter(|_| fields.len() == 1)
}

/// The member `name`, if it is a string.
pub(super) fn text_of(fields: &Fields<'_>, name: &str) -> Option<String> {
    from_str(fields.get(name)?.get()).ok()
}

/// Parses headers in either form: an object of names and values, or the list that `consume --json` prints.
fn to_headers(value: &RawValue) -> Result<Headers, String> {
    const EXPECTED: &str = "headers must be an object of names and values, or a list of {\"key\": …, \"value\": …}";
    if let Ok(headers) = from_str::<Fields<'_>>(value.get()) {
        return headers.into_iter().map(|(name, value)| Ok((name, to_bytes(value)?))).collect();
    }
    let headers: Vec<Fields<'_>> = from_str(value.get()).map_err(|_| EXPECTED)?;
    let to_header = |header: &Fields<'_>| {
        if header.contains_key("key_base64") {
            return Err("a header's name is not UTF-8; remove key_base64 to send it as printed".to_owned());
        }
        let name = text_of(header, "key").ok_or(EXPECTED)?;
        Ok((name, to_bytes(header.get("value").unwrap_or(&RawValue::NULL))?))
    };
    headers.iter().map(to_header).collect()
}

#[cfg(test)]
mod tests {
    use types::TopicPartition;
    use vltava_client::TimestampType;

    use super::*;

    fn to_record(line: &[u8]) -> Result<Outgoing, String> {
        super::to_record(line, &Encoding::default()).map(|(record, _)| record)
    }

    #[test]
    fn records_are_read_from_json() {
        let line = br#"{"key":"k","value":{"a":1},"headers":{"h":"1","n":null},"partition":2,"timestamp_ms":5}"#;
        let record = to_record(line).expect("valid");
        assert_eq!(record.key, Some(b"k".to_vec()));
        assert_eq!(record.value, Some(br#"{"a":1}"#.to_vec()));
        assert_eq!(record.headers, [("h".to_owned(), Some(b"1".to_vec())), ("n".to_owned(), None)]);
        assert_eq!((record.partition, record.timestamp_ms), (Some(2), Some(5)));
        assert_eq!(to_record(b"{}").expect("valid"), Outgoing::default());
        let record =
            to_record(br#"{"timestamp":"1970-01-02T00:00:00.000Z","header.h":"1","header.n":null}"#).expect("valid");
        assert_eq!(
            (record.timestamp_ms, record.headers),
            (Some(86_400_000), vec![("h".to_owned(), Some(b"1".to_vec()))])
        );
        assert!(to_record(br#"{"valu":1}"#).is_err_and(|why| why.contains("'value'")));
        assert!(to_record(br#"{"broker":1}"#).is_err_and(|why| why.contains("omit --json-lines")));
        assert!(to_record(br#"{"value":"\ud83d"}"#).is_err(), "half a character");
        assert!(to_record(b"[1]").is_err() && to_record(b"nonsense").is_err());
        assert!(to_record(br#"{"value":{"base64":"?"}}"#).is_err_and(|why| why.contains("base64")));
        assert!(to_record(br#"{"headers":["h"]}"#).is_err() && to_record(br#"{"headers":1}"#).is_err());
    }

    #[test]
    fn a_value_that_is_json_is_sent_as_it_was_written() {
        let value = r#"{"z": 1.10, "a": 123456789012345678901234567890}"#;
        let record = to_record(format!(r#"{{"value": {value}}}"#).as_bytes()).expect("valid");
        assert_eq!(record.value, Some(value.into()));
    }

    #[test]
    fn what_was_printed_can_be_sent_again() {
        let header =
            |key: &'static str, value: Option<&'static [u8]>| Header { key: key.into(), value: value.map(Into::into) };
        let record = ConsumerRecord {
            partition: TopicPartition::new("orders", 3),
            offset: 7,
            timestamp_ms: 1_700_000_000_000,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: Some(1),
            key: Some((&b"\xff\x00k"[..]).into()),
            value: Some((&b"{\"a\": 1}"[..]).into()),
            headers: vec![header("h", Some(b"1")), header("h", None), header("b", Some(b"\xfe"))],
        };
        let sent = to_record(of_record(&record).to_string().as_bytes()).expect("valid");
        let headers = record.headers.iter().map(|header| {
            let key = String::from_utf8(header.key.to_vec()).expect("text");
            (key, header.value.as_ref().map(|value| value.to_vec()))
        });
        let expected = Outgoing {
            key: record.key.as_ref().map(|key| key.to_vec()),
            value: record.value.as_ref().map(|value| value.to_vec()),
            headers: headers.collect(),
            partition: Some(3),
            timestamp_ms: Some(record.timestamp_ms),
        };
        assert_eq!(sent, expected);
        let record = ConsumerRecord { headers: vec![Header { key: vec![0xff].into(), value: None }], ..record };
        assert!(to_record(of_record(&record).to_string().as_bytes()).is_err_and(|why| why.contains("not UTF-8")));
    }
}
