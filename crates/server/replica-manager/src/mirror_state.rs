//! A replica's part in a mirror, without its log: who may write, and how much cleanup may delete.
//!
//! A copy has the source's offsets, so one local record in it would shift or hide all later ones. A copy may also be
//! the last remaining copy of records, so it deletes nothing that the source still has.
//!
//! A switch ends the copying and makes the topic writable. In a failback, an existing topic becomes a copy, and first
//! loses the records that its new source does not have.

use std::sync::Arc;

use metadata::image::mirror::{MirroredTopic, Removes, TopicState, key};
use storage::LogOptions;
use types::{LeaderEpoch, Offset};

/// The state of a replica whose topic is or was mirrored.
#[derive(Debug, Default)]
pub struct MirrorState {
    phase: Phase,
    /// This leader had missed the switch, and has failed to append the final markers. Those abort the source's open
    /// transactions and reset its producers.
    is_unsealed: bool,
    /// The source's retention limits.
    retention: Option<Arc<LogOptions>>,
    /// The leader epoch in which this replica last appended the source's batches, and the offset after them.
    last_copy: Option<(LeaderEpoch, Offset)>,
}

#[derive(Debug, Default)]
enum Phase {
    /// The metadata has no state for the topic.
    #[default]
    Local,
    /// A failback truncates the records that the new source does not have.
    Rewinding {
        topic: MirroredTopic,
        /// This process has saved and truncated all that the failback requires.
        is_rewound: bool,
        /// What this process has last done in the object store for the failback, and in which leader epoch.
        finished: Option<(StoreStep, LeaderEpoch)>,
    },
    /// The leader appends the source's batches.
    Mirroring {
        topic: MirroredTopic,
        /// The source's cleanup configs were read after the records before this offset were copied.
        compactable_end: Offset,
        /// The source's log start offset. Its retention limits apply before that.
        source_start: Offset,
    },
    /// The copy has failed, or its leader appends the final markers.
    Halted(MirroredTopic),
    /// After the switch, the topic is an ordinary one.
    Stopped(MirroredTopic),
}

/// Who may append.
#[derive(Debug, PartialEq, Eq)]
pub enum Access<'s> {
    /// Producers and coordinators.
    Writable,
    /// Only this mirror.
    ReadOnly(&'s MirroredTopic),
    /// No writer, until the log has its final markers.
    Unsealed,
}

/// What a failback truncates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rewind {
    /// The end of the records that the new source has too.
    pub common_end: Offset,
    /// Where the log must end.
    pub target: Offset,
}

impl Rewind {
    /// Returns `None` if the failback removes nothing, or if the partition has no common end.
    fn of(topic: &MirroredTopic, removes: Removes, partition: i32) -> Option<Rewind> {
        let common_end = offset_in(topic, key::COMMON_ENDS, partition).filter(|end| *end >= 0)?;
        let target = match removes {
            Removes::Tail => common_end,
            Removes::All => 0,
            _ => return None,
        };
        Some(Rewind { common_end, target })
    }
}

/// What the failback of a tiered topic needs from the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStep {
    /// Before the truncation, every replica downloads the records that it must save or keep.
    Download(Rewind),
    /// After it, the leader removes the records from this offset on from the store.
    Delete(Offset),
}

impl MirrorState {
    /// Applies the topic's state in the metadata, which is `None` if it is not mirrored and keeps no state from an
    /// earlier mirror. What this replica has done or learned in a phase is kept only while that phase lasts.
    pub fn set_topic(&mut self, topic: Option<MirroredTopic>) {
        let Some(topic) = topic else {
            self.phase = Phase::Local;
            return;
        };
        self.phase = match (topic.state(), &self.phase) {
            (TopicState::Rewinding, &Phase::Rewinding { is_rewound, finished, .. }) => {
                Phase::Rewinding { topic, is_rewound, finished }
            }
            (TopicState::Rewinding, _) => Phase::Rewinding { topic, is_rewound: false, finished: None },
            (TopicState::Mirroring, &Phase::Mirroring { compactable_end, source_start, .. }) => {
                Phase::Mirroring { topic, compactable_end, source_start }
            }
            // Nothing may be compacted or deleted until the source has reported these offsets.
            (TopicState::Mirroring, _) => Phase::Mirroring { topic, compactable_end: 0, source_start: 0 },
            (TopicState::Stopped, _) => Phase::Stopped(topic),
            // The copy has failed, or is stopping.
            _ => Phase::Halted(topic),
        };
    }

    /// The topic's state while the replica is a read-only copy.
    pub fn read_only_topic(&self) -> Option<&MirroredTopic> {
        match &self.phase {
            Phase::Rewinding { topic, .. } | Phase::Mirroring { topic, .. } | Phase::Halted(topic) => Some(topic),
            Phase::Local | Phase::Stopped(_) => None,
        }
    }

    /// The topic's state after the switch.
    pub fn stopped_topic(&self) -> Option<&MirroredTopic> {
        if let Phase::Stopped(topic) = &self.phase { Some(topic) } else { None }
    }

    /// Does the source cluster still supply the records?
    pub fn is_mirroring(&self) -> bool {
        matches!(self.phase, Phase::Mirroring { .. })
    }

    pub fn access(&self) -> Access<'_> {
        match self.read_only_topic() {
            Some(topic) => Access::ReadOnly(topic),
            None if self.is_unsealed => Access::Unsealed,
            None => Access::Writable,
        }
    }

    pub fn set_unsealed(&mut self, is_unsealed: bool) {
        self.is_unsealed = is_unsealed;
    }

    /// Compaction must not read beyond this offset, because the source may have stopped compacting the later records.
    pub fn compactable_end(&self) -> Offset {
        match &self.phase {
            Phase::Local => Offset::MAX,
            // A failover suspends the cleanup until the source or an operator confirms the copied configs.
            Phase::Stopped(topic) if !topic.is_cleanup_suspended() => Offset::MAX,
            Phase::Mirroring { compactable_end, .. } => *compactable_end,
            Phase::Rewinding { .. } | Phase::Halted(_) | Phase::Stopped(_) => 0,
        }
    }

    pub fn set_compactable_end(&mut self, end: Offset) {
        if let Phase::Mirroring { compactable_end, .. } = &mut self.phase {
            *compactable_end = end;
        }
    }

    pub fn set_retention(&mut self, limits: Option<Arc<LogOptions>>) {
        self.retention = limits;
    }

    pub fn set_source_start(&mut self, offset: Offset) {
        if let Phase::Mirroring { source_start, .. } = &mut self.phase {
            *source_start = offset;
        }
    }

    /// The copied retention limits, and the offset up to which they may delete. The source still has the later records.
    pub fn copied_retention(&self, log_start: Offset) -> Option<(Arc<LogOptions>, Offset)> {
        match self.phase {
            Phase::Mirroring { source_start, .. } if source_start > log_start => {
                Some((self.retention.clone()?, source_start))
            }
            _ => None,
        }
    }

    /// Records that the source's batches end at this offset, and were appended in this leader epoch.
    pub fn note_copy(&mut self, epoch: LeaderEpoch, end: Offset) {
        debug_assert!(self.is_mirroring(), "{self:?}");
        self.last_copy = Some((epoch, end));
    }

    /// Where the records of this leader epoch start. Mirrored batches keep the source's lower epochs, so they come
    /// before that offset, although they were appended after `elected_at`.
    pub fn start_of_own_records(&self, epoch: LeaderEpoch, elected_at: Offset, log_end: Offset) -> Offset {
        match self.last_copy {
            Some((copied_in, end)) if copied_in == epoch => end.min(log_end).max(elected_at),
            _ => elected_at,
        }
    }

    /// What the current failback truncates in this partition now, if anything.
    pub fn rewind(&self, partition: i32) -> Option<Rewind> {
        let Phase::Rewinding { topic, .. } = &self.phase else { return None };
        Rewind::of(topic, topic.removes()?, partition)
    }

    /// Is a failback going to truncate, or has it just done so? The other work of tiered storage then pauses.
    pub fn truncates(&self) -> bool {
        matches!(&self.phase, Phase::Rewinding { topic, .. } if topic.removes() != Some(Removes::Nothing))
    }

    /// The step that the failback of a tiered topic is at, and whether it was done in this leader epoch.
    pub fn store_step(&self, partition: i32, epoch: LeaderEpoch) -> Option<(StoreStep, bool)> {
        let Phase::Rewinding { topic, is_rewound, finished } = &self.phase else { return None };
        // The value has this prefix until the replicas have the affected records on their disks.
        let step = match topic.text(key::REMOVES).strip_prefix(key::AFTER_DOWNLOAD) {
            Some(removes) => StoreStep::Download(Rewind::of(topic, Removes::parse(removes)?, partition)?),
            // The store is changed only after the local truncation.
            None => StoreStep::Delete(self.rewind(partition).filter(|_| *is_rewound)?.target),
        };
        Some((step, *finished == Some((step, epoch))))
    }

    pub fn finish_store_step(&mut self, step: StoreStep, epoch: LeaderEpoch) {
        if let Phase::Rewinding { finished, .. } = &mut self.phase {
            *finished = Some((step, epoch));
        }
    }

    /// True until this process has done the failback's truncation, wherever the log ends: a log that is short enough
    /// may still have a split transaction to save.
    pub fn awaits_rewind(&self, partition: i32) -> bool {
        matches!(self.phase, Phase::Rewinding { is_rewound: false, .. }) && self.rewind(partition).is_some()
    }

    pub fn set_rewound(&mut self, is_done: bool) {
        if let Phase::Rewinding { is_rewound, .. } = &mut self.phase {
            *is_rewound = is_done;
        }
    }
}

/// One partition's value of a key that stores a number for each.
pub(crate) fn offset_in(topic: &MirroredTopic, key: &str, partition: i32) -> Option<Offset> {
    topic.offsets(key).get(partition as usize).copied()
}

#[cfg(test)]
mod tests {
    use metadata::image::mirror::encode_offsets;
    use runtime::Random;

    use super::*;

    const STATES: [TopicState; 5] =
        [TopicState::Rewinding, TopicState::Mirroring, TopicState::Failed, TopicState::Stopping, TopicState::Stopped];

    fn topic(state: TopicState, more: &[(&str, &str)]) -> Option<MirroredTopic> {
        let ends = encode_offsets(key::COMMON_ENDS, &[7, -1]);
        let ends = ends.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let entries =
            [(key::MIRROR, "dr"), (key::STATE, state.name())].into_iter().chain(ends).chain(more.iter().copied());
        Some(MirroredTopic::from_iter(entries))
    }

    #[test]
    fn cleanup_uses_only_what_the_current_copy_has_released() {
        for seed in 0..50 {
            let random = Random::seeded(seed);
            let mut mirror = MirrorState::default();
            mirror.set_retention(Some(Arc::default()));
            let mut current = None;
            let mut released = 0;
            for _ in 0..100 {
                if random.next_u64().is_multiple_of(2) {
                    let offset = (random.next_u64() % 100) as Offset;
                    mirror.set_compactable_end(offset);
                    mirror.set_source_start(offset);
                    released = offset;
                } else {
                    let next = STATES.get(random.next_u64() as usize % 6).copied();
                    mirror.set_topic(next.and_then(|state| topic(state, &[])));
                    if next != current {
                        released = 0;
                    }
                    current = next;
                }
                let is_writable = matches!(current, None | Some(TopicState::Stopped));
                let copied = if current == Some(TopicState::Mirroring) { released } else { 0 };
                assert_eq!(mirror.access() == Access::Writable, is_writable, "seed {seed}");
                assert_eq!(mirror.compactable_end(), if is_writable { Offset::MAX } else { copied }, "seed {seed}");
                assert_eq!(mirror.copied_retention(0).map_or(0, |it| it.1), copied, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_stopped_topic_waits_for_its_markers_and_for_the_end_of_a_suspension() {
        let mut mirror = MirrorState::default();
        mirror.set_topic(topic(TopicState::Stopped, &[(key::CLEANUP_SUSPENDED, "true")]));
        mirror.set_unsealed(true);
        assert_eq!((mirror.access(), mirror.compactable_end()), (Access::Unsealed, 0));
    }

    #[test]
    fn each_failback_rewinds_once() {
        let mut mirror = MirrorState::default();
        for (removes, target) in [("tail", Some(7)), ("all", Some(0)), ("nothing", None)] {
            let rewinding = topic(TopicState::Rewinding, &[(key::REMOVES, removes)]);
            mirror.set_topic(rewinding.clone());
            assert_eq!(mirror.rewind(0), target.map(|target| Rewind { common_end: 7, target }));
            assert_eq!([0, 1, 2].map(|it| mirror.awaits_rewind(it)), [target.is_some(), false, false]);
            mirror.set_rewound(true);
            mirror.set_topic(rewinding);
            assert!(!mirror.awaits_rewind(0));
            mirror.set_topic(topic(TopicState::Mirroring, &[]));
        }
    }

    #[test]
    fn own_records_start_after_the_batches_that_this_epoch_copied() {
        let mut mirror = MirrorState::default();
        mirror.set_topic(topic(TopicState::Mirroring, &[]));
        mirror.note_copy(1_000, 30);
        assert_eq!(mirror.start_of_own_records(1_000, 10, 40), 30);
        assert_eq!(mirror.start_of_own_records(1_000, 10, 20), 20, "the append has not ended");
        assert_eq!(mirror.start_of_own_records(1_001, 10, 40), 10);
    }
}
