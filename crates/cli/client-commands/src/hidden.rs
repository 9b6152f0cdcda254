//! Notes that a list may lack what the caller's ACLs hide.
//!
//! A broker omits such entries without a trace. So the note depends on what can be found out about the caller's ACLs.

use std::time::Duration;

use security::{Acl, Granted, Operation, PatternType, Permission, ResourceType};
use vltava_client::{AclFilter, Admin, ErrorCode};
use wire::DescribeActivityRequest;

/// The list is there already, and must not wait long for a broker that is down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the note to standard error. `kind` is that of the listed resources.
pub(crate) async fn note(admin: &Admin, kind: ResourceType) {
    // The lookup is only for this note, so its failures are not recorded as missing parts of the report.
    if Box::pin(is_restricted(&admin.unrecorded().within(LOOKUP_TIMEOUT), kind)).await {
        let noun = match kind {
            ResourceType::Topic => "topics",
            ResourceType::Group => "groups",
            _ => "transactional ids",
        };
        terminal::note(&format!("this covers only the {noun} that you may describe; ACLs may hide others"));
    }
}

/// True if ACLs may hide resources of this kind from the caller.
async fn is_restricted(admin: &Admin, kind: ResourceType) -> bool {
    // DescribeActivity is a request of Vltava's own. The broker returns the caller's principal, and its fitness report
    // (the problems that it knows of) only if the caller may describe the cluster. Unlike a denied request, this test
    // leaves no entry in the audit log. Apache Kafka does not support the request, so `response` is then `None`, as
    // after any other failure.
    let mut request = DescribeActivityRequest::default();
    request.set_wants_principal(true);
    request.set_wants_fitness(true);
    // All brokers have the same ACLs, so one is enough.
    let brokers: Vec<_> = admin.nodes().await.iter().flatten().take(1).map(|node| node.id).collect();
    let responses = admin.describe_activity(&brokers, &request).await;
    let response = responses.values().flatten().find(|response| response.principal().is_some());
    // The broker has withheld its fitness report, so the caller lacks Describe on the cluster.
    if response.is_some_and(|response| response.fitness().is_err()) {
        return true;
    }

    let principal = response.and_then(|response| response.principal()).map(str::to_owned);
    let filter = AclFilter { principal, ..AclFilter::default() };
    match admin.describe_acls(&filter).await {
        // The success shows that the caller has Describe on the cluster, with which ListGroups returns all groups.
        // Without a known principal, the result has the ACLs of all principals and cannot be judged, so there is no
        // note.
        Ok(acls) => kind != ResourceType::Group && filter.principal.is_some() && restrict(&acls, kind),
        // Without an authorizer, nothing is hidden. After any other error, something may be.
        Err(error) => error.code() != Some(ErrorCode::SecurityDisabled),
    }
}

/// Whether its own ACLs may hide a resource from a principal that may describe the cluster.
fn restrict(acls: &[Acl], kind: ResourceType) -> bool {
    use Operation::{Alter, Delete, Describe, Read, Write};

    // A principal that needs no ACL for the cluster is a super user.
    if !acls.iter().any(|acl| acl.kind == ResourceType::Cluster) {
        return false;
    }
    let shows_all = |acl: &Acl| {
        let implies_describe =
            matches!(acl.operation, Granted::All | Granted::One(Describe | Read | Write | Delete | Alter));
        let is_wildcard = acl.pattern == PatternType::Literal && *acl.name == *"*";
        acl.kind == kind && acl.permission == Permission::Allow && implies_describe && is_wildcard
    };
    let hides_some = |acl: &Acl| {
        let is_describe = matches!(acl.operation, Granted::All | Granted::One(Describe));
        acl.kind == kind && acl.permission == Permission::Deny && is_describe
    };
    !acls.iter().any(shows_all) || acls.iter().any(hides_some)
}
