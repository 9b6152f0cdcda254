//! `Endpoint`: an address that is asked over HTTP/1.1. Each question has a connection of its own: providers are asked seldom.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HOST, HeaderName};
use hyper::http::uri::Scheme;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use runtime::Disk;
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tls::{Choice, ClientKeys};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// A longer answer is not read.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// How long a provider may take.
#[derive(Clone, Copy, Debug)]
pub struct EndpointTimes {
    /// Until there is a connection, the TLS handshake included.
    pub connect: Duration,
    /// From then on until the whole answer is there.
    pub read: Duration,
}

impl Default for EndpointTimes {
    fn default() -> EndpointTimes {
        EndpointTimes { connect: Duration::from_secs(10), read: Duration::from_secs(10) }
    }
}

/// An address of an identity provider.
pub struct Endpoint {
    uri: Uri,
    /// None: everybody on the way may listen.
    tls: Option<Arc<ClientConfig>>,
    times: EndpointTimes,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.uri)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.uri)
    }
}

/// There is no good answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// It cannot be reached, or is not believed.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// It took too long.
    #[error("it did not respond within {0:?}")]
    Silent(Duration),
    /// What it says is no HTTP, or too long.
    #[error("its response cannot be read: {0}")]
    Unreadable(String),
    /// It refuses.
    #[error("it returned HTTP status {status}{}{reason}", if .reason.is_empty() { "" } else { ": " })]
    Refused {
        /// The HTTP status.
        status: u16,
        /// What it says about that, if it says it in the words of RFC 6749 §5.2.
        reason: String,
    },
}

impl EndpointError {
    /// Will the same question be refused again?
    pub fn is_final(&self) -> bool {
        matches!(self, EndpointError::Refused { status: 300..=499, .. })
            && !matches!(self, EndpointError::Refused { status: 408 | 429, .. })
    }
}

impl Endpoint {
    /// Trusts whom the options `ssl.*` of a login module say, and without them the authorities of the operating system. The error says which
    /// option does not fit.
    pub fn new(
        uri: &Uri,
        options: &BTreeMap<String, String>,
        disk: &Disk,
        times: EndpointTimes,
    ) -> Result<Endpoint, String> {
        let keys = ClientKeys {
            value: |name: &str| options.get(name).map(String::as_str).filter(|value| !value.is_empty()),
            read: |path: &str| disk.read(Path::new(path)).map_err(|error| error.to_string()),
        };
        let of_system = || Some(rustls_native_certs::load_native_certs().certs).filter(|roots| !roots.is_empty());
        let tls = match uri.scheme() == Some(&Scheme::HTTPS) {
            true => Some(keys.client_config(Choice::all(), of_system)?),
            false => None,
        };
        Ok(Endpoint { uri: uri.clone(), tls, times })
    }

    /// What is there.
    pub(crate) async fn get(&self) -> Result<Bytes, EndpointError> {
        self.ask(Request::get(self.path()).body(Full::default())).await
    }

    /// The answer to a form, sent with this authorization.
    pub(crate) async fn post(&self, authorization: &str, form: String) -> Result<Bytes, EndpointError> {
        let request = Request::post(self.path())
            .header(AUTHORIZATION, authorization)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::from(form));
        self.ask(request).await
    }

    fn path(&self) -> &str {
        self.uri.path_and_query().map_or("/", |path| path.as_str())
    }

    async fn ask(&self, request: hyper::http::Result<Request<Full<Bytes>>>) -> Result<Bytes, EndpointError> {
        let mut request = request.map_err(|error| EndpointError::Unreadable(error.to_string()))?;
        let host = self.uri.authority().map_or("", |authority| authority.as_str());
        let of_every_request: [(HeaderName, &str); 4] =
            [(HOST, host), (ACCEPT, "application/json"), (CACHE_CONTROL, "no-cache"), (CONNECTION, "close")];
        for (name, value) in of_every_request {
            let value = value.parse().map_err(|_| EndpointError::Unreadable("the host name is invalid".to_owned()))?;
            request.headers_mut().insert(name, value);
        }
        let EndpointTimes { connect, read } = self.times;
        let stream = timeout(connect, self.connect()).await.map_err(|_| EndpointError::Silent(connect))??;
        timeout(read, exchange(stream, request)).await.map_err(|_| EndpointError::Silent(read))?
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, EndpointError> {
        let unreachable = |error: std::io::Error| EndpointError::Unreachable(error.to_string());
        let host = self.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.uri.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await.map_err(unreachable)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name =
            ServerName::try_from(host.to_owned()).map_err(|error| EndpointError::Unreachable(error.to_string()))?;
        let stream = TlsConnector::from(tls.clone()).connect(name, stream).await.map_err(unreachable)?;
        Ok(Box::new(stream))
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

async fn exchange(stream: Box<dyn Stream>, request: Request<Full<Bytes>>) -> Result<Bytes, EndpointError> {
    let broken = |error: hyper::Error| EndpointError::Unreachable(error.to_string());
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let answered = async {
        let answer = sender.send_request(request).await.map_err(broken)?;
        let status = answer.status().as_u16();
        let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
        let body = body.map_err(|error| EndpointError::Unreadable(error.to_string()))?.to_bytes();
        if (200..300).contains(&status) {
            Ok(body)
        } else {
            Err(EndpointError::Refused { status, reason: reason(&body) })
        }
    };
    let (mut answered, connection) = (pin!(answered), pin!(connection));
    tokio::select! {
        answer = &mut answered => answer,
        // It has ended: what it has read is there all the same.
        _ = connection => answered.await,
    }
}

/// The error codes of RFC 6749 §5.2 are words; anything longer stays out of logs.
fn reason(body: &[u8]) -> String {
    let told = serde_json::from_slice::<serde_json::Value>(body).ok();
    let code = told.as_ref().and_then(|told| told.get("error")?.as_str()).unwrap_or_default();
    let is_word = code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_graphic());
    if is_word { code.to_owned() } else { String::new() }
}
