//! Decides whether the logs survived an unclean shutdown.
//!
//! They survived if the page cache did (the boot id and the mount are the same), or if the process fsynced before it
//! acknowledged. Files may still have been removed, truncated or restored from a copy, so each log must also reach its
//! recovery point, its checkpointed high watermark and its end offset in `vltava-run`, and its identity file must be
//! the original.
//!
//! `vltava-run` is a file in each log directory. It describes the process that uses the directory, and lists the
//! segments and the end of each log. `health.run` is its writer.

use std::io;
use std::sync::Arc;

use types::{CLUSTER_METADATA, NodeId, Offset, TopicPartition};

use super::{LoadedLogs, LogDirectory};
use crate::format::offset_checkpoint::Offsets;
use crate::format::run_file::{self, Header, Logs};
use crate::log::Log;
use crate::names;

/// A broker process that uses, or used, a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// The epoch of its registration.
    pub broker_epoch: i64,
    /// The logs have all records that the process acknowledged. Otherwise they only have those up to their recovery
    /// points.
    pub is_intact: bool,
    /// Every record that the process acknowledged was fsynced.
    pub is_synced: bool,
    /// Fenced brokers, with their epochs, that hold no committed record above this directory's recovery points.
    pub covered: Vec<(NodeId, i64)>,
    /// The machine has restarted since the logs were last known to be intact. A restored block snapshot looks the same.
    pub has_rebooted: bool,
}

impl Run {
    /// A process that is running.
    pub fn new(broker_epoch: i64, is_synced: bool, covered: Vec<(NodeId, i64)>) -> Run {
        Run { broker_epoch, is_intact: true, is_synced, covered, has_rebooted: false }
    }

    /// A process that has shut down cleanly. Only the clean-shutdown marker shows that its logs are intact.
    pub fn stopped(broker_epoch: i64, covered: Vec<(NodeId, i64)>) -> Run {
        Run { broker_epoch, covered, ..Run::default() }
    }
}

/// The file as the last process left it.
pub(super) struct RunFile {
    header: Header,
    logs: Logs,
    /// The change time of the file itself.
    changed_ns: i64,
    /// The page cache of the process that wrote the file has survived.
    is_same_boot: bool,
}

impl RunFile {
    /// Returns true if the file has a boot id other than the current one.
    pub(super) fn has_other_boot_id(&self) -> bool {
        self.header.boot_id.is_some() && !self.is_same_boot
    }

    /// The partitions whose logs had a nonzero end offset.
    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.logs.ends.iter().filter(|(_, end)| **end > 0).map(|(partition, _)| partition)
    }

    /// Removes a log that the process deleted without recording the deletion in this file.
    pub(super) fn remove_log(&mut self, partition: &TopicPartition) {
        self.logs.ends.remove(partition);
    }

    /// The base offset of a log's last segment, or 0 if a power failure may have torn the earlier ones.
    pub(super) fn closed_end(&self, partition: &TopicPartition) -> Offset {
        let segments = self.logs.segments.get(partition).filter(|_| self.is_same_boot);
        segments.and_then(|segments| segments.last()).map_or(0, |last| last.0)
    }

    /// The highest base offset that a log's first segment can have. Unlike the list of segments, this value is always
    /// durable.
    pub(super) fn max_first_segment(&self, partition: &TopicPartition) -> Offset {
        self.logs.max_first_segments.get(partition).copied().unwrap_or(0)
    }

    /// The segments that a log had, with their lengths. After a restart of the machine, segments above the
    /// recovery point may be shorter, which recovery handles.
    pub(super) fn segments(&self, partition: &TopicPartition, recovery_point: Offset) -> Vec<(Offset, u64)> {
        let segments = self.logs.segments.get(partition).map_or(&[][..], Vec::as_slice);
        let is_durable =
            |index: usize| self.is_same_boot || segments.get(index + 1).is_some_and(|next| next.0 <= recovery_point);
        // An expected length of 0 only requires the segment to exist.
        segments
            .iter()
            .enumerate()
            .map(|(index, segment)| if is_durable(index) { *segment } else { (segment.0, 0) })
            .collect()
    }
}

impl LogDirectory {
    /// The last process, if [`LogDirectory::load`] found at least the records that it had flushed.
    pub fn previous_run(&self) -> Option<&Run> {
        self.previous_run.get()
    }

    /// Returns true if `vltava-run` is absent or has grown too large.
    pub fn needs_run_record(&self) -> bool {
        self.health.run.needs_rewrite()
    }

    /// Writes `vltava-run`. `logs` lists at least this directory's logs; logs created later append their own lines.
    pub fn record_run(&self, run: &Run, logs: &dyn Fn() -> Vec<Arc<Log>>) -> io::Result<()> {
        self.health.check().map_err(|error| io::Error::other(error.to_string()))?;
        let header = Header {
            broker_epoch: run.broker_epoch,
            // `cache_id` is the boot id together with the mount's generation. A matching one makes the next startup
            // trust the page cache, so it is left out while the logs are in doubt.
            boot_id: self.cache_id().filter(|_| run.is_intact && !run.has_rebooted),
            is_synced: run.is_synced && run.is_intact,
            meta_changed_ns: self.disk.changed_ns(&self.path.join(names::META))?,
            covered: run.covered.clone(),
        };

        self.health.run.replace(&self.disk, self.path.join(names::RUN), || {
            let is_listed = |log: &Arc<Log>| {
                is_topic(log.partition()) && log.is_in(&self.health) && !log.is_deleted() && log.log_end_offset() > 0
            };
            // A log's line has its end offset and its segments.
            let lines: String = logs().into_iter().filter(is_listed).map(|log| log.end_line()).collect();
            run_file::encode_header(&header) + &lines
        })?;
        self.health.run.sync();
        // `failed` is called only to take the directory offline.
        self.disk.sync_dir(&self.path).inspect_err(|error| drop(self.failed("sync", &self.path, error.kind().into())))
    }

    /// Records that these logs were deleted or moved to another directory.
    pub(super) fn record_removal(&self, partitions: &[TopicPartition]) {
        // End offset 0 without segments means that the log is gone.
        self.health.run.append(|| partitions.iter().map(|partition| run_file::encode_log(partition, 0, [])).collect());
        self.health.run.sync();
    }

    /// Reads `vltava-run-failed` as if the machine had rebooted, because a failed write can lose as much as a power
    /// failure.
    pub(super) fn read_failed_run(&self) -> Option<RunFile> {
        self.read_run_from(names::FAILED_RUN).map(|file| RunFile { is_same_boot: false, ..file })
    }

    pub(super) fn read_run(&self) -> Option<RunFile> {
        self.read_run_from(names::RUN)
    }

    fn read_run_from(&self, name: &str) -> Option<RunFile> {
        let path = self.path.join(name);
        let (header, logs) = run_file::decode(&self.disk.read(&path).ok()?)?;
        let is_same_boot = header.boot_id.as_ref().is_some_and(|id| self.is_current_cache(id));
        Some(RunFile { header, is_same_boot, logs, changed_ns: self.disk.changed_ns(&path).ok()? })
    }

    /// Checks the logs that were loaded after an unclean shutdown, and stores the result as `previous_run`, from which
    /// the broker learns whether its logs are complete. The result is also written back to `vltava-run`, so that it
    /// survives a process that ends before it registers.
    /// `committed` has the checkpointed high watermarks. If files were replaced or flushed records are missing,
    /// `previous_run` stays `None`, so nothing about the logs is guaranteed.
    pub(super) fn check_run(&self, file: RunFile, loaded: &LoadedLogs, recovery_points: &Offsets, committed: &Offsets) {
        let directory = self.path.display();
        if self.is_restored(&file, loaded) {
            tracing::warn!(%directory, "files were replaced after an unclean shutdown; the logs may lack records");
            return;
        }
        if let Some(partition) = first_short_log(loaded, recovery_points) {
            tracing::error!(%partition, %directory, "the log lacks records that were flushed to disk");
            return;
        }

        let Header { broker_epoch, is_synced, covered, .. } = file.header;
        let short = first_short_log(loaded, committed).or_else(|| first_short_log(loaded, &file.logs.ends));
        let loss_risk = match short {
            Some(partition) => Some(format!("{partition} is shorter than before")),
            // Recovery has dropped intact batches behind a corrupt one, or the directory's write journal was corrupt.
            None if self.health.run.has_discarded_batches() => Some("a log may be corrupt".to_owned()),
            // A power failure tears unacknowledged writes. A killed process seldom does, so within one boot a torn
            // batch counts as a possible loss.
            None if file.is_same_boot => self.health.run.has_torn_log().then(|| "a log ends inside a batch".to_owned()),
            // The page cache is lost, which is harmless only if the process fsynced each record before it acknowledged
            // it.
            None => (!is_synced).then(|| "the machine has restarted".to_owned()),
        };
        match &loss_risk {
            Some(reason) => tracing::warn!(%directory, reason, "the logs may lack records that were not flushed"),
            None => tracing::info!(%directory, "the logs are intact after an unclean shutdown"),
        }

        let has_rebooted = !file.is_same_boot;
        self.inherit(Run { broker_epoch, is_intact: loss_risk.is_none(), is_synced, covered, has_rebooted }, loaded);
    }

    /// Carries over the [`Run::covered`] brokers of a process that shut down cleanly.
    pub(super) fn check_stopped_run(&self, file: RunFile, loaded: &LoadedLogs) {
        // The file counts only if it is from the process that wrote the clean-shutdown marker.
        if loaded.clean_broker_epoch == Some(file.header.broker_epoch) {
            self.inherit(Run::stopped(file.header.broker_epoch, file.header.covered), loaded);
        }
    }

    /// Makes `run` the previous run, and writes it to `vltava-run` again.
    fn inherit(&self, run: Run, loaded: &LoadedLogs) {
        if let Err(error) = self.record_run(self.previous_run.get_or_init(|| run), &|| loaded.logs.clone()) {
            tracing::warn!(directory = %self.path.display(), %error, "cannot write vltava-run");
        }
    }

    /// Returns true if the directory, or a partition in it, was replaced by a copy.
    fn is_restored(&self, file: &RunFile, loaded: &LoadedLogs) -> bool {
        // A log writes its `partition.metadata` before its line in the run file, so a newer one comes from elsewhere.
        let is_newer = |log: &Arc<Log>| {
            is_topic(log.partition())
                && log.size() > 0
                && self
                    .disk
                    .changed_ns(&log.path().join(names::PARTITION_METADATA))
                    .is_ok_and(|at| at > file.changed_ns)
        };
        self.disk.changed_ns(&self.path.join(names::META)).ok() != Some(file.header.meta_changed_ns)
            || loaded.logs.iter().any(is_newer)
    }
}

/// False for the metadata log, which `vltava-run` does not cover.
fn is_topic(partition: &TopicPartition) -> bool {
    *partition.topic != *CLUSTER_METADATA
}

/// A partition whose log is absent or ends before its expected offset.
fn first_short_log<'e>(loaded: &LoadedLogs, expected: &'e Offsets) -> Option<&'e TopicPartition> {
    let end_of = |partition: &TopicPartition| {
        let found = loaded.logs.binary_search_by(|log| log.partition().cmp(partition));
        found.map_or(0, |index| loaded.logs[index].log_end_offset())
    };
    expected.iter().find(|(partition, end)| is_topic(partition) && end_of(partition) < **end).map(|(name, _)| name)
}
