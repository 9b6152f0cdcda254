//! What the frame, the code that all pages share, reads from every request, and the cookies that it sets.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::Link;
use super::router::Shared;

pub(super) const SESSION_COOKIE: &str = "session";
/// The only cookie that the browser also sends when it returns from another site.
pub(super) const SIGN_ON_COOKIE: &str = "sign-on";
pub(super) const FLASH_COOKIE: &str = "flash";
/// Every page is also served below this path and the name of a further Connect cluster, and then uses that cluster.
pub(super) const CONNECT_SCOPE: &str = "/connect-clusters/";

/// The head of a request.
#[derive(Clone)]
pub(super) struct Visit {
    pub(super) shared: Arc<Shared>,
    /// The requested URL, relative to the console's root.
    pub(super) link: Link,
    /// The path that links are relative to, without a final slash.
    pub(super) root: String,
    /// The URL of the Connect cluster that the request's pages use, if there is one.
    pub(super) connect_url: Option<String>,
    pub(super) is_get: bool,
    /// The client's address, or 0.0.0.0 if the request did not come through the HTTP server.
    pub(super) address: IpAddr,
    /// The name of the navigation's current entry.
    pub(super) section: &'static str,
    pub(super) headers: HeaderMap,
}

impl Visit {
    /// `section` is the name of the navigation's entry for the route.
    pub(super) fn new(shared: Arc<Shared>, section: &'static str, parts: &Parts) -> Visit {
        let path = parts.uri.path();
        let config = &shared.config;
        // `config.prefix` is the path under which the console is served, and `connect_clusters` has the Connect
        // clusters besides the default one. A path below `PREFIX/connect-clusters/NAME` has that as its root, and uses
        // that cluster's workers. The slash must follow, so that a name does not match a longer one.
        let mut scopes = config
            .connect_clusters
            .iter()
            .map(|(name, url)| (format!("{}{CONNECT_SCOPE}{name}", config.prefix), Some(url.clone())));
        let scope = scopes.find(|(root, _)| path.strip_prefix(root.as_str()).is_some_and(|rest| rest.starts_with('/')));
        let (root, connect_url) = scope.unwrap_or_else(|| (config.prefix.clone(), config.connect_url.clone()));
        let path = path.strip_prefix(&root).unwrap_or(path).trim_start_matches('/');
        Visit {
            root,
            connect_url,
            link: Link::parse(path, parts.uri.query().unwrap_or_default()),
            is_get: matches!(parts.method, Method::GET | Method::HEAD),
            address: http_server::client_address(&parts.extensions).unwrap_or(IpAddr::from([0; 4])),
            section,
            headers: parts.headers.clone(),
            shared,
        }
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(super) fn query(&self, name: &str) -> &str {
        self.link.parameters().iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.trim())
    }

    pub(super) fn wants_json(&self) -> bool {
        self.query("as") == "json" || self.header("accept").starts_with("application/json")
    }

    /// Whether the page's script sent the request on its timer.
    pub(super) fn is_refresh(&self) -> bool {
        self.headers.contains_key("x-refresh")
    }

    /// The value of one of the console's cookies.
    pub(super) fn cookie(&self, name: &str) -> Option<&str> {
        let name = self.cookie_name(name);
        let lines = self.headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
        lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(&name)?.strip_prefix('='))
    }

    /// Sets a cookie until the browser closes. An empty value removes it.
    pub(super) fn set_cookie(&self, response: &mut Response, name: &str, value: &str) {
        // Behind a proxy that ends TLS, only the browser's `Origin` shows that the page uses HTTPS.
        let is_secure = self.shared.is_https
            || self.header("origin").starts_with("https:")
            || self.shared.config.oidc.as_ref().is_some_and(|oidc| oidc.is_https());
        let cookie = format!(
            "{}={value}; Path={}/; HttpOnly; SameSite={}{}{}",
            self.cookie_name(name),
            self.shared.config.prefix,
            if name == SIGN_ON_COOKIE { "Lax" } else { "Strict" },
            if is_secure { "; Secure" } else { "" },
            if value.is_empty() { "; Max-Age=0" } else { "" },
        );
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
    }

    /// Browsers share cookies between the ports of a host, so the name has the port that the browser uses.
    fn cookie_name(&self, name: &str) -> String {
        let port = self.header("host").rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        format!("vltava-{name}-{}", port.unwrap_or(0))
    }

    /// Sends the browser to a page of the console. Any other target leads to the first page.
    pub(super) fn redirect(&self, link: &str) -> Response {
        (StatusCode::SEE_OTHER, [(header::LOCATION, self.location(link))]).into_response()
    }

    /// The absolute path of such a page.
    pub(super) fn location(&self, link: &str) -> String {
        let link = link.trim_start_matches("./");
        // A leading slash or a backslash could make a browser leave for another host.
        let is_inside = !link.starts_with('/') && link.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
        format!("{}/{}", self.root, if is_inside { link } else { "" })
    }
}
