//! Requests to the leader: forwarded requests of users, and a worker's own, which are signed with the session key.

use std::sync::OnceLock;
use std::time::Duration;

use aws_lc_rs::hmac;
use axum::http::{HeaderMap, Method, StatusCode, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_server::access::HttpSettings;
use serde_json::Value;

use super::{Existing, Herder, NewConnector};
use crate::error::{ApiError, ApiResult};
use crate::stores::config_state::SessionKey;
use crate::{changes, requests};

const SIGNATURE_HEADER: &str = "x-connect-authorization";
/// Apache's limit on the time of a REST request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The path of a connector in the REST API.
pub(crate) fn connector_path(name: &str) -> String {
    format!("/connectors/{}", http_server::encode_segment(name))
}

/// What a worker requests from the leader for a connector.
pub(crate) enum Internal {
    /// Stores this list of task configurations.
    Tasks(Value),
    /// Fences the previous tasks.
    Fence,
    /// Creates or replaces a connector from the operator's file.
    Declare(Value),
}

impl Internal {
    /// The method, the path and the body.
    fn request(&self, name: &str) -> (Method, String, String) {
        let (method, action, body) = match self {
            Internal::Tasks(tasks) => (Method::POST, "tasks", tasks.to_string()),
            Internal::Fence => (Method::PUT, "fence", String::new()),
            Internal::Declare(connector) => (Method::PUT, "declare", connector.to_string()),
        };
        (method, format!("{}/{action}", connector_path(name)), body)
    }
}

/// The signature covers the path too, so that it is valid for only one connector and one operation.
fn signed_text(key: &SessionKey, path: &str, body: &[u8]) -> (hmac::Key, Vec<u8>) {
    (hmac::Key::new(hmac::HMAC_SHA256, &key.bytes), [path.as_bytes(), b"\n", body].concat())
}

impl Herder {
    /// Has the leader carry out a request of this worker, and returns when this worker has read the result.
    pub(crate) async fn on_leader(&self, name: &str, request: Internal) -> ApiResult<()> {
        // A worker that is the leader carries out the request itself. On another one, the error has the leader's URL.
        let leader = match self.execute(name, &request).await {
            Err(ApiError { leader: Some(leader), .. }) => leader,
            outcome => return outcome,
        };
        let (method, path, body) = request.request(name);
        // The first key is the current one. The leader writes it during a rebalance.
        let key = self.configs.read(|state| state.session_keys[0].clone()).ok_or_else(ApiError::rebalancing)?;
        let (key, text) = signed_text(&key, &path, body.as_bytes());
        let signature = STANDARD.encode(hmac::sign(&key, &text)).parse().map_err(ApiError::internal)?;
        let headers = HeaderMap::from_iter([
            (header::HeaderName::from_static(SIGNATURE_HEADER), signature),
            (header::CONTENT_TYPE, header::HeaderValue::from_static("application/json")),
        ]);
        let (status, _, body) = self.peers.send(method, &leader, &path, headers, body.into()).await?;
        if !status.is_success() {
            let body: Value = serde_json::from_slice(&body).unwrap_or_default();
            return Err(ApiError::new(status, body["message"].as_str().unwrap_or(status.as_str())));
        }
        Ok(self.configs.refresh().await?)
    }

    /// Carries out a worker's request, if this worker is the leader.
    pub(crate) async fn execute(&self, name: &str, request: &Internal) -> ApiResult<()> {
        match request {
            Internal::Tasks(tasks) => {
                let tasks =
                    tasks.as_array().ok_or_else(|| ApiError::invalid("expected a list of task configurations"))?;
                self.put_tasks(name, tasks.iter().map(requests::properties).collect::<ApiResult<_>>()?).await
            }
            Internal::Fence => self.fence_zombies(name).await,
            Internal::Declare(body) => {
                // `from_file` names the worker's connector file as the origin in the history of changes.
                self.put_connector(&changes::from_file(), NewConnector::parse(body)?, Existing::Replace).await.map(drop)
            }
        }
    }

    /// Checks that a worker of this group has signed a request.
    pub(crate) fn verify(&self, path: &str, headers: &HeaderMap, body: &[u8]) -> ApiResult<()> {
        let signature = headers.get(SIGNATURE_HEADER).and_then(|value| STANDARD.decode(value).ok()).unwrap_or_default();
        // The previous key is accepted too, because the sender may not have read the new one yet.
        let keys = self.configs.read(|state| state.session_keys.clone());
        let mut signed = keys.iter().flatten().map(|key| signed_text(key, path, body));
        if signed.any(|(key, text)| hmac::verify(&key, &text, &signature).is_ok()) {
            return Ok(());
        }
        Err(ApiError::forbidden("Only the workers of this group may send this request, signed with their session key"))
    }
}

/// The HTTP client for other workers. It is built at the first request.
pub(crate) struct Peers {
    settings: HttpSettings,
    client: OnceLock<reqwest::Client>,
}

impl Peers {
    pub(crate) fn new(settings: HttpSettings) -> Peers {
        Peers { settings, client: OnceLock::new() }
    }

    fn client(&self) -> ApiResult<&reqwest::Client> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = self.settings.peer_client().map_err(ApiError::internal)?;
        Ok(self.client.get_or_init(|| client))
    }

    /// Sends a request to the leader, and returns the status, the headers and the body of any response.
    /// `leader` is the base URL of the REST API of the worker that leads the Connect group.
    pub(crate) async fn send(
        &self,
        method: Method,
        leader: &str,
        path_and_query: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> ApiResult<(StatusCode, HeaderMap, Bytes)> {
        let failed = |cause: http_client::Error| {
            // A request that was not sent is safe to repeat. It gets 409, the status with which Connect requests a
            // retry during a rebalance. Any other may have taken effect.
            let is_unsent = matches!(&cause, http_client::Error::Request(error) if error.is_connect());
            let status = if is_unsent { StatusCode::CONFLICT } else { StatusCode::INTERNAL_SERVER_ERROR };
            let remedy =
                "Try again after the next rebalance, or check the leader's `listeners` and `rest.advertised.*`";
            ApiError::new(status, format!("Cannot reach the leader at {leader}: {cause}. {remedy}"))
        };
        let url = format!("{}{path_and_query}", leader.trim_end_matches('/'));
        let request = self.client()?.request(method, url).timeout(REQUEST_TIMEOUT).headers(headers).body(body);
        let mut response = request.send().await.map_err(|error| failed(error.into()))?;
        let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(failed)?;
        Ok((response.status(), response.headers().clone(), body.into()))
    }
}
