//! The crate's integration tests. They are one binary, so that they compile and link once.

mod handshake;
mod reload;
mod revocation;
mod stores;
