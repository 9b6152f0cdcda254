//! The authorizer, which allows or denies an operation and reports the reason.
//!
//! It follows Kafka's `StandardAuthorizer`. Super users may do everything. A DENY takes precedence over every ALLOW. An
//! operation that no ACL allows is denied, unless the resource has no ACL at all and `allow.everyone.if.no.acl.found`
//! is set.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::acl::{Acl, AclIndex, Permission};
use crate::{DecisionCache, Operation, Principal, Resource, ResourceType};

/// Decides what a principal may do.
#[derive(Clone, Debug, Default)]
pub enum Authorizer {
    /// No authorizer is configured, so every operation is allowed.
    #[default]
    AllowEveryone,
    /// Access control lists decide.
    Standard(StandardAuthorizer),
}

/// The ACLs and the settings that apply with them.
#[derive(Clone, Debug, Default)]
pub struct StandardAuthorizer {
    /// `super.users`.
    pub super_users: Arc<HashSet<Principal>>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_without_acl: bool,
    /// The ACLs.
    pub acls: Arc<AclIndex>,
    /// The version of the other fields. Code that changes one of them must change the epoch too, which invalidates
    /// cached decisions.
    pub epoch: u64,
}

/// The result of an authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The reason for the result.
    pub reason: Reason<'a>,
}

/// The reason for a [`Decision`], which displays it in the format of Kafka's authorizer log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason<'a> {
    /// There is no authorizer.
    NoAuthorizer,
    /// The principal is a super user.
    SuperUser,
    /// This ACL matched.
    Acl(&'a Acl),
    /// No ACL matched.
    Default,
}

impl Authorizer {
    /// Decides whether `principal`, connected from `host`, may perform `operation` on `resource`, and gives the reason.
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
        // `find` returns a matching DENY in preference to any ALLOW.
        match standard.acls.find(principal, host, operation, resource) {
            Some(acl) => Decision { allowed: acl.permission == Permission::Allow, reason: Reason::Acl(acl) },
            None => {
                // `covers` is true if any principal has an ACL for the resource.
                let allowed = standard.allow_without_acl && !standard.acls.covers(resource);
                Decision { allowed, reason: Reason::Default }
            }
        }
    }

    /// Whether `principal`, connected from `host`, may perform `operation` on `resource`.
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
        // `is_named` ignores denials, so the ordinary decision must allow the operation too.
        is_named && self.allows(principal, host, operation, resource)
    }

    /// Like [`Authorizer::allows`], but with a connection's cache. Use each cache for only one principal and host.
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

    /// The operations that `principal` may perform on `resource`, as the authorized-operations bit field of a response.
    pub fn allowed_bits(&self, principal: &Principal, host: IpAddr, resource: Resource<'_>) -> i32 {
        let allowed = resource.kind.operations().iter().filter(|&&op| self.allows(principal, host, op, resource));
        allowed.fold(0, |bits, operation| bits | operation.bit())
    }

    /// Whether `principal` may perform `operation` on at least one resource of this type.
    pub fn allows_any(&self, principal: &Principal, host: IpAddr, operation: Operation, kind: ResourceType) -> bool {
        let Authorizer::Standard(standard) = self else { return true };
        // Try an arbitrary name first. That covers super users and `allow.everyone.if.no.acl.found`.
        let unnamed = Resource { kind, name: "hardcode" };
        self.allows(principal, host, operation, unnamed) || standard.acls.allows_any(principal, host, operation, kind)
    }
}

impl StandardAuthorizer {
    /// Whether `super.users` lists the principal. The test for an empty set saves hashing the principal.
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
