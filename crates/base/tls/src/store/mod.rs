//! Key stores and trust stores in Java's formats and in PEM.

mod effort;
mod jks;
mod location;
mod pem;
pub(crate) mod pem_blocks;
mod pkcs12;

use std::fmt;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use location::shown_location;
pub use pem::{identity_of_pem, private_key, roots_of_pem};

/// The maximum size of a store, in bytes.
pub const MAX_STORE_BYTES: usize = 16 * 1024 * 1024;
/// The maximum number of certificates in a store.
pub const MAX_CERTIFICATES: usize = 10_000;

/// The format of a store (`ssl.keystore.type`, `ssl.truststore.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// PEM text.
    Pem,
    /// PKCS#12 or JKS. The first bytes determine which, because Java accepts either format under either type name.
    Java,
}

impl StoreKind {
    /// Parses Kafka's name of a store type.
    pub fn parse(name: &str) -> Option<StoreKind> {
        match name.to_ascii_uppercase().as_str() {
            "PEM" => Some(StoreKind::Pem),
            "JKS" | "PKCS12" => Some(StoreKind::Java),
            _ => None,
        }
    }
}

/// A private key and its certificate chain, which starts with the leaf certificate.
pub struct Identity {
    /// The chain.
    pub chain: Vec<CertificateDer<'static>>,
    /// The key.
    pub key: PrivateKeyDer<'static>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({} certificates, key hidden)", self.chain.len())
    }
}

/// Certificates that are trusted.
pub type Roots = Vec<CertificateDer<'static>>;

/// A store cannot be read. No message shows a password or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// It is larger than `MAX_STORE_BYTES` or holds more than `MAX_CERTIFICATES`.
    #[error("the store is too large")]
    TooLarge,
    /// The store is corrupt, or is not of the configured type.
    #[error("it cannot be read as {0}")]
    Malformed(&'static str),
    /// The password is wrong, or the store is corrupt.
    #[error("the password is wrong, or the store is corrupt")]
    Password,
    /// The key derivation needs so much time or memory that opening the store would stall the process.
    #[error("decrypting it takes too much time or memory: encrypt it with fewer key derivation rounds")]
    Effort,
    /// The encryption scheme is not supported.
    #[error(
        "its encryption is not supported, or it is corrupt: re-encrypt the key with `openssl pkcs8 -topk8 -v2 \
         aes-256-cbc`"
    )]
    Protection,
    /// The store is encrypted, and no password is configured.
    #[error("it needs a password")]
    NoPassword,
    /// The store has no private key with a certificate.
    #[error("it contains no private key with a certificate")]
    NoKey,
    /// The store has no trusted certificate.
    #[error("it contains no trusted certificate")]
    NoCertificate,
}

/// The contents of a JKS or PKCS#12 store.
#[derive(Default)]
struct Entries {
    keys: Vec<Identity>,
    trusted: Roots,
}

/// The first private key of a store, with its chain. `password` opens a JKS or PKCS#12 store. `key_password` decrypts a
/// PEM key, or a JKS key that has its own password. A PKCS#12 key must have the store's password.
pub fn identity(
    bytes: &[u8],
    kind: StoreKind,
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Identity, StoreError> {
    check_size(bytes)?;
    match kind {
        // One PEM file holds both the key and the chain.
        StoreKind::Pem => identity_of_pem(bytes, bytes, key_password),
        StoreKind::Java => {
            // Without a key password, a JKS key is decrypted with the store's password.
            java(bytes, password, key_password.or(password))?.keys.into_iter().next().ok_or(StoreError::NoKey)
        }
    }
}

/// The trusted certificates of a store. A JKS or PKCS#12 store may also contain keys. As in Java, their leaf
/// certificates are trusted, and the rest of their chains is not.
pub fn roots(bytes: &[u8], kind: StoreKind, password: Option<&str>) -> Result<Roots, StoreError> {
    check_size(bytes)?;
    // Without a key password, JKS skips the private keys.
    let key_password = None;
    let roots = match kind {
        StoreKind::Pem => roots_of_pem(bytes)?,
        StoreKind::Java => java(bytes, password, key_password)?.trusted,
    };
    if roots.is_empty() { Err(StoreError::NoCertificate) } else { Ok(roots) }
}

fn java(bytes: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Entries, StoreError> {
    if jks::is_jks(bytes) { jks::read(bytes, password, key_password) } else { pkcs12::read(bytes, password) }
}

fn check_size(bytes: &[u8]) -> Result<(), StoreError> {
    if bytes.len() > MAX_STORE_BYTES { Err(StoreError::TooLarge) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_store_format_is_detected_from_its_first_bytes() {
        assert_eq!(StoreKind::parse("jks"), Some(StoreKind::Java));
        assert_eq!(StoreKind::parse("BCFKS"), None);
        assert!(matches!(
            identity(b"nonsense", StoreKind::Java, Some("x"), None),
            Err(StoreError::Malformed("PKCS#12"))
        ));
        assert!(matches!(
            identity(b"\xfe\xed\xfe\xed", StoreKind::Java, Some("x"), None),
            Err(StoreError::Malformed("JKS"))
        ));
        assert_eq!(roots(b"", StoreKind::Pem, None), Err(StoreError::NoCertificate));
    }
}
