//! The HTTP server of all services: TLS, authentication, limits and errors.
//!
//! A service binds its listeners with [`Server::bind`] and serves an axum `Router` with [`Bound::serve`]. Handlers take
//! the extractors [`Caller`], [`Query`] and [`Body`], in that order, and fail with [`HttpError`]. A handler without a
//! `Caller` argument is public.
//!
//! | question | file |
//! |---|---|
//! | Which keys are there? | `config.rs`; TLS in `encryption.rs` |
//! | When is a connection accepted or closed? | `server.rs`, `connection.rs` |
//! | Which requests of browsers are rejected? | `browser.rs` |
//! | How does a service get its listeners, and its callers from the cluster? | `access/` |
//! | Who is the caller, and what may it do? | `caller.rs` |
//! | How are queries and bodies read? | `extract.rs`; gzip in `compression.rs` |
//! | Has a response reached its client? | `delivery.rs` |

pub mod access;
mod browser;
mod caller;
mod compression;
mod config;
mod connection;
mod delivery;
mod encryption;
mod error;
mod extract;
mod server;

pub use browser::{Cors, check_host, check_host_of_page};
pub use caller::{Access, Caller, Credentials, Grant, OpenAccess};
pub use config::{ConfigError, Limits, Listener, Properties, ServerConfig};
pub use connection::client_address;
pub use delivery::{Delivery, Outcome, Tracker};
pub use encryption::{ServerTls, peer_tls, revocation_file};
pub use error::HttpError;
pub use extract::{Body, MAX_JSON_DEPTH, Query, encode_segment, json_response};
pub use security::{Operation, Principal, Resource};
pub use server::{BindError, Bound, Server};

#[cfg(test)]
mod tests;
