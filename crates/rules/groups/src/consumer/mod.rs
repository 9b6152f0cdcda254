//! Groups of the consumer protocol (KIP-848): the coordinator assigns, and each member reconciles independently.
//!
//! ```text
//!  heartbeat ─▶ heartbeat.rs ── a member's changes ──▶ epoch + 1 ─▶ target.rs ─▶ assignors/
//!                    │                                                   the target assignment
//!                    └────────▶ reconcile.rs  the member's next assignment ─▶ respond, or hold it ─▶ refresh.rs
//!  records  ◀── draft.rs        record.rs, member.rs, group.rs: the durable state
//!  classic members in such a group: classic_members.rs · groups that change protocol: upgrade.rs, downgrade.rs
//! ```
//!
//! No partition belongs to two members. A partition is assigned only when it has no owner, and a member owns it until
//! it has confirmed the revocation or has been removed.
//!
//! A partition is free when no member has it assigned or pending revocation. That count does not depend on record
//! order, so a compacted log gives the same group. An upgrade or downgrade between the protocols rewrites the group in
//! one batch, and the generation continues as the epoch.

mod assignors;
mod classic_members;
mod codec;
mod consumer_protocol;
mod context;
mod describe;
mod downgrade;
mod draft;
mod group;
mod heartbeat;
mod leave;
mod live;
mod member;
mod offsets;
mod options;
mod partitions;
mod reconcile;
mod record;
mod refresh;
mod regex;
mod resume;
mod size;
mod state;
mod target;
mod topics;
mod upgrade;

pub use assignors::{AssignmentSpec, Assignor, MemberSpec};
pub(crate) use consumer_protocol::assignment;
pub use describe::{ConsumerGroupDescription, ConsumerMemberDescription, DescribeConsumerGroups};
pub use group::ConsumerGroup;
pub(crate) use heartbeat::Refusal;
pub use heartbeat::{ConsumerHeartbeat, ConsumerHeartbeatAnswer};
pub(crate) use live::LiveMembers;
pub use member::{ClassicMember, ConsumerMember, MemberState};
pub(crate) use offsets::HeldSince;
pub use options::{ConsumerOptions, MigrationPolicy};
pub(crate) use partitions::collect;
pub use partitions::{HeldPartitions, Partitions};
pub use record::{ConsumerEntry, ConsumerRecord};
pub use regex::{ResolvedRegex, Viewer};
pub use state::ConsumerGroupState;
pub(crate) use topics::NoTopics;
pub use topics::{TopicFacts, TopicView, Topics};
