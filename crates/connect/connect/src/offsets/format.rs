//! The records of an offset store: the key `["connector",{source partition}]` and the source offset, both as JSON.
//!
//! Apache's worker looks offsets up by the bytes of the key. So keys are compared as parsed JSON, a key that exists is
//! written again as it was found, and a new key has its fields in the order of Java's `HashMap`.

use std::collections::BTreeMap;

use connect_api::{Error, Result, SourceOffset, SourcePartition};
use serde_json::Value;

use super::Change;
use crate::stores::log::Entry;

/// The offset of one source partition.
#[derive(Clone)]
struct Stored {
    partition: SourcePartition,
    /// Each spelling of the key that has a value, with that value. The latest is last.
    records: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Offsets by connector and canonical source partition.
#[derive(Clone, Default)]
pub(super) struct Table(BTreeMap<(String, String), Stored>);

impl Table {
    /// Applies a record of the store.
    /// A tombstone or the value `null` removes only this spelling of the key.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        let Some((connector, partition)) = parse_key(key) else {
            tracing::warn!(bytes = key.len(), "ignoring a source offset whose key is not [connector, partition]");
            return;
        };
        let id = (connector, canonical(&partition));
        let mut stored = self.0.remove(&id).unwrap_or(Stored { partition, records: Vec::new() });
        stored.records.retain(|(known, _)| known != key);
        stored.records.extend(value.filter(|value| *value != b"null").map(|value| (key.to_vec(), value.to_vec())));
        if !stored.records.is_empty() {
            self.0.insert(id, stored);
        }
    }

    pub fn apply_all(&mut self, entries: &[Entry]) {
        for (key, value) in entries.iter() {
            self.apply(key, value.as_deref());
        }
    }

    /// `None` if the partition has no offset, and an error if the stored one is malformed.
    pub fn get(&self, connector: &str, partition: &SourcePartition) -> Option<Result<SourceOffset>> {
        self.0.get(&(connector.to_owned(), canonical(partition))).map(Stored::offset)
    }

    pub fn of_connector(&self, connector: &str) -> Vec<(SourcePartition, Result<SourceOffset>)> {
        let entries = self.0.range((connector.to_owned(), String::new())..).take_while(|(id, _)| id.0 == connector);
        entries.map(|(_, stored)| (stored.partition.clone(), stored.offset())).collect()
    }

    /// All keys with their values.
    pub fn records(&self) -> Vec<&(Vec<u8>, Vec<u8>)> {
        self.0.values().flat_map(|stored| &stored.records).collect()
    }

    /// The keys and values of the records that make these changes. A change without an offset gives a tombstone.
    pub fn encode(&self, connector: &str, changes: &[Change]) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(changes.len());
        for (partition, offset) in changes {
            let value = offset.as_ref().map(|offset| in_java_order(offset).into_bytes());
            match self.0.get(&(connector.to_owned(), canonical(partition))) {
                // Every spelling of the key is written, so that none keeps the old offset.
                Some(stored) => entries.extend(stored.records.iter().map(|(key, _)| (key.clone(), value.clone()))),
                None => {
                    entries.push((format!("[{},{}]", Value::from(connector), in_java_order(partition)).into(), value))
                }
            }
        }
        entries
    }
}

impl Stored {
    fn offset(&self) -> Result<SourceOffset> {
        match self.records.last().and_then(|(_, value)| parse(value)) {
            Some(Value::Object(offset)) => Ok(offset),
            _ => Err(Error::fatal(format!(
                "the stored offset of {} is not a JSON object; stop the connector, then alter or reset its offsets",
                canonical(&self.partition)
            ))),
        }
    }
}

/// Parses JSON. Workers before Kafka 3.0 could write it in the envelope of the JSON converter.
fn parse(bytes: &[u8]) -> Option<Value> {
    match serde_json::from_slice(bytes).ok()? {
        Value::Object(mut map)
            if map.len() == 2 && map.get("schema") == Some(&Value::Null) && map.contains_key("payload") =>
        {
            map.remove("payload")
        }
        value => Some(value),
    }
}

/// The connector and the source partition. A null partition is read as an empty one.
fn parse_key(key: &[u8]) -> Option<(String, SourcePartition)> {
    let (connector, partition): (String, Option<SourcePartition>) = serde_json::from_value(parse(key)?).ok()?;
    Some((connector, partition.unwrap_or_default()))
}

/// A text that is the same for equal partitions.
pub(crate) fn canonical(partition: &SourcePartition) -> String {
    object(partition.iter().collect::<BTreeMap<_, _>>())
}

/// The map as JSON, with its fields in the order of the buckets of a Java `HashMap`.
fn in_java_order(map: &SourcePartition) -> String {
    // A `HashMap` starts with 16 buckets, and doubles them when it is more than 3/4 full.
    let buckets = (map.len() * 4).div_ceil(3).next_power_of_two().max(16) as u32;
    let mut fields: Vec<_> = map.iter().collect();
    fields.sort_by_key(|(name, _)| {
        let hash = types::java_hash(name).cast_unsigned();
        // `HashMap` mixes the high half of the hash into the low one.
        (hash ^ (hash >> 16)) % buckets
    });
    object(fields)
}

fn object<'a>(fields: impl IntoIterator<Item = (&'a String, &'a Value)>) -> String {
    let fields: Vec<_> = fields.into_iter().map(|(name, value)| format!("{}:{value}", Value::from(&**name))).collect();
    format!("{{{}}}", fields.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> SourcePartition {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn a_new_key_has_the_order_of_a_java_hash_map() {
        let keys =
            [r#"{"topic":"t","cluster":"a","partition":0}"#, r#"{"protocol":"1","table":"t"}"#, r#"{"a":1,"p":2}"#];
        let entries = Table::default().encode("m", &keys.map(|key| (map(key), None)));
        let keys: Vec<_> = entries.iter().map(|(key, _)| str::from_utf8(key).unwrap()).collect();
        assert_eq!(keys[0], r#"["m",{"cluster":"a","partition":0,"topic":"t"}]"#);
        assert_eq!(keys[1..], [r#"["m",{"protocol":"1","table":"t"}]"#, r#"["m",{"p":2,"a":1}]"#]);
    }

    #[test]
    fn an_existing_key_is_found_as_json_and_written_as_it_was_found() {
        let found = br#"{"schema":null,"payload":["c", {"b":2,"a":1}]}"#;
        let (mut table, partition) = (Table::default(), map(r#"{"a":1,"b":2}"#));
        table.apply(b"not JSON", Some(b"{}"));
        table.apply(found, Some(br#"{"position":7}"#));
        assert_eq!(table.get("c", &partition), Some(Ok(map(r#"{"position":7}"#))));
        assert_eq!(table.get("other", &partition), None);
        let entries = table.encode("c", &[(partition.clone(), None)]);
        assert_eq!(entries, [(found.to_vec(), None)]);
        table.apply_all(&entries);
        assert_eq!(table.get("c", &partition), None);
    }

    #[test]
    fn a_corrupt_offset_is_an_error_and_not_a_new_start() {
        let mut table = Table::default();
        table.apply(br#"["c",{}]"#, Some(b"7"));
        assert!(table.get("c", &map("{}")).unwrap().is_err());
    }
}
