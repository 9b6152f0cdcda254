//! `kafka-dump-log`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use batch::{BatchView, Records};
use bytes::Bytes;
use clap::Parser;
use internal_records::describe::CoordinatorLog;
use runtime::Disk;
use server_commands::log::control_records::control;
use server_commands::log::described::Decoder;
use storage::inspect::{BatchFile, FileKind, Found, SmallFile, base_offset, read_small};
use terminal::exit::Failure;

use super::printed::Printed;

/// Print the content of segments, indexes and snapshots.
#[derive(Debug, Parser)]
pub(crate) struct DumpLog {
    /// The files, separated by commas.
    #[arg(long, value_name = "FILE,…", value_delimiter = ',', required = true)]
    files: Vec<PathBuf>,
    /// Also print record keys and values; implies --deep-iteration.
    #[arg(long)]
    print_data_log: bool,
    /// Also print the records in each batch.
    #[arg(long)]
    deep_iteration: bool,
    /// Only run the index sanity check, which finds indexes that would be rebuilt.
    #[arg(long)]
    index_sanity_check: bool,
    /// Only verify that index entries point to batches.
    #[arg(long)]
    verify_index_only: bool,
    /// Has no effect: batches of any size are read.
    #[arg(long, value_name = "BYTES")]
    max_message_size: Option<i32>,
    /// Maximum number of bytes to read.
    #[arg(long, value_name = "BYTES", default_value_t = i32::MAX)]
    max_bytes: i32,
    /// Decode records of __consumer_offsets.
    #[arg(long)]
    offsets_decoder: bool,
    /// Decode records of __transaction_state.
    #[arg(long)]
    transaction_log_decoder: bool,
    /// Decode records of __share_group_state.
    #[arg(long)]
    share_group_state_decoder: bool,
    /// Decode records of the metadata log.
    #[arg(long)]
    cluster_metadata_decoder: bool,
    /// Decode records of __remote_log_metadata.
    #[arg(long)]
    remote_log_metadata_decoder: bool,
    /// Print only the keys and values of records.
    #[arg(long)]
    skip_record_metadata: bool,
    /// Java decoder classes are not supported: keys are printed as text.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, hide = true)]
    key_decoder_class: Option<String>,
    /// Java decoder classes are not supported: values are printed as text.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, hide = true)]
    value_decoder_class: Option<String>,
}

/// The mismatches of each file, for the end of the output.
#[derive(Default)]
struct Mismatches {
    /// The offset of an index entry, and the last offset of the batch at its position.
    index: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    /// The timestamp of a time index entry, and the largest one of its batch.
    time_index: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    /// The offset of a time index entry at which no batch ends, and the next offset at which one does.
    time_offset: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    /// The offsets of two adjacent records with a gap between them.
    not_consecutive: BTreeMap<PathBuf, Vec<(i64, i64)>>,
}

impl DumpLog {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let disk = Disk::os();
        let mut printed = Printed::streaming();
        let mut mismatches = Mismatches::default();
        for file in &self.files {
            printed.line(format!("Dumping {}", file.display()));
            let dumped = match FileKind::of(file) {
                Some(FileKind::Log | FileKind::Checkpoint) => self.log(&disk, file, &mut printed, &mut mismatches),
                Some(FileKind::OffsetIndex) => self.index(&disk, file, &mut printed, &mut mismatches),
                Some(FileKind::TimeIndex) => self.time_index(&disk, file, &mut printed, &mut mismatches),
                Some(FileKind::ProducerSnapshot) => producers(&disk, file, &mut printed),
                Some(FileKind::TxnIndex) => aborted(&disk, file, &mut printed),
                _ => {
                    printed.error(format!("Ignoring unknown file {}", file.display()));
                    Ok(())
                }
            };
            dumped.map_err(|error| Failure::new(format!("cannot read {}: {error}", file.display())))?;
        }
        mismatches.print_result(&mut printed);
        Ok(printed)
    }

    /// The decoder of the first decoder flag that is set, or else plain text.
    fn decoder(&self) -> Decoder {
        let flags = [
            (self.offsets_decoder, Decoder::Coordinator(CoordinatorLog::Groups)),
            (self.transaction_log_decoder, Decoder::Coordinator(CoordinatorLog::Transactions)),
            (self.share_group_state_decoder, Decoder::Coordinator(CoordinatorLog::Shares)),
            (self.cluster_metadata_decoder, Decoder::ClusterMetadataWithSecrets),
            (self.remote_log_metadata_decoder, Decoder::RemoteLogMetadata),
        ];
        flags.into_iter().find(|(set, _)| *set).map_or(Decoder::Text, |(_, decoder)| decoder)
    }

    /// Whether keys and values are printed. A decoder flag implies that.
    fn prints_data(&self) -> bool {
        self.print_data_log || self.decoder() != Decoder::Text
    }

    /// Prints the batches of a segment or a snapshot, up to `--max-bytes`, and their records if the flags request them.
    fn log(&self, disk: &Disk, path: &Path, printed: &mut Printed, mismatches: &mut Mismatches) -> std::io::Result<()> {
        printed.line(title(path));
        let mut file = BatchFile::open(disk, path)?;

        let limit = u64::try_from(self.max_bytes).unwrap_or(0);
        let mut valid_bytes = 0;
        let mut last = None;
        // As in Kafka's tool, reading ends at the first bytes that are no batch.
        while let Some(Found::Batch { position, bytes }) = file.next_found()? {
            let end = position + bytes.len() as u64;
            if end > limit {
                break;
            }
            valid_bytes = end;
            // `parse_stored` also accepts the record formats 0 and 1.
            let Ok(batch) = BatchView::parse_stored(&bytes) else { break };
            printed.line(batch_line(&batch, position));
            if self.deep_iteration || self.prints_data() {
                self.records(path, &bytes, &mut last, printed, mismatches);
            }
        }

        let trailing = file.len().saturating_sub(valid_bytes);
        // With `--max-bytes`, the remaining bytes may be valid batches that were not read.
        if trailing > 0 && self.max_bytes == i32::MAX {
            let name = path.file_name().unwrap_or_default().display();
            printed.line(format!("Found {trailing} invalid bytes at the end of {name}"));
        }
        Ok(())
    }

    /// Prints the records of the batch in `bytes`, up to the first that cannot be read. `last` is the offset of the
    /// file's previous record, by which gaps are found.
    fn records(
        &self,
        path: &Path,
        bytes: &Bytes,
        last: &mut Option<i64>,
        printed: &mut Printed,
        mismatches: &mut Mismatches,
    ) {
        let Ok(records) = Records::new(bytes) else { return };
        let header = *records.header();
        for record in records {
            let Ok(record) = record else { return };
            if last.is_some_and(|last| record.offset != last + 1) {
                let pair = (last.unwrap_or_default(), record.offset);
                mismatches.not_consecutive.entry(path.to_owned()).or_default().push(pair);
            }
            *last = Some(record.offset);

            // As in Kafka's format, -1 stands for a null key or value, and for a batch without sequence numbers.
            let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64);
            let mut line_text = "| ".to_owned();
            if !self.skip_record_metadata {
                let keys: Vec<String> =
                    record.headers.iter().map(|header| String::from_utf8_lossy(&header.key).into_owned()).collect();
                let sequence = match header.base_sequence() {
                    -1 => -1,
                    base => batch::increment_sequence(base, (record.offset - header.base_offset()) as i32),
                };
                // The timestamp's label is the batch's timestamp type: `CreateTime` or `LogAppendTime`.
                line_text.push_str(&format!(
                    "offset: {} {:?}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
                    record.offset,
                    header.timestamp_type(),
                    record.timestamp,
                    size(&record.key),
                    size(&record.value),
                    keys.join(",")
                ));
                // A control record is a transaction marker or a record of the KRaft quorum. It is printed decoded, in
                // place of its key and value.
                if header.is_control() {
                    line_text.push_str(&control(&record));
                }
                line_text.push(' ');
            }

            if self.prints_data() && !header.is_control() {
                // A text is `None` if that part is null, or if the decoder prints no key.
                let (key, value) = self.decoder().texts(record.key.as_ref(), record.value.as_ref());
                let has_key = key.is_some();
                if let Some(key) = &key {
                    line_text.push_str(&format!("key: {key}"));
                }
                // A space separates the key from the payload. A line without a payload has no trailing space.
                if has_key {
                    line_text.push(' ');
                } else if value.is_none() {
                    line_text.pop();
                }
                match value {
                    Some(value) => line_text.push_str(&format!("payload: {value}")),
                    None => line_text.truncate(line_text.trim_end().len()),
                }
            } else {
                line_text.truncate(line_text.trim_end().len());
            }
            printed.line(line_text);
        }
    }

    /// Prints an offset index, and compares each entry with the batch at its position in the segment.
    fn index(
        &self,
        disk: &Disk,
        path: &Path,
        printed: &mut Printed,
        mismatches: &mut Mismatches,
    ) -> std::io::Result<()> {
        // `read_small` returns what it can decode of the file, and the corruption that it has found. The content is
        // always of the requested kind.
        let (content, corruptions) = read_small(disk, path, FileKind::OffsetIndex)?;
        let SmallFile::OffsetIndex(entries) = content else { return Ok(()) };
        if entries.is_empty() {
            printed.line(format!("{} is empty.", path.display()));
            return Ok(());
        }
        if self.index_sanity_check {
            return sane(path, corruptions.len(), printed);
        }

        let mut log = BatchFile::open(disk, &path.with_extension("log"))?;
        for (offset, position) in entries {
            log.seek(u64::from(position));
            // This is the last offset of the batch at the entry's position, or -1 if there is no valid batch.
            let found = match log.next_found()? {
                Some(Found::Batch { bytes, .. }) => {
                    BatchView::parse_stored(&bytes).map_or(-1, |batch| batch.last_offset())
                }
                _ => -1,
            };
            if found != offset {
                mismatches.index.entry(path.to_owned()).or_default().push((offset, found));
            }
            if !self.verify_index_only {
                printed.line(format!("offset: {offset} position: {position}"));
            }
        }
        Ok(())
    }

    /// Prints a time index, and checks that each entry has the last offset and the largest timestamp of a batch.
    fn time_index(
        &self,
        disk: &Disk,
        path: &Path,
        printed: &mut Printed,
        mismatches: &mut Mismatches,
    ) -> std::io::Result<()> {
        let (content, corruptions) = read_small(disk, path, FileKind::TimeIndex)?;
        let SmallFile::TimeIndex(entries) = content else { return Ok(()) };
        if self.index_sanity_check {
            return sane(path, corruptions.len(), printed);
        }

        // This maps each batch's last offset to its largest timestamp.
        let mut batches: BTreeMap<i64, i64> = BTreeMap::new();
        let mut log = BatchFile::open(disk, &path.with_extension("log"))?;
        while let Some(found) = log.next_found()? {
            if let Found::Batch { bytes, .. } = found
                && let Ok(batch) = BatchView::parse_stored(&bytes)
            {
                batches.insert(batch.last_offset(), batch.max_timestamp());
            }
        }

        for (timestamp, offset) in entries {
            match batches.range(offset..).next() {
                Some((last, max)) if *last == offset => {
                    if *max != timestamp {
                        mismatches.time_index.entry(path.to_owned()).or_default().push((timestamp, *max));
                    }
                }
                other => {
                    // No batch ends at the entry's offset. The mismatch names the next one's end, or -1 if none
                    // follows.
                    let found = other.map_or(-1, |(last, _)| *last);
                    mismatches.time_offset.entry(path.to_owned()).or_default().push((offset, found));
                }
            }
            if !self.verify_index_only {
                printed.line(format!("timestamp: {timestamp} offset: {offset}"));
            }
        }
        Ok(())
    }
}

/// Prints the result of `--index-sanity-check` for an index with this number of corruptions.
fn sane(path: &Path, corruptions: usize, printed: &mut Printed) -> std::io::Result<()> {
    match corruptions {
        0 => printed.line(format!("{} passed sanity check.", path.display())),
        _ => printed.error(format!("{} did not pass the sanity check: it will be rebuilt", path.display())),
    }
    Ok(())
}

/// What a segment or a snapshot is, from its name.
fn title(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let Some(id) = name.strip_suffix(".checkpoint") else {
        return format!("Log starting offset: {}", base_offset(path).unwrap_or(0));
    };
    // A snapshot is named `OFFSET-EPOCH.checkpoint`, except for `bootstrap.checkpoint`.
    match id.split_once('-') {
        Some((offset, epoch)) => {
            let number = |digits: &str| digits.parse::<i64>().unwrap_or(0);
            format!("Snapshot end offset: {}, epoch: {}", number(offset), number(epoch))
        }
        None => "KRaft bootstrap snapshot".to_owned(),
    }
}

/// A batch's header in the format of Kafka's tool. `position` is its byte position in the file.
fn batch_line(batch: &BatchView<'_>, position: u64) -> String {
    let horizon = batch.delete_horizon_ms();
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {} position: {position} {:?}: {} size: {} \
         magic: {} compresscodec: {} crc: {} isvalid: {}",
        batch.base_offset(),
        batch.last_offset(),
        batch.count(),
        batch.base_sequence(),
        batch.last_sequence(),
        batch.producer_id(),
        batch.producer_epoch(),
        batch.leader_epoch(),
        batch.is_transactional(),
        batch.is_control(),
        horizon.map_or_else(|| "OptionalLong.empty".to_owned(), |horizon| format!("OptionalLong[{horizon}]")),
        batch.timestamp_type(),
        batch.max_timestamp(),
        batch.size(),
        batch.magic(),
        batch.codec().map_or("unknown", |codec| codec.name()),
        batch.crc(),
        batch.crc_is_valid()
    )
}

/// Prints the entries of a producer snapshot.
fn producers(disk: &Disk, path: &Path, printed: &mut Printed) -> std::io::Result<()> {
    let (content, corruptions) = read_small(disk, path, FileKind::ProducerSnapshot)?;
    for corruption in corruptions.iter() {
        printed.error(&corruption.reason);
    }
    let SmallFile::ProducerSnapshot(entries) = content else { return Ok(()) };
    for entry in entries {
        // A negative offset means that the producer has no open transaction.
        let txn_start = entry.transaction_first_offset;
        let txn_start =
            if txn_start < 0 { "OptionalLong.empty".to_owned() } else { format!("OptionalLong[{txn_start}]") };
        let mut line = format!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {txn_start} lastTimestamp: {} ",
            entry.producer_id, entry.epoch, entry.coordinator_epoch, entry.timestamp_ms
        );
        // A negative last offset means that the entry has no batch.
        if entry.last_offset >= 0 {
            // The snapshot stores the batch's last sequence. The first is `offset_delta` before it, with wraparound.
            let first = first_sequence(entry.last_sequence, entry.offset_delta);
            line.push_str(&format!(
                "firstSequence: {first} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                entry.last_sequence, entry.last_offset, entry.offset_delta, entry.timestamp_ms
            ));
        }
        printed.line(line);
    }
    Ok(())
}

/// Sequences have 31 bits, so the one before 0 is `i32::MAX`. A batch without sequences has -1.
fn first_sequence(last_sequence: i32, offset_delta: i32) -> i32 {
    if last_sequence < 0 { -1 } else { last_sequence.wrapping_sub(offset_delta) & i32::MAX }
}

/// Prints the aborted transactions of a transaction index.
fn aborted(disk: &Disk, path: &Path, printed: &mut Printed) -> std::io::Result<()> {
    let (content, corruptions) = read_small(disk, path, FileKind::TxnIndex)?;
    for corruption in corruptions.iter() {
        printed.error(&corruption.reason);
    }
    let SmallFile::TxnIndex(entries) = content else { return Ok(()) };
    for entry in entries {
        printed.line(format!(
            "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
            entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset
        ));
    }
    Ok(())
}

impl Mismatches {
    fn print_result(&self, printed: &mut Printed) {
        let mut print_result = |all: &BTreeMap<PathBuf, Vec<(i64, i64)>>, title: &str, line: fn(i64, i64) -> String| {
            for (path, pairs) in all {
                printed.error(format!("{title}{}", path.display()));
                // Kafka's tool puts each new pair in front, so the last mismatch is printed first.
                for (first, second) in pairs.iter().rev() {
                    printed.error(line(*first, *second));
                }
            }
        };
        print_result(&self.index, "Mismatches in :", |index, log| {
            format!("  Index offset: {index}, log offset: {log}")
        });
        print_result(&self.time_index, "Found timestamp mismatch in :", |index, log| {
            format!("  Index timestamp: {index}, log timestamp: {log}")
        });
        print_result(&self.time_offset, "The following indexed offsets are not found in the log.\n", |index, log| {
            format!("  Indexed offset: {index}, found log offset: {log}")
        });
        print_result(&self.not_consecutive, "Non-consecutive offsets in ", |first, second| {
            format!("  {first} is followed by {second}")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_sequence_wraps_around() {
        assert_eq!(first_sequence(5, 2), 3);
        assert_eq!(first_sequence(1, 2), i32::MAX);
        assert_eq!(first_sequence(-1, 2), -1);
    }
}
