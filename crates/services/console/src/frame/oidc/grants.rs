//! OAuth 2.0's requests for the grants `authorization_code` and `refresh_token` (RFC 6749), with PKCE (RFC 7636).

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Deserialize;

use super::Pending;
use super::provider::{MAX_RESPONSE_BYTES, Provider, unusable};
use crate::frame::Error;

/// What the provider's discovery document says about its endpoints.
pub(super) struct Endpoints {
    pub(super) authorization: Url,
    pub(super) token: Url,
    /// The token endpoint accepts the client's secret in the Authorization header. Otherwise the form carries it.
    pub(super) takes_basic: bool,
}

/// A successful response of the token endpoint. It has no `Debug`, so that no log line can show it.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) access_token: String,
    pub(super) refresh_token: Option<String>,
    pub(super) id_token: Option<String>,
}

/// An error response of the token endpoint.
#[derive(Deserialize)]
struct Rejection {
    error: String,
    error_description: Option<String>,
    error_uri: Option<String>,
}

/// An unguessable value of 43 characters, which is PKCE's minimum for a verifier.
pub(super) fn new_secret() -> String {
    URL_SAFE_NO_PAD.encode(runtime::random_bytes::<32>())
}

impl Provider {
    /// Where the browser signs on.
    pub(super) fn authorization_url(&self, pending: &Pending) -> Url {
        let mut scopes = vec!["openid"];
        scopes.extend(self.settings.scopes.iter().map(String::as_str));

        let mut url = self.endpoints.authorization.clone();
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.settings.client_id)
            .append_pair("state", &pending.state)
            .append_pair("code_challenge", &challenge(&pending.verifier))
            .append_pair("code_challenge_method", "S256")
            .append_pair("redirect_uri", self.settings.redirect.as_str())
            .append_pair("scope", &scopes.join(" "))
            .append_pair("nonce", &pending.nonce);
        url
    }

    /// Exchanges the code of a sign-on for tokens. `verifier` proves that this console has started that sign-on.
    pub(super) async fn exchange_code(&self, code: &str, verifier: &str) -> Result<Tokens, Error> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", self.settings.redirect.as_str()),
        ];
        send(self.token_request(&fields)).await
    }

    pub(super) async fn refresh(&self, refresh_token: &str) -> Result<Tokens, Error> {
        send(self.token_request(&[("grant_type", "refresh_token"), ("refresh_token", refresh_token)])).await
    }

    /// A request to the token endpoint with these fields and the console's credentials as an OAuth client. Without a
    /// configured secret the console is a public client, which sends only its id.
    fn token_request(&self, fields: &[(&str, &str)]) -> RequestBuilder {
        let mut request = self.http.post(self.endpoints.token.clone());
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(fields);

        let client_id = self.settings.client_id.as_str();
        match self.settings.client_secret.as_deref() {
            // RFC 6749, section 2.3.1, encodes both parts as form values first.
            Some(secret) if self.endpoints.takes_basic => {
                request = request.basic_auth(form_value(client_id), Some(form_value(secret)));
            }
            secret => {
                form.append_pair("client_id", client_id);
                form.extend_pairs(secret.map(|secret| ("client_secret", secret)));
            }
        }
        request
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form.finish())
    }
}

/// Sends a token request. An outage or an unusable response has the status 503, and a rejection has 403.
async fn send(request: RequestBuilder) -> Result<Tokens, Error> {
    // `unusable` makes the error with the status 503.
    let mut response = request.send().await.map_err(http_client::Error::from).map_err(unusable)?;
    // An outage is no rejection, whatever its body says.
    if matches!(response.status().as_u16(), 429 | 500..) {
        response.error_for_status_ref().map_err(http_client::Error::from).map_err(unusable)?;
    }
    let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(unusable)?;
    parse_response(response.status(), &body)
}

/// The parser's errors are not shown, because they can quote a token.
fn parse_response(status: StatusCode, body: &[u8]) -> Result<Tokens, Error> {
    if status == StatusCode::OK {
        return serde_json::from_slice(body).map_err(|_| unusable("its token endpoint returned no access token"));
    }
    let Ok(rejection) = serde_json::from_slice::<Rejection>(body) else {
        return Err(unusable(format!("its token endpoint returned the status {status} without an error code")));
    };

    let description = rejection.error_description.map(|text| format!(": {text}")).unwrap_or_default();
    let link = rejection.error_uri.map(|uri| format!(" (see {uri})")).unwrap_or_default();
    Err(Error::forbidden(format!("The identity provider issued no token: {}{description}{link}.", rejection.error)))
}

/// PKCE's code challenge for the method `S256`.
fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}

fn form_value(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_matches_the_example_of_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(challenge(verifier), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
        assert_eq!(new_secret().len(), verifier.len());
    }

    #[test]
    fn only_an_error_code_ends_a_session() {
        let error = |status: u16, body: &str| {
            let status = StatusCode::from_u16(status).unwrap();
            parse_response(status, body.as_bytes()).err().unwrap()
        };

        let rejected = error(400, r#"{"error": "invalid_grant", "error_description": "expired"}"#);
        assert_eq!(rejected.status, StatusCode::FORBIDDEN);
        assert_eq!(rejected.message, "The identity provider issued no token: invalid_grant: expired.");

        // A renewal retries after a server error.
        for (status, body) in [(404, ""), (403, "<html>"), (200, "{}"), (200, r#""secret""#)] {
            let error = error(status, body);
            assert!(error.status.is_server_error(), "{status} {body}");
            assert!(!error.message.contains("secret"));
        }
    }
}
