//! Rejects the steps that would lock the caller out. The next run could neither finish nor undo them.
//!
//! A run applies manifests to a cluster, with the caller's credentials. Its plan has a step for each object, such as a
//! user with its ACLs, and the snapshot is the cluster's state before the run.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use security::{
    Acl, AclIndex, Authorizer, CLUSTER_NAME, Operation, Permission, Resource, ResourceType, StandardAuthorizer,
};
use vltava_client::Secret;

use super::Plan;
use crate::snapshot::Caller;
use crate::{Kind, OWNERS_TOPIC, ObjectId, Snapshot};

const REMEDY: &str = "apply this change as another principal";
/// The operations that a run needs on the cluster, on `_vltava_owners`, which records who owns each object, and on the
/// topics of its plan.
const ON_CLUSTER: &[Operation] =
    &[Operation::Alter, Operation::Describe, Operation::AlterConfigs, Operation::DescribeConfigs];
const ON_OWNERS: &[Operation] = &[Operation::Read, Operation::Write, Operation::Describe];
const ON_TOPICS: &[Operation] =
    &[Operation::Alter, Operation::Describe, Operation::AlterConfigs, Operation::DescribeConfigs];

/// Rejects the steps that end the caller's password or take a needed permission from it. An unknown caller is not
/// protected.
pub(super) fn protect(plan: &mut Plan, snapshot: &Snapshot) {
    let Some(caller) = &snapshot.caller else { return };
    protect_credential(plan, caller);

    // These are the caller's own principal, its groups, and the wildcards.
    let ids: Vec<ObjectId> = caller.principals().iter().map(|name| ObjectId::new(Kind::User, name)).collect();
    let Some(lost) = lost_permission(plan, snapshot, caller, &ids) else { return };
    for id in &ids {
        let Some(step) = plan.steps.get_mut(id) else { continue };
        let change = &step.change.user;
        // The loss is not traced to one ACL, so each step that could cause it is rejected.
        if !change.removed.is_empty() || change.added.iter().any(|acl| acl.permission == Permission::Deny) {
            step.reject(format!("the caller {} would lose {lost}; {REMEDY}", caller.principal));
        }
    }
}

/// Rejects a step that revokes the caller's SCRAM password, or replaces it without keeping the old one valid.
fn protect_credential(plan: &mut Plan, caller: &Caller) {
    let Some((mechanism, own_password)) = &caller.scram else { return };
    let Some(step) = plan.steps.get_mut(&ObjectId::new(Kind::User, &caller.principal.to_string())) else { return };
    let change = &step.change.user;
    // `text` is `None` if a dry run cannot read the new password, which then does not count as a replacement.
    let new = change.password.as_ref().and_then(|(password, _)| password.text.as_deref());
    let is_replaced = new.is_some_and(|new| Secret::from(new) != *own_password);
    if (is_replaced && change.keep_old.is_none()) || change.revoked.contains(mechanism) {
        step.reject(format!("the caller's own password would stop working; {REMEDY}"));
    }
}

/// A permission that a run needs, and that the caller's ACLs grant before the plan but not after it.
/// `ids` are the principals whose ACLs apply to the caller. The result is the first such permission, as text.
fn lost_permission(plan: &Plan, snapshot: &Snapshot, caller: &Caller, ids: &[ObjectId]) -> Option<String> {
    let before: Vec<&Acl> =
        ids.iter().filter_map(|id| snapshot.users.get(&id.name)).flat_map(|user| &user.acls).collect();
    let mut after = before.clone();
    for step in ids.iter().filter_map(|id| plan.steps.get(id)) {
        after.retain(|acl| !step.change.user.removed.contains(acl));
        after.extend(&step.change.user.added);
    }
    if before == after {
        return None;
    }

    let mut needed =
        vec![(ResourceType::Cluster, CLUSTER_NAME, ON_CLUSTER), (ResourceType::Topic, OWNERS_TOPIC, ON_OWNERS)];
    for id in plan.steps.keys().filter(|id| id.kind == Kind::Topic) {
        needed.push((ResourceType::Topic, &id.name, ON_TOPICS));
    }

    let [before, after] = [before, after].map(authorizer);
    // `authorizer` makes each ACL apply to all hosts, so any address does.
    let host = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    for (kind, name, operations) in needed {
        for operation in operations {
            let allows =
                |rules: &Authorizer| rules.allows(&caller.principal, host, *operation, Resource { kind, name });
            if allows(&before) && !allows(&after) {
                return Some(format!("{} on {} {name}", operation.name(), kind.name()));
            }
        }
    }
    None
}

/// The caller's address is unknown. So an allowance for any host counts, and a denial only if it is for all hosts.
fn authorizer(acls: Vec<&Acl>) -> Authorizer {
    let mut index = AclIndex::default();
    for acl in acls.into_iter().filter(|acl| acl.permission == Permission::Allow || acl.host == "*") {
        index.insert(&Acl { host: "*".into(), ..acl.clone() });
    }
    Authorizer::Standard(StandardAuthorizer { acls: Arc::new(index), ..StandardAuthorizer::default() })
}
