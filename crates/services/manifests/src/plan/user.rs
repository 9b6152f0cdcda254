//! The step for a user: its SCRAM credentials, its ACLs and its quotas.

use security::Acl;
use vltava_client::{ScramMechanism, Secret};

use super::{Action, Request, Step, doubt};
use crate::document::{QUOTAS, acl};
use crate::snapshot::UserState;
use crate::{Authentication, Document, ObjectId, Snapshot, Spec, User};

#[derive(Default)]
pub(crate) struct UserChange {
    pub(crate) revoked: Vec<ScramMechanism>,
    pub(crate) added: Vec<Acl>,
    pub(crate) removed: Vec<Acl>,
    pub(crate) quotas: Vec<(String, Option<f64>)>,
    pub(crate) password: Option<(Secret, Vec<ScramMechanism>)>,
    pub(crate) replaces_password: bool,
}

/// Returns the identity for the owner's record, which is empty.
pub(super) fn compare(
    step: &mut Step,
    id: &ObjectId,
    documents: &[&Document],
    request: &Request,
    snapshot: &Snapshot,
) -> Option<String> {
    let desired = merged(documents);
    let absent = UserState::default();
    let state = snapshot.users.get(&id.name).unwrap_or(&absent);
    if snapshot.lacks_authorizer && !desired.acls.is_empty() {
        let remedy = "set authorizer.class.name on all nodes, or remove `authorization`";
        step.reject(format!("the cluster has no authorizer, so it cannot store ACLs; {remedy}"));
    }

    compare_credentials(step, &desired, state, request.add_only);
    compare_acls(step, &desired, state, request.add_only);
    compare_quotas(step, &desired, state, request.add_only);
    if *state == absent && step.differs() {
        step.action = Action::Create;
    }
    if request.owner.is_some() && !snapshot.claims.contains_key(id) {
        guard_adoption(step, state, request);
    }
    Some(String::new())
}

/// The document may have the name of another team's user by accident, such as `connect` or `admin`.
fn guard_adoption(step: &mut Step, state: &UserState, request: &Request) {
    let mut removed = Vec::new();
    for line in step.diff.iter_mut().filter(|line| line.sign == '-') {
        line.risk = Some("takes it from a user that had no owner");
        removed.push(line.text.clone());
    }
    if let Some(first) = removed.first().filter(|_| !request.force_adoption) {
        let others = if removed.len() > 1 { format!(" and {} more", removed.len() - 1) } else { String::new() };
        step.reject(format!(
            "it exists without an owner, and adopting it would remove `{first}`{others}; choose another name, add \
             what `vltava export` shows to the document, or run `vltava apply` with --force-adoption"
        ));
    }

    // Passwords cannot be compared, and a move from Strimzi sets the same one. So this needs no flag.
    if step.change.user.password.is_some() && !state.mechanisms.is_empty() {
        step.change.user.replaces_password = true;
        step.add_line('~', "password".to_owned(), Some("replaces the existing password, if that is another one"));
    }
}

fn merged(documents: &[&Document]) -> User {
    let mut all = User::default();
    for document in documents {
        let Spec::User(user) = &document.spec else { continue };
        all.authentication = all.authentication.or(user.authentication);
        all.password = all.password.or_else(|| user.password.clone());
        all.acls.extend(user.acls.iter().cloned());
        all.quotas.extend(user.quotas.clone());
    }
    all
}

fn compare_credentials(step: &mut Step, desired: &User, state: &UserState, add_only: bool) {
    let has_credential = state.mechanisms.contains(&ScramMechanism::Sha512);
    match (desired.authentication, &desired.password) {
        (Some(Authentication::Scram), Some(password)) => {
            // Otherwise the old password would stay valid with SCRAM-SHA-256.
            let mut mechanisms = state.mechanisms.clone();
            if !has_credential {
                mechanisms.push(ScramMechanism::Sha512);
                step.add_value("password", None, Some(ScramMechanism::Sha512.name()), None);
            }
            step.change.user.password = Some((password.clone(), mechanisms));
        }
        (Some(Authentication::Scram), None) if !has_credential => {
            let remedy = "add a Secret to the input, or run `vltava users set`";
            step.notes.push(format!("it has no password and cannot authenticate; {remedy}"));
        }
        (Some(Authentication::Scram), None) => {}
        // As in Strimzi, a document says nothing about SCRAM-SHA-256.
        _ if has_credential && !add_only => revoke(step, ScramMechanism::Sha512),
        _ => {}
    }
}

fn revoke(step: &mut Step, mechanism: ScramMechanism) {
    step.add_value("password", Some(mechanism.name()), None, Some("revokes the password"));
    step.change.user.revoked.push(mechanism);
}

fn compare_acls(step: &mut Step, desired: &User, state: &UserState, add_only: bool) {
    for added in desired.acls.iter().filter(|it| !state.acls.contains(it)) {
        step.add_line('+', acl::describe(added), None);
        step.change.user.added.push(added.clone());
    }
    for removed in state.acls.iter().filter(|it| !add_only && !desired.acls.contains(it)) {
        step.add_line('-', acl::describe(removed), None);
        step.change.user.removed.push(removed.clone());
    }
}

fn compare_quotas(step: &mut Step, desired: &User, state: &UserState, add_only: bool) {
    for (field, key) in QUOTAS {
        let old = state.quotas.get(key).copied();
        let new = desired.quotas.get(key).copied();
        if old != new && !(add_only && new.is_none()) {
            let [old_text, new_text] = [old, new].map(|value| value.map(|it| it.to_string()));
            step.add_value(field, old_text.as_deref(), new_text.as_deref(), None);
            step.notes.extend(new_text.and_then(|text| doubt(key, &text)));
            step.change.user.quotas.push((key.to_owned(), new));
        }
    }
}

/// Returns whether the owner's record is deleted.
pub(super) fn remove(step: &mut Step, id: &ObjectId, snapshot: &Snapshot) -> bool {
    let Some(state) = snapshot.users.get(&id.name) else { return true };
    step.action = Action::Remove;
    for mechanism in &state.mechanisms {
        revoke(step, *mechanism);
    }
    compare_acls(step, &User::default(), state, false);
    compare_quotas(step, &User::default(), state, false);
    if let Some(line) = step.diff.first_mut() {
        line.risk = Some("removes the user");
    }
    true
}
