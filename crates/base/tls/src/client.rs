//! The TLS configuration of a client.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;

use crate::trust::server_verifier;
use crate::version_1::certified;
use crate::{Choice, Identity, Roots, TlsError};

/// A client's TLS settings.
#[derive(Debug)]
pub struct ClientTls {
    /// The key and certificate chain to present if the server requests them.
    pub identity: Option<Identity>,
    /// The trusted certificates.
    pub roots: Roots,
    /// Whether to verify the server's host name (`ssl.endpoint.identification.algorithm=https`).
    pub checks_name: bool,
    /// Protocols and cipher suites.
    pub choice: Choice,
}

/// Builds the rustls configuration of a client.
pub fn client_config(tls: ClientTls) -> Result<Arc<ClientConfig>, TlsError> {
    // The provider is rustls's set of cryptographic algorithms, with only the enabled cipher suites.
    let provider = tls.choice.provider.clone();
    let verifier = server_verifier(&tls.roots, tls.checks_name, provider.clone())?;
    // rustls calls any custom verifier dangerous. This one verifies the chain as usual, but also accepts a server whose
    // own certificate is in the trust store. It rejects a certificate that is in a configured revocation list.
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&tls.choice.versions)
        .map_err(TlsError::Versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let config = match tls.identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            // `certified` checks that the key belongs to the leaf certificate.
            let own = certified(identity, &provider).map_err(TlsError::Identity)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    };
    Ok(Arc::new(config))
}
