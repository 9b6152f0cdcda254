//! `Timer`: the scheduled work of a group coordinator.

use types::Str;

/// All timers of a coordinator.
pub(crate) type Timers = state_machine::Timers<Timer>;

/// The action of a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The join phase of this group ends.
    Join(Str),
    /// Members of this group that have not synced are dropped.
    Sync(Str),
    /// The session of this member or pending member has expired.
    Session { group: Str, member: Str },
    /// This member of a consumer group has not revoked its partitions within its rebalance timeout.
    Revocation { group: Str, member: Str },
    /// This classic member of a consumer group must have rejoined by now.
    ClassicJoin { group: Str, member: Str },
    /// This classic member of a consumer group must have synced by now.
    ClassicSync { group: Str, member: Str },
    /// Reconciles this consumer group, and responds to its held heartbeats, whose responses wait for a change.
    Consumers(Str),
    /// Responds to this member's held heartbeat.
    HeldHeartbeat { group: Str, member: Str },
    /// The session of this member of a streams group has expired.
    StreamsSession { group: Str, member: Str },
    /// This member of a streams group has not revoked its tasks within its rebalance timeout.
    StreamsRevocation { group: Str, member: Str },
    /// The session of this member of a share group has expired.
    ShareSession { group: Str, member: Str },
    /// The share state of this group is initialized or deleted where needed.
    ShareState(Str),
    /// This share group forgets the topics that were deleted.
    ShareTopicsDeleted(Str),
    /// Expired offsets and abandoned groups are removed.
    Cleanup,
    /// The rest of the groups that are being deleted is removed.
    Deletions,
    /// The rest of the offsets of deleted topics is removed.
    DeletedTopics,
}
