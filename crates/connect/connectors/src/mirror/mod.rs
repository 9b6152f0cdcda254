//! MirrorMaker 2: copies topics and group offsets from one Kafka cluster to another.
//!
//! ```text
//!  source.rs ──records──▶ target topic        runs.rs: which source offsets became which target offsets
//!      └──runs──▶ offset-syncs topic ──▶ checkpoint.rs ──▶ checkpoints topic, and the groups on the target
//! ```

mod checkpoint;
mod flow;
mod heartbeat;
mod keys;
mod origins;
mod process;
mod runs;
mod source;
mod target;
mod wire;

pub(crate) use checkpoint::MirrorCheckpoint;
pub(crate) use heartbeat::MirrorHeartbeat;
pub use process::{MirrorWorker, mirror_workers};
pub(crate) use source::MirrorSource;
