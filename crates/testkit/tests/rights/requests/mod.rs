//! The requests of the table, each ready to be sent: what it names is there, and what it would change is left as it is where the API has a way to
//! say so.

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
