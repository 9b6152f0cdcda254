//! The HTTP requests that the options of Strimzi's classes describe: tokens for its login class, and keys for its
//! validator. Errors name the option, and never show a secret.

use std::time::Duration;

use runtime::{Clock, Disk, Random};
use security::jwt::KeyUse;
use security::strimzi::{JWKS, Options, TOKEN_ENDPOINT};

use crate::request::{CLIENT_CREDENTIALS, JWT_CLIENT_ASSERTION};
use crate::{
    ClientCredentials, Endpoint, EndpointTimes, Field, Grant, KeyTimes, Keys, Location, RenewalTimes, Source,
    TokenRequest, Tokens, shown,
};

// Strimzi's defaults.
const TIMEOUT: Duration = Duration::from_secs(60);
const KEY_REFRESH: Duration = Duration::from_secs(300);
const KEY_EXPIRY: Duration = Duration::from_secs(360);
const MIN_REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause after a failed request for keys, which is Kafka's default.
const MAX_KEY_BACKOFF: Duration = Duration::from_secs(10);

/// The tokens of Strimzi's login class.
pub fn tokens(options: Options<'_>, times: RenewalTimes, disk: &Disk) -> Result<Tokens, String> {
    // A configured access token is used as it is, without a request.
    let grant = match secret(options, "oauth.access.token", disk) {
        Some(token) => Grant::Given(token),
        None => Grant::Request(endpoint(options, TOKEN_ENDPOINT, disk)?, request(options, disk)?),
    };
    let mut tokens = Tokens::new(grant, times, Clock::system(), Random::system());
    // An opaque token is one that is not a JWT.
    tokens.allows_opaque = true;
    tokens.max_lifetime = options.seconds("oauth.max.token.expiry.seconds")?;
    Ok(tokens)
}

/// The keys of Strimzi's validator.
pub fn keys(options: Options<'_>, disk: &Disk) -> Result<Keys, String> {
    let mut endpoint = endpoint(options, JWKS, disk)?;
    // The request for the keys may need credentials. A bearer token takes precedence over a client id and secret, which
    // are not form-encoded here.
    let client = options.text("oauth.client.id").zip(options.text("oauth.client.secret"));
    let basic =
        client.map(|(id, secret)| ClientCredentials { encodes_header: false, ..credentials(id, secret) }.basic());
    let bearer = secret(options, "oauth.server.bearer.token", disk).map(|token| ("Bearer", token));
    endpoint.login = bearer.or(basic.map(|basic| ("Basic", Field::Secret(basic))));

    let refresh = options.seconds("oauth.jwks.refresh.seconds")?.unwrap_or(KEY_REFRESH);
    let expiry = options.seconds("oauth.jwks.expiry.seconds")?.unwrap_or(KEY_EXPIRY);
    // Otherwise the keys would expire between two refreshes.
    if expiry <= refresh {
        return Err("oauth.jwks.expiry.seconds must be greater than oauth.jwks.refresh.seconds".to_owned());
    }
    let pause = options.seconds("oauth.jwks.refresh.min.pause.seconds")?.unwrap_or(MIN_REFRESH_PAUSE);
    // The backoff after a failure grows from the minimum pause to `MAX_KEY_BACKOFF`, or to the refresh interval if that
    // is shorter. `least_between` limits the rate of the refreshes that a token with an unknown key triggers.
    let times = KeyTimes { refresh, backoff: pause, backoff_max: pause.max(MAX_KEY_BACKOFF.min(refresh)) };
    let mut keys = Keys::new(Source::Endpoint(endpoint), times).least_between(pause);
    keys.expiry = Some(expiry);
    // The second argument of `flag` is the option's default.
    keys.key_use = if options.flag("oauth.jwks.ignore.key.use", false)? { KeyUse::Any } else { KeyUse::Signature };
    Ok(keys)
}

/// The grant that Strimzi chooses: a refresh token, a password, a client secret or a client assertion, in this order.
fn request(options: Options<'_>, disk: &Disk) -> Result<TokenRequest, String> {
    let id = options.text("oauth.client.id").ok_or("oauth.client.id is not set")?;
    let grant_type = options.text("oauth.client.credentials.grant.type").unwrap_or(CLIENT_CREDENTIALS);
    let mut client_secret = options.text("oauth.client.secret");
    let mut request = if let Some(token) = secret(options, "oauth.refresh.token", disk) {
        TokenRequest::new("refresh_token").field("refresh_token", token).text("client_id", Some(id))
    } else if let Some(user) = options.text("oauth.password.grant.username") {
        let password =
            options.text("oauth.password.grant.password").ok_or("oauth.password.grant.password is not set")?;
        // A public client still sends its id in the header.
        client_secret = client_secret.or(Some(""));
        TokenRequest::new("password").text("username", Some(user)).field("password", Field::Secret(password.to_owned()))
    } else if client_secret.is_some() {
        TokenRequest::new(grant_type)
    } else if let Some(assertion) = secret(options, "oauth.client.assertion", disk) {
        let assertion_type = options.text("oauth.client.assertion.type").or(Some(JWT_CLIENT_ASSERTION));
        let request = TokenRequest::new(grant_type).text("client_id", Some(id));
        request.field("client_assertion", assertion).text("client_assertion_type", assertion_type)
    } else {
        return Err("set oauth.client.secret, oauth.client.assertion.location, oauth.refresh.token or \
                    oauth.password.grant.username"
            .to_owned());
    };
    request.client = client_secret.map(|secret| credentials(id, secret));
    Ok(request.text("scope", options.text("oauth.scope")).text("audience", options.text("oauth.audience")))
}

/// Client credentials that are form-encoded in the header. The scope is a separate field of the request.
fn credentials(id: &str, secret: &str) -> ClientCredentials {
    ClientCredentials { id: id.to_owned(), secret: secret.to_owned(), scope: None, encodes_header: true }
}

/// The file in the option `NAME.location`, or else the value of `NAME`.
fn secret(options: Options<'_>, name: &str, disk: &Disk) -> Option<Field> {
    let file = options.text(&format!("{name}.location")).map(|path| Field::TokenFile(disk.clone(), path.into()));
    file.or_else(|| options.text(name).map(|value| Field::Secret(value.to_owned())))
}

/// Builds the endpoint whose URL is in the option `name`, with Strimzi's TLS and timeout options.
/// It reads the trust store and the key store from `disk`.
fn endpoint(options: Options<'_>, name: &str, disk: &Disk) -> Result<Endpoint, String> {
    let url = options.text(name).ok_or_else(|| format!("{name} is not set"))?;
    // `shown` removes the user information from the URL, which may contain a password.
    let location = Location::parse(url).map_err(|error| format!("{name} is {}: {error}", shown(url)))?;
    let Location::Web(uri) = &location else { return Err(format!("{name} must be an https or http URL")) };
    // An open location uses plain HTTP to another machine.
    if location.is_open() {
        tracing::warn!(url = %location, "{name} is not encrypted, so its traffic can be read and changed; use https");
    }

    // `options.0` is the map of all options of the login module. `Endpoint::new` reads the proxy options, such as
    // `https.proxyHost`, unchanged, and needs Strimzi's `oauth.ssl.*` under Kafka's names `ssl.*`.
    let mut translated = options.0.clone();
    for (option, value) in options.0 {
        let Some(key) = option.strip_prefix("oauth.").filter(|key| key.starts_with("ssl.")) else { continue };
        let value = match key {
            // In Strimzi, only an empty value turns the check of the host name off. `Endpoint::new` takes an empty
            // value as not set, so it gets `none` instead.
            "ssl.endpoint.identification.algorithm" => {
                if value.is_empty() {
                    "none"
                } else {
                    "https"
                }
            }
            _ => value,
        };
        translated.insert(key.to_owned(), value.to_owned());
    }

    let times = EndpointTimes {
        connect: options.seconds("oauth.connect.timeout.seconds")?.unwrap_or(TIMEOUT),
        read: options.seconds("oauth.read.timeout.seconds")?.unwrap_or(TIMEOUT),
    };
    let mut endpoint = Endpoint::new(uri, &translated, disk, times)?;
    // This sends `Accept: application/json`, which some providers reject. The option's default is `true`.
    endpoint.accepts_only_json = options.flag("oauth.include.accept.header", true)?;
    Ok(endpoint)
}
