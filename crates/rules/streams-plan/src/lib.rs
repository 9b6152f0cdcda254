//! Plans a stream processing application as Kafka's streams groups (KIP-1071) do. The group coordinator calls these
//! functions, and so does the leader of a classic group on brokers that lack streams groups.
//!
//! [`plan`] derives the number of tasks and the partition counts of internal topics. [`assign`] distributes the tasks.

mod assignor;
mod topics;

pub use assignor::{Assignment, Member, TaskId, assign};
pub use topics::{InternalTopic, Plan, PlanError, Subtopology, Tasks, plan};
