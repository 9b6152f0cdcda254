//! Tiered topics, diskless topics, and the backup and restore of a cluster.
//!
//! `remote` has the catalog of remote segments and reads them. `tier` copies, compacts and deletes them. `wal` uploads
//! the newest records and the metadata, and rebuilds logs from the bucket.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod catalog_topic;
mod producer_ids;
pub mod remote;
pub mod tier;
pub mod topic_rules;
pub mod wal;
