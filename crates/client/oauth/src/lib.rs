//! The client of OAuth identity providers. It fetches tokens, and the keys that verify them.
//!
//! | topic | file |
//! |---|---|
//! | file and HTTP locations | `location.rs` |
//! | HTTP requests | `endpoint.rs`, `proxy.rs` |
//! | a node's cache of signing keys, with rate-limited refreshes | `keys.rs` |
//! | a client's token and its renewal | `tokens.rs` |
//! | token requests, and the sources of their secrets | `request.rs`, `field.rs` |
//! | signed client assertions | `assertion.rs` |
//! | the requests that Strimzi's options configure | `strimzi.rs` |
//!
//! The crate `security` validates tokens. Responses have a size limit and a timeout, and neither an error nor `Debug`
//! shows a token or a secret.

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
