//! Certificates of X.509 version 1: a name, a key, dates and a signature, without extensions (RFC 5280, 4.1.2.1).
//!
//! OpenSSL before 3.2 creates them if no extension is requested, as in most guides to TLS for Kafka. Java accepts them,
//! but rustls does not parse them. This module accepts one if a CA in the trust store signed it directly. It builds no
//! chain, and ignores CAs that have name constraints.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys, PeerMisbehaved};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use crate::der::{SEQUENCE, content};
use crate::trust::is_authority;
use crate::validity::check_dates;
use crate::{Identity, Roots};

/// A parsed X.509 version 1 certificate.
pub(crate) struct Version1<'a> {
    parsed: X509Certificate<'a>,
    /// The content of the AlgorithmIdentifier of its signature.
    signed_with: &'a [u8],
}

impl<'a> Version1<'a> {
    /// Parses a version 1 certificate. `None` for another version or for malformed input.
    pub(crate) fn of(der: &'a [u8]) -> Option<Version1<'a>> {
        let (rest, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        // The signature algorithm is the second element of a certificate, after the signed part.
        let (parts, _) = content(der, SEQUENCE)?;
        let (_, after_tbs_certificate) = content(parts, SEQUENCE)?;
        let (signed_with, _) = content(after_tbs_certificate, SEQUENCE)?;
        let is_version_1 = parsed.version() == X509Version::V1 && parsed.extensions().is_empty();
        // No bytes may follow, and the algorithm inside the signed part must equal the one outside it.
        let is_whole = rest.is_empty() && parsed.signature == parsed.signature_algorithm;
        let has_name = parsed.subject().iter().next().is_some();
        (is_version_1 && is_whole && has_name).then_some(Version1 { parsed, signed_with })
    }

    /// Checks that a trusted CA signed the certificate and that it is valid at `now`.
    pub(crate) fn verify(
        &self,
        trusted: &Roots,
        supported: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<(), Error> {
        let roots = trusted.iter().filter_map(|root| Some(x509_parser::parse_x509_certificate(root).ok()?.1));
        // `is_authority` accepts a CA that may sign certificates, and any version 1 certificate, as Java does. A CA
        // with name constraints is skipped, because this function does not enforce them.
        let mut issuers = roots.filter(|root| {
            root.subject().as_raw() == self.parsed.issuer().as_raw()
                && is_authority(root)
                && matches!(root.name_constraints(), Ok(None))
        });

        let signed = self.parsed.tbs_certificate.as_ref();
        let signature = self.parsed.signature_value.data.as_ref();
        let algorithms =
            || supported.all.iter().filter(|algorithm| algorithm.signature_alg_id().as_ref() == self.signed_with);
        if algorithms().next().is_none() {
            return Err(Error::General(
                "the certificate is signed with an unsupported algorithm, such as SHA-1".to_owned(),
            ));
        }
        if !issuers.any(|issuer| has_signed(&issuer, algorithms(), signed, signature)) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        // Only the certificate's own validity period is checked, and not that of its CA.
        check_dates(&self.parsed, now)
    }

    /// Whether the host equals the last common name. Version 1 has no subject alternative names, and Java also falls
    /// back to the common name (RFC 2818, 3.1).
    pub(crate) fn names(&self, host: &ServerName<'_>) -> bool {
        let own = self.parsed.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        matches!((own, host), (Some(own), ServerName::DnsName(host)) if own.eq_ignore_ascii_case(host.as_ref()))
    }

    /// Verifies a TLS 1.2 handshake signature with the certificate's key.
    pub(crate) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        // In TLS 1.2, one signature scheme can stand for several algorithms, so each of them is tried.
        let of_scheme = supported.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = of_scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        match has_signed(&self.parsed, algorithms.iter(), message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// Verifies a TLS 1.3 handshake signature with the certificate's key.
    pub(crate) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.parsed.public_key().raw.into(), signed, supported)
    }
}

/// Whether the key of `owner` has signed the message with one of these algorithms.
pub(crate) fn has_signed<'a>(
    owner: &X509Certificate<'_>,
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(owner.public_key().raw);
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

/// Pairs a private key with its chain, and checks that the key matches the leaf certificate of any X.509 version.
pub(crate) fn certified(Identity { chain, key }: Identity, provider: &CryptoProvider) -> Result<CertifiedKey, Error> {
    // rustls checks the later versions itself.
    let Some(own) = chain.first().and_then(|own| Version1::of(own)) else {
        return CertifiedKey::from_der(chain, key, provider);
    };
    let key = provider.key_provider.load_private_key(key)?;
    if key.public_key().is_none_or(|public| public.as_ref() != own.parsed.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}
