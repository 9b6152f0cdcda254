//! ACLs: the size of a response is bounded even if many filters match the same ACLs.

use metadata::controller::*;
use security::{Acl, AclFilter, Granted, PatternType, Permission, RawFilter, ResourceType};
use types::{ErrorCode, Str};

use crate::support::*;

const ENTRIES: usize = 1_000;

fn entry(topic: String) -> Acl {
    Acl {
        kind: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: Str::from(topic),
        principal: Str::from("User:alice"),
        host: Str::from("*"),
        operation: Granted::All,
        permission: Permission::Allow,
    }
}

fn delete(cluster: &mut Cluster, filters: usize) -> Vec<Result<usize, ErrorCode>> {
    delete_by(cluster, vec![AclFilter::default(); filters])
}

fn delete_by(cluster: &mut Cluster, filters: Vec<AclFilter>) -> Vec<Result<usize, ErrorCode>> {
    let Answer::DeleteAcls(results) = cluster.ask(Command::DeleteAcls(DeleteAcls { filters })) else {
        panic!("another answer")
    };
    results.into_iter().map(|result| result.map(|gone| gone.len()).map_err(|refusal| refusal.code)).collect()
}

#[test]
fn delete_acls_response_is_bounded() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let acls = (0..ENTRIES).map(|number| entry(format!("t{number}"))).collect();
    let seed = cluster.seed();
    let created = cluster.ask(Command::CreateAcls(CreateAcls { acls, seed }));
    assert!(matches!(&created, Answer::CreateAcls(results) if results.iter().all(Result::is_ok)));

    let refused = delete(&mut cluster, 101);
    assert!(refused.len() == 101 && refused.iter().all(|result| *result == Err(ErrorCode::InvalidRequest)));
    let of_groups = RawFilter {
        resource_type: 3,
        pattern_type: 1,
        operation: 1,
        permission_type: 1,
        resource_name: None,
        principal: None,
        host: None,
    };
    let in_vain = delete_by(&mut cluster, vec![AclFilter::read(of_groups).unwrap(); 20_001]);
    assert_eq!(in_vain[0], Err(ErrorCode::InvalidRequest), "each would be held against each entry");
    assert_eq!(cluster.image().acls().len(), ENTRIES, "nothing is gone");
    assert_eq!(delete(&mut cluster, 2), [Ok(ENTRIES), Ok(ENTRIES)], "each filter lists its matches");
    assert!(cluster.image().acls().is_empty());
}

#[test]
fn delete_acls_response_limit_is_in_bytes() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let seed = cluster.seed();
    cluster.ask(Command::CreateAcls(CreateAcls { acls: vec![entry("x".repeat(32_000))], seed }));
    assert_eq!(delete(&mut cluster, 1_000)[0], Err(ErrorCode::InvalidRequest));
    assert_eq!(delete(&mut cluster, 10)[9], Ok(1));
}

/// Every combination of a few names, principals and pattern types, without those that the seed's bits leave out.
fn some_acls(seed: u64) -> Vec<Acl> {
    let mut acls = Vec::new();
    for name in ["*", "a", "ab", "abc", "b", "é"] {
        for principal in ["User:a", "User:ab", "User:*"] {
            for pattern in [PatternType::Literal, PatternType::Prefixed] {
                acls.push(Acl { pattern, principal: principal.into(), ..entry(name.to_owned()) });
            }
        }
    }
    let bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    acls.into_iter().enumerate().filter(|(index, _)| bits >> index & 1 == 1).map(|(_, acl)| acl).collect()
}

#[test]
fn filters_find_what_a_search_of_all_acls_finds() {
    for seed in 1..=8 {
        let mut cluster = Cluster::of(version("4.3"), 1);
        let mut present = std::collections::BTreeSet::new();
        for acls in [some_acls(seed), some_acls(seed + 100)] {
            present.extend(acls.clone());
            let seed = cluster.seed();
            cluster.ask(Command::CreateAcls(CreateAcls { acls, seed }));
        }
        assert_eq!(cluster.image().acls().len(), present.len(), "an ACL that exists is not created again");

        for name in [Some("ab"), Some("éa"), Some("*"), None] {
            for (principal, pattern_type) in
                [(Some("User:a"), 3), (Some("User:ab"), 2), (None, 4), (None, 2), (None, 1)]
            {
                let raw = RawFilter {
                    resource_type: 1,
                    resource_name: name.map(Str::from),
                    pattern_type,
                    principal: principal.map(Str::from),
                    host: None,
                    operation: 1,
                    permission_type: 1,
                };
                let filter = AclFilter::read(raw).unwrap();
                let expected: Vec<Acl> = present.extract_if(.., |acl| filter.matches(acl)).collect();
                let mut found: Vec<Acl> = cluster.image().matching_acls(&filter).collect();
                found.sort();
                assert_eq!(found, expected, "seed {seed}: {filter:?}");
                assert_eq!(delete_by(&mut cluster, vec![filter]), [Ok(expected.len())]);
            }
        }
        assert!(cluster.image().acls().is_empty());
    }
}

#[test]
fn filters_with_a_name_do_not_count_the_other_acls() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let seed = cluster.seed();
    let acls = (0..ENTRIES).map(|number| entry(format!("t{number}"))).collect();
    cluster.ask(Command::CreateAcls(CreateAcls { acls, seed }));

    let filter = |number: usize| RawFilter {
        resource_type: 2,
        resource_name: Some(format!("t{number}").into()),
        pattern_type: 3,
        principal: None,
        host: None,
        operation: 1,
        permission_type: 1,
    };
    let filters = (0..21_000).map(|number| AclFilter::read(filter(number)).unwrap()).collect();
    assert!(delete_by(&mut cluster, filters).iter().all(Result::is_ok));
    assert!(cluster.image().acls().is_empty());
}

#[test]
fn lookups_that_find_nothing_count_as_visits() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let raw = RawFilter {
        resource_type: 2,
        resource_name: Some("x".repeat(255).into()),
        pattern_type: 2,
        principal: None,
        host: None,
        operation: 1,
        permission_type: 1,
    };
    let filter = AclFilter::read(raw).unwrap();

    assert_eq!(delete_by(&mut cluster, vec![filter.clone(); 2]), [Ok(0), Ok(0)]);
    assert_eq!(delete_by(&mut cluster, vec![filter; 1_000])[0], Err(ErrorCode::InvalidRequest));
}
