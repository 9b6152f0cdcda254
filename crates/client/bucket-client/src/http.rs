//! Requests that `object_store` does not make itself, sent with its HTTP client and the store's options.

use std::collections::HashMap;

use config::StoreConfig;
use futures_util::TryStreamExt;
use object_store::client::{HttpClient, HttpConnector, HttpRequest, ReqwestConnector};
use object_store::{ClientOptions, HeaderMap};

const MAX_RESPONSE_BYTES: usize = 1 << 20;

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// `options` are those of the store's own client.
pub(crate) fn connect(config: &StoreConfig, options: &ClientOptions) -> object_store::Result<HttpClient> {
    // A subject token, which workload identity federation exchanges for Google's token, often comes from a local agent
    // without TLS.
    let mut options = options.clone().with_allow_http(true);
    for (name, value) in &config.options {
        // Only options of the HTTP client parse as a key here. The others belong to the provider and are skipped.
        if let Ok(key) = name.parse() {
            options = options.with_config(key, value);
        }
    }
    ReqwestConnector::default().connect(&options)
}

/// A POST if it has a body, and otherwise a GET.
pub(crate) fn request(url: &str, headers: &[(&str, &str)], body: Option<String>) -> Result<HttpRequest, Failure> {
    let method = if body.is_some() { "POST" } else { "GET" };
    let headers: HashMap<String, String> =
        headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut request = HttpRequest::new(body.unwrap_or_default().into());
    *request.method_mut() = method.parse()?;
    *request.uri_mut() = url.parse()?;
    *request.headers_mut() = HeaderMap::try_from(&headers)?;
    Ok(request)
}

/// Returns the body of a successful response. An error has only the status, because a body can repeat a token.
pub(crate) async fn send(client: &HttpClient, request: HttpRequest) -> Result<String, Failure> {
    let response = client.execute(request).await?;
    if !response.status().is_success() {
        return Err(format!("HTTP {}", response.status().as_u16()).into());
    }
    let mut chunks = response.into_body().bytes_stream();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            return Err("the response is too large".into());
        }
    }
    Ok(String::from_utf8(body)?)
}
