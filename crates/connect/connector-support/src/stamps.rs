//! Ties a sink's offsets to one incarnation of its index or collection.
//!
//! The metadata of each committed offset has the id and the name of its topic's last target. So a task also notices a
//! target that was replaced while it was stopped.

use std::collections::HashMap;

use connect_api::{CommittedOffset, Config, Result, SinkOffsets, TopicPartition};

use crate::inexact;

/// Marks the metadata of an offset as a stamp, which has the form `target-1 ID TARGET`.
const PREFIX: &str = "target-1 ";
/// A map with this many entries is cleared before the next change, which bounds its memory.
const MAX_KNOWN: usize = 4096;

#[derive(Default)]
pub struct Stamps {
    /// The last target of each topic.
    targets: HashMap<String, String>,
    /// The id of each target, which changes when the target is deleted and created again.
    ids: HashMap<String, String>,
}

fn insert(map: &mut HashMap<String, String>, key: &str, value: &str) {
    if map.get(key).is_none_or(|known| known != value) {
        if map.len() >= MAX_KNOWN {
            map.clear();
        }
        map.insert(key.to_owned(), value.to_owned());
    }
}

impl Stamps {
    /// Reads the stamp in the committed offset of a newly assigned partition. A target or an id that the task already
    /// knows is newer, and stays.
    pub fn open(&mut self, partition: &TopicPartition, committed: &CommittedOffset) {
        // A tool that resets the offset may keep the metadata. At 0, the target lacks nothing.
        let stamp = committed.metadata.strip_prefix(PREFIX).filter(|_| committed.offset > 0);
        let Some((id, target)) = stamp.and_then(|stamp| stamp.split_once(' ')) else {
            return;
        };
        if !self.targets.contains_key(&*partition.topic) {
            insert(&mut self.targets, &partition.topic, target);
        }
        // A stamp has an empty id if the target's id was not known.
        if !id.is_empty() && !self.ids.contains_key(target) {
            insert(&mut self.ids, target, id);
        }
    }

    pub fn target(&self, topic: &str) -> Option<&str> {
        self.targets.get(topic).map(String::as_str)
    }

    pub fn set_target(&mut self, topic: &str, target: &str) {
        insert(&mut self.targets, topic, target);
    }

    /// Records the current id of a target, which is the index or collection that the sink writes to. If the id differs
    /// from the known one, the target was replaced, which is reported. An alias or a view has no id, so `None` forgets
    /// the known one.
    pub fn set_id(&mut self, config: &Config, target: &str, id: Option<&str>) -> Result<()> {
        let Some(id) = id else {
            self.ids.remove(target);
            return Ok(());
        };
        if self.ids.get(target).is_some_and(|known| known != id) {
            let subject = format!("{target} (replaced)");
            let message = "it was deleted or restored, and may lack the records before the sink's offsets; to write them \
                again, stop the connector and reset its offsets";
            // The target may still be complete, so only `inexact.copy.handling.mode=strict` allows no dismissal.
            if inexact::is_strict(config) {
                return Err(inexact::failure(subject, message));
            }
            config.warnings().stop_at_difference(&subject, message);
        }
        insert(&mut self.ids, target, id);
        Ok(())
    }

    /// Adds the metadata that [`Stamps::open`] reads.
    #[must_use]
    pub fn stamp(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        for (partition, offset) in &mut offsets {
            if let Some(target) = self.target(&partition.topic) {
                let id = self.ids.get(target).map_or("", String::as_str);
                offset.metadata = format!("{PREFIX}{id} {target}");
            }
        }
        offsets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_that_was_reset_has_no_target() {
        for (offset, expected) in [(0, None), (1, Some("index"))] {
            let committed = CommittedOffset { metadata: format!("{PREFIX}id index"), ..CommittedOffset::new(offset) };
            let mut stamps = Stamps::default();
            stamps.open(&TopicPartition::new("t", 0), &committed);
            assert_eq!(stamps.target("t"), expected);
        }
    }
}
