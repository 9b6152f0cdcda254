//! `GroupsClaim`: the claim that lists a token's groups, for ACLs with the principal `Group:NAME`.
//!
//! A group that is overlooked would escape its denials. So a token is rejected if its groups cannot all be read.

use serde_json::Value;

use super::path::ClaimPath;
use super::{Jwt, TokenError};

/// The most groups that a token may have. Each one costs a look-up in every authorization that is not cached.
pub const MAX_GROUPS: usize = 1_000;

/// Where tokens list their groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsClaim(ClaimPath);

impl GroupsClaim {
    /// Reads a claim's name, or a path such as `$.realm_access.roles`. `None` for a path that is not supported.
    pub fn parse(text: &str) -> Option<GroupsClaim> {
        let is_path = text.starts_with(['$', '[']);
        if is_path { ClaimPath::parse(text) } else { Some(ClaimPath::top_level(text)) }.map(GroupsClaim)
    }

    /// The groups of a token. The caller must have validated it.
    pub fn groups_of(&self, token: &str) -> Result<Vec<String>, TokenError> {
        let claims = Jwt::parse(token)?.claims;
        // Entra ID replaces a long list with a reference to it (OpenID Connect Core, 5.6.2), or with `hasgroups`.
        let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(self.0.first()).is_some())
            || (self.0.first() == "groups" && claims.has("hasgroups") && !claims.has("groups"));
        let groups = match self.0.find(&claims) {
            None => &[],
            Some(Value::Array(items)) => items.as_slice(),
            // Strimzi splits such a list, and an LDAP name looks the same. Either reading could miss a denial.
            Some(Value::String(text)) if text.contains(',') => return Err(TokenError::Claim(self.0.to_string())),
            Some(one) => std::slice::from_ref(one),
        };
        if is_elsewhere || groups.len() > MAX_GROUPS {
            return Err(TokenError::TooManyGroups);
        }
        let names = groups.iter().map(|group| group.as_str().map(str::to_owned));
        names.collect::<Option<_>>().ok_or_else(|| TokenError::Claim(self.0.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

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
