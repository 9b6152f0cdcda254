//! Finds the services with an identity that lack ACLs.
//!
//! A service needs an ACL to report its conditions, so one that has none would be silent. Only the cluster's own
//! certificates count: if any denied client could raise this condition, it could have a grant recommended for itself.
//!
//! A *service*, such as the Schema Registry, has an *identity* if its certificate is from the cluster's own CA. A
//! *condition* is a report of a problem for the operator.

use std::collections::BTreeSet;
use std::net::IpAddr;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::services::SERVICE_DENIED;
use security::{Authorizer, Operation, Principal, Reason, Resource, ResourceType, SYSTEM_ORGANIZATION};
use types::TimestampMs;
use wire::Api;
use wire::describe_activity_response::Denial;

/// The common names of the services, each with whether all topics and groups that it requests hold its own state.
/// Connectors are missing, because their worker reports their denials.
const SERVICES: [(&str, bool); 4] = [("registry", true), ("connect", true), ("tables", false), ("proxy", false)];
/// With these, each service reads the ACLs and the super users to authorize its callers.
const CLUSTER_OPERATIONS: [Operation; 2] = [Operation::Describe, Operation::DescribeConfigs];
/// A service that still needs a permission repeats its request within this time.
const DENIAL_LIFETIME_MS: TimestampMs = 60_000;

/// A permission that a service has been seen to need.
struct Need<'a> {
    host: IpAddr,
    operation: Operation,
    resource: Resource<'a>,
}

/// One condition for each service that lacks a permission, which names the first such permission.
pub(super) fn conditions(node: &Node) -> Vec<Condition> {
    // Without the cluster's own CA (`has_identity`), any trusted certificate could have a service's name.
    if node.broker.is_none() || !node.authorization.is_enforced() || !super::has_identity(node) {
        return Vec::new();
    }
    let mut denials = node.activity.denials.list();
    denials.retain(|denial| node.clock.now_ms() - denial.at_ms < DENIAL_LIFETIME_MS);
    // `now` returns the authorizer with the current ACLs.
    let authorizer = node.authorization.now();

    let mut found = Vec::new();
    for (service, uses_only_own_state) in SERVICES {
        let principal = Principal::user(&format!("CN={service},O={SYSTEM_ORGANIZATION}"));
        let name = principal.to_string();
        let own_denials = denials.iter().filter(|denial| denial.principal.as_str() == name);
        let mut needs = Vec::from_iter(own_denials.filter_map(|denial| need_of(denial, uses_only_own_state)));

        // An idle service is denied nothing, but its first caller would be rejected. So each connected service is also
        // checked for the permissions on the cluster.
        let connections = node.activity.clients.of_principal(&name);
        let hosts: BTreeSet<IpAddr> = connections.iter().filter_map(|(_, client)| client.host.parse().ok()).collect();
        for host in hosts {
            needs.extend(CLUSTER_OPERATIONS.map(|operation| Need { host, operation, resource: Resource::CLUSTER }));
        }
        found.extend(needs.iter().find_map(|need| unmet(service, &principal, need, &authorizer)));
    }
    found
}

/// `None` for a denial that the operator may have intended, such as that of a topic to the table service.
fn need_of(denial: &Denial, uses_only_own_state: bool) -> Option<Need<'_>> {
    let operation = Operation::ALL.into_iter().find(|known| known.name() == denial.operation.as_str())?;
    let kind = ResourceType::ALL.into_iter().find(|known| known.name() == denial.resource_type.as_str())?;
    // A service reports its conditions with DescribeActivity.
    let is_report = denial.api.as_str() == Api::DescribeActivity.name();
    let is_needed = match kind {
        ResourceType::Cluster => CLUSTER_OPERATIONS.contains(&operation),
        _ => uses_only_own_state || is_report,
    };

    let resource = Resource { kind, name: denial.resource_name.as_str() };
    is_needed.then_some(Need { host: denial.host.parse().ok()?, operation, resource })
}

/// The condition for a permission that the service lacks; `None` if it has it. The current ACLs decide, so that a grant
/// ends the condition at once.
fn unmet(service: &str, principal: &Principal, need: &Need<'_>, authorizer: &Authorizer) -> Option<Condition> {
    let Need { host, operation, resource } = *need;
    let decision = authorizer.decide(principal, host, operation, resource);
    if decision.allowed {
        return None;
    }

    // The resource as the message names it, and as a flag of `vltava acls`.
    let (noun, flag) = match resource.kind {
        ResourceType::Cluster => ("the cluster".to_owned(), "--cluster".to_owned()),
        kind => {
            let flag = if kind == ResourceType::TransactionalId { "transactional-id" } else { kind.name() };
            let flag = flag.to_lowercase();
            (format!("the {} {}", flag.replace('-', " "), resource.name), format!("--{flag}={}", resource.name))
        }
    };
    let condition = match decision.reason {
        Reason::Acl(_) => SERVICE_DENIED
            .because(format_args!("an ACL denies it {operation:?} on {noun}"))
            .remedy("remove the deny ACL that `vltava acls explain --principal {principal} {grant...}` shows"),
        _ => SERVICE_DENIED.because(format_args!("no ACL allows it {operation:?} on {noun}")),
    };
    let grant = format!("--operation {} {flag}", operation.name().to_lowercase().replace('_', "-"));
    // `with` fills the placeholders in the remedy.
    Some(condition.key(service).with("service", service).with("principal", principal).with("grant", grant))
}
