//! The step for a user: its SCRAM credentials, its ACLs and its quotas.

use security::Acl;
use vltava_client::ScramMechanism;

use super::{Action, Request, Step, doubt, fingerprint, guards};
use crate::document::{QUOTAS, acl};
use crate::snapshot::UserState;
use crate::{Authentication, Document, ObjectId, Password, Problem, Snapshot, Spec, User};

#[derive(Default)]
pub(crate) struct UserChange {
    pub(crate) revoked: Vec<ScramMechanism>,
    pub(crate) added: Vec<Acl>,
    pub(crate) removed: Vec<Acl>,
    pub(crate) quotas: Vec<(String, Option<f64>)>,
    pub(crate) password: Option<(Password, Vec<ScramMechanism>)>,
    /// `None` for the default.
    pub(crate) iterations: Option<u32>,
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
    compare_fingerprint(step, id, state, request, snapshot);
    compare_acls(step, &desired, state, request.add_only);
    compare_quotas(step, &desired, state, request.add_only);
    if *state == absent && step.differs() {
        step.action = Action::Create;
    }
    if !snapshot.claims.contains_key(id) {
        guards::reject_takeover(step, id, state, request, snapshot);
        if request.owner.is_some() {
            guard_adoption(step, id, state, request);
        }
    }
    Some(String::new())
}

fn guard_adoption(step: &mut Step, id: &ObjectId, state: &UserState, request: &Request) {
    for line in step.diff.iter_mut().filter(|line| line.sign == '-') {
        line.risk = Some("takes it from a user that had no owner");
        step.losses.push(format!("remove `{}`", line.text));
    }
    guards::reject_losses(step, id, request, "choose another name, or add what `vltava export` shows to the document");

    let Some((password, _)) = step.change.user.password.as_ref().filter(|_| !state.mechanisms.is_empty()) else {
        return;
    };
    // A generated password would certainly lock out the user's applications.
    if let Some(secret) = &password.generated_for {
        let name = id.user_name().unwrap_or_default();
        return step.reject_as("InvalidSecret", format!(
            "the user already has a password, which is in no Secret {secret}; put it there under the key `password`, \
             or refer to it with password.valueFrom, or run `vltava users delete {name}` to get a new one"
        ));
    }
    // Passwords cannot be compared, and a move from Strimzi sets the same one. So this needs no flag.
    step.change.user.replaces_password = true;
    step.add_line('~', "password".to_owned(), Some("replaces the existing password, if that is another one"));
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

/// Leaves a password alone that the owner has set already, and rejects one that was deleted by hand since.
fn compare_fingerprint(step: &mut Step, id: &ObjectId, state: &UserState, request: &Request, snapshot: &Snapshot) {
    let Some(text) = step.change.user.password.as_ref().and_then(|(password, _)| password.text.clone()) else { return };
    if let Some(recorded) = fingerprint::recorded(&text, id, snapshot) {
        if !state.mechanisms.contains(&ScramMechanism::Sha512) {
            let name = id.user_name().unwrap_or_default();
            let message = format!(
                "its password was deleted by hand, and may have leaked; give it a new one, for which the operator \
                 needs only the deletion of the user's Secret, or set the old one again with `vltava users set {name}`"
            );
            // A broker may not have the credential yet.
            return step.fail(Problem { is_stale: true, ..Problem::new(message) });
        }
        if state.iterations.iter().all(|it| *it == fingerprint::iterations(recorded)) {
            step.change.user.password = None;
            return;
        }
    }

    if request.owner.is_some() {
        let new = fingerprint::of(&text, id, snapshot);
        step.change.user.iterations = Some(fingerprint::iterations(&new));
        step.change.fingerprint = Some(new);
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
            if let Some((old, new)) = old.zip(new).filter(|(old, new)| new < old) {
                step.losses.push(format!("lower `{field}: {old}` to {new}"));
            }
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
