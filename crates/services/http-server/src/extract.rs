//! Query strings, request bodies and JSON responses.

use std::convert::Infallible;
use std::str::FromStr;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use crate::HttpError;
use crate::connection::Connection;

/// The deepest nesting of arrays and objects in a request body.
pub const MAX_JSON_DEPTH: usize = 64;

/// The decoded parameters of a query string.
#[derive(Clone, Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes the part of a URL after the question mark.
    pub fn parse(query: &str) -> Query {
        Query(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// The first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All values of a parameter, in order.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a parameter is `true` in any case. As in Java, every other value is false.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// A numeric parameter. Fails with 400 if it is not a number of this type.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, HttpError> {
        let invalid = |_| HttpError::new(400, format!("the query parameter `{name}` is not a valid number"));
        self.get(name).map(|value| value.parse().map_err(invalid)).transpose()
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Query, Infallible> {
        Ok(parts.uri.query().map(Query::parse).unwrap_or_default())
    }
}

/// A request body, read within the server's limits. It counts against the server's memory limit until it is dropped.
#[derive(Debug, Default)]
pub struct Body {
    bytes: Bytes,
    _memory: Option<OwnedSemaphorePermit>,
}

impl Body {
    /// The bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Parses the body. Fails with 400 if it is not JSON or is nested deeper than [`MAX_JSON_DEPTH`].
    pub fn json(&self) -> Result<Value, HttpError> {
        // serde_json's own limit of 128 levels protects the stack.
        let value = serde_json::from_slice(&self.bytes);
        let value =
            value.map_err(|error| HttpError::new(400, format!("the request body is not valid JSON: {error}")))?;
        if depth(&value) > MAX_JSON_DEPTH {
            return Err(HttpError::new(400, format!("the request body is nested deeper than {MAX_JSON_DEPTH} levels")));
        }
        Ok(value)
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

impl<S: Sync> FromRequest<S> for Body {
    type Rejection = HttpError;

    async fn from_request(request: Request, _: &S) -> Result<Body, HttpError> {
        read_body(request).await
    }
}

/// Reads a whole body within the limits on its size, on the memory of all bodies, and on time.
async fn read_body(request: Request) -> Result<Body, HttpError> {
    if request.body().is_end_stream() {
        return Ok(Body::default());
    }

    // The server puts its connection into each request's extensions, so this fails only for a request from elsewhere.
    let server = Connection::of(request.extensions())?.server.clone();
    let limit = server.config.limits.max_body_bytes;
    let too_large = || HttpError::new(413, format!("the request body exceeds {limit} bytes (http.max.request.bytes)"));
    let mut body = request.into_body();
    // The lower bound is the `Content-Length`, so such a request is rejected before its body is read.
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }

    let read = async {
        let mut bytes = Vec::new();
        let mut memory = None::<OwnedSemaphorePermit>;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| HttpError::new(400, format!("cannot read the request body: {error}")))?;
            // A frame without data has trailers.
            let Some(data) = frame.data_ref() else { continue };
            if bytes.len() + data.len() > limit {
                return Err(too_large());
            }
            // All bodies share `body_memory`, which has one permit for each byte. Waiting for it could deadlock bodies
            // that each hold a part of it.
            let more = server.body_memory.clone().try_acquire_many_owned(data.len() as u32);
            let more = more.map_err(|_| HttpError::new(503, "too many large requests are in progress; retry later"))?;
            match &mut memory {
                Some(memory) => memory.merge(more),
                None => memory = Some(more),
            }
            bytes.extend_from_slice(data);
        }
        Ok(Body { bytes: bytes.into(), _memory: memory })
    };

    let read = tokio::time::timeout(server.config.limits.idle_timeout, read).await;
    read.unwrap_or_else(|_| Err(HttpError::new(408, "the request body did not arrive within http.idle.timeout.ms")))
}

/// A response of type `application/json`.
pub fn json_response(status: StatusCode, value: &Value) -> Response {
    (status, [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], value.to_string()).into_response()
}

/// Percent-encodes a name as one segment of a URL path.
pub fn encode_segment(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}
