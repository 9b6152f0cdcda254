//! Authorization on this node: the active authorizer, which follows the metadata log.
//!
//! A decision takes a look-up in an index (`security::AclIndex`), which gets each change before its image is published.
//! Between two changes, a connection caches its permissions (`security::DecisionCache`).

mod audit;
pub mod groups;

pub use audit::Audit;

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use config::Settings;
use metadata::{Changes, ClusterImage};
use parking_lot::Mutex;
use security::jwt::GroupsClaim;
use security::{AclIndex, Authorizer, DecisionCache, Operation, Principal, Resource, StandardAuthorizer};
use wire::Api;

/// The supported authorizer class.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The active authorizer. Clones share it.
#[derive(Clone, Debug)]
pub struct Authorization {
    current: Arc<ArcSwap<Authorizer>>,
    version: Arc<AtomicU64>,
    /// `allow.everyone.if.no.acl.found`. It applies only once the ACLs are loaded.
    allow_without_acl: bool,
    /// `vltava.acl.groups.claim`: the claim of an OAuth token that lists the principal's groups, for ACLs on
    /// `Group:NAME`.
    pub groups_claim: Option<GroupsClaim>,
    /// Whether the tokens that this node has accepted had that claim.
    pub claim_usage: Arc<groups::ClaimUsage>,
}

/// The purpose of an authorization check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asked {
    /// The request needs this permission, so a denial is logged.
    ToDo,
    /// The check filters a list, or another permission would also suffice, so a denial is routine.
    ToFilter,
}

impl Authorization {
    /// Creates the configured authorizer. Until the first image is published, it allows only super users.
    pub fn of(settings: &Settings) -> Result<Authorization, String> {
        let authorizer = match settings.get_str("authorizer.class.name") {
            "" => Authorizer::AllowEveryone,
            STANDARD => Authorizer::Standard(StandardAuthorizer {
                super_users: Arc::new(super_users(settings.get_str("super.users"))?),
                allow_without_acl: false,
                acls: Arc::default(),
                epoch: 0,
            }),
            other => {
                return Err(format!(
                    "authorizer.class.name is {other}; only {STANDARD} is supported, and an empty value disables \
                     authorization"
                ));
            }
        };
        let allow_without_acl = settings.get_bool("allow.everyone.if.no.acl.found");
        let groups_claim = groups::claim(settings)?;
        Ok(Authorization {
            current: Arc::new(ArcSwap::from_pointee(authorizer)),
            version: Arc::default(),
            allow_without_acl,
            groups_claim,
            claim_usage: Arc::default(),
        })
    }

    /// The current authorizer.
    #[inline]
    pub fn now(&self) -> arc_swap::Guard<Arc<Authorizer>> {
        self.current.load()
    }

    /// Grows after each change of the ACLs.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether an authorizer is configured.
    pub fn is_enforced(&self) -> bool {
        matches!(**self.now(), Authorizer::Standard(_))
    }

    /// Whether any ACL denies something to a group of principals (`Group:NAME`), as opposed to a consumer group.
    pub fn has_group_denials(&self) -> bool {
        matches!(&**self.now(), Authorizer::Standard(standard) if standard.acls.has_group_denials())
    }

    /// A group of this principal that an ACL denies something.
    pub fn denied_group_of<'a>(&self, principal: &'a Principal) -> Option<&'a Principal> {
        let Authorizer::Standard(standard) = &**self.now() else { return None };
        standard.acls.denied_group_of(principal)
    }

    /// Applies the changes of ACLs from `before`, the image of the previous call, to `image`. `changes.acls` has the
    /// ids of the ACLs that were added or removed. It does nothing if no authorizer is configured.
    pub fn follow(&self, changes: &Changes, before: &ClusterImage, image: &ClusterImage) {
        let Authorizer::Standard(standard) = &**self.now() else { return };
        // `allow.everyone.if.no.acl.found` starts as false, because it would allow everything before the ACLs are
        // loaded. The first image activates it, even if it has no ACL.
        if changes.acls.is_empty() && standard.allow_without_acl == self.allow_without_acl {
            return;
        }

        let mut acls = AclIndex::clone(&standard.acls);
        for &id in &changes.acls {
            if let Some(removed) = before.acl(id) {
                acls.remove(&removed);
            }
            if let Some(added) = image.acl(id) {
                acls.insert(&added);
            }
        }
        if !changes.acls.is_empty() {
            tracing::info!(entries = acls.len(), "ACLs changed");
        }

        // A new epoch invalidates the permissions that connections have in their `DecisionCache`.
        let epoch = standard.epoch + 1;
        let allow_without_acl = self.allow_without_acl;
        let updated = StandardAuthorizer { acls: Arc::new(acls), epoch, allow_without_acl, ..standard.clone() };
        self.current.store(Arc::new(Authorizer::Standard(updated)));
        // A new version empties each connection's `ConnectionCache`, a second cache whose content depends on ACLs,
        // topics and quotas.
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Whether the ACLs allow this operation. `cache` is that of the principal's connection, and `audit` is that of the
    /// request.
    #[inline]
    pub fn allows(
        &self,
        question: &Question<'_>,
        asked: Asked,
        cache: Option<&Mutex<DecisionCache>>,
        audit: &Audit,
    ) -> bool {
        let authorizer = self.now();
        if matches!(**authorizer, Authorizer::AllowEveryone) {
            return true;
        }
        let Question { principal, host, operation, resource, .. } = *question;
        // Checks that filter a list bypass the cache, because they would evict the connection's frequent entries. One
        // task handles a connection's requests, so the lock is free. If it is not, the ACLs are evaluated directly.
        let allowed = match cache.and_then(Mutex::try_lock).filter(|_| asked == Asked::ToDo) {
            Some(mut cache) => authorizer.allows_cached(&mut cache, principal, host, operation, resource),
            None => authorizer.allows(principal, host, operation, resource),
        };
        // This records the check for the authorizer's log. `decide` finds the deciding rule, only if the check is
        // logged.
        audit.note(question, asked, allowed, || authorizer.decide(principal, host, operation, resource));
        allowed
    }
}

/// One authorization check.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
    pub operation: Operation,
    pub resource: Resource<'a>,
    /// How often the request names it.
    pub times: usize,
    pub api: Api,
}

fn super_users(text: &str) -> Result<HashSet<Principal>, String> {
    let names = text.split(';').map(str::trim).filter(|name| !name.is_empty());
    names.map(Principal::parse).collect::<Result<_, _>>().map_err(|error| format!("super.users: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_are_separated_by_semicolons() {
        let users = super_users("User:CN=a,O=b; User:admin;").unwrap();
        assert!(users.contains(&Principal::user("CN=a,O=b")) && users.contains(&Principal::user("admin")));
        assert!(super_users("admin").unwrap_err().contains("super.users"));
    }
}
