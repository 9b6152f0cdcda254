//! Share groups (KIP-932): membership and assignment. The delivery state is in the `shares` crate.
//!
//! ```text
//!  heartbeat.rs ─▶ epoch + 1 ─▶ assignor.rs ─▶ the member gets its target at once
//!  state.rs     ─▶ an order to the driver: initialize or delete share state ─▶ its result
//!  offsets.rs   ─▶ the same orders, for administrators
//!  carried.rs   ─▶ the same orders, for a restore or a mirror
//!  records ◀── context.rs     record.rs, group.rs: the durable state
//! ```
//!
//! A partition is assigned only after its share state is initialized. Members may share a partition, so there is no
//! revocation step.

mod assignor;
mod carried;
mod command;
mod context;
mod group;
mod heartbeat;
mod offsets;
mod record;
mod state;

pub use carried::{CarriedOffsets, CarriedTopic};
pub use command::{ShareAnswer, ShareCommand, ShareHeartbeat, ShareOptions};
pub(crate) use context::LiveShareGroup;
pub use group::{ShareAssignment, ShareGroup, ShareMember};
pub use record::ShareRecord;
pub use state::{StateChange, StateFailures, StateOrder};
