//! `GroupOptions`: the settings of a coordinator, with Kafka's defaults, and the limits of what it keeps in memory.

use std::sync::Arc;

use batch::{Codec, Compression, DecompressionLimit};
use state_machine::SharedMap;
use types::Str;

use crate::holding::Holding;
use crate::{ConsumerOptions, ShareOptions, StreamsOptions};

/// The settings of a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupOptions {
    /// `group.min.session.timeout.ms`: a join with a shorter timeout is rejected.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: a join with a longer timeout is rejected.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: members of one group.
    pub max_group_size: usize,
    /// A new member whose join does not complete within this time is removed, because its client may be gone.
    pub new_member_join_timeout_ms: i32,
    /// Groups of the consumer protocol.
    pub consumer: ConsumerOptions,
    /// The same for groups that have settings of their own.
    pub consumer_of_group: Arc<SharedMap<Str, ConsumerOptions>>,
    /// Streams groups.
    pub streams: StreamsOptions,
    /// The same for groups that have settings of their own.
    pub streams_of_group: Arc<SharedMap<Str, StreamsOptions>>,
    /// Share groups.
    pub share: ShareOptions,
    /// The same for groups that have settings of their own.
    pub share_of_group: Arc<SharedMap<Str, ShareOptions>>,
    /// `vltava.heartbeat.hold.ms`: the longest delay of a heartbeat response for clients other than `vltava-client`; 0
    /// for none.
    pub heartbeat_hold_ms: i32,
    /// The same for groups that have settings of their own.
    pub heartbeat_hold_ms_of_group: Arc<SharedMap<Str, i32>>,
    /// `offset.metadata.max.bytes`: the longest metadata of a committed offset, in UTF-16 units as Kafka counts them.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes` in milliseconds: how long offsets outlive their group's last member or their commit.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: how often expired offsets and abandoned groups are looked for.
    pub retention_check_interval_ms: i64,
    /// `max.message.bytes` of the offsets topic: the maximum size, after compression, of the batch that one request or
    /// timeout writes.
    pub max_record_bytes: usize,
    /// `offsets.topic.compression.codec`.
    pub codec: Codec,
    /// `compression.type` of the offsets topic, unless it is `producer`. It takes precedence over `codec`.
    pub topic_compression: Option<Compression>,
    /// Groups in one partition of the offsets topic; more are rejected with POLICY_VIOLATION.
    pub max_groups: usize,
    /// Groups of all coordinators that share a [`Usage`](crate::Usage); more are rejected in the same way.
    pub max_groups_of_node: usize,
    /// The memory limit for the members of those groups, with their metadata and assignments. A join that would exceed
    /// it fails with GROUP_MAX_SIZE_REACHED. Other requests may get a retriable error instead.
    pub max_member_bytes: usize,
    /// The memory limit for the offsets and names of those groups. Beyond it, new groups and offsets fail with
    /// POLICY_VIOLATION.
    pub max_offset_bytes: usize,
    /// Member ids of one group that were handed out and not used yet; more are rejected with GROUP_MAX_SIZE_REACHED.
    pub max_pending_members: usize,
    /// The maximum number of unfinished DeleteGroups requests. Further ones fail with a retriable error.
    pub max_pending_deletions: usize,
    /// The maximum number of deleted topics whose offsets wait for removal. The offsets of further topics are left to
    /// expire.
    pub max_deleted_topics: usize,
}

impl Default for GroupOptions {
    fn default() -> Self {
        GroupOptions {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_group_size: i32::MAX as usize,
            new_member_join_timeout_ms: 300_000,
            consumer: ConsumerOptions::default(),
            consumer_of_group: Arc::default(),
            streams: StreamsOptions::default(),
            streams_of_group: Arc::default(),
            share: ShareOptions::default(),
            share_of_group: Arc::default(),
            heartbeat_hold_ms: 0,
            heartbeat_hold_ms_of_group: Arc::default(),
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 10_080 * 60_000,
            retention_check_interval_ms: 600_000,
            max_record_bytes: 1_048_588,
            codec: Codec::None,
            topic_compression: None,
            max_groups: 1_000_000,
            max_groups_of_node: 1_000_000,
            max_member_bytes: 256 * 1024 * 1024,
            max_offset_bytes: 1024 * 1024 * 1024,
            max_pending_members: 10_000,
            max_pending_deletions: 1_000,
            max_deleted_topics: 100_000,
        }
    }
}

impl GroupOptions {
    /// How the batches of the offsets topic are compressed.
    pub fn compression(&self) -> Compression {
        self.topic_compression.unwrap_or(Compression::new(self.codec))
    }

    /// The maximum size of one decision's batch before compression. A batch of this size can always be loaded again. A
    /// decision is the handling of one request or timeout.
    pub(crate) fn max_uncompressed_bytes(&self) -> usize {
        if self.compression().codec() == Codec::None {
            return self.max_record_bytes;
        }
        // A compressed batch may expand up to the memory limit for members, but never beyond what readers always
        // decompress.
        let loadable = DecompressionLimit::ALWAYS_ALLOWED_BYTES as usize;
        loadable.min(self.max_member_bytes.max(self.max_record_bytes))
    }

    /// The settings of a group of the consumer protocol.
    pub(crate) fn of_group(&self, group_id: &str) -> &ConsumerOptions {
        self.consumer_of_group.get(group_id).unwrap_or(&self.consumer)
    }

    /// Whether a member of this group may get held heartbeats and short intervals.
    /// A held heartbeat is one whose response is delayed until there is a change. `is_own_client` means
    /// `vltava-client`, which always may. `None` means that the member is treated as in Kafka.
    pub(crate) fn holding(&self, group_id: &str, is_own_client: bool) -> Option<Holding> {
        let configured_ms = self.heartbeat_hold_ms_of_group.get(group_id).unwrap_or(&self.heartbeat_hold_ms);
        Holding::of(is_own_client, *configured_ms)
    }

    /// The settings of a share group.
    pub(crate) fn of_share_group(&self, group_id: &str) -> &ShareOptions {
        self.share_of_group.get(group_id).unwrap_or(&self.share)
    }

    /// The settings of a streams group.
    pub(crate) fn of_streams_group(&self, group_id: &str) -> &StreamsOptions {
        self.streams_of_group.get(group_id).unwrap_or(&self.streams)
    }
}
