//! Brokers inside the test's own process, and other test support.
//!
//! [`TestBroker`] starts in milliseconds on free ports, with its files in memory or in a temporary directory.
//! [`TestCluster`] runs several nodes, and stops, kills and restarts each. After [`simulate`], both run in virtual
//! time. [`TransactionalProducer`] sends the requests of a transaction as a client library does. [`IdentityProvider`]
//! signs tokens and serves its keys. [`wait_until`] polls for a result until the shared [`DEADLINE`]. [`skipped`]
//! reports a test that cannot run on this machine. [`on_terminal`] captures what a program prints to a terminal.
//! [`history`] records the clients' operations and finds anomalies; [`Proxy`] cuts their connections. [`Network`] puts
//! real processes into network namespaces and partitions them. [`Client`] sends requests to any broker, one at a time
//! or pipelined, in the version that the test names.

#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

mod broker;
mod certificates;
mod client;
mod closed_port;
mod cluster;
mod eventually;
pub mod history;
mod identity_provider;
mod network;
mod own_process;
mod process;
mod programs;
mod proxy;
mod records;
mod schema_registry;
mod signing_key;
mod skipped;
mod small_disk;
mod sockets;
mod stalls;
mod terminal;
mod transactions;
mod virtual_time;

pub use broker::TestBroker;
pub use certificates::Authority;
pub use client::{Client, ClientError};
pub use closed_port::ClosedPort;
pub use cluster::{ClusterBuilder, FIRST_CONTROLLER, Role, TestCluster};
pub use eventually::{DEADLINE, eventually, eventually_eq, in_time, wait_until};
pub use identity_provider::{AUDIENCE, ISSUER, IdentityProvider};
pub use network::{Block, Host, Network};
pub use own_process::ran_in_own_process;
pub use process::{BrokerProcess, free_port};
pub use programs::{librdkafka_python, send_signal};
pub use proxy::Proxy;
pub use records::{committed_values, produce_request, records_of, values_of};
pub use schema_registry::TestRegistry;
pub use signing_key::{SigningKey, jwk_set};
pub use skipped::skipped;
pub use small_disk::SmallDisk;
pub use sockets::{Listener, Socket, connect};
pub use stalls::{short_timeout_ms, stall_allowance_ms};
pub use terminal::on_terminal;
pub use transactions::{MARKER_WAIT, TransactionalProducer, Trouble, Versions};
pub use virtual_time::{external_cluster, now_ms, simulate, unique};
