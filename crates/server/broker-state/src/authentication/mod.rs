//! Who is on a connection: what a listener asks of those who connect, and how far each of them has come.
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
mod door;
mod encryption;
mod gssapi;
mod progress;
mod tokens;

pub use bearer::Bearer;
pub use door::Door;
pub use encryption::{Encryption, Ending};
pub use gssapi::RULES_KEY;
pub use progress::{Authentication, Handshake, Heard, TokenOwner};
pub use tokens::Tokens;
