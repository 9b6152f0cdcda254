//! Whose certificate is believed: those that a trusted authority has signed, and trusted certificates themselves.
//!
//! Java believes a certificate that stands in the trust store even where it is nobody's authority; people put the self-signed
//! certificate of a client or a broker there. The usual verifier wants an authority, so such a certificate is looked for first.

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

use crate::validity::check_dates;
use crate::version_1::Version1;
use crate::{Roots, TlsError};

/// The trusted certificates as the usual verifier wants them. One that it cannot use as an authority is left to the comparison.
fn root_store(roots: &Roots) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    let mut last = None;
    for root in roots {
        if let Err(error) = store.add(root.clone()) {
            last = Some(error);
        } else if !parse_x509_certificate(root).is_ok_and(|(_, root)| is_authority(&root))
            && let Some(anchor) = store.roots.last_mut()
        {
            // Its name stays, for clients choose their certificates by it. Without a key it vouches for nobody.
            anchor.subject_public_key_info = Vec::new().into();
        }
    }
    match (store.is_empty(), last) {
        (true, Some(error)) => Err(TlsError::Root(error)),
        (true, None) => Err(TlsError::NoRoots),
        (false, _) => Ok(Arc::new(store)),
    }
}

/// Believes clients.
pub(crate) fn client_verifier(
    roots: &Roots,
    required: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let served = provider.signature_verification_algorithms;
    let builder = WebPkiClientVerifier::builder_with_provider(root_store(roots)?, provider);
    let builder = if required { builder } else { builder.allow_unauthenticated() };
    let usual = builder.build().map_err(|error| TlsError::Identity(Error::General(error.to_string())))?;
    Ok(Arc::new(Clients { usual, trusted: roots.clone(), served }))
}

/// Believes servers; with `names` only under the name that was connected to.
pub(crate) fn server_verifier(
    roots: &Roots,
    names: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let served = provider.signature_verification_algorithms;
    let builder = WebPkiServerVerifier::builder_with_provider(root_store(roots)?, provider);
    let usual = builder.build().map_err(|error| TlsError::Identity(Error::General(error.to_string())))?;
    Ok(Arc::new(Servers { usual, trusted: roots.clone(), served, names }))
}

struct Clients {
    usual: Arc<dyn ClientCertVerifier>,
    trusted: Roots,
    served: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Clients({} trusted)", self.trusted.len())
    }
}

impl ClientCertVerifier for Clients {
    fn offer_client_auth(&self) -> bool {
        self.usual.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.usual.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verdict = match Version1::of(own) {
            Some(own) => own.verify(&self.trusted, &self.served, now).map(|()| ClientCertVerified::assertion()),
            None => self.usual.verify_client_cert(own, others, now),
        };
        match verdict {
            Err(_) if is_trusted_itself(own, &self.trusted, now) => Ok(ClientCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls12_signature(message, signed, &self.served),
            None => self.usual.verify_tls12_signature(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls13_signature(message, signed, &self.served),
            None => self.usual.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[derive(Debug)]
struct Servers {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Roots,
    served: WebPkiSupportedAlgorithms,
    names: bool,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = match Version1::of(own) {
            Some(own) => own.verify(&self.trusted, &self.served, now).and_then(|()| match own.names(name) {
                true => Ok(ServerCertVerified::assertion()),
                false => Err(CertificateError::NotValidForName.into()),
            }),
            None => self.usual.verify_server_cert(own, others, name, ocsp, now),
        };
        let Err(error) = verdict else { return verdict };
        let forgiven = match &error {
            // The chain was good, and nobody asks for the name (an empty ssl.endpoint.identification.algorithm).
            error if is_about_name(error) => !self.names,
            _ => is_trusted_itself(own, &self.trusted, now) && (!self.names || is_named(own, name)),
        };
        if forgiven { Ok(ServerCertVerified::assertion()) } else { Err(error) }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls12_signature(message, signed, &self.served),
            None => self.usual.verify_tls12_signature(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::of(certificate) {
            Some(certificate) => certificate.verify_tls13_signature(message, signed, &self.served),
            None => self.usual.verify_tls13_signature(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

fn is_about_name(error: &Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

/// One of version 1 cannot say so and counts as one, as in Java.
pub(crate) fn is_authority(root: &X509Certificate<'_>) -> bool {
    let signs = root.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    root.version() == x509_parser::x509::X509Version::V1 || (root.is_ca() && signs)
}

/// Does this very certificate stand in the trust store, and has it not expired?
fn is_trusted_itself(own: &CertificateDer<'_>, trusted: &Roots, now: UnixTime) -> bool {
    trusted.iter().any(|root| root.as_ref() == own.as_ref())
        && parse_x509_certificate(own).is_ok_and(|(_, own)| check_dates(&own, now).is_ok())
}

fn is_named(own: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let parsed = rustls::server::ParsedCertificate::try_from(own);
    parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, name).is_ok())
        || Version1::of(own).is_some_and(|own| own.names(name))
}
