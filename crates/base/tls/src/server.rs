//! What a listener offers.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::trust::client_verifier;
use crate::version_1::certified;
use crate::{Choice, Identity, Roots, TlsError};

/// Sessions that can be resumed without the whole handshake, where clients show no certificates.
const SESSIONS: usize = 10_000;

/// Must clients show a certificate (`ssl.client.auth`)?
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// They are not asked.
    #[default]
    None,
    /// They are asked, and need none; one that is shown must be good.
    Requested,
    /// They must.
    Required,
}

impl ClientAuth {
    /// Reads Kafka's word.
    pub fn parse(text: &str) -> Option<ClientAuth> {
        match text {
            "none" => Some(ClientAuth::None),
            "requested" => Some(ClientAuth::Requested),
            "required" => Some(ClientAuth::Required),
            _ => None,
        }
    }
}

/// What a listener's TLS is made of.
#[derive(Debug)]
pub struct ServerTls {
    /// Its own key and certificates.
    pub identity: Identity,
    /// Whom it trusts; needed where clients are asked for certificates.
    pub roots: Roots,
    /// Are clients asked?
    pub client_auth: ClientAuth,
    /// Protocols and cipher suites.
    pub choice: Choice,
}

/// Settings for rustls.
pub fn server_config(tls: ServerTls) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = tls.choice.provider.clone();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&tls.choice.versions)
        .map_err(TlsError::Versions)?;
    let own = certified(tls.identity, &provider).map_err(TlsError::Identity)?;
    let verifier = match tls.client_auth {
        ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
        asked => client_verifier(&tls.roots, asked == ClientAuth::Required, provider)?,
    };
    let mut config =
        builder.with_client_cert_verifier(verifier).with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.session_storage = match tls.client_auth {
        ClientAuth::None => ServerSessionMemoryCache::new(SESSIONS),
        // Whoever resumes a session shows no certificate again: one that has expired meanwhile would open the door for ever.
        ClientAuth::Requested | ClientAuth::Required => Arc::new(NoServerSessionStorage {}),
    };
    Ok(Arc::new(config))
}

/// The settings in force: connections take those of the moment in which they begin, and keep them. Clones share them.
#[derive(Clone, Debug)]
pub struct Shared(Arc<ArcSwap<ServerConfig>>);

impl Shared {
    /// These settings.
    pub fn new(config: Arc<ServerConfig>) -> Shared {
        Shared(Arc::new(ArcSwap::new(config)))
    }

    /// The settings for a connection that begins now.
    pub fn now(&self) -> Arc<ServerConfig> {
        self.0.load_full()
    }

    /// Connections that begin from now on get these settings.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.store(config);
    }
}
