//! `Timer`: what a coordinator of groups is to do when its time has come.

use types::Str;

/// All that it is to do.
pub(crate) type Timers = machine::Timers<Timer>;

/// What happens when the time has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The join phase of this group ends.
    Join(Str),
    /// Members of this group that have not synced are dropped.
    Sync(Str),
    /// This member, or this pending member, was not heard of for its session timeout.
    Session { group: Str, member: Str },
    /// This member of a consumer group must have given up by now what it was asked to.
    Revocation { group: Str, member: Str },
    /// This classic member of a consumer group must have rejoined by now.
    ClassicJoin { group: Str, member: Str },
    /// The same, synced.
    ClassicSync { group: Str, member: Str },
    /// This consumer group is brought up to date, and its members that wait hear of it.
    Consumers(Str),
    /// The held heartbeat of this member is answered.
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
