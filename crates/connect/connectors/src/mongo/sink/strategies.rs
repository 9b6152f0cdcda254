//! The write model strategies, which decide whether a record inserts, replaces, updates or deletes a document. They
//! have the class names of MongoDB's own connector.

use connect_api::{Config, ConfigError, Error, Result};
use connector_support::{inexact, reused_offsets};
use mongodb::bson::{Bson, DateTime, Document, doc};

use super::documents::{Documents, Side};
use super::ids::{self, Ids};
use super::keys::{DELETE_STRATEGY, DELETES, ID_STRATEGY, OVERWRITES, STRATEGY, TIME_FIELD};
use super::processors::Processor;
use super::writes::Write;
use crate::mongo::{ID, simple_name};

const DELETE_BY_KEY: &str = "DeleteOneDefaultStrategy";
const DELETE_BY_KEY_FIELDS: &str = "DeleteOneTombstoneBusinessKeyStrategy";
const INSERT: &str = "InsertOneDefaultStrategy";
/// The strategies' class names. The first two need no record value, so only they can handle a tombstone.
pub(super) const CLASSES: &[&str] = &[
    DELETE_BY_KEY,
    DELETE_BY_KEY_FIELDS,
    "DefaultWriteModelStrategy",
    "DeleteOneBusinessKeyStrategy",
    INSERT,
    "ReplaceOneBusinessKeyStrategy",
    "ReplaceOneDefaultStrategy",
    "UpdateOneBusinessKeyTimestampStrategy",
    "UpdateOneDefaultStrategy",
    "UpdateOneTimestampsStrategy",
];

pub(super) struct Strategy {
    /// How a document's `_id` is made from its record (`document.id.strategy`).
    ids: Ids,
    /// The post processors, which change each document before it is written.
    chain: Vec<Processor>,
    class: String,
    /// Whether a tombstone deletes its document.
    deletes: bool,
    /// Whether a tombstone finds its document by a business key: fields that identify it instead of `_id`.
    deletes_by_fields: bool,
    /// Whether a document whose id is its record's position (topic, partition and offset) is inserted instead of
    /// replaced. A recreated topic repeats positions, and must not overwrite the earlier documents.
    keeps_positions: bool,
    config: Config,
}

impl Strategy {
    pub(super) fn new(config: &Config) -> Result<Strategy, ConfigError> {
        let class = match simple_name(config.text(STRATEGY)) {
            // A time series collection is written by inserts.
            "" | "DefaultWriteModelStrategy" if config.get(TIME_FIELD).is_some() => INSERT,
            class => class,
        };
        let ids = Ids::new(config)?;
        let deletes = config.flag(DELETES);
        if deletes && !ids.uses_key() {
            let remedy = format!("set `{ID_STRATEGY}` to FullKeyStrategy, PartialKeyStrategy or ProvidedInKeyStrategy");
            return Err(ConfigError::new(DELETES, format!("a tombstone has only a key; {remedy}")));
        }
        // A document that was written by its business key does not have that key as its `_id`.
        let deletes_by_fields = config.get(DELETE_STRATEGY).unwrap_or(class).contains("BusinessKey");
        let replaces = matches!(class, "" | "DefaultWriteModelStrategy" | "ReplaceOneDefaultStrategy");
        Ok(Strategy {
            // `overwrites` is the user's permission to replace such a document (`behavior.on.reused.offset`).
            keeps_positions: replaces && matches!(ids, Ids::Position) && !reused_offsets::overwrites(config),
            ids,
            chain: Processor::chain(config)?,
            class: class.to_owned(),
            deletes,
            deletes_by_fields,
            config: config.clone(),
        })
    }

    /// Whether later records can have the id of an earlier one.
    pub(super) fn has_stable_ids(&self) -> bool {
        matches!(self.ids, Ids::Fields(..) | Ids::Provided { .. })
    }

    /// Runs the post processors, and builds the record's write. `documents` has the record's key and value as
    /// documents. One of the processors adds the `_id` to the value, but keeps an existing one unless `OVERWRITES` is
    /// set.
    pub(super) fn write(&self, documents: &mut Documents<'_>) -> Result<Write> {
        self.chain.iter().try_for_each(|step| step.apply(documents, &self.ids))?;
        // A tombstone has no value, so its id comes from its key, and it would miss a document with another `_id`.
        if self.deletes
            && let Some(id) = documents.get(Side::Value)?.and_then(|document| document.get(ID).cloned())
            && !self.ids.make(documents).is_ok_and(|of_key| is_same_id(&of_key, &id))
        {
            let message = "a value's `_id` differs from its key's, so its tombstone would miss it; set this key";
            inexact::report(&self.config, OVERWRITES, message)?;
        }

        match (documents.get(Side::Value)?.map(std::mem::take), self.class.as_str()) {
            (None, _) if self.deletes => Write::delete(self.key(self.ids.make(documents)?, self.deletes_by_fields)?),
            (None, _) => Err(Error::data(format!("the value is null; set `{DELETES}=true`, or filter out tombstones"))),
            // `true` uses the id's fields as a business key.
            (_, DELETE_BY_KEY_FIELDS) => Write::delete(self.key(self.ids.make(documents)?, true)?),
            // A key with an `_id` is the filter of the delete. Any other key is itself the id.
            (_, DELETE_BY_KEY) => {
                let key = std::mem::take(documents.require(Side::Key)?);
                Write::delete(if key.contains_key(ID) {
                    key
                } else {
                    doc! {"_id": key}
                })
            }
            (Some(value), INSERT) => Write::insert(value),
            // The id is checked because the value may have kept its own. Such a document is replaced as usual.
            (Some(value), _)
                if self.keeps_positions && value.get_str(ID).is_ok_and(|id| id == ids::position(documents.record)) =>
            {
                Write::insert(value)
            }
            (Some(value), _) => self.by_id(value),
        }
    }

    /// The delete, update or replacement of the document that the value's `_id` identifies.
    fn by_id(&self, mut value: Document) -> Result<Write> {
        let id =
            value.remove(ID).ok_or_else(|| Error::data("a post processor has removed `_id`; keep it in the list"))?;
        if id == Bson::Null {
            let message = "all values whose `_id` is null are written to one document";
            // This stops the task, or only warns with `inexact.copy.handling.mode=warn`.
            inexact::report(&self.config, ID_STRATEGY, format_args!("{message}; set `{OVERWRITES}=true`"))?;
        }

        let key = self.key(id, self.class.contains("BusinessKey"))?;
        if self.class.starts_with("Update") && value.keys().any(|name| name.contains('.')) {
            inexact::report(
                &self.config,
                STRATEGY,
                "a field whose name has a dot is written as a path; replace the document instead",
            )?;
        }

        let upsert = true;
        if self.class.starts_with("Delete") {
            Write::delete(key)
        } else if self.class.contains("Timestamp") {
            let now = DateTime::now();
            value.insert("_modifiedTS", now);
            Write::update(key, doc! {"$set": value, "$setOnInsert": {"_insertedTS": now}}, upsert)
        } else if self.class.starts_with("Update") {
            Write::update(key, doc! {"$set": value}, upsert)
        } else {
            Write::replace(key, value)
        }
    }

    /// The fields that identify the document: `_id`, or the id's own fields for a business key.
    fn key(&self, id: Bson, is_business_key: bool) -> Result<Document> {
        match (id, &self.ids) {
            (id, _) if !is_business_key => Ok(doc! {"_id": id}),
            // A part of a key would match other documents.
            (Bson::Document(fields), Ids::Fields(_, Some(projection))) => match projection.missing(&fields) {
                Some(path) => Err(Error::data(format!("the record lacks the field `{path}` of its business key"))),
                // A query for a nested document would have to match all of it, but paths match only the listed fields.
                None => Ok(flatten(fields, "")),
            },
            (Bson::Document(fields), _) => Ok(fields),
            _ => Err(Error::data(format!("a business key must be a document; check `{ID_STRATEGY}`"))),
        }
    }
}

/// MongoDB compares integers by their values, whatever their widths are.
fn is_same_id(one: &Bson, other: &Bson) -> bool {
    match (one, other) {
        (Bson::Int32(narrow), Bson::Int64(wide)) | (Bson::Int64(wide), Bson::Int32(narrow)) => {
            i64::from(*narrow) == *wide
        }
        _ => one == other,
    }
}

/// Replaces nested documents by their fields, named by paths with dots.
fn flatten(fields: Document, prefix: &str) -> Document {
    let paths = fields.into_iter().flat_map(|(name, value)| match value {
        Bson::Document(inner) if !inner.is_empty() => flatten(inner, &format!("{prefix}{name}.")),
        value => Document::from_iter([(format!("{prefix}{name}"), value)]),
    });
    paths.collect()
}
