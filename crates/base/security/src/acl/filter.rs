//! ACL filters (`AclBindingFilter`). An ACL matches a filter if it matches every field that the filter sets.

use std::collections::BTreeSet;

use super::{Acl, Granted, PatternType, Permission, WILDCARD};
use crate::ResourceType;
use types::Str;

/// Kafka's code for "any" in every field of a filter.
const ANY: i8 = 1;
/// Kafka's code for the pattern type MATCH, which selects the patterns of any type that match a name.
const MATCH: i8 = 2;
/// The longest name whose prefixes [`AclFilter::names`] lists. No topic's name is longer.
const MAX_LISTED_NAME: usize = 255;

/// A filter of access control entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    kind: Option<ResourceType>,
    name: Option<Str>,
    pattern: Pattern,
    principal: Option<Str>,
    host: Option<Str>,
    operation: Option<Granted>,
    permission: Option<Permission>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pattern {
    #[default]
    Any,
    /// Every pattern that applies to a resource with the filter's name: literal, wildcard or prefixed.
    Match,
    Exactly(PatternType),
}

/// The fields of a filter in their wire format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawFilter {
    /// `ResourceType`.
    pub resource_type: i8,
    /// The resource's name, or any.
    pub resource_name: Option<Str>,
    /// `PatternType`.
    pub pattern_type: i8,
    /// The principal, or any.
    pub principal: Option<Str>,
    /// The host, or any.
    pub host: Option<Str>,
    /// `AclOperation`.
    pub operation: i8,
    /// `AclPermissionType`.
    pub permission_type: i8,
}

impl AclFilter {
    /// Parses the filter of a request. The error names a field that has an unknown code.
    pub fn read(raw: RawFilter) -> Result<AclFilter, &'static str> {
        // Decodes one field. `Ok(None)` matches any value, and the error is the field's name.
        fn part<T>(code: i8, known: impl Fn(i8) -> Option<T>, name: &'static str) -> Result<Option<T>, &'static str> {
            if code == ANY { Ok(None) } else { known(code).map(Some).ok_or(name) }
        }
        let pattern = match raw.pattern_type {
            ANY => Pattern::Any,
            MATCH => Pattern::Match,
            code => Pattern::Exactly(PatternType::from_code(code).ok_or("pattern type")?),
        };
        Ok(AclFilter {
            kind: part(raw.resource_type, ResourceType::from_code, "resource type")?,
            name: raw.resource_name,
            pattern,
            principal: raw.principal,
            host: raw.host,
            operation: part(raw.operation, Granted::from_code, "operation")?,
            permission: part(raw.permission_type, Permission::from_code, "permission type")?,
        })
    }

    /// Whether the filter matches this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        self.kind.is_none_or(|kind| kind == acl.kind)
            && self.matches_name(acl)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
    }

    /// All names that a matching ACL can have, in ascending order. `None` if they cannot be listed.
    pub fn names(&self) -> Option<Vec<Str>> {
        let name = self.name.as_ref()?;
        if self.pattern != Pattern::Match {
            return Some(vec![name.clone()]);
        }
        if name.len() > MAX_LISTED_NAME {
            return None;
        }

        // MATCH selects the name itself, each of its prefixes, and `*`. `get` skips a length inside a UTF-8 character.
        let prefixes = (0..=name.len()).filter_map(|length| name.get(..length));
        let names: BTreeSet<&str> = prefixes.chain([WILDCARD]).collect();
        Some(names.into_iter().map(Str::from).collect())
    }

    /// The principal that a matching ACL has, if the filter names one.
    pub fn principal(&self) -> Option<&Str> {
        self.principal.as_ref()
    }

    /// Whether the ACL's name and pattern type both fit the filter. A filter without a name accepts every name.
    fn matches_name(&self, acl: &Acl) -> bool {
        match (self.pattern, &self.name) {
            (Pattern::Exactly(pattern), _) if pattern != acl.pattern => false,
            (_, None) => true,
            (Pattern::Match, Some(name)) => match acl.pattern {
                PatternType::Literal => *name == acl.name || acl.name == WILDCARD,
                PatternType::Prefixed => name.starts_with(acl.name.as_str()),
            },
            (_, Some(name)) => *name == acl.name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;

    fn acl(pattern: PatternType, name: &str) -> Acl {
        Acl {
            kind: ResourceType::Topic,
            pattern,
            name: name.into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Granted::One(Operation::Read),
            permission: Permission::Allow,
        }
    }

    fn filter(name: Option<&str>, pattern_type: i8) -> AclFilter {
        let raw = RawFilter {
            resource_type: 2,
            resource_name: name.map(Str::from),
            pattern_type,
            principal: None,
            host: None,
            operation: 1,
            permission_type: 1,
        };
        AclFilter::read(raw).unwrap()
    }

    #[test]
    fn match_filter_finds_applicable_acls_and_other_filters_compare_names() {
        let all =
            [acl(PatternType::Literal, "orders"), acl(PatternType::Prefixed, "or"), acl(PatternType::Literal, "*")];
        let found = |filter: AclFilter| all.iter().map(|acl| filter.matches(acl)).collect::<Vec<_>>();
        assert_eq!(found(filter(Some("orders"), MATCH)), [true, true, true]);
        assert_eq!(found(filter(Some("orders"), ANY)), [true, false, false]);
        assert_eq!(found(filter(Some("or"), 4)), [false, true, false]);
        assert_eq!(found(filter(None, 3)), [true, false, true]);
        assert_eq!(found(filter(Some("*"), 3)), [false, false, true]);
    }

    #[test]
    fn unknown_code_is_rejected_with_the_field_name() {
        let raw = RawFilter {
            resource_type: 1,
            resource_name: None,
            pattern_type: 1,
            principal: None,
            host: None,
            operation: 0,
            permission_type: 1,
        };
        assert_eq!(AclFilter::read(raw.clone()), Err("operation"));
        assert_eq!(AclFilter::read(RawFilter { operation: 1, pattern_type: 9, ..raw }), Err("pattern type"));
    }
}
