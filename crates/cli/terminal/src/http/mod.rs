//! How a command reaches the HTTP API of Connect, the table service or the Schema Registry: at which URL, as whom, and
//! with which CA.
//!
//! By default it uses its Kafka login and CA. `crate::origins` decides which URLs may get them, `inherited.rs` converts
//! them, and `flags.rs` has the explicit login, which wins. No client follows a redirect.

mod flags;
mod inherited;

use std::io::{ErrorKind, Read};
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use reqwest::{RequestBuilder, Url};
pub use vltava_client::config::HttpCredential;

pub use self::flags::{Access, HttpLogin, with_connect_aliases, with_short_aliases};
pub use self::inherited::{Inherited, with_java_stores};
use crate::connect::Connect;
use crate::connect::settings::Settings;
use crate::exit::Failure;
use crate::service_keys::split;
pub use crate::service_keys::{CONNECT_URL_KEY, CREDENTIALS_SOURCE_KEY, SASL_INHERIT, TABLES_URL_KEY};
use crate::{pairs, profiles};

/// How long a command tries one of several instances before the next.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The flags that choose the settings of a command that only calls an HTTP API.
#[derive(Debug, Default, Args)]
pub struct Source {
    /// Take the URL, the login and the CA from this saved profile; see `vltava profile`.
    #[arg(long, value_name = "NAME", value_parser = profiles::name)]
    profile: Option<String>,
    /// Take them from this file with Kafka client properties.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Source {
    /// The settings, as any other command would have them.
    pub fn settings(&self) -> Result<Settings, Failure> {
        let Source { profile, command_config } = self;
        // The empty list is the properties that would override all other sources.
        Connect { profile: profile.clone(), command_config: command_config.clone(), ..Connect::default() }.settings(&[])
    }
}

/// The variable that overrides a URL's key, such as `VLTAVA_CONNECT_URL`.
pub fn variable_name(key: &str) -> String {
    format!("VLTAVA_{}", key.to_ascii_uppercase().replace('.', "_"))
}

/// The value of the variable that overrides this key, unless it is empty.
pub fn url_in_variable(key: &str) -> Option<String> {
    std::env::var_os(variable_name(key))?.into_string().ok().filter(|url| !url.is_empty())
}

/// The URL that the settings have under `key`. Of several, it is the first whose process responds, or else the first.
pub fn url_in_settings(settings: &Settings, key: &str) -> Result<Option<String>, Failure> {
    let mut urls = Vec::new();
    for text in split(pairs::value(&settings.services, key).unwrap_or_default()) {
        let is_plain = |url: &Url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@');
        let wrong = || Failure::usage(format!("`{key}` must list http or https URLs without credentials"));
        urls.push(Url::parse(text).ok().filter(is_plain).ok_or_else(wrong)?);
    }

    Ok(choose(&urls).map(|url| url.as_str().trim_end_matches('/').to_owned()))
}

/// The URLs under `key` that get the Kafka login, separated by commas.
pub fn urls_with_login(settings: &Settings, key: &str) -> Option<String> {
    let listed = split(pairs::value(&settings.services, key)?);
    // A URL with `@` has a password of its own.
    let urls: Vec<&str> = listed.filter(|url| !url.contains('@') && settings.origins.allow(key, &[*url])).collect();
    (!urls.is_empty()).then(|| urls.join(","))
}

/// Chooses one of a service's instances: the first whose process responds, or else the first that accepts a connection,
/// or else the first of all. A single URL is not probed. Returns `None` only for an empty list.
fn choose(urls: &[Url]) -> Option<&Url> {
    if let [only] = urls {
        return Some(only);
    }
    // An instance that accepts a connection but does not respond within `PROBE_TIMEOUT` is frozen, or only slow.
    let mut slow = None;
    for url in urls {
        match connect(url).map(responds) {
            Some(true) => return Some(url),
            Some(false) => slow = slow.or(Some(url)),
            None => {}
        }
    }
    slow.or(urls.first())
}

fn connect(url: &Url) -> Option<TcpStream> {
    // The closure would supply a default port for a scheme other than http and https.
    let addresses = url.socket_addrs(|| None).unwrap_or_default();
    addresses.iter().find_map(|address| TcpStream::connect_timeout(address, PROBE_TIMEOUT).ok())
}

/// Whether the process behind a connection runs. The kernel accepts connections for a frozen process too. Only one that
/// runs closes its side after the client has, so only a timeout counts as frozen.
fn responds(mut socket: TcpStream) -> bool {
    let closed = socket.set_read_timeout(Some(PROBE_TIMEOUT)).and_then(|()| socket.shutdown(Shutdown::Write));
    let outcome = closed.and_then(|()| socket.read(&mut [0]));
    !outcome.is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

/// Adds the `Authorization` header to a request.
pub fn authorize(request: RequestBuilder, credential: Option<&HttpCredential>) -> RequestBuilder {
    match credential {
        Some(HttpCredential::Password { user, password }) => request.basic_auth(user, Some(password)),
        Some(HttpCredential::Token(token)) => request.bearer_auth(token),
        None => request,
    }
}

/// The remedy if the service at `key` requires a login, and the command has sent none.
pub fn login_remedy(key: &str) -> String {
    format!(
        "a profile's login goes only to the https URLs in its `{key}`, so list the URL there, or use --http-user with \
         --http-password-file or --http-password-env"
    )
}

/// The remedy if a request to the service at `key` has failed because of a certificate.
pub fn certificate_remedy(cause: &str, key: &str) -> Option<String> {
    if !cause.contains("certificate") {
        None
    } else if cause.contains("expired") {
        Some("renew the service's certificate; see docs/how-to/rotate-certificates.md".to_owned())
    } else {
        Some(format!("list its URL in the profile's `{key}`, or name its CA with --http-ca-file"))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn expired_certificate_needs_no_other_ca() {
        use tls::rustls::{CertificateError, Error, pki_types::UnixTime};

        let remedy = |error: CertificateError| certificate_remedy(&Error::from(error).to_string(), "x.url").unwrap();
        let [not_after, time] = [1, 2].map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
        assert!(remedy(CertificateError::ExpiredContext { time, not_after }).starts_with("renew"));
        assert!(remedy(CertificateError::UnknownIssuer).contains("--http-ca-file"));
        assert_eq!(certificate_remedy("connection refused", "x.url"), None);
    }

    #[test]
    fn frozen_instance_is_passed_over() {
        let [frozen, running] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let urls = [&frozen, &running].map(|it| Url::parse(&format!("http://{}", it.local_addr().unwrap())).unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| running.accept().unwrap().0.read_to_end(&mut Vec::new()).unwrap());
            let chosen = choose(&urls);
            // This ends the thread if the choice has not connected to it.
            drop(connect(&urls[1]));
            assert_eq!(chosen, Some(&urls[1]));
        });
    }
}
