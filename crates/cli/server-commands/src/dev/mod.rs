//! `vltava dev cluster`: several nodes on one machine.

mod cluster;
mod layout;
mod nodes;

pub use cluster::Cluster;
