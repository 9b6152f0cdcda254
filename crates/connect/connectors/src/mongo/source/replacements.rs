//! Reports collections that are dropped, renamed or replaced. Their documents get no events.
//!
//! The stream of one collection ends at such a change. That of a database or a cluster continues, and `pipeline` can hide
//! the event, so a second stream looks for those events alone.

use std::time::Duration;

use connect_api::Config;
use futures_util::TryStreamExt;
use mongodb::bson::{Document, RawDocument, Timestamp, doc};

use super::offset;
use crate::mongo::client::{Client, DriverResult, code};

const MESSAGE: &str = "the collection was dropped, renamed or replaced, and its documents get no records; empty the \
    copies, and copy it again by resetting the offsets with `startup.mode=copy_existing`";
/// The server's code for a start time that has left the oplog.
const HISTORY_LOST: i32 = 286;
const MAX_BATCH_EVENTS: u32 = 100;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Reports that copies differ from a namespace such as `{db: "shop", coll: "prices"}`.
pub(super) fn report(config: &Config, namespace: &RawDocument) {
    let parts = ["db", "coll"].into_iter().filter_map(|part| namespace.get_str(part).ok());
    report_name(config, &Vec::from_iter(parts).join("."));
}

/// Reports the same for all that the stream watches.
pub(super) fn report_all(config: &Config) {
    let parts = ["database", "collection"].into_iter().filter_map(|key| config.get(key));
    report_name(config, &Vec::from_iter(parts).join("."));
}

fn report_name(config: &Config, name: &str) {
    config.warnings().stop_at_difference(&format!("{name} (replaced)"), MESSAGE);
}

/// The second stream.
pub(super) struct Watcher {
    config: Config,
    stages: Vec<Document>,
    /// The stream starts at this time again after an error.
    time: Option<Timestamp>,
}

impl Watcher {
    /// `None` if the task's own stream shows each such change. `token` is where that one starts.
    pub(super) fn new(config: &Config, pipeline: &[Document], token: &RawDocument) -> Option<Watcher> {
        let has_one_collection = config.get("database").and(config.get("collection")).is_some();
        if has_one_collection || pipeline.is_empty() {
            return None;
        }

        // A rename concerns two collections, apart from the temporary one of `$out`.
        let mut stages = vec![
            doc! {"$match": {"operationType": {"$in": ["drop", "rename"]}}},
            doc! {"$project": {"both": ["$ns", {"$ifNull": ["$to", "$ns"]}]}},
        ];
        // Only the conditions on the namespace say which collections `pipeline` selects.
        // Only the leading `$match` stages count, because a later one may see changed fields.
        let conditions = pipeline.iter().map_while(|stage| stage.get_document("$match").ok()).flatten();
        let on_namespace =
            conditions.filter_map(|(path, condition)| Some((path.strip_prefix("ns.")?.to_owned(), condition.clone())));
        let mut selected = Vec::from_iter(on_namespace.map(|(part, condition)| doc! {part: condition}));
        selected.push(doc! {"coll": {"$not": {"$regex": r"^tmp\.agg_out\."}}});
        stages.push(doc! {"$match": {"both": {"$elemMatch": {"$and": selected}}}});
        Some(Watcher { config: config.clone(), stages, time: offset::time(token) })
    }

    /// Watches until the task ends, and opens the stream again whenever it closes or fails.
    pub(super) async fn run(mut self, client: Client) {
        let mut retrying = self.config.warnings().retrying_in_background("watch for dropped collections");
        loop {
            match self.watch(&client, || retrying.succeeded()).await {
                // The task's own stream reports the gap.
                Err(error) if code(&error) == HISTORY_LOST => self.time = None,
                Err(error) => retrying.failed(error),
                // The database was dropped. The next stream starts just after that, or it would end at the same event.
                Ok(()) => {
                    self.time = self.time.map(|time| Timestamp { increment: time.increment.saturating_add(1), ..time })
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads one stream until the server closes it, and reports the collections in its events.
    /// It calls `on_response` for each batch that arrives, even an empty one.
    async fn watch(&mut self, client: &Client, mut on_response: impl FnMut()) -> DriverResult<()> {
        let database = self.config.get("database");
        let mut options = doc! {"allChangesForCluster": database.is_none()};
        options.extend(self.time.map(|time| ("startAtOperationTime".to_owned(), time.into())));
        let pipeline = [&[doc! {"$changeStream": options}], &self.stages[..]].concat();
        // An aggregation over a whole database or cluster has 1 as its target, and that over a cluster must run on the
        // database `admin`. With a first batch of size 0, this command only opens the cursor.
        let command = doc! {"aggregate": 1, "pipeline": pipeline, "cursor": {"batchSize": 0}};
        // The server waits this long for events before it sends an empty batch.
        let wait = Some(self.config.millis("poll.await.time.ms"));
        let mut cursor = client.cursor(database.unwrap_or("admin"), command, MAX_BATCH_EVENTS, wait).await?;

        // `within` limits the wait for a response.
        while let Some(response) = client.within(cursor.try_next()).await? {
            on_response();
            let events = response.doc_slices()?.into_iter().filter_map(|event| event.ok()?.as_document());
            // `stages` has reduced each event to `both`: the old and the new namespace of a rename, or twice that of a
            // drop.
            let pairs = events.filter_map(|event| event.get_array("both").ok());
            for namespace in pairs.flatten().filter_map(|namespace| namespace.ok()?.as_document()) {
                if !is_temporary(namespace) {
                    report(&self.config, namespace);
                }
            }
            // The resume token has the time of the batch's end, which advances without events too. The time is kept, so
            // that the stream continues there after an error.
            let token = response
                .as_raw_document()
                .get_document("cursor")
                .and_then(|cursor| cursor.get_document("postBatchResumeToken"));
            self.time = token.ok().and_then(offset::time).or(self.time);
        }
        Ok(())
    }
}

/// Whether it is the collection that `$out` fills and then renames.
pub(super) fn is_temporary(namespace: &RawDocument) -> bool {
    namespace.get_str("coll").is_ok_and(|name| name.starts_with("tmp.agg_out."))
}
