//! Keeps Apache Kafka from starting on this node's directories while the cluster has a mirror.
//!
//! Kafka ignores the state of mirrors, so their topics would become writable without a switch. The logs still have the
//! source's producer ids, and Kafka would acknowledge and drop the batches of a new producer with the same id as
//! duplicates. It would also apply the retention that a failover has suspended.
//!
//! The guard is a file in the metadata log, which brokers and controllers load before anything else. Kafka takes it for
//! a snapshot, and exits because the first 20 characters of its name are no offset. Every version of Vltava ignores it.
//!
//! A *mirror* copies topics from another cluster, and keeps them read-only. Its *switch* ends that and makes them
//! writable.

use std::io;
use std::path::{Path, PathBuf};

use metadata::ClusterImage;
use runtime::Disk;
use types::{CLUSTER_METADATA, Offset, TopicPartition};

const FILE: &str = "vltava-mirror-exists.checkpoint.part";
/// The file's last line is the metadata offset at which it was written.
const EXPLANATION: &str = "\
    This cluster has a mirror, so Apache Kafka could lose records. This file keeps it from starting.\n\
    Start Vltava on this node, and run `vltava mirrors promote NAME` and `vltava mirrors delete NAME`.\n\
    Vltava removes the file when no mirror is left.\n\
    Version 0.1.0 does not. There, delete the file when `vltava mirrors list` shows no mirror.\n";

pub(crate) struct MirrorGuard {
    disk: Disk,
    directory: PathBuf,
    /// The offset in the file, if that exists.
    written_at: Option<Offset>,
    has_failed: bool,
}

impl MirrorGuard {
    pub(crate) fn open(disk: Disk, metadata_log_dir: &Path) -> MirrorGuard {
        let directory = metadata_log_dir.join(TopicPartition::new(CLUSTER_METADATA, 0).to_string());
        let path = directory.join(FILE);
        let stored_offset = || String::from_utf8_lossy(&disk.read(&path).ok()?).lines().last()?.parse::<Offset>().ok();
        // A file without a readable offset counts as older than every image.
        let written_at = disk.exists(&path).then(|| stored_offset().unwrap_or(0));
        MirrorGuard { disk, directory, written_at, has_failed: false }
    }

    /// Call this before the node acts on the image. The next image repeats a change that has failed.
    pub(super) fn follow(&mut self, image: &ClusterImage, offset: Offset) {
        let result = self.update(image.mirrors().next().is_some(), offset);
        // Only the first of a series of failures is logged.
        if let Err(error) = &result
            && !self.has_failed
        {
            tracing::error!(path = %self.directory.join(FILE).display(), %error,
                "cannot update the file that keeps Apache Kafka from starting while a mirror exists; check the disk");
        }
        self.has_failed = result.is_err();
    }

    /// Writes the file if the metadata at `offset` has a mirror, and removes it once later metadata has none.
    fn update(&mut self, has_mirror: bool, offset: Offset) -> io::Result<()> {
        match self.written_at {
            None if has_mirror => {
                self.disk.write_durably(&self.directory.join(FILE), format!("{EXPLANATION}{offset}\n").as_bytes())?;
                self.written_at = Some(offset);
            }
            // A starting node replays its metadata log, and can pass a state from before the mirror, which must not
            // remove the file.
            Some(written_at) if !has_mirror && offset > written_at => {
                let path = self.directory.join(FILE);
                // The file is gone already if an earlier attempt has failed at the fsync below.
                if self.disk.exists(&path) {
                    self.disk.remove_file(&path)?;
                }
                self.disk.sync_dir(&self.directory)?;
                self.written_at = None;
            }
            _ => {}
        }
        Ok(())
    }
}
