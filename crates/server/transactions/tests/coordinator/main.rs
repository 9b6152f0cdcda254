//! The coordinator as a driver plays it: what is asked, what stands in the log, what is answered, which markers are ordered.

mod commands;
mod ends;
mod fencing;
mod model;
mod partitions;
mod play;
mod producer_ids;
mod queries;
mod rest;
