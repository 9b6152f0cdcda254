//! Tokens of identity providers: JSON Web Tokens (RFC 7519) in compact form, judged as RFC 8725 advises.
//!
//! ```text
//!  header . claims . signature          each in Base64 without padding
//!    alg,kid  iss,aud,exp,sub   over the first two parts as they came
//! ```
//!
//! | question | file |
//! |---|---|
//! | which signed tokens are accepted | `signed.rs` |
//! | with which keys and algorithms signatures are checked | `keys.rs` |
//! | Kafka's unsigned tokens, for development | `unsecured.rs` |
//! | what a claim may look like | `claims.rs`, over `json.rs` |
//! | where a nested claim is | `path.rs` |
//! | which groups a token names | `groups.rs` |
//! | which tokens Strimzi's validator accepts | `strimzi.rs`, with `claim_check.rs` and `comparison.rs` |

mod claim_check;
mod claims;
mod comparison;
mod groups;
mod json;
mod keys;
mod path;
mod signed;
mod strimzi;
mod unsecured;

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use claims::Claims;
pub use groups::{GroupsClaim, MAX_GROUPS};
pub use keys::{KeySet, KeyUse, MalformedKeys};
pub use signed::SignedRules;
pub use strimzi::StrimziRules;
pub use unsecured::{UnsecuredOption, UnsecuredRules, unsecured_token};

/// The longest token that is read, in bytes.
pub const MAX_TOKEN_BYTES: usize = 64 * 1024;

/// A token is not accepted. No message shows anything of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is longer than `MAX_TOKEN_BYTES`.
    #[error("the token is longer than {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    /// It has not three parts in Base64, or they hold no JSON, or a name stands in an object twice.
    #[error("the token is not a valid JWT")]
    Malformed,
    /// It demands that something is understood that is not (`crit`).
    #[error("the token requires unsupported critical extensions")]
    Extensions,
    /// It is not signed, or by an algorithm with which whoever can check could sign too.
    #[error("the token's algorithm is not accepted")]
    Algorithm,
    /// The identity provider has no such key.
    #[error("the identity provider has no key that matches the token")]
    UnknownKey,
    /// It does not say with which of several keys it is signed.
    #[error("the token does not identify which of the identity provider's keys signed it")]
    WhichKey,
    /// Somebody else has signed it, or changed it.
    #[error("the token's signature is invalid")]
    Signature,
    /// A claim is missing, or is not what it should be.
    #[error("the token's claim `{0}` is missing or malformed")]
    Claim(String),
    /// Somebody else has issued it.
    #[error("the token's issuer is not the expected issuer; even a trailing slash must match")]
    Issuer,
    /// It is meant for somebody else.
    #[error("the token's audience is not an expected audience")]
    Audience,
    /// Its time is over.
    #[error("the token has expired")]
    Expired,
    /// Its time has not begun.
    #[error("the token is not valid yet; synchronize the clocks of the broker and the identity provider")]
    NotYet,
    /// It does not reach as far as is asked for.
    #[error("the token lacks the scope `{0}`")]
    Scope(String),
    /// It is no access token.
    #[error(
        "the token's claim `typ` is not `Bearer`; if the provider omits it, set oauth.check.access.token.type=false"
    )]
    Type,
    /// It fails Strimzi's custom claim check.
    #[error("the token does not match oauth.custom.claim.check")]
    ClaimCheck,
    /// It names more than `MAX_GROUPS` groups, or the provider has left them out because they are too many.
    #[error("the token has more than {MAX_GROUPS} groups, or omits them; filter the groups at the identity provider")]
    TooManyGroups,
    /// The keys are older than Strimzi's options allow.
    #[error("the identity provider's keys could not be refreshed within oauth.jwks.expiry.seconds")]
    StaleKeys,
}

/// What an accepted token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Whom it stands for.
    pub subject: String,
    /// For how long.
    pub valid_for: Duration,
}

/// A token that was read and not yet judged.
struct Jwt<'a> {
    algorithm: String,
    key_id: Option<String>,
    claims: Claims,
    /// What the signature is over.
    signed: &'a str,
    signature: Vec<u8>,
}

impl fmt::Debug for Jwt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jwt({}, hidden)", self.algorithm)
    }
}

impl Jwt<'_> {
    fn parse(text: &str) -> Result<Jwt<'_>, TokenError> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header = Claims::parse(&decode(header)?)?;
        if header.has("crit") {
            return Err(TokenError::Extensions);
        }
        Ok(Jwt {
            algorithm: header.text("alg").map_err(|_| TokenError::Malformed)?.to_owned(),
            key_id: if header.has("kid") { Some(header.text("kid")?.to_owned()) } else { None },
            claims: Claims::parse(&decode(claims)?)?,
            signed,
            signature: decode(signature)?,
        })
    }
}

/// When a token ends, by its own words, in milliseconds since 1970. Its signature is not looked at: for those who only carry it.
pub fn expires_at_ms(token: &str) -> Result<i64, TokenError> {
    Jwt::parse(token)?.claims.time_ms("exp")
}

/// Whether a text has the form of a JWT. Its signature and its claims are not checked.
pub fn is_jwt(text: &str) -> bool {
    Jwt::parse(text).is_ok()
}

/// A part of a token. One that holds a dot has too many parts, and does not pass here either.
fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}
