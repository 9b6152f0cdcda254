//! `StrimziRules`: which signed tokens Strimzi's validator accepts, and the user name that it takes from them.
//!
//! Unlike Kafka's validator, it requires `"typ": "Bearer"`, allows no clock skew after `exp`, and does not require `iat`.

use std::time::Duration;

use serde_json::Value;

use super::claim_check::ClaimCheck;
use super::path::ClaimPath;
use super::{Accepted, Claims, Jwt, KeySet, TokenError};
use crate::strimzi::Options;

/// Strimzi ignores `nbf`. It is checked here, with the clock skew that Kafka allows by default.
const NOT_BEFORE_SKEW: Duration = Duration::from_secs(30);

/// The rules in the options of Strimzi's validator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrimziRules {
    issuer: Option<String>,
    audience: Option<String>,
    checks_type: bool,
    claim_check: Option<ClaimCheck>,
    /// The claims that can name the user, in order, each with its prefix.
    user_claims: Vec<(ClaimPath, String)>,
}

impl StrimziRules {
    /// The error names an option that is invalid, or that could restrict access and is not supported.
    pub fn of(options: Options<'_>) -> Result<StrimziRules, String> {
        options.check_supported()?;
        let issuer = options.text("oauth.valid.issuer.uri");
        // The second argument of `flag` is the option's default. This flag only makes the issuer mandatory: one that is
        // set is checked in any case.
        if options.flag("oauth.check.issuer", true)? && issuer.is_none() {
            return Err("set oauth.valid.issuer.uri, or oauth.check.issuer=false".to_owned());
        }
        let audience = match options.flag("oauth.check.audience", false)? {
            true => Some(options.text("oauth.client.id").ok_or("oauth.check.audience needs oauth.client.id")?),
            false => None,
        };
        // This only sets the default of `oauth.check.access.token.type`, which decides whether the type must be
        // `Bearer`.
        let skips_type = options.flag("oauth.validation.skip.type.check", false)?;
        // The option is a JSONPath filter that a token's claims must match.
        let claim_check = options.text("oauth.custom.claim.check").map(|filter| {
            ClaimCheck::parse(filter).ok_or(
                "oauth.custom.claim.check is not supported in this form: use paths of member names, \
                 strings without escapes, and patterns without look-around; see docs/how-to/strimzi-oauth.md",
            )
        });
        Ok(StrimziRules {
            issuer: issuer.map(str::to_owned),
            audience: audience.map(str::to_owned),
            checks_type: options.flag("oauth.check.access.token.type", !skips_type)?,
            claim_check: claim_check.transpose()?,
            user_claims: user_claims(options)?,
        })
    }

    /// Validates a token against these keys.
    pub fn judge(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Accepted, TokenError> {
        let jwt = Jwt::parse(token)?;
        keys.verify(&jwt)?;
        let claims = &jwt.claims;

        // `valid_for` checks `nbf` and returns the remaining lifetime. It would also apply the skew to `exp`, so
        // `exp` is checked first.
        if claims.time_ms("exp")? <= now_ms {
            return Err(TokenError::Expired);
        }
        let valid_for = claims.valid_for(now_ms, NOT_BEFORE_SKEW)?;

        if self.issuer.as_deref().is_some_and(|issuer| claims.text("iss") != Ok(issuer)) {
            return Err(TokenError::Issuer);
        }
        if self.checks_type && claims.text(if claims.has("typ") { "typ" } else { "token_type" }) != Ok("Bearer") {
            return Err(TokenError::Type);
        }
        if self.audience.as_deref().is_some_and(|audience| !has_audience(claims, audience)) {
            return Err(TokenError::Audience);
        }
        if self.claim_check.as_ref().is_some_and(|check| !check.matches(claims)) {
            return Err(TokenError::ClaimCheck);
        }
        Ok(Accepted { subject: self.user(claims)?, valid_for })
    }

    /// The user name: the prefix and the value of the first user claim that is present and not empty.
    fn user(&self, claims: &Claims) -> Result<String, TokenError> {
        for (path, prefix) in &self.user_claims {
            match path.find(claims) {
                None => {}
                Some(Value::String(name)) if name.is_empty() => {}
                Some(Value::String(name)) if name.trim() == name => return Ok(format!("{prefix}{name}")),
                Some(Value::Number(number)) if !number.is_f64() => return Ok(format!("{prefix}{number}")),
                // A claim of another type, or with whitespace around it, rejects the token. The fallback would give the
                // user another name than Strimzi does, and deny ACLs would miss it.
                Some(_) => return Err(TokenError::Claim(path.to_string())),
            }
        }
        Err(TokenError::Claim(self.user_claims[0].0.to_string()))
    }
}

/// A single string lists audiences with spaces between them.
fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(text)) => text.split(' ').any(|item| item == audience),
        Some(Value::Array(items)) => items.iter().any(|item| item == audience),
        _ => false,
    }
}

/// The claims that can name the user, each with the prefix for the name: the configured one and its fallback, or else
/// `sub`. There is at least one.
fn user_claims(options: Options<'_>) -> Result<Vec<(ClaimPath, String)>, String> {
    let is_path = options.flag("oauth.force.jsonpath.username.extraction", false)?;
    // Reads the options `oauth.NAME.claim` and `oauth.NAME.prefix`. `Ok(None)` means that neither is set.
    let claim = |name: &str| {
        let key = format!("oauth.{name}.claim");
        let prefix = options.text(&format!("oauth.{name}.prefix"));
        let path = match options.text(&key).map(str::trim).filter(|text| !text.is_empty()) {
            None if prefix.is_some() => return Err(format!("oauth.{name}.prefix needs {key}")),
            None => return Ok(None),
            Some(text) if is_path || text.starts_with('[') => ClaimPath::parse(text)
                .ok_or_else(|| format!("{key} is not supported in this form: use a path such as ['user'].['name']"))?,
            Some(text) => ClaimPath::top_level(text),
        };
        Ok(Some((path, prefix.unwrap_or_default().to_owned())))
    };
    match (claim("username")?, claim("fallback.username")?) {
        (Some(first), fallback) => Ok([first].into_iter().chain(fallback).collect()),
        (None, None) => Ok(vec![(ClaimPath::top_level("sub"), String::new())]),
        (None, Some(_)) => Err("oauth.fallback.username.claim needs oauth.username.claim".to_owned()),
    }
}
