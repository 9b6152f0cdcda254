//! The drivers of the group, transaction and share coordinators, and of the share partitions that this broker leads.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod coordinator;
pub mod share_partitions;
pub mod survey;
