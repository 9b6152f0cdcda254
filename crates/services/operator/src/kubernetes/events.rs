//! The Events that `kubectl describe` shows for a resource.

use reqwest::Method;
use serde_json::{Value, json};
use tracing::debug;

use super::Api;

/// The API server's limit on the note of an Event in its newer format.
const MAX_MESSAGE_BYTES: usize = 1024;
const COMPONENT: &str = "vltava-operator";

impl Api {
    /// Creates an Event. A failure does not matter, because the resource's status and the operator's log have the same
    /// information. `resource` is the JSON of the resource that the Event is about, and `reason` is a short identifier
    /// of what has happened.
    pub(crate) async fn report(&self, resource: &Value, is_warning: bool, reason: &str, message: &str) {
        let metadata = &resource["metadata"];
        // The precision 0 prints whole seconds.
        let now = format!("{:.0}", crate::now());
        // The API server appends a unique suffix to `generateName`. So each report is a new Event, with a count of 1.
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": { "generateName": format!("{COMPONENT}-") },
            "involvedObject": {
                "apiVersion": resource["apiVersion"], "kind": resource["kind"], "namespace": self.server.namespace,
                "name": metadata["name"], "uid": metadata["uid"],
            },
            "type": if is_warning { "Warning" } else { "Normal" },
            "reason": reason,
            "message": message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)],
            "source": { "component": COMPONENT },
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        if let Err(error) = self.write(Method::POST, &self.url("api/v1", "events"), &event).await {
            debug!("cannot create an Event: {error}");
        }
    }
}
