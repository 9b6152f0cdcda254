//! A node's use of the cluster's metadata: the first checkpoint of a new directory, the effective configuration, and
//! its requests to the active controller, such as ISR changes, producer ids and internal topics.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod checkpoint;
pub mod controller_link;
pub mod format;
pub mod format_scram;
pub mod isr;
pub mod live_config;
pub mod producer_ids;
pub mod topic_client;
