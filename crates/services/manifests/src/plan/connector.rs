//! The step for a connector.
//!
//! Vltava's workers mask secrets in their responses, and Apache Kafka's do not. An export masks them for both. So a
//! mask may stand on either side of a comparison.

use std::collections::BTreeMap;

use config::secrets::{MASK, Masker};

use super::{Action, Request, Step, fingerprint};
use crate::snapshot::ConnectorStatus;
use crate::{Claim, Connector, ConnectorState, ObjectId, Snapshot};

#[derive(Default)]
pub(crate) struct ConnectorChange {
    /// The whole new configuration.
    pub(crate) config: Option<BTreeMap<String, String>>,
    /// The worker hides values that the document has, and no fingerprint shows that they are the same.
    pub(crate) has_hidden_values: bool,
    /// Whether the configuration has a visible difference.
    pub(crate) differs: bool,
    pub(crate) state: Option<ConnectorState>,
    pub(crate) is_new: bool,
    pub(crate) is_deleted: bool,
}

/// Returns the worker's URL for the owner's record.
pub(super) fn compare(
    step: &mut Step,
    id: &ObjectId,
    desired: &Connector,
    request: &Request,
    snapshot: &Snapshot,
) -> Option<String> {
    if snapshot.connect_url.is_none() {
        step.reject("no Connect worker is known; give its URL with --connect-url".to_owned());
        return None;
    }
    let status = snapshot.connectors.get(&id.name);
    if status.is_none() {
        step.action = Action::Create;
        step.change.connector.is_new = true;
    }

    let absent = BTreeMap::new();
    let old = status.map_or(&absent, |it| &it.config);
    let mut new = if request.add_only { old.clone() } else { BTreeMap::new() };
    new.extend(desired.config.clone());
    compare_config(step, old, new, &snapshot.masker);
    compare_fingerprint(step, id, request, snapshot);
    compare_state(step, desired.state, status);
    snapshot.connect_url.clone()
}

fn compare_config(step: &mut Step, old: &BTreeMap<String, String>, mut new: BTreeMap<String, String>, masker: &Masker) {
    for (key, value) in &mut new {
        let old = old.get(key);
        let shown_old = old.map(|old| masker.mask(key, old));
        let shown_new = masker.mask(key, value);
        match old {
            Some(old) if old == value => {}
            Some(old) if shown_old.as_ref() == Some(value) => value.clone_from(old),
            Some(old) if *old == shown_new => step.change.connector.has_hidden_values = true,
            _ if value.contains(MASK) => step.reject(format!(
                "{key} has {MASK} from an export; replace it with the secret, or with a config provider's variable"
            )),
            // The worker knows secrets by their keys' types, which this masker may lack.
            Some(old) if old == MASK && !config::has_variable(value) => step.change.connector.has_hidden_values = true,
            _ if key == "name" => {}
            _ => step.add_value(key, shown_old.as_deref(), Some(&shown_new), None),
        }
    }
    for (key, value) in old.iter().filter(|(key, _)| !new.contains_key(*key)) {
        step.add_value(key, Some(&masker.mask(key, value)), None, None);
    }
    step.change.connector.differs = step.differs();
    if step.differs() || step.change.connector.has_hidden_values {
        step.change.connector.config = Some(new);
    }
}

/// Does not resend a configuration that the owner has sent already. The worker would validate it, which fails while
/// the connector's database is down.
fn compare_fingerprint(step: &mut Step, id: &ObjectId, request: &Request, snapshot: &Snapshot) {
    let change = &mut step.change.connector;
    let Some(config) = &change.config else { return };
    let text = serde_json::json!([snapshot.connect_url, config]).to_string();
    if !change.differs && fingerprint::recorded(&text, id, snapshot).is_some() {
        change.has_hidden_values = false;
        change.config = None;
    } else if request.owner.is_some() {
        step.change.fingerprint = Some(fingerprint::of(&text, id, snapshot));
    }
}

fn compare_state(step: &mut Step, desired: ConnectorState, status: Option<&ConnectorStatus>) {
    let old = status.and_then(|it| it.state);
    let has_failed = status.is_some_and(|it| it.has_failed);
    if has_failed {
        step.notes.push("it has failed; `vltava connect status` shows why".to_owned());
    }

    // A failed connector keeps that status when it is paused, so only stopping it is a visible change.
    let differs = match old {
        Some(old) => old != desired,
        None => desired == ConnectorState::Stopped || (desired == ConnectorState::Paused && !has_failed),
    };
    if differs {
        step.add_value("state", old.map(ConnectorState::name), Some(desired.name()), None);
    }
    if differs || (old.is_none() && status.is_some() && step.differs()) {
        step.change.connector.state = Some(desired);
    }
}

/// Returns whether the owner's record is deleted.
pub(super) fn remove(step: &mut Step, id: &ObjectId, claim: &Claim, snapshot: &Snapshot) -> bool {
    // Another Connect cluster may have a connector of the same name.
    if snapshot.connect_url.as_ref() != Some(&claim.identity) {
        let url = &claim.identity;
        step.notes.push(format!("it has no document here and stays; a run with --connect-url {url} deletes it"));
        return false;
    }
    if snapshot.connectors.contains_key(&id.name) {
        step.action = Action::Remove;
        step.change.connector.is_deleted = true;
    }
    true
}
