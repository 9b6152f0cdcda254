//! TLS configured by Kafka's `ssl.*` keys: PEM, PKCS#12 and JKS stores, Java's names for protocols and cipher suites,
//! and the principals of certificates.
//!
//! | topic | file |
//! |---|---|
//! | key stores and trust stores | `store/mod.rs`, and one file per format |
//! | a listener's configuration | `server.rs` |
//! | a client's configuration | `client.rs`; from Kafka's keys: `client_keys.rs` |
//! | certificate verification | `trust.rs`; for X.509 version 1: `version_1.rs` |
//! | protocols and cipher suites | `names.rs` |
//! | mapping a certificate to a user name | `distinguished_name.rs`, `mapping.rs` |
//! | certificate expiry and its messages | `validity.rs` |
//! | reloading files that have changed | `reload/` |
//! | revocation lists | `revocation/` |
//!
//! The crate does no I/O: it turns bytes into rustls configurations, and gets files from the caller's [`FileSystem`].
//! The cryptography comes from aws-lc-rs.

mod client;
mod client_keys;
mod der;
mod distinguished_name;
mod mapping;
mod names;
mod reload;
mod revocation;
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
pub use reload::{FileSystem, Files, RELOAD_INTERVAL, ReloadingKeys, ReloadingServer};
pub use reload::{may_reuse_connections, presented_certificates, reload_now};
pub use revocation::{CRL_LOCATION, PeerWatch, RevocationFile, StaleList, close_when_revoked, stale_lists};
pub use rustls;
pub use server::{ClientAuth, ServerTls, Shared, server_config};
pub use store::{Identity, Roots, StoreError, StoreKind};
pub use validity::{Expiry, day, first_expiring_issuer, reason, valid_until};

/// Settings from which no rustls configuration can be built.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The private key does not match the certificate, or its type is not supported.
    #[error("the private key does not match the certificate chain: {0}")]
    Identity(rustls::Error),
    /// No certificate is trusted.
    #[error("the trust store contains no usable certificate")]
    NoRoots,
    /// A certificate of the trust store cannot be used.
    #[error("a certificate in the trust store cannot be used: {0}")]
    Root(rustls::Error),
    /// None of the configured protocols or cipher suites is supported.
    #[error(transparent)]
    Names(#[from] NamesError),
    /// The enabled protocols and cipher suites are incompatible.
    #[error("the enabled protocols and cipher suites are incompatible: {0}")]
    Versions(rustls::Error),
}
