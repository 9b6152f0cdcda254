//! The records of `__remote_log_metadata`. What Vltava adds is in tagged fields, which Apache Kafka skips.

use bytes::Bytes;
use internal_records::remote_log_segment_metadata_record::SegmentLeaderEpoch;
use internal_records::{RemoteLogRecord, RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord};
use types::{LeaderEpoch, NodeId, Offset, TimestampMs};
use wire::{Reader, Writer};

use crate::{PartitionId, RemoteSegment};

pub(crate) const COPY_STARTED: i8 = 0;
pub(crate) const COPY_FINISHED: i8 = 1;
pub(crate) const DELETE_STARTED: i8 = 2;
pub(crate) const DELETE_FINISHED: i8 = 3;

/// A step in the life of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Precedes the first PUT.
    CopyStarted,
    /// Follows the PUT of the manifest.
    CopyFinished,
    /// Like `DeleteStarted`, but without effect on a segment whose copy has finished meanwhile.
    CopyAborted,
    /// Precedes the first DELETE.
    DeleteStarted,
    /// Follows the last DELETE.
    DeleteFinished,
}

/// The broker that writes a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Author {
    /// Its id.
    pub broker: NodeId,
    /// The epoch in which it leads the partition, or -1.
    pub leader_epoch: LeaderEpoch,
    /// An offset of the metadata log by which the topic had been created; negative if none is known.
    pub metadata_offset: Offset,
    /// Its time.
    pub now_ms: TimestampMs,
}

impl Author {
    /// The record of an event.
    pub fn record(&self, partition: &PartitionId, segment: &RemoteSegment, event: Event) -> RemoteLogRecord {
        let state = match event {
            Event::CopyStarted => return self.started(partition, segment),
            Event::CopyFinished => COPY_FINISHED,
            Event::CopyAborted | Event::DeleteStarted => DELETE_STARTED,
            Event::DeleteFinished => DELETE_FINISHED,
        };

        let mut record = RemoteLogSegmentMetadataUpdateRecord {
            broker_id: self.broker,
            event_timestamp_ms: self.now_ms,
            remote_log_segment_state: state,
            ..Default::default()
        };
        record.set_writer_epoch(i64::from(self.leader_epoch));
        // Kafka has no state for an aborted copy, so a tagged field marks the deletion as conditional. Only its
        // presence counts.
        record.set_if_unfinished((event == Event::CopyAborted).then_some(1));

        record.remote_log_segment_id.id = segment.id;
        let named = &mut record.remote_log_segment_id.topic_id_partition;
        named.name = (&*partition.topic).into();
        named.id = partition.topic_id;
        named.partition = partition.partition;
        RemoteLogRecord::RemoteLogSegmentMetadataUpdate(record)
    }

    /// The record that starts a copy to the object store, and describes the whole segment. `has_aborted` is false if no
    /// aborted transaction ends in the segment. Only a segment from Aiven's tiered storage plug-in has a `location`.
    fn started(&self, partition: &PartitionId, segment: &RemoteSegment) -> RemoteLogRecord {
        let epoch = |(leader_epoch, offset)| SegmentLeaderEpoch { leader_epoch, offset, ..Default::default() };
        // Kafka's end offset is inclusive.
        let mut record = RemoteLogSegmentMetadataRecord {
            start_offset: segment.start,
            end_offset: segment.end - 1,
            broker_id: self.broker,
            max_timestamp_ms: segment.max_timestamp,
            event_timestamp_ms: self.now_ms,
            segment_leader_epochs: segment.epochs.iter().copied().map(epoch).collect(),
            segment_size_in_bytes: segment.size as i32,
            remote_log_segment_state: COPY_STARTED,
            txn_index_empty: !segment.has_aborted,
            custom_metadata: segment.location.as_deref().and_then(custom_metadata_of),
            ..Default::default()
        };

        // The `set_` methods write Vltava's tagged fields. From the writer's epoch, readers learn the partition's
        // latest leader epoch.
        record.set_writer_epoch(i64::from(self.leader_epoch));
        if self.metadata_offset >= 0 {
            record.set_metadata_offset(self.metadata_offset);
        }
        // Only a segment that compaction has rewritten has a generation, and an offset up to which its keys were seen.
        // Where segments overlap, the higher generation hides the lower one.
        if segment.generation > 0 {
            record.set_generation(segment.generation as i64);
            record.set_cleaned_to(segment.cleaned_to);
        }

        record.remote_log_segment_id.id = segment.id;
        let named = &mut record.remote_log_segment_id.topic_id_partition;
        named.name = (&*partition.topic).into();
        named.id = partition.topic_id;
        named.partition = partition.partition;
        RemoteLogRecord::RemoteLogSegmentMetadata(record)
    }
}

/// `None` if the record describes no possible segment.
pub(crate) fn segment_of(record: &RemoteLogSegmentMetadataRecord) -> Option<RemoteSegment> {
    let mut epochs: Box<[_]> =
        record.segment_leader_epochs.iter().map(|entry| (entry.leader_epoch, entry.offset)).collect();
    epochs.sort_unstable();

    // Kafka's end offset is inclusive. A segment without the tagged fields is a plain copy, which has generation 0.
    let segment = RemoteSegment {
        id: record.remote_log_segment_id.id,
        start: record.start_offset,
        end: record.end_offset.checked_add(1)?,
        size: record.segment_size_in_bytes.try_into().ok()?,
        max_timestamp: record.max_timestamp_ms,
        epochs,
        has_aborted: !record.txn_index_empty,
        generation: record.generation().unwrap_or(0).try_into().ok()?,
        cleaned_to: record.cleaned_to().unwrap_or(0),
        location: record.custom_metadata.as_ref().and_then(location_of),
    };
    segment.is_valid().then_some(segment)
}

/// Parses the custom metadata that Aiven's tiered storage plug-in records for a segment. It is a section of tagged
/// fields. Tag 1 has the key prefix and tag 2 the path.
/// Returns these two in that order; `None` if the bytes are malformed or have neither.
pub(crate) fn location_of(custom_metadata: &Bytes) -> Option<Box<[Option<String>; 2]>> {
    let mut reader = Reader::new(custom_metadata.clone());
    let mut location = [None, None];
    let field_count = reader.unsigned_varint().ok()?;
    for _ in 0..field_count {
        let tag = reader.unsigned_varint().ok()?;
        let length = reader.unsigned_varint().ok()?;
        let mut field = Reader::new(reader.take(length as usize).ok()?);
        if matches!(tag, 1 | 2) {
            // Skip the length of the compact string, which fills the rest of the field.
            field.unsigned_varint().ok()?;
            location[tag as usize - 1] = Some(String::from_utf8(field.rest().to_vec()).ok()?);
        }
    }
    location.iter().any(Option::is_some).then(|| Box::new(location))
}

/// The inverse of [`location_of`].
fn custom_metadata_of(location: &[Option<String>; 2]) -> Option<Bytes> {
    let varint = |value: usize| {
        // A 32-bit varint has at most five bytes.
        let mut writer = Writer::with_capacity(5);
        writer.unsigned_varint(value as u32);
        writer.into_bytes().ok()
    };

    // The count and the tags are below 128, so each is a varint of one byte.
    let field_count = location.iter().flatten().count();
    let mut content = vec![field_count as u8];
    for (tag, text) in (1_u8..).zip(location) {
        let Some(text) = text else { continue };
        // A compact string starts with its length plus one.
        let string_length = varint(text.len() + 1)?;
        let field_length = varint(string_length.len() + text.len())?;
        content.push(tag);
        content.extend_from_slice(&field_length);
        content.extend_from_slice(&string_length);
        content.extend_from_slice(text.as_bytes());
    }
    Some(content.into())
}
