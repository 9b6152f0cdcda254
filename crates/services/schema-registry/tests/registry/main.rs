//! The registry against a broker in the test's process.

mod api;
mod harness;
mod history;
mod nodes;
mod security;
mod speed;
mod topic;
