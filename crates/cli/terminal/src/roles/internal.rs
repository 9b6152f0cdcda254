//! Keeps a role's wildcard or prefix away from the state of the cluster and its services, which can contain secrets.
//!
//! An exact name is chosen on purpose, so it is granted. `*` gets deny ACLs for the internal names. A prefix that
//! overlaps one is rejected, because another prefix avoids it without a deny ACL that would outlive the grant.
//!
//! A role is a named set of ACLs for a job, such as `consumer`. A denial is a deny ACL.

use security::ResourceType::{Group, Topic, TransactionalId};
use security::{Acl, Granted, Operation, PatternType, Permission, ResourceType};

use super::{Role, WILDCARD, pattern_of};
use crate::exit::Failure;

/// The default names. A final `*` marks a prefix.
const INTERNAL: [(ResourceType, &str); 15] = [
    // The first overlap is the example in a message.
    (Topic, "connect-configs"),
    (Topic, "connect-offsets"),
    (Topic, "connect-status"),
    (Topic, "_schemas"),
    (Topic, "_vltava_*"),
    (Topic, "_confluent*"),
    (Topic, "__*"),
    // Read on a connector's group also allows stopping the connector and changing its offsets.
    (Group, "connect-*"),
    (Group, "schema-registry"),
    (Group, "vltava-connect"),
    (Group, "vltava-proxy"),
    (Group, "vltava-tables"),
    (TransactionalId, "connect-cluster-*"),
    (TransactionalId, "schema-registry-*"),
    (TransactionalId, "vltava-connect-*"),
];

const ON_PURPOSE: &str = "add --include-internal if that is meant";

/// The deny ACLs that must accompany one of a role's allow ACLs. It fails if none can make the grant safe.
pub(super) fn denials(role: Role, allow: &Acl) -> Result<Vec<Acl>, Failure> {
    let is_whole_name = allow.pattern == PatternType::Literal && !is_wildcard(allow);
    // Describing an internal resource reveals none of its records.
    if is_whole_name || matches!(allow.operation, Granted::One(Operation::Describe | Operation::DescribeConfigs)) {
        return Ok(Vec::new());
    }

    let denial = |(kind, name): (ResourceType, &str)| {
        let (pattern, name) = pattern_of(name);
        Acl { kind, pattern, name: name.into(), permission: Permission::Deny, ..allow.clone() }
    };
    let denials: Vec<Acl> = INTERNAL.into_iter().map(denial).filter(|denial| overlaps(denial, allow)).collect();
    let Some(example) = denials.first() else { return Ok(denials) };

    // Deny ACLs would lock a service out of its own state. The table service is the exception for topics, in which it
    // keeps no state. A deny ACL for `User:*` would apply to every principal.
    let is_application = matches!(role, Role::Producer | Role::Consumer | Role::Queue | Role::Streams);
    let may_deny = (is_application || (role, allow.kind) == (Role::Tables, Topic)) && *allow.principal != *"User:*";
    if is_wildcard(allow) && may_deny {
        return Ok(denials);
    }
    Err(Failure::usage(crate::visible(&format!(
        "the role {} would give {} {}, which includes the internal {}; choose another name or prefix, or {ON_PURPOSE}",
        role.name(),
        allow.principal,
        permission(allow),
        resource(example),
    ))))
}

/// Drops from a role's ACLs each new denial that would take away another of the principal's permissions, such as a
/// Connect worker's for its own topics. `existing` has the principal's ACLs in the cluster. Returns warnings where the
/// result differs from what the role describes.
pub fn reconcile(acls: &mut Vec<Acl>, existing: &[Acl]) -> Vec<String> {
    let is_allow = |acl: &&Acl| acl.permission == Permission::Allow;
    // An existing ACL counts as the same denial whatever its host is.
    let exists = |denial: &Acl| existing.iter().any(|acl| Acl { host: denial.host.clone(), ..acl.clone() } == *denial);
    // `kept` are the permissions that no new denial may take away: the existing ones, and the role's own other than
    // `*`.
    let named = acls.iter().filter(is_allow).filter(|allow| !is_wildcard(allow));
    let kept: Vec<Acl> = existing.iter().filter(is_allow).chain(named).cloned().collect();

    let mut warnings = Vec::new();
    let mut dropped = Vec::new();
    for denial in acls.iter().filter(|acl| acl.permission == Permission::Deny && !exists(acl)) {
        let Some(allow) = kept.iter().find(|allow| conflicts(allow, denial)) else { continue };
        dropped.push(denial.clone());
        if is_wildcard(allow) {
            warnings.push(format!(
                "{} keeps {}, also on the internal ones, because it had that before; to exclude them, remove that ACL \
                 with `vltava acls remove`, and grant the role again",
                allow.principal,
                permission(allow)
            ));
        // An allow ACL for exactly the denied pattern grants all of it on purpose, so that needs no warning.
        } else if (allow.pattern, &allow.name) != (denial.pattern, &denial.name) {
            let principal = &allow.principal;
            let opened = permission(denial);
            let needed = resource(allow);
            warnings.push(format!("{principal} gets {opened}, because a deny ACL would also cover its {needed}"));
        }
    }
    acls.retain(|acl| !dropped.contains(acl));

    // An existing denial of an internal name can also defeat one of the role's new permissions. Only those that an
    // earlier wildcard grant can have left are reported, and a role grants, and so denies, single operations.
    let is_earlier_denial = |acl: &&Acl| acl.permission == Permission::Deny && acl.operation != Granted::All;
    for denial in existing.iter().filter(is_earlier_denial).filter(|denial| is_internal(denial)) {
        let is_repeated = acls.iter().any(|acl| Acl { host: denial.host.clone(), ..acl.clone() } == *denial);
        // If the role has this denial too, its own wildcard is meant to be limited by it.
        let is_meant = |allow: &&Acl| !(is_repeated && is_wildcard(allow));
        if acls.iter().filter(is_allow).filter(is_meant).any(|allow| conflicts(allow, denial)) {
            let principal = &denial.principal;
            let denied = permission(denial);
            warnings.push(format!("an earlier ACL still denies {principal} {denied}; `vltava acls remove` removes it"));
        }
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

/// Whether the ACL's resource pattern is exactly one of `INTERNAL`.
fn is_internal(acl: &Acl) -> bool {
    INTERNAL.iter().any(|&(kind, name)| kind == acl.kind && pattern_of(name) == (acl.pattern, acl.name.to_string()))
}

fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern == PatternType::Literal && *acl.name == *WILDCARD
}

/// Whether some resource matches both.
fn overlaps(one: &Acl, other: &Acl) -> bool {
    // `is_about` tests whether an ACL's pattern matches a name.
    one.kind == other.kind && (one.is_about(&other.name) || other.is_about(&one.name))
}

/// Whether the denial takes away some of what `allow` grants to the same principal.
fn conflicts(allow: &Acl, denial: &Acl) -> bool {
    let has_operation = allow.operation == Granted::All || allow.operation == denial.operation;
    allow.principal == denial.principal && has_operation && overlaps(allow, denial)
}

/// For example `Read on the topics connect-*`.
fn permission(acl: &Acl) -> String {
    match acl.operation {
        Granted::All => format!("every operation on the {}", resource(acl)),
        Granted::One(operation) => format!("{operation:?} on the {}", resource(acl)),
    }
}

fn resource(acl: &Acl) -> String {
    let noun = match acl.kind {
        Topic => "topic",
        Group => "group",
        _ => "transactional id",
    };
    match acl.pattern {
        PatternType::Prefixed => format!("{noun}s {}*", acl.name),
        PatternType::Literal if is_wildcard(acl) => format!("{noun}s *"),
        PatternType::Literal => format!("{noun} {}", acl.name),
    }
}
