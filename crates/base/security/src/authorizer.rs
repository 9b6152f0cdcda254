//! The authorizer: allowed or denied, and why.
//!
//! The rules are those of Kafka's `StandardAuthorizer`: super users may do everything; an entry that denies wins over all that
//! allow; what no entry allows is denied, unless there is no entry for the resource at all and
//! `allow.everyone.if.no.acl.found` is set.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::acl::{Acl, AclIndex, Permission};
use crate::{DecisionCache, Operation, Principal, Resource, ResourceType};

/// Decides what a principal may do.
#[derive(Clone, Debug, Default)]
pub enum Authorizer {
    /// Everybody may do everything: no authorizer is configured.
    #[default]
    AllowEveryone,
    /// Access control lists decide.
    Standard(StandardAuthorizer),
}

/// Access control lists, and what holds beside them.
#[derive(Clone, Debug, Default)]
pub struct StandardAuthorizer {
    /// `super.users`.
    pub super_users: Arc<HashSet<Principal>>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_without_acl: bool,
    /// The entries.
    pub acls: Arc<AclIndex>,
    /// The number of these rules: whoever changes one of them gives another number, so that nobody goes by what was decided before.
    pub epoch: u64,
}

/// An answer of the authorizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Allowed or denied?
    pub allowed: bool,
    /// By what.
    pub reason: Reason<'a>,
}

/// What decided; it prints as Kafka's audit lines do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason<'a> {
    /// There is no authorizer.
    NoAuthorizer,
    /// The principal is a super user.
    SuperUser,
    /// An entry.
    Acl(&'a Acl),
    /// No entry.
    Default,
}

impl Authorizer {
    /// May `principal`, who comes from `host`, do `operation` to `resource`? And why?
    pub fn decide(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision<'_> {
        let Authorizer::Standard(standard) = self else {
            return Decision { allowed: true, reason: Reason::NoAuthorizer };
        };
        if standard.is_super(principal) {
            return Decision { allowed: true, reason: Reason::SuperUser };
        }
        match standard.acls.find(principal, host, operation, resource) {
            Some(acl) => Decision { allowed: acl.permission == Permission::Allow, reason: Reason::Acl(acl) },
            None => {
                let allowed = standard.allow_without_acl && !standard.acls.covers(resource);
                Decision { allowed, reason: Reason::Default }
            }
        }
    }

    /// May `principal`, who comes from `host`, do `operation` to `resource`?
    pub fn allows(&self, principal: &Principal, host: IpAddr, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(principal, host, operation, resource).allowed
    }

    /// Like [`Authorizer::allows`], but neither an ACL for the resource `*` nor the absence of ACLs is enough.
    pub fn allows_by_name(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let Authorizer::Standard(standard) = self else { return true };
        let is_named =
            standard.is_super(principal) || standard.acls.allows_by_name(principal, host, operation, resource);
        is_named && self.allows(principal, host, operation, resource)
    }

    /// [`Authorizer::allows`] for a connection, which remembers what it may do. The cache belongs to one principal who comes from one host.
    pub fn allows_cached(
        &self,
        cache: &mut DecisionCache,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let Authorizer::Standard(standard) = self else { return true };
        cache.allows(standard.epoch, operation, resource, || self.allows(principal, host, operation, resource))
    }

    /// The operations that `principal` may do to `resource`, as the bits that answers carry.
    pub fn allowed_bits(&self, principal: &Principal, host: IpAddr, resource: Resource<'_>) -> i32 {
        let allowed = resource.kind.operations().iter().filter(|&&op| self.allows(principal, host, op, resource));
        allowed.fold(0, |bits, operation| bits | operation.bit())
    }

    /// May `principal` do `operation` to at least one resource of this kind?
    pub fn allows_any(&self, principal: &Principal, host: IpAddr, operation: Operation, kind: ResourceType) -> bool {
        let Authorizer::Standard(standard) = self else { return true };
        // A resource that nobody has named: allowed to super users, and where what has no entry is allowed.
        let unnamed = Resource { kind, name: "hardcode" };
        self.allows(principal, host, operation, unnamed) || standard.acls.allows_any(principal, host, operation, kind)
    }
}

impl StandardAuthorizer {
    fn is_super(&self, principal: &Principal) -> bool {
        !self.super_users.is_empty() && self.super_users.contains(principal)
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Reason::NoAuthorizer => f.write_str("NoAuthorizer"),
            Reason::SuperUser => f.write_str("SuperUser"),
            Reason::Acl(acl) => write!(f, "MatchingAcl(acl={acl})"),
            Reason::Default => f.write_str(if self.allowed { "DefaultAllow" } else { "DefaultDeny" }),
        }
    }
}
