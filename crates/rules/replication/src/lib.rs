//! Replication of one partition, without I/O: the leader's high watermark and ISR, and the follower's fetch session.
//!
//! ```text
//!   log start ........ high watermark ........ log end
//!                      └ the lowest log end offset in the ISR
//! ```
//!
//! The high watermark never decreases under one leader. It does not move while the ISR is smaller than
//! `min.insync.replicas` (KIP-101, KIP-207, KIP-227, KIP-497, KIP-903, KIP-966).

mod follower;
mod isr;
mod leader;

pub use follower::{FetchSession, Position, SessionFetch, truncation_offset};
pub use isr::{IsrChange, IsrReason};
pub use leader::{Follower, FollowerFetch, Leader, LeaderView};
