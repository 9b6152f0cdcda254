//! Rejects the steps that a document's author cannot have meant. `vltava apply` and the operator have no such rules of their own.
//!
//! An owner is a name under which runs record the objects that they manage. Such a record is a claim.
//!
//! An adoption is an owner's first run for an existing object. Its document may have the name of another team's object
//! by accident, or may rely on the defaults of the cluster from which a mirror has copied the topic.

use security::{Granted, Operation, Permission, ResourceType};

use super::{Action, Plan, Request, Step};
use crate::snapshot::UserState;
use crate::{Kind, ObjectId, Snapshot};

/// Limit on the losses that one message lists.
const MAX_LISTED: usize = 5;

/// Rejects an adoption that takes something from its object. `remedy` says how the document can keep it.
/// The comparison has collected these losses in the step, such as a removed ACL or a lower retention.
pub(super) fn reject_losses(step: &mut Step, id: &ObjectId, request: &Request, remedy: &str) {
    if step.losses.is_empty() || request.force_adoption {
        return;
    }
    let mut losses = step.losses[..step.losses.len().min(MAX_LISTED)].join(", and ");
    if step.losses.len() > MAX_LISTED {
        losses += &format!(", and {} more", step.losses.len() - MAX_LISTED);
    }
    step.reject(format!("it exists, and adopting it would {losses}; {remedy}; {}", how_to_force(id, request)));
}

/// Rejects a document that gives its author a super user's or a node's permissions, or takes them from the cluster.
/// The caller checks only adoptions. `state` has the user's current credentials, ACLs and quotas in the cluster.
pub(super) fn reject_takeover(
    step: &mut Step,
    id: &ObjectId,
    state: &UserState,
    request: &Request,
    snapshot: &Snapshot,
) {
    let change = &step.change.user;
    // `revoked` has the SCRAM mechanisms whose credentials the step deletes, and `removed` has the ACLs that it
    // deletes.
    let only_allows = change.password.is_none()
        && change.revoked.is_empty()
        && change.removed.is_empty()
        && change.quotas.is_empty()
        && change.added.iter().all(|acl| acl.permission == Permission::Allow);
    // Allow ACLs alone take nothing over. A run with an owner is still checked, because its next run is no adoption and
    // could set a password.
    if request.force_adoption || (only_allows && request.owner.is_none()) {
        return;
    }

    // `without_cn` turns `User:CN=a` into `User:a`. The brokers may map a new certificate `CN=a` to that existing user,
    // which is a takeover unless the user belongs to the same owner.
    let mapped = id.without_cn().filter(|_| request.issues_certificates && snapshot.maps_certificates);
    let is_own =
        |id: &ObjectId| snapshot.claims.get(id).is_some_and(|claim| Some(&claim.owner) == request.owner.as_ref());
    let mapped = mapped.filter(|mapped| snapshot.users.contains_key(&mapped.name) && !is_own(mapped));
    let what = match (privilege(id, state, snapshot), mapped) {
        (Some(privilege), _) => privilege.to_owned(),
        (None, Some(mapped)) => format!("probably the {mapped} by the brokers' ssl.principal.mapping.rules"),
        (None, None) => return,
    };
    step.reject(format!(
        "it is {what}, and this would take it over; choose another name; {}",
        how_to_force(id, request)
    ));
}

/// Why the cluster depends on a user, if it does.
pub(super) fn privilege(id: &ObjectId, state: &UserState, snapshot: &Snapshot) -> Option<&'static str> {
    let mapped = id.without_cn().filter(|_| snapshot.maps_certificates).map(|id| id.name);
    if snapshot.super_users.iter().any(|user| *user == id.name || Some(user) == mapped.as_ref()) {
        return Some("a super user");
    }
    let mut acls =
        state.acls.iter().filter(|acl| acl.permission == Permission::Allow && acl.kind == ResourceType::Cluster);
    let acts_as_node = acls.any(|acl| matches!(acl.operation, Granted::All | Granted::One(Operation::ClusterAction)));
    acts_as_node.then_some("a node's or an administrator's user, because it has ClusterAction")
}

/// The advice on how to allow a rejected adoption. The Kubernetes operator has no `--force-adoption`, so an owner is
/// first offered a forced transfer, which works for the operator and for `vltava apply`.
pub(super) fn how_to_force(id: &ObjectId, request: &Request) -> String {
    match request.owner {
        Some(_) => {
            format!("if this is meant, first run {}, or give that flag to `vltava apply`", forcing_command(id, request))
        }
        None => "if this is meant, add --force-adoption".to_owned(),
    }
}

/// The command that gives an object to an owner.
pub(super) fn transfer_command(id: &ObjectId, owner: &str) -> String {
    let name = id.user_name().unwrap_or(&id.name);
    let quoted = config::shell_word(name);
    // A principal that is no user, such as a group, has a flag of its own.
    let flag = if id.kind == Kind::User && id.user_name().is_none() { "principal" } else { id.kind.name() };
    format!("vltava owners transfer --{flag}={quoted} --to={owner}")
}

/// The command after which an owner's next run may take something from an object, or give it a removed credential.
pub(super) fn forcing_command(id: &ObjectId, request: &Request) -> String {
    format!("`{} --force-adoption`", transfer_command(id, request.owner.as_deref().unwrap_or("OWNER")))
}

/// Rejects the document of a user whose name is reserved, because a removed TLS user had it.
/// On a broker without the revocation list, a removed user's certificate would get the ACLs of a new user with its name.
pub(super) fn reject_returning_user(step: &mut Step, id: &ObjectId, request: &Request) {
    let message = format!(
        "a removed user had this name, and its certificate would work again; choose another name, or if that \
         certificate has expired or cannot have leaked, run {}",
        forcing_command(id, request)
    );
    // `ResourceConflict` is the reason in the status of the Kubernetes resource.
    step.reject_as("ResourceConflict", message);
}

/// Whether the user is one of the cluster's own services. TLS users count too, because of the brokers' mapping rules.
pub(super) fn is_reserved(id: &ObjectId, request: &Request) -> bool {
    let id = id.without_cn().unwrap_or_else(|| id.clone());
    id.user_name().is_some_and(|name| request.reserved_users.iter().any(|user| user == name))
}

/// Rejects the removal of users if the input has no user at all.
/// A run for one topic's file, as one would give it to kubectl, must not delete passwords that no file has.
pub(super) fn reject_removal_of_all_users(plan: &mut Plan, request: &Request) {
    // With `Unnamed`, the run removes every object of the owner that no document names.
    let is_whole_input = matches!(request.removal, super::Removal::Unnamed);
    if !is_whole_input || request.allow_empty || request.documents.iter().any(|document| document.id.kind == Kind::User)
    {
        return;
    }
    for (_, step) in plan.steps.iter_mut().filter(|(id, step)| id.kind == Kind::User && step.action == Action::Remove) {
        let cause = "the input has no KafkaUser, so all of the owner's users would be removed";
        step.reject(format!("{cause}; give all of the owner's files, or add --allow-empty"));
    }
}

/// With `--reject-risky`, rejects each step with a risky difference, such as one that deletes records or revokes
/// access.
pub(super) fn reject_risks(plan: &mut Plan, request: &Request) {
    for (id, step) in plan.steps.iter_mut().filter(|_| request.reject_risky) {
        let risks = step.diff.iter().filter_map(|line| Some(format!("`{} {}` {}", line.sign, line.text, line.risk?)));
        let risks: Vec<String> = risks.collect();
        if !risks.is_empty() {
            // The plan still shows the step for review if the risk is its only problem.
            step.is_rejected_as_risky = step.problem.is_none();
            let mut message = risks.join(", and ");
            // A document that has moved to another team's files looks like a removal.
            if step.action == Action::Remove {
                message += &format!("; if it moves to another owner, run `{}`", transfer_command(id, "OWNER"));
            }
            step.reject(format!("{message}; if this is meant, run it once without --reject-risky"));
        }
    }
}
