//! Groups of the classic protocol: members join, the leader assigns, and all send heartbeats until the membership
//! changes.
//!
//! ```text
//!            join                 all rejoined, or time is up          leader synced
//!   Empty ─────────> Preparing ──────────────────────────> Completing ───────────────> Stable
//!     ^              Rebalance <──────────────────────────  Rebalance                    │
//!     └──────────────────┘ ^        join, leave, silence                                 │
//!      all have left       └─────────────────────────────────────────────────────────────┘
//! ```
//!
//! The members' protocol metadata is opaque, so consumers, Connect workers and schema registries are treated alike.
//!
//! The first generation waits until no member has joined for `group.initial.rebalance.delay.ms`, and at least 3 ms.
//! Otherwise early members would learn of later ones only at their first heartbeat.

mod context;
mod group;
mod heartbeat;
mod join;
mod leave;
mod member;
mod members;
mod pending;
mod rebalance;
mod session;
mod state;
mod static_member;
mod subscription;
mod sync;

pub(crate) use context::GroupContext;
pub(crate) use group::ClassicGroup;
pub use heartbeat::Heartbeat;
pub use join::{JoinAnswer, JoinGroup, JoinedMember, new_member_id};
pub use leave::{LeaveAnswer, LeaveGroup, LeavingMember, LeftMember};
pub use state::GroupState;
pub use sync::{SyncAnswer, SyncGroup};

/// The protocol type of consumers. Only its metadata is parsed, to find the topics that a group reads.
pub(crate) const CONSUMER: &str = "consumer";
