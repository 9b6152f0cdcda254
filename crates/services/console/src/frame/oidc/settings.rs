//! The keys of single sign-on.

use std::net::IpAddr;

use ::config::service::console::KEYS;
use http_server::{ConfigError, Properties};
use reqwest::Url;

use super::CALLBACK;
use crate::frame::config::{get, get_or_default, invalid};

#[derive(Clone)]
pub(crate) struct Settings {
    pub(super) issuer: String,
    pub(super) client_id: String,
    pub(super) client_secret: Option<String>,
    pub(super) redirect: Url,
    /// Without `openid`.
    pub(super) scopes: Vec<String>,
    /// Whether the brokers get the ID token instead of the access token.
    pub(super) uses_id_token: bool,
    /// The `ssl.truststore.*` keys for connections to the identity provider.
    pub(super) trust: Properties,
}

impl Settings {
    /// Reads the OpenID Connect settings from the console's configuration. `None` if no `oidc.` key is set. An empty
    /// value counts as not set.
    pub(crate) fn read(keys: &Properties) -> Result<Option<Settings>, ConfigError> {
        // `KEYS` is the table of all keys of the console.
        if KEYS.names().filter(|key| key.starts_with("oidc.")).all(|key| get(keys, key).is_none()) {
            return Ok(None);
        }
        let required = |key: &str| get(keys, key).ok_or_else(|| ConfigError(format!("single sign-on needs `{key}`")));
        let issuer = required("oidc.issuer.url")?;
        let redirect = required("oidc.redirect.url")?;
        secure_url(issuer)
            .ok_or_else(|| invalid("oidc.issuer.url", issuer, "an https URL, or an http URL on loopback"))?;
        // After the login, the provider sends the browser to this URL. `CALLBACK` is the path at which the console
        // handles that.
        let redirect = Url::parse(redirect).ok().filter(|url| url.path().ends_with(CALLBACK)).ok_or_else(|| {
            invalid("oidc.redirect.url", redirect, &format!("the console's public URL, followed by {CALLBACK}"))
        })?;
        let scopes = get(keys, "oidc.scopes").unwrap_or_default().split([',', ' ']);
        // The provider has its own trust store, in the keys `oidc.ssl.truststore.*`.
        let trust = keys.iter().filter_map(|(key, value)| Some((key.strip_prefix("oidc.")?.to_owned(), value.clone())));
        Ok(Some(Settings {
            issuer: issuer.to_owned(),
            client_id: required("oidc.client.id")?.to_owned(),
            client_secret: get(keys, "oidc.client.secret").map(str::to_owned),
            redirect,
            // `openid` is always requested, and must not appear twice.
            scopes: scopes.filter(|scope| !matches!(*scope, "" | "openid")).map(str::to_owned).collect(),
            uses_id_token: match get_or_default(keys, "oidc.token") {
                "access" => false,
                "id" => true,
                text => return Err(invalid("oidc.token", text, "access or id")),
            },
            trust: trust.filter(|(key, _)| key.starts_with("ssl.truststore.")).collect(),
        }))
    }

    /// Whether browsers reach the console over HTTPS.
    pub(crate) fn is_https(&self) -> bool {
        self.redirect.scheme() == "https"
    }
}

/// Parses a URL. `None` unless it has HTTPS or a loopback host, so that codes and tokens cross no network in plain
/// text.
pub(super) fn secure_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    (url.scheme() == "https" || (url.scheme() == "http" && is_loopback)).then_some(url)
}
