//! How subjects map to Kafka's ACLs.
//!
//! The subjects `orders-key` and `orders-value` belong to the topic `orders`. Any other subject belongs to the topic
//! resource with its own name. A context stays part of the name. Contexts as a whole belong to the cluster.
//!
//! A context is a namespace for subjects, and a scope is a subject or a context.

use std::collections::HashSet;

use http_server::{Caller, Operation, Resource};

use crate::decide::Command;
use crate::error::{Code, Result};
use crate::model::{Mode, SchemaRequest};
use crate::state::{State, Version};
use crate::subject::{self, context_of};

fn resource(scope: &str) -> Resource<'_> {
    if subject::is_context(scope) {
        return Resource::CLUSTER;
    }
    Resource::topic(scope.strip_suffix("-value").or_else(|| scope.strip_suffix("-key")).unwrap_or(scope))
}

pub(crate) fn require(caller: &Caller, operation: Operation, scope: &str) -> Result<()> {
    caller.require(operation, resource(scope)).map_err(|error| Code::Forbidden.with(error.message))
}

pub(crate) fn may_describe(caller: &Caller, scope: &str) -> bool {
    caller.may(Operation::Describe, resource(scope))
}

/// A caller that may read a schema may also read the versions that it refers to, directly or indirectly.
pub(crate) fn may_read(caller: &Caller, state: &State, version: &Version) -> bool {
    if may_describe(caller, &version.subject) {
        return true;
    }
    // This searches the versions that refer to it, and those that refer to them, for one that the caller may describe.
    let mut pending = vec![version];
    let mut seen = HashSet::new();
    while let Some(version) = pending.pop() {
        for referrer in state.referrers(version).filter(|referrer| seen.insert((&referrer.subject, referrer.number))) {
            if may_describe(caller, &referrer.subject) {
                return true;
            }
            pending.push(referrer);
        }
    }
    false
}

/// A request may only refer to versions that the caller may read. Otherwise a reference would disclose them.
pub(crate) fn require_references(caller: &Caller, state: &State, subject: &str, request: &SchemaRequest) -> Result<()> {
    for reference in &request.references {
        let target = subject::qualify(context_of(subject), &reference.subject);
        // A missing version also needs the permission, so that the error does not reveal whether it exists.
        if !state.version(&target, reference.version).is_some_and(|version| may_read(caller, state, version)) {
            require(caller, Operation::Describe, &target)?;
        }
    }
    Ok(())
}

/// Fails with 403 unless the caller may carry out the command.
pub(crate) fn require_command(caller: &Caller, state: &State, command: &Command) -> Result<()> {
    match command {
        Command::Register { subject, request, .. } => {
            require(caller, Operation::Write, subject)?;
            require_references(caller, state, subject, request)
        }
        Command::DeleteVersion { subject, .. } | Command::DeleteSubject { subject, .. } => {
            require(caller, Operation::Delete, subject)
        }
        // In IMPORT mode the caller chooses schema ids, which all subjects of a context share. So setting it needs the
        // permission on the cluster, which the empty scope selects. The mode FORWARD allows that too, but it can only
        // be set on the empty scope, so the last arm requires the same permission.
        Command::SetMode { mode: Mode::Import, .. } | Command::DeleteContext { .. } => {
            require(caller, Operation::AlterConfigs, "")
        }
        Command::SetConfig { scope, .. }
        | Command::DeleteConfig { scope }
        | Command::SetMode { scope, .. }
        | Command::DeleteMode { scope } => require(caller, Operation::AlterConfigs, scope),
    }
}
