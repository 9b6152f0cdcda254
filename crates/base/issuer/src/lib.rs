//! A certificate authority, for `vltava certs`, `vltava setup` and the Kubernetes operator.
//!
//! [`Authority`] issues certificates, and signs a [`RevocationList`]. The crate does no I/O: keys and certificates are
//! PEM text, and times are seconds since 1970.

mod authority;
mod revocation;

pub use authority::{Authority, Issued, Purpose, Request};
pub use revocation::{RevocationList, Serial};
use x509_parser::certificate::X509Certificate;

/// For validity periods.
pub const SECONDS_PER_DAY: i64 = 86_400;

/// Why a CA cannot be loaded, or cannot sign.
#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// The CA's private key cannot be read.
    #[error("the private key cannot be used: {0}")]
    Key(String),
    /// The CA's certificates cannot be read.
    #[error("the certificates cannot be read: {0}")]
    Chain(String),
    /// The key and the certificates do not belong together.
    #[error("there is no certificate for the private key")]
    KeyMismatch,
    /// The CA's subject cannot be reproduced byte for byte as the issuer of a certificate.
    #[error("the CA's subject repeats an attribute or has an unsupported encoding; use another CA")]
    UnsupportedSubject,
    /// A revocation list cannot be read.
    #[error("it is not a certificate revocation list in PEM")]
    MalformedList,
    /// A name is invalid, or the signature has failed.
    #[error("cannot issue a certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// The time since 1970, within the years that a certificate can state.
fn since_1970(seconds: i64) -> std::time::Duration {
    const END_OF_9999: i64 = 253_402_300_799;
    std::time::Duration::from_secs(seconds.clamp(0, END_OF_9999).unsigned_abs())
}
