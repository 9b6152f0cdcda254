//! Authentication: the TLS and SASL settings of each listener, and the progress of each connection.
//!
//! ```text
//!  SASL listener:  Waiting ─handshake─▶ Exchanging ─tokens─▶ Open ─handshake─▶ Exchanging …   (authenticated again)
//!                                            └──────────────▶ Failed
//!  other listener: Open from the beginning, as the certificate says or as User:ANONYMOUS
//! ```
//!
//! Until a connection has authenticated, it may send only ApiVersions, SaslHandshake and SaslAuthenticate. Its frames
//! are limited to `sasl.server.max.receive.size`, and it must finish within `vltava.unauthenticated.timeout.ms`.

mod bearer;
mod encryption;
mod gssapi;
mod listener_security;
mod progress;
mod reserved_names;
mod tokens;

pub use bearer::Bearer;
pub use encryption::{Encryption, Ending};
pub use gssapi::RULES_KEY;
pub use listener_security::ListenerSecurity;
pub use progress::{Authentication, Handshake, Heard, TokenOwner};
pub use reserved_names::ReservedNames;
pub use tokens::Tokens;
