//! An operator's reset of a group in this cluster stays, also while the group has members at the source. The group's
//! offsets then grow stale, so the mirror reports it, and a failover names it. A *mirror* copies topics and their
//! groups' offsets from a source cluster into this one.
//!
//! The mirror cannot tell an application that has moved early from a test with the same group id, after which the
//! application would skip records. So a promotion waits for a decision about a group that is further here than at the
//! source. A failover cannot compare, and stops at a group that has consumed here and has no members now.

use config::shell_word;
use types::Str;
use wire::mirror_task::Commit;

use super::Mirrors;
use super::offsets::is_reset;
use super::patterns::literal;

/// The task that reports a note for each group that was reset in the topics.
pub(super) const RESETS: &str = "resets";
/// The text by which the blocker of [`ahead`] is recognized.
pub(super) const AHEAD: &str = "further here than at the source";
/// The text by which the note of a group that has consumed here is recognized.
pub(super) const CONSUMED: &str = "if that was a test";
/// The maximum number of notes of one broker.
const MAX_NOTES: usize = 20;

/// The problem of a group that was reset here and still has members at the source.
pub(super) fn problem(id: &str, topic: &str) -> Str {
    format!(
        "group {id} was reset here, so its offsets of {topic} no longer follow its members at the source: to copy them \
         again, add it to groups.exclude, delete it here, and remove it from groups.exclude"
    )
    .into()
}

/// The blocker of a promotion for a consumer group or a share group that is beyond `source`, its offset at the source.
pub(super) fn ahead(mirror: &str, id: &str, source: &Commit) -> Str {
    let Commit { topic, partition, offset, .. } = source;
    format!(
        "group {id} has read {topic} {AHEAD}: if that was a test, stop it and run \
         `vltava groups reset-offsets --topic={topic}:{partition} --to-offset {offset} --execute -- {}`; if its \
         application has moved here, run `vltava mirrors alter {mirror} --config {}`",
        shell_word(id),
        shell_word(&format!("groups.exclude+={}", literal(id)))
    )
    .into()
}

impl Mirrors {
    /// The notes of a failover for the groups that were reset or have consumed here, and whose coordinator is on this
    /// broker. `topics` are sorted.
    pub(super) fn describe_resets(&self, topics: &[Str]) -> Vec<Str> {
        let notes = self.group_ids().into_iter().filter_map(|id| {
            if let Some(topic) = self.reset_topic(&id, topics) {
                return Some(format!(
                    "group {id} was reset here, and continues {topic} there instead of at the source's offsets"
                ));
            }
            let topic = self.topic_of_departed_consumer(&id, topics)?;
            Some(format!(
                "group {id} has consumed {topic} here, and continues there instead of at the source's offsets; \
                 {CONSUMED}, move it back with `vltava groups reset-offsets` before its application starts"
            ))
        });
        notes.take(MAX_NOTES).map(Str::from).collect()
    }

    /// One of `topics`, which are sorted, in which an operator has reset the offsets of this consumer group or share
    /// group.
    fn reset_topic(&self, id: &Str, topics: &[Str]) -> Option<Str> {
        let image = self.image();
        let mut found = Vec::new();
        // The callback gets the coordinator's replicated state (`ledger`) and its in-memory state (`soft`). It is not
        // called if the coordinator is on another broker or still loading.
        self.parts.groups.read(id, self.offsets_partitions(), &mut |ledger, soft| {
            let offsets = ledger.committed_offsets(soft, id);
            // `own` is the offset in this cluster. Its flag marks a commit from outside the group, which is taken for a
            // reset. The function `is_reset` also requires it to be later than `rewound_ms`, the time when the topic
            // joined the mirror.
            let reset = offsets.filter(|(topic, _, own)| own.is_reset && is_reset(own, self.rewound_ms(topic)));
            found.extend(reset.map(|(topic, ..)| topic.clone()));

            let Some(group) = ledger.share_group(id) else { return };
            // These are the numbers of the partitions for which the share group has state.
            for (topic_id, numbers) in group.initialized() {
                let Some(topic) = image.topic_by_id(*topic_id) else { continue };
                // The group stores the copied start offsets, and the marks of resets, under the time when the topic
                // joined the mirror. So a reset from before it last joined does not count.
                let generation = self.rewound_ms(&topic.name);
                let was_reset = numbers.iter().any(|number| group.was_reset(*topic_id, *number, generation));
                if was_reset {
                    found.push(topic.name.clone());
                }
            }
        });
        found.into_iter().find(|topic| topics.binary_search(topic).is_ok())
    }
}
