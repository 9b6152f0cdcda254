//! Key stores and trust stores: what Java keeps certificates and private keys in, and PEM.

mod effort;
mod jks;
mod location;
mod pem;
mod pem_blocks;
mod pkcs12;

use std::fmt;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use location::shown_location;
pub use pem::{identity_of_pem, private_key, roots_of_pem};

/// The largest store that is read, in bytes.
pub const MAX_STORE_BYTES: usize = 16 * 1024 * 1024;
/// The most certificates that a store may hold.
pub const MAX_CERTIFICATES: usize = 10_000;

/// The format of a store (`ssl.keystore.type`, `ssl.truststore.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// PEM: text.
    Pem,
    /// PKCS#12 or JKS, told apart by their first bytes: Java reads either under either name.
    Java,
}

impl StoreKind {
    /// Reads Kafka's name of a format.
    pub fn parse(name: &str) -> Option<StoreKind> {
        match name.to_ascii_uppercase().as_str() {
            "PEM" => Some(StoreKind::Pem),
            "JKS" | "PKCS12" => Some(StoreKind::Java),
            _ => None,
        }
    }
}

/// A private key and its certificate chain, the own certificate first.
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
    /// It has another form than its type says, or was damaged.
    #[error("it cannot be read as {0}")]
    Malformed(&'static str),
    /// Its text encoding cannot be read.
    #[error(transparent)]
    Encoding(config::text::TextError),
    /// The password does not open it.
    #[error("the password is wrong, or the store is corrupt")]
    Password,
    /// Its password is hashed so often, or with so much memory, that opening it would stop everything else.
    #[error("decrypting it takes too much time or memory: encrypt it with fewer key derivation rounds")]
    Effort,
    /// It is protected in a way that is not known here.
    #[error(
        "its encryption is not supported, or it is corrupt: re-encrypt the key with `openssl pkcs8 -topk8 -v2 \
         aes-256-cbc`"
    )]
    Protection,
    /// It is protected, and there is no password.
    #[error("it needs a password")]
    NoPassword,
    /// There is no private key with a certificate in it.
    #[error("it contains no private key with a certificate")]
    NoKey,
    /// There is no trusted certificate in it.
    #[error("it contains no trusted certificate")]
    NoCertificate,
}

/// What a store of Java's holds.
#[derive(Default)]
struct Entries {
    keys: Vec<Identity>,
    trusted: Roots,
}

/// The first private key of a store, with its chain. `key_password` protects the key within the store where it has one of its own.
pub fn identity(
    bytes: &[u8],
    kind: StoreKind,
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Identity, StoreError> {
    check_size(bytes)?;
    match kind {
        StoreKind::Pem => identity_of_pem(bytes, bytes, key_password),
        StoreKind::Java => {
            java(bytes, password, key_password.or(password))?.keys.into_iter().next().ok_or(StoreError::NoKey)
        }
    }
}

/// The trusted certificates of a store. A store of Java's may hold keys as well: their own certificates are trusted, as in Java, and the rest of their chains is not.
pub fn roots(bytes: &[u8], kind: StoreKind, password: Option<&str>) -> Result<Roots, StoreError> {
    check_size(bytes)?;
    let roots = match kind {
        StoreKind::Pem => roots_of_pem(bytes)?,
        StoreKind::Java => java(bytes, password, None)?.trusted,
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
    fn a_store_of_java_is_told_by_its_first_bytes() {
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
