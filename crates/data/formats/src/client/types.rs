//! The JSON bodies of the REST API.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::schema::SchemaType;

/// A schema as the registry takes and returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Definition {
    /// Its type.
    #[serde(default, deserialize_with = "null_as_default")]
    pub schema_type: SchemaType,
    /// Its text.
    pub schema: String,
    /// The schemas that it refers to directly.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Tags and properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// Data contract rules. This crate does not run them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Definition {
    /// A definition without references, metadata or rules.
    pub fn new(schema_type: SchemaType, schema: impl Into<String>) -> Self {
        Self { schema_type, schema: schema.into(), references: Vec::new(), metadata: None, rule_set: None }
    }
}

/// A reference from one schema to a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// An Avro full name, a Protobuf import path or a JSON `$ref`.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version. In a request, -1 is the latest.
    pub version: i32,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version {
    /// The subject.
    pub subject: String,
    /// The version's number.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// The schema's GUID. Older registries return none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// Whether the version is soft-deleted. Older registries do not report this.
    #[serde(default, deserialize_with = "null_as_default")]
    pub deleted: bool,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

/// The response to a registration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Registered {
    /// The schema's id.
    pub id: i32,
    /// The version's number. Older registries return none.
    pub version: Option<i32>,
    /// The schema's GUID. Older registries return none.
    pub guid: Option<String>,
}

/// The response to a compatibility check.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Compatibility {
    /// Whether the schema is compatible.
    pub is_compatible: bool,
    /// The reasons for an incompatibility.
    #[serde(default, deserialize_with = "null_as_default")]
    pub messages: Vec<String>,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
