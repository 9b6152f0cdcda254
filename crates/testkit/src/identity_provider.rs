//! `IdentityProvider`: serves its keys and issues tokens over HTTP or HTTPS. A test can make it stay silent or return
//! invalid responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use runtime::Clock;
use tls::{Choice, ClientAuth, ServerTls, server_config, store};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::signing_key::{SigningKey, jwk_set};
use crate::{Authority, TestBroker};

/// The issuer of its tokens.
pub const ISSUER: &str = "https://identity.test";
/// The audience of its tokens.
pub const AUDIENCE: &str = "kafka";

/// A provider that runs until it is dropped.
#[derive(Debug)]
pub struct IdentityProvider {
    address: SocketAddr,
    is_encrypted: bool,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct State {
    key: Mutex<Arc<SigningKey>>,
    /// Replaces the normal response.
    instead: Mutex<Option<String>>,
    /// How long its tokens are valid.
    lifetime: Mutex<Duration>,
    asked_for_keys: AtomicUsize,
    asked_for_tokens: AtomicUsize,
}

impl IdentityProvider {
    /// Starts a provider that uses HTTP.
    pub async fn start() -> IdentityProvider {
        IdentityProvider::serve(None).await
    }

    /// Starts a provider that uses HTTPS, with a certificate for `localhost` from this CA.
    pub async fn encrypted(authority: &Authority) -> IdentityProvider {
        let (key, chain) = authority.issue("localhost");
        let identity = store::identity_of_pem(key.as_bytes(), chain.as_bytes(), None).expect("a pair");
        let tls = ServerTls { identity, roots: Vec::new(), client_auth: ClientAuth::None, choice: Choice::all() };
        IdentityProvider::serve(Some(server_config(tls).expect("they fit").into())).await
    }

    async fn serve(tls: Option<TlsAcceptor>) -> IdentityProvider {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it has an address");
        let state = Arc::new(State {
            key: Mutex::new(Arc::new(SigningKey::rsa("first"))),
            instead: Mutex::default(),
            lifetime: Mutex::new(Duration::from_secs(3_600)),
            asked_for_keys: AtomicUsize::new(0),
            asked_for_tokens: AtomicUsize::new(0),
        });
        let (is_encrypted, serving) = (tls.is_some(), state.clone());
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, tls.clone(), serving.clone()));
            }
        });
        IdentityProvider { address, is_encrypted, state, task }
    }

    /// The URL of its JWK Set.
    pub fn keys_url(&self) -> String {
        self.url("keys")
    }

    /// The token endpoint. Clients use the id `alice` (or another user) and the secret `alice-secret`.
    pub fn tokens_url(&self) -> String {
        self.url("token")
    }

    fn url(&self, path: &str) -> String {
        let scheme = if self.is_encrypted { "https" } else { "http" };
        format!("{scheme}://localhost:{}/{path}", self.address.port())
    }

    /// The key that it signs with now.
    pub fn key(&self) -> Arc<SigningKey> {
        self.state.key.lock().clone()
    }

    /// Replaces its only signing key.
    pub fn change_key(&self, key: SigningKey) {
        *self.state.key.lock() = Arc::new(key);
    }

    /// Sets the response to all further requests. `None` restores the normal responses.
    pub fn answer_instead(&self, answer: Option<&str>) {
        *self.state.instead.lock() = answer.map(str::to_owned);
    }

    /// Sets the lifetime of the tokens that it issues from now on.
    pub fn set_lifetime(&self, lifetime: Duration) {
        *self.state.lifetime.lock() = lifetime;
    }

    /// The number of requests for its keys.
    pub fn asked_for_keys(&self) -> usize {
        self.state.asked_for_keys.load(Ordering::Relaxed)
    }

    /// The number of requests for a token.
    pub fn asked_for_tokens(&self) -> usize {
        self.state.asked_for_tokens.load(Ordering::Relaxed)
    }

    /// A token for a user.
    pub fn token(&self, user: &str) -> String {
        self.state.token(user)
    }

    /// A broker like that of [`TestBroker::secured_with`] that trusts only this provider.
    pub async fn broker(&self, set: &[(&str, &str)]) -> TestBroker {
        let keys = self.keys_url();
        let mut all = vec![
            ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", keys.as_str()),
            ("sasl.oauthbearer.expected.issuer", ISSUER),
            ("sasl.oauthbearer.expected.audience", AUDIENCE),
            ("connection.failed.authentication.delay.ms", "0"),
        ];
        all.extend(set);
        TestBroker::secured_with(&all).await
    }
}

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl State {
    fn token(&self, user: &str) -> String {
        let now = Clock::system().now_ms() as f64 / 1_000.0;
        let end = now + self.lifetime.lock().as_secs_f64();
        let key = self.key.lock().clone();
        key.sign(&format!(r#"{{"iss":"{ISSUER}","aud":"{AUDIENCE}","sub":"{user}","iat":{now},"exp":{end}}}"#))
    }

    /// The status and the body.
    fn answer(&self, request: &str) -> (u16, String) {
        let is_for_token = request.starts_with("POST /token ");
        let count = if is_for_token { &self.asked_for_tokens } else { &self.asked_for_keys };
        count.fetch_add(1, Ordering::Relaxed);
        if let Some(instead) = self.instead.lock().clone() {
            return (200, instead);
        }
        if request.starts_with("GET /keys ") {
            return (200, jwk_set(&[&*self.key.lock()]));
        }
        match request
            .lines()
            .find_map(user)
            .filter(|_| is_for_token && request.contains("grant_type=client_credentials"))
        {
            Some(user) => (200, format!(r#"{{"access_token":"{}","token_type":"bearer"}}"#, self.token(&user))),
            None => (401, r#"{"error":"invalid_client"}"#.to_owned()),
        }
    }
}

/// The user in the header with the id and the secret, if the secret is correct.
fn user(line: &str) -> Option<String> {
    let (name, value) = line.split_once(": ")?;
    let credentials = STANDARD.decode(value.strip_prefix("Basic ")?).ok()?;
    let (user, secret) = std::str::from_utf8(&credentials).ok()?.split_once(':')?;
    (name.eq_ignore_ascii_case("authorization") && secret == format!("{user}-secret")).then(|| user.to_owned())
}

async fn answer(stream: TcpStream, tls: Option<TlsAcceptor>, state: Arc<State>) {
    match tls {
        None => exchange(stream, &state).await,
        Some(tls) => {
            if let Ok(stream) = tls.accept(stream).await {
                exchange(stream, &state).await;
            }
        }
    }
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, state: &State) {
    let mut request = Vec::new();
    let is_whole = |request: &[u8]| {
        let text = String::from_utf8_lossy(request).to_ascii_lowercase();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        body.len() >= length.unwrap_or(0)
    };
    while !is_whole(&request) {
        match stream.read_buf(&mut request).await {
            Ok(1..) => {}
            _ => return,
        }
    }
    let (status, body) = state.answer(&String::from_utf8_lossy(&request));
    let answer = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    // The client may have disconnected.
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.shutdown().await;
}
