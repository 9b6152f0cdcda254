//! The background work on a broker's logs: compaction, the scan for corruption and its repair, and moves between
//! directories.
//!
//! This crate decides what to do and when. The loops over batches and records are in `storage`.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod compaction;
pub mod log_manager;
pub mod moves;
pub mod pace;
pub mod scrub;
