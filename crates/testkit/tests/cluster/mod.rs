//! Clusters of several nodes in one process, over loopback TCP.

mod activity;
mod bad_input;
mod client_views;
mod clients;
mod controller_only;
mod coordinators;
mod disks;
mod elections;
pub(crate) mod forwarding;
mod lag;
mod librdkafka_restarts;
mod listeners;
mod logs;
mod offsets;
mod peer_limits;
mod probes;
mod problems;
mod quorum;
mod racks;
mod reasons;
mod removed_replicas;
mod replication;
pub(crate) mod secured;
mod silent_brokers;
mod support;
mod throttles;
mod voters;
