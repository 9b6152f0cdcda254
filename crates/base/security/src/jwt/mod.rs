//! JSON Web Tokens (RFC 7519) in compact form, validated as RFC 8725 recommends.
//!
//! ```text
//!  header . claims . signature          each in Base64 without padding
//!    alg,kid  iss,aud,exp,sub   over the first two parts as they came
//! ```
//!
//! | topic | file |
//! |---|---|
//! | validation of signed tokens | `signed.rs` |
//! | keys and signature algorithms | `keys.rs` |
//! | Kafka's unsigned tokens, for development | `unsecured.rs` |
//! | typed access to claims | `claims.rs`, `json.rs` |
//! | paths of nested claims | `path.rs` |
//! | the groups claim | `groups.rs` |
//! | Strimzi's validation rules | `strimzi.rs`, with `claim_check.rs` and `comparison.rs` |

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

/// The maximum length of a token, in bytes.
pub const MAX_TOKEN_BYTES: usize = 64 * 1024;

/// The reason why a token was rejected. No message shows any part of the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is longer than `MAX_TOKEN_BYTES`.
    #[error("the token is longer than {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    /// The token does not have three Base64 parts, or its JSON is invalid or has a duplicate key.
    #[error("the token is not a valid JWT")]
    Malformed,
    /// The header requires extensions (`crit`), and none is supported.
    #[error("the token requires unsupported critical extensions")]
    Extensions,
    /// The algorithm is not accepted. For signed tokens, this includes `none` and the HMACs.
    #[error("the token's algorithm is not accepted")]
    Algorithm,
    /// The identity provider has no such key.
    #[error("the identity provider has no key that matches the token")]
    UnknownKey,
    /// The token has no `kid`, and several keys match its algorithm.
    #[error("the token does not identify which of the identity provider's keys signed it")]
    WhichKey,
    /// The token was signed with another key, or was modified.
    #[error("the token's signature is invalid")]
    Signature,
    /// A claim is missing or malformed.
    #[error("the token's claim `{0}` is missing or malformed")]
    Claim(String),
    /// `iss` is not the expected issuer.
    #[error("the token's issuer is not the expected issuer; even a trailing slash must match")]
    Issuer,
    /// `aud` contains no expected audience.
    #[error("the token's audience is not an expected audience")]
    Audience,
    /// The time in `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// The time in `nbf` is in the future.
    #[error("the token is not valid yet; synchronize the clocks of the broker and the identity provider")]
    NotYet,
    /// The token lacks a required scope.
    #[error("the token lacks the scope `{0}`")]
    Scope(String),
    /// The token is not an access token.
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

/// The result of validating a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The user name.
    pub subject: String,
    /// The token's remaining lifetime.
    pub valid_for: Duration,
}

/// A token that has been parsed but not validated.
struct Jwt<'a> {
    algorithm: String,
    key_id: Option<String>,
    claims: Claims,
    /// The signed input: the encoded header and claims.
    signed: &'a str,
    signature: Vec<u8>,
}

impl fmt::Debug for Jwt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jwt({}, hidden)", self.algorithm)
    }
}

impl Jwt<'_> {
    /// Splits and decodes a token. It checks neither the signature nor the claims.
    fn parse(text: &str) -> Result<Jwt<'_>, TokenError> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        // `Claims` holds any JSON object, so it also serves for the header. Its `text` fails unless the field is a
        // non-empty string without surrounding white space.
        let header = Claims::parse(&decode(header)?)?;
        // `crit` lists extensions that a reader must understand (RFC 7515 §4.1.11), and none is supported.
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

/// The token's `exp`, in milliseconds since 1970. The signature is not verified, so this is only for clients that
/// present the token.
pub fn expires_at_ms(token: &str) -> Result<i64, TokenError> {
    Jwt::parse(token)?.claims.time_ms("exp")
}

/// Whether a text has the form of a JWT. Its signature and its claims are not checked.
pub fn is_jwt(text: &str) -> bool {
    Jwt::parse(text).is_ok()
}

/// Decodes one part of a token. This also rejects a token with too many parts, because a dot is not valid Base64.
fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}
