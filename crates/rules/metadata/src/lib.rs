//! The cluster's metadata as a ledger, a state machine that is rebuilt from its log: image, records and controller.
//!
//! - `image` is the state in the log of `__cluster_metadata`: an immutable value that shares its parts with its
//!   predecessors. Only `ClusterImage::apply` changes it, `Changes::between` compares two, and
//!   `ClusterImage::to_records` turns one into a snapshot.
//! - `controller` is a `state_machine::Ledger`. Each command has its own file, reads the image and returns records.
//! - `features` is the table of metadata versions and of the other features.
//! - `private_features` finds the nodes that would ignore one of Vltava's own security rules.
//! - `state` lists every kind of state in a cluster, and what a restore or a mirror does with it.
//!
//! This crate uses no clock, disk or socket.

pub mod controller;
pub mod features;
pub mod image;
pub mod private_features;
mod refusal;
pub mod state;

pub use controller::{Answer, Command, Controller, ControllerOptions, Soft};
pub use features::MetadataVersion;
pub use image::{Changes, ClusterImage, ConfigResource, InvalidRecord};
pub use refusal::Refusal;
