//! Protection from web pages that make a browser call the server.
//!
//! A page of another site can send a request with the user's cached credentials or network position. The browser then
//! names that site in `Origin`. A page can also point its own host name at 127.0.0.1 (DNS rebinding). The browser then
//! sends that name in `Host`.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue, Method, header};

use crate::{HttpError, ServerConfig};

/// Rejects a `Host` that a page could have used for DNS rebinding: any name but `localhost`, a listener's host and
/// those in `http.allowed.hosts`. The server applies this to unauthenticated loopback listeners.
pub fn check_host(headers: &HeaderMap, config: &ServerConfig) -> Result<(), HttpError> {
    // Browsers always send the header, so a request without it does not come from a page.
    let Some(host) = headers.get(header::HOST) else { return Ok(()) };
    let name = without_port(host.to_str().unwrap_or_default());
    // DNS rebinding needs a name that the page controls, so any literal IP address is safe.
    let is_allowed = name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok()
        || config.listeners.iter().any(|listener| listener.host.eq_ignore_ascii_case(name))
        || config.allowed_hosts.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(name));
    match is_allowed {
        true => Ok(()),
        false => {
            Err(HttpError::new(403, format!("the host name '{name}' is not allowed: add it to http.allowed.hosts")))
        }
    }
}

/// Like [`check_host`], but only for a request that a page could have sent after DNS rebinding. This suits an
/// unauthenticated listener that other programs reach under names which the server does not know.
pub fn check_host_of_page(headers: &HeaderMap, config: &ServerConfig) -> Result<(), HttpError> {
    let origin = headers.get(header::ORIGIN);
    // A page cannot add `Sec-Fetch-Mode`. Browsers send it only to localhost and over HTTPS, where a certificate
    // vouches for the name. Node.js sends it always.
    let is_safe = headers.contains_key("sec-fetch-mode")
        || config.allows_origin(origin.and_then(|origin| origin.to_str().ok()).unwrap_or_default());
    // A GET of the page's own origin has no `Origin`, and some browsers let a page replace `User-Agent`. No browser lets
    // it remove `Accept-Language`. Browsers without a window lack that header.
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    // The user agents of the common browsers contain `Gecko`, some as `like Gecko`.
    let is_browser = origin.is_some() || headers.contains_key(header::ACCEPT_LANGUAGE) || agent.contains("Gecko");
    if is_browser && !is_safe { check_host(headers, config) } else { Ok(()) }
}

fn without_port(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or(rest),
        None => host.split(':').next().unwrap_or(host),
    }
}

/// Rejects a request from a page of another origin, unless that origin is configured. Returns the value of
/// `Access-Control-Allow-Origin` for a configured one.
pub(crate) fn check_origin(headers: &HeaderMap, config: &ServerConfig) -> Result<Option<HeaderValue>, HttpError> {
    let Some(value) = headers.get(header::ORIGIN) else { return Ok(None) };
    let origin = value.to_str().unwrap_or_default();
    if config.allows_origin(origin) {
        return Ok(Some(value.clone()));
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    match (origin.split_once("://"), host) {
        // The page has the server's own origin, so the response needs no CORS headers.
        (Some((_, authority)), Some(host)) if authority.eq_ignore_ascii_case(host) => Ok(None),
        _ => Err(HttpError::new(403, format!("the origin '{origin}' is not in access.control.allow.origin"))),
    }
}

/// What the pages of configured origins may send.
#[derive(Clone, Debug)]
pub struct Cors {
    /// The methods, separated by commas.
    pub methods: HeaderValue,
    /// The names of request headers, separated by commas.
    pub headers: HeaderValue,
}

impl Default for Cors {
    fn default() -> Cors {
        Cors {
            methods: HeaderValue::from_static("GET,POST,PUT,PATCH,DELETE"),
            headers: HeaderValue::from_static("Authorization,Content-Type,Content-Encoding,Last-Event-ID"),
        }
    }
}

impl Cors {
    /// A browser sends some GET and POST requests without asking first, so the server checks the method too.
    pub(crate) fn allows(&self, method: &Method) -> bool {
        let name = if method == Method::HEAD { "GET" } else { method.as_str() };
        self.methods.to_str().unwrap_or_default().split(',').any(|method| method.trim().eq_ignore_ascii_case(name))
    }

    /// Adds the CORS headers for a configured origin. They never allow the browser's stored credentials.
    pub(crate) fn allow_origin(&self, headers: &mut HeaderMap, origin: HeaderValue) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, self.methods.clone());
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, self.headers.clone());
        // A page of another origin can read these headers only if the response exposes them.
        for name in ["Retry-After", "Vltava-Cursor"] {
            if headers.contains_key(name) {
                headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(name));
            }
        }
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
}
