//! Certificate verification. A certificate is accepted if a trusted CA signed it, or if it is in the trust store
//! itself, unless it is revoked.
//!
//! Java accepts a certificate from the trust store even if it is not a CA, and users put the self-signed certificates
//! of clients and brokers there. The webpki verifier requires a CA, so when it fails, the certificate is looked up in
//! the trust store.

use std::fmt;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use crate::revocation::{self, remember_trust_store};
use crate::validity::check_dates;
use crate::version_1::Version1;
use crate::{Roots, TlsError};

/// Builds the trust anchors for webpki. A certificate that is not a usable CA can only match in `is_trusted_itself`.
fn root_store(roots: &Roots) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    let mut last_error = None;
    for root in roots {
        if let Err(error) = store.add(root.clone()) {
            last_error = Some(error);
        } else if !parse_x509_certificate(root).is_ok_and(|(_, root)| is_authority(&root))
            && let Some(anchor) = store.roots.last_mut()
        {
            // Keep the name, because clients select their certificates by it. Clear the key, so that it verifies no
            // other certificate.
            anchor.subject_public_key_info = Vec::new().into();
        }
    }
    // Unusable certificates are ignored, as long as one is usable.
    match (store.is_empty(), last_error) {
        (true, Some(error)) => Err(TlsError::Root(error)),
        (true, None) => Err(TlsError::NoRoots),
        (false, _) => Ok(Arc::new(store)),
    }
}

/// Builds the verifier of client certificates.
pub(crate) fn client_verifier(
    roots: &Roots,
    required: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let supported = provider.signature_verification_algorithms;
    let builder = WebPkiClientVerifier::builder_with_provider(root_store(roots)?, provider);
    let builder = if required { builder } else { builder.allow_unauthenticated() };
    let webpki = builder.build().map_err(|error| TlsError::Identity(Error::General(error.to_string())))?;
    // `remember_trust_store` makes these CAs known to the process, which verifies revocation lists with them.
    Ok(Arc::new(ClientVerifier { webpki, trusted: remember_trust_store(roots.clone()), supported }))
}

/// Builds the verifier of server certificates. With `checks_name`, it also verifies the host name.
pub(crate) fn server_verifier(
    roots: &Roots,
    checks_name: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let supported = provider.signature_verification_algorithms;
    let builder = WebPkiServerVerifier::builder_with_provider(root_store(roots)?, provider);
    let webpki = builder.build().map_err(|error| TlsError::Identity(Error::General(error.to_string())))?;
    // `remember_trust_store` makes these CAs known to the process, which verifies revocation lists with them.
    Ok(Arc::new(ServerVerifier { webpki, trusted: remember_trust_store(roots.clone()), supported, checks_name }))
}

struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    trusted: Arc<Roots>,
    supported: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Clients({} trusted)", self.trusted.len())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.webpki.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // webpki cannot parse X.509 version 1, so `Version1` verifies such a certificate, and its handshake signatures.
        let verdict = match Version1::of(leaf) {
            Some(leaf) => leaf.verify(&self.trusted, &self.supported, now).map(|()| ClientCertVerified::assertion()),
            None => self.webpki.verify_client_cert(leaf, intermediates, now),
        };
        let verified = match verdict {
            Err(_) if is_trusted_itself(leaf, &self.trusted, now) => ClientCertVerified::assertion(),
            verdict => verdict?,
        };
        revocation::check(leaf, intermediates, &self.trusted)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls12_signature(message, signed, &self.supported),
            None => self.webpki.verify_tls12_signature(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls13_signature(message, signed, &self.supported),
            None => self.webpki.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[derive(Debug)]
struct ServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Arc<Roots>,
    supported: WebPkiSupportedAlgorithms,
    checks_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // webpki cannot parse X.509 version 1, so `Version1` handles it; `of` returns `None` for any other version.
        // `verify` checks the CA's signature and the dates, and `names` compares the host with the common name.
        let verdict = match Version1::of(leaf) {
            Some(leaf) => leaf.verify(&self.trusted, &self.supported, now).and_then(|()| match leaf.names(name) {
                true => Ok(ServerCertVerified::assertion()),
                false => Err(CertificateError::NotValidForName.into()),
            }),
            None => self.webpki.verify_server_cert(leaf, intermediates, name, ocsp, now),
        };
        if let Err(error) = verdict {
            let is_accepted = match &error {
                // The name is checked last, so the chain is valid. The name is irrelevant if
                // `ssl.endpoint.identification.algorithm` is empty.
                error if is_name_mismatch(error) => !self.checks_name,
                _ => is_trusted_itself(leaf, &self.trusted, now) && (!self.checks_name || is_named(leaf, name)),
            };
            if !is_accepted {
                return Err(error);
            }
        }
        // This fails if a configured revocation list has the certificate or a CA above it.
        revocation::check(leaf, intermediates, &self.trusted)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls12_signature(message, signed, &self.supported),
            None => self.webpki.verify_tls12_signature(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls13_signature(message, signed, &self.supported),
            None => self.webpki.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

fn is_name_mismatch(error: &Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

/// Whether a trusted certificate is a CA. A version 1 certificate has no extension to state that, and counts as a CA,
/// as in Java.
pub(crate) fn is_authority(root: &X509Certificate<'_>) -> bool {
    let signs = root.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    root.version() == x509_parser::x509::X509Version::V1 || (root.is_ca() && signs)
}

/// Whether this exact certificate is in the trust store and within its validity period.
fn is_trusted_itself(leaf: &CertificateDer<'_>, trusted: &Roots, now: UnixTime) -> bool {
    trusted.iter().any(|root| root.as_ref() == leaf.as_ref())
        && parse_x509_certificate(leaf).is_ok_and(|(_, leaf)| check_dates(&leaf, now).is_ok())
}

/// Whether the certificate is valid for this host name. It checks neither the signature nor the dates.
fn is_named(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let parsed = rustls::server::ParsedCertificate::try_from(leaf);
    parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, name).is_ok())
        || Version1::of(leaf).is_some_and(|leaf| leaf.names(name))
}
