//! Rejects what nobody can have meant. `vltava apply` and the operator have no such rules of their own.
//!
//! An adoption is an owner's first run for an existing object. Its document may have the name of another team's object
//! by accident, or may rely on the defaults of the cluster from which a mirror has copied the topic.

use security::{Granted, Operation, Permission};

use super::{Action, Plan, Request, Step};
use crate::snapshot::UserState;
use crate::{Kind, ObjectId, Snapshot};

/// Limit on the losses that one message lists.
const MAX_LISTED: usize = 5;

/// Rejects an adoption that takes something from its object. `remedy` says how the document can keep it.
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
pub(super) fn reject_takeover(step: &mut Step, id: &ObjectId, state: &UserState, request: &Request, all: &Snapshot) {
    let change = &step.change.user;
    let only_allows = change.password.is_none()
        && change.revoked.is_empty()
        && change.removed.is_empty()
        && change.added.iter().all(|it| it.permission == Permission::Allow);
    // An owner could set a password with its next run.
    if request.force_adoption || (only_allows && request.owner.is_none()) {
        return;
    }

    let mapped = id.name.strip_prefix("User:CN=").filter(|_| all.maps_certificates).map(|it| format!("User:{it}"));
    let mut allowances = state.acls.iter().filter(|it| it.permission == Permission::Allow);
    let what = if all.super_users.iter().any(|it| *it == id.name || Some(it) == mapped.as_ref()) {
        "a super user"
    } else if allowances.any(|it| it.operation == Granted::One(Operation::ClusterAction)) {
        "a node's user, because it has ClusterAction"
    } else {
        return;
    };
    step.reject(format!(
        "it is {what}, and this would take it over; choose another name; {}",
        how_to_force(id, request)
    ));
}

fn how_to_force(id: &ObjectId, request: &Request) -> String {
    let flag = "if this is meant, run `vltava apply` with --force-adoption";
    match &request.owner {
        Some(owner) => format!("{flag}, or first run {}", transfer_command(id, owner)),
        None => flag.to_owned(),
    }
}

/// The command that gives an object to an owner.
pub(super) fn transfer_command(id: &ObjectId, owner: &str) -> String {
    let name = id.user_name().unwrap_or(&id.name);
    let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || "._-=,:@".contains(it));
    let quoted = if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) };
    let flag = if id.kind == Kind::User && id.user_name().is_none() { "principal" } else { id.kind.name() };
    format!("`vltava owners transfer --{flag}={quoted} --to={owner}`")
}

/// Whether the user is one of the cluster's own services. TLS users count too, because of the brokers' mapping rules.
pub(super) fn is_reserved(id: &ObjectId, request: &Request) -> bool {
    let name = id.user_name().map(|name| name.strip_prefix("CN=").unwrap_or(name));
    name.is_some_and(|name| request.reserved_users.iter().any(|it| it == name))
}

/// A run for one topic's file, as one would give it to kubectl, must not delete passwords that no file has.
pub(super) fn reject_removal_of_all_users(plan: &mut Plan, request: &Request) {
    let is_whole_input = matches!(request.removal, super::Removal::Unnamed);
    if !is_whole_input || request.allow_empty || request.documents.iter().any(|it| it.id.kind == Kind::User) {
        return;
    }
    for (_, step) in plan.steps.iter_mut().filter(|(id, step)| id.kind == Kind::User && step.action == Action::Remove) {
        let cause = "the input has no KafkaUser, so all of the owner's users would be removed";
        step.reject(format!("{cause}; give all of the owner's files, or add --allow-empty"));
    }
}

/// Rejects each step that is marked with `!`, if the request asks for that.
pub(super) fn reject_risks(plan: &mut Plan, request: &Request) {
    for step in plan.steps.values_mut().filter(|_| request.reject_risky) {
        let risks = step.diff.iter().filter_map(|line| Some(format!("`{} {}` {}", line.sign, line.text, line.risk?)));
        let risks: Vec<String> = risks.collect();
        if !risks.is_empty() {
            step.reject(format!("{}; if this is meant, run it once without --reject-risky", risks.join(", and ")));
        }
    }
}
