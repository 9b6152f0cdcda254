//! Turns a record into an operation of the bulk API of Elasticsearch or OpenSearch.

use connect_api::{Config, Error, Loss, Losses, Record, Result, Schema, SinkRecord, Text, Type, Value, json};

use super::keys::{self, CONFLICTS, NULLS, TIMESTAMP_FIELD, VERSION_HEADER};

/// The server's limit.
const MAX_ID_BYTES: usize = 512;
const TIMESTAMP: &str = "@timestamp";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Version {
    None,
    /// The record's offset. It keeps a delayed request from replacing a newer document.
    Offset,
    Header(i64),
    /// A conditional write whose document has yet to be read, with the version to use if it is absent. The read is an
    /// empty update: unlike `_mget`, it always runs on the primary shard.
    Unread(i64),
    /// The document must still have this sequence number and primary term.
    Present(u64, u64),
    /// The document is absent and gets this version. Unlike `create`, a delayed copy fails after a delete too.
    Absent(i64),
}

/// An action of the bulk API.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Adds the document, and fails if it exists.
    Create,
    /// Adds or replaces the document.
    Index,
    /// Merges the fields into the document.
    Update,
    Delete,
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Index => "index",
            Action::Update => "update",
            Action::Delete => "delete",
        }
    }
}

#[derive(Clone)]
pub(super) struct Operation<'a> {
    pub record: &'a SinkRecord,
    pub action: Action,
    pub index: Text,
    /// The alias through which a sink that deletes writes, so that the server rejects late requests. See `fence`.
    pub alias: Option<Text>,
    pub id: Option<String>,
    /// The id is the record's key.
    pub has_key: bool,
    pub version: Version,
    /// The document. A delete has none.
    pub body: Vec<u8>,
}

impl Operation<'_> {
    /// Whether it reads its document first, and writes only if that has not changed since.
    pub(super) fn is_conditional(&self) -> bool {
        matches!(self.version, Version::Unread(_) | Version::Present(..) | Version::Absent(_))
    }

    /// Appends the operation to the body of a bulk request: a line with the action, and for most actions a line with
    /// the document.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        // The second line is a prefix, the document and a suffix.
        let (action, body_parts): (_, [&[u8]; 3]) = match (self.action, self.version) {
            // An empty update changes nothing, and its result shows whether the document exists and in which state.
            (_, Version::Unread(_)) => (Action::Update, [b"{\"doc\":", b"{}", b"}\n"]),
            (Action::Delete, _) => (Action::Delete, [b"", b"", b""]),
            // An update cannot set an external version, so an absent document is indexed instead.
            (Action::Update, Version::Absent(_)) => (Action::Index, [b"", &self.body, b"\n"]),
            (Action::Update, Version::Present(..)) => (Action::Update, [b"{\"doc\":", &self.body, b"}\n"]),
            (Action::Update, _) => (Action::Update, [b"{\"doc\":", &self.body, b",\"doc_as_upsert\":true}\n"]),
            (action, _) => (action, [b"", &self.body, b"\n"]),
        };

        out.extend(["{\"", action.name(), "\":{\"_index\":"].into_iter().flat_map(str::bytes));
        // A delete does not support `require_alias`, and would create an index in place of a removed alias.
        let alias = self.alias.as_ref().filter(|_| action != Action::Delete);
        json::write_string(out, alias.unwrap_or(&self.index));
        if alias.is_some() {
            out.extend_from_slice(b",\"require_alias\":true");
        }
        if let Some(id) = &self.id {
            out.extend_from_slice(b",\"_id\":");
            json::write_string(out, id);
        }

        let version = match self.version {
            Version::None | Version::Unread(_) => String::new(),
            // `external_gte` also accepts an equal version, so a replay of the same record succeeds.
            Version::Offset => format!(r#","version":{},"version_type":"external_gte""#, self.record.origin.offset),
            Version::Present(number, term) => format!(r#","if_seq_no":{number},"if_primary_term":{term}"#),
            Version::Header(version) | Version::Absent(version) => {
                format!(r#","version":{version},"version_type":"external""#)
            }
        };
        out.extend(version.bytes().chain(*b"}}\n"));
        for part in body_parts {
            out.extend_from_slice(part);
        }
    }
}

pub(super) struct Encoder {
    config: Config,
    /// Whether the target is a data stream.
    is_stream: bool,
    upserts: bool,
    /// Whether an insert replaces a document from a higher offset: `behavior.on.version.conflict=overwrite`.
    overwrites: bool,
    generates_ids: bool,
    /// A document whose id is a position is never replaced. See [`existing`](super::existing).
    /// A position is the record's topic, partition and offset, which a recreated topic uses again.
    keeps_positions: bool,
    /// `compact.map.entries`: a map with string keys stays a JSON object in a mapped index.
    is_compact: bool,
}

impl Encoder {
    pub(super) fn new(config: &Config) -> Encoder {
        let upserts = config.text("write.method") == "upsert";
        let generates_ids = !upserts && config.flag("use.autogenerated.ids");
        Encoder {
            config: config.clone(),
            is_stream: keys::is_data_stream(config),
            generates_ids,
            // `overwrites` is true with `behavior.on.reused.offset=overwrite`.
            keeps_positions: !generates_ids && !connector_support::reused_offsets::overwrites(config),
            is_compact: config.flag("compact.map.entries"),
            overwrites: config.text(CONFLICTS) == "overwrite",
            upserts,
        }
    }

    /// Whether the document's id is the record's key.
    fn uses_key(&self, record: &Record) -> bool {
        // `ignores` is true with `key.ignore`, or if this list has the topic.
        !self.generates_ids && !keys::ignores(&self.config, "topic.key.ignore", &record.topic)
    }

    /// The reason why the configuration skips this tombstone, or `None` for a record that goes on to `encode`.
    pub(super) fn skips(&self, record: &Record) -> Option<&'static str> {
        match record.value.value.is_null().then(|| self.config.text(NULLS))? {
            "ignore" => Some("the value is null, and `behavior.on.null.values` skips it"),
            "delete" if record.key.value.is_null() || !self.uses_key(record) => {
                Some("the tombstone deletes nothing, because its key is null or is not the document's id")
            }
            _ => None,
        }
    }

    /// Chooses the action, the id and the version for a record, and encodes its document. `index` is the name of the
    /// target index or data stream. The caller sets the operation's `alias` afterwards, if it needs one.
    pub(super) fn encode<'a>(&self, index: Text, whole: &'a SinkRecord) -> Result<Operation<'a>> {
        // `origin` is the record as Kafka has it, and `record` is the result of the converters and transforms.
        let SinkRecord { record, origin } = whole;
        let uses_key = self.uses_key(record);
        let action = match record.value.value.is_null() {
            true if self.config.text(NULLS) == "delete" => Action::Delete,
            true => return Err(Error::data(format!("the value is null; set `{NULLS}` to `delete` or `ignore`"))),
            // A create fails if the id exists, so the document of a recreated topic's old record stays.
            false if !uses_key && self.keeps_positions => Action::Create,
            false if self.upserts => Action::Update,
            // A data stream accepts only creates.
            false if self.is_stream => Action::Create,
            false => Action::Index,
        };

        // A transform can merge topics, so only the original one makes this id unique.
        let position = || format!("{}+{}+{}", origin.partition.topic, origin.partition.partition, origin.offset);
        // Without an id, the server generates one.
        let id = if uses_key { Some(id(&record.key.value)?) } else { (!self.generates_ids).then(position) };
        // Versions order the writes of one key, so other documents need none, and a data stream never replaces one.
        // `Unread(0)` starts a conditional write, which gives an absent document the version 0. It is used where no
        // external version can apply: an update cannot set one, and `overwrites` must replace a higher one.
        // `name` is the record header from which `external.version.header` takes the version.
        let version = match self.config.get(VERSION_HEADER) {
            _ if !uses_key || self.is_stream => Version::None,
            _ if self.upserts => Version::Unread(0),
            Some(name) => Version::Header(version(record, name)?),
            None if self.overwrites => Version::Unread(0),
            None => Version::Offset,
        };

        let mut body = Vec::new();
        if action != Action::Delete {
            // `Losses::of` also returns the ways in which the conversion has changed values. Their warnings name
            // `schema.ignore`, under which a decimal loses its scale.
            let (written, losses) = Losses::of(|| self.document(&mut body, record));
            written?;
            for loss in losses {
                self.config.warnings().warn(&format!("schema.ignore ({})", loss.name()), loss);
            }
        }
        Ok(Operation { record: whole, action, index, alias: None, id, has_key: uses_key, version, body })
    }

    /// Appends the record's value as a JSON object.
    fn document(&self, out: &mut Vec<u8>, record: &Record) -> Result<()> {
        let start = out.len();
        let value = &record.value.value;
        // The sink derives the index's mapping from the schema, unless `schema.ignore` applies to the topic.
        let is_mapped = !keys::ignores(&self.config, "topic.schema.ignore", &record.topic);
        let mut document = self.reshape(record.value.schema.as_ref(), value, is_mapped)?;
        // Each document of a data stream needs a `@timestamp`.
        if let (true, Value::Map(entries)) = (self.is_stream, &mut document) {
            let time = self.timestamp(record)?;
            entries.retain(|(name, _)| name.as_str() != Some(TIMESTAMP));
            entries.push((TIMESTAMP.into(), time));
        }
        json::write_payload(out, None, &document, json::Options::default())?;
        if out.get(start) != Some(&b'{') {
            let found = value.type_name();
            return Err(Error::data(format!("a document must be an object, not {found}; check `value.converter`")));
        }
        Ok(())
    }

    /// The `@timestamp` for a data stream. It is the first configured field that is not null, and else the value's own
    /// `@timestamp`. Without configured fields, it is the record's timestamp.
    fn timestamp(&self, record: &Record) -> Result<Value> {
        let fields = self.config.list(TIMESTAMP_FIELD);
        let value = &record.value.value;
        let time = match fields.is_empty() {
            true => record.timestamp_ms.map(Value::from),
            false => fields
                .into_iter()
                .chain([TIMESTAMP])
                .find_map(|name| value.get(name).filter(|found| !found.is_null()))
                .cloned(),
        };
        let time =
            time.ok_or_else(|| Error::data(format!("the record has no timestamp; check `{TIMESTAMP_FIELD}`")))?;
        if value.get(TIMESTAMP).is_some_and(|own| !own.is_null() && *own != time) {
            self.config
                .warnings()
                .warn(TIMESTAMP_FIELD, "a record's `@timestamp` was replaced; list it first to keep it");
        }
        Ok(time)
    }

    /// The value without its schema, in the form that Confluent's connector sends.
    /// `is_mapped` says that the index's mapping comes from the schema, because `schema.ignore` does not apply.
    fn reshape(&self, schema: Option<&Schema>, value: &Value, is_mapped: bool) -> Result<Value> {
        let inner = |schema: &Schema, value: &Value| self.reshape(Some(schema), value, is_mapped);
        Ok(match (value, schema.map(|schema| &schema.kind)) {
            (Value::Struct(row), _) => {
                let members = row.schema.fields().iter().zip(&row.values);
                let members =
                    members.map(|(field, value)| Ok((Value::from(field.name.clone()), inner(&field.schema, value)?)));
                Value::Map(members.collect::<Result<_>>()?)
            }
            (Value::Array(items), Some(Type::Array(item))) => {
                Value::Array(items.iter().map(|element| inner(item, element)).collect::<Result<_>>()?)
            }
            (Value::Map(entries), Some(Type::Map(keys, values))) => {
                let entries = entries.iter().map(|(key, value)| Ok((inner(keys, key)?, inner(values, value)?)));
                let entries: Vec<(Value, Value)> = entries.collect::<Result<_>>()?;
                let pair = |(key, value)| match is_mapped {
                    true => Value::Map(vec![("key".into(), key), ("value".into(), value)]),
                    false => Value::Array(vec![key, value]),
                };
                // Only a map with string keys can be a JSON object. Any other becomes an array of its entries.
                match keys.kind == Type::String && (self.is_compact || !is_mapped) {
                    true => Value::Map(entries),
                    false => Value::Array(entries.into_iter().map(pair).collect()),
                }
            }
            // With `schema.ignore`, a decimal is sent as the bytes of its unscaled value. The note becomes a warning.
            (Value::Decimal(decimal), Some(_)) if !is_mapped => {
                Loss::DecimalScale.note();
                let scale =
                    schema.and_then(|schema| schema.parameter("scale")?.parse().ok()).unwrap_or(decimal.scale());
                decimal.with_scale(scale)?.unscaled().clone().into()
            }
            _ => value.clone(),
        })
    }
}

fn id(key: &Value) -> Result<String> {
    let id = key.as_str().map(str::to_owned).or_else(|| Some(key.as_i64()?.to_string()));
    id.filter(|id| (1..=MAX_ID_BYTES).contains(&id.len())).ok_or_else(|| {
        Error::data(format!(
            "a document's id must be an integer or a string of 1 to {MAX_ID_BYTES} bytes, but this key ({}) is not; \
             use ExtractField$Key, or set `key.ignore=true`",
            key.type_name()
        ))
    })
}

/// The document's version, from the record's last header with this name.
fn version(record: &Record, name: &str) -> Result<i64> {
    let version =
        record.headers.iter().rfind(|header| *header.key == *name).and_then(|header| match &header.data.value {
            Value::Bytes(bytes) => std::str::from_utf8(bytes).ok()?.parse::<i64>().ok(),
            value => value.to_string().parse().ok(),
        });
    let invalid = || Error::data(format!("`{VERSION_HEADER}`: the header `{name}` must be an integer of 0 or more"));
    version.filter(|version| *version >= 0).ok_or_else(invalid)
}
