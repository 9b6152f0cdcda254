//! The step for a user: its SCRAM credentials, its ACLs and its quotas.
//!
//! An *owner* is the name under which documents are applied. A run without one records nothing and removes no user.
//! A *claim* is an owner's record for a user. It notes the credential that the owner has given, so that a password that
//! was deleted or replaced by hand is noticed. An *adoption* is an owner's first run for an existing user, and is
//! rejected if the step has *losses*: changes that take something from the user. A *transfer* gives a user to another
//! owner.

use std::ops::RangeInclusive;
use std::time::Duration;

use security::{Acl, Permission};
use vltava_client::ScramMechanism;

use super::{Action, Ownership, Request, Step, doubt, guards, keep_unapplied};
use crate::document::{QUOTAS, acl};
use crate::snapshot::{AtSource, PROVIDED, UserState};
use crate::{
    Authentication, Claim, Credential, Document, OWNERS_TOPIC, ObjectId, Password, Problem, Snapshot, Spec, User,
};

/// An owner sets passwords with the first of these iteration counts, and earlier versions with any. The default is 4096,
/// so a password that was set by hand shows by its count.
pub const OWNER_ITERATIONS: RangeInclusive<u32> = 4097..=4352;
/// The whole text of the line for a changed password.
const PASSWORD: &str = "password";

#[derive(Default)]
pub(crate) struct UserChange {
    pub(crate) revoked: Vec<ScramMechanism>,
    pub(crate) added: Vec<Acl>,
    pub(crate) removed: Vec<Acl>,
    pub(crate) quotas: Vec<(String, Option<f64>)>,
    /// The password, and the mechanisms for which it is set with a new salt.
    pub(crate) password: Option<(Password, Vec<ScramMechanism>)>,
    /// The user's existing credentials rotate to that password, and keep the old one for this long.
    pub(crate) keep_old: Option<Duration>,
    pub(crate) replaces_password: bool,
    /// The brokers have another password, which ends at once.
    pub(crate) ends_password: bool,
    /// What the claim has before the change.
    pub(crate) initial_credential: Option<Credential>,
    /// What the claim gets once the password is set, or the user is removed.
    pub(crate) credential: Option<Credential>,
}

/// Fills the step with the differences between a user and its documents.
/// Returns the identity for the owner's record, which starts with the cluster's id.
/// It ends with `PROVIDED` if the password is from a Secret that the operator does not write. It is never `None`.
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

    // A service's certificate may get ACLs and quotas from a document, but nothing else may authenticate as it.
    let creates_login = desired.authentication == Some(Authentication::Scram)
        || (request.issues_certificates && desired.authentication == Some(Authentication::Tls));
    if creates_login && id.user_name().is_some_and(security::is_reserved_name) {
        step.reject_as("ResourceConflict", security::RESERVED_NAME_REASON.to_owned());
    }

    if desired
        .password
        .as_ref()
        .and_then(|password| password.text.as_ref())
        .is_some_and(|text| text.ends_with(['\n', '\r']))
    {
        let remedy = "encode it with `printf %s`, not `echo`, or write `|-` for `|`";
        step.notes.push(format!("its password ends in a line break, which clients must send too; {remedy}"));
    }

    compare_credentials(step, &desired, state, request);
    track_credential(step, id, &desired, state, request, snapshot);
    compare_acls(step, &desired, state, request.add_only);

    // A mirror copies the owners, but no quota and not every ACL. A limit that the owner puts back takes nothing away.
    let is_restored = is_own_copy(id, request, snapshot);
    if !is_restored {
        let denials = step.change.user.added.iter().filter(|acl| acl.permission == Permission::Deny);
        step.losses.extend(denials.map(|denial| format!("add `{}`", acl::describe(denial))));
    }
    compare_quotas(step, &desired, state, request.add_only, is_restored || *state == absent);
    // Kafka has no users as such, so one without a credential, an ACL or a quota is new.
    if *state == absent && step.differs() {
        step.action = Action::Create;
    }

    let is_adoption = snapshot.is_adoption(id);
    if is_adoption {
        // A takeover gives the document's author the permissions of a super user, a node, or another owner's user.
        guards::reject_takeover(step, id, state, request, snapshot);
    }
    if is_adoption && request.owner.is_some() && *state != absent {
        guard_adoption(step, id, state, request);
    }

    // In an adoption, after a transfer, or with a `PROVIDED` password, the existing password may be someone else's.
    // Not even a forced transfer allows a generated one then, because the transfer's message does not mention it.
    let is_set_by_others = |claim: &Claim| claim.transfer.is_some() || claim.identity.ends_with(PROVIDED);
    if is_adoption || snapshot.claims.get(id).is_some_and(is_set_by_others) {
        reject_generated_password(step, id, state);
    }

    let is_provided = desired.password.is_some_and(|password| password.is_provided);
    Some(format!("{}{}", snapshot.cluster_id, if is_provided { PROVIDED } else { "" }))
}

/// Whether the owner has applied the user's document in another cluster, from which its claim was copied.
fn is_own_copy(id: &ObjectId, request: &Request, snapshot: &Snapshot) -> bool {
    let claim = snapshot.claims.get(id).filter(|claim| Some(&claim.owner) == request.owner.as_ref());
    claim.is_some_and(|claim| claim.transfer.is_none() && !snapshot.is_about(claim, id))
}

/// Rejects an adoption that takes something from an existing user. A replaced password is only marked as a risk.
fn guard_adoption(step: &mut Step, id: &ObjectId, state: &UserState, request: &Request) {
    for line in step.diff.iter_mut().filter(|line| line.sign == '-') {
        line.risk = Some("takes it from a user that this owner adopts");
        step.losses.push(format!("remove `{}`", line.text));
    }
    guards::reject_losses(step, id, request, "choose another name, or add what `vltava export` shows to the document");

    // Apache Kafka cannot compare passwords, and a move from Strimzi sets the same one. So this needs no flag.
    let risk = match state.has_same_password {
        _ if step.change.user.password.is_none() || state.mechanisms.is_empty() => return,
        Some(true) => return,
        Some(false) => "replaces the existing password",
        None => "replaces the existing password, if that is another one",
    };
    step.change.user.replaces_password = true;
    mark_password(step, risk);
}

/// Replaces the line for a changed password with one that is marked with this risk.
fn mark_password(step: &mut Step, risk: &'static str) {
    step.diff.retain(|line| line.text != PASSWORD);
    step.add_line('~', PASSWORD.to_owned(), Some(risk));
}

/// Rejects a password that the operator has generated if the user has a credential already.
/// A generated password would certainly lock out the applications of a user that has one.
fn reject_generated_password(step: &mut Step, id: &ObjectId, state: &UserState) {
    let password = step.change.user.password.as_ref().filter(|_| !state.mechanisms.is_empty());
    let Some(secret) = password.and_then(|(password, _)| password.generated_for.as_ref()) else { return };
    let name = id.user_name().unwrap_or_default();
    step.reject_as(
        "InvalidSecret",
        format!(
            "the user already has a password, which is in no Secret {secret}; put it there under the key `password`, \
         or refer to it with password.valueFrom, or run `vltava users delete {name}` to get a new one"
        ),
    );
}

/// Combines the documents of one user. The first authentication and the first password count.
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

/// Plans to set, rotate or revoke the user's SCRAM credentials. In a rotation, the old password stays valid for a
/// while.
fn compare_credentials(step: &mut Step, desired: &User, state: &UserState, request: &Request) {
    let has_credential = state.mechanisms.contains(&ScramMechanism::Sha512);
    // `has_same_password` is `None` if no broker has compared the passwords. The password is then set again.
    let is_same = state.has_same_password == Some(true);
    let is_rotating = is_same && state.has_old_password;
    // An owner sets even the same password once, so that it notices the next change by hand. That would end an old
    // password, so it waits for the end of a rotation.
    let is_current = is_rotating || (is_same && (request.owner.is_none() || !is_set_by_hand(state)));

    match (desired.authentication, &desired.password) {
        (Some(Authentication::Scram), Some(_)) if has_credential && is_current => {}
        (Some(Authentication::Scram), Some(password)) => {
            let keep_old = request.keep_old.filter(|_| !is_same && !state.mechanisms.is_empty());
            // All credentials change. Otherwise the old password would stay valid with SCRAM-SHA-256.
            // These are the mechanisms that are set directly. A rotation changes the existing ones by itself, and
            // setting them would end the old password.
            let mut mechanisms = if keep_old.is_some() || is_rotating { Vec::new() } else { state.mechanisms.clone() };
            if !has_credential {
                mechanisms.push(ScramMechanism::Sha512);
                step.add_value("password", None, Some(ScramMechanism::Sha512.name()), None);
            } else if state.has_same_password == Some(false) {
                let risk = password.generated_for.is_some().then_some("locks out the clients with the old one");
                step.add_line('~', PASSWORD.to_owned(), risk);
            }
            // Without a comparison it is unknown whether there is an old password.
            if let Some(time) = keep_old.filter(|_| state.has_same_password.is_some()) {
                let time = config::units::format_duration(i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
                step.notes.push(format!("its old password stays valid for {time}"));
            }
            step.change.user.password = Some((password.clone(), mechanisms));
            step.change.user.keep_old = keep_old;
            step.change.user.ends_password = keep_old.is_none() && state.has_same_password == Some(false);
        }
        (Some(Authentication::Scram), None) if !has_credential => {
            let remedy = "add a Secret to the input, or run `vltava users set`";
            step.notes.push(format!("it has no password and cannot authenticate; {remedy}"));
        }
        (Some(Authentication::Scram), None) => {}
        // The document has another authentication, or none.
        _ if has_credential && !request.add_only => {
            revoke(step, ScramMechanism::Sha512);
            // As in Strimzi, a document says nothing about SCRAM-SHA-256. But an owner has set the same password there.
            match state.mechanisms.iter().position(|mechanism| *mechanism == ScramMechanism::Sha256) {
                Some(index)
                    if state.iterations.get(index).is_some_and(|iteration| OWNER_ITERATIONS.contains(iteration)) =>
                {
                    revoke(step, ScramMechanism::Sha256);
                }
                Some(_) => step.notes.push("its SCRAM-SHA-256 password stays; `vltava users delete` deletes it".into()),
                None => {}
            }
        }
        _ => {}
    }
}

/// Whether a credential has an iteration count that no owner uses.
fn is_set_by_hand(state: &UserState) -> bool {
    state.iterations.iter().any(|iteration| !OWNER_ITERATIONS.contains(iteration))
}

/// Decides which credential the claim records, and rejects a password that may have been deleted or replaced by hand.
/// `desired` is the user in the documents, and `state` is the user in the cluster.
fn track_credential(
    step: &mut Step,
    id: &ObjectId,
    desired: &User,
    state: &UserState,
    request: &Request,
    snapshot: &Snapshot,
) {
    let claim = snapshot.claims.get(id);
    let mut recorded = claim.and_then(|claim| claim.credential);
    let has_password = state.mechanisms.contains(&ScramMechanism::Sha512);
    let password = desired.password.as_ref().filter(|_| desired.authentication == Some(Authentication::Scram));

    // A mirror or a restore can copy a claim from another cluster. Such a claim counts like any other.
    let is_copied = claim.is_some_and(|claim| !snapshot.is_about(claim, id));
    // What a mirror has last seen of the owner's password in its source cluster. `None` if it knows nothing of it.
    let at_source = snapshot.at_source.get(id).copied();
    // The recorded password is forgotten, which skips the check below, in three cases: the mirror's source still had
    // it; it may have changed, but the document's is known not to be the one that was set last (`is_new`); or this step
    // revokes it.
    let is_changed = !has_password || is_set_by_hand(state) || at_source.is_some();
    let is_renewed = is_changed && password.is_some_and(|password| password.is_new);
    if at_source == Some(AtSource::Intact) || is_renewed || !step.change.user.revoked.is_empty() {
        recorded.take_if(|credential| *credential == Credential::Password);
    }

    // The owner has set a password before. If that has changed since, the document's password may be the leaked one.
    if password.is_some() && recorded == Some(Credential::Password) {
        let is_replaced = is_set_by_hand(state) && state.has_same_password != Some(true);
        if is_replaced {
            mark_password(step, "replaces a password that was set by hand, perhaps after a leak");
        }
        // A dry run without the password cannot tell whether the Secret already has the one that was set by hand.
        let is_known = password.is_some_and(|password| password.text.is_some());
        let event = match at_source {
            Some(AtSource::Deleted) => Some("was deleted by hand in the mirror's source"),
            Some(AtSource::Replaced) => Some("was replaced by hand in the mirror's source"),
            _ if !has_password && is_copied => Some("may have been deleted by hand around a failover or a restore"),
            _ if !has_password => Some("was deleted by hand"),
            _ if is_replaced && is_known => Some("was replaced by hand"),
            _ => None,
        };
        if let Some(event) = event {
            reject_former_password(step, id, event, desired, request);
        }
    }

    // Without its claim, a user whose password was deleted looks like a new one. It may be a former user if the
    // operator has applied its resource before, if it has left ACLs or quotas behind, or if the owner has no claim on
    // any user yet: an owner's first users after the loss of its claims are probably its old ones.
    let was_applied = password.is_some_and(|password| password.is_of_applied_user);
    let may_be_former = was_applied || *state != UserState::default() || !snapshot.owner_has_users;
    // `may_lack_claims` is set if a restore or a mirror has left out the claims of the former cluster.
    let is_unrecorded = snapshot.may_lack_claims && request.owner.is_some() && claim.is_none() && may_be_former;
    // The caller overrides this rejection with `force_adoption`, after checking the Secret.
    if is_unrecorded && !has_password && password.is_some_and(|password| !password.is_new) && !request.force_adoption {
        let cause = format!("a restore or a mirror has left out the records of {OWNERS_TOPIC}");
        let remedy = guards::how_to_force(id, request);
        step.reject(format!(
            "{cause}, so its Secret may have a password that was deleted by hand; make sure that it has not; {remedy}"
        ));
    }

    // A certificate is recorded before the change. A password is recorded only once it is set, because a recorded
    // password that is missing looks like one that was deleted by hand.
    let change = &mut step.change.user;
    change.initial_credential = recorded;
    if request.issues_certificates && desired.authentication == Some(Authentication::Tls) {
        change.initial_credential = Some(Credential::Certificate);
    } else if password.is_some() && recorded.is_none() {
        change.credential = Some(Credential::Password);
    }
}

/// `event` is what has happened to the password that the owner had set. It continues "its password".
fn reject_former_password(step: &mut Step, id: &ObjectId, event: &str, desired: &User, request: &Request) {
    let is_provided = desired.password.as_ref().is_some_and(|password| password.is_provided);
    let remedy = match &desired.password_from {
        Some(source) => format!("make sure that the Secret {} has a new one; if this stays, run", source.name),
        // Only the operator issues certificates. It generates a new password if the Secret that it writes is deleted.
        None if request.issues_certificates && !is_provided => {
            "put a new one into its Secret's key `password`, or delete the Secret; to set the one that it has now, run"
                .into()
        }
        None => "make sure that its Secret has a new one; if this stays, run".into(),
    };
    let command = guards::forcing_command(id, request);
    let message = format!("its password {event}, and may have leaked; {remedy} {command}");
    // A broker may not have the credential yet, so the problem is marked as stale: a new plan may succeed.
    step.fail(Problem { is_stale: true, ..Problem::new(message) });
}

fn revoke(step: &mut Step, mechanism: ScramMechanism) {
    step.add_value("password", Some(mechanism.name()), None, Some("revokes the password"));
    step.change.user.revoked.push(mechanism);
}

/// Plans to add the missing ACLs and, unless `add_only`, to remove those that the document lacks.
fn compare_acls(step: &mut Step, desired: &User, state: &UserState, add_only: bool) {
    for added in desired.acls.iter().filter(|acl| !state.acls.contains(acl)) {
        step.add_line('+', acl::describe(added), None);
        step.change.user.added.push(added.clone());
    }
    let mut keeps_access = desired.acls.iter().any(|acl| acl.permission == Permission::Allow);
    for removed in state.acls.iter().filter(|acl| !add_only && !desired.acls.contains(acl)) {
        // One mark is enough for all allowances.
        // If the document has no allowance, the first removed one gets that mark.
        let is_marked = removed.permission == Permission::Allow && !std::mem::replace(&mut keeps_access, true);
        let risk = match removed.permission {
            Permission::Allow => is_marked.then_some("leaves the user without an allowance"),
            Permission::Deny => Some("lifts a denial"),
        };
        step.add_line('-', acl::describe(removed), risk);
        step.change.user.removed.push(removed.clone());
    }
}

/// Plans to set and to remove quotas. A lower limit, or a first one, is a risk and a loss.
/// With `is_new`, no client has worked without the document's quotas, so a first limit is neither.
fn compare_quotas(step: &mut Step, desired: &User, state: &UserState, add_only: bool, is_new: bool) {
    for (field, key) in QUOTAS {
        let old = state.quotas.get(key).copied();
        let new = desired.quotas.get(key).copied();
        if old != new && !(add_only && new.is_none()) {
            let [old_text, new_text] = [old, new].map(|value| value.map(|value| value.to_string()));
            // No quota is no limit.
            let is_lower = new.is_some_and(|new| old.map_or(!is_new, |old| new < old));
            let risk = is_lower.then_some("throttles the user earlier");
            step.add_value(field, old_text.as_deref(), new_text.as_deref(), risk);
            match (old, new) {
                (Some(old), Some(new)) if new < old => step.losses.push(format!("lower `{field}: {old}` to {new}")),
                (None, Some(new)) if !is_new => step.losses.push(format!("add the limit `{field}: {new}`")),
                _ => {}
            }
            // `doubt` returns a note if the value is valid but probably not meant.
            step.notes.extend(new_text.and_then(|text| doubt(key, &text)));
            step.change.user.quotas.push((key.to_owned(), new));
        }
    }
}

/// Plans the removal of a user whose document is gone: its credentials, its ACLs and its quotas.
/// Returns whether the owner's record is deleted.
pub(super) fn remove(step: &mut Step, id: &ObjectId, claim: &Claim, snapshot: &Snapshot) -> bool {
    let state = snapshot.users.get(&id.name);
    // A privilege is the reason why the cluster depends on a user: it is a super user, or it has ClusterAction.
    let privilege = state.filter(|_| snapshot.is_adoption(id)).and_then(|state| guards::privilege(id, state, snapshot));
    if let Some(privilege) = privilege {
        step.notes.push(format!("it stays, because it is {privilege}, and this owner has never applied it here"));
        return true;
    }
    // The owner has got the user by a transfer and has never applied it, so it could not restore its password.
    if state.is_some() && claim.transfer.is_some() {
        // The user stays, and its claim is marked as orphaned.
        keep_unapplied(step, claim);
        return false;
    }

    // The claim stays. It makes the operator revoke the certificate, and reserves the name against a new user.
    let has_certificate = claim.credential == Some(Credential::Certificate);
    if has_certificate {
        step.ownership = Ownership::Claim(claim.clone());
        step.change.user.credential = Some(Credential::RemovedCertificate);
    }
    let Some(state) = state else { return !has_certificate };
    step.action = Action::Remove;
    for mechanism in &state.mechanisms {
        revoke(step, *mechanism);
    }
    // Compared with an empty document, all ACLs and quotas are removed.
    let add_only = false;
    let is_new = false;
    compare_acls(step, &User::default(), state, add_only);
    compare_quotas(step, &User::default(), state, add_only, is_new);
    // One mark on the first line stands for the whole removal.
    for (index, line) in step.diff.iter_mut().enumerate() {
        line.risk = (index == 0).then_some("removes the user");
    }
    !has_certificate
}
