//! `GroupEvent`: rebalances and timeouts with their reasons. The coordinator does no I/O, so it collects them, and the
//! driver writes them to the log.
//!
//! The *driver* is the broker's code that runs the coordinator. The log here is the broker's own, not a topic.

use std::fmt;

use types::Str;

/// Events that are kept until the driver takes them. Further ones are dropped.
const MAX_EVENTS: usize = 10_000;

/// Something that happened to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEvent {
    /// The group.
    pub group_id: Str,
    /// The member that caused it, if one did.
    pub member_id: Option<Str>,
    /// What happened.
    pub kind: EventKind,
    /// The client of the member that caused a rebalance. A member id need not show it.
    pub client: Option<MemberClient>,
}

/// The client behind a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberClient {
    /// The client id.
    pub id: Str,
    /// "/" and the client's address.
    pub host: Str,
    /// A consumer's `max.poll.interval.ms`. Members of share groups send none.
    pub rebalance_timeout_ms: Option<i32>,
}

impl MemberClient {
    pub(crate) fn new(id: &Str, host: &Str, rebalance_timeout_ms: Option<i32>) -> MemberClient {
        MemberClient { id: id.clone(), host: host.clone(), rebalance_timeout_ms }
    }
}

/// What happened to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A classic group started to rebalance.
    ClassicRebalance {
        /// The generation that ends.
        generation: i32,
        /// Why it ends.
        reason: RebalanceReason,
    },
    /// The join phase of a classic group ended.
    NewGeneration {
        /// The generation that starts.
        generation: i32,
        /// The number of its members.
        members: usize,
    },
    /// A group of the consumer protocol raised its epoch.
    ConsumerRebalance {
        /// The new epoch.
        epoch: i32,
        /// Why it was raised.
        reason: RebalanceReason,
    },
    /// A streams group raised its epoch.
    StreamsRebalance {
        /// The new epoch.
        epoch: i32,
        /// Why it was raised.
        reason: RebalanceReason,
    },
    /// A share group raised its epoch.
    ShareRebalance {
        /// The new epoch.
        epoch: i32,
        /// Why it was raised.
        reason: RebalanceReason,
    },
    /// A member was removed because it missed a deadline.
    MemberTimedOut(Timeout),
}

/// Why a group rebalances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceReason {
    /// A new member joined.
    Joined,
    /// A member sent another subscription. In a classic group, any change of its protocols or their metadata counts.
    SubscriptionChanged,
    /// The leader of a classic group rejoined without a change, which it does when topic metadata changes.
    LeaderRejoined,
    /// A static member came back, and the generation cannot continue.
    StaticMemberReplaced,
    /// A member left, or an administrator removed it.
    Left,
    /// A member missed a deadline.
    TimedOut(Timeout),
    /// A subscribed topic was created, deleted or changed.
    TopicsChanged,
    /// The group has more members than `group.max.size`.
    TooManyMembers,
    /// The leader's assignment cannot be stored.
    AssignmentTooLarge,
    /// The number of standby replicas of a streams group changed.
    StandbysChanged,
}

/// The deadline that a member missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The session timeout.
    Session,
    /// The rebalance timeout, for JoinGroup.
    Join,
    /// The rebalance timeout, for SyncGroup.
    Sync,
    /// The rebalance timeout, for giving up partitions.
    Revocation,
}

impl fmt::Display for RebalanceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RebalanceReason::Joined => "the member joined",
            RebalanceReason::SubscriptionChanged => "the member changed its subscription or owned partitions",
            RebalanceReason::LeaderRejoined => "the group leader rejoined",
            RebalanceReason::StaticMemberReplaced => "the static member restarted",
            RebalanceReason::Left => "the member left",
            RebalanceReason::TimedOut(timeout) => return fmt::Display::fmt(timeout, f),
            RebalanceReason::TopicsChanged => "the subscribed topics changed",
            RebalanceReason::TooManyMembers => "the group has more members than group.max.size",
            RebalanceReason::AssignmentTooLarge => "the leader's assignment is too large to store",
            RebalanceReason::StandbysChanged => "the number of standby replicas changed",
        })
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Timeout::Session => "the member sent no heartbeat within its session timeout",
            Timeout::Join => "the member did not rejoin within the rebalance timeout",
            Timeout::Sync => "the member sent no SyncGroup within the rebalance timeout",
            Timeout::Revocation => "the member did not revoke its partitions within the rebalance timeout",
        })
    }
}

/// The events that the driver has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Events(Vec<GroupEvent>);

impl Events {
    pub(crate) fn push(&mut self, group_id: &str, member_id: Option<&str>, kind: EventKind) {
        if self.0.len() < MAX_EVENTS {
            let member_id = member_id.map(Str::from);
            self.0.push(GroupEvent { group_id: group_id.into(), member_id, kind, client: None });
        }
    }

    /// Adds the client to the latest event of this member.
    pub(crate) fn identify(&mut self, member_id: &str, client: Option<MemberClient>) {
        // A rebalance that completes at once is followed by its new generation, so the event is one of the last two.
        let mut latest = self.0.iter_mut().rev().take(2);
        if let Some(event) = latest.find(|event| event.member_id.as_deref() == Some(member_id)) {
            event.client = client;
        }
    }

    pub(crate) fn take(&mut self) -> Vec<GroupEvent> {
        std::mem::take(&mut self.0)
    }
}
