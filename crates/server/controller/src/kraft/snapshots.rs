//! Snapshots between nodes (KIP-630): reading pieces for a follower, and downloading and installing the leader's.

use std::io::{self, IoSlice};
use std::path::PathBuf;

use bytes::Bytes;
use metadata::ClusterImage;
use quorum::{ControlRecord, Input, PARTIAL_SUFFIX, SnapshotId, SnapshotInfo};
use runtime::Open;

use super::log::{MetadataLog, stream_checkpoint};

/// The most bytes of a snapshot in one response.
const MAX_PIECE: usize = 8 * 1024 * 1024;

/// A downloaded snapshot that passed all checks.
pub(super) struct Downloaded {
    pub(super) image: ClusterImage,
    /// The input for the quorum once the snapshot is installed.
    pub(super) installed: Input,
}

impl MetadataLog {
    /// The path of a snapshot while it is downloaded.
    fn partial(&self, id: SnapshotId) -> PathBuf {
        self.path.join(id.file_name().replace(quorum::SUFFIX, PARTIAL_SUFFIX))
    }

    /// Reads a piece of a snapshot for a follower.
    pub(super) fn read_snapshot_piece(&self, id: SnapshotId, position: i64, max_bytes: i32) -> io::Result<Bytes> {
        let file = self.disk.open(&self.path.join(id.file_name()), Open::Read)?;
        let position = position.max(0) as u64;
        let left = usize::try_from(file.len()?.saturating_sub(position)).unwrap_or(usize::MAX);
        let mut piece = vec![0; left.min(max_bytes.max(0) as usize).min(MAX_PIECE)];
        file.read_exact_at(&mut piece, position)?;
        Ok(piece.into())
    }

    /// Writes a piece of a download; the first one replaces an earlier attempt.
    pub(super) fn write_snapshot_piece(&self, id: SnapshotId, position: i64, piece: &[u8]) -> io::Result<()> {
        self.disk.create_dir_all_durably(&self.path)?;
        let file = self.disk.open(&self.partial(id), Open::Create)?;
        let position = position.max(0) as u64;
        // This drops whatever an earlier attempt has written from this position on.
        file.set_len(position)?;
        file.write_all_at(&[IoSlice::new(piece)], position)
    }

    /// Deletes a download.
    pub(super) fn abandon_snapshot(&self, id: SnapshotId) {
        // The next start deletes a file that stays.
        let _ = self.disk.remove_file(&self.partial(id));
    }

    /// Decodes a complete download and applies it to an empty image. This changes nothing. The error is the reason to
    /// reject the snapshot. `current` is the image that it would replace.
    pub(super) fn check_download(&self, id: SnapshotId, current: &ClusterImage) -> Result<Downloaded, String> {
        let path = self.partial(id);
        let length =
            self.disk.open(&path, Open::Read).and_then(|file| file.len()).map_err(|error| error.to_string())?;
        let mut image = ClusterImage::new();
        // The closure gets each metadata record. The quorum's control records are returned in `checkpoint.quorum`.
        let checkpoint = stream_checkpoint(&self.disk, &path, &mut |record| {
            image.apply(&record).map_err(|error| error.to_string())
        })?;
        // No record ever removes metadata.version, so a snapshot that has lost it cannot continue `current`. Installing
        // it would make the broker delete its replicas.
        if image.finalized_metadata_version().is_none() && current.finalized_metadata_version().is_some() {
            return Err("it has no metadata.version".to_owned());
        }
        // The snapshot of a static quorum, whose voters come from `controller.quorum.voters`, has neither record.
        let mut kraft_version = 0;
        let mut voters = None;
        for record in checkpoint.quorum {
            match record {
                ControlRecord::KRaftVersion(level) => kraft_version = level,
                ControlRecord::Voters(set) => voters = Some(set),
                _ => {}
            }
        }
        let snapshot = SnapshotInfo { id, size_bytes: length as i64 };
        Ok(Downloaded { image, installed: Input::SnapshotInstalled { snapshot, kraft_version, voters } })
    }

    /// Makes a checked download durable and replaces the log with it. After a crash in between, the next start does
    /// the second step.
    pub(super) fn install_snapshot(&self, id: SnapshotId) -> Result<(), String> {
        let partial = self.partial(id);
        let complete = self.path.join(id.file_name());
        let stored = self
            .disk
            .open(&partial, Open::ReadWrite)
            .and_then(|file| file.sync_data())
            .and_then(|()| self.disk.rename(&partial, &complete))
            .and_then(|()| self.disk.sync_dir(&self.path));
        stored.map_err(|error| format!("cannot store {}: {error}", complete.display()))?;
        // This empties the log so that it starts at the snapshot's end, and deletes older snapshots.
        self.restart_at(id)
    }
}
