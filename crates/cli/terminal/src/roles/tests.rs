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
        all.filter(|acl| {
            acl.kind == Group && acl.operation == Granted::One(Read) && acl.permission == Permission::Allow
        })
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

/// The rule: whatever a wildcard or a prefix is, a role that accepts it allows nothing on the services' state.
#[test]
fn no_wildcard_or_prefix_reaches_internal_state() {
    let internal = ["__consumer_offsets", "_schemas", "connect-configs", "vltava-connect", "connect-sink"];
    let internal = [&internal[..], &["connect-cluster-vltava-connect"]].concat();
    let prefixes = internal.iter().flat_map(|name| (1..name.len()).map(|length| &name[..length]));

    let mut accepted = 0;
    for name in prefixes.chain(["*"]) {
        for role in [Role::Producer, Role::Consumer, Role::Queue, Role::Streams, Role::Tables] {
            for (topic, other, is_prefixed) in [(name, "shop", true), ("orders", name, true), ("orders", name, false)] {
                let mut scope = Scope { is_prefixed, ..scope(&[topic], &[other]) };
                if role == Role::Producer {
                    scope.transactional_ids = std::mem::take(&mut scope.groups);
                }
                let Ok(mut granted) = acls(&[role], "User:shop", &scope) else { continue };
                reconcile(&mut granted, &[]);
                accepted += 1;
                for entry in allowed(granted) {
                    let (_, resource) = entry.split_once(' ').unwrap();
                    assert!(!internal.contains(&resource), "{role:?} {scope:?}: {entry}");
                }
            }
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn internal_state_is_granted_only_on_purpose() {
    let everything = scope(&["*"], &[]);
    let reads = |scope: &Scope, topic: &str| {
        allowed(acls(&[Role::Consumer], "User:shop", scope).unwrap()).contains(&format!("READ {topic}"))
    };
    assert!(reads(&everything, "payroll") && !reads(&everything, "connect-configs"));
    assert!(reads(&Scope { includes_internal: true, ..everything.clone() }, "connect-configs"));
    assert!(reads(&scope(&["connect-configs"], &[]), "connect-configs"));

    // A denial for all users, or for a service, would stop that service.
    for (role, principal, scope) in [
        (Role::Streams, "User:shop", &scope(&[], &["connect"])),
        (Role::Consumer, "User:*", &everything),
        (Role::Connectors, "User:connectors", &everything),
    ] {
        let error = acls(&[role], principal, scope).unwrap_err().to_string();
        assert!(error.contains("connect-configs") && error.contains("--include-internal"), "{error}");
    }
}

#[test]
fn wildcard_takes_no_permission_away() {
    let everything = scope(&["*"], &["*"]);
    let wide = |principal: &str| acls(&[Role::Consumer], principal, &everything).unwrap();
    for service in Service::ALL {
        let mut added = wide(&service.principal());
        reconcile(&mut added, &service.acls());
        assert!(allowed([service.acls(), added].concat()).is_superset(&allowed(service.acls())), "{service:?}");
    }

    let mirror = acls(&[Role::Consumer], "User:m", &Scope { includes_internal: true, ..everything.clone() }).unwrap();
    let mut repeated = wide("User:m");
    assert!(reconcile(&mut repeated, &mirror)[0].contains("also on the internal ones"));
    assert_eq!(repeated, mirror);

    assert_eq!(reconcile(&mut wide("User:m"), &wide("User:m")), Vec::<String>::new());
    assert!(reconcile(&mut mirror.clone(), &wide("User:m"))[0].contains("still denies"));
}
