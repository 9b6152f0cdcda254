//! The basic types that all crates share: ids, offsets, epochs, topic names, error codes and the backoff.

mod backoff;
pub mod canary;
pub mod coordinator_key;
mod error_code;
mod shared_map;
mod sort;
#[doc(hidden)]
pub mod test_size;
mod text;
mod topic;
mod uuid;

pub use backoff::Backoff;
pub use coordinator_key::java_hash;
pub use error_code::ErrorCode;
#[doc(hidden)]
pub use shared_map::SharedMap;
pub use sort::SharedSort;
pub use text::Str;
pub use topic::{
    CHANGE_HISTORY, CLUSTER_METADATA, CONSUMER_OFFSETS, InvalidTopicName, MAX_TOPIC_NAME_LENGTH, REDRIVE_GROUP_PREFIX,
    SHARE_GROUP_STATE, TRANSACTION_STATE, TopicPartition, collides, is_internal, validate_topic_name,
};
pub use uuid::{InvalidUuid, Uuid};

/// A node's id: brokers and controllers share one namespace.
pub type NodeId = i32;
/// A record's position in its partition, from 0.
pub type Offset = i64;
/// A number that increases with each leader election of a partition.
pub type LeaderEpoch = i32;
/// A timestamp in milliseconds since 1970 UTC.
pub type TimestampMs = i64;

/// No leader, no node.
pub const NO_NODE: NodeId = -1;
/// No epoch known.
pub const NO_EPOCH: LeaderEpoch = -1;
/// No offset known.
pub const NO_OFFSET: Offset = -1;
/// No timestamp.
pub const NO_TIMESTAMP: TimestampMs = -1;
