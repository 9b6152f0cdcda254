//! Access control entries: many filters that mean the same do not make an answer without bounds.

mod support;

use metadata::controller::*;
use security::{Acl, AclFilter, Granted, PatternType, Permission, ResourceType};
use support::*;
use types::{ErrorCode, Str};

const ENTRIES: usize = 1_000;

fn delete(cluster: &mut Cluster, filters: usize) -> Vec<Result<usize, ErrorCode>> {
    let filters = vec![AclFilter::default(); filters];
    let Answer::DeleteAcls(results) = cluster.ask(Command::DeleteAcls(DeleteAcls { filters })) else {
        panic!("another answer")
    };
    results.into_iter().map(|result| result.map(|gone| gone.len()).map_err(|refusal| refusal.code)).collect()
}

#[test]
fn the_answer_to_a_deletion_has_bounds() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let entry = |number: usize| Acl {
        kind: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: Str::from(format!("t{number}")),
        principal: Str::from("User:alice"),
        host: Str::from("*"),
        operation: Granted::All,
        permission: Permission::Allow,
    };
    let seed = cluster.seed();
    let created = cluster.ask(Command::CreateAcls(CreateAcls { acls: (0..ENTRIES).map(entry).collect(), seed }));
    assert!(matches!(&created, Answer::CreateAcls(results) if results.iter().all(Result::is_ok)));

    let refused = delete(&mut cluster, 101);
    assert!(refused.len() == 101 && refused.iter().all(|result| *result == Err(ErrorCode::InvalidRequest)));
    assert_eq!(cluster.image().acls().len(), ENTRIES, "nothing is gone");
    assert_eq!(delete(&mut cluster, 2), [Ok(ENTRIES), Ok(ENTRIES)], "each filter is told what it means");
    assert!(cluster.image().acls().is_empty());
}
