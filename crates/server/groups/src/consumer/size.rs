//! About what members of a group of the consumer protocol take in memory: what they say, and what they are given for it.

use types::Str;

use super::member::ConsumerMember;
use super::partitions::{HeldPartitions, Partitions};
use super::regex::ResolvedRegex;

/// A member without texts, its session and its timers included.
const MEMBER_BYTES: usize = 1_024;
/// A text in a set or a list.
const TEXT_BYTES: usize = 64;
/// The partitions of one topic, without them.
const TOPIC_BYTES: usize = 192;
/// A partition that a member holds, and the group's note of who holds it.
const HELD_BYTES: usize = 64;
/// A partition that a member shall have.
const WANTED_BYTES: usize = 8;
/// A topic for each member that reads it by a pattern, while a target is computed.
pub(super) const MATCHED_BYTES: usize = 24;

/// What a member says of itself.
pub(super) fn of_member(id: &Str, member: &ConsumerMember) -> usize {
    let text = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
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

/// What a member holds.
pub(super) fn of_held(member: &ConsumerMember) -> usize {
    let partitions = |held: &HeldPartitions| -> usize { held.values().map(|numbers| numbers.len()).sum() };
    // As much while it gives a part up as before: giving up must never need memory.
    let topics = member.assigned.len() + member.revoking.keys().filter(|it| !member.assigned.contains_key(it)).count();
    topics * TOPIC_BYTES + (partitions(&member.assigned) + partitions(&member.revoking)) * HELD_BYTES
}

/// What a member shall have.
pub(super) fn of_target(target: &Partitions) -> usize {
    target.values().map(|numbers| TOPIC_BYTES + numbers.len() * WANTED_BYTES).sum()
}

/// What a member will hold when it has reached its target.
pub(super) fn of_promised(target: &Partitions) -> usize {
    target.values().map(|numbers| TOPIC_BYTES + numbers.len() * HELD_BYTES).sum()
}

/// A pattern with its topics.
pub(super) fn of_pattern(pattern: &Str, resolved: &ResolvedRegex) -> usize {
    TEXT_BYTES + pattern.len() + resolved.topics.iter().map(|topic| TEXT_BYTES + topic.len()).sum::<usize>()
}
