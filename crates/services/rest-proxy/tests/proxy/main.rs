//! Proxies against brokers in this process.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod consume;
mod events;
mod harness;
mod limits;
mod produce;
mod queues;
mod routes;
mod security;
