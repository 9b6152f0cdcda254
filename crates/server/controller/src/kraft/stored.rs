//! Reads the metadata log of a stopped node, or a copy of one, for `vltava quorum repair`. Nothing is changed.
//!
//! The files are read directly, because opening the log would recover all other logs of its directory too, and would
//! discard what the broker has recorded about their last run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use batch::{BatchView, Records};
use bytes::Bytes;
use internal_records::MetadataRecord;
use metadata::ClusterImage;
use quorum::{CheckpointName, ControlRecord, EpochEnd, EpochStart, LogOutline, SnapshotId, Stage, VoterSet};
use runtime::Disk;
use storage::inspect::{BatchFile, Found, base_offset};
use types::{LeaderEpoch, NodeId, Offset};

use super::identity::{batch_checksum, read_committed_file, read_identity_file};
use super::log::{check_start, decode_batch, read_quorum_state, stream_checkpoint};

/// The content of a directory `__cluster_metadata-0`.
#[derive(Clone, Debug, Default)]
pub struct StoredLog {
    pub path: PathBuf,
    pub outline: LogOutline,
    /// The highest epoch that its node has reached.
    pub epoch: LeaderEpoch,
    /// A position that its node has recorded as committed, and that the log no longer has.
    pub lost: Option<EpochEnd>,
    /// The latest voters in the log; `None` in a static quorum.
    pub voters: Option<VoterSet>,
    /// The result of all its records, committed or not.
    pub image: ClusterImage,
    /// The last epoch was begun by a repair, and not by an election.
    is_repaired: bool,
    /// The complete snapshots, oldest first.
    pub(super) snapshots: Vec<SnapshotId>,
    /// The segments that have the log's batches, oldest first, each with the length of those batches.
    pub(super) segments: Vec<(PathBuf, u64)>,
}

impl StoredLog {
    /// Reads the log of node `node_id` at `path`. A missing directory is an empty log. An incomplete last write is left
    /// out, as a start would truncate it, and any other corruption is an error.
    pub fn read(disk: &Disk, path: &Path, node_id: NodeId) -> Result<StoredLog, String> {
        let outline = LogOutline { node_id, ..LogOutline::default() };
        let mut log = StoredLog { path: path.to_owned(), outline, ..StoredLog::default() };
        if !disk.exists(path) {
            return Ok(log);
        }

        let (snapshots, segments) = list_files(disk, path)?;
        log.snapshots = snapshots;
        let snapshot = log.snapshots.last().copied();
        if let Some(id) = snapshot {
            let mut apply = |record| log.apply(&record);
            let checkpoint = stream_checkpoint(disk, &path.join(id.file_name()), &mut apply)?;
            checkpoint.quorum.into_iter().for_each(|record| log.note_control(record));
        }
        let snapshot = snapshot.map(|id| EpochEnd { epoch: id.epoch, end_offset: id.end_offset }).unwrap_or_default();
        check_start(path, segments.keys().next().copied().unwrap_or(0), snapshot.end_offset)?;

        let of_snapshot = log.clone();
        log.read_segments(disk, &segments, snapshot.end_offset)?;
        // A crash can leave the log behind its snapshot, which then replaces it.
        if log.outline.end.end_offset < snapshot.end_offset || log.outline.end.epoch < snapshot.epoch {
            log = of_snapshot;
            log.outline.end = snapshot;
        }

        let outline = &mut log.outline;
        let recorded = read_committed_file(disk, path).unwrap_or_default();
        log.lost = Some(recorded).filter(|position| !outline.contains(*position));
        outline.committed = outline.committed.max(snapshot).max(if log.lost.is_none() { recorded } else { snapshot });
        // A first batch that is not committed may still be truncated, so it identifies no log.
        let stored_origin = read_identity_file(disk, path)?.and_then(|identity| identity.origin);
        let read_origin = outline.origin.filter(|_| outline.committed.end_offset > 0);
        outline.origin = read_origin.or(stored_origin).filter(|_| outline.end.end_offset > 0);
        log.epoch = read_quorum_state(disk, path)?.map_or(0, |state| state.epoch).max(outline.end.epoch);
        Ok(log)
    }

    /// Reads the batches up to the first invalid one. Only those from `from` on are decoded.
    fn read_segments(&mut self, disk: &Disk, segments: &BTreeMap<Offset, PathBuf>, from: Offset) -> Result<(), String> {
        let mut corruption = None;
        for (&base, path) in segments {
            let unreadable = |error| format!("cannot read {}: {error}", path.display());
            let mut file = BatchFile::open(disk, path).map_err(unreadable)?;
            let mut length = 0;
            while let Some(found) = file.next_found().map_err(unreadable)? {
                let bytes = match found {
                    Found::Batch { bytes, .. } => bytes,
                    Found::Corruption(_) => Bytes::new(),
                };
                let Some(batch) = BatchView::parse_stored(&bytes).ok().filter(|batch| batch.check_crc().is_ok()) else {
                    corruption.get_or_insert((path, length));
                    continue;
                };
                let expected = if self.outline.epochs.is_empty() { base } else { self.outline.end.end_offset };
                if corruption.is_some() || batch.base_offset() != expected {
                    let (path, position) = corruption.unwrap_or((path, length));
                    // No record from the segment with the snapshot's end on is affected.
                    let needed = segments.range(..=from).next_back().map(|(_, needed)| needed);
                    let is_covered =
                        |needed: &&PathBuf| path < *needed || (path == *needed && corruption.is_none() && length == 0);
                    return Err(corruption_remedy(path, position, needed.filter(is_covered)));
                }
                self.note_batch(&batch, &bytes, from).map_err(|reason| format!("{}: {reason}", path.display()))?;
                length += bytes.len() as u64;
            }
            if length > 0 {
                self.segments.push((path.clone(), length));
            }
        }
        Ok(())
    }

    fn note_batch(&mut self, batch: &BatchView<'_>, bytes: &Bytes, from: Offset) -> Result<(), String> {
        let outline = &mut self.outline;
        let epoch = batch.leader_epoch();
        if batch.base_offset() == 0 {
            outline.origin = batch_checksum(bytes, 0);
        }
        if outline.epochs.last().is_none_or(|last| last.epoch != epoch) {
            outline.epochs.push(EpochStart { epoch, start_offset: batch.base_offset() });
        }
        outline.end = EpochEnd { epoch, end_offset: batch.next_offset() };
        if batch.next_offset() <= from {
            return Ok(());
        }

        if batch.is_control() {
            for record in Records::new(bytes).map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let read = ControlRecord::read(&record.key.unwrap_or_default(), record.value.unwrap_or_default());
                if let Some(record) = read.map_err(|error| error.to_string())? {
                    self.note_control(record);
                }
            }
            return Ok(());
        }
        // A controller writes metadata records only when the first record of its epoch is committed.
        if let Some(start) = outline.epochs.last().filter(|start| start.start_offset < batch.base_offset()) {
            let is_epoch_start = start.start_offset == 0 || outline.epochs.len() > 1;
            if is_epoch_start && !self.is_repaired {
                outline.committed = EpochEnd { epoch, end_offset: start.start_offset + 1 };
            }
        }
        decode_batch(bytes, &(from..Offset::MAX), &mut |_, record| self.apply(&record))
    }

    fn note_control(&mut self, record: ControlRecord) {
        match record {
            ControlRecord::Voters(voters) => self.voters = Some(voters),
            ControlRecord::LeaderChange(change) => self.is_repaired = change.granting_voters.is_empty(),
            _ => {}
        }
    }

    fn apply(&mut self, record: &MetadataRecord) -> Result<(), String> {
        self.image.apply(record).map_err(|error| error.to_string())
    }
}

/// The complete snapshots in ascending order, and the segments by their base offsets.
pub(super) fn list_files(disk: &Disk, path: &Path) -> Result<(Vec<SnapshotId>, BTreeMap<Offset, PathBuf>), String> {
    let entries = disk.list(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let names = entries.iter().filter_map(|entry| CheckpointName::parse(&entry.name));
    let mut snapshots: Vec<_> = names.filter(|name| name.stage == Stage::Complete).map(|name| name.id).collect();
    snapshots.sort_unstable();
    let files = entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|entry| path.join(&entry.name));
    Ok((snapshots, files.filter_map(|file| Some((base_offset(&file)?, file))).collect()))
}

/// `intact` is the first segment that is needed beside the latest snapshot, if the corruption lies before it.
fn corruption_remedy(path: &Path, position: u64, intact: Option<&PathBuf>) -> String {
    let path = path.display();
    let remedy = match intact {
        Some(intact) => {
            format!("a snapshot has those records, so move the segments before {} away", intact.display())
        }
        None => format!(
            "to keep the records before it, make a copy of the directory, run `truncate -s {position} {path}` and \
             remove the later segments; to give up the whole log, move the directory away"
        ),
    };
    format!("{path} is corrupt or lacks records at byte {position}: {remedy}")
}
