//! HTTP proxies on the way to an identity provider. The options have the names and defaults of Java's system properties,
//! which Kafka uses for this.

use std::collections::BTreeMap;

use reqwest::{Proxy, Url};

/// Hosts that are reached directly unless `http.nonProxyHosts` is set.
const LOOPBACK: &str = "localhost|127.*|[::1]";

/// The proxies that a login module's options name.
pub(crate) struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// Host names in lower case, with an optional `*` at the start or the end.
    direct: Vec<String>,
}

impl Proxies {
    /// The error names the invalid option.
    pub(crate) fn of(options: &BTreeMap<String, String>) -> Result<Proxies, String> {
        let direct = options.get("http.nonProxyHosts").map_or(LOOPBACK, String::as_str);
        Ok(Proxies {
            http: proxy(options, "http", 80)?,
            https: proxy(options, "https", 443)?,
            direct: direct.split('|').map(|pattern| pattern.trim().to_lowercase()).collect(),
        })
    }

    /// The proxy for this URL, or `None` to connect directly.
    pub(crate) fn for_url(&self, url: &Url) -> Option<&Proxy> {
        let host = url.host_str()?;
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http };
        proxy.as_ref().filter(|_| !self.direct.iter().any(|pattern| matches(pattern, host)))
    }
}

/// Whether a host matches a pattern of `http.nonProxyHosts`.
fn matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => host.contains(rest.trim_end_matches('*')),
        (Some(end), None) => host.ends_with(end),
        (None, Some(start)) => host.starts_with(start),
        (None, None) => host == pattern,
    }
}

/// Builds the proxy for `scheme` from options such as `https.proxyHost`. Returns `None` if no host is set.
fn proxy(options: &BTreeMap<String, String>, scheme: &str, default_port: u16) -> Result<Option<Proxy>, String> {
    let option = |name: &str| options.get(&format!("{scheme}.proxy{name}")).filter(|value| !value.is_empty());
    let Some(host) = option("Host") else { return Ok(None) };
    let port = option("Port").map_or(Ok(default_port), |port| port.trim().parse());
    let port = port.map_err(|_| format!("`{scheme}.proxyPort` must be a port number"))?;
    // The value is not shown, because a URL given here by mistake may contain a password.
    let invalid = || format!("`{scheme}.proxyHost` must be a host name or an IP address, without scheme or port");
    if host.contains(['/', '@']) {
        return Err(invalid());
    }
    let host = host.trim().trim_matches(['[', ']']);
    // The proxy itself is reached over plain HTTP, whichever scheme it serves. An IPv6 address needs brackets.
    let url = if host.contains(':') { format!("http://[{host}]:{port}") } else { format!("http://{host}:{port}") };
    // `all` accepts URLs of any scheme, because `for_url` chooses between the two proxies.
    let proxy = Proxy::all(Url::parse(&url).map_err(|_| invalid())?).map_err(|_| invalid())?;
    Ok(Some(match option("User") {
        Some(user) => proxy.basic_auth(user, option("Password").map_or("", String::as_str)),
        None => proxy,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(options: &[(&str, &str)]) -> Result<Proxies, String> {
        Proxies::of(&options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn proxy_applies_to_its_scheme_and_not_to_excluded_hosts() {
        let is_proxied = |proxies: &Proxies, url: &str| proxies.for_url(&Url::parse(url).unwrap()).is_some();
        let usual = proxies(&[("https.proxyHost", "proxy.test")]).unwrap();
        assert!(is_proxied(&usual, "https://id.test/keys"));
        for direct in ["http://id.test/", "https://localhost/", "https://127.0.0.1:8443/", "https://[::1]/"] {
            assert!(!is_proxied(&usual, direct), "{direct}");
        }
        let listed = proxies(&[("https.proxyHost", "::1"), ("http.nonProxyHosts", "*.Corp.test | id.test")]).unwrap();
        assert!(!is_proxied(&listed, "https://a.corp.test/") && !is_proxied(&listed, "https://id.test/"));
        assert!(is_proxied(&listed, "https://other-id.test/") && is_proxied(&listed, "https://localhost/"));
    }

    #[test]
    fn invalid_option_is_named_without_its_value() {
        for host in ["http://user:s3cret@proxy.test", "proxy.test:3128"] {
            let error = proxies(&[("https.proxyHost", host)]).err().unwrap();
            assert!(error.contains("https.proxyHost") && !error.contains("s3cret"), "{error}");
        }
        let error = proxies(&[("http.proxyHost", "proxy.test"), ("http.proxyPort", "x")]).err().unwrap();
        assert!(error.contains("http.proxyPort"), "{error}");
    }
}
