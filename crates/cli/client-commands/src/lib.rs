//! Vltava's own client commands.
//!
//! `vltava <noun> <subcommand>` is `<noun>/<subcommand>.rs`, or `<noun>.rs` for a small family. A subcommand calls the
//! client library and returns a report, which is printed as text or as JSON. The other public items are shared with
//! `kafka-tools`.

pub mod acls;
pub mod api_versions;
pub mod bench;
pub mod certs;
pub mod clients;
pub mod cluster;
pub mod completion;
pub mod conditions;
pub mod configs;
mod csv;
#[cfg(feature = "registry")]
pub mod demo;
pub mod features;
pub mod groups;
mod hidden;
mod load;
pub mod logdirs;
pub mod manifests;
pub mod mirrors;
pub mod ownership;
pub mod partitions;
pub mod produce_consume;
pub mod profile;
pub mod quorum;
pub mod quotas;
#[cfg(feature = "registry")]
pub mod schemas;
pub mod setup;
#[cfg(feature = "sql")]
pub mod sql;
pub mod tokens;
pub mod top;
pub mod topics;
pub mod transactions;
mod usage;
pub mod users;
