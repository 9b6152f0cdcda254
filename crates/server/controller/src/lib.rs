//! The controller's driver: it runs the metadata quorum and the controller on this node, and tells the active
//! controller which nodes are silent or unfit.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

pub mod balancer;
pub mod detector;
pub mod fitness;
pub mod kraft;
