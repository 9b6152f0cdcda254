//! Consumer groups and their offsets as a ledger: one `GroupCoordinator` per partition of `__consumer_offsets`.
//!
//! ```text
//!  Command ──> DecisionContext ────────> classic/{join,sync,heartbeat,leave}.rs   membership of classic groups
//!              (coordinator.rs)          offsets/{commit,fetch,delete,expire}.rs  committed offsets
//!                                        consumer/                                groups that the coordinator assigns
//!                                        streams/                                 streams groups (KIP-1071)
//!                                        share/                                   share groups (KIP-932)
//!                                        {describe,list,delete_groups}.rs         administrative requests
//!  Record  ──> GroupCoordinator::apply ──> stored.rs, offsets/                    the durable state
//! ```
//!
//! The durable state is in the log: a group's last persisted generation (`StoredGroup`) and its offsets. `Soft` has the
//! rest, in memory only: state machines, waiting requests, sessions and timers. It holds only *live* groups, which
//! have members or pending members. An empty group exists only as its record until the next join.
//!
//! The *driver* is the broker's code that runs the coordinator. A *decision* is the handling of one request or timeout.
//! The driver must follow these rules:
//! - It applies the records of a decision before it requests the next one.
//! - It sends a response when all earlier appends are committed, even if the response's own decision wrote nothing. A
//!   follower that syncs right after the leader sees state whose record may not be committed yet.
//! - When an append fails or the partition moves away, `Soft::abandon` fails all waiting requests, and
//!   `GroupCoordinator::resume` rebuilds the soft state from the ledger.
//! - A held heartbeat blocks the later responses on its connection. A commit, join, sync or leave of the same member
//!   releases it; before any other request on that connection the driver sends `Command::ReleaseHeartbeat`.

mod batch_size;
mod budget;
mod census;
mod classic;
mod codec;
mod command;
mod consumer;
mod coordinator;
mod delete_groups;
mod describe;
mod events;
mod holding;
mod list;
mod offsets;
mod options;
mod overview;
mod record;
mod share;
mod soft;
mod stored;
mod streams;
mod tally;
mod timers;
mod usage;

pub use census::Census;
pub use classic::{
    GroupState, Heartbeat, JoinAnswer, JoinGroup, JoinedMember, LeaveAnswer, LeaveGroup, LeavingMember, LeftMember,
    SyncAnswer, SyncGroup, new_member_id,
};
pub use codec::CodecError;
pub use command::{Answer, Command};
pub use consumer::{
    AssignmentSpec, Assignor, ClassicMember, ConsumerEntry, ConsumerGroup, ConsumerGroupDescription,
    ConsumerGroupState, ConsumerHeartbeat, ConsumerHeartbeatAnswer, ConsumerMember, ConsumerMemberDescription,
    ConsumerOptions, ConsumerRecord, DescribeConsumerGroups, HeldPartitions, MemberSpec, MemberState, MigrationPolicy,
    Partitions, ResolvedRegex, TopicFacts, TopicView, Topics, Viewer,
};
pub use coordinator::GroupCoordinator;
pub use delete_groups::{DeleteGroups, DeletedGroup};
pub use describe::{DescribeGroups, DescribedGroup, DescribedMember};
pub use events::{EventKind, GroupEvent, MemberClient, RebalanceReason, Timeout};
pub use list::{GroupType, ListGroups, ListedGroup};
pub use offsets::{
    CommitOffsets, CommitPartition, CommitTopic, CommittedTopic, DeleteOffsets, DeleteOffsetsAnswer, DeletedOffsets,
    DeletedTopic, FetchGroup, FetchOffsets, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic,
    OffsetAndMetadata, PartitionResult,
};
pub use options::GroupOptions;
pub use record::{GroupRecord, Producer};
pub use share::{
    CarriedOffsets, CarriedTopic, ShareAnswer, ShareAssignment, ShareCommand, ShareGroup, ShareHeartbeat, ShareMember,
    ShareOptions, ShareRecord, StateChange, StateFailures, StateOrder,
};
pub use soft::Soft;
pub use stored::{StoredGroup, StoredMember};
pub use streams::{
    EndpointPartitions, StreamsGroup, StreamsGroupDescription, StreamsGroupState, StreamsHeartbeat,
    StreamsHeartbeatAnswer, StreamsMemberDescription, StreamsOptions, StreamsRecord, StreamsStatus, Task, TaskSets,
};
pub use tally::Tally;
pub use usage::Usage;

/// The records and responses of one decision of the coordinator.
pub type Decision = state_machine::Decision<GroupRecord, Answer>;
