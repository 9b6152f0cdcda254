//! Checks the authorizer against Kafka's rules, with examples and with a model that scans every ACL.

use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;
use security::*;

const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const OTHER_HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

fn acl(
    pattern: PatternType,
    name: &str,
    principal: &str,
    host: &str,
    operation: Granted,
    permission: Permission,
) -> Acl {
    let (name, principal, host) = (name.into(), principal.into(), host.into());
    Acl { kind: ResourceType::Topic, pattern, name, principal, host, operation, permission }
}

fn allow(name: &str, operation: Operation) -> Acl {
    acl(PatternType::Literal, name, "User:alice", "*", Granted::One(operation), Permission::Allow)
}

fn authorizer(acls: impl IntoIterator<Item = Acl>) -> Authorizer {
    let acls = Arc::new(AclIndex::new(acls));
    Authorizer::Standard(StandardAuthorizer { acls, ..StandardAuthorizer::default() })
}

fn may(authorizer: &Authorizer, operation: Operation, topic: &str) -> bool {
    authorizer.allows(&Principal::user("alice"), HOST, operation, Resource::topic(topic))
}

#[test]
fn reading_implies_describing_and_nothing_else() {
    let authorizer = authorizer([allow("orders", Operation::Read)]);
    assert!(may(&authorizer, Operation::Read, "orders") && may(&authorizer, Operation::Describe, "orders"));
    assert!(!may(&authorizer, Operation::Write, "orders") && !may(&authorizer, Operation::Read, "other"));
    assert!(!authorizer.allows(&Principal::anonymous(), HOST, Operation::Read, Resource::topic("orders")));
    assert!(!authorizer.allows(&Principal::user("alice"), HOST, Operation::Read, Resource::group("orders")));
}

#[test]
fn altering_configurations_implies_describing_them() {
    let authorizer = authorizer([allow("orders", Operation::AlterConfigs)]);
    assert!(may(&authorizer, Operation::DescribeConfigs, "orders") && !may(&authorizer, Operation::Describe, "orders"));
}

#[test]
fn deny_takes_precedence_and_implies_nothing() {
    let denied = Acl { permission: Permission::Deny, ..allow("orders", Operation::Read) };
    let prefixed = Acl { pattern: PatternType::Prefixed, operation: Granted::All, ..allow("or", Operation::Read) };
    let authorizer = authorizer([prefixed, denied]);
    assert!(!may(&authorizer, Operation::Read, "orders"));
    assert!(may(&authorizer, Operation::Describe, "orders") && may(&authorizer, Operation::Read, "orders2"));
}

#[test]
fn a_prefix_does_not_hide_another_prefix() {
    let prefixed = |name, operation| Acl { pattern: PatternType::Prefixed, ..allow(name, operation) };
    let authorizer = authorizer([
        prefixed("foo", Operation::Read),
        prefixed("f", Operation::Write),
        prefixed("fa", Operation::Delete),
    ]);
    assert!(may(&authorizer, Operation::Read, "foobar") && may(&authorizer, Operation::Write, "foobar"));
    assert!(!may(&authorizer, Operation::Delete, "foobar"));
}

#[test]
fn resource_without_acls_is_denied_unless_configured() {
    let acls = Arc::new(AclIndex::new([Acl { principal: "User:bob".into(), ..allow("orders", Operation::Read) }]));
    let open = Authorizer::Standard(StandardAuthorizer { allow_without_acl: true, acls, ..Default::default() });
    assert!(may(&open, Operation::Read, "free"));
    assert!(!may(&open, Operation::Read, "orders"), "an ACL for another principal disables the default");
    assert!(!may(&authorizer([]), Operation::Read, "free"));
}

#[test]
fn super_users_bypass_acls() {
    let deny = acl(PatternType::Literal, "*", "User:*", "*", Granted::All, Permission::Deny);
    let super_users = Arc::new([Principal::user("alice")].into_iter().collect());
    let acls = Arc::new(AclIndex::new([deny]));
    let authorizer = Authorizer::Standard(StandardAuthorizer { super_users, acls, ..Default::default() });
    assert!(may(&authorizer, Operation::Delete, "orders"));
    assert!(authorizer.allows_any(&Principal::user("alice"), HOST, Operation::Write, ResourceType::Topic));
    assert!(!authorizer.allows_any(&Principal::user("bob"), HOST, Operation::Write, ResourceType::Topic));
}

#[test]
fn acl_applies_only_to_its_host() {
    let authorizer = authorizer([Acl { host: "10.0.0.1".into(), ..allow("orders", Operation::Read) }]);
    let from = |host| authorizer.allows(&Principal::user("alice"), host, Operation::Read, Resource::topic("orders"));
    assert!(from(HOST) && from("::ffff:10.0.0.1".parse().unwrap()) && !from(OTHER_HOST));
}

#[test]
fn any_resource_takes_dominant_denials_into_account() {
    let prefixed =
        |permission, name| Acl { pattern: PatternType::Prefixed, permission, ..allow(name, Operation::Write) };
    let any = |acls: Vec<Acl>| {
        authorizer(acls).allows_any(&Principal::user("alice"), HOST, Operation::Write, ResourceType::Topic)
    };
    let denied = |name| Acl { permission: Permission::Deny, ..allow(name, Operation::Write) };
    assert!(any(vec![allow("a", Operation::Write)]));
    assert!(!any(vec![allow("a", Operation::Write), denied("a")]));
    assert!(!any(vec![allow("abc", Operation::Write), prefixed(Permission::Deny, "ab")]));
    assert!(any(vec![prefixed(Permission::Allow, "a"), prefixed(Permission::Deny, "ab")]));
    assert!(!any(vec![allow("*", Operation::Write), denied("*")]));
    assert!(!any(vec![allow("a", Operation::Read)]));
}

#[test]
fn decisions_display_as_in_kafkas_authorizer_log() {
    let authorizer = authorizer([allow("orders", Operation::Read)]);
    let alice = Principal::user("alice");
    let read = authorizer.decide(&alice, HOST, Operation::Read, Resource::topic("orders"));
    assert_eq!(
        read.to_string(),
        "MatchingAcl(acl=StandardAcl(resourceType=TOPIC, resourceName=orders, patternType=LITERAL, \
         principal=User:alice, host=*, operation=READ, permissionType=ALLOW))"
    );
    assert_eq!(authorizer.decide(&alice, HOST, Operation::Write, Resource::topic("orders")).to_string(), "DefaultDeny");
}

#[test]
fn authorized_operations_have_one_bit_per_code() {
    let authorizer = authorizer([allow("orders", Operation::Read)]);
    assert_eq!(
        authorizer.allowed_bits(&Principal::user("alice"), HOST, Resource::topic("orders")),
        (1 << 3) | (1 << 8)
    );
    let all = Authorizer::AllowEveryone.allowed_bits(&Principal::anonymous(), HOST, Resource::CLUSTER);
    assert_eq!(all, (1 << 5) | (1 << 7) | (1 << 8) | (1 << 9) | (1 << 10) | (1 << 11) | (1 << 12));
}

#[test]
fn group_wildcard_applies_to_each_principal_with_a_group() {
    let entry = |principal, permission| acl(PatternType::Literal, "*", principal, "*", Granted::All, permission);
    let member = Principal::user("alice").with_groups(&["staff"]);
    let other = Principal::user("alice");
    let decisions = |acls: &[Acl]| {
        let authorizer = authorizer(acls.to_vec());
        [&member, &other].map(|it| authorizer.allows(it, HOST, Operation::Read, Resource::topic("orders")))
    };
    assert_eq!(decisions(&[entry("Group:*", Permission::Allow)]), [true, false]);
    let denial = [entry("User:*", Permission::Allow), entry("Group:*", Permission::Deny)];
    assert_eq!(decisions(&denial), [false, true]);
    // A controller that ignores groups must not get this member's forwarded requests.
    let index = AclIndex::new(denial);
    assert_eq!([&member, &other].map(|it| index.denied_group_of(it).is_some()), [true, false]);
}

/// A reference implementation of Kafka's rules that scans every ACL.
mod model {
    use super::*;

    fn applies_to(acl: &Acl, principal: &str, host: IpAddr) -> bool {
        (*acl.principal == *principal || *acl.principal == *"User:*")
            && (*acl.host == *"*" || *acl.host == *host.to_string())
    }

    fn fits(acl: &Acl, operation: Operation) -> bool {
        let implied: &[Operation] = match (acl.permission, operation) {
            (Permission::Allow, Operation::Describe) => {
                &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter]
            }
            (Permission::Allow, Operation::DescribeConfigs) => &[Operation::AlterConfigs],
            _ => &[],
        };
        match acl.operation {
            Granted::All => true,
            Granted::One(granted) => granted == operation || implied.contains(&granted),
        }
    }

    pub fn allows(acls: &[Acl], open: bool, principal: &str, host: IpAddr, operation: Operation, topic: &str) -> bool {
        let about: Vec<&Acl> =
            acls.iter().filter(|acl| acl.kind == ResourceType::Topic && acl.is_about(topic)).collect();
        let fitting = |permission| {
            about
                .iter()
                .any(|acl| acl.permission == permission && applies_to(acl, principal, host) && fits(acl, operation))
        };
        !fitting(Permission::Deny) && (fitting(Permission::Allow) || (about.is_empty() && open))
    }
}

fn arbitrary_acl() -> impl Strategy<Value = Acl> {
    let name = prop_oneof![Just("*".to_owned()), "[ab]{1,3}"];
    let principal = prop_oneof![Just("User:*"), Just("User:alice"), Just("User:bob"), Just("Group:alice"), Just("x")];
    let host = prop_oneof![3 => Just("*"), 1 => Just("10.0.0.1"), 1 => Just("10.0.0.2"), 1 => Just("nonsense")];
    let operation =
        prop_oneof![Just(Granted::All), proptest::sample::select(&Operation::ALL[..]).prop_map(Granted::One)];
    let kind = prop_oneof![4 => Just(ResourceType::Topic), 1 => Just(ResourceType::Group)];
    let pattern = prop_oneof![Just(PatternType::Literal), Just(PatternType::Prefixed)];
    (kind, pattern, name, principal, host, operation, proptest::bool::weighted(0.3)).prop_map(
        |(kind, pattern, name, principal, host, operation, denies)| Acl {
            kind,
            pattern,
            name: name.into(),
            principal: principal.into(),
            host: host.into(),
            operation,
            permission: if denies { Permission::Deny } else { Permission::Allow },
        },
    )
}

proptest! {
    #[test]
    fn index_agrees_with_a_scan_of_all_acls(
        acls in proptest::collection::vec(arbitrary_acl(), 0..12),
        open: bool,
        topic in "[ab]{1,4}",
        operation in proptest::sample::select(&Operation::ALL[..]),
        from_other: bool,
        is_bob: bool,
    ) {
        let name = if is_bob { "bob" } else { "alice" };
        let host = if from_other { OTHER_HOST } else { HOST };
        let index = Arc::new(AclIndex::new(acls.clone()));
        let authorizer = Authorizer::Standard(StandardAuthorizer { allow_without_acl: open, acls: index, ..Default::default() });
        let expected = model::allows(&acls, open, &format!("User:{name}"), host, operation, &topic);
        prop_assert_eq!(authorizer.allows(&Principal::user(name), host, operation, Resource::topic(&topic)), expected);
    }

    #[test]
    fn removed_acls_leave_no_trace_and_clones_keep_theirs(
        changes in proptest::collection::vec((arbitrary_acl(), any::<bool>()), 0..24),
        topic in "[ab]{1,4}",
        operation in proptest::sample::select(&Operation::ALL[..]),
    ) {
        let all: Vec<Acl> = changes.iter().map(|it| it.0.clone()).collect();
        let kept: Vec<Acl> = changes.iter().filter(|it| it.1).map(|it| it.0.clone()).collect();
        let original = AclIndex::new(all.clone());
        let mut changed = original.clone();
        for (acl, _) in changes.iter().filter(|it| !it.1) {
            changed.remove(acl);
        }

        let alice = Principal::user("alice");
        for (index, acls) in [(original, all), (changed, kept)] {
            prop_assert_eq!(index.len(), acls.len());
            prop_assert_eq!(index.has_group_denials(), acls.iter().any(|acl| acl.denied_group().is_some()));
            for open in [false, true] {
                let standard = StandardAuthorizer { allow_without_acl: open, acls: Arc::new(index.clone()), ..Default::default() };
                let allowed = Authorizer::Standard(standard).allows(&alice, HOST, operation, Resource::topic(&topic));
                prop_assert_eq!(allowed, model::allows(&acls, open, "User:alice", HOST, operation, &topic));
            }
        }
    }

    #[test]
    fn cached_decisions_follow_every_acl_change(
        rules in proptest::collection::vec((proptest::collection::vec(arbitrary_acl(), 0..8), any::<bool>()), 1..4),
        questions in proptest::collection::vec(
            (
                proptest::bool::weighted(0.1),
                proptest::sample::select(vec![Operation::Read, Operation::Write, Operation::Describe]),
                "[ab]{1,2}",
                any::<bool>(),
            ),
            1..80,
        ),
    ) {
        let standard = |(acls, open): &(Vec<Acl>, bool)| StandardAuthorizer {
            allow_without_acl: *open,
            acls: Arc::new(AclIndex::new(acls.clone())),
            ..Default::default()
        };
        let rules: Vec<StandardAuthorizer> = rules.iter().map(standard).collect();
        let alice = Principal::user("alice");
        let (mut cache, mut epoch) = (DecisionCache::default(), 0_usize);
        for (rules_change, operation, name, is_group) in questions {
            epoch += usize::from(rules_change);
            let present = StandardAuthorizer { epoch: epoch as u64, ..rules[epoch % rules.len()].clone() };
            let authorizer = Authorizer::Standard(present);
            let resource = if is_group { Resource::group(&name) } else { Resource::topic(&name) };
            let told = authorizer.allows_cached(&mut cache, &alice, HOST, operation, resource);
            prop_assert_eq!(told, authorizer.allows(&alice, HOST, operation, resource));
        }
    }
}
