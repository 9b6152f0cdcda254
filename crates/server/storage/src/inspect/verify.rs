//! Verifies a segment: its batches have increasing offsets and valid CRCs, and its indexes point at them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use batch::{BatchView, DecompressionLimit};
use runtime::Disk;
use types::{Offset, TopicPartition};

use super::{BatchFile, Corruption, FileKind, Found, SmallFile, base_offset, read_small};
use crate::format::index::{OFFSET_ENTRY_LENGTH, TIME_ENTRY_LENGTH};
use crate::format::{offset_checkpoint, txn_index};
use crate::log::AbortReplay;
use crate::names;

/// The result of verifying a segment and its indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentReport {
    /// The number of valid batches.
    pub batches: u64,
    /// The number of records in them, according to their headers.
    pub records: u64,
    /// First and last offset of the batches.
    pub offsets: Option<(i64, i64)>,
    /// The corruption found, by file.
    pub corruptions: Vec<(PathBuf, Corruption)>,
    /// The offsets without a batch before the last one, each range with the position of the batch after it.
    pub gaps: Vec<(u64, Range<Offset>)>,
    /// The position after the last valid batch.
    pub end_position: u64,
}

/// The properties of a batch that index entries refer to.
struct IndexedBatch {
    position: u64,
    max_timestamp: i64,
}

/// Verifies the segment file `log` and its indexes. Corruption goes into the report, and the scan continues after it.
/// `progress` receives the bytes read so far and the segment's length.
pub fn verify_segment(disk: &Disk, log: &Path, mut progress: impl FnMut(u64, u64)) -> io::Result<SegmentReport> {
    let mut report = SegmentReport::default();
    let mut by_last_offset: BTreeMap<i64, IndexedBatch> = BTreeMap::new();
    let mut file = BatchFile::open(disk, log)?;
    let length = file.len();
    // The base offset comes from the file's name. A file with another name may start at any offset.
    let mut next_offset = base_offset(log).unwrap_or(0);
    // The scan derives the aborted transactions from the batches, for the comparison with `.txnindex` at the end.
    let mut transactions = AbortReplay::default();

    while let Some(found) = file.next_found()? {
        progress(file.position(), length);
        let (position, bytes) = match found {
            Found::Batch { position, bytes } => (position, bytes),
            Found::Corruption(corruption) => {
                report.corruptions.push((log.to_owned(), corruption));
                continue;
            }
        };
        // `BatchFile` has parsed the batch already, so this cannot fail.
        let Ok(batch) = BatchView::parse_stored(&bytes) else { continue };
        let mut report_error =
            |reason: String| report.corruptions.push((log.to_owned(), Corruption { position, reason }));
        if let Err(error) = batch.check_crc() {
            report_error(error.to_string());
            continue;
        }

        let is_legacy = batch.is_legacy();
        // The header of a compressed message of format 0 or 1 has neither the first offset nor the count. So it is
        // converted to format 2 for the checks below. If that fails, they use the header as it is.
        let upgraded = batch.upgraded(DecompressionLimit::for_stored(bytes.len())).ok().flatten();
        // The time index is compared with the timestamp of the stored header, so that is read before the replacement.
        let max_timestamp = batch.max_timestamp();
        let batch = upgraded.as_deref().and_then(|upgraded| BatchView::parse(upgraded).ok()).unwrap_or(batch);
        if batch.base_offset() < next_offset {
            report_error(format!("offset {} comes after {}", batch.base_offset(), next_offset - 1));
            continue;
        }
        if let Err(error) = transactions.apply(&batch) {
            report_error(error.to_string());
        }

        // A gap is only listed, because compaction leaves gaps too. None is listed before a message of format 0 or 1.
        if batch.base_offset() > next_offset && !is_legacy {
            report.gaps.push((position, next_offset..batch.base_offset()));
        }
        next_offset = batch.next_offset();
        report.end_position = position + bytes.len() as u64;
        let first = report.offsets.map_or(batch.base_offset(), |(first, _)| first);
        report.offsets = Some((first, batch.last_offset()));
        report.batches += 1;
        report.records += u64::try_from(batch.count()).unwrap_or(0);
        by_last_offset.insert(batch.last_offset(), IndexedBatch { position, max_timestamp });
    }

    // Only the indexes that exist are checked here.
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TxnIndex] {
        let extension = match kind {
            FileKind::OffsetIndex => "index",
            FileKind::TimeIndex => "timeindex",
            _ => "txnindex",
        };
        let path = log.with_extension(extension);
        if disk.exists(&path) {
            verify_index(disk, &path, kind, &by_last_offset, &mut report)?;
        }
    }

    // A missing transaction index means that no transaction was aborted in the segment.
    let path = log.with_extension(names::TXN_INDEX);
    let content = if disk.exists(&path) { disk.read(&path)? } else { Vec::new() };
    // `verify_index` has already reported an index that cannot be decoded.
    if let Ok(mut entries) = txn_index::decode(&content, base_offset(log).unwrap_or(0)) {
        // A running broker may have appended more.
        entries.retain(|entry| entry.last_offset < next_offset);
        // `allows` is true if the index covers exactly the aborted records. Skipped batches would make the derived
        // transactions wrong, so the index is compared only if nothing else is corrupt.
        if report.corruptions.is_empty() && !transactions.allows(&entries) {
            let reason = "the index does not list the aborted transactions of the segment".to_owned();
            report.corruptions.push((path, Corruption { position: 0, reason }));
        }
    }
    Ok(report)
}

/// Checks that each entry of an offset or time index matches a batch. `batches` is keyed by last offset. A transaction
/// index is only decoded.
fn verify_index(
    disk: &Disk,
    path: &Path,
    kind: FileKind,
    batches: &BTreeMap<i64, IndexedBatch>,
    report: &mut SegmentReport,
) -> io::Result<()> {
    let (content, corruptions) = read_small(disk, path, kind)?;
    // An error before this position is an entry out of order, and one after it is an incomplete entry.
    let entries_end = match &content {
        SmallFile::OffsetIndex(entries) => entries.len() * OFFSET_ENTRY_LENGTH,
        SmallFile::TimeIndex(entries) => entries.len() * TIME_ENTRY_LENGTH,
        _ => 0,
    } as u64;
    let mut found: Vec<Corruption> = Vec::new();
    let mut report_error =
        |position: usize, reason: String| found.push(Corruption { position: position as u64, reason });

    // An unused index consists of zeros, because Apache Kafka preallocates it.
    let base = base_offset(path).unwrap_or(0);
    match content {
        SmallFile::OffsetIndex(entries) => {
            for (number, (offset, position)) in entries.into_iter().enumerate() {
                let at = number * OFFSET_ENTRY_LENGTH;
                let is_unused = number == 0 && (offset, position) == (base, 0);
                match batches.get(&offset) {
                    _ if is_unused => {}
                    Some(batch) if batch.position == u64::from(position) => {}
                    Some(batch) => {
                        report_error(at, format!("offset {offset} is at {}, not at {position}", batch.position))
                    }
                    None => report_error(
                        at,
                        format!("no batch ends with offset {offset}, which the index maps to position {position}"),
                    ),
                }
            }
        }
        SmallFile::TimeIndex(entries) => {
            for (number, (timestamp, offset)) in entries.into_iter().enumerate() {
                let at = number * TIME_ENTRY_LENGTH;
                let is_unused = number == 0 && (timestamp, offset) == (0, base);
                match batches.get(&offset) {
                    _ if is_unused => {}
                    Some(batch) if batch.max_timestamp == timestamp => {}
                    Some(batch) => {
                        report_error(
                            at,
                            format!("offset {offset} has the timestamp {}, not {timestamp}", batch.max_timestamp),
                        );
                    }
                    None => report_error(
                        at,
                        format!("no batch ends with offset {offset}, which the index maps to timestamp {timestamp}"),
                    ),
                }
            }
        }
        _ => {}
    }

    // Report an out-of-order entry only if each entry is valid by itself.
    let others: Vec<Corruption> =
        corruptions.into_iter().filter(|corruption| found.is_empty() || corruption.position >= entries_end).collect();
    report.corruptions.extend(found.into_iter().chain(others).map(|corruption| (path.to_owned(), corruption)));
    Ok(())
}

/// Returns the offset up to which startup trusts a log: its end after a clean shutdown, otherwise its recovery point.
/// Beyond that offset, corruption only marks the end of the log.
pub fn trusted_end(disk: &Disk, log_dir: &Path, partition: &TopicPartition) -> io::Result<Offset> {
    // Vltava's clean shutdown stores the end as the recovery point, which remains correct if the marker is restored
    // from a backup.
    // A marker without Vltava's summary, the file `names::LOGS`, is Apache Kafka's, and covers the whole log.
    if disk.exists(&log_dir.join(names::CLEAN_SHUTDOWN)) && !disk.exists(&log_dir.join(names::LOGS)) {
        return Ok(Offset::MAX);
    }
    let path = log_dir.join(names::RECOVERY_POINTS);
    if !disk.exists(&path) {
        return Ok(0);
    }
    let invalid = |reason| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()));
    let offsets = offset_checkpoint::decode(&disk.read(&path)?).map_err(invalid)?;
    Ok(offsets.get(partition).copied().unwrap_or(0))
}

/// Returns the file and position of the first corruption among a partition's batches from `from` up to `to`.
pub fn first_corruption(
    disk: &Disk,
    directory: &Path,
    from: Offset,
    to: Offset,
) -> io::Result<Option<(PathBuf, Corruption)>> {
    let entries = disk.list(directory)?;
    let base_offsets = entries.iter().filter_map(|entry| match names::parse_file_name(&entry.name) {
        Some((offset, names::LOG)) => Some(offset),
        _ => None,
    });
    let mut segments: Vec<Offset> = base_offsets.collect();
    segments.sort_unstable();

    for (index, &first) in segments.iter().enumerate() {
        // The segment ends before `from`.
        if segments.get(index + 1).is_some_and(|&next_base| next_base <= from) {
            continue;
        }
        let path = directory.join(names::file_name(first, names::LOG));
        let mut file = BatchFile::open(disk, &path)?;
        let mut next = first;
        while next < to
            && let Some(found) = file.next_found()?
        {
            match found {
                Found::Corruption(corruption) if next >= from => return Ok(Some((path, corruption))),
                // `next` is the offset after the last batch that was read, so this corruption starts before the range.
                Found::Corruption(_) => {}
                Found::Batch { position, bytes } => {
                    let Ok(batch) = BatchView::parse_stored(&bytes) else { continue };
                    if batch.last_offset() >= from
                        && let Err(error) = batch.check_crc()
                    {
                        return Ok(Some((path, Corruption { position, reason: error.to_string() })));
                    }
                    next = batch.next_offset();
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::index::{IndexEntry, OffsetEntry};
    use batch::BatchBuilder;

    fn segment(disk: &Disk) -> (PathBuf, usize) {
        let mut content = Vec::new();
        let mut size = 0;
        for offset in 0..3 {
            let mut builder = BatchBuilder::new(offset);
            builder.append(offset, None, Some(b"value"), &[]);
            let batch = builder.build().expect("a batch");
            size = batch.len();
            content.extend_from_slice(&batch);
        }
        let log = PathBuf::from("/t-0/00000000000000000000.log");
        disk.create_dir_all(Path::new("/t-0")).expect("created");
        disk.write_durably(&log, &content).expect("written");
        (log, size)
    }

    fn index(disk: &Disk, entries: &[(u32, u32)]) {
        let mut content = Vec::new();
        for &(relative_offset, position) in entries {
            OffsetEntry { relative_offset, position }.encode(&mut content);
        }
        disk.write_durably(Path::new("/t-0/00000000000000000000.index"), &content).expect("written");
    }

    #[test]
    fn valid_segment_has_no_corruption() {
        let disk = Disk::memory();
        let (log, size) = segment(&disk);
        index(&disk, &[(1, size as u32), (2, 2 * size as u32)]);
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        assert_eq!((report.batches, report.records, report.offsets), (3, 3, Some((0, 2))));
        assert_eq!(report.corruptions, []);
    }

    #[test]
    fn first_corruption_is_reported_only_within_the_range() {
        let disk = Disk::memory();
        let (log, size) = segment(&disk);
        let directory = Path::new("/t-0");
        assert_eq!(first_corruption(&disk, directory, 0, Offset::MAX).expect("readable"), None);
        let mut content = disk.read(&log).expect("the file exists");
        content[size + 40] ^= 1;
        disk.write_replacing(&log, &content).expect("written");
        let (path, corruption) =
            first_corruption(&disk, directory, 0, Offset::MAX).expect("readable").expect("corrupt");
        assert_eq!((path, corruption.position), (log, size as u64));
        assert_eq!(
            first_corruption(&disk, directory, 2, Offset::MAX).expect("readable"),
            None,
            "the corruption is before the range"
        );
        assert_eq!(first_corruption(&disk, directory, 0, 1).expect("readable"), None, "recovery truncates it");
    }

    #[test]
    fn log_is_trusted_up_to_its_recovery_point() {
        let disk = Disk::memory();
        let (directory, partition) = (Path::new("/data"), TopicPartition::new("t", 0));
        disk.create_dir_all(directory).expect("created");
        assert_eq!(trusted_end(&disk, directory, &partition).expect("readable"), 0);
        let write = |name: &str, content: &str| {
            disk.write_durably(&directory.join(name), content.as_bytes()).expect("written");
        };
        write(names::RECOVERY_POINTS, "0\n1\nt 0 7\n");
        assert_eq!(trusted_end(&disk, directory, &partition).expect("readable"), 7);
        write(names::CLEAN_SHUTDOWN, "{}");
        assert_eq!(trusted_end(&disk, directory, &partition).expect("readable"), Offset::MAX);
    }

    #[test]
    fn preallocated_index_of_zeros_is_valid() {
        let disk = Disk::memory();
        let mut builder = BatchBuilder::new(0);
        for number in 0..4 {
            builder.append(number, None, Some(b"value"), &[]);
        }
        let log = PathBuf::from("/t-0/00000000000000000000.log");
        disk.create_dir_all(Path::new("/t-0")).expect("created");
        disk.write_durably(&log, &builder.build().expect("a batch")).expect("written");
        for name in ["/t-0/00000000000000000000.index", "/t-0/00000000000000000000.timeindex"] {
            disk.write_durably(Path::new(name), &[0; 240]).expect("written");
        }
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        assert_eq!(report.corruptions, []);
    }

    #[test]
    fn wrong_index_entries_are_reported_with_their_positions() {
        let disk = Disk::memory();
        let (log, size) = segment(&disk);
        index(&disk, &[(1, size as u32 + 1), (7, 2 * size as u32 + 5)]);
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        let positions: Vec<u64> = report.corruptions.iter().map(|(_, corruption)| corruption.position).collect();
        assert_eq!(positions, [0, 8]);
    }

    #[test]
    fn wrong_entry_is_reported_once_and_later_entries_are_checked() {
        let disk = Disk::memory();
        let (log, size) = segment(&disk);
        index(&disk, &[(1, size as u32), (0, 0), (2, 2 * size as u32), (9, 9 * size as u32)]);
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        let positions: Vec<u64> = report.corruptions.iter().map(|(_, corruption)| corruption.position).collect();
        assert_eq!(positions, [24], "a batch ends with offset 0, though a broker never indexes it: {report:?}");
        index(&disk, &[(1, size as u32), (0, 0), (2, 2 * size as u32)]);
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        assert_eq!(report.corruptions.len(), 1, "{report:?}");
        assert_eq!(report.corruptions[0].1.position, 8);
    }

    #[test]
    fn corrupt_batch_is_reported_and_the_others_are_counted() {
        let disk = Disk::memory();
        let (log, size) = segment(&disk);
        let mut content = disk.read(&log).expect("the file exists");
        content[size + 40] ^= 1;
        disk.write_replacing(&log, &content).expect("written");
        let report = verify_segment(&disk, &log, |_, _| {}).expect("readable");
        assert_eq!(report.batches, 2);
        assert_eq!(report.corruptions[0].1.position, size as u64);
    }
}
