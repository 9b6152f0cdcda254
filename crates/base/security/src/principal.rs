//! `Principal`: the identity of a connection's peer.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The principal type of the ACLs that apply to the members of a group.
const GROUP: &str = "Group";

/// A principal in Kafka's form, such as `User:alice`.
///
/// It also carries the groups of the token that it authenticated with, so that every authorization sees them. They are
/// not part of its identity: comparisons and hashes ignore them. Do not cache a decision under a principal alone.
#[derive(Clone)]
pub struct Principal {
    kind: Arc<str>,
    name: Arc<str>,
    groups: Option<Arc<Vec<Principal>>>,
}

/// Text that is not of the form `type:name`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid principal: use the form type:name, such as User:alice")]
pub struct MalformedPrincipal(pub String);

impl Principal {
    /// The principal `User:name`.
    pub fn user(name: &str) -> Principal {
        Principal::new("User", name)
    }

    /// The principal with this type and name.
    pub fn new(kind: &str, name: &str) -> Principal {
        Principal { kind: kind.into(), name: name.into(), groups: None }
    }

    /// The principal of a connection to a listener without authentication.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    /// Parses `type:name`. The name may contain more colons.
    pub fn parse(text: &str) -> Result<Principal, MalformedPrincipal> {
        match text.split_once(':') {
            Some((kind, name)) => Ok(Principal::new(kind, name)),
            None => Err(MalformedPrincipal(text.to_owned())),
        }
    }

    /// The principal type, which is usually `User`.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The name without the type.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this is `User:*`, which in an ACL matches every principal of any type.
    pub fn is_everyone(&self) -> bool {
        &*self.kind == "User" && &*self.name == "*"
    }

    /// Whether this is `Group:NAME`.
    pub fn is_group(&self) -> bool {
        &*self.kind == GROUP
    }

    /// Whether this is `Group:*`, which in an ACL stands for each principal that has a group.
    pub fn is_every_group(&self) -> bool {
        self.is_group() && &*self.name == "*"
    }

    /// The same principal as a member of exactly these groups. ACLs for `Group:NAME` then apply to it.
    #[must_use]
    pub fn with_groups<S: AsRef<str>>(self, names: &[S]) -> Principal {
        let kind = Arc::<str>::from(GROUP);
        let names: BTreeSet<&str> = names.iter().map(AsRef::as_ref).collect();
        let group = |name: &str| Principal { kind: kind.clone(), name: name.into(), groups: None };
        let groups = (!names.is_empty()).then(|| Arc::new(names.into_iter().map(group).collect()));
        Principal { groups, ..self }
    }

    /// Its groups as `Group:NAME`, sorted.
    pub fn groups(&self) -> &[Principal] {
        self.groups.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The names of its groups as a JSON array, which is how tagged fields carry them.
    pub fn encode_groups(&self) -> String {
        self.groups().iter().map(Principal::name).collect::<serde_json::Value>().to_string()
    }

    /// The same principal with the groups of [`Principal::encode_groups`]. `None` if they are malformed or too many.
    pub fn with_encoded_groups(self, encoded: &[u8]) -> Option<Principal> {
        // Escapes can make the names longer than they were in the token.
        let encoded = Some(encoded).filter(|encoded| encoded.len() <= 2 * crate::jwt::MAX_TOKEN_BYTES)?;
        let names: Vec<String> = serde_json::from_slice(encoded).ok()?;
        (names.len() <= crate::jwt::MAX_GROUPS).then(|| self.with_groups(&names))
    }

    fn identity(&self) -> (&Arc<str>, &Arc<str>) {
        (&self.kind, &self.name)
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Principal) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for Principal {}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl PartialOrd for Principal {
    fn partial_cmp(&self, other: &Principal) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Principal {
    fn cmp(&self, other: &Principal) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Principal").field("kind", &self.kind).field("name", &self.name).finish()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_is_a_type_and_a_name() {
        assert_eq!(Principal::parse("User:alice").unwrap(), Principal::user("alice"));
        assert_eq!(Principal::parse("User:CN=a:b,O=c").unwrap().name(), "CN=a:b,O=c");
        assert!(Principal::parse("alice").is_err());
        assert!(
            Principal::parse("User:*").unwrap().is_everyone() && !Principal::parse("Group:*").unwrap().is_everyone()
        );
        assert_eq!(Principal::parse("Group:x").unwrap().to_string(), "Group:x");
    }
}
