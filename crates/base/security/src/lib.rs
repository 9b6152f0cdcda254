//! Who is there, and who may do what: SASL mechanisms, principals, access control lists, and the authorizer that every handler asks.
//!
//! | question | file |
//! |---|---|
//! | what can be done, and to what | `operation.rs`, `resource.rs` |
//! | what an access control entry says | `acl/mod.rs`, of addresses `acl/host.rs`; which entries a request means: `acl/filter.rs` |
//! | allowed or denied, and by which entry | `authorizer.rs`, over the index in `acl/index.rs` |
//! | what a connection remembers of that | `decision_cache.rs` |
//! | how a password is checked | `sasl/plain.rs`, `sasl/scram/server.rs` |
//! | whom the token of an identity provider stands for | `jwt/mod.rs`, carried by `sasl/bearer.rs` |
//! | what the options of Strimzi's OAuth classes mean | `strimzi.rs` |
//! | what the secret of a delegation token is | `token.rs` |
//! | what `sasl.jaas.config` says, or a file of logins | `jaas.rs` |
//!
//! Everything is pure: bytes in, bytes out; nonces are arguments. Numbers and names are Kafka's (`AclOperation`, `ResourceType`).
//! A node without an authorizer allows everything, as Kafka does when `authorizer.class.name` is empty.

mod acl;
mod authorizer;
mod decision_cache;
pub mod jaas;
pub mod jwt;
mod operation;
mod principal;
mod resource;
pub mod sasl;
pub mod strimzi;
mod token;

pub use acl::{Acl, AclFilter, AclHost, AclIndex, Granted, MalformedRange, PatternType, Permission, RawFilter};
pub use authorizer::{Authorizer, Decision, Reason, StandardAuthorizer};
pub use decision_cache::DecisionCache;
pub use operation::Operation;
pub use principal::{MalformedPrincipal, Principal};
pub use resource::{CLUSTER_NAME, Resource, ResourceType};
pub use token::token_hmac;
