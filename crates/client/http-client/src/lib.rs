//! Builds Vltava's HTTP clients, and reads response bodies up to a limit.
//!
//! A client follows no redirect and ignores the proxy variables of the environment, so credentials go only where the
//! configuration sends them. An [`Error`] never shows the URL, which may contain a secret.
//!
//! All TLS clients and listeners also get the system's trust store and the files of their own stores from here.

mod files;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use reqwest::{Client, Proxy, Response, redirect};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};

pub use crate::files::OsFiles;

/// Some web application firewalls reject requests without this header.
const USER_AGENT: &str = concat!("vltava/", env!("CARGO_PKG_VERSION"));
/// Shorter than the idle timeout of Vltava's servers, so that they do not close a connection as it is reused.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a client cannot be built, or a request has no complete response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text is the innermost cause, because the outer ones say only that the request failed.
    #[error("{}", root_cause(.0))]
    Request(reqwest::Error),
    /// The body has more than this number of bytes.
    #[error("the response is larger than the limit of {0} bytes")]
    TooLarge(usize),
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Error {
        Error::Request(error.without_url())
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// The options of a client. By default it has no proxy and no timeouts.
#[derive(Debug)]
pub struct Builder(reqwest::ClientBuilder);

impl Builder {
    /// Without TLS settings the client trusts no server, and so works only with `http` URLs.
    pub fn new(tls: Option<Arc<ClientConfig>>) -> Builder {
        // Only a new handshake shows that a server's certificate has been revoked, and reqwest cannot close a pooled
        // connection. So a client that has its own trust store keeps no idle connections if a revocation list applies.
        let may_reuse = tls.as_deref().is_none_or(tls::may_reuse_connections);
        let tls = tls.map(Arc::unwrap_or_clone).unwrap_or_else(|| {
            let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
            let builder = builder.with_safe_default_protocol_versions().expect("aws-lc supports the default versions");
            builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth()
        });
        let builder = Client::builder().tls_backend_preconfigured(tls).no_proxy().redirect(redirect::Policy::none());
        let builder = if may_reuse { builder } else { builder.pool_max_idle_per_host(0) };
        Builder(builder.user_agent(USER_AGENT).pool_idle_timeout(IDLE_TIMEOUT))
    }

    /// Sends requests through this proxy.
    pub fn proxy(self, proxy: Option<Proxy>) -> Builder {
        Builder(proxy.into_iter().fold(self.0, reqwest::ClientBuilder::proxy))
    }

    /// Limits the time to connect, including the TLS handshake.
    pub fn connect_timeout(self, timeout: Duration) -> Builder {
        Builder(self.0.connect_timeout(timeout))
    }

    /// Limits the time of a request, including the body of its response. Without this, set a timeout on each request.
    pub fn timeout(self, timeout: Duration) -> Builder {
        Builder(self.0.timeout(timeout))
    }

    /// Creates the client. Its clones share their connections.
    pub fn build(self) -> Result<Client, Error> {
        Ok(self.0.build()?)
    }
}

/// Reads a trust store. `None` means that the operating system's applies.
pub type ReadRoots = fn() -> Option<Vec<CertificateDer<'static>>>;

static OWN_ROOTS: OnceLock<ReadRoots> = OnceLock::new();

/// Gives this process another default trust store, as Java's `javax.net.ssl.trustStore` does. The first call counts.
pub fn replace_system_roots(read: ReadRoots) {
    OWN_ROOTS.get_or_init(|| read);
}

/// Reads the CA certificates of the system trust store, or of its replacement. Returns `None` if there are none.
pub fn system_roots() -> Option<Vec<CertificateDer<'static>>> {
    let roots = OWN_ROOTS.get().and_then(|read| read());
    Some(roots.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs)).filter(|roots| !roots.is_empty())
}

/// Reads a body, and fails as soon as it exceeds `max_bytes`.
pub async fn read_body(response: &mut Response, max_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    read_into(&mut body, response, max_bytes).await.map(|()| body)
}

/// Reads a body up to `max_bytes` or to the first error, for callers that need only its start.
pub async fn read_prefix(mut response: Response, max_bytes: usize) -> Vec<u8> {
    let mut body = Vec::new();
    // The bytes before an error or the limit are already in `body`.
    let _ = read_into(&mut body, &mut response, max_bytes).await;
    body
}

/// Appends the body to `body`. After an error, `body` keeps what was read, up to `max_bytes`.
async fn read_into(body: &mut Vec<u8>, response: &mut Response, max_bytes: usize) -> Result<(), Error> {
    while let Some(chunk) = response.chunk().await? {
        let free = max_bytes - body.len();
        body.extend_from_slice(&chunk[..chunk.len().min(free)]);
        if chunk.len() > free {
            return Err(Error::TooLarge(max_bytes));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Sends a request to a server that writes `response` and closes.
    async fn get(response: &'static str) -> Result<Response, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/?token=s3cret", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        });
        Ok(Builder::new(None).build()?.get(url).send().await?)
    }

    #[tokio::test]
    async fn body_is_read_up_to_the_limit() {
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n3\r\ncde\r\n0\r\n\r\n";
        assert_eq!(read_body(&mut get(chunked).await.unwrap(), 5).await.unwrap(), b"abcde");
        assert!(matches!(read_body(&mut get(chunked).await.unwrap(), 4).await, Err(Error::TooLarge(4))));
        assert_eq!(read_prefix(get(chunked).await.unwrap(), 4).await, b"abcd");
        let mut incomplete = get("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nab").await.unwrap();
        assert!(matches!(read_body(&mut incomplete, 5).await, Err(Error::Request(_))));
    }

    #[tokio::test]
    async fn redirect_is_not_followed() {
        assert_eq!(get("HTTP/1.1 307 Moved\r\nlocation: /other\r\n\r\n").await.unwrap().status(), 307);
    }

    #[tokio::test]
    async fn error_has_the_cause_and_no_url() {
        let error = get("").await.unwrap_err();
        assert!(error.to_string().contains("connection closed") && !format!("{error:?}").contains("s3cret"), "{error}");
    }
}
