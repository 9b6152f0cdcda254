//! The replica core: partitions, their logs and roles, and their replication.
//!
//! `controller-client`, `log-upkeep` and the features `controller`, `coordinators`, `remote-storage` and `mirrors` build on
//! this crate, and it names none of them. Where it needs one, it declares a trait, and `broker` connects the two.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod cluster;
pub mod directories;
pub mod fetch_sessions;
pub mod fetchers;
pub mod memory;
pub mod metrics;
pub mod mirror_state;
pub mod partition;
pub mod peers;
pub mod quotas;
pub mod schemas;
