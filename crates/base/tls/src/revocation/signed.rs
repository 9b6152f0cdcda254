//! What certificates and revocation lists have in common: a signature, and the key id of their issuer.

use std::sync::LazyLock;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};

use crate::der::{SEQUENCE, content};
use crate::version_1::has_signed;

const BIT_STRING: u8 = 0x03;

static ALGORITHMS: LazyLock<&[&dyn SignatureVerificationAlgorithm]> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms.all);

/// The three parts of a signed object.
pub(super) struct Signed<'a> {
    pub(super) message: &'a [u8],
    /// The content of the AlgorithmIdentifier.
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    /// Splits a certificate or a list, which is `SEQUENCE { message, algorithm, signature }`. `None` if it is
    /// malformed.
    pub(super) fn of(der: &'a [u8]) -> Option<Signed<'a>> {
        let (parts, _) = content(der, SEQUENCE)?;
        let (_, after_message) = content(parts, SEQUENCE)?;
        let (algorithm, after_algorithm) = content(after_message, SEQUENCE)?;
        let (bits, _) = content(after_algorithm, BIT_STRING)?;
        // The first byte counts the unused bits.
        Some(Signed { message: &parts[..parts.len() - after_message.len()], algorithm, signature: bits.get(1..)? })
    }

    pub(super) fn has_supported_algorithm(&self) -> bool {
        ALGORITHMS.iter().any(|known| known.signature_alg_id().as_ref() == self.algorithm)
    }

    pub(super) fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        let algorithms = ALGORITHMS.iter().filter(|known| known.signature_alg_id().as_ref() == self.algorithm);
        has_signed(issuer, algorithms, self.message, self.signature)
    }
}

/// The key id in the extension `authorityKeyIdentifier`.
pub(super) fn authority_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref().map(|key| key.0),
        _ => None,
    })
}

/// The key id in the extension `subjectKeyIdentifier`.
pub(super) fn subject_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
        _ => None,
    })
}
