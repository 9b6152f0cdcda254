//! `JsonConverter`: plain JSON, or the envelope `{"schema":…,"payload":…}`.

use bytes::Bytes;
use connect_api::json::{self, Options};
use connect_api::{
    Config, ConfigError, Converter, Data, Encoded, Error, Importance, Key, KeyType, RawHeader, Result, Role, Schema,
    Step,
};

use crate::plugins::Built;
use crate::schema_cache::{ParsedSchemas, SchemaCache};

const BEFORE_SCHEMA: &[u8] = br#"{"schema":"#;
const BEFORE_PAYLOAD: &[u8] = br#","payload":"#;

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("schemas.enable", KeyType::Boolean, "Whether each key or value is an envelope with its schema.")
            .default("true")
            .importance(Importance::High),
        Key::new("schemas.cache.size", KeyType::Int, "The most schemas that the converter caches.").default("1000"),
        Key::new("schema.content", KeyType::String, "The schema of all records that a sink reads without an envelope."),
        Key::new("decimal.format", KeyType::String, "How decimals are written. Both formats are read.")
            .one_of(&["BASE64", "NUMERIC"])
            .default("BASE64"),
        Key::new("replace.null.with.default", KeyType::Boolean, "Whether a null becomes its schema's default.")
            .default("true"),
    ]
}

/// Builds the converter, which is the same for keys and values (`_role`). `schema.content` counts only with
/// `schemas.enable`.
pub(super) fn new(config: &Config, _role: Role) -> Built<dyn Converter> {
    let fixed_schema = match config.get("schema.content").filter(|_| config.flag("schemas.enable")) {
        Some(text) => {
            json::parse_schema(&text.to_owned().into()).map_err(|error| ConfigError::new("schema.content", error))?
        }
        None => None,
    };
    let converter = JsonConverter {
        has_schemas: config.flag("schemas.enable"),
        options: Options {
            numeric_decimals: config.text("decimal.format") == "NUMERIC",
            replace_null_with_default: config.flag("replace.null.with.default"),
        },
        fixed_schema,
        written: SchemaCache::new(config.count("schemas.cache.size")),
        parsed: ParsedSchemas::new(config.count("schemas.cache.size")),
        last: None,
    };
    // The wrapper warns of values that the conversion changes. If a null is replaced by its default, the warning
    // suggests `replace.null.with.default=false`.
    Ok(super::losses::reporting(config, Some(("replace.null.with.default", false)), converter))
}

struct JsonConverter {
    has_schemas: bool,
    options: Options,
    /// The schema from `schema.content`. With it, records are read as plain payloads, without an envelope.
    fixed_schema: Option<Schema>,
    /// The text of the schemas that were written.
    written: SchemaCache<Vec<u8>>,
    /// The schemas that were read, by their text.
    parsed: ParsedSchemas,
    /// The schema of the last envelope that was read, with its text.
    last: Option<(Bytes, Option<Schema>)>,
}

impl JsonConverter {
    /// Appends the envelope. The text of each schema is cached.
    fn write_envelope(&mut self, data: &Data, out: &mut Vec<u8>) -> Result<()> {
        let options = self.options;
        let write = |schema: &Schema| {
            let mut text = Vec::new();
            json::write_schema(&mut text, schema, options).map(|()| text)
        };
        out.extend_from_slice(BEFORE_SCHEMA);
        match &data.schema {
            Some(schema) => out.extend_from_slice(self.written.get(schema, write)?),
            None => out.extend_from_slice(b"null"),
        }
        out.extend_from_slice(BEFORE_PAYLOAD);
        json::write_payload(out, data.schema.as_ref(), &data.value, options)?;
        out.push(b'}');
        Ok(())
    }

    fn read_payload(&self, schema: Option<&Schema>, text: &Bytes) -> Result<Data> {
        Ok(Data { value: json::parse_payload(text, schema, self.options)?, schema: schema.cloned() })
    }

    /// Reads an envelope that begins with the same bytes as the last, without parsing its schema. If anything is
    /// unusual, it leaves the envelope to `read_envelope`.
    fn read_like_last(&self, bytes: &Bytes) -> Option<Data> {
        let (text, schema) = self.last.as_ref()?;
        let payload = bytes.strip_prefix(BEFORE_SCHEMA)?.strip_prefix(&text[..])?.strip_prefix(BEFORE_PAYLOAD)?;
        self.read_payload(schema.as_ref(), &bytes.slice_ref(payload.strip_suffix(b"}")?)).ok()
    }

    /// Parses a whole envelope, and remembers its schema for `read_like_last`.
    fn read_envelope(&mut self, bytes: &Bytes) -> Result<Data> {
        // JSON that is no object has no members, and so fails the check below.
        let members = json::members(bytes).map_err(|error| with_hint(error, bytes))?.unwrap_or_default();
        let member = |name: &str| members.iter().find(|(key, _)| **key == *name).map(|(_, text)| text);
        let (Some(schema), Some(payload), 2) = (member("schema"), member("payload"), members.len()) else {
            return Err(Error::data(
                "JsonConverter with schemas.enable requires an object with only \"schema\" and \"payload\"; \
                 for plain JSON, set both value.converter=JsonConverter and value.converter.schemas.enable=false, or \
                 the same for key.converter",
            ));
        };
        // The cache returns its own copy of the schema's text, and the parsed schema.
        let schema = self.last.insert(self.parsed.get(schema)?).1.clone();
        self.read_payload(schema.as_ref(), payload)
    }
}

/// Names the usual cause of bytes that are not JSON.
fn with_hint(error: Error, bytes: &[u8]) -> Error {
    match bytes {
        // The registry's format starts with a zero byte and a schema id of four bytes.
        [0, _, _, _, _, ..] => Error::data(format!(
            "{error}; the first byte is 0, as in the schema registry's format, which needs the Avro, Protobuf or JSON \
             Schema converter"
        )),
        _ => error,
    }
}

impl Converter for JsonConverter {
    fn encode<'a>(
        &mut self,
        _topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        _headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        // Only a null without a schema is a tombstone. One with a schema is written as JSON.
        if data.schema.is_none() && data.value.is_null() {
            return Ok(Step::Done(Encoded::Null));
        }
        match self.has_schemas {
            true => self.write_envelope(data, out)?,
            false => json::write_payload(out, data.schema.as_ref(), &data.value, self.options)?,
        }
        // `Written` means that the result is in `out`. This converter never has to fetch a schema, so it is always
        // `Done`.
        Ok(Step::Done(Encoded::Written))
    }

    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, _headers: &[RawHeader]) -> Result<Step<Data>> {
        let data = match bytes {
            None => Data::NULL,
            // Plain JSON that is empty or has only whitespace counts as null.
            Some(bytes) if !self.has_schemas && bytes.trim_ascii_start().is_empty() => Data::NULL,
            Some(bytes) if !self.has_schemas || self.fixed_schema.is_some() => {
                self.read_payload(self.fixed_schema.as_ref(), bytes).map_err(|error| with_hint(error, bytes))?
            }
            Some(bytes) => self.read_like_last(bytes).map_or_else(|| self.read_envelope(bytes), Ok)?,
        };
        Ok(Step::Done(data))
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Type, Value};

    use super::*;
    use crate::converters::testing::Harness;

    const SCHEMA: &str =
        r#"{"type":"struct","fields":[{"type":"int32","optional":true,"default":5,"field":"id"}],"optional":false}"#;

    fn envelope(payload: &str) -> String {
        format!(r#"{{"schema":{SCHEMA},"payload":{payload}}}"#)
    }

    #[test]
    fn envelopes_round_trip_and_share_their_schema() {
        let mut converter = Harness::new("json", &[]);
        let first = converter.decode(envelope(r#"{"id":1}"#)).unwrap();
        let reordered = format!(r#"{{ "payload": {{"id":2}}, "schema": {SCHEMA} }}"#);
        for text in [envelope(r#"{"id":2}"#), reordered] {
            let data = converter.decode(text).unwrap();
            assert!(data.schema.as_ref().unwrap().is(first.schema.as_ref().unwrap()));
            assert_eq!(converter.text(&data), envelope(r#"{"id":2}"#));
        }
        for invalid in [r#"{"id":"1"}"#, r#"{"id":1},"extra":{}"#, "null"] {
            assert!(converter.decode(envelope(invalid)).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_a_null_without_a_schema_is_a_tombstone() {
        let mut converter = Harness::new("json", &[]);
        assert_eq!(converter.encode(&Data::NULL), Ok(None));
        let null = Data::new(Schema::of(Type::String).with_optional(true), Value::Null);
        assert_eq!(converter.text(&null), r#"{"schema":{"type":"string","optional":true},"payload":null}"#);
        assert_eq!(converter.text(&Data::schemaless(1)), r#"{"schema":null,"payload":1}"#);
        assert_eq!(converter.decode(r#"{"schema":null,"payload":1}"#), Ok(Data::schemaless(1i64)));
    }

    #[test]
    fn a_replaced_null_gives_a_warning() {
        let config = Config::parse(&keys(), &Default::default()).unwrap();
        new(&config, Role::Value).unwrap().decode("t", Some(&envelope(r#"{"id":null}"#).into()), &[]).unwrap();
        assert!(config.warnings().messages().contains_key("replace.null.with.default"));
    }

    #[test]
    fn plain_json_needs_a_setting() {
        let plain = r#"{"id":null}"#;
        assert!(Harness::new("json", &[]).decode(plain).unwrap_err().message.contains("schemas.enable=false"));
        let id = |keys: &[(&str, &str)]| Harness::new("json", keys).decode(plain).unwrap().value.get("id").cloned();
        assert_eq!(id(&[("schemas.enable", "false")]), Some(Value::Null));
        assert_eq!(id(&[("schema.content", SCHEMA)]), Some(Value::Int32(5)));
        assert_eq!(id(&[("schema.content", SCHEMA), ("replace.null.with.default", "false")]), Some(Value::Null));
        assert!(Harness::new("json", &[]).decode(b"\0\0\0\0\x01\x02").unwrap_err().message.contains("registry"));
    }
}
