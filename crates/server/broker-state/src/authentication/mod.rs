//! Authentication: the TLS and SASL settings of each listener, and the progress of each connection.
//!
//! ```text
//!  SASL listener:  Waiting ─handshake─▶ Exchanging ─tokens─▶ Open ─handshake─▶ Exchanging …   (authenticated again)
//!                                            └──────────────▶ Failed
//!  other listener: Open from the beginning, as the certificate says or as User:ANONYMOUS
//! ```
//!
//! Until a connection is open it may ask for ApiVersions, SaslHandshake and SaslAuthenticate alone, in frames of
//! `sasl.server.max.receive.size` at the most, and for `vltava.unauthenticated.timeout.ms` at the longest.

mod bearer;
mod encryption;
mod gssapi;
mod listener_security;
mod progress;
mod tokens;

pub use bearer::Bearer;
pub use encryption::{Encryption, Ending};
pub use gssapi::RULES_KEY;
pub use listener_security::ListenerSecurity;
pub use progress::{Authentication, Handshake, Heard, TokenOwner};
pub use tokens::Tokens;
