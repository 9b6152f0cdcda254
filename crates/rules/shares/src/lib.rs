//! The delivery state of share groups (KIP-932), without I/O.
//!
//! The leader of a topic partition keeps the locks and delivery counts of each group in a share partition. It stores
//! them as [`StateBatch`]es with the share coordinator. Membership and assignment are in the `groups` crate.

pub mod coordinator;
pub mod partition;
mod state_batch;

pub use state_batch::{DeliveryState, StateBatch};
