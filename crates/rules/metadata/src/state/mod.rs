//! The cluster's state beside its records, and what a restore or a switch of clusters does with it.

pub mod all_topics;
pub mod lineage;
mod table;
mod topics;

pub use table::{Fate, KINDS, StateKind, manual};
pub use topics::{StateTopic, topics_of_group};
