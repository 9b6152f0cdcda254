//! Access control entries (ACLs): one permission of one principal on one pattern of resources.

mod filter;
mod host;
mod index;

use std::fmt;

use types::Str;

pub use filter::{AclFilter, RawFilter};
pub use host::{AclHost, MalformedRange};
pub use index::AclIndex;

use crate::{Operation, Principal, ResourceType};

/// The name or host that means every one.
pub(crate) const WILDCARD: &str = "*";

/// How the name in an entry is meant (`PatternType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum PatternType {
    /// This name; `*` is every name.
    Literal = 3,
    /// Every name that begins so.
    Prefixed = 4,
}

/// May it or may it not (`AclPermissionType`)?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i8)]
pub enum Permission {
    /// It may not, whatever other entries say.
    Deny = 2,
    /// It may, unless another entry denies it.
    Allow = 3,
}

/// What an entry is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Granted {
    /// Every operation.
    All,
    /// This one.
    One(Operation),
}

impl PatternType {
    /// The number on the wire.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The pattern type with Kafka's number, if it is one that entries can have.
    pub fn from_code(code: i8) -> Option<PatternType> {
        [PatternType::Literal, PatternType::Prefixed].into_iter().find(|pattern| pattern.code() == code)
    }
}

impl Permission {
    /// The number on the wire.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The permission with Kafka's number, if it is one that entries can have.
    pub fn from_code(code: i8) -> Option<Permission> {
        [Permission::Deny, Permission::Allow].into_iter().find(|permission| permission.code() == code)
    }
}

impl Granted {
    const ALL_CODE: i8 = 2;

    /// The number on the wire.
    pub const fn code(self) -> i8 {
        match self {
            Granted::All => Granted::ALL_CODE,
            Granted::One(operation) => operation.code(),
        }
    }

    /// What Kafka's number says, if entries can say it.
    pub fn from_code(code: i8) -> Option<Granted> {
        if code == Granted::ALL_CODE { Some(Granted::All) } else { Operation::from_code(code).map(Granted::One) }
    }

    /// Whoever may read, write, delete or alter a thing may also describe it; so it is with configurations. What is denied implies
    /// nothing else.
    pub(crate) fn covers(self, permission: Permission, wanted: Operation) -> bool {
        use Operation::*;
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
    /// The kind of resource.
    pub kind: ResourceType,
    /// How its name is meant.
    pub pattern: PatternType,
    /// Its name, or the beginning of it.
    pub name: Str,
    /// Who, as `kind:name`.
    pub principal: Str,
    /// From where: an address, a range of them, or `*`.
    pub host: Str,
    /// What.
    pub operation: Granted,
    /// May it or may it not?
    pub permission: Permission,
}

impl Acl {
    /// Is this resource of the entry's kind one that the entry is about?
    pub fn is_about(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == WILDCARD || *self.name == *name,
            PatternType::Prefixed => name.starts_with(self.name.as_str()),
        }
    }

    /// Who it speaks of; an error for a text that names no principal.
    pub fn principal(&self) -> Option<Principal> {
        Principal::parse(&self.principal).ok()
    }

    /// The group that this ACL denies something, if it is such an ACL.
    pub fn denied_group(&self) -> Option<Principal> {
        (self.permission == Permission::Deny).then(|| self.principal()).flatten().filter(Principal::is_group)
    }
}

/// As Kafka writes it in audit lines.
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
    fn numbers_are_kafkas_and_those_of_filters_are_no_entries() {
        assert_eq!(Granted::from_code(2), Some(Granted::All));
        assert_eq!(Granted::from_code(3), Some(Granted::One(Operation::Read)));
        assert_eq!((Granted::from_code(0), Granted::from_code(1), Granted::from_code(16)), (None, None, None));
        assert_eq!((PatternType::from_code(1), PatternType::from_code(2)), (None, None));
        assert_eq!((Permission::from_code(1), Permission::from_code(3)), (None, Some(Permission::Allow)));
    }
}
