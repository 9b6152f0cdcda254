//! The APIs that describe, create and delete topics.

pub(crate) mod auto_create;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delete_topics;
pub(crate) mod describe_topic_partitions;
pub(crate) mod listed_brokers;
pub(crate) mod metadata;
pub(crate) mod placement;
