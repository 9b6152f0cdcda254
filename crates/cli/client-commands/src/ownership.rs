//! Warns that an object which was changed by hand has an owner, who will undo the change.
//!
//! The change has been made by then, and its report is complete without the owners. So the lookup uses an `unrecorded`
//! client, whose failures the report does not list. `Owners::visible` is empty if the caller cannot read the owners.

use activity::owners::{Credential, Owners};
pub use activity::owners::{TOPIC, USER};
use vltava_client::Admin;

/// Warns of a change that the object's owner does not undo, so that its runs fail. `remedy` continues "until".
/// An owner is the run of `vltava apply` or the operator that manages an object, and a claim is its record of that.
pub async fn warn_of_conflict(admin: &Admin, kind: &'static str, name: &str, remedy: &str) {
    let owners = Owners::visible(&admin.unrecorded()).await;
    // An orphaned claim has no document any more, so the owner's runs do not compare the object.
    let Some(claim) = owners.claim_on(kind, name).filter(|claim| !claim.is_orphaned()) else { return };
    let name = name.strip_prefix("User:").unwrap_or(name);
    let warning = format!("{kind} {name} belongs to the owner {}, whose runs can fail until {remedy}", claim.owner);
    terminal::warn(&terminal::visible(&warning));
}

/// Warns after a user's password was set by hand. An owner reads the password from a Kubernetes-style Secret, and
/// does not overwrite one that was set by hand, because that may have replaced a leaked one.
pub async fn warn_of_password(admin: &Admin, user: &str) {
    let principal = format!("User:{user}");
    let owners = Owners::visible(&admin.unrecorded()).await;
    let Some(claim) = owners.claim_on(USER, &principal) else { return };
    // The condition means that the owner has given the user a password, and still has the user's document. Otherwise
    // `claim.warning` is the general warning that the owner undoes the change, or `None` if it only reserves the name.
    let warning = if claim.credential == Some(Credential::Password) && !claim.is_orphaned() {
        let owner = &claim.owner;
        Some(format!("user {user} belongs to the owner {owner}, whose runs fail until its Secret has the new password"))
    } else {
        claim.warning(USER, &principal)
    };
    if let Some(warning) = warning {
        terminal::warn(&terminal::visible(&warning));
    }
}

/// Warns for each of these objects that its owner undoes a change by hand. An object without an owner, or whose name is
/// only reserved, gets no warning. `names` are topics, or principals such as `User:alice`.
pub async fn warn(admin: &Admin, kind: &'static str, mut names: Vec<String>) {
    if names.is_empty() {
        return;
    }
    names.sort();
    names.dedup();
    let owners = Owners::visible(&admin.unrecorded()).await;
    for warning in names.iter().filter_map(|name| owners.claim_on(kind, name)?.warning(kind, name)) {
        terminal::warn(&terminal::visible(&warning));
    }
}
