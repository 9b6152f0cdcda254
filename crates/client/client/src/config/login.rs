//! `Login`: the client's SASL mechanism and credentials, from the `sasl.*` keys.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use oauth::{ClientCredentials, Endpoint, EndpointTimes, Grant, Location, RenewalTimes, Source, Tokens, shown};
use runtime::Disk;
use security::jaas::LoginModule;
use security::sasl::{Mechanism, bearer_token};
use security::strimzi;

use super::{ClientConfig, Secret, identity};

/// Kafka's class that writes unsigned tokens.
const UNSECURED: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler";
/// Kafka's class that requests tokens from an identity provider.
const SECURED: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
/// The key of the token endpoint.
const TOKEN_ENDPOINT_KEY: &str = "sasl.oauthbearer.token.endpoint.url";

/// The client's SASL mechanism and credentials.
pub(crate) struct Login {
    pub(crate) mechanism: Mechanism,
    pub(crate) credential: Credential,
}

pub(crate) enum Credential {
    Password {
        user: String,
        password: Secret,
        /// Whether `user` is the id of a delegation token.
        by_token: bool,
    },
    /// OAuth tokens that the client obtains and refreshes itself, and the SASL extensions that are sent with them.
    Bearer {
        tokens: Box<Tokens>,
        extensions: BTreeMap<String, String>,
    },
    /// The value of `sasl.oauthbearer.token`.
    Token(Secret),
    Kerberos(Arc<kerberos::Initiator>),
    /// IAM authentication with Amazon MSK.
    Msk(Arc<aws::MskLogin>),
}

/// A SASL login in the form that Vltava's HTTP services accept.
#[doc(hidden)]
#[derive(Clone)]
pub enum HttpCredential {
    /// For Basic authentication.
    Password { user: String, password: String },
    /// A bearer token.
    Token(String),
}

impl ClientConfig {
    /// The password or the current OAuth token. Kerberos, AWS IAM and delegation tokens have no such form.
    #[doc(hidden)]
    pub async fn http_credential(&self) -> Result<Option<HttpCredential>, String> {
        if !self.security_protocol.has_sasl() {
            return Ok(None);
        }
        Ok(match Login::of(self)?.credential {
            Credential::Password { user, password, by_token: false } => {
                Some(HttpCredential::Password { user, password: password.reveal().to_owned() })
            }
            Credential::Token(token) => Some(HttpCredential::Token(token.reveal().to_owned())),
            Credential::Bearer { tokens, .. } => {
                let token = tokens.get().await.map_err(|error| error.to_string())?;
                Some(HttpCredential::Token(token))
            }
            Credential::Password { .. } | Credential::Kerberos(_) | Credential::Msk(_) => None,
        })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.credential {
            Credential::Password { user, .. } => write!(f, "Login({} as {user})", self.mechanism),
            Credential::Bearer { tokens, .. } => write!(f, "Login({} with {tokens:?})", self.mechanism),
            Credential::Token(_) => write!(f, "Login({} with a fixed token)", self.mechanism),
            Credential::Kerberos(_) | Credential::Msk(_) => write!(f, "Login({})", self.mechanism),
        }
    }
}

impl Login {
    /// Returns the secret and its generation, if the application renews the secret after it expires.
    /// The generation is the number of renewals so far.
    pub(crate) fn renewable_secret(&self) -> Option<(Secret, u64)> {
        let (Credential::Password { password: secret, .. } | Credential::Token(secret)) = &self.credential else {
            return None;
        };
        secret.generation().map(|generation| (secret.clone(), generation))
    }

    /// Builds the login from the configuration. An error names the invalid key.
    pub(super) fn of(config: &ClientConfig) -> Result<Login, String> {
        let name = config.sasl_mechanism.as_str();
        let mechanism = Mechanism::parse_for_client(name).ok_or_else(|| {
            format!(
                "`sasl.mechanism` is {name}: GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and \
                 AWS_MSK_IAM are supported"
            )
        })?;

        if let (Mechanism::OAuthBearer, Some(token)) = (mechanism, &config.sasl_token) {
            return Ok(Login { mechanism, credential: Credential::Token(token.clone()) });
        }
        // This check precedes the OAuth logins, because MSK IAM can also use the mechanism OAUTHBEARER.
        if let Some(form) = identity::msk_form(config) {
            return Ok(Login { mechanism, credential: Credential::Msk(identity::msk(config, form)?) });
        }
        if mechanism == Mechanism::Gssapi {
            return Ok(Login { mechanism, credential: Credential::Kerberos(identity::kerberos(config)?) });
        }

        let modules = match &config.sasl_jaas_config {
            Some(text) => LoginModule::parse(text.reveal()).map_err(|error| format!("`sasl.jaas.config`: {error}"))?,
            // OAUTHBEARER can be configured with the `sasl.oauthbearer.*` keys alone.
            None if mechanism == Mechanism::OAuthBearer => Vec::new(),
            // These are librdkafka's keys, which apply only without a login module.
            None if config.sasl_username.is_some() || config.sasl_password.is_some() => {
                let (Some(user), Some(password)) = (config.sasl_username.clone(), &config.sasl_password) else {
                    return Err("`sasl.username` and `sasl.password` must be set together".to_owned());
                };
                let password = password.clone();
                return Ok(Login { mechanism, credential: Credential::Password { user, password, by_token: false } });
            }
            None => {
                return Err(
                    "`sasl.jaas.config` is not set: set it to a login module with a username and password".to_owned()
                );
            }
        };

        let options = modules.into_iter().flat_map(|module| module.options).collect();
        let credential = match mechanism {
            Mechanism::OAuthBearer => bearer(config, options)?,
            _ => password(options)?,
        };
        Ok(Login { mechanism, credential })
    }
}

/// Reads the PLAIN or SCRAM credential from the login module's options. `tokenauth` marks a delegation token.
fn password(mut options: BTreeMap<String, String>) -> Result<Credential, String> {
    let by_token = options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    match (options.remove("username"), options.remove("password")) {
        (Some(user), Some(password)) => Ok(Credential::Password { user, password: password.into(), by_token }),
        _ => Err("`sasl.jaas.config` needs username and password".to_owned()),
    }
}

/// Builds the OAUTHBEARER credential. The name of the Java callback handler selects the behaviour to emulate: unsigned
/// tokens, Kafka's requests to an identity provider, or those of Strimzi's OAuth library.
fn bearer(config: &ClientConfig, options: BTreeMap<String, String>) -> Result<Credential, String> {
    let handler = config.sasl_login_callback_handler_class.as_deref();
    let is_unsecured = match handler {
        Some(UNSECURED) => true,
        Some(SECURED | strimzi::LOGIN) => false,
        Some(class) => {
            return Err(format!(
                "`sasl.login.callback.handler.class` is {class}: Java classes cannot be loaded; use {SECURED}, \
                 {UNSECURED} or {}",
                strimzi::LOGIN
            ));
        }
        // Without a handler, tokens are unsigned only if no endpoint is set and the module has options for them.
        None => config.sasl_token_endpoint.is_none() && options.keys().any(|name| name.starts_with("unsecuredLogin")),
    };

    let is_strimzi = handler == Some(strimzi::LOGIN);
    // Each handler has its own prefix for the options that are SASL extensions (KIP-342).
    let prefix = match (is_strimzi, is_unsecured) {
        (true, _) => strimzi::EXTENSION_PREFIX,
        (_, true) => "unsecuredLoginExtension_",
        _ => "extension_",
    };
    let named = options.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone())));
    let extensions: BTreeMap<String, String> = named.collect();
    // Build a SASL message with an empty token and discard it, so that an invalid extension fails now and not at the
    // first connection.
    bearer_token("", &extensions).map_err(|error| format!("`sasl.jaas.config`: {error}"))?;

    let times = RenewalTimes {
        window_factor: config.sasl_login_refresh_window_factor,
        window_jitter: config.sasl_login_refresh_window_jitter,
        least_use: Duration::from_secs(config.sasl_login_refresh_min_period_seconds as u64),
        buffer: Duration::from_secs(config.sasl_login_refresh_buffer_seconds as u64),
        backoff: config.sasl_login_retry_backoff,
        backoff_max: config.sasl_login_retry_backoff_max,
    };
    let tokens = if is_strimzi {
        let tokens = oauth::strimzi::tokens(strimzi::Options(&options), times, &Disk::os());
        tokens.map_err(|error| format!("`sasl.jaas.config`: {error}"))?
    } else {
        let grant = if is_unsecured { Grant::Unsecured(options) } else { grant(config, &options)? };
        Tokens::new(grant, times, crate::environment::clock(), crate::environment::random())
    };
    Ok(Credential::Bearer { tokens: Box::new(tokens), extensions })
}

/// Determines how the client obtains tokens: from a file, with a signed assertion, or with its client id and secret.
/// `options` are those of the login module.
fn grant(config: &ClientConfig, options: &BTreeMap<String, String>) -> Result<Grant, String> {
    let url = config.sasl_token_endpoint.as_ref();
    let url = url.ok_or_else(|| {
        format!("`{TOKEN_ENDPOINT_KEY}` is not set: set it to the identity provider's token endpoint")
    })?;
    // The URL may also name a file that holds the token. `shown` removes a URL's user name and password.
    let location =
        Location::parse(url).map_err(|error| format!("`{TOKEN_ENDPOINT_KEY}` is {}: {error}", shown(url)))?;

    let times = EndpointTimes { connect: config.sasl_login_connect_timeout, read: config.sasl_login_read_timeout };
    let jaas_error = |error: String| format!("`sasl.jaas.config`: {error}");
    let uri = match &location {
        Location::File(_) => {
            return Source::new(&location, options, &Disk::os(), times).map(Grant::File).map_err(jaas_error);
        }
        Location::Web(uri) => uri,
    };
    // `is_open` is true for a URL whose traffic crosses the network unencrypted.
    if location.is_open() {
        tracing::warn!(from = %location, "the token endpoint is not encrypted, so the client secret and tokens can be intercepted; use https");
    }

    let option = |name: &str| options.get(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    // `Endpoint` is the HTTP client for the URL. It takes its TLS settings from the module's options.
    let endpoint = || Endpoint::new(uri, options, &Disk::os(), times).map_err(jaas_error);
    // A configuration key takes precedence over the login module's option.
    let client_id = config.sasl_client_id.clone().or_else(|| option("clientId"));
    let scope = config.sasl_scope.clone().or_else(|| option("scope"));
    // These are the keys for Kerberos and for assertions, which have no fields of their own in `ClientConfig`.
    let login = config.login_config();
    // An assertion is a signed JWT that replaces the client secret. `request` returns `None` if the keys select none.
    if let Some(request) = super::assertion::request(&login, client_id.as_deref(), scope.as_deref())? {
        return Ok(Grant::Request(endpoint()?, request));
    }

    // Returns the configured value, or else the login module's option `name`. `key` is only for the error message.
    let required = |set: Option<String>, key: &str, name: &str| {
        set.or_else(|| option(name)).ok_or_else(|| {
            // A private key shows that an assertion was intended, which only the missing issuer has prevented.
            if login.assertion_key_file.is_some() {
                return "an assertion needs `sasl.oauthbearer.assertion.claim.iss`".to_owned();
            }
            format!("neither `sasl.oauthbearer.client.credentials.{key}` nor the login module option {name} is set")
        })
    };

    // `ClientConfig` stores `login` inside `sasl_client_secret`, so that field can be `Some` without a secret.
    // `own_text` is then `None`.
    let secret = config.sasl_client_secret.as_ref().and_then(Secret::own_text).map(str::to_owned);
    let credentials = ClientCredentials {
        id: required(client_id, "client.id", "clientId")?,
        secret: required(secret, "client.secret", "clientSecret")?,
        scope,
        encodes_header: config.sasl_header_urlencode,
    };
    Ok(Grant::Credentials(endpoint()?, credentials))
}
