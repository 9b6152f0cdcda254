//! Schemas of the three types: parsing, the text that the registry stores, and compatibility.
//!
//! Nothing here does I/O. The caller resolves references and passes their texts.

mod error;
pub mod limits;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub use self::error::{Position, SchemaError};
pub use crate::compatibility::{Difference, Direction, Policy};
use crate::{avro, compatibility, json, protobuf};

/// The registry's `schemaType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    /// Apache Avro.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers.
    Protobuf,
}

impl SchemaType {
    /// The name in the REST API: `AVRO`, `JSON` or `PROTOBUF`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for SchemaType {
    type Err = SchemaError;

    /// Ignores case.
    fn from_str(name: &str) -> Result<Self, SchemaError> {
        [Self::Avro, Self::Json, Self::Protobuf]
            .into_iter()
            .find(|known| known.as_str().eq_ignore_ascii_case(name))
            .ok_or_else(|| SchemaError::new(format!("unknown schema type {name:?}; use AVRO, JSON or PROTOBUF")))
    }
}

/// A schema that another one refers to, directly or indirectly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedReference {
    /// The reference's name: an Avro full name, a Protobuf import path or a JSON `$ref`.
    pub name: String,
    /// The text of the referenced schema.
    pub text: String,
}

/// Whether a text is about to be registered or comes from a registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    Stored,
}

/// A parsed and validated schema. Clones share it.
#[derive(Clone, Debug)]
pub enum Schema {
    /// An Avro schema.
    Avro(Arc<avro::AvroSchema>),
    /// A JSON Schema.
    Json(Arc<json::JsonSchema>),
    /// A Protobuf file.
    Protobuf(Arc<protobuf::ProtobufSchema>),
}

impl Schema {
    /// Parses and validates `text`. A Protobuf schema is either text or the base64 of a `FileDescriptorProto`.
    ///
    /// `references` lists all schemas that `text` needs, transitively, each after those that it refers to itself
    /// (depth-first post-order). Of several with the same name, the first counts. The caller that collects them
    /// enforces [`limits::MAX_REFERENCE_DEPTH`] and rejects cycles between subjects.
    pub fn parse(schema_type: SchemaType, text: &str, references: &[ResolvedReference]) -> Result<Self, SchemaError> {
        Self::parse_from(Origin::New, schema_type, text, references)
    }

    /// Like [`Self::parse`], for a text that a registry already has. It accepts Avro defaults of the wrong type, as
    /// older registries did.
    pub fn parse_stored(
        schema_type: SchemaType,
        text: &str,
        references: &[ResolvedReference],
    ) -> Result<Self, SchemaError> {
        Self::parse_from(Origin::Stored, schema_type, text, references)
    }

    /// `origin` matters only for Avro, where a stored schema may have defaults of the wrong type.
    fn parse_from(
        origin: Origin,
        schema_type: SchemaType,
        text: &str,
        references: &[ResolvedReference],
    ) -> Result<Self, SchemaError> {
        // This rejects an empty text, and a text or references beyond the limits on size and number.
        limits::check_sizes(text, references)?;
        let mut names = std::collections::HashSet::new();
        // Of several references with one name, only the first is kept.
        let references: Vec<_> = references.iter().filter(|reference| names.insert(&reference.name)).collect();
        Ok(match schema_type {
            SchemaType::Avro => Self::Avro(Arc::new(avro::AvroSchema::parse(text, &references, origin)?)),
            SchemaType::Json => Self::Json(Arc::new(json::JsonSchema::parse(text, &references)?)),
            SchemaType::Protobuf => Self::Protobuf(Arc::new(protobuf::ProtobufSchema::parse(text, &references)?)),
        })
    }

    /// The type of the schema.
    pub fn schema_type(&self) -> SchemaType {
        match self {
            Self::Avro(_) => SchemaType::Avro,
            Self::Json(_) => SchemaType::Json,
            Self::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// Prints the text that the registry stores, hashes and returns. `normalize` is the API's parameter of that name.
    pub fn stored_text(&self, normalize: bool) -> String {
        match self {
            Self::Avro(schema) => schema.print(normalize),
            Self::Json(schema) => schema.print(normalize),
            Self::Protobuf(schema) => schema.print(normalize),
        }
    }

    /// Protobuf's `format=serialized`: the base64 of the `FileDescriptorProto`. `None` for the other types.
    pub fn serialized(&self) -> Option<String> {
        match self {
            Self::Protobuf(schema) => Some(schema.serialized()),
            _ => None,
        }
    }

    /// The name that the record name strategies use: the full name of a named Avro type or of the first Protobuf
    /// message, or the `title` of a JSON Schema.
    pub fn record_name(&self) -> Option<String> {
        match self {
            Self::Avro(schema) => schema.node(schema.root()).name().map(|name| name.full().to_owned()),
            Self::Json(schema) => schema.title().map(str::to_owned),
            // The message indexes `[0]` select the first message.
            Self::Protobuf(schema) => schema.message(&[0]).map(|message| message.full_name().to_owned()),
        }
    }

    /// Returns the differences that make this schema incompatible with its earlier version `old`. The list is empty if
    /// the schemas are compatible. For the level FULL, check both directions. The check fails if it exceeds
    /// [`limits::MAX_COMPARISON_STEPS`] or [`limits::MAX_COMPARISON_DEPTH`].
    ///
    /// # Example
    ///
    /// Adding an Avro field without a default is forward compatible, but not backward compatible.
    ///
    /// ```
    /// use vltava_formats::schema::{Direction, Policy, Schema, SchemaType};
    ///
    /// let old = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
    /// let new = r#"{"type": "record", "name": "Order", "fields": [
    ///     {"name": "id", "type": "long"}, {"name": "item", "type": "string"}]}"#;
    /// let old = Schema::parse(SchemaType::Avro, old, &[])?;
    /// let new = Schema::parse(SchemaType::Avro, new, &[])?;
    ///
    /// assert!(new.check(&old, Direction::Forward, Policy::Strict)?.is_empty());
    ///
    /// let differences = new.check(&old, Direction::Backward, Policy::Strict)?;
    /// assert_eq!(differences.len(), 1);
    /// assert_eq!(differences[0].rule, "READER_FIELD_MISSING_DEFAULT_VALUE");
    /// assert_eq!(differences[0].path, "Order.item");
    /// # Ok::<(), vltava_formats::Error>(())
    /// ```
    pub fn check(&self, old: &Schema, direction: Direction, policy: Policy) -> Result<Vec<Difference>, SchemaError> {
        compatibility::check(self, old, direction, policy)
    }
}
