//! IAM authentication to Amazon MSK, as a client. It follows AWS's library `aws-msk-iam-auth`.
//!
//! | Topic | File |
//! |---|---|
//! | The login module's options, and both forms of token | `msk.rs` |
//! | Where credentials come from | `sources.rs`, `profile.rs`, `sts.rs` |
//! | When they are renewed | `renewal.rs` |
//! | Signature Version 4 | `signature.rs` |
//!
//! Neither an error nor `Debug` shows a secret key or a token.

mod environment;
mod msk;
mod profile;
mod renewal;
mod signature;
mod sources;
mod sts;

pub use environment::Environment;
pub use msk::{Form, MskLogin, check_response, has_own_keys};
pub use signature::Credentials;

/// Why there is no token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The cause and the remedy.
    pub message: String,
    /// A service is unavailable, so a retry may succeed.
    pub is_retriable: bool,
}

impl Error {
    fn permanent(message: impl Into<String>) -> Error {
        Error { message: message.into(), is_retriable: false }
    }

    fn retriable(message: impl Into<String>) -> Error {
        Error { message: message.into(), is_retriable: true }
    }
}
