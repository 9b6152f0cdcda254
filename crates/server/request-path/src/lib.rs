//! The path of every request, and the handlers that run for each batch of records.
//!
//! ```text
//!  socket ─▶ net::Connection ─▶ router ─▶ api/serve ─▶ api/<family>/<api> ─▶ partition ─▶ storage::Log
//!                                             │                              coordinator ─▶ groups (ledger) ─▶ partition
//!                                             └──────▶ the other APIs, in `broker`
//! ```
//!
//! This crate is optimized in every profile but `dev`, so each line adds to the first build. A handler belongs here
//! only if a steady load of producers and consumers calls it all the time.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod api;
mod layout;
pub mod removed_versions;
pub mod request;
pub mod router;
