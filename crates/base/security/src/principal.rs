//! Who is on the other side of a connection.

use std::fmt;
use std::sync::Arc;

/// A user, as Kafka writes it: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Principal {
    kind: Arc<str>,
    name: Arc<str>,
}

/// A text that names no principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid principal: use the form type:name, such as User:alice")]
pub struct MalformedPrincipal(pub String);

impl Principal {
    /// A user of this name.
    pub fn user(name: &str) -> Principal {
        Principal { kind: "User".into(), name: name.into() }
    }

    /// A principal of this kind and name.
    pub fn new(kind: &str, name: &str) -> Principal {
        Principal { kind: kind.into(), name: name.into() }
    }

    /// Whoever connects to a listener without authentication.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    /// Reads `kind:name`; the name may have further colons.
    pub fn parse(text: &str) -> Result<Principal, MalformedPrincipal> {
        match text.split_once(':') {
            Some((kind, name)) => Ok(Principal { kind: kind.into(), name: name.into() }),
            None => Err(MalformedPrincipal(text.to_owned())),
        }
    }

    /// What it is; `User` for almost all.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The name without the kind.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// In an access control entry: every principal there is, whatever its kind (`User:*`).
    pub fn is_everyone(&self) -> bool {
        &*self.kind == "User" && &*self.name == "*"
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
    fn a_principal_is_a_kind_and_a_name() {
        assert_eq!(Principal::parse("User:alice").unwrap(), Principal::user("alice"));
        assert_eq!(Principal::parse("User:CN=a:b,O=c").unwrap().name(), "CN=a:b,O=c");
        assert!(Principal::parse("alice").is_err());
        assert!(
            Principal::parse("User:*").unwrap().is_everyone() && !Principal::parse("Group:*").unwrap().is_everyone()
        );
        assert_eq!(Principal::parse("Group:x").unwrap().to_string(), "Group:x");
    }
}
