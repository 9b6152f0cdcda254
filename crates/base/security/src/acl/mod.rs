//! ACLs. Each one allows or denies one principal an operation on a resource pattern.

mod filter;
mod host;
mod index;

use std::fmt;

use types::Str;

pub use filter::{AclFilter, RawFilter};
pub use host::{AclHost, MalformedRange};
pub use index::AclIndex;

use crate::{Operation, Principal, ResourceType};

/// The wildcard that matches every resource name or host.
pub(crate) const WILDCARD: &str = "*";

/// How an ACL's name is matched against resource names (`PatternType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum PatternType {
    /// Matches exactly this name. `*` matches every name.
    Literal = 3,
    /// Matches every name that starts with this prefix.
    Prefixed = 4,
}

/// Whether an ACL allows or denies its operation (`AclPermissionType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum Permission {
    /// Denies the operation, regardless of other ACLs.
    Deny = 2,
    /// Allows the operation, unless another ACL denies it.
    Allow = 3,
}

/// The operations that an ACL allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Granted {
    /// Every operation.
    All,
    /// A single operation.
    One(Operation),
}

impl PatternType {
    /// The wire code.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The pattern type with this wire code. `None` if the code is not valid in an ACL.
    pub fn from_code(code: i8) -> Option<PatternType> {
        [PatternType::Literal, PatternType::Prefixed].into_iter().find(|pattern| pattern.code() == code)
    }
}

impl Permission {
    /// The wire code.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The permission with this wire code. `None` if the code is not valid in an ACL.
    pub fn from_code(code: i8) -> Option<Permission> {
        [Permission::Deny, Permission::Allow].into_iter().find(|permission| permission.code() == code)
    }
}

impl Granted {
    const ALL_CODE: i8 = 2;

    /// The wire code.
    pub const fn code(self) -> i8 {
        match self {
            Granted::All => Granted::ALL_CODE,
            Granted::One(operation) => operation.code(),
        }
    }

    /// The operations with this wire code. `None` if the code is not valid in an ACL.
    pub fn from_code(code: i8) -> Option<Granted> {
        if code == Granted::ALL_CODE { Some(Granted::All) } else { Operation::from_code(code).map(Granted::One) }
    }

    /// Whether an ACL with this permission applies to `wanted`. Allowing Read, Write, Delete or Alter implies Describe,
    /// and allowing AlterConfigs implies DescribeConfigs. A DENY implies nothing.
    pub(crate) fn covers(self, permission: Permission, wanted: Operation) -> bool {
        use Operation::*;
        // `Granted::All` covers every operation.
        let Granted::One(granted) = self else { return true };
        granted == wanted
            || permission == Permission::Allow
                && (wanted == Describe && matches!(granted, Read | Write | Delete | Alter)
                    || wanted == DescribeConfigs && granted == AlterConfigs)
    }
}

/// One access control entry (`AclBinding`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Acl {
    /// The resource type.
    pub kind: ResourceType,
    /// How `name` is matched.
    pub pattern: PatternType,
    /// The resource name or prefix.
    pub name: Str,
    /// The principal, as `type:name`.
    pub principal: Str,
    /// The client host: an address, a CIDR range or `*`.
    pub host: Str,
    /// The operation that is allowed or denied.
    pub operation: Granted,
    /// ALLOW or DENY.
    pub permission: Permission,
}

impl Acl {
    /// Whether the ACL's pattern matches this resource name. The resource type is not checked.
    pub fn is_about(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == WILDCARD || *self.name == *name,
            PatternType::Prefixed => name.starts_with(self.name.as_str()),
        }
    }

    /// The parsed principal. `None` if it is malformed.
    pub fn principal(&self) -> Option<Principal> {
        Principal::parse(&self.principal).ok()
    }

    /// The ACL's principal, if this is a DENY for a group.
    pub fn denied_group(&self) -> Option<Principal> {
        (self.permission == Permission::Deny).then(|| self.principal()).flatten().filter(Principal::is_group)
    }
}

/// The format of Kafka's authorizer log.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ResourceType::Topic => "TOPIC",
            ResourceType::Group => "GROUP",
            ResourceType::Cluster => "CLUSTER",
            ResourceType::TransactionalId => "TRANSACTIONAL_ID",
            ResourceType::DelegationToken => "DELEGATION_TOKEN",
            ResourceType::User => "USER",
        };
        let pattern = if self.pattern == PatternType::Literal { "LITERAL" } else { "PREFIXED" };
        let operation = match self.operation {
            Granted::All => "ALL",
            Granted::One(operation) => operation.name(),
        };
        let permission = if self.permission == Permission::Allow { "ALLOW" } else { "DENY" };
        write!(
            f,
            "StandardAcl(resourceType={kind}, resourceName={}, patternType={pattern}, principal={}, host={}, \
             operation={operation}, permissionType={permission})",
            self.name, self.principal, self.host
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_kafka_and_filter_codes_are_invalid_in_acls() {
        assert_eq!(Granted::from_code(2), Some(Granted::All));
        assert_eq!(Granted::from_code(3), Some(Granted::One(Operation::Read)));
        assert_eq!((Granted::from_code(0), Granted::from_code(1), Granted::from_code(16)), (None, None, None));
        assert_eq!((PatternType::from_code(1), PatternType::from_code(2)), (None, None));
        assert_eq!((Permission::from_code(1), Permission::from_code(3)), (None, Some(Permission::Allow)));
    }
}
