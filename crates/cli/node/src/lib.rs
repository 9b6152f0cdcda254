//! Assembles a process from files, environment variables and flags: a node with its services, a development cluster,
//! a Connect worker or a Schema Registry.

pub mod dev;
pub mod format;
pub mod registry;
pub mod restore;
pub mod serve;
mod service;
pub mod store_check;
pub mod worker;
