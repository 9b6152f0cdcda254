//! The strategies for a document's `_id`.

use connect_api::{Config, ConfigError, Error, Result, SinkRecord};
use mongodb::bson::oid::ObjectId;
use mongodb::bson::{Bson, Uuid};

use super::documents::{Documents, Side};
use super::keys::ID_STRATEGY;
use super::projection::Projection;
use crate::mongo::{ID, simple_name};

pub(super) const CLASSES: &[&str] = &[
    "BsonOidStrategy",
    "FullKeyStrategy",
    "KafkaMetaDataStrategy",
    "PartialKeyStrategy",
    "PartialValueStrategy",
    "ProvidedInKeyStrategy",
    "ProvidedInValueStrategy",
    "UuidProvidedInKeyStrategy",
    "UuidProvidedInValueStrategy",
    "UuidStrategy",
];

/// How an id is made. A side is the record's key or its value.
pub(super) enum Ids {
    ObjectId,
    Uuid {
        is_binary: bool,
    },
    /// The record's topic, partition and offset.
    Position,
    /// All fields of a side, or a projection of them.
    Fields(Side, Option<Projection>),
    /// The `_id` that a side has already. With `is_uuid`, it must be a UUID.
    Provided {
        side: Side,
        is_uuid: bool,
    },
}

impl Ids {
    pub(super) fn new(config: &Config) -> Result<Ids, ConfigError> {
        let class = simple_name(config.text(ID_STRATEGY));
        // The side is the record's key if the class name contains `Key`, and otherwise its value.
        let side = Side::of_class(class);
        Ok(match class {
            "" | "BsonOidStrategy" => Ids::ObjectId,
            "UuidStrategy" => Ids::Uuid { is_binary: config.text("document.id.strategy.uuid.format") == "binary" },
            "KafkaMetaDataStrategy" => Ids::Position,
            "FullKeyStrategy" => Ids::Fields(side, None),
            "PartialKeyStrategy" | "PartialValueStrategy" => {
                // The strategy's own key takes precedence over the projector's. If both are missing, an error names the
                // strategy's.
                let [kind, list] = ["type", "list"].map(|part| {
                    let common = format!("{}.projection.{part}", side.name());
                    let own = format!("{ID_STRATEGY}.partial.{common}");
                    if config.get(&own).is_none() && config.get(&common).is_some() { common } else { own }
                });
                if !config.text(&kind).ends_with("List") {
                    return Err(ConfigError::new(kind, format!("{class} needs `AllowList` or `BlockList`")));
                }
                Ids::Fields(side, Some(Projection::new(config.text(&kind), &config.list(&list))))
            }
            _ => Ids::Provided { side, is_uuid: class.starts_with("Uuid") },
        })
    }

    /// Whether the id comes from the record's key, so that a tombstone has one too.
    pub(super) fn uses_key(&self) -> bool {
        matches!(self, Ids::Fields(Side::Key, _) | Ids::Provided { side: Side::Key, .. })
    }

    /// The id for a record. It fails if the record does not provide a valid one. `documents` has the record, and
    /// converts each side to BSON at its first use, so an unused side need not be a document.
    pub(super) fn make(&self, documents: &mut Documents<'_>) -> Result<Bson> {
        let id = match self {
            Ids::ObjectId => Some(ObjectId::new().into()),
            Ids::Uuid { is_binary: true } => Some(Uuid::new().into()),
            Ids::Uuid { is_binary: false } => Some(Uuid::new().to_string().into()),
            Ids::Position => Some(position(documents.record).into()),
            Ids::Fields(side, projection) => {
                // `require` returns the key or the value as a document, and fails if it is null.
                let mut fields = documents.require(*side)?.clone();
                // An allow list that names a nested document but none of its fields empties it. Records that differ
                // only inside that document would get the same id. The suffix `.**` keeps all of its fields.
                if let Some(path) = projection.as_ref().and_then(|projection| projection.emptied(&fields)) {
                    return Err(Error::data(format!("the id would omit all fields of `{path}`; list `{path}.**`")));
                }
                if let Some(projection) = &projection {
                    projection.apply(&mut fields);
                }
                Some(Bson::Document(fields)).filter(has_value)
            }
            Ids::Provided { side, is_uuid } => match (documents.require(*side)?.get(ID), is_uuid) {
                (Some(Bson::String(text)), true) => Uuid::parse_str(text).ok().map(Bson::from),
                // The binary subtypes 3 and 4 are the legacy and the standard UUID.
                (Some(id @ Bson::Binary(binary)), true) if matches!(u8::from(binary.subtype), 3 | 4) => {
                    Some(id.clone())
                }
                (Some(Bson::Null), _) | (_, true) => None,
                (id, false) => id.cloned(),
            },
        };
        id.ok_or_else(|| Error::data(format!("the record has no valid id for `{ID_STRATEGY}`")))
    }
}

/// A transform can merge topics, so only the original one makes this id unique.
pub(super) fn position(SinkRecord { origin, .. }: &SinkRecord) -> String {
    format!("{}#{}#{}", origin.partition.topic, origin.partition.partition, origin.offset)
}

/// False for a document that has only empty documents. Such an id would merge all those records into one.
fn has_value(id: &Bson) -> bool {
    id.as_document().is_none_or(|fields| fields.values().any(has_value))
}
