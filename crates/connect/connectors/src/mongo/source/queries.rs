//! The aggregations that read the change stream and the existing documents.

use std::collections::{BTreeMap, VecDeque};

use connect_api::{Config, ConfigError, Error, Pattern, Result};
use futures_util::TryStreamExt;
use mongodb::bson::oid::ObjectId;
use mongodb::bson::{Bson, Document, RawArray, RawDocument, Timestamp, doc};
use mongodb::raw_batch_cursor::RawBatchCursor;

use super::fragments::SPLIT_STAGE;
use super::keys::{BEFORE, COPY_DISK, COPY_PIPELINE, COPY_REGEX, DOCUMENT_KEY, EXPANDED, FULL, FULL_ONLY, START_TIME};
use crate::mongo::client::{Client, DriverResult, Topology, code, failure, first_document};
use crate::mongo::{ID, Namespace, document, documents, encode, json};

const NOT_SUPPORTED_ON_VIEW: i32 = 167;

/// Where a change stream starts.
pub(super) enum Start<'a> {
    Now,
    At(Timestamp),
    After(&'a RawDocument),
}

pub(super) struct Queries {
    config: Config,
    pub pipeline: Vec<Document>,
    copy_pipeline: Vec<Document>,
    /// The pattern for the `DATABASE.COLLECTION` names to copy. Without one, all are copied.
    copied: Option<Pattern>,
    collation: Document,
    batch_size: u32,
    /// The paths in the document key of each collection that is sharded by more than `_id`.
    key_paths: BTreeMap<Namespace, Vec<String>>,
    pub start_time: Option<Timestamp>,
}

/// Seconds since 1970, ISO 8601, or a timestamp in Extended JSON.
fn parse_time(text: &str) -> Result<Timestamp, ConfigError> {
    let seconds = text.parse().ok().or_else(|| text.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok());
    let time = seconds.map(|time| Timestamp { time, increment: 0 }).or_else(|| json::parse(text).ok()?.as_timestamp());
    time.ok_or_else(|| ConfigError::new(START_TIME, "use seconds since 1970, or a time such as 2025-01-31T12:00:00Z"))
}

impl Queries {
    pub(super) fn new(config: &Config) -> Result<Queries, ConfigError> {
        // A `Pattern` matches whole names, but this one may match any part.
        let copied = config.get(COPY_REGEX).map(|regex| Pattern::new(&format!(".*(?:{regex}).*"))).transpose();
        let sizes = ["batch.size", "poll.max.batch.size"].map(|key| config.count(key) as u32);
        let start_time = config.get(START_TIME).filter(|_| config.text("startup.mode") == "timestamp");
        Ok(Queries {
            config: config.clone(),
            pipeline: documents(config, "pipeline")?,
            copy_pipeline: documents(config, COPY_PIPELINE)?,
            copied: copied.map_err(|why| ConfigError::new(COPY_REGEX, why))?,
            collation: document(config, "collation")?,
            // The smaller of the two limits applies. Only `batch.size` can be 0, which means no limit.
            batch_size: sizes.into_iter().filter(|size| *size > 0).min().unwrap_or(1),
            key_paths: BTreeMap::new(),
            start_time: start_time.map(parse_time).transpose()?,
        })
    }

    /// Whether the pipeline makes the server split events above 16 MiB into fragments.
    pub(super) fn splits_events(&self) -> bool {
        self.pipeline.last().is_some_and(|stage| stage.contains_key(SPLIT_STAGE))
    }

    /// Opens the change stream. The first batch is empty, so its token is the stream's start.
    pub(super) async fn watch(&self, client: &Client, start: Start<'_>) -> DriverResult<RawBatchCursor> {
        let config = &self.config;
        let mut options = match start {
            Start::Now => doc! {},
            Start::At(time) => doc! {"startAtOperationTime": time},
            Start::After(token) => doc! {"startAfter": Document::try_from(token)?},
        };

        // If only documents are published, an update needs its whole document.
        let full = if config.flag(FULL_ONLY) { "updateLookup" } else { config.text(FULL) };
        for (name, value) in [("fullDocument", full), ("fullDocumentBeforeChange", config.text(BEFORE))] {
            if !matches!(value, "" | "default") {
                options.insert(name, value);
            }
        }

        let database = config.get("database");
        for (name, is_set) in
            [("allChangesForCluster", database.is_none()), ("showExpandedEvents", config.flag(EXPANDED))]
        {
            if is_set {
                options.insert(name, true);
            }
        }

        // An aggregation over a whole database or cluster has 1 as its target. That of a cluster runs on `admin`.
        let target = database.and(config.get("collection")).map_or(Bson::Int32(1), Bson::from);
        let pipeline = [&[doc! {"$changeStream": options}], &self.pipeline[..]].concat();
        let mut command = doc! {"aggregate": target, "pipeline": pipeline, "cursor": {"batchSize": 0}};
        if !self.collation.is_empty() {
            command.insert("collation", self.collation.clone());
        }
        let wait = Some(config.millis("poll.await.time.ms"));
        client.cursor(database.unwrap_or("admin"), command, self.batch_size, wait).await
    }

    /// Reads a collection's existing documents, each in the shape of a change stream's insert event. `after` is the
    /// cluster time at the start of the copy. Even on a secondary, the documents have all changes up to then.
    pub(super) async fn copy(
        &self,
        client: &Client,
        namespace: &Namespace,
        after: Timestamp,
    ) -> DriverResult<RawBatchCursor> {
        let (database, collection) = namespace;
        // The user's stages for the copy see the plain documents. Those of `self.pipeline` come later, and see events.
        let mut pipeline = self.copy_pipeline.clone();
        pipeline.push(doc! {"$replaceWith": {
            "_id": {"_id": "$_id", "copyingData": true},
            "operationType": "insert",
            "documentKey": self.document_key(namespace),
            "fullDocument": "$$ROOT",
            "ns": {"$literal": {"db": database, "coll": collection}},
        }});
        // The stream's pipeline applies to the copy too, but only a change stream can split events.
        if !self.pipeline.is_empty() {
            pipeline.extend(self.pipeline.iter().filter(|stage| !stage.contains_key(SPLIT_STAGE)).cloned());
            // This moves `ns` behind the fields that the pipeline adds, as in the events of MongoDB's Java connector.
            let move_back = doc! {"$replaceWith": {"$mergeObjects": ["$$ROOT", {"ns": "$__"}]}};
            pipeline.extend([doc! {"$set": {"__": "$ns"}}, doc! {"$unset": "ns"}, move_back, doc! {"$unset": "__"}]);
        }
        // The command's own batch is empty. The cursor fetches the documents, `self.batch_size` at a time.
        let command = doc! {
            "aggregate": collection,
            "pipeline": pipeline,
            "cursor": {"batchSize": 0},
            "allowDiskUse": self.config.flag(COPY_DISK),
            "readConcern": {"level": "majority", "afterClusterTime": after},
        };
        if let Some(collation) = self.copy_collation() {
            let mut collated = command.clone();
            collated.insert("collation", collation);
            // `None` sets no wait for new data, which only a stream needs.
            match client.cursor(database, collated, self.batch_size, None).await {
                // A view allows only its own collation, so the command is repeated without one. A view has no change
                // stream whose selection the copy would have to match.
                Err(error) if code(&error) == NOT_SUPPORTED_ON_VIEW => {}
                outcome => return outcome,
            }
        }
        client.cursor(database, command, self.batch_size, None).await
    }

    /// An event's document key has the shard key. A copied document needs the same key, or its changes could be in
    /// another partition and overtake it.
    pub(super) async fn read_shard_keys(&mut self, client: &Client, all: &VecDeque<Namespace>) -> Result<()> {
        for namespace in all {
            let name = format!("{}.{}", namespace.0, namespace.1);
            let find = doc! {"find": "collections", "filter": {"_id": &name}, "projection": {"key": 1}};
            // `if_allowed` runs a command on this database, and returns `None` after any error that is not transient.
            let Some(response) = client.if_allowed("config", find).await? else {
                let message = "a copied document's key lacks the shard key, so its changes can be in another partition; \
                    grant `read` on the database `config`, or use `output.schema.key`";
                self.config.warnings().warn(DOCUMENT_KEY, message);
                break;
            };
            // A collection that is not sharded has no entry.
            let Some(key) = first_document(&response).and_then(|collection| collection.get_document("key").ok()) else {
                continue;
            };

            let mut paths = Vec::from_iter(key.iter().flatten().map(|(path, _)| path.as_str().to_owned()));
            if paths.iter().all(|path| path != ID) {
                paths.push(ID.to_owned());
            }
            if paths.len() > 1 {
                let message = "a document whose shard key changes gets another key, and its records can then be read out \
                    of order; if that happens, use `output.schema.key` with `documentKey._id`";
                self.config.warnings().warn(&format!("{name} (shard key)"), message);
                self.key_paths.insert(namespace.clone(), paths);
            }
        }
        Ok(())
    }

    /// As in an event, a path is one name with dots, and a missing field is left out.
    fn document_key(&self, namespace: &Namespace) -> Document {
        let Some(paths) = self.key_paths.get(namespace) else { return doc! {"_id": "$_id"} };
        let pairs = Vec::from_iter(paths.iter().map(|path| doc! {"k": path, "v": format!("${path}")}));
        doc! {"$arrayToObject": {"$filter": {"input": pairs, "cond": {"$ne": [{"$type": "$$this.v"}, "missing"]}}}}
    }

    /// The name or the pattern in the configuration, if no collection has it. A stream waits for one without an error.
    /// `None` also if the collections cannot be listed.
    pub(super) async fn missing(&self, client: &Client) -> Option<String> {
        let database = self.config.get("database");
        let only = self.config.get("collection");
        if let Some(database) = database
            && collections(client, database, only).await.ok()?.is_empty()
        {
            return Some(format!("{database}.{}", only.unwrap_or("*")));
        }
        // The pattern matters only if the source copies the existing documents.
        let pattern = self.config.get(COPY_REGEX).filter(|_| super::keys::copies(&self.config))?;
        self.namespaces(client).await.ok()?.is_empty().then(|| format!("`{COPY_REGEX}={pattern}`"))
    }

    /// `pipeline` must select the same documents as in the stream, which ignores a collection's default collation.
    /// The copy's own stages keep that default unless `collation` is set.
    fn copy_collation(&self) -> Option<Document> {
        match self.collation.is_empty() {
            _ if self.pipeline.is_empty() => None,
            // `simple` compares bytes, as the stream does without a collation.
            true => self.copy_pipeline.is_empty().then(|| doc! {"locale": "simple"}),
            false => Some(self.collation.clone()),
        }
    }

    /// The collections to copy.
    /// They are sorted, so that the caller can search them.
    pub(super) async fn namespaces(&self, client: &Client) -> Result<VecDeque<Namespace>> {
        let databases = match self.config.get("database") {
            Some(name) => vec![name.to_owned()],
            None => databases(client).await?,
        };
        let mut found = VecDeque::new();
        for database in databases {
            let only = self.config.get("database").and(self.config.get("collection"));
            for (name, has_changes) in collections(client, &database, only).await.map_err(failure)? {
                if self.copied.as_ref().map_or(Ok(true), |pattern| pattern.matches(&format!("{database}.{name}")))? {
                    if !has_changes {
                        let message =
                            format!("{database}.{name} is a view or a time series, so only its copy has events");
                        self.config.warnings().warn("collection", message);
                    }
                    found.push_back((database.clone(), name));
                }
            }
        }
        found.make_contiguous().sort();
        Ok(found)
    }
}

/// The names in a list, each with whether it is a plain collection.
fn names(list: &RawArray) -> impl Iterator<Item = (String, bool)> {
    let entries = list.into_iter().filter_map(|entry| entry.ok()?.as_document());
    entries.filter_map(|entry| {
        Some((entry.get_str("name").ok()?.to_owned(), entry.get_str("type").ok() == Some("collection")))
    })
}

async fn databases(client: &Client) -> Result<Vec<String>> {
    // `None` means no session, which only a retryable write needs.
    let response =
        client.command("admin", encode(&doc! {"listDatabases": 1, "nameOnly": true})?, None).await.map_err(failure)?;
    let all = names(response.get_array("databases").map_err(Error::failed)?).map(|(name, _)| name);
    Ok(all.filter(|name| !matches!(name.as_str(), "admin" | "config" | "local")).collect())
}

/// The collections of a database, or `only` that one, without the system's. The flag is false for a view or a time
/// series.
async fn collections(client: &Client, database: &str, only: Option<&str>) -> DriverResult<Vec<(String, bool)>> {
    let filter = only.map(|name| doc! {"name": name}).unwrap_or_default();
    let command = doc! {"listCollections": 1, "nameOnly": true, "authorizedCollections": true, "filter": filter};
    // A batch size of 0 leaves the size to the server.
    let mut cursor = client.cursor(database, command, 0, None).await?;
    let mut found = Vec::new();
    while let Some(batch) = cursor.try_next().await? {
        found.extend(names(batch.doc_slices()?).filter(|(name, _)| !name.starts_with("system.")));
    }
    Ok(found)
}

/// The start of the oplog, if the user may read it, and whether that entry has initiated the replica set.
pub(super) async fn oldest_change(client: &Client) -> Result<Option<(Timestamp, bool)>> {
    let find = doc! {"find": "oplog.rs", "limit": 1, "projection": {"ts": 1, "o.msg": 1}};
    Ok(client.if_allowed("local", find).await?.and_then(|response| {
        let entry = first_document(&response)?;
        let message = entry.get_document("o").and_then(|operation| operation.get_str("msg"));
        Some((entry.get_timestamp("ts").ok()?, message.ok() == Some("initiating set")))
    }))
}

/// When the replica set was initiated. Once that has left the oplog, the server itself rejects older tokens.
/// It is `None` then, and if the time is not available. The oplog is the log of changes that streams read.
pub(super) async fn initiation(client: &Client) -> Result<Option<Timestamp>> {
    if let Some((time, is_initiation)) = oldest_change(client).await? {
        return Ok(is_initiation.then_some(time));
    }
    let created = |id: ObjectId| Some(Timestamp { time: u32::from_be_bytes(*id.bytes().first_chunk()?), increment: 0 });
    // An id starts with the second of its creation. `mongos` shows no oplog and no replica set, but the cluster's id.
    if client.topology().await? == Topology::Sharded {
        let response = client.if_allowed("config", doc! {"find": "version", "limit": 1}).await?;
        return Ok(response.and_then(|response| created(first_document(&response)?.get_object_id("clusterId").ok()?)));
    }
    // `$replData` is undocumented, so it may be absent.
    let response = client.if_allowed("admin", doc! {"ping": 1, "$replData": 1}).await?;
    Ok(response.and_then(|document| {
        created(document.get_document("$replData").and_then(|data| data.get_object_id("replicaSetId")).ok()?)
    }))
}
