//! The records of `_schemas`, byte for byte as Confluent writes them.
//!
//! Keys and values are JSON, so one key can have several spellings: other bytes with the same meaning. A context is a
//! namespace for subjects and ids, and a scope is a subject or a context.

use std::borrow::Cow;
use std::sync::Arc;

use formats::schema::SchemaType;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::model::{Config, Definition, Metadata, Mode, Reference, RuleSet, nullable};
use crate::{schema_text, subject};

/// The subject of the NOOP record that keeps a context's highest id. Other registries skip NOOP records.
const HIGHEST_ID: &str = "__vltava_highest_id";
/// Confluent's CONTEXT records name a tenant. This registry has only the default one.
const TENANT: &str = "default";

/// What a key means. Several spellings have the same meaning. An empty scope is written without `subject`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// A subject and a version number.
    Schema(Arc<str>, i32),
    DeleteSubject(String),
    ClearSubject(String),
    Config(String),
    Mode(String),
    Context(String),
    /// The highest id that this context has used.
    HighestId(String),
    Noop,
}

/// The value that belongs to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Tombstone,
    Schema {
        id: i32,
        definition: Arc<Definition>,
        is_deleted: bool,
    },
    /// Soft-deletes all versions up to this one.
    DeleteUpTo(i32),
    /// Forgets the soft-deleted versions of the scope.
    Clear,
    Config(Box<Config>),
    Mode(Mode),
    Context,
    HighestId(i32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Key,
    /// The key's bytes, if they are not those of [`Key::encode`]. Compaction compares bytes.
    pub(crate) spelling: Option<Arc<[u8]>>,
    pub(crate) change: Change,
}

/// The work on a record of the topic that does not need the state, and so can be done on another thread.
pub(crate) enum Decoded {
    Valid(Record),
    /// Its key type is not one that this registry uses.
    Foreign,
    /// The error, with the context and the id of a schema if they can be read. That id must not be assigned again.
    Invalid(String, Option<(String, i32)>),
}

impl Decoded {
    pub(crate) fn new(key: &[u8], value: Option<&[u8]>) -> Decoded {
        match Record::decode(key, value) {
            Ok(Some(record)) => Decoded::Valid(record),
            Ok(None) => Decoded::Foreign,
            Err(error) => Decoded::Invalid(error, salvage_id(key, value.unwrap_or_default())),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct KeyFields<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Cow<'a, str>>,
    /// The version of the key's format: 1 for SCHEMA, and 0 for the others.
    #[serde(default)]
    magic: i32,
}

/// The value of a SCHEMA record. `Text` is a string, or the placeholder that the fast path leaves.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaValue<Text> {
    id: i32,
    schema_type: Option<SchemaType>,
    #[serde(default, deserialize_with = "nullable")]
    references: Vec<Reference>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<RuleSet>>,
    schema: Text,
    #[serde(default, deserialize_with = "nullable")]
    deleted: bool,
}

impl<Text> SchemaValue<Text> {
    fn into_change(self, text: impl FnOnce(Text) -> String) -> Change {
        let SchemaValue { id, schema_type, references, metadata, rule_set, schema, deleted } = self;
        let schema_type = schema_type.unwrap_or_default();
        let schema = text(schema);
        let definition = Arc::new(Definition { schema_type, references, metadata, rule_set, schema });
        Change::Schema { id, definition, is_deleted: deleted }
    }
}

#[derive(Serialize)]
struct SchemaValueRef<'a> {
    subject: &'a str,
    version: i32,
    id: i32,
    #[serde(flatten)]
    definition: &'a Definition,
    deleted: bool,
}

#[derive(Serialize)]
struct ConfigValueRef<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    subject: &'a str,
    #[serde(flatten)]
    config: &'a Config,
}

/// The fields of the values other than SCHEMA and CONFIG.
#[derive(Default, Serialize, Deserialize)]
struct SmallValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<Mode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
}

/// Serializes a type whose maps all have strings as keys, which cannot fail.
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_else(|_| Value::Null.to_string().into_bytes())
}

impl Key {
    /// The key's bytes in this registry's own spelling.
    pub(crate) fn encode(&self) -> Vec<u8> {
        fn fields<'a>(keytype: &'a str, subject: &'a str) -> KeyFields<'a> {
            let subject = (!subject.is_empty()).then_some(subject.into());
            KeyFields { keytype: keytype.into(), subject, version: None, tenant: None, context: None, magic: 0 }
        }
        to_json(&match self {
            Key::Schema(subject, version) => {
                KeyFields { version: Some(*version), magic: 1, ..fields("SCHEMA", subject) }
            }
            Key::DeleteSubject(subject) => fields("DELETE_SUBJECT", subject),
            Key::ClearSubject(scope) => fields("CLEAR_SUBJECT", scope),
            Key::Config(scope) => fields("CONFIG", scope),
            Key::Mode(scope) => fields("MODE", scope),
            Key::Context(name) => {
                KeyFields { tenant: Some(TENANT.into()), context: Some(name.into()), ..fields("CONTEXT", "") }
            }
            Key::HighestId(context) => {
                KeyFields { subject: Some(subject::join(context, HIGHEST_ID).into()), ..fields("NOOP", "") }
            }
            Key::Noop => fields("NOOP", ""),
        })
    }

    /// A SCHEMA key without escapes in the spelling of [`Key::encode`], which most records have.
    /// This is a fast path. With `None`, the caller uses the JSON parser.
    pub(crate) fn decode_usual(bytes: &[u8]) -> Option<Key> {
        let fields = bytes.strip_prefix(br#"{"keytype":"SCHEMA","subject":""#)?.strip_suffix(br#","magic":1}"#)?;
        // The subject must end at its quote. An escape or a control character stops the search earlier, and the next
        // step then fails.
        let (subject, rest) = fields.split_at(fields.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?);
        // A sign or a leading zero would be another spelling.
        let version = rest.strip_prefix(br#"","version":"#).filter(|digits| matches!(digits, [b'1'..=b'9', ..]))?;
        let subject = str::from_utf8(subject).ok().filter(|subject| !subject.is_empty())?;
        Some(Key::Schema(subject.into(), str::from_utf8(version).ok()?.parse().ok()?))
    }

    /// `None` for a key type that this registry does not use.
    fn decode(bytes: &[u8]) -> Result<Option<Key>, String> {
        let fields: KeyFields = serde_json::from_slice(bytes).map_err(|error| format!("invalid key: {error}"))?;
        let subject = fields.subject.unwrap_or_default().into_owned();
        Ok(Some(match &*fields.keytype {
            "SCHEMA" => Key::Schema(subject.into(), fields.version.ok_or("the key has no version")?),
            "DELETE_SUBJECT" => Key::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Key::ClearSubject(subject),
            "CONFIG" => Key::Config(subject),
            "MODE" => Key::Mode(subject),
            "CONTEXT" => Key::Context(fields.context.ok_or("the key has no context")?.into_owned()),
            "NOOP" => match subject::split(&subject) {
                (context, HIGHEST_ID) => Key::HighestId(context.to_owned()),
                _ => Key::Noop,
            },
            _ => return Ok(None),
        }))
    }
}

impl Record {
    pub(crate) fn new(key: Key, change: Change) -> Record {
        Record { key, spelling: None, change }
    }

    /// The bytes of the key and of the value, which is `None` for a tombstone.
    pub(crate) fn encode(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        (self.spelling.as_ref().map_or_else(|| self.key.encode(), |bytes| bytes.to_vec()), self.encode_value())
    }

    /// The JSON value, which repeats the key's subject or context, as Confluent's does. `None` for a tombstone.
    fn encode_value(&self) -> Option<Vec<u8>> {
        let with_subject =
            |scope: &str| SmallValue { subject: (!scope.is_empty()).then(|| scope.into()), ..SmallValue::default() };
        let value = match (&self.key, &self.change) {
            (Key::Schema(subject, version), Change::Schema { id, definition, is_deleted }) => {
                let value = SchemaValueRef { subject, version: *version, id: *id, definition, deleted: *is_deleted };
                return Some(to_json(&value));
            }
            (Key::Config(subject), Change::Config(config)) => {
                return Some(to_json(&ConfigValueRef { subject, config }));
            }
            (Key::DeleteSubject(subject), Change::DeleteUpTo(last)) => {
                SmallValue { version: Some(*last), ..with_subject(subject) }
            }
            (Key::ClearSubject(scope), Change::Clear) => with_subject(scope),
            (Key::Mode(scope), Change::Mode(mode)) => SmallValue { mode: Some(*mode), ..with_subject(scope) },
            (Key::Context(name), Change::Context) => {
                SmallValue { tenant: Some(TENANT.to_owned()), context: Some(name.clone()), ..with_subject("") }
            }
            (Key::HighestId(_), Change::HighestId(id)) => SmallValue { id: Some(*id), ..with_subject("") },
            // The change is a tombstone. Any other comes only with its own kind of key.
            _ => return None,
        };
        Some(to_json(&value))
    }

    /// `None` for a key type that this registry does not use. The schema's text is not parsed.
    pub(crate) fn decode(key_bytes: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        let (key, spelling) = match Key::decode_usual(key_bytes) {
            Some(key) => (key, None),
            None => {
                let Some(key) = Key::decode(key_bytes)? else { return Ok(None) };
                let spelling = (key.encode() != key_bytes).then(|| key_bytes.into());
                (key, spelling)
            }
        };
        let change = match value {
            Some(value) => decode_value(&key, value).map_err(|error| format!("invalid value: {error}"))?,
            None => Change::Tombstone,
        };
        Ok(Some(Record { key, spelling, change }))
    }
}

pub(crate) fn decode_schema(bytes: &[u8]) -> serde_json::Result<Change> {
    serde_json::from_slice::<SchemaValue<String>>(bytes).map(|value| value.into_change(|text| text))
}

/// The result of [`decode_schema`] for a usual record, by a fast path. `None` for any other.
pub(crate) fn decode_usual_schema(bytes: &[u8]) -> Option<Change> {
    // `split` unescapes the string after the first `"schema":`. `rest` is the record with an empty string at `position`
    // in its place.
    let schema_text::Split { text, rest, position } = schema_text::split(bytes)?;
    let value: SchemaValue<&RawValue> = serde_json::from_str(str::from_utf8(&rest).ok()?).ok()?;
    // That string may have been a nested member. It is the schema only if the parser has found the top-level member at
    // the same address.
    (value.schema.get().as_ptr() == rest[position..].as_ptr()).then(|| value.into_change(|_| text))
}

fn decode_value(key: &Key, bytes: &[u8]) -> serde_json::Result<Change> {
    let small = || serde_json::from_slice::<SmallValue>(bytes);
    let missing = <serde_json::Error as serde::de::Error>::missing_field;
    Ok(match key {
        Key::Schema(..) => decode_usual_schema(bytes).map_or_else(|| decode_schema(bytes), Ok)?,
        Key::DeleteSubject(_) => Change::DeleteUpTo(small()?.version.ok_or_else(|| missing("version"))?),
        Key::ClearSubject(_) => Change::Clear,
        Key::Config(_) => Change::Config(serde_json::from_slice(bytes)?),
        Key::Mode(_) => Change::Mode(small()?.mode.ok_or_else(|| missing("mode"))?),
        Key::Context(_) => Change::Context,
        Key::HighestId(_) => Change::HighestId(small()?.id.ok_or_else(|| missing("id"))?),
        // A NOOP record changes nothing, so its value is not read.
        Key::Noop => Change::Tombstone,
    })
}

/// The context and the id of a SCHEMA record that cannot be decoded, such as one with a custom schema type.
fn salvage_id(key: &[u8], value: &[u8]) -> Option<(String, i32)> {
    let Key::Schema(subject, _) = Key::decode(key).ok()?? else { return None };
    Some((subject::context_of(&subject).to_owned(), serde_json::from_slice::<SmallValue>(value).ok()?.id?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_path_takes_only_the_top_level_schema() {
        for (value, is_usual) in [
            (r#"{"id":1,"schema":"\"é\\\n","deleted":true}"#, true),
            (r#"{"id": 1, "schema": ""}"#, true),
            (r#"{"id":1,"schema":"\u00e9"}"#, false),
            (r#"{"id":1,"metadata":{"properties":{"schema":"a"}},"schema":""}"#, false),
            (r#"{"id":1,"a\"schema":"a","schema":""}"#, false),
            (r#"{"id":1,"schema":"a","schema":""}"#, false),
            ("{\"id\":1,\"schema\":\"\n\"}", false),
            (r#"{"id":1,"schema":"a\"}"#, false),
        ] {
            let expected = is_usual.then(|| decode_schema(value.as_bytes()).unwrap());
            assert_eq!(decode_usual_schema(value.as_bytes()), expected, "{value}");
        }
    }

    #[test]
    fn the_fast_path_takes_only_keys_in_the_usual_spelling() {
        for (subject, version, is_usual) in [
            ("é", "10", true),
            ("", "1", false),
            (r#"a\"b"#, "1", false),
            ("a\tb", "1", false),
            ("a", "01", false),
            ("a", "+1", false),
            ("a", "2147483648", false),
            ("a", r#"1,"version":2"#, false),
        ] {
            let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
            let expected = is_usual.then(|| Key::decode(key.as_bytes()).unwrap().unwrap());
            assert_eq!(Key::decode_usual(key.as_bytes()), expected, "{key}");
        }
    }

    #[test]
    fn confluents_records_encode_to_the_same_bytes() {
        for (key, value) in [
            (
                r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
                r#"{"subject":"s","version":1,"id":7,"schemaType":"AVRO","references":[{"name":"n","subject":"r","version":2}],"metadata":{"properties":{"a":"b"}},"schema":"\"int\"","deleted":false}"#,
            ),
            (r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#, r#"{"subject":"s","version":3}"#),
            (r#"{"keytype":"CONFIG","subject":"s","magic":0}"#, r#"{"subject":"s","compatibilityLevel":"FULL"}"#),
            (r#"{"keytype":"CONFIG","magic":0}"#, r#"{"compatibilityLevel":"NONE"}"#),
            (r#"{"keytype":"MODE","subject":"s","magic":0}"#, r#"{"subject":"s","mode":"READONLY"}"#),
            (r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#, r#"{"subject":"s"}"#),
            (
                r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#,
                r#"{"tenant":"default","context":".c"}"#,
            ),
            (r#"{"keytype":"NOOP","subject":":.c:__vltava_highest_id","magic":0}"#, r#"{"id":9}"#),
        ] {
            let record = Record::decode(key.as_bytes(), Some(value.as_bytes())).unwrap().unwrap();
            assert_eq!(record.spelling, None, "{key}");
            assert_eq!(String::from_utf8(record.encode().1.unwrap()).unwrap(), value);
        }
    }
}
