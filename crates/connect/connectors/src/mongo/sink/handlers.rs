//! The handlers for the change events of MongoDB's source and of Debezium.

use std::sync::LazyLock;

use connect_api::{Config, Error, Result, Value};
use mongodb::bson::oid::ObjectId;
use mongodb::bson::{Bson, Document, doc};

use super::documents::{Documents, Side, retain};
use super::keys::HANDLER;
use super::writes::Write;
use crate::mongo::{ID, json};
use crate::sql::sink::change::Unavailable;

pub(super) const CLASSES: &[&str] = &[
    "mongodb.ChangeStreamHandler",
    "debezium.mongodb.ChangeStreamHandler",
    "debezium.mongodb.MongoDbHandler",
    "debezium.rdbms.RdbmsHandler",
    "debezium.rdbms.mysql.MysqlHandler",
    "debezium.rdbms.postgres.PostgresHandler",
];
const DOTS: &str =
    "a field's name has a dot, so its updates need `change.stream.full.document=updateLookup` in the source";
const AMBIGUOUS: &str = "a dot in an update is read as a nested field. If names can have dots, set \
    `change.stream.full.document=updateLookup` in the source; `change.stream.show.expanded.events=true` detects them";

/// The writes of an event. Tombstones and DDL have none.
pub(super) fn writes(config: &Config, documents: &mut Documents<'_>) -> Result<Vec<Write>> {
    // `get` returns the record's value as a document, or `None` if it is null.
    let Some(event) = documents.get(Side::Value)?.map(std::mem::take) else { return Ok(Vec::new()) };
    // `debezium.rdbms.*` handles rows of tables, `debezium.mongodb.*` documents, and the remaining class change
    // streams.
    let class = config.text(HANDLER);
    if !class.contains("debezium") {
        return change_stream(config, event);
    } else if event.is_empty() || (event.contains_key("ddl") && !event.contains_key("op")) {
        return Ok(Vec::new());
    }
    // These are Debezium's codes for a create, a snapshot's read, an update and a delete.
    let operation = ["c", "r", "u", "d"].into_iter().find(|code| event.get_str("op").ok() == Some(code));
    let operation = operation.ok_or_else(|| lacks("op"))?;
    let key = documents.get(Side::Key)?.map(std::mem::take).unwrap_or_default();
    Ok(vec![if class.contains("rdbms") { row(operation, key, event)? } else { debezium(operation, key, event)? }])
}

fn lacks(name: &str) -> Error {
    Error::data(format!("the event has no valid `{name}`; check `{HANDLER}`"))
}

/// Removes a field that has a document, or one as JSON text.
fn take(event: &mut Document, name: &str) -> Result<Document> {
    match event.remove(name) {
        Some(Bson::Document(document)) => Ok(document),
        Some(Bson::String(text)) => json::parse_document(&text),
        _ => Err(lacks(name)),
    }
}

fn has(event: &Document, name: &str) -> bool {
    event.get(name).is_some_and(|value| *value != Bson::Null)
}

fn has_dotted_name(value: &Bson) -> bool {
    match value {
        Bson::Document(fields) => fields.iter().any(|(name, value)| name.contains('.') || has_dotted_name(value)),
        Bson::Array(items) => items.iter().any(has_dotted_name),
        _ => false,
    }
}

/// The writes for an event of MongoDB's change stream.
fn change_stream(config: &Config, mut event: Document) -> Result<Vec<Write>> {
    if event.get("fullDocument").is_some_and(has_dotted_name) {
        config.warnings().warn(HANDLER, DOTS);
    }
    // Only events about a document have a key, so its error is raised where it is needed.
    let key = take(&mut event, "documentKey");
    match &*event.get_str("operationType").map_err(|_| lacks("operationType"))?.to_lowercase() {
        "update" if !has(&event, "fullDocument") => deltas(config, key?, take(&mut event, "updateDescription")?),
        "insert" | "replace" | "update" => Ok(vec![Write::replace(key?, take(&mut event, "fullDocument")?)?]),
        "delete" => Ok(vec![Write::delete(key?)?]),
        "drop" | "dropdatabase" | "rename" => {
            let name = |part| event.get_document("ns").ok()?.get_str(part).ok();
            let name = Vec::from_iter(["db", "coll"].into_iter().filter_map(name)).join(".");
            let message = "it was dropped or renamed in the source, and the copy keeps its documents; copy it again";
            config.warnings().stop_at_difference(&format!("{name} (dropped)"), message);
            Ok(Vec::new())
        }
        _ => Ok(Vec::new()),
    }
}

/// The writes for an update event that has only the changed paths. `key` selects the document, and `description` is the
/// event's `updateDescription`.
fn deltas(config: &Config, key: Document, mut description: Document) -> Result<Vec<Write>> {
    // In a path, a dot may separate nested fields or be part of a name. With `change.stream.show.expanded.events`, the
    // server splits each ambiguous path into its parts in `disambiguatedPaths`. No update can address a name with a
    // dot.
    let is_disambiguated = has(&description, "disambiguatedPaths");
    let paths = take(&mut description, "disambiguatedPaths").unwrap_or_default();
    if paths.values().filter_map(Bson::as_array).flatten().filter_map(Bson::as_str).any(|name| name.contains('.')) {
        return Err(Error::data(DOTS));
    }

    let mut writes = Vec::new();
    let mut removed = Document::new();
    // Without `disambiguatedPaths`, a dot is read as nesting, which may be wrong. `report_risk` warns of that, or fails
    // with `inexact.copy.handling.mode=strict`.
    let check = |path: &str| {
        if !is_disambiguated && path.contains('.') {
            connector_support::inexact::report_risk(config, HANDLER, AMBIGUOUS)?;
        }
        Ok::<_, Error>(())
    };

    // One update cannot both shorten an array and change its items, so each truncation is a write of its own.
    for truncation in description.get_array("truncatedArrays").into_iter().flatten() {
        let found = truncation.as_document().and_then(|fields| fields.get_str("field").ok().zip(fields.get("newSize")));
        let (path, size) = found.ok_or_else(|| lacks("truncatedArrays"))?;
        check(path)?;
        // Pushing no items with `$slice` shortens the array. `Write::delta` updates paths of an existing document, and
        // is no upsert.
        writes.push(Write::delta(key.clone(), doc! {"$push": {path: {"$each": [], "$slice": size}}})?);
    }

    for path in description.get_array("removedFields").map_err(|_| lacks("removedFields"))? {
        // `$unset` takes the paths as keys, and ignores their values.
        removed.insert(path.as_str().ok_or_else(|| lacks("removedFields"))?, "");
    }

    let mut update = doc! {"$set": take(&mut description, "updatedFields")?, "$unset": removed};
    // An operator without paths is left out.
    retain(&mut update, &|_, paths| paths.as_document().is_some_and(|paths| !paths.is_empty()));
    update.values().filter_map(Bson::as_document).flat_map(Document::keys).try_for_each(|path| check(path))?;
    if !update.is_empty() {
        writes.push(Write::delta(key, update)?);
    }
    Ok(writes)
}

/// An event of Debezium's MongoDB connector.
fn debezium(operation: &str, key: Document, mut event: Document) -> Result<Write> {
    // An event whose document has its own `_id` needs no key, so the key's error is raised where it is needed.
    let key = key.get_str("id").map_err(|_| lacks("id")).and_then(json::parse).map(|id| doc! {"_id": id});
    if operation == "d" {
        return Write::delete(key?);
    }
    // Older versions of Debezium send an update as a `patch`, which is a whole document or the operators of an oplog
    // entry.
    let is_patch = has(&event, "patch");
    let mut document = take(&mut event, if is_patch { "patch" } else { "after" })?;
    match document.get(ID) {
        Some(id) => Write::replace(doc! {"_id": id}, document),
        None if !is_patch => Write::replace(key?, document),
        None => {
            // `$v` is the version of the oplog's format, and is no operator.
            document.remove("$v");
            let is_valid = !document.is_empty() && document.keys().all(|name| name == "$set" || name == "$unset");
            if is_valid { Write::delta(key?, document) } else { Err(lacks("patch")) }
        }
    }
}

/// Whether it is what Debezium sends for an unchanged TOAST column: a large value that PostgreSQL leaves out of its log.
fn is_unavailable(value: &Bson) -> bool {
    static PLACEHOLDER: LazyLock<Unavailable> = LazyLock::new(|| Unavailable::new("__debezium_unavailable_value"));
    // Converts only the types that the placeholder can have.
    fn plain(value: &Bson) -> Value {
        match value {
            Bson::String(text) => text.as_str().into(),
            Bson::Binary(binary) => Value::Bytes(binary.bytes.clone().into()),
            Bson::Array(items) => Value::Array(items.iter().map(plain).collect()),
            Bson::Document(map) => {
                Value::Map(map.iter().map(|(key, value)| (key.as_str().into(), plain(value))).collect())
            }
            _ => value.as_i64().or(value.as_i32().map(i64::from)).into(),
        }
    }
    PLACEHOLDER.matches(&plain(value))
}

/// An event of a table. Its primary key becomes `_id`.
/// `columns` has the columns of that key, and is empty for a table without one.
fn row(operation: &str, columns: Document, mut event: Document) -> Result<Write> {
    let key = match operation {
        _ if !columns.is_empty() => doc! {"_id": columns.clone()},
        "c" | "r" => doc! {"_id": ObjectId::new()},
        // Without a primary key, the old row's values must find the document.
        _ => take(&mut event, "before")?,
    };
    if operation == "d" {
        return Write::delete(key);
    }

    let mut after = take(&mut event, "after")?;
    // The columns of the primary key are in `_id`, and are not repeated.
    retain(&mut after, &|name, _| !columns.contains_key(name));
    match operation {
        // A snapshot's read has all values, so text that looks like the placeholder is real.
        _ if operation == "r" || !after.values().any(is_unavailable) => Write::replace(key, after),
        // A change of the key arrives as a delete and a create, so no stored document has the missing value.
        "c" => Err(Error::data("the row's key has changed, and a TOAST value is missing; set REPLICA IDENTITY FULL")),
        _ => {
            // The merge keeps the stored values of the unchanged columns. `true` makes it an upsert.
            retain(&mut after, &|_, value| !is_unavailable(value));
            Write::update(key, vec![doc! {"$replaceWith": {"$mergeObjects": ["$$ROOT", {"$literal": after}]}}], true)
        }
    }
}
