//! The SASL mechanism GSSAPI (RFC 4752) without a security layer, as Kafka uses it.
//!
//! ```text
//!  client                              server
//!  ticket and authenticator  ──────▶   verifies them with its keytab
//!                            ◀──────   its proof         ┐ only with mutual authentication,
//!  empty token               ──────▶                     ┘ which Java's client does not request
//!                            ◀──────   the security layers that it offers, wrapped
//!  the chosen layer, wrapped ──────▶
//! ```
//!
//! `login.rs` reads the options of `Krb5LoginModule`, and `names.rs` maps principals to user names. The system's MIT
//! library does the cryptography (`runtime::gss`). Its calls run on a limited number of blocking threads.

mod client;
mod login;
mod names;
mod server;

use std::sync::Arc;

use tokio::sync::Semaphore;

pub use client::{ClientError, ClientExchange, Initiator};
pub use login::{Login, option_file};
pub use names::NameRules;
pub use server::{Acceptor, Rejection, ServerExchange, ServerStep};

/// A longer token is rejected before it is parsed. Active Directory's largest ticket fits.
pub const MAX_TOKEN_BYTES: usize = 64 * 1024;

/// The bit for "no security layer", and a maximum message size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Error codes of RFC 4120, and from 128 on those of MIT's library.
mod code {
    pub(crate) const CLIENT_UNKNOWN: u8 = 6;
    pub(crate) const SERVICE_UNKNOWN: u8 = 7;
    pub(crate) const CLIENT_NOT_YET_VALID: u8 = 21;
    pub(crate) const PREAUTHENTICATION_FAILED: u8 = 24;
    pub(crate) const KDC_UNAVAILABLE: u8 = 29;
    pub(crate) const BAD_INTEGRITY: u8 = 31;
    pub(crate) const TICKET_EXPIRED: u8 = 32;
    pub(crate) const TICKET_NOT_YET_VALID: u8 = 33;
    pub(crate) const REPLAY: u8 = 34;
    pub(crate) const NOT_FOR_US: u8 = 35;
    pub(crate) const CLOCK_SKEW: u8 = 37;
    pub(crate) const BAD_KEY_VERSION: u8 = 44;
    pub(crate) const NO_KEY: u8 = 45;
    pub(crate) const KDC_UNREACHABLE: u8 = 156;
    pub(crate) const KDC_NOT_RESOLVED: u8 = 220;
}

/// Runs `work` on a blocking thread. The permit stays taken until it ends, even if the caller has given up.
/// Returns `None` if the runtime is shutting down or `work` has panicked.
async fn blocking<T: Send + 'static>(threads: &Arc<Semaphore>, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let permit = threads.clone().acquire_owned().await.ok()?;
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    task.await.ok()
}
