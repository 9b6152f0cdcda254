//! Builds a token request from the `sasl.oauthbearer.assertion.*` keys (KIP-1139).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use oauth::{Assertion, AssertionAlgorithm, Field, TokenRequest};
use runtime::Disk;

use super::LoginConfig;

pub(super) const DEFAULT_RETRIEVER: &str = "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever";
const JWT_BEARER_RETRIEVER: &str = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
const PREFIX: &str = "sasl.oauthbearer.assertion";

/// The request with an assertion, or `None` if the client uses a secret. Kafka's client uses the same keys to decide.
/// An assertion is a signed JWT with which the client proves its identity to the identity provider.
pub(super) fn request(
    config: &LoginConfig,
    client_id: Option<&str>,
    scope: Option<&str>,
) -> Result<Option<TokenRequest>, String> {
    let retriever = config.jwt_retriever_class.as_str();
    // This retriever sends the assertion as the grant itself (RFC 7523 §2.1).
    if retriever == JWT_BEARER_RETRIEVER {
        return Ok(Some(TokenRequest::jwt_bearer(assertion(config)?, scope)));
    }
    if !retriever.is_empty() && !retriever.starts_with("org.apache.kafka.") {
        tracing::warn!(retriever, "Java classes cannot be loaded; tokens are requested as by {DEFAULT_RETRIEVER}");
    }
    // The default retriever sends it in place of the client secret (§2.2), but only if a file or an issuer is set.
    if config.assertion_file.is_none() && config.assertion_issuer.is_none() {
        return Ok(None);
    }
    Ok(Some(TokenRequest::with_client_assertion(assertion(config)?, client_id, scope)))
}

/// The source of the assertion: a file with a signed one, or else the key and the claims from which the client signs
/// its own. A `Field` is a parameter of the token request. It is evaluated for each request, so the files are read
/// again each time, through `Disk::os()`, the real file system.
fn assertion(config: &LoginConfig) -> Result<Field, String> {
    if let Some(path) = file("file", &config.assertion_file)? {
        return Ok(Field::JwtFile(Disk::os(), path));
    }

    let algorithm = &config.assertion_algorithm;
    let claims =
        [("iss", &config.assertion_issuer), ("sub", &config.assertion_subject), ("aud", &config.assertion_audience)];
    // Checks a claim's duration against the maximum of its key. `exp` is the assertion's lifetime, at most one day.
    // `nbf` is how long before its creation the assertion is valid, at most one hour.
    let seconds = |claim: &str, value: usize, max: i64| {
        let seconds = i64::try_from(value).ok().filter(|seconds| *seconds <= max);
        seconds.ok_or_else(|| format!("`{PREFIX}.claim.{claim}.seconds` is {value}: it must be at most {max}"))
    };

    // With `has_id`, each assertion gets a random id, the claim `jti`.
    Ok(Field::Assertion(Arc::new(Assertion {
        disk: Disk::os(),
        algorithm: AssertionAlgorithm::parse(algorithm)
            .ok_or_else(|| format!("`{PREFIX}.algorithm` is {algorithm}: RS256 and ES256 are supported"))?,
        key_file: file("private.key.file", &config.assertion_key_file)?
            .ok_or_else(|| format!("an assertion needs `{PREFIX}.private.key.file` or `{PREFIX}.file`"))?,
        passphrase: config.assertion_key_passphrase.as_ref().map(|secret| secret.reveal().to_owned()),
        template_file: file("template.file", &config.assertion_template_file)?,
        claims: claims.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect(),
        lifetime_seconds: seconds("exp", config.assertion_lifetime_seconds, 86_400)?,
        not_before_seconds: seconds("nbf", config.assertion_not_before_seconds, 3_600)?,
        has_id: config.assertion_has_id,
    })))
}

/// Validates the path that `key` is set to. As in Kafka, the file must be readable when the client is configured.
/// `key` is the part of the name after `PREFIX`. Returns `None` if it is not set.
fn file(key: &str, path: &Option<String>) -> Result<Option<PathBuf>, String> {
    let Some(path) = path else { return Ok(None) };
    // The read only proves that the file is readable and not too large, so the content is discarded.
    match Disk::os().read_bounded(Path::new(path), security::jwt::MAX_TOKEN_BYTES) {
        Ok(_) => Ok(Some(path.into())),
        Err(error) => Err(format!("`{PREFIX}.{key}` {}: {error}", tls::store::shown_location(path))),
    }
}
