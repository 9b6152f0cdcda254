//! Streams groups (KIP-1071): the coordinator derives tasks from the members' topology and assigns them.
//!
//! ```text
//!  heartbeat.rs ─▶ request.rs    validates the request
//!       ├────────▶ topology.rs   task counts and internal topics ─▶ epoch + 1
//!       ├────────▶ target.rs     the target assignment, by the sticky assignor
//!       └────────▶ reconcile.rs  the member's next step ─▶ response.rs
//!  records ◀────── context.rs    record.rs, member.rs, group.rs: the durable state
//! ```
//!
//! An active task never has two owners, and a process never has a task twice. Only heartbeats compute assignments, and
//! no heartbeat is delayed: members of a group that is changing get a short heartbeat interval instead.

mod context;
mod describe;
mod group;
mod heartbeat;
mod leave;
mod member;
mod offsets;
mod options;
mod reconcile;
mod record;
mod request;
mod response;
mod static_member;
mod target;
mod topology;

pub(crate) use context::LiveStreamsGroup;
pub use describe::{StreamsGroupDescription, StreamsMemberDescription};
pub use group::{StreamsGroup, StreamsGroupState};
pub use member::{Task, TaskSets};
pub(crate) use offsets::TasksSince;
pub use options::StreamsOptions;
pub use record::StreamsRecord;
pub use request::StreamsHeartbeat;
pub use response::{EndpointPartitions, StreamsHeartbeatAnswer, StreamsStatus};
