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
    let bytes = |held: &HeldPartitions| -> usize { held.values().map(|it| TOPIC_BYTES + it.len() * HELD_BYTES).sum() };
    bytes(&member.assigned) + bytes(&member.revoking)
}

/// What a member shall have.
pub(super) fn of_target(target: &Partitions) -> usize {
    target.values().map(|numbers| TOPIC_BYTES + numbers.len() * WANTED_BYTES).sum()
}

/// A pattern with its topics.
pub(super) fn of_pattern(pattern: &Str, resolved: &ResolvedRegex) -> usize {
    TEXT_BYTES + pattern.len() + resolved.topics.iter().map(|topic| TEXT_BYTES + topic.len()).sum::<usize>()
}
