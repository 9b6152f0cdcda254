//! What a client expects of a server, and shows it.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;

use crate::trust::server_verifier;
use crate::version_1::certified;
use crate::{Choice, Identity, Roots, TlsError};

/// What a client's TLS is made of.
#[derive(Debug)]
pub struct ClientTls {
    /// Its own key and certificates, where the server asks for them.
    pub identity: Option<Identity>,
    /// Whom it trusts.
    pub roots: Roots,
    /// Must the certificate name the host that was connected to (`ssl.endpoint.identification.algorithm=https`)?
    pub checks_name: bool,
    /// Protocols and cipher suites.
    pub choice: Choice,
}

/// Settings for rustls.
pub fn client_config(tls: ClientTls) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = tls.choice.provider.clone();
    let verifier = server_verifier(&tls.roots, tls.checks_name, provider.clone())?;
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&tls.choice.versions)
        .map_err(TlsError::Versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let config = match tls.identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let own = certified(identity, &provider).map_err(TlsError::Identity)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    };
    Ok(Arc::new(config))
}
