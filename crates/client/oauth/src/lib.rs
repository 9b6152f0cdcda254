//! What identity providers are asked for: the keys that tokens are signed with, and tokens.
//!
//! | question | file |
//! |---|---|
//! | where something is: a file, or an address | `location.rs` |
//! | how an address is asked | `endpoint.rs`, `proxy.rs` |
//! | how a node has the newest keys, however many tokens with unknown ones come | `keys.rs` |
//! | how a client has a token, and a new one before the old one ends | `tokens.rs` |
//! | what a client posts for a token, and where its secrets come from | `request.rs`, `field.rs` |
//! | how it signs an assertion | `assertion.rs` |
//! | which requests the options of Strimzi's classes describe | `strimzi.rs` |
//!
//! What a token says is judged in the crate `security`. Answers have a limit in length and time, and neither an
//! error nor `Debug` shows a token or a secret.

mod assertion;
mod endpoint;
mod field;
mod keys;
mod location;
mod proxy;
mod request;
pub mod strimzi;
mod tokens;

pub use assertion::{Assertion, AssertionAlgorithm};
pub use endpoint::{Endpoint, EndpointError, EndpointTimes};
pub use field::Field;
pub use keys::{KeyTimes, Keys};
pub use location::{Location, MalformedLocation, ReadError, Source, shown};
pub use request::TokenRequest;
pub use tokens::{ClientCredentials, Grant, NoToken, RenewalTimes, Tokens};
