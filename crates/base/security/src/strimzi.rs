//! The classes of Strimzi's OAuth library (0.18), and the `oauth.*` options of their login module.
//!
//! `jwt::StrimziRules` applies the options that concern a token, and the crate `oauth` those for HTTP requests.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The value of `sasl.server.callback.handler.class`.
pub const VALIDATOR: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
/// The value of `sasl.login.callback.handler.class`.
pub const LOGIN: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
/// The value of `principal.builder.class`. It gives the same names as Kafka's default.
pub const PRINCIPAL_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";
/// The start of the options that are SASL extensions.
pub const EXTENSION_PREFIX: &str = "oauth.sasl.extension.";
/// The option with the URL of the keys.
pub const JWKS: &str = "oauth.jwks.endpoint.uri";
/// The option with the URL at which a client requests tokens.
pub const TOKEN_ENDPOINT: &str = "oauth.token.endpoint.uri";

const INTROSPECTION: &str = "oauth.introspection.endpoint.uri";

/// The options that Vltava applies. One login module can have those of both the validator and the login class.
const APPLIED: &[&str] = &[
    JWKS,
    TOKEN_ENDPOINT,
    "oauth.access.token",
    "oauth.access.token.location",
    "oauth.audience",
    "oauth.check.access.token.type",
    "oauth.check.audience",
    "oauth.check.issuer",
    "oauth.client.assertion",
    "oauth.client.assertion.location",
    "oauth.client.assertion.type",
    "oauth.client.credentials.grant.type",
    "oauth.client.id",
    "oauth.client.secret",
    "oauth.connect.timeout.seconds",
    "oauth.custom.claim.check",
    "oauth.fallback.username.claim",
    "oauth.fallback.username.prefix",
    "oauth.force.jsonpath.username.extraction",
    "oauth.include.accept.header",
    "oauth.jwks.expiry.seconds",
    "oauth.jwks.ignore.key.use",
    "oauth.jwks.refresh.min.pause.seconds",
    "oauth.jwks.refresh.seconds",
    "oauth.max.token.expiry.seconds",
    "oauth.password.grant.password",
    "oauth.password.grant.username",
    "oauth.read.timeout.seconds",
    "oauth.refresh.token",
    "oauth.refresh.token.location",
    "oauth.scope",
    "oauth.server.bearer.token",
    "oauth.server.bearer.token.location",
    "oauth.ssl.endpoint.identification.algorithm",
    "oauth.ssl.truststore.certificates",
    "oauth.ssl.truststore.location",
    "oauth.ssl.truststore.password",
    "oauth.ssl.truststore.type",
    "oauth.username.claim",
    "oauth.username.prefix",
    "oauth.valid.issuer.uri",
    "oauth.validation.skip.type.check",
];

/// The options that do not change which tokens Strimzi accepts with a JWKS, or what Kafka's ACLs allow.
const WITHOUT_EFFECT: &[&str] = &[
    // A client finds out by itself whether a token is a JWT.
    "oauth.access.token.is.jwt",
    "oauth.tokens.not.jwt",
    // Metrics and the JVM.
    "oauth.config.id",
    "oauth.enable.metrics",
    "oauth.crypto.provider.bouncycastle",
    "oauth.crypto.provider.bouncycastle.position",
    "oauth.ssl.secure.random.implementation",
    // A node always starts without its provider, and requests are always retried.
    "oauth.fail.fast",
    "oauth.http.retries",
    "oauth.http.retry.pause.millis",
    // Only custom authorizers read these groups.
    "oauth.groups.claim",
    "oauth.groups.claim.delimiter",
    // Only introspection uses these.
    "oauth.introspection.token.param.name",
    "oauth.userinfo.endpoint.uri",
    "oauth.valid.token.type",
];

/// The names of all options. Strimzi also reads each from a system property or an environment variable.
pub fn option_names() -> impl Iterator<Item = &'static str> {
    APPLIED.iter().chain(WITHOUT_EFFECT).copied().chain([INTROSPECTION])
}

/// The options of a login module. No error shows a value.
#[derive(Clone, Copy)]
pub struct Options<'a>(pub &'a BTreeMap<String, String>);

impl fmt::Debug for Options<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl<'a> Options<'a> {
    /// An option's value. As in Strimzi, an empty value counts as set.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(String::as_str)
    }

    /// A boolean in any of Strimzi's spellings.
    pub fn flag(self, name: &str, default: bool) -> Result<bool, String> {
        match self.text(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "yes" | "y" | "1") => Ok(true),
            Some("false" | "no" | "n" | "0") => Ok(false),
            Some(_) => Err(format!("{name} must be true or false")),
        }
    }

    /// A number of seconds. Zero and negative numbers count as not set.
    pub fn seconds(self, name: &str) -> Result<Option<Duration>, String> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let seconds: i32 = text.trim().parse().map_err(|_| format!("{name} must be a number of seconds"))?;
        Ok(u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(Duration::from_secs))
    }

    /// Rejects the options that the server's token validator cannot apply. It verifies JWTs with the provider's keys,
    /// so it needs `JWKS`, and it cannot query the provider about a token (introspection). An unknown option is
    /// rejected because it may be a restriction of a newer Strimzi.
    pub(crate) fn check_supported(self) -> Result<(), String> {
        if self.text(INTROSPECTION).is_some() {
            return Err(format!("{INTROSPECTION} is not supported: replace it with {JWKS}, and use JWTs"));
        }
        let is_unknown = |name: &&String| {
            name.starts_with("oauth.")
                && !name.starts_with(EXTENSION_PREFIX)
                && option_names().all(|known| known != *name)
        };
        match self.0.keys().find(is_unknown) {
            Some(name) => Err(format!("{name} is not supported, and it may restrict access: correct or remove it")),
            None if self.text(JWKS).is_none() => Err(format!("{JWKS} is not set")),
            None => Ok(()),
        }
    }
}
