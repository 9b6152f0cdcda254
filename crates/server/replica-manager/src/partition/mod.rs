//! A local replica of a partition: its log, its role, and the requests that wait for it.
//!
//! ```text
//!  produce ─▶ validate ─▶ leader? enough in sync? ─▶ log ─▶ high watermark ─▶ wake waiters
//!  fetch   ─▶ leader? epoch? diverged? ─▶ log up to the high watermark (or the last stable offset)
//! ```
//!
//! Diskless topics, mirrors and tiering act only at the points in `features`:
//!
//! | Point | Called from | What a feature does there |
//! |---|---|---|
//! | admit an append | `produce.rs` | A mirror rejects local writes. A diskless topic rejects them behind a backlog. |
//! | limit replication | `role.rs` | A diskless topic withholds records from the followers until their upload. |
//! | change role | `role.rs` | Uploads begin or end. A leader that missed a mirror's switch appends the final markers. |
//! | choose a read's source | `read.rs` | A tiered topic reads old offsets from the object store. |
//! | interpret and clean up the log | checks, lookups, compaction | A mirror's batches keep the source's gaps and epochs. |

mod ack_conditions;
mod ack_lease;
mod activity;
mod append_lease;
mod compacted_copy;
mod durability;
mod errors;
mod features;
mod follow;
pub mod gaps;
mod high_watermark;
mod integrity;
mod log_start;
mod lookups;
mod meter;
mod placement;
mod produce;
mod read;
mod read_data;
mod reconcile;
mod registry;
mod replica_fetches;
mod role;
mod truncation;
mod waiters;

pub use ack_conditions::Unacknowledged;
pub use activity::Activity;
pub use append_lease::Lease;
pub use durability::Durability;
pub use errors::{AppendError, ReadError};
pub use features::{Diskless, Mirrored, RemoteRead, RemoteReads, StoreContext, Tier, TierRules, Tiered, Uploads};
pub use integrity::Awaited;
pub use log_start::{LaterStart, LogStart};
pub use lookups::Found;
pub use meter::Measured;
pub use produce::{AppendedBatch, ProduceFrom, QueuedBatch, TopicRules};
pub use read::{Isolation, Read, ReadRequest};
pub use read_data::ReadData;
pub use registry::{LocalReplicas, Partitions, Topic};
pub use replica_fetches::{ChangedSlots, Subscription};
pub use role::{Replicas, Term};
pub use thread_handover::{Precedence, SyncTurns, Waiter, Waiters};
pub use waiters::Watch;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use runtime::Clock;
use storage::Log;
use thread_handover::{OffsetWaiters, SyncRequests};
use tokio::sync::mpsc::UnboundedSender;
use types::{NO_EPOCH, NO_NODE};

use role::Role;

/// What all partitions of a broker share.
#[derive(Debug)]
pub struct PartitionContext {
    pub clock: Clock,
    pub durability: Durability,
    pub sync_turns: SyncTurns<Arc<Partition>>,
    /// Gets a partition each time that its leader proposes an ISR change. A partition has one pending change at a time.
    pub isr_changes: UnboundedSender<Arc<Partition>>,
    pub activity: Arc<Activity>,
    /// Writes check this themselves, so no task visits the partitions when it expires.
    pub lease: Arc<Lease>,
    pub store: Arc<StoreContext>,
}

/// One replica on this node.
pub struct Partition {
    /// For the thread that runs an fsync.
    this: Weak<Partition>,
    name: types::TopicPartition,
    topic_id: types::Uuid,
    log: Arc<Log>,
    /// The index of its directory among `log.dirs`.
    directory: AtomicUsize,
    context: Arc<PartitionContext>,
    rules: ArcSwap<TopicRules>,
    /// Held for each write and each change of role; taken before `role`.
    write_gate: Mutex<()>,
    role: Mutex<Role>,
    placement: placement::Placement,
    meter: meter::Meter,
    features: features::Features,
    replica_fetches: replica_fetches::Subscribers,
    waiters: Waiters,
    /// Produce requests that wait for the high watermark. They check it under `role`.
    commits: OffsetWaiters,
    /// The end of the records that this process has acknowledged with `acks=1`.
    acks_1_end: AtomicI64,
    syncs: SyncRequests,
    damaged: AtomicBool,
    integrity: Mutex<integrity::Integrity>,
    truncations: truncation::Truncations,
    followed_start: log_start::FollowedStart,
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.name, f)
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.name)
    }
}

impl Partition {
    /// A replica that starts as a follower without a leader. `directory` is the index of its log's directory among
    /// `log.dirs`, and `rules` is what the topic's configuration says about appends.
    pub fn new(
        topic_id: types::Uuid,
        log: Arc<Log>,
        directory: usize,
        rules: Arc<TopicRules>,
        context: Arc<PartitionContext>,
    ) -> Arc<Partition> {
        // The leader determines a follower's log start offset, so local retention must delete nothing above it.
        log.set_follows_leader(true);
        Arc::new_cyclic(|this| Partition {
            this: this.clone(),
            name: log.partition().clone(),
            // The records up to this offset are from earlier processes, whose checkpointed high watermark can be stale.
            truncations: truncation::Truncations::new(log.log_end_offset()),
            followed_start: log_start::FollowedStart::default(),
            meter: meter::Meter::new(context.clock.monotonic()),
            topic_id,
            log,
            directory: AtomicUsize::new(directory),
            context,
            rules: ArcSwap::new(rules),
            write_gate: Mutex::default(),
            role: Mutex::new(Role::Follower { leader: NO_NODE, epoch: NO_EPOCH, last_term: None }),
            placement: placement::Placement::default(),
            features: features::Features::default(),
            replica_fetches: replica_fetches::Subscribers::default(),
            waiters: Waiters::default(),
            commits: OffsetWaiters::default(),
            acks_1_end: AtomicI64::new(0),
            syncs: SyncRequests::default(),
            damaged: AtomicBool::new(false),
            integrity: Mutex::default(),
        })
    }

    /// The topic's configuration has changed.
    pub fn set_rules(self: &Arc<Partition>, rules: Arc<TopicRules>) {
        self.update_isr_and_high_watermark(|leader| leader.set_min_in_sync(rules.min_in_sync));
        self.rules.store(rules);
    }

    /// `min.insync.replicas`.
    pub fn min_in_sync(&self) -> usize {
        self.rules.load().min_in_sync
    }

    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    pub fn topic_name(&self) -> &str {
        &self.name.topic
    }

    pub fn number(&self) -> i32 {
        self.name.partition
    }

    /// The index of its directory among `log.dirs`.
    pub fn directory(&self) -> usize {
        self.directory.load(Ordering::Acquire)
    }

    /// The log is in another directory from now on.
    pub fn set_directory(&self, index: usize) {
        self.directory.store(index, Ordering::Release);
    }

    pub fn topic_id(&self) -> types::Uuid {
        self.topic_id
    }

    /// The topic id and the partition number.
    pub fn key(&self) -> (types::Uuid, i32) {
        (self.topic_id, self.number())
    }

    pub fn waiters(&self) -> &Waiters {
        &self.waiters
    }
}
