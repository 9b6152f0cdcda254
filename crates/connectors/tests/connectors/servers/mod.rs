//! The servers that the tests start.

pub mod postgres;
