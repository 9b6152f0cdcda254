//! The metadata log on disk: an ordinary log, its snapshots, and `quorum-state`.

use std::fmt::Display;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use batch::{BatchBuilder, Batches, Records};
use bytes::Bytes;
use internal_records::MetadataRecord;
use metadata_files::checkpoint::{MetadataSnapshot, Visitor, control_batch, decode_record};
use quorum::{
    CheckpointName, ControlRecord, EpochStart, QUORUM_STATE_FILE, QuorumState, RecoveredLog, SnapshotId, SnapshotInfo,
    Stage,
};
use runtime::{Disk, Open};
use storage::inspect::{Corruption, first_corruption};
use storage::{Log, LogDirectory, StorageError};
use types::{LeaderEpoch, Offset, TimestampMs};

use super::controller::Draft;

/// The most bytes read at once for a follower.
const MAX_READ_BYTES: u32 = 8 * 1024 * 1024;
/// Bytes read at once while replaying.
const REPLAY_CHUNK: u32 = 256 * 1024;
/// Bytes of one batch of records; a decision that is larger takes several.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The most bytes that a record takes in a batch beside its value.
const RECORD_OVERHEAD: usize = 24;
/// A disk that was full counts as writable when this temporary file fits on it.
const PROBE_FILE: &str = "vltava-probe";
const PROBE_BYTES: u64 = 1024 * 1024;

/// Takes records of the log in order. An error ends the read.
pub(super) type RecordVisitor<'a> = &'a mut dyn FnMut(Offset, MetadataRecord) -> Result<(), String>;
type BatchVisitor<'a> = &'a mut dyn FnMut(&Bytes) -> Result<(), String>;

/// Why records could not be appended.
#[derive(Debug)]
pub(super) enum AppendFailure {
    /// The disk is full. The log is unchanged, and can continue once space is freed.
    Full(String),
    /// The log cannot be used any more.
    Broken(String),
}

impl From<String> for AppendFailure {
    fn from(reason: String) -> AppendFailure {
        AppendFailure::Broken(reason)
    }
}

impl From<StorageError> for AppendFailure {
    fn from(error: StorageError) -> AppendFailure {
        match error {
            StorageError::DiskFull { .. } => AppendFailure::Full(error.to_string()),
            _ => AppendFailure::Broken(error.to_string()),
        }
    }
}

impl From<AppendFailure> for String {
    fn from((AppendFailure::Full(reason) | AppendFailure::Broken(reason)): AppendFailure) -> String {
        reason
    }
}

/// The metadata log.
#[derive(Clone)]
pub(super) struct MetadataLog {
    pub(super) disk: Disk,
    pub(super) path: PathBuf,
    pub(super) directory: Arc<LogDirectory>,
    log: Arc<Log>,
}

/// The contents of the log when it was opened.
#[derive(Default)]
pub(super) struct Replayed {
    /// What the Raft state machine needs at its start: the log's offsets, epochs, snapshots and voters.
    pub(super) facts: RecoveredLog,
    /// Where the latest snapshot ends.
    pub(super) snapshot_end: Offset,
    /// The offset of the last metadata record after it.
    pub(super) last_record: Option<Offset>,
    /// The log has metadata records after the snapshot, and the first of them is not a bootstrap record.
    lacks_bootstrap: bool,
    /// The bytes of the batches after the snapshot.
    pub(super) bytes: u64,
    /// When the last record was written.
    pub(super) last_ms: TimestampMs,
}

impl MetadataLog {
    pub(super) fn new(disk: Disk, directory: Arc<LogDirectory>, log: Arc<Log>) -> MetadataLog {
        MetadataLog { disk, path: log.path(), directory, log }
    }

    pub(super) fn end(&self) -> Offset {
        self.log.log_end_offset()
    }

    pub(super) fn size(&self) -> u64 {
        self.log.size()
    }

    /// The content of `quorum-state`, if there is one.
    pub(super) fn quorum_state(&self) -> Result<Option<QuorumState>, String> {
        read_quorum_state(&self.disk, &self.path)
    }

    /// Writes `quorum-state` durably.
    pub(super) fn persist(&self, state: &QuorumState) -> Result<(), AppendFailure> {
        self.write_file(QUORUM_STATE_FILE, state.to_json().as_bytes())
    }

    /// Writes a file in the log's directory durably.
    pub(super) fn write_file(&self, name: &str, content: &[u8]) -> Result<(), AppendFailure> {
        let path = self.path.join(name);
        let made = self.disk.create_dir_all_durably(&self.path);
        made.map_err(|error| format!("cannot create {}: {error}", self.path.display()))?;
        Ok(self.directory.write_durably(&path, content)?)
    }

    /// Can the log grow? This allocates a file, because free space does not show a quota.
    pub(super) fn has_free_space(&self) -> bool {
        let path = self.path.join(PROBE_FILE);
        let allocated = self.disk.open(&path, Open::Create).and_then(|file| file.allocate(PROBE_BYTES));
        self.disk.remove_file(&path).and(allocated).is_ok()
    }

    /// Appends control records in one batch.
    pub(super) fn append_control(
        &self,
        base: Offset,
        epoch: LeaderEpoch,
        records: &[ControlRecord],
        now_ms: TimestampMs,
    ) -> Result<(), AppendFailure> {
        self.append(&control_batch(base, epoch, records.iter(), now_ms)?, epoch)
    }

    /// Appends the controller's records, all or none, and returns the new log end offset.
    /// Each draft holds the records of one decision, which is the controller's handling of one request or timeout.
    pub(super) fn append_records(
        &self,
        drafts: &[Draft],
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
    ) -> Result<Offset, AppendFailure> {
        let base = self.end();
        let appended = self.append_batches(drafts, epoch, now_ms);
        // The disk can fill up between two batches.
        if matches!(appended, Err(AppendFailure::Full(_))) && self.end() > base {
            self.truncate(base)?;
        }
        appended
    }

    /// Packs the decisions into batches of up to `BATCH_BYTES`, and appends them. A failure can leave the first ones in
    /// the log.
    fn append_batches(
        &self,
        drafts: &[Draft],
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
    ) -> Result<Offset, AppendFailure> {
        let mut builder = BatchBuilder::new(self.end()).leader_epoch(epoch);
        for draft in drafts {
            let values = draft.iter().map(|(record, version)| internal_records::metadata::encode(record, *version));
            let values = values.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;

            // A batch commits as a whole, so a decision that fits in one batch is never split.
            let mut needed: usize = values.iter().map(|value| value.len() + RECORD_OVERHEAD).sum();
            for value in values {
                if builder.size() + needed.max(value.len()) > BATCH_BYTES && !builder.is_empty() {
                    self.append(&builder.build().map_err(|error| error.to_string())?, epoch)?;
                    builder = BatchBuilder::new(self.end()).leader_epoch(epoch);
                }
                builder.append(now_ms, None, Some(&value), &[]);
                // Only a decision's first record needs space for all of them. A larger decision is split where a batch
                // is full.
                needed = 0;
            }
        }

        if !builder.is_empty() {
            self.append(&builder.build().map_err(|error| error.to_string())?, epoch)?;
        }
        Ok(self.end())
    }

    /// Appends fetched batches, each in its own epoch. A retry skips those that the log has.
    pub(super) fn append_fetched(&self, bytes: &Bytes) -> Result<(), AppendFailure> {
        Batches::new(bytes).try_for_each(|batch| {
            let batch = batch.map_err(|error| error.to_string())?;
            if batch.base_offset() < self.end() {
                return Ok(());
            }
            self.append(&bytes.slice_ref(batch.bytes()), batch.leader_epoch())
        })
    }

    /// Reads whole batches for a follower, at least one.
    pub(super) fn read(&self, offset: Offset, max_bytes: i32) -> Result<Bytes, String> {
        let max_bytes = (max_bytes.max(0) as u32).min(MAX_READ_BYTES);
        let at_least_one_batch = true;
        let read = self
            .log
            .read(offset, max_bytes, at_least_one_batch, storage::Isolation::LogEnd)
            .map_err(|error| error.to_string())?;
        read.slice.map_or(Ok(Bytes::new()), |slice| slice.read().map_err(|error| error.to_string()))
    }

    /// Empties the log so that it starts where this snapshot ends, and deletes older snapshots.
    pub(super) fn restart_at(&self, snapshot: SnapshotId) -> Result<(), String> {
        self.log.truncate_fully_and_start_at(snapshot.end_offset).map_err(|error| error.to_string())?;
        // Recovery never truncates below the stored recovery point, so that must be lowered before the next append.
        self.directory.lower_recovery_points(std::slice::from_ref(&self.log)).map_err(|error| error.to_string())?;
        self.remove_snapshots_before(snapshot)
    }

    /// Deletes the older snapshots, except the one at offset 0, which formatting has written.
    fn remove_snapshots_before(&self, snapshot: SnapshotId) -> Result<(), String> {
        let removes_incomplete = false;
        for older in self
            .snapshots(removes_incomplete)?
            .into_iter()
            .filter(|older| older.id < snapshot && older.id.end_offset > 0)
        {
            // A leftover snapshot is harmless, and is deleted with the next one.
            let _ = self.disk.remove_file(&self.path.join(older.id.file_name()));
        }
        Ok(())
    }

    /// Restarts the log at the snapshot's end if it is behind that snapshot. A crash can leave it so during the install
    /// of a download, or on a broker, which does not fsync what it fetches.
    fn catch_up_with(&self, snapshot: SnapshotId) -> Result<(), String> {
        let is_empty = self.log.log_start_offset() == self.end();
        // A log can reach the snapshot's end offset and still be behind it, with records of an older epoch.
        let is_of_older_epoch = !is_empty && self.log.latest_epoch().is_some_and(|epoch| epoch < snapshot.epoch);
        if snapshot.end_offset > self.end() || is_of_older_epoch {
            self.restart_at(snapshot)?;
        }
        Ok(())
    }

    fn append(&self, batches: &Bytes, epoch: LeaderEpoch) -> Result<(), AppendFailure> {
        // On a full disk, the directory deletes the file that it keeps as a reserve, and the append is retried.
        let appended = self.directory.with_reserve_retry(|| self.log.append_metadata(batches, epoch));
        Ok(appended.map(drop)?)
    }

    /// Makes the log durable.
    pub(super) fn sync(&self) -> Result<(), String> {
        self.log.sync().map(|_| ()).map_err(|error| error.to_string())
    }

    pub(super) fn truncate(&self, end: Offset) -> Result<(), String> {
        let truncated = self.log.truncate_to(end).map_err(|error| error.to_string())?;
        if truncated.changed {
            // Recovery never truncates below the stored recovery point, so that must be lowered before the next append.
            self.directory.lower_recovery_points(std::slice::from_ref(&self.log)).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Passes the high watermark to the log, for its own bookkeeping.
    pub(super) fn committed(&self, high_watermark: Offset) {
        self.log.advance_high_watermark(high_watermark);
    }

    /// Writes a snapshot durably.
    pub(super) fn write_snapshot(
        &self,
        id: SnapshotId,
        checkpoint: &MetadataSnapshot,
        records: &mut dyn Iterator<Item = MetadataRecord>,
        metadata_version: i16,
        now_ms: TimestampMs,
    ) -> Result<SnapshotInfo, String> {
        let path = self.path.join(id.file_name());
        let content = checkpoint.encode_with(records, id.epoch, metadata_version, now_ms)?;
        self.directory.write_durably(&path, &content).map_err(|error| error.to_string())?;
        Ok(SnapshotInfo { id, size_bytes: content.len() as i64 })
    }

    /// If the log is larger than `keep_bytes`, deletes the records and snapshots before this one. Returns the new log
    /// start offset, or `None` if nothing was deleted.
    pub(super) fn trim_to(&self, id: SnapshotId, keep_bytes: u64) -> Result<Option<Offset>, String> {
        let mut start = None;
        if self.log.size() > keep_bytes {
            self.log.advance_log_start(id.end_offset).map_err(|error| error.to_string())?;
            start = Some(id.end_offset);
            self.remove_snapshots_before(id)?;
        }
        Ok(start)
    }

    /// Lists the complete snapshots. With `removes_incomplete`, it also deletes the files of unfinished ones.
    fn snapshots(&self, removes_incomplete: bool) -> Result<Vec<SnapshotInfo>, String> {
        if !self.disk.exists(&self.path) {
            return Ok(Vec::new());
        }
        let entries =
            self.disk.list(&self.path).map_err(|error| format!("cannot read {}: {error}", self.path.display()))?;
        let mut found = Vec::new();
        for entry in entries {
            match CheckpointName::parse(&entry.name) {
                Some(CheckpointName { id, stage: Stage::Complete }) => {
                    found.push(SnapshotInfo { id, size_bytes: entry.length as i64 });
                }
                // A file that was being written or deleted when the process ended is useless.
                Some(_) if removes_incomplete => {
                    let _ = self.disk.remove_file(&self.path.join(&entry.name));
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Recovers the log when the node starts. Passes the records of the latest snapshot to `visit`, and scans the log
    /// after it for corruption and for control records. The metadata records there are not visited, because they may
    /// be uncommitted. `read_records` reads them once they are known to be committed.
    pub(super) fn replay(&self, visit: Visitor<'_>) -> Result<Replayed, String> {
        // No snapshot is being written at the start, so `true` has the incomplete files deleted.
        if let Some(latest) = self.snapshots(true)?.iter().map(|snapshot| snapshot.id).max() {
            self.catch_up_with(latest)?;
        }
        let mut facts = RecoveredLog {
            start_offset: self.log.log_start_offset(),
            end_offset: self.end(),
            synced_end_offset: self.end(),
            ..RecoveredLog::default()
        };
        // Fsync what a crash left unflushed. Otherwise the log's end could not be reported as durable.
        self.sync()?;
        let epochs = self.log.epoch_starts().map_err(|error| error.to_string())?;
        facts.epochs = epochs
            .into_iter()
            .map(|start| EpochStart { epoch: start.epoch, start_offset: start.start_offset })
            .collect();
        // The list is read again, because catching up may have deleted older snapshots.
        facts.snapshots = self.snapshots(false)?;

        let latest = facts.snapshots.iter().map(|snapshot| snapshot.id).max();
        let snapshot_end = latest.map_or(0, |id| id.end_offset);
        check_start(&self.path, facts.start_offset, snapshot_end)?;
        let mut replayed = Replayed { facts, snapshot_end, last_ms: types::NO_TIMESTAMP, ..Replayed::default() };
        self.read_batches(snapshot_end..self.end(), &mut |batch| replayed.note_batch(batch))?;
        if let Some(latest) = latest {
            self.read_snapshot(latest, &mut replayed, visit)?;
        }
        // This adds what is stored beside the log: its identity (the checksum of its first batch, and whether it has
        // every record that this node has acknowledged), and the positions that are known to be committed.
        self.read_identity(&mut replayed)?;
        Ok(replayed)
    }

    /// Passes a snapshot's records to `visit`, and adds its voters and `kraft.version` to `replayed`. The scan of the
    /// log must come first, because it finds out whether the log has the bootstrap records.
    fn read_snapshot(&self, id: SnapshotId, replayed: &mut Replayed, visit: Visitor<'_>) -> Result<(), String> {
        // Records in the snapshot at offset 0 are not committed: see `bootstrap.rs`. They apply only to a log that does
        // not start with bootstrap records, as earlier versions of Vltava wrote it.
        let applies = id.end_offset > 0 || replayed.lacks_bootstrap;
        let path = self.path.join(id.file_name());
        let checkpoint =
            stream_checkpoint(&self.disk, &path, &mut |found| if applies { visit(found) } else { Ok(()) })?;

        // The quorum places a snapshot's control records at its last offset, before those of the log.
        let offset = if id == SnapshotId::BOOTSTRAP { -1 } else { id.end_offset - 1 };
        let mut earlier = RecoveredLog::default();
        for record in checkpoint.quorum {
            note_control(record, offset, &mut earlier);
        }
        replayed.facts.kraft_versions.splice(..0, earlier.kraft_versions);
        replayed.facts.voters.splice(..0, earlier.voters);
        // Without batches after the snapshot, its own timestamp is that of the last record.
        if replayed.bytes == 0 {
            replayed.last_ms = checkpoint.last_contained_ms;
        }
        Ok(())
    }

    /// Decodes the metadata records at these offsets, one at a time.
    pub(super) fn read_records(&self, offsets: Range<Offset>, visit: RecordVisitor<'_>) -> Result<(), String> {
        self.read_batches(offsets.clone(), &mut |batch| decode_batch(batch, &offsets, visit))
    }

    /// Visits the batches with these offsets. After a failure, it searches the files for the corrupt position to
    /// report.
    fn read_batches(&self, offsets: Range<Offset>, visit: BatchVisitor<'_>) -> Result<(), String> {
        let mut unread = offsets;
        // KAFKA-14104: a corrupt metadata log must not be trusted.
        self.read_from(&mut unread, visit).map_err(|reason| {
            match first_corruption(&self.disk, &self.path, unread.start, Offset::MAX) {
                Ok(Some((path, damage))) => corruption_message(&path, &damage),
                _ => format!("{}: {reason}", self.path.display()),
            }
        })
    }

    /// Visits batches and advances `unread`, which therefore starts at the failed batch after an error.
    fn read_from(&self, unread: &mut Range<Offset>, visit: BatchVisitor<'_>) -> Result<(), String> {
        let at_least_one_batch = true;
        while !unread.is_empty() {
            let read = self.log.read(unread.start, REPLAY_CHUNK, at_least_one_batch, storage::Isolation::LogEnd);
            let slice = read.map_err(|error| error.to_string())?.slice;
            let slice = slice.ok_or_else(|| format!("the log has no batch at offset {}", unread.start))?;
            let bytes = slice.read().map_err(|error| error.to_string())?;
            for batch in Batches::new(&bytes) {
                if unread.is_empty() {
                    break;
                }
                let batch = batch.map_err(|error| error.to_string())?;
                batch.check_crc().map_err(|error| error.to_string())?;
                visit(&bytes.slice_ref(batch.bytes()))?;
                unread.start = batch.next_offset().max(unread.start);
            }
        }
        Ok(())
    }
}

impl Replayed {
    /// Takes what the quorum needs to know from a batch after the snapshot.
    fn note_batch(&mut self, batch: &Bytes) -> Result<(), String> {
        let records = Records::new(batch).map_err(|error| error.to_string())?;
        let header = *records.header();
        self.bytes += batch.len() as u64;
        self.last_ms = header.max_timestamp();

        for record in records {
            let record = record.map_err(|error| error.to_string())?;
            if record.offset < self.snapshot_end {
                continue;
            }
            if header.is_control() {
                let key = record.key.unwrap_or_default();
                let read = ControlRecord::read(&key, record.value.unwrap_or_default());
                if let Some(read) = read.map_err(|error| error.to_string())? {
                    note_control(read, record.offset, &mut self.facts);
                }
            } else if self.last_record.replace(record.offset).is_none() {
                // This is the first metadata record. Bootstrap records begin with a transaction or with a feature
                // level.
                let first = decode_at(record.offset, record.value)?;
                self.lacks_bootstrap =
                    !matches!(first, MetadataRecord::BeginTransaction(_) | MetadataRecord::FeatureLevel(_));
            }
        }
        Ok(())
    }
}

pub(super) fn read_quorum_state(disk: &Disk, directory: &Path) -> Result<Option<QuorumState>, String> {
    let path = directory.join(QUORUM_STATE_FILE);
    if !disk.exists(&path) {
        return Ok(None);
    }
    let bytes = disk.read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    QuorumState::parse(&text).map(Some).map_err(|error| format!("{} is corrupt: {error}", path.display()))
}

/// The snapshot must cover what precedes the log's start. Otherwise topics would be missing, and their logs deleted.
/// `start` is the log start offset, and `known` is where the latest snapshot ends.
pub(super) fn check_start(directory: &Path, start: Offset, known: Offset) -> Result<(), String> {
    if start <= known {
        return Ok(());
    }
    Err(format!(
        "{} starts at offset {start}, but its snapshots end at {known}: a .checkpoint file is missing; restore \
             the file or the whole directory from a backup",
        directory.display()
    ))
}

/// The message for a corrupt metadata log, with the location and the remedy.
pub fn damaged(what: impl Display) -> String {
    format!(
        "the metadata log is corrupt: {what}; restore its directory from a backup, or remove the corrupt segment if \
         a snapshot covers its records"
    )
}

pub(super) fn corruption_message(path: &Path, damage: &Corruption) -> String {
    damaged(format!("{} at byte {}: {}", path.display(), damage.position, damage.reason))
}

pub(super) fn stream_checkpoint(disk: &Disk, path: &Path, visit: Visitor<'_>) -> Result<MetadataSnapshot, String> {
    MetadataSnapshot::stream(disk, path, visit).map_err(|error| error.to_string())
}

/// Decodes the metadata records of a batch that have these offsets.
pub(super) fn decode_batch(batch: &Bytes, offsets: &Range<Offset>, visit: RecordVisitor<'_>) -> Result<(), String> {
    let records = Records::new(batch).map_err(|error| error.to_string())?;
    if records.header().is_control() {
        return Ok(());
    }
    for record in records {
        let record = record.map_err(|error| error.to_string())?;
        if offsets.contains(&record.offset) {
            visit(record.offset, decode_at(record.offset, record.value)?)?;
        }
    }
    Ok(())
}

fn decode_at(offset: Offset, value: Option<Bytes>) -> Result<MetadataRecord, String> {
    decode_record(value).map_err(|error| format!("record {offset} of the metadata log cannot be read: {error}"))
}

/// Keeps the control records that the quorum needs at its start: `kraft.version` and the voters.
fn note_control(record: ControlRecord, offset: Offset, facts: &mut RecoveredLog) {
    match record {
        ControlRecord::KRaftVersion(level) => facts.kraft_versions.push((offset, level)),
        ControlRecord::Voters(voters) => facts.voters.push((offset, voters)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use internal_records::NoOpRecord;
    use runtime::Clock;
    use storage::LogOptions;
    use types::{CLUSTER_METADATA, TopicPartition, Uuid};

    use super::*;

    #[test]
    fn log_without_its_starting_snapshot_is_rejected() {
        let (disk, path) = (Disk::memory(), Path::new("/d"));
        LogDirectory::format(&disk, path, "c", 1).unwrap();
        let directory = Arc::new(LogDirectory::open(&disk, path, "c", 1, Clock::manual(0)).unwrap());
        let name = TopicPartition::new(CLUSTER_METADATA, 0);
        let log = directory.create_log(name, Uuid::METADATA_TOPIC, Arc::new(LogOptions::default()));
        let metadata = MetadataLog::new(disk.clone(), directory, log.clone());
        let records: Vec<_> = (0..5).map(|_| (MetadataRecord::NoOp(NoOpRecord::default()), 0)).collect();
        metadata.append_records(&[records], 1, 0).unwrap();
        metadata.committed(5);
        let id = SnapshotId { end_offset: 3, epoch: 1 };
        metadata.write_snapshot(id, &MetadataSnapshot::default(), &mut std::iter::empty(), 30, 0).unwrap();
        metadata.trim_to(id, 0).unwrap();
        assert_eq!(metadata.replay(&mut |_| Ok(())).map(|replayed| replayed.last_record), Ok(Some(4)));
        let mut offsets = Vec::new();
        let mut note = |offset, _| {
            offsets.push(offset);
            Ok(())
        };
        metadata.read_records(3..4, &mut note).unwrap();
        assert_eq!(offsets, [3], "the batch has records before and after the range");
        disk.remove_file(&log.path().join(id.file_name())).unwrap();
        let refusal = metadata.replay(&mut |_| Ok(())).map(|_| ()).unwrap_err();
        assert!(refusal.contains("starts at offset 3") && refusal.contains(".checkpoint"), "{refusal}");
    }
}
