//! The commands that start a server process or work on its files: `serve`, `format`, `restore`, `quorum repair`, `log`,
//! `dev`, and the commands of Connect, the Schema Registry, the REST proxy and the Iceberg tables. They assemble a
//! process from files, environment variables and flags.

pub mod dev;
pub mod format;
pub mod log;
#[cfg(feature = "proxy")]
pub mod proxy;
#[cfg(feature = "registry")]
pub mod registry;
pub mod repair;
pub mod restore;
pub mod serve;
// Each of these services uses a part that the others do not need.
#[cfg_attr(not(all(feature = "connect", feature = "console", feature = "proxy")), allow(dead_code))]
mod service;
mod silent_owner;
pub mod store_check;
#[cfg(feature = "tables")]
pub mod tables;
#[cfg(feature = "connect")]
pub mod worker;
