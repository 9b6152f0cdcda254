//! Access control entries: many filters that mean the same do not make an answer without bounds.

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
fn the_answer_to_a_deletion_has_bounds() {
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
    assert_eq!(delete(&mut cluster, 2), [Ok(ENTRIES), Ok(ENTRIES)], "each filter is told what it means");
    assert!(cluster.image().acls().is_empty());
}

#[test]
fn the_bounds_are_in_bytes() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let seed = cluster.seed();
    cluster.ask(Command::CreateAcls(CreateAcls { acls: vec![entry("x".repeat(32_000))], seed }));
    assert_eq!(delete(&mut cluster, 1_000)[0], Err(ErrorCode::InvalidRequest));
    assert_eq!(delete(&mut cluster, 10)[9], Ok(1));
}
