//! Clusters of several nodes in one process, over loopback TCP.

mod bad_input;
mod clients;
mod controller_only;
mod coordinators;
mod elections;
mod forwarding;
mod logs;
mod probes;
mod quorum;
mod replication;
mod secured;
mod support;
