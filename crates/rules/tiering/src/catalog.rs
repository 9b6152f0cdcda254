//! The catalog: a fold over one partition of `__remote_log_metadata`.
//!
//! A record can arrive twice, or long after its writer was deposed. So a segment's state only moves forward, and a
//! deletion is requested only for a reason that stays true.

use std::collections::BTreeMap;
use std::sync::Arc;

use internal_records::{RemoteLogRecord, RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord};
use types::{LeaderEpoch, NO_EPOCH, Offset, TimestampMs, Uuid};

use crate::events::{self, COPY_FINISHED, DELETE_FINISHED, DELETE_STARTED};
use crate::{Chain, Event, PartitionId, PartitionKey, RemoteSegment};

/// The state of a segment. The catalog forgets a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// Some of its objects may exist.
    Copying,
    /// It can be read.
    Finished,
    /// Its objects may be gone.
    Deleting,
}

/// The segments of all partitions that share a partition of `__remote_log_metadata`.
#[derive(Debug, Default)]
pub struct Catalog {
    partitions: BTreeMap<PartitionKey, PartitionCatalog>,
}

/// The segments of one partition.
#[derive(Debug)]
#[non_exhaustive]
pub struct PartitionCatalog {
    /// The partition.
    pub id: PartitionId,
    /// The highest leader epoch in any record. A leader with a lower one is deposed.
    pub leader_epoch: LeaderEpoch,
    /// An offset of the metadata log by which the topic had been created. Apache Kafka's records have none.
    pub created_by: Option<Offset>,
    /// When the last copy started.
    pub copied_ms: TimestampMs,
    /// The `version` that the caller passed to `Catalog::apply` with the partition's last record.
    pub version: u64,
    segments: BTreeMap<Uuid, Entry>,
}

#[derive(Debug)]
struct Entry {
    segment: Arc<RemoteSegment>,
    state: State,
}

impl Catalog {
    /// Applies a record. Returns the partition that it concerns.
    /// That is `None` if the record was ignored. `version` is the caller's number for this change, and is kept in the
    /// partition.
    pub fn apply(&mut self, record: &RemoteLogRecord, version: u64) -> Option<PartitionKey> {
        let partition = match record {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => self.add(record)?,
            RemoteLogRecord::RemoteLogSegmentMetadataUpdate(record) => self.update(record)?,
            _ => return None,
        };
        partition.version = version;

        let key = partition.id.key();
        if partition.segments.is_empty() {
            self.partitions.remove(&key);
        }
        Some(key)
    }

    /// Adds the segment of a record that starts a copy. Returns `None` if the record describes no possible segment.
    fn add(&mut self, record: &RemoteLogSegmentMetadataRecord) -> Option<&mut PartitionCatalog> {
        let segment = events::segment_of(record)?;
        let named = &record.remote_log_segment_id.topic_id_partition;
        let partition = self.partitions.entry((named.id, named.partition)).or_insert_with(|| PartitionCatalog {
            id: PartitionId::new(&named.name, named.id, named.partition),
            leader_epoch: NO_EPOCH,
            created_by: None,
            copied_ms: 0,
            version: 0,
            segments: BTreeMap::new(),
        });

        // Apache Kafka's records have no writer epoch, but the segment's last epoch also proves that such a leader
        // existed.
        partition.note_leader(record.writer_epoch());
        partition.leader_epoch = partition.leader_epoch.max(segment.last_epoch().unwrap_or(NO_EPOCH));
        partition.created_by = partition.created_by.max(record.metadata_offset());
        partition.copied_ms = partition.copied_ms.max(record.event_timestamp_ms);

        // A repeated record must not move a known segment back to `Copying`.
        partition
            .segments
            .entry(segment.id)
            .or_insert_with(|| Entry { segment: Arc::new(segment), state: State::Copying });
        Some(partition)
    }

    /// Moves a segment to the state in the record, unless that would move it back, and returns its partition. Returns
    /// `None` if the partition or the segment is unknown.
    fn update(&mut self, record: &RemoteLogSegmentMetadataUpdateRecord) -> Option<&mut PartitionCatalog> {
        let id = record.remote_log_segment_id.id;
        let named = &record.remote_log_segment_id.topic_id_partition;
        let partition = self.partitions.get_mut(&(named.id, named.partition))?;
        // The record proves that a leader with its writer's epoch has existed, even if its segment is unknown.
        partition.note_leader(record.writer_epoch());

        // A tagged field of Vltava marks a deletion that only aborts an unfinished copy. It must not remove a finished
        // one, because the older segments that the copy replaces may be deleted by then.
        let is_conditional = record.if_unfinished().is_some();
        let Entry { segment, state } = partition.segments.get_mut(&id)?;
        match (*state, record.remote_log_segment_state) {
            (State::Copying, COPY_FINISHED) => {
                *state = State::Finished;
                // The store may have segments that Aiven's tiered storage plug-in for Kafka has written. That plug-in
                // records the key prefix and the path of their objects in this record.
                if let Some(location) = record.custom_metadata.as_ref().and_then(events::location_of) {
                    Arc::make_mut(segment).location = Some(location);
                }
            }
            // The writer wanted to abort the copy, but it has finished meanwhile.
            (State::Finished, DELETE_STARTED) if is_conditional => {}
            (_, DELETE_STARTED) => *state = State::Deleting,
            (_, DELETE_FINISHED) => {
                partition.segments.remove(&id);
            }
            // A repeated or late record never moves the state back.
            _ => {}
        }
        Some(partition)
    }

    /// A partition that has segments.
    pub fn partition(&self, key: PartitionKey) -> Option<&PartitionCatalog> {
        self.partitions.get(&key)
    }

    /// All partitions that have segments.
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionCatalog> {
        self.partitions.values()
    }
}

impl PartitionCatalog {
    /// Raises the highest known leader epoch to that of a record's writer, if the record has one.
    fn note_leader(&mut self, writer_epoch: Option<i64>) {
        let epoch = writer_epoch.and_then(|epoch| epoch.try_into().ok());
        self.leader_epoch = self.leader_epoch.max(epoch.unwrap_or(NO_EPOCH));
    }

    /// The state of a segment; `None` if it is unknown or deleted.
    pub fn state(&self, segment: Uuid) -> Option<State> {
        self.segments.get(&segment).map(|entry| entry.state)
    }

    /// The segments in all states.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<RemoteSegment>> {
        self.segments.values().map(|entry| &entry.segment)
    }

    /// The segments that can be read.
    pub fn finished(&self) -> impl Iterator<Item = Arc<RemoteSegment>> {
        self.segments.values().filter(|entry| entry.state == State::Finished).map(|entry| entry.segment.clone())
    }

    /// The segments that the leader with this chain deletes, oldest first, each with the event that starts it.
    ///
    /// Segments of a history that an unclean election has discarded stay until the log start passes them. Another
    /// unclean election can bring that history back.
    /// The chain is the selection of segments that forms the leader's log. A segment that compaction has rewritten has
    /// a generation above 0, and shadows the lower generations at its offsets.
    pub fn garbage(&self, chain: &Chain) -> Vec<(Arc<RemoteSegment>, Event)> {
        let deletion_event = |segment: &RemoteSegment, state: State| match state {
            // The segment is below the log start offset.
            _ if segment.end <= chain.log().start => Some(Event::DeleteStarted),
            State::Deleting => Some(Event::DeleteStarted),
            // The copy may still finish, and the segments that it shadows may then be deleted. So its deletion is
            // conditional: `CopyAborted` has no effect on a finished copy.
            State::Copying if segment.generation > 0 => Some(Event::CopyAborted),
            // The copy may still finish, and replicas may then delete their local copies. So it is deleted only if
            // other segments have its records.
            State::Copying => {
                // `covers` counts only segments of at least the given generation.
                let any_generation = 0;
                chain.covers(segment.start..segment.end, any_generation).then_some(Event::DeleteStarted)
            }
            State::Finished => chain.shadows(segment).then_some(Event::DeleteStarted),
        };

        let mut garbage = Vec::new();
        for Entry { segment, state } in self.segments.values() {
            if let Some(event) = deletion_event(segment, *state) {
                garbage.push((segment.clone(), event));
            }
        }
        garbage.sort_by_key(|(segment, _)| segment.start);
        garbage
    }

    /// The offset from which compaction must keep tombstones and markers. The store may still hold an older version of
    /// the records there, which a restore would fall back on if the newer one were lost.
    /// Returns `Offset::MAX` if there is no such version.
    pub fn keeps_tombstones_from(&self, chain: &Chain) -> Offset {
        // A piece is the part of a segment that the chain uses. `from` returns the pieces that end after the offset.
        let is_used = |segment: &RemoteSegment, offset| {
            chain.from(offset).first().is_some_and(|piece| piece.segment.id == segment.id)
        };
        // A segment is outdated if it has records of this log (`valid_part`), but the chain reads their start from
        // another segment.
        let outdated_starts = self.all().filter_map(|segment| {
            let offsets = chain.valid_part(segment);
            (!offsets.is_empty() && !is_used(segment, offsets.start)).then_some(offsets.start)
        });

        // A canary is a deliberate bug that only tests turn on.
        match outdated_starts.min() {
            Some(start) if !types::canary::planted("tombstone-gone-before-segment") => start,
            _ => Offset::MAX,
        }
    }
}
