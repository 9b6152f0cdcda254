//! The connectors against real servers on loopback.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests use real files, processes and time")]

mod postgres;
mod servers;
