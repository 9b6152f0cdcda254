//! The connectors against real servers on loopback.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests use real files, processes and time")]

mod http;
mod keys;
mod mirror;
mod mqtt;
mod postgres;
#[cfg(feature = "s3")]
mod s3;
mod search;
mod servers;
#[cfg_attr(not(feature = "s3"), allow(dead_code, reason = "optional connectors use the other helpers"))]
mod sinks;
#[cfg(all(feature = "mysql", feature = "sqlite"))]
mod sql;

/// The built-in connector with this short name.
fn connector(name: &str) -> std::sync::Arc<dyn connect_api::Connector> {
    vltava_connectors::all().into_iter().find(|it| it.description().aliases[0] == name).unwrap()
}
