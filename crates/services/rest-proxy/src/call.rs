//! One authenticated request with its body, and the ways to respond to it.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_server::{Listener, Query};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::budget::Charge;
use crate::callers::{Clients, Who};
use crate::error::{Code, Result};
use crate::format::Format;
use crate::json;
use crate::shared::Shared;

pub(crate) const JSON: &str = "application/json";
pub(crate) const V2: &str = "application/vnd.kafka.v2+json";
/// The longest name of a topic. Groups and instances have the same limit.
const MAX_NAME_BYTES: usize = 249;

pub(crate) struct Call {
    pub(crate) shared: Arc<Shared>,
    /// Taken before authentication, which can be slow. A consumer instance's request confirms that an earlier response
    /// has arrived, but not one that was made after this time.
    pub(crate) arrived_at: Instant,
    /// The authenticated caller, and the identity with which its requests reach the brokers.
    pub(crate) who: Who,
    /// Whether another proxy has passed the request on.
    pub(crate) is_forwarded: bool,
    /// The route's name in `api.endpoints.*`.
    pub(crate) endpoint: &'static str,
    pub(crate) parts: Parts,
    /// The decoded values of the path's parameters.
    pub(crate) parameters: Vec<String>,
    pub(crate) query: Query,
    pub(crate) body: Bytes,
    /// The body's part of the memory budget.
    pub(crate) charge: Charge,
}

impl Call {
    pub(crate) fn parameter(&self, index: usize) -> &str {
        &self.parameters[index]
    }

    /// A parameter that is the id of a partition or a broker.
    pub(crate) fn id(&self, index: usize) -> Result<i32> {
        self.parameter(index).parse().map_err(|_| Code::NotFound.with("the path has an id that is not a number"))
    }

    pub(crate) fn header(&self, name: impl header::AsHeaderName) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    /// The media types in a header, without their parameters.
    pub(crate) fn media_types(&self, name: HeaderName) -> impl Iterator<Item = &str> {
        self.header(name)
            .into_iter()
            .flat_map(|value| value.split(','))
            .filter_map(|entry| entry.split(';').next())
            .map(str::trim)
    }

    /// The Kafka clients that act for the caller.
    pub(crate) fn clients(&self) -> Result<Arc<Clients>> {
        self.shared.clients(Some(&self.who))
    }

    /// Rejects a body that is declared as something other than JSON. A web page can send other types without a CORS
    /// preflight.
    pub(crate) fn require_json(&self) -> Result<()> {
        let name = self.media_types(header::CONTENT_TYPE).next().unwrap_or(JSON);
        match name.eq_ignore_ascii_case(JSON) || name.eq_ignore_ascii_case(V2) || Format::of_media_type(name).is_some()
        {
            true => Ok(()),
            false => Err(Code::WrongMediaType.with("set the header Content-Type to application/json")),
        }
    }

    /// Parses the body as a JSON object. `None` if it is empty or `null`.
    pub(crate) fn optional_json<'a, T: Deserialize<'a>>(&'a self) -> Result<Option<T>> {
        if self.body.trim_ascii().is_empty() {
            return Ok(None);
        }
        self.require_json()?;
        // This pass checks the syntax and the depth of nesting before serde sees the text. `skip` returns the text of
        // one value, and `finish` rejects anything after it.
        let mut scanner = json::scanner(json::utf8(&self.body)?);
        let text = scanner.skip()?;
        scanner.finish()?;
        // Only an object or `null` passes, because serde would also take an array for a struct.
        if !text.starts_with(['{', 'n']) {
            return Err(Code::BadRequest.with("the request body must be a JSON object"));
        }
        json::parse(text)
    }

    /// The body, which is required. The APIs v2 and v3 have different codes for a missing one.
    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        let code = if self.endpoint.starts_with("api.v3.") { Code::InvalidPayload } else { Code::Invalid };
        self.optional_json()?.ok_or_else(|| code.with("the request needs a body"))
    }

    /// Applies `api.endpoints.*` to a route whose name ends with a format.
    pub(crate) fn require_endpoint(&self, format: Format) -> Result<()> {
        let endpoints = &self.shared.config.endpoints;
        // The lists are the allowlist and the blocklist. `FORMAT` is the placeholder in the route's name.
        match !endpoints.has_lists() || endpoints.lists_allow(&self.endpoint.replace("FORMAT", format.endpoint())) {
            true => Ok(()),
            false => Err(blocked(&self.parts.method)),
        }
    }

    /// The start of the URLs in responses.
    pub(crate) fn base_url(&self) -> String {
        let config = &self.shared.config;
        let listener = &self.shared.listener;
        match (&config.advertised_url, &config.host_name, self.header(header::HOST)) {
            (Some(url), ..) => url.clone(),
            (None, Some(host), _) => Listener { host: host.clone(), ..listener.clone() }.url(),
            (None, None, Some(host)) => format!("http{}://{host}", if listener.is_https { "s" } else { "" }),
            // Without a `Host` header, this is the URL under which other proxies reach this one.
            (None, None, None) => config.peer_url(listener),
        }
    }

    /// Whether the caller uses `application/json` instead of the media types of API v2.
    /// The first JSON or Kafka type in `Accept`, and then in `Content-Type`, decides.
    pub(crate) fn is_plain(&self) -> bool {
        let known = |name: &&str| *name == JSON || name.starts_with("application/vnd.kafka.");
        self.media_types(header::ACCEPT).chain(self.media_types(header::CONTENT_TYPE)).find(known) == Some(JSON)
    }

    /// The media type of the response.
    pub(crate) fn media_type(&self) -> &'static str {
        if self.endpoint.starts_with("api.v3.") || self.is_plain() { JSON } else { V2 }
    }

    /// A JSON response, which counts against the readers' memory budget until it is written.
    pub(crate) fn respond(&self, status: StatusCode, value: &Value) -> Response {
        response(status, self.media_type(), self.shared.budget.reader_charge().hold(value.to_string().into_bytes()))
    }

    pub(crate) fn ok(&self, value: &Value) -> Result<Response> {
        Ok(self.respond(StatusCode::OK, value))
    }
}

pub(crate) fn response(status: StatusCode, media_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(crate) fn no_content() -> Result<Response> {
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The error for an endpoint that `api.endpoints.*` disables: 404 for GET, and 405 for the other methods.
pub(crate) fn blocked(method: &Method) -> crate::error::Error {
    let code = if method == Method::GET { Code::NotFound } else { Code::WrongMethod };
    code.with("the proxy's configuration disables this endpoint")
}

/// Rejects a topic's name before a client remembers it.
pub(crate) fn check_topic(name: &str) -> Result<()> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match check_name("topic", name).is_ok() && name.bytes().all(is_legal) {
        true => Ok(()),
        false => Err(Code::Rejected.with("a topic's name has 1 to 249 letters, digits, dots, underscores and hyphens")),
    }
}

/// Rejects a name that is too long or does not work as a segment of a URL. `kind` is its noun in the message.
pub(crate) fn check_name(kind: &str, name: &str) -> Result<()> {
    match matches!(name.trim(), "" | "." | "..") || name.len() > MAX_NAME_BYTES {
        true => Err(Code::Invalid.with(format_args!("the {kind}'s name must have 1 to {MAX_NAME_BYTES} bytes"))),
        false => Ok(()),
    }
}
