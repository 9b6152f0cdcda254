//! Workers in the test's process, against a broker in the same process, driven through their REST API.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod conditions;
mod counter;
mod group;
mod harness;
mod history;
mod keys;
mod metrics;
mod rest;
mod security;
mod stopping;
mod takeover;
mod unserved;
