//! The files that hold cluster metadata outside the metadata log: snapshots, and what `vltava format` writes into a new
//! log directory.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod checkpoint;
pub mod format;
pub mod format_scram;
