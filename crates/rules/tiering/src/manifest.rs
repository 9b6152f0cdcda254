//! `.rsm-manifest`: the JSON object that describes a segment's other two objects, in the format of Aiven's plug-in.
//!
//! That plug-in fails on an unknown field, except within `remoteLogSegmentMetadata`, which it writes but never parses.
//! Vltava keeps its checksums and the segment's generation there, in the field `vltava`. The checksums are needed
//! because the CRC of a batch covers neither its offset nor the transaction index.

use std::ops::Range;

use bytes::Bytes;
use serde_json::Value;
use types::Uuid;

use crate::{Author, CHUNK_BYTES, ChunkChecksums, Chunks, FormatError, PartitionId, RemoteSegment};

/// The ending of a manifest's name. Of a segment's objects, the manifest is written last and deleted first.
pub const MANIFEST_SUFFIX: &str = ".rsm-manifest";
/// The size limit of a manifest.
pub const MAX_MANIFEST_BYTES: u64 = 2 * 1024 * 1024;
/// The size limit of an `.indexes` object.
pub const MAX_INDEXES_BYTES: u64 = 256 * 1024 * 1024;

const SECTION_NAMES: [&str; 5] = ["offset", "timestamp", "producerSnapshot", "leaderEpoch", "transaction"];
/// Starts the last field, which has the CRC-32C of the text before it.
const CRC_FIELD: &str = r#","manifestCrc":"#;

/// The content of Kafka's files in an `.indexes` object: the offset index, the time index, the producer snapshot, the
/// leader epochs and the transaction index.
pub type Sections = [Bytes; 5];

/// A decoded manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Manifest {
    /// The segment's partition.
    pub partition: PartitionId,
    /// The segment.
    pub segment: RemoteSegment,
    /// The layout of its `.log` object.
    pub chunks: Chunks,
    sections: [Range<usize>; 5],
    indexes_crc: Option<u32>,
}

impl Manifest {
    /// Returns the `.indexes` object and the manifest of an uploaded segment. `author` is the uploading broker with its
    /// present time, and `checksums` has seen all bytes of the `.log` object.
    pub fn encode(
        partition: &PartitionId,
        segment: &RemoteSegment,
        author: &Author,
        checksums: ChunkChecksums,
        sections: &Sections,
    ) -> (Bytes, Bytes) {
        let indexes = sections.concat();
        let mut position = 0;
        // The sections follow each other in the `.indexes` object. An empty transaction index is written as `null`.
        let sections = list(SECTION_NAMES.iter().zip(sections).map(|(name, section)| {
            position += section.len();
            match (*name, section.len()) {
                ("transaction", 0) => format!(r#""{name}":null"#),
                (_, size) => format!(r#""{name}":{{"position":{},"size":{size}}}"#, position - size),
            }
        }));

        // Compaction writes a segment again with a higher `generation`, which takes precedence where segments overlap.
        // It had seen the keys up to `cleaned_to`. Both are 0 for a plain copy.
        let RemoteSegment { id, start, size, max_timestamp, generation, cleaned_to, .. } = segment;
        // `end` is exclusive, but the manifest's `endOffset` is inclusive.
        let last_offset = segment.end - 1;
        // The `.log` object is divided into chunks of `CHUNK_BYTES`, each with a checksum. This is the size of the last
        // chunk, which is full if the segment ends at a chunk boundary.
        let last_chunk = size.checked_sub(1).map_or(0, |last_position| last_position % CHUNK_BYTES + 1);
        // A JSON value displays with its quotes and escapes.
        let topic = Value::from(&*partition.topic);
        let topic_id = partition.topic_id;
        let number = partition.partition;
        // Each leader epoch comes with its first offset in the segment.
        let epochs = list(segment.epochs.iter().map(|(epoch, start)| format!(r#""{epoch}":{start}"#)));
        let chunk_crcs = list(checksums.finish().iter().map(u32::to_string));
        let indexes_crc = crc_fast::crc32_iscsi(&indexes);
        let Author { broker, now_ms, .. } = author;

        // The text is built by hand, because the checksum must cover exactly the bytes before its field. Vltava neither
        // compresses nor encrypts a chunk, so its "transformed" size is the original one.
        let text = [
            format!(r#"{{"version":"1","chunkIndex":{{"type":"fixed","originalChunkSize":{CHUNK_BYTES},"#),
            format!(r#""originalFileSize":{size},"transformedChunkSize":{CHUNK_BYTES},"#),
            format!(
                r#""finalTransformedChunkSize":{last_chunk}}},"segmentIndexes":{{{sections}}},"compression":false,"#
            ),
            format!(
                r#""remoteLogSegmentMetadata":{{"remoteLogSegmentId":{{"topicIdPartition":{{"topicId":"{topic_id}","#
            ),
            format!(r#""topicPartition":{{"topic":{topic},"partition":{number}}}}},"id":"{id}"}},"#),
            format!(r#""startOffset":{start},"endOffset":{last_offset},"maxTimestampMs":{max_timestamp},"#),
            format!(r#""brokerId":{broker},"eventTimestampMs":{now_ms},"segmentLeaderEpochs":{{{epochs}}},"#),
            format!(r#""vltava":{{"generation":{generation},"cleanedTo":{cleaned_to},"#),
            format!(r#""indexesCrc":{indexes_crc},"chunkCrcs":[{chunk_crcs}]"#),
        ]
        .concat();

        // The three braces close `vltava`, `remoteLogSegmentMetadata` and the manifest.
        let manifest_crc = crc_fast::crc32_iscsi(text.as_bytes());
        let manifest = format!("{text}{CRC_FIELD}{manifest_crc}}}}}}}");
        (indexes.into(), manifest.into())
    }

    /// Reads a manifest of Vltava or of Aiven's plug-in.
    pub fn decode(content: &[u8]) -> Result<Manifest, FormatError> {
        let text = std::str::from_utf8(content).map_err(|_| "it is not text")?;
        let json: Value = serde_json::from_str(text).map_err(|error| FormatError(error.to_string()))?;

        // A manifest of Vltava has both its own field and the checksum. One of Aiven's plug-in has neither.
        let vltava_field = &json["remoteLogSegmentMetadata"]["vltava"];
        let crc = text.rsplit_once(CRC_FIELD).map(|(before, _)| crc_fast::crc32_iscsi(before.as_bytes()));
        if crc != number(&vltava_field["manifestCrc"]) || crc.is_none() != vltava_field.is_null() {
            return Err("wrong checksum".into());
        }
        if !json["encryption"].is_null() {
            return Err("Aiven's plug-in has encrypted the segment, which is not supported".into());
        }
        parse(&json).ok_or_else(|| "it is not a manifest of version 1".into())
    }

    /// Checks and splits the `.indexes` object.
    pub fn sections(&self, indexes: &Bytes) -> Result<Sections, FormatError> {
        let end = self.sections.iter().map(|section| section.end).max();
        if end != Some(indexes.len()) || self.indexes_crc.is_some_and(|crc| crc != crc_fast::crc32_iscsi(indexes)) {
            return Err("wrong length or checksum".into());
        }
        Ok(self.sections.clone().map(|section| indexes.slice(section)))
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

fn number<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    value.as_i64()?.try_into().ok()
}

fn uuid(value: &Value) -> Option<Uuid> {
    value.as_str()?.parse().ok()
}

/// Extracts a manifest from its JSON. Returns `None` if a field is missing or invalid, or the version is not 1.
fn parse(json: &Value) -> Option<Manifest> {
    let index = &json["chunkIndex"];
    let metadata = &json["remoteLogSegmentMetadata"];
    let own = &metadata["vltava"];

    // A segment's size is an int32 in Kafka, and must not be negative.
    let size = u32::try_from(number::<i32>(&index["originalFileSize"])?).ok()?;
    // `transformedChunks` encodes the compressed size of each chunk.
    let chunks = if json["compression"].as_bool()? {
        Chunks::compressed(size, number(&index["originalChunkSize"])?, index["transformedChunks"].as_str()?)?
    } else {
        let checksums = own["chunkCrcs"].as_array().map(|crcs| crcs.iter().filter_map(number).collect());
        Chunks::plain(size, checksums)
    };

    let mut sections: [Range<usize>; 5] = Default::default();
    for (section, name) in sections.iter_mut().zip(SECTION_NAMES) {
        let entry = &json["segmentIndexes"][name];
        // Only the transaction index may be absent, and then keeps its empty range.
        if name != "transaction" || !entry.is_null() {
            let position: usize = number(&entry["position"])?;
            *section = position..position.checked_add(number(&entry["size"])?)?;
        }
    }

    let epochs = metadata["segmentLeaderEpochs"].as_object()?.iter();
    let mut epochs: Box<[(i32, i64)]> =
        epochs.map(|(epoch, start)| epoch.parse().ok().zip(start.as_i64())).collect::<Option<_>>()?;
    epochs.sort_unstable();

    let [.., transaction_index] = &sections;
    // `endOffset` is inclusive. A manifest without Vltava's field describes a plain copy, which no compaction has
    // rewritten. The location of the objects is not part of a manifest.
    let segment = RemoteSegment {
        id: uuid(&metadata["remoteLogSegmentId"]["id"])?,
        start: metadata["startOffset"].as_i64()?,
        end: metadata["endOffset"].as_i64()?.checked_add(1)?,
        size,
        max_timestamp: metadata["maxTimestampMs"].as_i64()?,
        epochs,
        has_aborted: !transaction_index.is_empty(),
        generation: number(&own["generation"]).unwrap_or(0),
        cleaned_to: number(&own["cleanedTo"]).unwrap_or(0),
        location: None,
    };
    if json["version"] != "1" || !segment.is_valid() {
        return None;
    }

    let named = &metadata["remoteLogSegmentId"]["topicIdPartition"];
    let topic = named["topicPartition"]["topic"].as_str()?;
    let partition_number = number(&named["topicPartition"]["partition"])?;
    let partition = PartitionId::new(topic, uuid(&named["topicId"])?, partition_number);
    Some(Manifest { partition, segment, chunks, sections, indexes_crc: number(&own["indexesCrc"]) })
}
