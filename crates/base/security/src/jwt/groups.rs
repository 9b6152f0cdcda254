//! `GroupsClaim`: the claim that lists a token's groups, for ACLs with the principal `Group:NAME`.
//!
//! An overlooked group would escape its DENY ACLs, so a token is rejected unless all of its groups can be read.

use serde_json::Value;

use super::path::ClaimPath;
use super::{Claims, Jwt, TokenError};

/// The most groups that a token may have. Each one costs a look-up in every authorization that is not cached.
pub const MAX_GROUPS: usize = 1_000;

/// The claim in which tokens list their groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsClaim {
    path: ClaimPath,
    /// A name with dots, read as a path. It applies to tokens that have no claim with the whole name.
    fallback: Option<ClaimPath>,
}

impl GroupsClaim {
    /// Reads a claim's name, or a path such as `$.realm_access.roles`. `None` for a path that is not supported.
    pub fn parse(text: &str) -> Option<GroupsClaim> {
        if text.starts_with(['$', '[']) {
            return Some(GroupsClaim { path: ClaimPath::parse(text)?, fallback: None });
        }
        Some(GroupsClaim { path: ClaimPath::top_level(text), fallback: ClaimPath::parse(text) })
    }

    /// Whether a token has the claim, even with an empty list.
    pub fn is_in(&self, token: &str) -> bool {
        Jwt::parse(token).is_ok_and(|jwt| self.path_in(&jwt.claims).find(&jwt.claims).is_some())
    }

    /// The path that applies to this token: the fallback, if there is one and the token lacks the claim at `path`.
    fn path_in(&self, claims: &Claims) -> &ClaimPath {
        self.fallback.as_ref().filter(|_| self.path.find(claims).is_none()).unwrap_or(&self.path)
    }

    /// The groups of a token, which are empty if it lacks the claim. The caller must have validated the token.
    /// Fails with `TokenError::Claim` if a group is no string, or if the claim is one string with a comma.
    pub fn groups_of(&self, token: &str) -> Result<Vec<String>, TokenError> {
        let claims = Jwt::parse(token)?.claims;
        let path = self.path_in(&claims);

        // Entra ID replaces a long list with a reference in `_claim_names` (OpenID Connect Core, 5.6.2), or with
        // `hasgroups`, so such a token has too many groups. A reference names a top-level claim, which is the first
        // name of a path. `path` may be the fallback just because the claim was replaced, so `self.path` is checked
        // too.
        let is_elsewhere = claims
            .get("_claim_names")
            .is_some_and(|names| [path, &self.path].iter().any(|path| names.get(path.first()).is_some()))
            || (path.first() == "groups" && claims.has("hasgroups") && !claims.has("groups"));

        let groups = match path.find(&claims) {
            None => &[],
            Some(Value::Array(items)) => items.as_slice(),
            // Strimzi reads `a,b` as two groups, but an LDAP name such as `cn=a,dc=b` is one. The wrong reading could
            // miss a DENY ACL.
            Some(Value::String(text)) if text.contains(',') => return Err(TokenError::Claim(path.to_string())),
            // A single value is a list of one group.
            Some(one) => std::slice::from_ref(one),
        };

        if is_elsewhere || groups.len() > MAX_GROUPS {
            return Err(TokenError::TooManyGroups);
        }
        let names = groups.iter().map(|group| group.as_str().map(str::to_owned));
        names.collect::<Option<_>>().ok_or_else(|| TokenError::Claim(path.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    #[test]
    fn name_with_dots_is_a_claim_or_else_a_path() {
        let claim = GroupsClaim::parse("a.b").unwrap();
        let read = |claims: &str| {
            let token = format!("eyJhbGciOiJSUzI1NiJ9.{}.AAAA", URL_SAFE_NO_PAD.encode(claims));
            (claim.is_in(&token), claim.groups_of(&token).unwrap().join(" "))
        };
        assert_eq!(read(r#"{"a":{"b":["nested"]}}"#), (true, "nested".to_owned()));
        assert_eq!(read(r#"{"a.b":["whole"],"a":{"b":["nested"]}}"#), (true, "whole".to_owned()));
        assert_eq!(read(r#"{"a":{"b":[]}}"#), (true, String::new()));
        assert_eq!(read(r#"{"a":{}}"#), (false, String::new()));
    }

    #[test]
    fn list_in_one_string_is_not_taken_for_one_group() {
        let groups_of = |claim: &str| {
            let claims = URL_SAFE_NO_PAD.encode(format!(r#"{{"groups":{claim}}}"#));
            GroupsClaim::parse("groups").unwrap().groups_of(&format!("eyJhbGciOiJSUzI1NiJ9.{claims}.AAAA"))
        };
        assert_eq!(groups_of(r#""staff,guests""#), Err(TokenError::Claim("groups".to_owned())));
        assert_eq!(groups_of(r#""Domain Users""#).unwrap(), ["Domain Users"]);
        assert_eq!(groups_of(r#"["CN=staff,O=example"]"#).unwrap(), ["CN=staff,O=example"]);
    }
}
