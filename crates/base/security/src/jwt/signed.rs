//! `SignedRules`: which signed tokens are accepted. Issuer, audience and expiry are checked (RFC 8725 §3.8, §3.9).

use std::time::Duration;

use super::{Accepted, Jwt, KeySet, TokenError};

/// Which signed tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRules {
    /// The required `iss`. If it is empty, the claim is not checked.
    pub issuer: String,
    /// The accepted audiences. `aud` must contain one of them.
    pub audiences: Vec<String>,
    /// The allowed clock skew.
    pub clock_skew: Duration,
    /// The claim that names the user.
    pub subject_claim: String,
    /// The claim that names the scopes.
    pub scope_claim: String,
}

impl SignedRules {
    /// Verifies the token's signature with `keys`, validates its claims and returns its user.
    pub fn judge(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Accepted, TokenError> {
        self.validate(token, keys, now_ms, true)
    }

    /// Like [`SignedRules::judge`], but ignores `aud`. Some providers do not set it.
    pub fn judge_for_any_audience(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Accepted, TokenError> {
        self.validate(token, keys, now_ms, false)
    }

    /// Accepts a token whose signature and claims are valid. Of the claims, `text` requires a non-empty string, and
    /// `texts` takes one string or an array of strings, and returns none for a missing claim.
    fn validate(&self, token: &str, keys: &KeySet, now_ms: i64, checks_audience: bool) -> Result<Accepted, TokenError> {
        let jwt = Jwt::parse(token)?;
        keys.verify(&jwt)?;
        let claims = &jwt.claims;
        if !self.issuer.is_empty() && claims.text("iss")? != self.issuer {
            return Err(TokenError::Issuer);
        }
        if checks_audience
            && !claims.texts("aud")?.iter().any(|given| self.audiences.iter().any(|audience| audience == given))
        {
            return Err(TokenError::Audience);
        }
        // This checks `exp` and `nbf`, and gives the token's remaining lifetime.
        let valid_for = claims.valid_for(now_ms, self.clock_skew)?;
        // The issue time (`iat`) is not used, but it must be present, as in Kafka.
        claims.time_ms("iat")?;
        // Scopes grant nothing here, so only their type is checked. They may be missing, or empty as from Keycloak.
        claims.texts(&self.scope_claim)?;
        Ok(Accepted { subject: claims.text(&self.subject_claim)?.to_owned(), valid_for })
    }
}
