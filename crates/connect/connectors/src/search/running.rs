//! Waits for the bulk requests that Elasticsearch or OpenSearch is executing. They cannot be cancelled, but the API
//! `_tasks` lists them. A task in this file is one of the server, and not one of Connect.

use std::collections::HashSet;
use std::time::Duration;

use connect_api::{Error, Result};
use reqwest::Method;
use serde_json::Value;
use tokio::time::Instant;

use super::server::Server;

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const QUERY: [(&str, &str); 3] = [("actions", "indices:data/write/bulk*"), ("detailed", "true"), ("group_by", "none")];

/// Waits until the current bulk requests for `index` have ended, so that an old write cannot follow a later delete and
/// restore the document. Returns false if the server does not list its tasks, and fails after `TIMEOUT`.
pub(super) async fn wait(server: &Server, index: &str) -> Result<bool> {
    let deadline = Instant::now() + TIMEOUT;
    // The ids of the tasks to wait for. The first complete list decides them, so that later requests cannot prolong the
    // wait. Each further list removes those that have ended, and adds the children of the listed ones.
    let mut older = None::<HashSet<String>>;
    while Instant::now() < deadline {
        // The request has an empty body.
        let list = server.request(Method::GET, &["_tasks"], Vec::new(), &QUERY).await?.body;
        let Some(tasks) = list["tasks"].as_array() else { return Ok(false) };
        // A list with failures may omit a running request, so it is ignored.
        if list["node_failures"][0].is_null() && list["task_failures"][0].is_null() {
            let is_older = |task: &&Value| match &older {
                // The description names the index or an alias, and the sink's aliases start with the name of their
                // index. A task without a description could concern any index.
                None => task["description"].as_str().is_none_or(|description| description.contains(index)),
                // The node that has received a request starts a child task for each shard, which can outlive its
                // parent.
                Some(ids) => {
                    ids.contains(&id(task))
                        || task["parent_task_id"].as_str().is_some_and(|parent| ids.contains(parent))
                }
            };
            let running: HashSet<_> = tasks.iter().filter(is_older).map(id).collect();
            if running.is_empty() {
                return Ok(true);
            }
            older = Some(running);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::failed(format!(
        "an earlier bulk request for {index} may still be running, and could restore a deleted document; check the \
         cluster with `GET _tasks?actions=*bulk*&detailed`"
    )))
}

/// A task's id in the form that `parent_task_id` has.
fn id(task: &Value) -> String {
    format!("{}:{}", task["node"].as_str().unwrap_or_default(), task["id"])
}
