//! Writes the result of `vltava quorum repair` into the metadata log of a stopped controller: a control batch, which
//! begins a new epoch and sets the voters, and the metadata records that follow a repair.
//!
//! Every step leaves a valid log, so the repair can be killed and repeated. The batches are a segment of their
//! own, which appears in one rename. Files that are replaced go to a subdirectory of the log, which a start ignores.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use metadata::controller::records_after_repair;
use metadata_files::checkpoint::{control_batch, push_data};
use quorum::{
    Completeness, ControlRecord, LOG_IDENTITY_FILE, LeaderChange, LogIdentity, QUORUM_STATE_FILE, QuorumState, VoterSet,
};
use runtime::{Disk, Open};
use storage::LogDirectory;
use types::{CLUSTER_METADATA, LeaderEpoch, NodeId, Offset, TimestampMs, TopicPartition};

use super::identity::{COMMITTED_FILE, encode_committed};
use super::stored::{StoredLog, list_files};

/// A start rebuilds this file from the batches if it is missing.
const EPOCHS_FILE: &str = "leader-epoch-checkpoint";
const COPY_CHUNK_BYTES: u64 = 1 << 20;

/// The epoch with which a repair continues a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEpoch {
    /// It must be above every epoch that any node has reached.
    pub epoch: LeaderEpoch,
    /// The controller whose log is repaired.
    pub node_id: NodeId,
    pub voters: VoterSet,
    /// The voters are those of `controller.quorum.voters`, and are not written to the log.
    pub is_static: bool,
}

impl NewEpoch {
    /// The directory that gets the replaced files of the log at `log`.
    pub fn kept_directory(&self, log: &Path) -> PathBuf {
        log.join(format!("before-epoch-{}", self.epoch))
    }

    /// Continues `source` in `directory`. If it is another node's log, it first replaces the directory's own.
    pub fn write(&self, directory: &LogDirectory, source: &StoredLog, now_ms: TimestampMs) -> Result<(), String> {
        let partition = TopicPartition::new(CLUSTER_METADATA, 0);
        let path = directory.path().join(partition.to_string());
        let files = Files { disk: directory.disk(), kept: self.kept_directory(&path), path };
        let failed = |error: io::Error| {
            format!("cannot write to {}: {error}; remove the cause and repeat the repair", files.path.display())
        };

        self.begin(&files, source).map_err(failed)?;
        if source.path != files.path {
            // The offsets in the directory's checkpoint files describe the log that is replaced.
            directory.remove_checkpoints(&[partition]).map_err(|error| error.to_string())?;
            files.replace_log(source).map_err(failed)?;
        }
        files.end_at_last_batch(source).map_err(failed)?;

        let end_offset = source.outline.end.end_offset;
        files.write(&format!("{end_offset:020}.log"), &self.segment(source, now_ms)?).map_err(failed)?;
        // This comes last, because a log that may lack records must not vote as a complete one under the old voters.
        let identity =
            LogIdentity { origin: source.outline.origin, completeness: Completeness::Complete, is_rejoining: false };
        files.write(LOG_IDENTITY_FILE, identity.to_line().as_bytes()).map_err(failed)
    }

    /// Keeps the small files, and stores the epoch. A repetition then has a later epoch, and so keeps its files apart.
    fn begin(&self, files: &Files<'_>, source: &StoredLog) -> io::Result<()> {
        files.disk.create_dir_all_durably(&files.kept)?;
        for name in [QUORUM_STATE_FILE, LOG_IDENTITY_FILE, COMMITTED_FILE] {
            let path = files.path.join(name);
            if files.disk.exists(&path) {
                copy(files.disk, &path, &files.kept)?;
            }
        }

        let (data_version, voters) = if self.is_static { (0, self.voters.ids().collect()) } else { (1, Vec::new()) };
        let state = QuorumState { epoch: self.epoch, leader_id: None, voted: None, data_version, voters };
        files.write(QUORUM_STATE_FILE, state.to_json().as_bytes())?;

        // If the node starts after an interrupted repair, this tells it that its log may lack records.
        if source.path != files.path || source.lost.is_some() {
            let identity =
                LogIdentity { origin: source.outline.origin, completeness: Completeness::Lost, is_rejoining: false };
            files.write(LOG_IDENTITY_FILE, identity.to_line().as_bytes())?;
        }
        files.write(COMMITTED_FILE, &encode_committed(source.outline.committed))
    }

    /// The batches that continue `source`.
    fn segment(&self, source: &StoredLog, now_ms: TimestampMs) -> Result<Vec<u8>, String> {
        let control = self.records();
        let offset = source.outline.end.end_offset;
        let mut segment = control_batch(offset, self.epoch, control.iter(), now_ms)?.to_vec();

        let mut records = records_after_repair(&source.image).into_iter();
        let version = source.image.published().metadata_version().level();
        push_data(&mut segment, offset + control.len() as Offset, self.epoch, &mut records, version, now_ms)?;
        Ok(segment)
    }

    fn records(&self) -> Vec<ControlRecord> {
        // No voter has elected this node. It starts a real election for the next epoch.
        let voters = self.voters.ids().collect();
        let change = LeaderChange { leader_id: self.node_id, voters, granting_voters: Vec::new() };
        let mut records = vec![ControlRecord::LeaderChange(change)];
        if !self.is_static {
            records.extend([ControlRecord::KRaftVersion(1), ControlRecord::Voters(self.voters.clone())]);
        }
        records
    }
}

/// The directory of the log, and the one for its replaced files.
struct Files<'a> {
    disk: &'a Disk,
    path: PathBuf,
    kept: PathBuf,
}

impl Files<'_> {
    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.disk.write_durably(&self.path.join(name), content)
    }

    /// Moves a file of the log, if it exists, to the kept ones.
    fn set_aside(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        if !self.disk.exists(&path) {
            return Ok(());
        }
        // A rename between two directories is not atomic under a power failure on every file system.
        copy(self.disk, &path, &self.kept)?;
        self.disk.remove_file(&path)?;
        self.disk.sync_dir(&self.path)
    }

    /// Sets the segments aside that do not stay, the newest first, so that no gap arises. Their indexes go first.
    fn set_segments_aside(&self, stays: impl Fn(&Path) -> bool) -> io::Result<()> {
        self.set_aside(EPOCHS_FILE)?;
        let (_, segments) = list_files(self.disk, &self.path).map_err(io::Error::other)?;
        for (base, _) in segments.iter().rev().filter(|(_, path)| !stays(path)) {
            for extension in ["index", "timeindex", "snapshot", "log"] {
                self.set_aside(&format!("{base:020}.{extension}"))?;
            }
        }
        Ok(())
    }

    /// Replaces the segments and the snapshots. A segment is present only together with the snapshot that precedes it.
    fn replace_log(&self, source: &StoredLog) -> io::Result<()> {
        self.set_segments_aside(|_| false)?;
        // This includes the snapshots of the producer state, which a start would trust.
        for entry in self.disk.list(&self.path)? {
            if entry.name.ends_with(quorum::SUFFIX) || entry.name.ends_with(".snapshot") {
                self.set_aside(&entry.name)?;
            }
        }

        let snapshots = source.snapshots.iter().map(|id| source.path.join(id.file_name()));
        let segments = source.segments.iter().map(|(path, _)| path.clone());
        snapshots.chain(segments).try_for_each(|path| copy(self.disk, &path, &self.path))
    }

    /// Removes what follows the last batch of `source`, and makes the rest durable: a broker does not fsync its log.
    fn end_at_last_batch(&self, source: &StoredLog) -> io::Result<()> {
        let own_path = |path: &Path| self.path.join(path.file_name().unwrap_or_default());
        self.set_segments_aside(|path| source.segments.iter().any(|(segment, _)| own_path(segment) == path))?;
        for (segment, length) in &source.segments {
            let path = own_path(segment);
            let file = self.disk.open(&path, Open::ReadWrite)?;
            if file.len()? > *length {
                // The files of another node's log stay where they are.
                if *segment == path {
                    copy(self.disk, &path, &self.kept)?;
                }
                file.set_len(*length)?;
            }
            file.sync_data()?;
        }
        Ok(())
    }
}

/// Copies a file into a directory, where it appears complete or not at all. A start deletes a leftover `.tmp` file.
fn copy(disk: &Disk, from: &Path, directory: &Path) -> io::Result<()> {
    let temporary = directory.join("vltava-copy.tmp");
    let source = disk.open(from, Open::Read)?;
    let target = disk.open(&temporary, Open::Create)?;
    target.set_len(0)?;

    let length = source.len()?;
    let mut chunk = Vec::new();
    for position in (0..length).step_by(COPY_CHUNK_BYTES as usize) {
        chunk.resize((length - position).min(COPY_CHUNK_BYTES) as usize, 0);
        source.read_exact_at(&mut chunk, position)?;
        target.write_all_at(&[IoSlice::new(&chunk)], position)?;
    }

    target.sync_data()?;
    disk.rename(&temporary, &directory.join(from.file_name().unwrap_or_default()))?;
    disk.sync_dir(directory)
}
