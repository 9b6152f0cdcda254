//! Authentication and authorization: SASL mechanisms, principals, ACLs, and the authorizer that every request handler
//! calls.
//!
//! | topic | file |
//! |---|---|
//! | operations and resources | `operation.rs`, `resource.rs` |
//! | ACLs, their hosts, and filters | `acl/mod.rs`, `acl/host.rs`, `acl/filter.rs` |
//! | authorization decisions | `authorizer.rs`, with the index in `acl/index.rs` |
//! | the per-connection cache of decisions | `decision_cache.rs` |
//! | password verification | `sasl/plain.rs`, `sasl/scram/server.rs` |
//! | the names of a cluster's own services | `reserved.rs` |
//! | OAUTHBEARER and token validation | `sasl/bearer.rs`, `jwt/mod.rs` |
//! | the options of Strimzi's OAuth classes | `strimzi.rs` |
//! | the HMAC of a delegation token | `token.rs` |
//! | `sasl.jaas.config` and JAAS files | `jaas.rs` |
//!
//! The crate does no I/O, and callers supply the nonces. Codes and names are Kafka's (`AclOperation`, `ResourceType`).
//! A node without an authorizer allows everything, as Kafka does when `authorizer.class.name` is empty.

mod acl;
mod authorizer;
mod decision_cache;
pub mod jaas;
pub mod jwt;
mod operation;
mod principal;
mod reserved;
mod resource;
pub mod sasl;
pub mod strimzi;
mod token;

pub use acl::{Acl, AclFilter, AclHost, AclIndex, Granted, MalformedRange, PatternType, Permission, RawFilter};
pub use authorizer::{Authorizer, Decision, Reason, StandardAuthorizer};
pub use decision_cache::DecisionCache;
pub use operation::Operation;
pub use principal::{MalformedPrincipal, Principal};
pub use reserved::{RESERVED_NAME_REASON, SYSTEM_ORGANIZATION, is_reserved_name};
pub use resource::{CLUSTER_NAME, Resource, ResourceType};
pub use token::token_hmac;
