//! TLS by Kafka's keys: stores in PEM, PKCS#12 and JKS, protocols and ciphers by Java's names, principals of certificates.
//!
//! | question | file |
//! |---|---|
//! | what stands in a key store or trust store | `store/mod.rs`, one file a format |
//! | what a listener offers | `server.rs` |
//! | what a client expects | `client.rs`, by Kafka's keys `client_keys.rs` |
//! | whose certificate is believed | `trust.rs`; without extensions `version_1.rs` |
//! | which protocols and ciphers | `names.rs` |
//! | how a certificate becomes a name | `distinguished_name.rs`, `mapping.rs` |
//! | until when a certificate is valid, and how that is said | `validity.rs` |
//!
//! Nothing here reads files or opens sockets: bytes come in, settings for rustls come out. The cryptography is aws-lc-rs.

mod client;
mod client_keys;
mod der;
mod distinguished_name;
mod mapping;
mod names;
mod server;
pub mod store;
mod trust;
mod validity;
mod version_1;

pub use client::{ClientTls, client_config};
pub use client_keys::ClientKeys;
pub use distinguished_name::subject;
pub use mapping::{MappingRules, MappingRulesError};
pub use names::{Choice, NamesError};
pub use rustls;
pub use server::{ClientAuth, ServerTls, Shared, server_config};
pub use store::{Identity, Roots, StoreError, StoreKind};
pub use validity::{day, first_expiring_issuer, reason, valid_until};

/// Settings that rustls cannot work with.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The key does not belong to the certificate, or is of a kind that is not served.
    #[error("the private key does not match the certificate chain: {0}")]
    Identity(rustls::Error),
    /// No certificate is trusted.
    #[error("the trust store contains no usable certificate")]
    NoRoots,
    /// A certificate of the trust store cannot be used.
    #[error("a certificate in the trust store cannot be used: {0}")]
    Root(rustls::Error),
    /// Protocols and ciphers leave nothing over.
    #[error(transparent)]
    Names(#[from] NamesError),
    /// The protocols and ciphers chosen do not go together.
    #[error("the enabled protocols and cipher suites are incompatible: {0}")]
    Versions(rustls::Error),
}
