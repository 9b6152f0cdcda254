//! Waits for the connector's running commands. The server finishes a write even if its client has gone, so an earlier
//! task's command could otherwise replace a newer document.

use std::time::Duration;

use connect_api::{Config, Error, Result};
use mongodb::bson::{Document, doc};
use tokio::time::Instant;

use crate::mongo::client::{Client, URI};

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the current commands with this `comment` have ended. The connector puts it into its commands to
/// recognize them. Listing a user's own commands needs no privilege.
pub(super) async fn wait(client: &Client, config: &Config, comment: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let mut filter = doc! {"command.comment": comment};
    while Instant::now() < deadline {
        let group = doc! {"$group": {"_id": null, "ids": {"$push": "$opid"}}};
        // With `localOps`, a `mongos` lists its own commands instead of those on the shards.
        let pipeline = vec![doc! {"$currentOp": {"localOps": true}}, doc! {"$match": &filter}, group];
        let command = doc! {"aggregate": 1, "pipeline": pipeline, "cursor": {}};
        // `if_allowed` returns `None` after any error that is not transient.
        let Some(response) = client.if_allowed("admin", command).await? else {
            let message = "the server rejects `$currentOp`, so a stalled write of an earlier task could replace a newer \
                document; check `server.api.strict`";
            // This warns and continues without the wait. It fails only with `inexact.copy.handling.mode=strict`.
            return connector_support::inexact::report_risk(config, &format!("{URI} ($currentOp)"), message);
        };

        let batch =
            response.get_document("cursor").and_then(|cursor| cursor.get_array("firstBatch")).map_err(Error::failed)?;
        // `$group` yields no document if no command matches.
        let Ok(running) = batch.get_document(0) else { return Ok(()) };
        // Later rounds look only for these commands. The connector's other tasks keep starting new ones with the same
        // comment.
        filter.insert("opid", doc! {"$in": Document::try_from(running).map_err(Error::failed)?.remove("ids")});
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::failed(format!(
        "an earlier write with the comment `{comment}` is still running; check `db.currentOp()`"
    )))
}
