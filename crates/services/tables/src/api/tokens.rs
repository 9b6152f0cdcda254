//! OAuth's client credentials flow, which is the only way in which most engines send a password.
//!
//! The token is the user's name and password in another encoding, and is as secret as they are. Each request verifies it
//! like a password. So it works with every process of a group, and ends when the password changes.

use std::sync::Arc;

use async_trait::async_trait;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use vltava_http::{Access, Body, Credentials, Grant, HttpError, Query, json_response};

const TOKEN_PREFIX: &str = "vltava-password.";

/// Also accepts this service's tokens.
pub(crate) struct TokenAccess(pub(crate) Arc<dyn Access>);

fn split(decoded: Vec<u8>) -> Option<(String, String)> {
    let text = String::from_utf8(decoded).ok()?;
    // SASL/PLAIN separates its fields with NUL.
    let (user, password) = text.split_once(':').filter(|_| !text.contains('\0'))?;
    Some((user.to_owned(), password.to_owned()))
}

#[async_trait]
impl Access for TokenAccess {
    fn requires_authentication(&self) -> bool {
        self.0.requires_authentication()
    }

    async fn authenticate(&self, mut credentials: Credentials) -> Result<Grant, HttpError> {
        if let Credentials::Bearer(token) = &credentials
            && let Some(encoded) = token.strip_prefix(TOKEN_PREFIX)
        {
            let login = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(split);
            let (user, password) = login.ok_or_else(|| HttpError::new(401, "the token is malformed"))?;
            credentials = Credentials::Basic { user, password };
        }
        self.0.authenticate(credentials).await
    }
}

/// `POST /v1/oauth/tokens`.
pub(super) async fn issue(access: &TokenAccess, headers: &HeaderMap, body: &Body) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(body.bytes()));
    let failed =
        |status, error: &str, cause: &str| json_response(status, &json!({"error": error, "error_description": cause}));
    if form.get("grant_type") != Some("client_credentials") {
        return failed(StatusCode::BAD_REQUEST, "unsupported_grant_type", "only client_credentials is supported");
    }
    let in_header =
        || split(STANDARD.decode(headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?).ok()?);
    let in_form =
        form.get("client_id").zip(form.get("client_secret")).map(|(id, secret)| (id.to_owned(), secret.to_owned()));
    let Some((user, password)) = in_form.or_else(in_header) else {
        return failed(
            StatusCode::UNAUTHORIZED,
            "invalid_client",
            "send a Kafka user's name and password as the client",
        );
    };
    let token = format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(format!("{user}:{password}")));
    if let Err(error) = access.authenticate(Credentials::Bearer(token.clone())).await {
        return failed(error.status(), "invalid_client", &error.message);
    }
    let kind = "urn:ietf:params:oauth:token-type:access_token";
    let mut response = super::ok(&json!({"access_token": token, "token_type": "bearer", "issued_token_type": kind}));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
