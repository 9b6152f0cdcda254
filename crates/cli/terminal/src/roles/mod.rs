//! Roles: one table expands the name of a job into the ordinary ACLs that the job needs. No role is stored, so the
//! result is the same on Apache Kafka, and `vltava acls remove` undoes it.

mod internal;

use std::collections::BTreeSet;

use activity::owners::OWNERS_TOPIC;
use clap::ValueEnum;
use security::Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use security::ResourceType::{Cluster, Group, Topic, TransactionalId};
use security::{Acl, CLUSTER_NAME, Granted, Operation, PatternType, Permission, ResourceType};

pub use self::internal::reconcile;
use crate::exit::Failure;

/// A job that needs ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Writes each --topic, with transactions if it has a --transactional-id.
    Producer,
    /// Reads each --topic, as a member of each --group.
    Consumer,
    /// Works on each --topic in the share group --group, and redrives the dead letters in dlq.TOPIC.
    Queue,
    /// Runs the Streams application whose id is --group, and reads each --topic.
    Streams,
    /// Describes everything, and reads no record of an application.
    Monitor,
    /// A Schema Registry that keeps its state in --topic.
    Registry,
    /// A table service in --group that reads each --topic.
    Tables,
    /// A REST proxy that finds its peers in --group.
    Proxy,
    /// A Connect worker in --group that keeps its state in each --topic.
    Connect,
    /// The connectors of the workers in --group, whose offsets are in --topic. It includes no other data.
    Connectors,
    /// The Kubernetes operator, which manages topics, users and ACLs.
    Operator,
}

/// A service that has an identity of its own, and needs ACLs for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Service {
    /// The Schema Registry.
    Registry,
    /// The table service.
    Tables,
    /// The REST proxy.
    Proxy,
    /// The Connect workers.
    Connect,
    /// The tasks, converters and standing queries in the workers.
    Connectors,
}

/// The names to which roles apply. `*` stands for all names.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// `--topic`.
    pub topics: Vec<String>,
    /// `--group`.
    pub groups: Vec<String>,
    /// `--transactional-id`.
    pub transactional_ids: Vec<String>,
    /// Whether the names are prefixes.
    pub is_prefixed: bool,
    /// Whether `*` and prefixes also stand for the state of the cluster and its services.
    pub includes_internal: bool,
}

/// Operations on the resources of a pattern. A placeholder stands for each name in the [`Scope`], and a final `*` for
/// any text.
type Grant = (ResourceType, &'static str, &'static [Operation]);

/// A name or a prefix.
type Pattern = (PatternType, String);

/// A row of the table.
struct Definition {
    grants: &'static [Grant],
    /// The placeholders without which the role would be useless.
    required: &'static [&'static str],
    /// The names that a placeholder has if the scope has none.
    defaults: &'static [(&'static str, &'static str)],
}

const TOPIC: &str = "{topic}";
const GROUP: &str = "{group}";
const ID: &str = "{transactional-id}";
const PLACEHOLDERS: [&str; 3] = [TOPIC, GROUP, ID];
const WILDCARD: &str = "*";

/// A service reads the ACLs and the super users to authorize its callers.
const AUTHORIZES: Grant = (Cluster, CLUSTER_NAME, &[Describe, DescribeConfigs]);
/// A service records its administrative changes in the topic `__vltava_history`.
const REPORTS_CHANGES: Grant = (Topic, types::CHANGE_HISTORY, &[Write]);
/// A service creates, reads and writes the topics with its own state.
const KEEPS_STATE: Grant = (Topic, TOPIC, &[Create, Read, Write, DescribeConfigs]);

/// What the connectors' own identity may not do even after a grant on `*`. These denials are no part of the role,
/// because a worker with a password shares its principal with its connectors.
const DENIED_TO_CONNECTORS: [(ResourceType, &str, Granted); 5] = [
    (Topic, "connect-configs", Granted::All),
    (Topic, "connect-status", Granted::All),
    (Topic, "_schemas", Granted::One(Write)),
    (Group, "vltava-connect", Granted::All),
    (TransactionalId, "connect-cluster-vltava-connect", Granted::All),
];

impl Role {
    /// The role's row of the table. Read, Write, Delete and Alter imply Describe.
    fn definition(self) -> Definition {
        // `OWNERS_TOPIC` records which run of `vltava apply`, or which operator, manages each object.
        let (grants, required, defaults): (&[Grant], &[&str], &[(&str, &str)]) = match self {
            Role::Producer => (&[(Topic, TOPIC, &[Write]), (TransactionalId, ID, &[Write])], &[TOPIC], &[]),
            Role::Consumer => (&[(Topic, TOPIC, &[Read]), (Group, GROUP, &[Read])], &[TOPIC], &[]),
            Role::Queue => (
                &[
                    (Topic, TOPIC, &[Read, Write, DescribeConfigs]),
                    (Topic, "dlq.{topic}", &[Read]),
                    (Group, GROUP, &[Read, DescribeConfigs]),
                    // A redrive sends the dead letters in `dlq.{topic}` back to the topic. It stores its progress as
                    // the offsets of this group.
                    (Group, "vltava-redrive.{group}", &[Read]),
                ],
                &[TOPIC, GROUP],
                &[],
            ),
            Role::Streams => (
                &[
                    (Topic, TOPIC, &[Read, DescribeConfigs]),
                    // These are the application's changelog and repartition topics, whose names start with its id.
                    // Delete purges the repartition topics.
                    (Topic, "{group}-*", &[Create, Read, Write, Delete, DescribeConfigs]),
                    (Group, GROUP, &[Read]),
                    (TransactionalId, "{group}-*", &[Write]),
                ],
                &[GROUP],
                &[],
            ),
            Role::Monitor => (
                &[
                    (Cluster, CLUSTER_NAME, &[Describe, DescribeConfigs]),
                    (Topic, WILDCARD, &[Describe, DescribeConfigs]),
                    (Group, WILDCARD, &[Describe, DescribeConfigs]),
                    (TransactionalId, WILDCARD, &[Describe]),
                    (Topic, OWNERS_TOPIC, &[Read]),
                ],
                &[],
                &[],
            ),
            Role::Registry => (
                &[
                    AUTHORIZES,
                    REPORTS_CHANGES,
                    KEEPS_STATE,
                    (TransactionalId, "schema-registry-{topic}", &[Write]),
                    // This is for a registry that sets `kafkastore.transactional.id` instead of using the default
                    // above.
                    (TransactionalId, ID, &[Write]),
                ],
                &[],
                &[(TOPIC, "_schemas")],
            ),
            // The table service writes topics to Iceberg tables.
            Role::Tables => (
                &[AUTHORIZES, (Group, GROUP, &[Read]), (Topic, TOPIC, &[Read, DescribeConfigs])],
                &[],
                &[(GROUP, "vltava-tables")],
            ),
            Role::Proxy => (&[AUTHORIZES, REPORTS_CHANGES, (Group, GROUP, &[Read])], &[], &[(GROUP, "vltava-proxy")]),
            Role::Connect => (
                &[
                    AUTHORIZES,
                    REPORTS_CHANGES,
                    KEEPS_STATE,
                    (Group, GROUP, &[Read]),
                    (TransactionalId, "connect-cluster-{group}", &[Write]),
                ],
                &[],
                &[
                    (TOPIC, "connect-configs"),
                    (TOPIC, "connect-offsets"),
                    (TOPIC, "connect-status"),
                    (GROUP, "vltava-connect"),
                ],
            ),
            Role::Connectors => (
                &[
                    // The consumer group of a sink is `connect-NAME`. Delete resets its offsets.
                    (Group, "connect-*", &[Read, Delete]),
                    // An exactly-once source writes its offsets in its own transactions.
                    KEEPS_STATE,
                    (TransactionalId, "{group}-*", &[Write]),
                ],
                &[],
                &[(TOPIC, "connect-offsets"), (GROUP, "vltava-connect")],
            ),
            Role::Operator => (
                &[
                    (Cluster, CLUSTER_NAME, &[Alter, AlterConfigs, Describe, DescribeConfigs]),
                    (Topic, WILDCARD, &[Create, Delete, Alter, AlterConfigs, Describe, DescribeConfigs]),
                    (Topic, OWNERS_TOPIC, &[Read, Write]),
                ],
                &[],
                &[],
            ),
        };
        Definition { grants, required, defaults }
    }

    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

impl Service {
    /// Every service.
    pub const ALL: [Service; 5] =
        [Service::Registry, Service::Tables, Service::Proxy, Service::Connect, Service::Connectors];

    /// The common name in its certificate.
    pub fn name(self) -> &'static str {
        match self {
            Service::Registry => "registry",
            Service::Tables => "tables",
            Service::Proxy => "proxy",
            Service::Connect => "connect",
            Service::Connectors => "connectors",
        }
    }

    /// The principal of its certificate.
    pub fn principal(self) -> String {
        format!("User:CN={},O=vltava-system", self.name())
    }

    /// The ACLs that it needs with the default names of its topics and groups.
    pub fn acls(self) -> Vec<Acl> {
        let (role, topics) = match self {
            Service::Registry => (Role::Registry, Vec::new()),
            Service::Tables => (Role::Tables, vec![WILDCARD.to_owned()]),
            Service::Proxy => (Role::Proxy, Vec::new()),
            Service::Connect => (Role::Connect, Vec::new()),
            Service::Connectors => (Role::Connectors, Vec::new()),
        };
        let principal = self.principal();
        let expanded = acls(&[role], &principal, &Scope { topics, ..Scope::default() });
        let mut expanded = expanded.expect("a service's role has defaults for the names that it needs");

        if self == Service::Connectors {
            for (kind, name, operation) in DENIED_TO_CONNECTORS {
                expanded.push(acl(&principal, kind, pattern_of(name), operation, Permission::Deny));
            }
        }
        expanded
    }
}

impl Scope {
    fn names(&self, placeholder: &str) -> &[String] {
        match placeholder {
            TOPIC => &self.topics,
            GROUP => &self.groups,
            _ => &self.transactional_ids,
        }
    }
}

/// The sorted ACLs of some roles, for any host. It fails if a role lacks a name, if no role uses one, or if a
/// prefix overlaps an internal name.
pub fn acls(roles: &[Role], principal: &str, scope: &Scope) -> Result<Vec<Acl>, Failure> {
    check(roles, scope)?;

    let mut acls = BTreeSet::new();
    for &role in roles {
        let definition = role.definition();
        for &(kind, template, operations) in definition.grants {
            // Only a name from the scope or its defaults (`is_given`) is kept away from internal resources. The table's
            // fixed patterns include them on purpose, and so do the connectors' transactional ids (`is_own`).
            let is_given = PLACEHOLDERS.iter().any(|placeholder| template.contains(placeholder));
            let is_own = (role, kind) == (Role::Connectors, TransactionalId);
            let excludes_internal = is_given && !is_own && !scope.includes_internal;

            for resource in resources(template, &definition, scope) {
                // An empty prefix would match every resource.
                if resource.1.is_empty() {
                    let role = role.name();
                    return Err(Failure::usage(format!("the role {role} needs a name or a prefix in place of `*`")));
                }
                for &operation in operations {
                    let allow = acl(principal, kind, resource.clone(), Granted::One(operation), Permission::Allow);
                    // An application's wildcard gets deny ACLs for the state of the cluster and its services. A prefix
                    // that overlaps that state is an error, and so is a wildcard for which deny ACLs would do harm.
                    if excludes_internal {
                        acls.extend(internal::denials(role, &allow)?);
                    }
                    acls.insert(allow);
                }
            }
        }
    }
    Ok(acls.into_iter().collect())
}

/// An ACL that applies to every host.
fn acl(principal: &str, kind: ResourceType, resource: Pattern, operation: Granted, permission: Permission) -> Acl {
    let (pattern, name) = resource;
    Acl { kind, pattern, name: name.into(), principal: principal.into(), host: WILDCARD.into(), operation, permission }
}

/// Fails if a role lacks a name that it requires, if no role uses a given name, or if a name is empty or invalid.
fn check(roles: &[Role], scope: &Scope) -> Result<(), Failure> {
    for placeholder in PLACEHOLDERS {
        let flag = format!("--{}", placeholder.trim_matches(['{', '}']));
        let names = scope.names(placeholder);
        let uses = |role: &Role| role.definition().grants.iter().any(|grant| grant.1.contains(placeholder));
        let requires = |role: &&Role| role.definition().required.contains(&placeholder);

        if names.is_empty() {
            if let Some(role) = roles.iter().find(requires) {
                return Err(Failure::usage(format!("the role {} needs {flag}", role.name())));
            }
        } else if !roles.iter().any(uses) {
            let all: Vec<String> = roles.iter().map(|role| role.name()).collect();
            return Err(Failure::usage(format!("{flag} has no meaning for the role {}", all.join(" or "))));
        } else if names.iter().any(String::is_empty) {
            return Err(Failure::usage(format!("{flag} must not be empty")));
        }
    }

    // No topic has these characters, so such an ACL would grant nothing.
    if scope.topics.iter().any(|topic| topic != WILDCARD && topic.contains([',', '*'])) {
        return Err(Failure::usage("a topic's name has no `,` or `*`; repeat --topic, or use --prefixed for a prefix"));
    }
    Ok(())
}

/// The resources that a grant's pattern stands for. The name is empty if a derived name would match everything.
fn resources(template: &str, definition: &Definition, scope: &Scope) -> Vec<Pattern> {
    let found = PLACEHOLDERS.into_iter().find_map(|placeholder| Some((placeholder, template.split_once(placeholder)?)));
    let Some((placeholder, (before, after))) = found else { return vec![pattern_of(template)] };

    // A `*` within a given name is an ordinary character, so only the template's decides.
    let exact = |name: &str| match after.strip_suffix(WILDCARD) {
        Some(after) => (PatternType::Prefixed, format!("{before}{name}{after}")),
        None => (PatternType::Literal, format!("{before}{name}{after}")),
    };
    // For `*` or a prefix, the template's text after the placeholder cannot be matched, so the pattern ends before it.
    let given = |name: &String| match name.as_str() {
        WILDCARD if template == placeholder => (PatternType::Literal, WILDCARD.to_owned()),
        WILDCARD => (PatternType::Prefixed, before.to_owned()),
        _ if scope.is_prefixed => (PatternType::Prefixed, format!("{before}{name}")),
        _ => exact(name),
    };
    match scope.names(placeholder) {
        [] => {
            definition.defaults.iter().filter(|(name, _)| *name == placeholder).map(|(_, value)| exact(value)).collect()
        }
        names => names.iter().map(given).collect(),
    }
}

/// A name with a final `*` becomes a prefix. `*` alone stays the literal wildcard of Kafka's ACLs.
fn pattern_of(template: &str) -> Pattern {
    match template.strip_suffix(WILDCARD).filter(|prefix| !prefix.is_empty()) {
        Some(prefix) => (PatternType::Prefixed, prefix.to_owned()),
        None => (PatternType::Literal, template.to_owned()),
    }
}

#[cfg(test)]
mod tests;
