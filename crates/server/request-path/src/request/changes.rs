//! `PendingChanges`: what a request wants to change, until its response says what became of it.
//!
//! The node that the client is connected to records a change. It knows the client, whichever software the controller runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::node::Node;
use config::key;
use traffic::changes::{Change, kind, outcome};
use types::{CHANGE_HISTORY, ErrorCode};

use super::Context;

/// The changes of one request. A gap stands for further ones.
const MAX_CHANGES: usize = 20_000;

/// The changes of one request, each under a key by which the response names it.
///
/// Dropping it records the rest as unconfirmed: a client that disconnects does not take its request back.
pub struct PendingChanges {
    node: Arc<Node>,
    /// The caller and the time.
    caller: Change,
    was_enabled: bool,
    changes: BTreeMap<String, Change>,
    is_truncated: bool,
}

impl Context {
    /// Whether the history is on.
    pub fn keeps_history(&self) -> bool {
        self.node.is_on(key!("vltava.history.enable"))
    }

    /// Starts to record a request. `None` if another node does that, or the cluster sends the request itself.
    ///
    /// The changes count if the history is on before or after the request, so turning it on or off is recorded.
    pub fn begin_changes(&self) -> Option<PendingChanges> {
        if self.is_forwarded() || (self.session.is_for_controllers() && self.is_from_node()) {
            return None;
        }
        let caller = Change {
            at_ms: self.node.clock.now_ms(),
            user: self.principal()?.to_string(),
            address: self.host().to_canonical().to_string(),
            client: broker_state::activity::shortened(self.client_id()).to_owned(),
            ..Change::default()
        };
        let was_enabled = self.keeps_history();
        Some(PendingChanges {
            node: self.node.clone(),
            caller,
            was_enabled,
            changes: BTreeMap::new(),
            is_truncated: false,
        })
    }
}

/// The key of a partition's value in a change.
pub fn partition_key(partition: i32) -> String {
    format!("partition {partition}")
}

impl PendingChanges {
    /// The change under this key, which is added if it is new. `None` beyond the limit.
    pub fn change(&mut self, key: &str, action: &str, kind: &str, name: &str) -> Option<&mut Change> {
        if self.changes.len() >= MAX_CHANGES && !self.changes.contains_key(key) {
            self.is_truncated = true;
            return None;
        }
        let name = broker_state::activity::shortened(name);
        Some(self.changes.entry(key.to_owned()).or_insert_with(|| Change::new(action, kind, name)))
    }

    /// Records the change under this key, unless the error code says that it was not made for an ordinary reason.
    pub fn settle(&mut self, key: &str, code: i16) {
        if let Some(change) = self.changes.remove(key) {
            self.record(change, code);
        }
    }

    /// The same for a change with a value for each partition, and an error code for each.
    pub fn settle_partitions(&mut self, key: &str, codes: &mut dyn Iterator<Item = (i32, i16)>) {
        let Some(mut all) = self.changes.remove(key) else { return };
        let mut before = std::mem::take(&mut all.before);
        let mut after = std::mem::take(&mut all.after);

        let mut by_code: BTreeMap<i16, Change> = BTreeMap::new();
        for (partition, code) in codes {
            let key = partition_key(partition);
            let part = by_code.entry(code).or_insert_with(|| all.clone());
            part.before.extend(before.remove_entry(&key));
            part.after.extend(after.remove_entry(&key));
        }
        for (code, part) in by_code {
            // Partitions that already had their values have not changed.
            if code != 0 || !part.before.is_empty() || !part.after.is_empty() {
                self.record(part, code);
            }
        }
    }

    /// Settles all remaining changes with one error code.
    pub fn settle_all(&mut self, code: i16) {
        for change in std::mem::take(&mut self.changes).into_values() {
            self.record(change, code);
        }
    }

    /// Records a change at once.
    pub fn record(&self, change: Change, code: i16) {
        let Some(outcome) = outcome_of(ErrorCode::from_code(code)) else { return };
        let is_empty = change.action == "alter" && change.before.is_empty() && change.after.is_empty();
        if outcome == outcome::DONE && is_empty {
            return;
        }

        let Change { at_ms, user, address, client, .. } = self.caller.clone();
        let gap = gap_of(&change).filter(|_| outcome != outcome::DENIED);
        self.add(Change { at_ms, user, address, client, outcome: outcome.to_owned(), ..change });
        if let Some(cause) = gap {
            self.add(Change::gap(cause, at_ms));
        }
    }

    fn add(&self, change: Change) {
        if self.was_enabled || self.node.is_on(key!("vltava.history.enable")) {
            self.node.activity.changes.add(change, self.node.clock.now_ms());
        }
    }
}

impl Drop for PendingChanges {
    fn drop(&mut self) {
        self.settle_all(ErrorCode::RequestTimedOut.code());
        if self.is_truncated {
            self.add(Change::gap(&format!("a request had more than {MAX_CHANGES} changes"), self.caller.at_ms));
        }
    }
}

/// Why a change leaves the history itself incomplete.
fn gap_of(change: &Change) -> Option<&'static str> {
    let key = key!("vltava.history.enable");
    let was_on = change.before.get(key).is_some_and(|value| value == "true");
    match change.after.get(key) {
        _ if change.kind == kind::TOPIC && change.name == CHANGE_HISTORY && change.action == "delete" => {
            Some("the earlier history was deleted")
        }
        Some(value) if value == "true" => Some("the history may have been off before this time"),
        Some(_) => Some("the history was turned off"),
        None => was_on.then_some("the history may be off from this time on"),
    }
}

fn outcome_of(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::None => Some(outcome::DONE),
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::PolicyViolation => Some(outcome::DENIED),
        // A controller or coordinator that loses its role may have appended the change before.
        ErrorCode::RequestTimedOut
        | ErrorCode::NotController
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::UnknownServerError => Some(outcome::UNCONFIRMED),
        _ => None,
    }
}
