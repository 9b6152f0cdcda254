//! The rules in `authorization.acls`, and their relation to Kafka's ACLs.
//!
//! Strimzi has no names for the resource types DelegationToken and User, or for their operations. They are accepted
//! here, because otherwise applying an export would remove such ACLs.

use std::collections::BTreeSet;

use security::{Acl, AclHost, CLUSTER_NAME, Granted, Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

use super::fields::Field;
use super::tree::Node;
use crate::Problem;

/// In the order of `ResourceType::ALL`.
const RESOURCE_TYPES: [&str; 6] = ["topic", "group", "cluster", "transactionalId", "delegationToken", "user"];
/// In the order of `Operation::ALL`, and then `Granted::All`.
const OPERATIONS: [&str; 14] = [
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
    "CreateTokens",
    "DescribeTokens",
    "TwoPhaseCommit",
    "All",
];

/// Adds one ACL for each operation of a rule, which is an item of `authorization.acls` in a user's document.
/// `notes` gets remarks on a rule that is valid but probably a mistake.
pub(super) fn read(
    rule: &Field<'_>,
    principal: &str,
    acls: &mut BTreeSet<Acl>,
    notes: &mut Vec<String>,
) -> Result<(), Problem> {
    // `allow` rejects any other key. `choice` returns the index of a field's value among the given names.
    rule.allow(&["type", "resource", "host", "operations", "operation"])?;
    let permission = match rule.get("type") {
        Some(field) => [Permission::Allow, Permission::Deny][field.choice(&["allow", "deny"])?],
        None => Permission::Allow,
    };
    let (kind, pattern, name) = read_resource(&rule.require("resource")?)?;
    let host = rule.get("host").map_or(Ok("*"), |field| read_host(&field, notes))?;
    // `rule.get` treats a null as a missing field, so only the underlying node shows an empty `host`.
    if rule.node.get("host").is_some_and(Node::is_null) {
        notes.push(format!("the rule for {name} has an empty `host`, so it applies to every host"));
    }
    // Kafka treats only the literal name `*` as a wildcard.
    if name.contains('*') && (name != "*" || pattern == PatternType::Prefixed) {
        let remedy = match name.trim_end_matches('*') {
            "" => "for all names, remove `patternType`".to_owned(),
            start => format!("for the names that start with {start}, remove the * and write `patternType: prefix`"),
        };
        notes.push(format!("the * in the rule for {name} is no wildcard; {remedy}"));
    }

    // `operation` is the older form, which names only one.
    let operations = match (rule.get("operations"), rule.get("operation")) {
        (Some(_), Some(_)) => return Err(rule.problem("has both `operations` and `operation`; keep the first")),
        (None, Some(operation)) => vec![operation],
        _ => rule.require("operations")?.items()?,
    };
    for field in operations {
        // The last name, `All`, has no entry in `Operation::ALL`.
        let operation =
            Operation::ALL.get(field.choice(&OPERATIONS)?).map_or(Granted::All, |operation| Granted::One(*operation));
        let principal = principal.into();
        acls.insert(Acl { kind, pattern, name: name.into(), principal, host: host.into(), operation, permission });
    }
    Ok(())
}

/// Reads a rule's `resource` as its type, its pattern type and its name.
fn read_resource<'a>(resource: &Field<'a>) -> Result<(ResourceType, PatternType, &'a str), Problem> {
    resource.allow(&["type", "name", "patternType"])?;
    let kind = ResourceType::ALL[resource.require("type")?.choice(&RESOURCE_TYPES)?];
    let pattern = match resource.get("patternType") {
        Some(field) => [PatternType::Literal, PatternType::Prefixed][field.choice(&["literal", "prefix"])?],
        None => PatternType::Literal,
    };

    // Strimzi ignores the name and the pattern type of a cluster. An export names the cluster to keep a prefixed ACL.
    if kind == ResourceType::Cluster && resource.node.text_at(&["name"]) != Some(CLUSTER_NAME) {
        return Ok((kind, PatternType::Literal, CLUSTER_NAME));
    }
    Ok((kind, pattern, resource.require("name")?.name()?))
}

/// Reads a rule's `host`. Kafka stores a host name too, but compares only IP addresses, so that gets a note.
fn read_host<'a>(field: &Field<'a>, notes: &mut Vec<String>) -> Result<&'a str, Problem> {
    let host = field.name()?;
    match AclHost::parse(host) {
        Err(error) => return Err(field.problem(&format!("is invalid: {error}"))),
        Ok(AclHost::Nowhere) => notes.push(format!("the host {host} matches no client; ACLs need an IP address")),
        Ok(_) => {}
    }
    Ok(host)
}

fn resource_type(acl: &Acl) -> &'static str {
    RESOURCE_TYPES[ResourceType::ALL.iter().take_while(|kind| **kind != acl.kind).count()]
}

/// The name of the ACL's operation. `Granted::All` equals none of `Operation::ALL`, and so gets the last name.
fn operation(acl: &Acl) -> &'static str {
    OPERATIONS[Operation::ALL.iter().take_while(|operation| Granted::One(**operation) != acl.operation).count()]
}

/// An ACL in a plan, such as `allow Read on topic prefix shop-`.
pub(crate) fn describe(acl: &Acl) -> String {
    let permission = if acl.permission == Permission::Allow { "allow" } else { "deny" };
    let mut text = format!("{permission} {} on {}", operation(acl), resource_type(acl));
    if acl.pattern == PatternType::Prefixed {
        text += &format!(" prefix {}", acl.name);
    } else if acl.kind != ResourceType::Cluster {
        text += &format!(" {}", acl.name);
    }
    if acl.host != "*" {
        text += &format!(" from {}", acl.host);
    }
    text
}

/// The rules for a user's ACLs. ACLs that differ only in their operation share a rule.
pub(super) fn write(acls: &BTreeSet<Acl>) -> Vec<Value> {
    let mut rules = Vec::new();
    let acls: Vec<&Acl> = acls.iter().collect();
    // The set is sorted, so the ACLs for one resource and host are adjacent.
    for alike in acls.chunk_by(|a, b| (a.kind, a.pattern, &a.name, &a.host) == (b.kind, b.pattern, &b.name, &b.host)) {
        for permission in [Permission::Allow, Permission::Deny] {
            let selected = alike.iter().filter(|acl| acl.permission == permission);
            let operations: Vec<&str> = selected.map(|acl| operation(acl)).collect();
            if !operations.is_empty() {
                rules.push(write_rule(alike[0], permission, operations));
            }
        }
    }
    rules
}

/// One rule for the resource and the host of `acl`. It omits the fields that have their defaults.
fn write_rule(acl: &Acl, permission: Permission, operations: Vec<&str>) -> Value {
    let mut rule = json!({ "resource": { "type": resource_type(acl) } });
    if acl.kind != ResourceType::Cluster || acl.pattern == PatternType::Prefixed {
        rule["resource"]["name"] = acl.name.as_str().into();
    }
    if acl.pattern == PatternType::Prefixed {
        rule["resource"]["patternType"] = "prefix".into();
    }
    if acl.host != "*" {
        rule["host"] = acl.host.as_str().into();
    }
    if permission == Permission::Deny {
        rule["type"] = "deny".into();
    }
    rule["operations"] = operations.into();
    rule
}
