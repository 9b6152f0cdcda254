//! A broker's snapshot of one partition of `__remote_log_metadata`. The topic grows without end, so a start reads only
//! the records after the snapshot. A `Catalog` has the remote segments that the records of that partition describe.
//!
//! ```text
//! version 0: int8 | topic id | next offset: int64 | last epoch: int32 | (length: int32, record)* | CRC-32C
//! ```

use bytes::Bytes;
use types::{LeaderEpoch, NO_NODE, NO_OFFSET, Offset, Uuid};
use wire::Reader;

use crate::{Author, Catalog, Event, State};

const VERSION: u8 = 0;

impl Catalog {
    /// Encodes the records that rebuild this catalog, and the position up to which the topic was read: the next offset
    /// to read, and the leader epoch of the last record read. `topic_id` is that of `__remote_log_metadata`.
    /// Returns `None` if a record cannot be encoded.
    pub fn snapshot(&self, topic_id: Uuid, next_offset: Offset, last_epoch: LeaderEpoch) -> Option<Vec<u8>> {
        let mut content =
            [&[VERSION][..], &topic_id.to_bytes(), &next_offset.to_be_bytes(), &last_epoch.to_be_bytes()].concat();

        for partition in self.partitions() {
            // An `Author` has the fields of a record that describe its writer. These values are made up so that a
            // replay restores the partition's highest leader epoch, the metadata offset by which its topic had been
            // created (`created_by`), and the time at which its last copy started (`copied_ms`).
            let author = Author {
                broker: NO_NODE,
                leader_epoch: partition.leader_epoch,
                metadata_offset: partition.created_by.unwrap_or(NO_OFFSET),
                now_ms: partition.copied_ms,
            };
            for segment in partition.all() {
                // `CopyStarted` adds the segment in the state `Copying`, and a second record gives it any later state.
                // Every segment of `all` has a state.
                let last_event = match partition.state(segment.id)? {
                    State::Copying => None,
                    State::Finished => Some(Event::CopyFinished),
                    State::Deleting => Some(Event::DeleteStarted),
                };
                for event in [Event::CopyStarted].into_iter().chain(last_event) {
                    let record =
                        internal_records::remote_log::encode(&author.record(&partition.id, segment, event)).ok()?;
                    content.extend((record.len() as u32).to_be_bytes());
                    content.extend_from_slice(&record);
                }
            }
        }

        content.extend(crc_fast::crc32_iscsi(&content).to_be_bytes());
        Some(content)
    }

    /// Reads a snapshot; `None` if it is corrupt or belongs to another topic.
    /// Returns the catalog with the next offset to read and the leader epoch of the last record read. `version` is the
    /// caller's number for this change of the catalog. Each partition keeps it as the number of its last change.
    pub fn from_snapshot(content: &Bytes, topic_id: Uuid, version: u64) -> Option<(Catalog, Offset, LeaderEpoch)> {
        let (body, crc) = content.split_last_chunk::<4>()?;
        if crc_fast::crc32_iscsi(body).to_be_bytes() != *crc {
            return None;
        }

        let mut reader = Reader::new(content.slice(..body.len()));
        if reader.fixed::<1>().ok()? != [VERSION] || Uuid::from_bytes(reader.fixed().ok()?) != topic_id {
            return None;
        }
        let next_offset = i64::from_be_bytes(reader.fixed().ok()?);
        let last_epoch = i32::from_be_bytes(reader.fixed().ok()?);

        let mut catalog = Catalog::default();
        while reader.remaining() > 0 {
            let length = u32::from_be_bytes(reader.fixed().ok()?);
            let record = internal_records::remote_log::decode(reader.take(length as usize).ok()?).ok()?;
            catalog.apply(&record, version);
        }
        Some((catalog, next_offset, last_epoch))
    }
}
