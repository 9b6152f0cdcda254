//! The state of a running node. [`node::Node`] has all of its parts, and every handler can reach it.
//!
//! Most of this crate runs once for a connection or a metadata change, so the profile `quick` does not optimize it. The
//! few functions that run for each request are `#[inline]`, which compiles them as part of `request-path`.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod activity;
pub mod authentication;
pub mod authorization;
mod load;
pub mod node;
pub mod telemetry;
