//! The identity provider: its discovery, its keys, and the checks of its tokens.

use std::fmt::Display;
use std::time::Duration;

use security::jwt::{KeySet, SignedRules};
use serde_json::Value;
use vltava_client::ClientConfig;

use super::grants::{Endpoints, Tokens};
use super::settings::{Settings, secure_url};
use crate::frame::session::User;
use crate::frame::{Error, login};

const TIMEOUT: Duration = Duration::from_secs(10);
const CLOCK_SKEW: Duration = Duration::from_secs(30);
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;

pub(super) struct Provider {
    pub(super) settings: Settings,
    pub(super) endpoints: Endpoints,
    pub(super) http: reqwest::Client,
    keys_url: reqwest::Url,
}

impl Provider {
    /// Reads the issuer's discovery document, which names its endpoints and the URL of its keys.
    pub(super) async fn discover(settings: &Settings) -> Result<Provider, Error> {
        // `trust` has the `ssl.truststore.*` keys. Without a trust store, the system's CAs are trusted.
        let tls = settings
            .issuer
            .starts_with("https:")
            .then(|| http_server::peer_tls(&settings.trust, http_client::system_roots));
        let tls = tls.transpose().map_err(|error| unusable(error.0))?;
        let http = http_client::Builder::new(tls).timeout(TIMEOUT).build().map_err(unusable)?;
        let url = format!("{}/.well-known/openid-configuration", settings.issuer.trim_end_matches('/'));
        let metadata: Value = serde_json::from_slice(&get(&http, &url).await.map_err(unusable)?).map_err(unusable)?;
        // OpenID Connect Discovery requires that the document names the issuer from which it was fetched.
        if metadata["issuer"] != settings.issuer {
            return Err(unusable(format!("its issuer is {}, which differs from oidc.issuer.url", metadata["issuer"])));
        }
        // `secure_url` accepts https, and plain http only for a loopback host.
        let endpoint = |name: &str| {
            metadata[name]
                .as_str()
                .and_then(secure_url)
                .ok_or_else(|| unusable(format!("its {name} is not an https URL")))
        };
        let methods = metadata["token_endpoint_auth_methods_supported"].as_array();
        // With `client_secret_basic`, the client's secret goes into the Authorization header, and otherwise into the
        // form. It is the specification's default if the list is absent.
        let takes_basic = methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let endpoints = Endpoints {
            authorization: endpoint("authorization_endpoint")?,
            token: endpoint("token_endpoint")?,
            takes_basic,
        };
        Ok(Provider { settings: settings.clone(), endpoints, http, keys_url: endpoint("jwks_uri")? })
    }

    /// Validates the ID token of a sign-on (OpenID Connect Core, section 3.1.3.7).
    pub(super) async fn check(&self, tokens: &Tokens, nonce: &str, now_ms: i64) -> Result<(), Error> {
        let token = tokens.id_token.as_deref().ok_or_else(|| unusable("it returned no ID token"))?;
        let keys =
            KeySet::parse(&get(&self.http, self.keys_url.as_str()).await.map_err(unusable)?).map_err(unusable)?;
        let Settings { issuer, client_id, .. } = &self.settings;
        let rules = SignedRules {
            issuer: issuer.clone(),
            audiences: vec![client_id.clone()],
            clock_skew: CLOCK_SKEW,
            subject_claim: "sub".to_owned(),
            scope_claim: "scope".to_owned(),
        };
        // This verifies the signature, the issuer, the audience and the expiry.
        rules
            .judge(token, &keys, now_ms)
            .map_err(|error| Error::forbidden(format!("The ID token is invalid: {error}.")))?;
        let claims = login::claims(token).unwrap_or_default();
        // The nonce ties the token to this sign-on. `azp` names the client to which it was issued.
        match claims["nonce"] == nonce && claims.get("azp").is_none_or(|party| party == client_id) {
            true => Ok(()),
            false => Err(Error::forbidden("The ID token belongs to another sign-on. Try again.")),
        }
    }

    /// Authenticates to the cluster with one of the tokens.
    pub(super) async fn user(&self, tokens: &Tokens, client: &ClientConfig, now_ms: i64) -> Result<User, Error> {
        let token = match self.settings.uses_id_token {
            true => tokens.id_token.as_deref().unwrap_or_default(),
            false => &tokens.access_token,
        };
        let user = login::with_token(client, token, now_ms).ok_or_else(|| {
            Error::forbidden(
                "The token has expired or is not a JWT. For opaque access tokens, set vltava.console.oidc.token=id.",
            )
        })?;
        // `verify` connects to the cluster as the user, and gives `None` if the token is rejected.
        login::verify(user).await?.ok_or_else(|| {
            Error::forbidden("The cluster did not accept the token. Check the brokers' sasl.oauthbearer.expected.audience and issuer.")
        })
    }
}

async fn get(http: &reqwest::Client, url: &str) -> Result<Vec<u8>, http_client::Error> {
    http_client::read_body(&mut http.get(url).send().await?.error_for_status()?, MAX_RESPONSE_BYTES).await
}

/// The error for a provider that is down or misconfigured. Its status is 503, so a renewal retries.
pub(super) fn unusable(cause: impl Display) -> Error {
    Error::unavailable(format!("Cannot use the identity provider: {cause}."))
}
