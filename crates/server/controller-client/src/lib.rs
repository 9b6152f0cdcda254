//! A node's requests to the active controller, such as ISR changes, producer ids and the creation of internal topics.
//! It also derives the node's effective configuration from what the controller has stored.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod controller_link;
pub mod isr;
pub mod live_config;
pub mod producer_ids;
pub mod topic_client;
