//! Tests that drive the coordinator, and check its records, responses and marker orders.

mod commands;
mod ends;
mod fencing;
mod model;
mod partitions;
mod play;
mod producer_ids;
mod queries;
mod rest;
