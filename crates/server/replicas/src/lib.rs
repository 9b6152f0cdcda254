//! The replica core: partitions, their logs and roles, and the work that every broker does on them.
//!
//! The features `controller`, `coordinators`, `object-storage` and `mirrors` build on this crate, and it names none of
//! them. Where it needs one, it declares a trait, and `broker` connects the two.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod checkpoint;
pub mod cluster;
pub mod compaction;
pub mod controller_link;
pub mod coordinator_key;
pub mod directories;
pub mod fetch_sessions;
pub mod fetchers;
pub mod format;
pub mod format_scram;
pub mod isr;
pub mod live_config;
pub mod log_manager;
pub mod memory;
pub mod metrics;
pub mod mirror_state;
pub mod moves;
pub mod pace;
pub mod partition;
pub mod peers;
pub mod producer_ids;
pub mod quotas;
pub mod scrub;
pub mod topic_client;
