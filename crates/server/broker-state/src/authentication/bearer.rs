//! `Bearer`: which tokens of identity providers a listener accepts, from the keys `sasl.oauthbearer.*`.
//!
//! By default, Kafka accepts unsigned tokens, and any issuer and audience. Vltava requires signed tokens, and does not
//! start without an issuer and an audience, unless that check is turned off explicitly. It accepts unsigned tokens only
//! if the configuration names Kafka's class for them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, Value};
use oauth::{EndpointTimes, KeyTimes, Keys, Location, Source, shown};
use runtime::Disk;
use security::jaas::LoginModule;
use security::jwt::{Accepted, KeySet, SignedRules, StrimziRules, TokenError, UnsecuredRules};
use security::sasl::{Mechanism, token_of};
use security::strimzi;

/// Kafka's class that accepts unsigned tokens.
pub(super) const UNSECURED: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
/// The values of `sasl.oauthbearer.jwt.validator.class` that this module implements.
const VALIDATORS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];
const ANY_AUDIENCE: &str = "sasl.oauthbearer.allow.unverified.audience";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const JWKS: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// Which tokens of identity providers a listener accepts.
#[derive(Debug)]
pub enum Bearer {
    /// Signed ones that follow these rules. Without audiences, `aud` is not checked.
    Signed(SignedRules, Arc<Keys>),
    /// Signed ones that follow the options of Strimzi's validator.
    Strimzi(StrimziRules, Arc<Keys>),
    /// Unsigned ones.
    Unsecured(UnsecuredRules),
}

/// Reads a JWKS file in the same way as each later refresh does.
fn keys_in_file(disk: &Disk, path: &Path) -> Result<KeySet, String> {
    let bytes = disk.read_bounded(path, config::MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let text = config::text::decode(&bytes).map_err(|error| error.to_string())?;
    KeySet::parse(text.as_bytes()).map_err(|error| error.to_string())
}

impl Bearer {
    /// Reads the listener's settings. The error names the invalid key.
    /// `handler` is the class of the callback handler, which selects the kind of validation. `module` is the listener's
    /// JAAS login module.
    pub(super) fn of(
        settings: &Settings,
        listener: &str,
        handler: &str,
        module: Option<&LoginModule>,
        disk: &Disk,
    ) -> Result<Bearer, String> {
        let nothing = BTreeMap::new();
        let options = module.map_or(&nothing, |module| &module.options);
        if handler == UNSECURED {
            let rules = UnsecuredRules::of(options).map_err(|error| format!("OAUTHBEARER, {listener}: {error}"))?;
            tracing::warn!(
                listener,
                "unsigned OAUTHBEARER tokens are accepted: any client can claim any principal ({UNSECURED})"
            );
            return Ok(Bearer::Unsecured(rules));
        }

        // Strimzi's OAuth library has its settings in the login module's options, and not in `sasl.oauthbearer.*`.
        if handler == strimzi::VALIDATOR {
            let invalid = |error: String| format!("OAUTHBEARER on listener {listener}, in sasl.jaas.config: {error}");
            let rules = StrimziRules::of(strimzi::Options(options)).map_err(invalid)?;
            let keys = oauth::strimzi::keys(strimzi::Options(options), disk).map_err(invalid)?;
            return Ok(Bearer::Strimzi(rules, Arc::new(keys)));
        }

        let source = ListenerSettings { settings, listener };
        let validator = source.text("sasl.oauthbearer.jwt.validator.class")?;
        if !VALIDATORS.contains(&validator.as_str()) {
            return Err(format!(
                "sasl.oauthbearer.jwt.validator.class is {validator} for listener {listener}: Vltava cannot load \
                 Java classes; remove the setting"
            ));
        }

        let issuer = match source.text("sasl.oauthbearer.expected.issuer") {
            // `text` fails if the key is not set. An empty issuer turns the check of `iss` off.
            Err(_) if source.value(ANY_ISSUER) == Value::Bool(true) => {
                tracing::warn!(
                    listener,
                    "{ANY_ISSUER} is true: tokens of every issuer that uses these keys are accepted"
                );
                String::new()
            }
            issuer => issuer?,
        };

        let mut rules = SignedRules {
            issuer,
            audiences: source.value("sasl.oauthbearer.expected.audience").items().to_vec(),
            clock_skew: Duration::from_secs(source.number("sasl.oauthbearer.clock.skew.seconds")),
            subject_claim: source.text("sasl.oauthbearer.sub.claim.name")?,
            scope_claim: source.text("sasl.oauthbearer.scope.claim.name")?,
        };
        rules.audiences.retain(|audience| !audience.is_empty());
        if rules.audiences.is_empty() {
            if source.value(ANY_AUDIENCE) != Value::Bool(true) {
                let missing = source.missing("sasl.oauthbearer.expected.audience");
                return Err(format!("{missing}; if the provider's tokens have no `aud`, set {ANY_AUDIENCE}=true"));
            }
            tracing::warn!(
                listener,
                "{ANY_AUDIENCE} is true: tokens that the provider issued for other services are accepted"
            );
        }

        let url = source.text(JWKS)?;
        // `shown` removes the user information from the URL, because it may contain a password.
        let location = Location::parse(&url)
            .map_err(|error| format!("{JWKS} is {} for listener {listener}: {error}", shown(&url)))?;
        if let Location::File(path) = &location {
            // Reading the file here makes a broken one fail the start. The result is discarded, because `Keys`, below,
            // starts empty and is loaded by its refresh task.
            keys_in_file(disk, path)
                .map_err(|error| format!("{JWKS} is {} for listener {listener}: {error}", shown(&url)))?;
        }
        // `is_open` is true for plain HTTP, except on the loopback interface.
        if location.is_open() {
            tracing::warn!(listener, from = %location, "the JWKS keys are fetched without TLS, so an attacker on the network path can replace them; use https");
        }

        let times = KeyTimes {
            refresh: Duration::from_millis(source.number("sasl.oauthbearer.jwks.endpoint.refresh.ms")),
            backoff: Duration::from_millis(source.number("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms")),
            backoff_max: Duration::from_millis(source.number("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms")),
        };
        // The login module's options supply the trust store and the proxy for the endpoint. `EndpointTimes` are the
        // timeouts for connecting and reading.
        let from = Source::new(&location, options, disk, EndpointTimes::default())
            .map_err(|error| format!("OAUTHBEARER on listener {listener}: invalid login module options: {error}"))?;
        Ok(Bearer::Signed(rules, Arc::new(Keys::new(from, times))))
    }

    /// Validates a token, and returns the identity that it proves.
    pub(super) fn judge(&self, token: &str, now_ms: i64) -> Result<Accepted, TokenError> {
        match self {
            Bearer::Signed(rules, keys) if rules.audiences.is_empty() => {
                rules.judge_for_any_audience(token, &keys.now(), now_ms)
            }
            Bearer::Signed(rules, keys) => rules.judge(token, &keys.now(), now_ms),
            Bearer::Strimzi(rules, keys) => rules.judge(token, &keys.now(), now_ms),
            Bearer::Unsecured(rules) => rules.judge(token, now_ms),
        }
    }

    /// If this message has a token whose signing key is unknown, waits until the keys have been refreshed once.
    pub(super) async fn prepare_for(&self, message: &[u8]) {
        let (Bearer::Signed(_, keys) | Bearer::Strimzi(_, keys)) = self else { return };
        // `now` returns the keys that were loaded last. `hear_of_unknown` requests a refresh, and has a timeout.
        if token_of(message).is_some_and(|token| keys.now().may_lack_key_of(token)) {
            keys.hear_of_unknown().await;
        }
    }

    /// Whether the token may be signed with a key that the provider has not delivered. It is then neither valid nor
    /// invalid.
    pub fn lacks_key_for(&self, token: &str) -> bool {
        let (Bearer::Signed(_, keys) | Bearer::Strimzi(_, keys)) = self else { return false };
        let known = keys.now();
        // If the last refresh has succeeded, an unknown key means that the token is invalid.
        (known.is_empty() || keys.failure().is_some()) && known.may_lack_key_of(token)
    }

    /// Whether the keys are too old for new connections (`oauth.jwks.expiry.seconds`).
    pub fn has_stale_keys(&self) -> bool {
        matches!(self, Bearer::Strimzi(_, keys) if keys.are_stale())
    }

    /// The keys that must be kept current, if there are any.
    pub fn keys(&self) -> Option<Arc<Keys>> {
        match self {
            Bearer::Signed(_, keys) | Bearer::Strimzi(_, keys) => Some(keys.clone()),
            Bearer::Unsecured(_) => None,
        }
    }
}

/// The effective settings for OAUTHBEARER on one listener.
struct ListenerSettings<'a> {
    settings: &'a Settings,
    listener: &'a str,
}

impl ListenerSettings<'_> {
    fn value(&self, key: &str) -> Value {
        self.settings.listener_value(self.listener, Some(Mechanism::OAuthBearer.name()), key)
    }

    fn number(&self, key: &str) -> u64 {
        u64::try_from(self.value(key).int()).unwrap_or(0)
    }

    fn text(&self, key: &str) -> Result<String, String> {
        let value = self.value(key);
        value.text().filter(|text| !text.is_empty()).map(str::to_owned).ok_or_else(|| self.missing(key))
    }

    fn missing(&self, key: &str) -> String {
        format!("OAUTHBEARER is enabled for listener {}, but {key} is not set", self.listener)
    }
}
