//! The TLS configuration of a listener.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::server::{
    NoServerSessionStorage, ResolvesServerCertUsingSni, ServerSessionMemoryCache, WebPkiClientVerifier,
};
use rustls::sign::SingleCertAndKey;

use crate::trust::client_verifier;
use crate::version_1::certified;
use crate::{Choice, Identity, Roots, TlsError};

/// The size of the session resumption cache. Only listeners without client authentication have one.
const SESSION_CACHE_SIZE: usize = 10_000;

/// Whether clients must present a certificate (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is requested but optional. If the client presents one, it must be valid.
    Requested,
    /// A valid certificate is required.
    Required,
}

impl ClientAuth {
    /// Parses the value of `ssl.client.auth`.
    pub fn parse(text: &str) -> Option<ClientAuth> {
        match text {
            "none" => Some(ClientAuth::None),
            "requested" => Some(ClientAuth::Requested),
            "required" => Some(ClientAuth::Required),
            _ => None,
        }
    }
}

/// A listener's TLS settings.
#[derive(Debug)]
pub struct ServerTls {
    /// The listener's private key and certificate chain.
    pub identity: Identity,
    /// The trusted certificates. They are needed only for client authentication.
    pub roots: Roots,
    /// Whether clients must present a certificate.
    pub client_auth: ClientAuth,
    /// Protocols and cipher suites.
    pub choice: Choice,
}

/// Builds the rustls configuration of a listener.
pub fn server_config(tls: ServerTls) -> Result<Arc<ServerConfig>, TlsError> {
    // The crypto provider has only the enabled cipher suites.
    let provider = tls.choice.provider.clone();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&tls.choice.versions)
        .map_err(TlsError::Versions)?;
    // `certified` pairs the listener's key with its chain, and checks that the key belongs to the leaf certificate.
    let own = certified(tls.identity, &provider).map_err(TlsError::Identity)?;
    let verifier = match tls.client_auth {
        ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
        asked => client_verifier(&tls.roots, asked == ClientAuth::Required, provider)?,
    };
    let mut config =
        builder.with_client_cert_verifier(verifier).with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.session_storage = match tls.client_auth {
        ClientAuth::None => ServerSessionMemoryCache::new(SESSION_CACHE_SIZE),
        // Disable resumption. A resumed session skips certificate verification, so an expired certificate could keep
        // its access indefinitely.
        ClientAuth::Requested | ClientAuth::Required => Arc::new(NoServerSessionStorage {}),
    };
    Ok(Arc::new(config))
}

/// A listener's current configuration, which all clones share. A connection keeps the configuration that it started
/// with.
#[derive(Clone, Debug)]
pub struct Shared(Arc<ArcSwap<ServerConfig>>);

impl Shared {
    /// Starts with this configuration.
    pub fn new(config: Arc<ServerConfig>) -> Shared {
        Shared(Arc::new(ArcSwap::new(config)))
    }

    /// The configuration for a new connection.
    pub fn now(&self) -> Arc<ServerConfig> {
        self.0.load_full()
    }

    /// Replaces the configuration for new connections.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.store(config);
    }

    /// Makes every handshake fail until the next [`Shared::replace`].
    pub fn close(&self) {
        let mut config = ServerConfig::clone(&self.now());
        // This resolver has no certificate, and rustls needs one even to resume a session.
        config.cert_resolver = Arc::new(ResolvesServerCertUsingSni::new());
        self.replace(Arc::new(config));
    }
}
