//! The step for a connector.
//!
//! Vltava's workers mask secrets in their responses, and Apache Kafka's do not. An export masks them for both. So a
//! mask may stand on either side of a comparison.
//!
//! An *owner* is the named `vltava apply` job or the operator that manages a connector, and a *claim* is its record of
//! that. The claim's `identity` lists the Connect clusters to which the connector was applied. An *adoption* is an
//! owner's first run for an existing connector, and a *transfer* hands a connector to another owner.

use std::collections::BTreeMap;

use config::secrets::{MASK, Masker};

use super::{Action, Ownership, Request, Step, guards, keep_unapplied};
use crate::connect_clusters::urls_of;
use crate::snapshot::ConnectorStatus;
use crate::{Claim, Connector, ConnectorState, ObjectId, Presence, Scrubber, Snapshot};

#[derive(Default)]
pub(crate) struct ConnectorChange {
    /// The whole new configuration.
    pub(crate) config: Option<BTreeMap<String, String>>,
    /// The worker hides values that the document has, and has not compared them.
    pub(crate) has_hidden_values: bool,
    /// Whether the configuration is known to differ.
    pub(crate) differs: bool,
    pub(crate) state: Option<ConnectorState>,
    pub(crate) is_new: bool,
    pub(crate) is_deleted: bool,
    /// Removes the secrets of `config` from a worker's error messages.
    pub(crate) scrubber: Scrubber,
}

/// Fills the step with the differences between a connector and its document.
/// Returns the Connect clusters for the owner's record.
/// `None` if no worker is known, which rejects the step.
pub(super) fn compare(
    step: &mut Step,
    id: &ObjectId,
    desired: &Connector,
    request: &Request,
    snapshot: &Snapshot,
) -> Option<String> {
    if snapshot.connect_url.is_none() {
        step.reject(
            "no Connect worker is known; give its URL with --connect-url, or as `connect.url` in the profile"
                .to_owned(),
        );
        return None;
    }
    let status = snapshot.connectors.get(&id.name);
    if status.is_none() {
        step.action = Action::Create;
        step.change.connector.is_new = true;
    }

    let absent = ConnectorStatus::default();
    let stored = status.unwrap_or(&absent);
    // The new configuration replaces the whole stored one, so a request that only adds starts from the stored keys.
    let mut new = if request.add_only { stored.config.clone() } else { BTreeMap::new() };
    new.extend(desired.config.clone());
    compare_config(step, stored, new, &snapshot.masker);
    if request.owner.is_some() && snapshot.is_adoption(id) {
        guard_adoption(step, id, request);
    }
    compare_state(step, desired.state, status);
    // The identity keeps the claim's other Connect clusters, and gains the worker's.
    snapshot.with_this_cluster(snapshot.claims.get(id))
}

/// Marks each changed or removed key as a risk, and rejects an adoption that removes a key or changes the class.
/// Another class, or fewer keys, suggest another team's connector. Its secrets cannot be read back.
fn guard_adoption(step: &mut Step, id: &ObjectId, request: &Request) {
    for line in step.diff.iter_mut().filter(|line| line.sign != '+') {
        line.risk = Some("takes it from a connector that this owner adopts");
        if line.sign == '-' || line.text.starts_with("connector.class:") {
            step.losses.push(format!("{} `{}`", if line.sign == '-' { "remove" } else { "change" }, line.text));
        }
    }
    // This does nothing without losses, or if the request forces the adoption.
    guards::reject_losses(step, id, request, "choose another name, or add what `vltava export` shows to the document");
}

/// Adds a line for each key that differs, with masked secrets, and stores `new` in the step if it must be sent.
fn compare_config(step: &mut Step, stored: &ConnectorStatus, mut new: BTreeMap<String, String>, masker: &Masker) {
    let old = &stored.config;
    for (key, value) in &mut new {
        let old = old.get(key);
        let shown_old = old.map(|old| masker.mask(key, old));
        let shown_new = masker.mask(key, value);
        match old {
            Some(old) if old == value => {}
            // The document has the mask from an export, which stands for the stored secret.
            Some(old) if shown_old.as_ref() == Some(value) => value.clone_from(old),
            // The worker has masked the stored value, so only its own comparison can tell whether that differs.
            Some(old) if *old == shown_new => compare_secret(step, key, stored),
            _ if value.contains(MASK) => step.reject(format!(
                "{key} has {MASK} from an export; replace it with the secret, or with a config provider's variable"
            )),
            // The worker knows secrets by their keys' types, which this masker may lack. A value with a config
            // provider's `${provider:key}` variable is shown as a plain difference instead.
            Some(old) if old == MASK && !config::has_variable(value) => compare_secret(step, key, stored),
            // The name is that of the step already, and needs no line.
            _ if key == "name" => {}
            _ => step.add_value(key, shown_old.as_deref(), Some(&shown_new), None),
        }
    }
    for (key, value) in old.iter().filter(|(key, _)| !new.contains_key(*key)) {
        step.add_value(key, Some(&masker.mask(key, value)), None, None);
    }
    step.change.connector.differs = step.differs();
    // A secret that could not be compared is no difference, but is sent in case it has changed.
    if step.differs() || step.change.connector.has_hidden_values {
        step.change.connector.scrubber = Scrubber::with_masker(&new, masker);
        step.change.connector.config = Some(new);
    }
}

/// Uses the worker's comparison of a masked key. Without a result, the value counts as hidden.
/// An equal secret is not sent again. The worker would validate it, which fails while the connector's database is down.
fn compare_secret(step: &mut Step, key: &str, stored: &ConnectorStatus) {
    match stored.is_same.get(key) {
        Some(true) => {}
        Some(false) => step.add_line('~', format!("{key}: another secret"), None),
        None => step.change.connector.has_hidden_values = true,
    }
}

/// Compares the target state. `status` is `None` for a new connector.
fn compare_state(step: &mut Step, desired: ConnectorState, status: Option<&ConnectorStatus>) {
    // Connect reports no target state for a connector that is failed, unassigned or restarting.
    let old = status.and_then(|status| status.state);
    let has_failed = status.is_some_and(|status| status.has_failed);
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
    // If the state of an existing connector is unknown, it is set together with any other change.
    if differs || (old.is_none() && status.is_some() && step.differs()) {
        step.change.connector.state = Some(desired);
    }
}

/// Plans the removal of a connector whose document is gone or deselected, from the worker's cluster only.
/// Returns whether the claim is released: it is then deleted, or replaced by `step.remaining_claim`.
pub(super) fn remove(step: &mut Step, id: &ObjectId, claim: &Claim, request: &Request, snapshot: &Snapshot) -> bool {
    // A transfer of a connector without an owner records no Connect cluster, and may have a misspelt name. So only the
    // claim is released, and no connector is deleted.
    if claim.identity.is_empty() {
        return true;
    }
    // A deselected document is in the input, but its label names another Connect cluster. `Orphaned` records that the
    // connector stays without any document.
    let presence = if request.deselected.contains_key(id) { Presence::Declared } else { Presence::Orphaned };
    let remaining = Claim { identity: snapshot.without_this_cluster(claim), presence, ..claim.clone() };
    if remaining.is_orphaned() {
        for url in urls_of(&remaining) {
            step.notes.push(format!(
                "it has no document here and stays at {url}; a run with that --connect-url deletes it, and a \
                 document with strimzi.io/managed: \"false\" releases it"
            ));
        }
    }

    // The owner has not applied it to this Connect cluster, so a connector of the same name here is another one.
    if !snapshot.is_about(claim, id) {
        // `Ownership::Claim` rewrites the claim. Here that updates its `presence`.
        if remaining != *claim {
            step.ownership = Ownership::Claim(remaining);
        }
        return false;
    }
    // The owner has got it by a transfer and has never applied it, so it could not restore its secrets. The connector
    // stays, with a note in the step and an orphaned claim.
    if claim.transfer.is_some() && snapshot.connectors.contains_key(&id.name) {
        keep_unapplied(step, claim);
        return false;
    }
    // If other Connect clusters remain in the claim, the release writes this record instead of deleting it.
    step.remaining_claim = Some(remaining).filter(|claim| !claim.identity.is_empty());
    if snapshot.connectors.contains_key(&id.name) {
        step.action = Action::Remove;
        step.add_line('-', "configuration".to_owned(), Some("deletes the connector"));
        step.change.connector.is_deleted = true;
    }
    true
}
