//! The tests of the crate's public interface.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod acceptance;
mod arbitrary;
mod client;
mod codecs;
mod exact;
mod generated;
mod schemas;
mod vectors;
