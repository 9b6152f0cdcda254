//! Estimates the memory of the members of a group of the consumer protocol: their metadata and their assignments.
//!
//! A member's *target* is its part of the target assignment: the partitions that it owns once the rebalance is over.

use types::Str;

use super::member::ConsumerMember;
use super::partitions::{HeldPartitions, Partitions};
use super::regex::ResolvedRegex;

/// A member with its session and timers, excluding its strings.
const MEMBER_BYTES: usize = 1_024;
/// A text in a set or a list.
const TEXT_BYTES: usize = 64;
/// A topic's partition set, excluding the partitions.
const TOPIC_BYTES: usize = 192;
/// An owned partition, with its entry in the group's owner counts.
const HELD_BYTES: usize = 64;
/// A partition in a target.
const WANTED_BYTES: usize = 8;
/// A topic for each member that reads it by a pattern, while a target is computed.
pub(super) const MATCHED_BYTES: usize = 24;

/// The estimated bytes of a member's metadata. Its partitions are counted by `of_held` and `of_target`.
pub(super) fn of_member(id: &Str, member: &ConsumerMember) -> usize {
    let text = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
    // Only a member that uses the classic protocol has these: the protocols of its JoinGroup request, each with its
    // name and its encoded subscription.
    let protocols = member.classic.iter().flat_map(|classic| &classic.protocols);
    MEMBER_BYTES
        + id.len()
        + member.client_id.len()
        + member.client_host.len()
        + text(&member.instance_id)
        + text(&member.rack_id)
        + text(&member.regex)
        + text(&member.assignor)
        + member.topics.iter().map(|topic| TEXT_BYTES + topic.len()).sum::<usize>()
        + protocols.map(|(name, metadata)| TEXT_BYTES + name.len() + metadata.len()).sum::<usize>()
}

/// The memory of a member's owned partitions.
pub(super) fn of_held(member: &ConsumerMember) -> usize {
    let partitions = |held: &HeldPartitions| -> usize { held.values().map(|numbers| numbers.len()).sum() };
    // The estimate does not grow during a revocation, because revoking must never need memory.
    let only_revoking = member.revoking.keys().filter(|topic| !member.assigned.contains_key(topic));
    let topics = member.assigned.len() + only_revoking.count();
    topics * TOPIC_BYTES + (partitions(&member.assigned) + partitions(&member.revoking)) * HELD_BYTES
}

/// The memory of a member's target.
pub(super) fn of_target(target: &Partitions) -> usize {
    target.values().map(|numbers| TOPIC_BYTES + numbers.len() * WANTED_BYTES).sum()
}

/// The memory that a member's partitions will take when it has reached its target.
pub(super) fn of_promised(target: &Partitions) -> usize {
    target.values().map(|numbers| TOPIC_BYTES + numbers.len() * HELD_BYTES).sum()
}

/// A pattern with its topics.
pub(super) fn of_pattern(pattern: &Str, resolved: &ResolvedRegex) -> usize {
    TEXT_BYTES + pattern.len() + resolved.topics.iter().map(|topic| TEXT_BYTES + topic.len()).sum::<usize>()
}
