//! The requests of the table. Each names existing resources, and changes nothing if its API can express that.

pub mod access;
pub mod cluster;
pub mod configs;
pub mod groups;
pub mod records;
pub mod share_groups;
pub mod share_records;
pub mod topics;
pub mod transactions;

/// The partitions of the topic; a request that can name several names both.
pub const PARTITIONS: [i32; 2] = [0, 1];
