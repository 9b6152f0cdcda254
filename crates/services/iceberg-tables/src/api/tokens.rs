//! OAuth's client credentials flow, the only way in which most query engines send a password to an Iceberg catalog.
//!
//! A token is its expiry, the user's name and the password, encrypted with AES-256-GCM. Each request verifies the password
//! again, so a token ends when the password changes. The key is a file in the store, so tokens need no memory, and work
//! with every process of a group and after a restart. That matters because Java's client would not replace a token that
//! is rejected before its expiry.

use std::sync::Arc;

use async_trait::async_trait;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http_server::{Access, Body, Credentials, Grant, HttpError, Query, json_response};
use serde_json::json;
use tokio::sync::OnceCell;

use crate::lake::Lake;

const TOKEN_PREFIX: &str = "vltava-token.";
const LIFETIME_SECONDS: i64 = 3600;
/// The key's file is beside the directories of the namespaces, so engines need no access to it.
const KEY_FILE: &str = "vltava-token.key";
/// A token's content is padded to a multiple of this, which hides the length of the password.
const PADDING_BYTES: usize = 128;
const TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";

/// Authenticates as `passwords` does, and also accepts this service's tokens.
pub(crate) struct TokenAccess {
    passwords: Arc<dyn Access>,
    lake: Arc<Lake>,
    key: OnceCell<LessSafeKey>,
}

impl TokenAccess {
    pub(crate) fn new(passwords: Arc<dyn Access>, lake: Arc<Lake>) -> TokenAccess {
        TokenAccess { passwords, lake, key: OnceCell::new() }
    }

    /// The key of the tokens. The first process that needs it creates its file with random bytes.
    async fn key(&self) -> Result<&LessSafeKey, HttpError> {
        // Only the built-in catalog has a root directory in the store.
        let root = self.lake.root.as_ref().ok_or_else(|| HttpError::new(401, "this service issues no tokens"))?;
        let load = || async {
            let path = format!("{}/{KEY_FILE}", root.location());
            let bytes = root.get_or_create(&path, runtime::random_bytes::<32>().to_vec()).await;
            let corrupt = |_| format!("{path} is corrupt; delete it, and restart the table services");
            let key = bytes
                .map_err(|error| error.to_string())
                .and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).map_err(corrupt));
            key.map(LessSafeKey::new).map_err(|cause| {
                // The caller may not be authenticated, so only the log has the location.
                tracing::warn!(cause, "cannot load the key of the catalog's tokens");
                HttpError::new(503, "cannot load the key of the tokens from the store; see the service's log")
            })
        };
        self.key.get_or_try_init(load).await
    }

    /// Creates a token that holds these credentials. It does not verify them.
    pub(crate) async fn seal(&self, user: &str, password: &str) -> Result<String, HttpError> {
        let expiry_ms = self.lake.clock.now_ms() + LIFETIME_SECONDS * 1000;
        let mut content = json!([expiry_ms, user, password]).to_string().into_bytes();
        // The JSON parser ignores the trailing spaces.
        content.resize(content.len().next_multiple_of(PADDING_BYTES), b' ');
        let nonce = runtime::random_bytes::<NONCE_LEN>();
        let sealed =
            self.key().await?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content);
        sealed.map_err(|_| HttpError::new(500, "cannot encrypt the token"))?;
        Ok(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode([&nonce[..], &content].concat())))
    }

    /// Decrypts a token without its prefix. The caller must still verify the password.
    async fn open(&self, encoded: &str) -> Result<Credentials, HttpError> {
        let key = self.key().await?;
        let decrypt = || {
            let mut bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
            let (nonce, sealed) = bytes.split_first_chunk_mut()?;
            let content = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed).ok()?;
            serde_json::from_slice::<(i64, String, String)>(content).ok()
        };
        match decrypt() {
            Some((expiry_ms, user, password)) if self.lake.clock.now_ms() < expiry_ms => {
                Ok(Credentials::Basic { user, password })
            }
            _ => Err(HttpError::new(401, "the token is invalid or has expired; request a new one")),
        }
    }
}

/// Splits the `USER:PASSWORD` of HTTP Basic authentication.
fn split(decoded: Vec<u8>) -> Option<(String, String)> {
    let text = String::from_utf8(decoded).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[async_trait]
impl Access for TokenAccess {
    fn requires_authentication(&self) -> bool {
        self.passwords.requires_authentication()
    }

    async fn authenticate(&self, mut credentials: Credentials) -> Result<Grant, HttpError> {
        if let Credentials::Bearer(token) = &credentials
            && let Some(encoded) = token.strip_prefix(TOKEN_PREFIX)
        {
            credentials = self.open(encoded).await?;
        }
        self.passwords.authenticate(credentials).await
    }
}

/// `POST /v1/oauth/tokens`: issues a token for a Kafka user's name and password, sent as the client id and secret.
pub(super) async fn issue(access: &TokenAccess, headers: &HeaderMap, body: &Body) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(body.bytes()));
    let failed =
        |status, error: &str, cause: &str| json_response(status, &json!({"error": error, "error_description": cause}));
    // Iceberg's Java client renews a token by an exchange. Here that needs the password too, and the old token is
    // ignored, so a token cannot prolong itself.
    if !matches!(form.get("grant_type"), Some("client_credentials" | TOKEN_EXCHANGE)) {
        return failed(StatusCode::BAD_REQUEST, "unsupported_grant_type", "use the grant type client_credentials");
    }

    let in_header =
        || split(STANDARD.decode(headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?).ok()?);
    let in_form =
        form.get("client_id").zip(form.get("client_secret")).map(|(id, secret)| (id.to_owned(), secret.to_owned()));
    // A password is verified with SASL/PLAIN, which separates its fields with NUL. So neither field may contain one.
    let is_valid = |(user, password): &(String, String)| !user.contains('\0') && !password.contains('\0');
    let Some((user, password)) = in_form.or_else(in_header).filter(is_valid) else {
        return failed(
            StatusCode::UNAUTHORIZED,
            "invalid_client",
            "send a Kafka user's name and password as the client",
        );
    };

    let sealed = async {
        // This only verifies the password. The ACLs are checked at each request that presents the token.
        access.passwords.authenticate(Credentials::Basic { user: user.clone(), password: password.clone() }).await?;
        access.seal(&user, &password).await
    };
    let token = match sealed.await {
        Ok(token) => token,
        Err(error) => return failed(error.status(), "invalid_client", &error.message),
    };
    let mut response = super::ok(&json!({
        "access_token": token,
        "token_type": "bearer",
        "expires_in": LIFETIME_SECONDS,
        "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
    }));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
