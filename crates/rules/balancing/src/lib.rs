//! Decides which replicas move. It does no I/O, and the same input always gives the same result.

pub mod balancer;
pub mod directories;
pub mod plan;
pub mod space;
