//! What the roles do not grant, by the brokers' own authorizer. The tests of the binary show that they suffice.

use std::net::Ipv4Addr;
use std::sync::Arc;

use security::{AclIndex, Authorizer, Principal, Resource, StandardAuthorizer};

use super::*;

fn scope(topics: &[&str], groups: &[&str]) -> Scope {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Scope { topics: owned(topics), groups: owned(groups), ..Scope::default() }
}

/// Each allowed operation on the resources that a platform has, as `OPERATION name`.
fn allowed(acls: Vec<Acl>) -> BTreeSet<String> {
    let principal = acls[0].principal().expect("a valid principal");
    let authorizer =
        Authorizer::Standard(StandardAuthorizer { acls: Arc::new(AclIndex::new(acls)), ..Default::default() });
    let topics = ["orders", "dlq.orders", "payroll", "shop-store", "__consumer_offsets", "_schemas", "connect-configs"];
    let groups = ["shop", "billing", "vltava-redrive.shop", "vltava-connect", "connect-sink"];
    let resources = topics.map(Resource::topic).into_iter().chain(groups.map(Resource::group));
    let resources = resources.chain([Resource::CLUSTER, Resource::transactional_id("connect-cluster-vltava-connect")]);

    let mut allowed = BTreeSet::new();
    for resource in resources {
        let allows = |principal: &Principal, operation| {
            authorizer.decide(principal, Ipv4Addr::LOCALHOST.into(), operation, resource).allowed
        };
        for &operation in resource.kind.operations() {
            assert!(!allows(&Principal::user("other"), operation));
            if allows(&principal, operation) && !matches!(operation, Describe | DescribeConfigs) {
                allowed.insert(format!("{} {}", operation.name(), resource.name));
            }
        }
    }
    allowed
}

fn set(list: &str) -> BTreeSet<String> {
    list.split(", ").filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
}

#[test]
fn application_roles_read_and_change_only_their_own_resources() {
    let (topic, both) = (scope(&["orders"], &[]), scope(&["orders"], &["shop"]));
    for (role, scope, expected) in [
        (Role::Producer, &topic, "WRITE orders"),
        (Role::Consumer, &both, "READ orders, READ shop"),
        (Role::Queue, &both, "READ orders, WRITE orders, READ dlq.orders, READ shop, READ vltava-redrive.shop"),
        (
            Role::Streams,
            &both,
            "READ orders, READ shop, CREATE shop-store, READ shop-store, WRITE shop-store, DELETE shop-store",
        ),
        (Role::Monitor, &Scope::default(), ""),
    ] {
        assert_eq!(allowed(acls(&[role], "User:shop", scope).unwrap()), set(expected), "{role:?}");
    }
}

#[test]
fn services_cannot_read_or_change_the_state_of_other_services() {
    for (service, expected) in [
        (Service::Registry, "CREATE _schemas, READ _schemas, WRITE _schemas"),
        (Service::Tables, "READ orders, READ dlq.orders, READ payroll, READ shop-store"),
        (Service::Proxy, ""),
        (
            Service::Connect,
            "CREATE connect-configs, READ connect-configs, WRITE connect-configs, READ vltava-connect, \
             WRITE connect-cluster-vltava-connect",
        ),
        (Service::Connectors, "READ connect-sink, DELETE connect-sink"),
    ] {
        assert_eq!(allowed(service.acls()), set(expected), "{service:?}");
    }
}

#[test]
fn a_grant_on_everything_does_not_make_connectors_the_worker() {
    let everything = Scope { transactional_ids: vec!["*".to_owned()], ..scope(&["*"], &["*"]) };
    let mut all = Service::Connectors.acls();
    all.extend(acls(&[Role::Producer, Role::Consumer], &Service::Connectors.principal(), &everything).unwrap());

    let granted = allowed(all);
    assert!(granted.contains("WRITE orders"));
    assert!(granted.is_disjoint(&allowed(Service::Connect.acls())), "{granted:?}");
}

#[test]
fn derived_names_follow_prefixes_and_wildcards() {
    let groups = |scope: &Scope| {
        let all = acls(&[Role::Queue], "User:shop", scope).unwrap().into_iter();
        all.filter(|acl| acl.kind == Group && acl.operation == Granted::One(Read))
            .map(|acl| format!("{:?} {}", acl.pattern, acl.name))
            .collect::<BTreeSet<_>>()
    };
    let prefixed = Scope { is_prefixed: true, ..scope(&["t"], &["shop."]) };
    assert_eq!(groups(&prefixed), set("Prefixed shop., Prefixed vltava-redrive.shop."));
    assert_eq!(groups(&scope(&["t"], &["*"])), set("Literal *, Prefixed vltava-redrive."));
    assert_eq!(groups(&scope(&["t"], &["a*"])), set("Literal a*, Literal vltava-redrive.a*"));
    assert_eq!(groups(&scope(&["t"], &["{topic}"])), set("Literal {topic}, Literal vltava-redrive.{topic}"));
}

#[test]
fn missing_unused_and_boundless_names_are_rejected() {
    for (role, scope, expected) in [
        (Role::Producer, scope(&[], &[]), "the role producer needs --topic"),
        (Role::Producer, scope(&[""], &[]), "--topic must not be empty"),
        (Role::Monitor, scope(&["orders"], &[]), "--topic has no meaning for the role monitor"),
        (Role::Streams, scope(&[], &["*"]), "the role streams needs a name or a prefix in place of `*`"),
    ] {
        assert_eq!(acls(&[role], "User:shop", &scope).unwrap_err().to_string(), expected);
    }
}

#[test]
fn list_or_pattern_of_topics_is_rejected() {
    for topic in ["orders,sales", "ord*"] {
        let error = acls(&[Role::Producer], "User:shop", &scope(&[topic], &[])).unwrap_err().to_string();
        assert!(error.contains("repeat --topic, or use --prefixed"), "{topic}: {error}");
    }
}
