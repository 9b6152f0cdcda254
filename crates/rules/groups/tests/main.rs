//! The crate's integration tests. They are one binary, so that they compile and link once.

mod consumer;
mod coordinator;
