//! Loads a directory's logs at startup. A clean shutdown of Vltava writes the *summary*, a file with each log's offsets
//! and segments. It describes each partition whose files are unchanged. Every other partition is loaded from its files,
//! and recovered unless it was closed cleanly.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use types::{CLUSTER_METADATA, Offset, SharedSort, TopicPartition, Uuid};

use super::LogDirectory;
use super::changes::{Listing, first_offset, has_lost_records};
use super::journal::Segments;
use super::progress::Progress;
use super::run::RunFile;
use super::topic_ids::recorded_topic_ids;
use crate::error::{DirectoryError, StorageError};
use crate::format::clean_shutdown;
use crate::format::logs_checkpoint::{self, ClosedLog, Summary};
use crate::format::offset_checkpoint::{self, Offsets};
use crate::log::{Changes, Hints, Log, Removal};
use crate::names::{self, DirectoryName};
use crate::options::LogOptions;
use crate::segment::PartitionDirectory;
use crate::threads::on_threads;

/// An unusable log in a healthy directory.
#[derive(Clone, Debug)]
pub struct FailedLog {
    /// The partition.
    pub partition: TopicPartition,
    /// The cause.
    pub error: StorageError,
}

/// Files that an earlier process did not remove.
#[derive(Debug)]
pub struct Leftovers {
    /// Directories of deleted partitions, and partial copies of interrupted moves.
    pub removal: Option<Removal>,
    /// Partitions that were moving here. Their moves must be restarted.
    pub moving: Vec<TopicPartition>,
}

/// The result of loading a directory.
#[derive(Debug)]
pub struct LoadedLogs {
    /// The logs, by partition.
    pub logs: Vec<Arc<Log>>,
    /// Logs that are corrupt below their recovery point. They must be fetched from another replica.
    pub failed: Vec<FailedLog>,
    /// Partitions that held records at the last clean shutdown, but no longer have a directory. They are not in `logs`.
    pub missing: Vec<TopicPartition>,
    /// Partitions among `logs` that lack records which they held at the last clean shutdown.
    pub shortened: Vec<TopicPartition>,
    /// For partitions among `logs` that have no topic id, the id that the last process recorded for their name.
    pub recorded_topic_ids: BTreeMap<TopicPartition, Uuid>,
    /// The broker epoch at the clean shutdown. `None` if the last shutdown was unclean, or if any partition is failed,
    /// missing or shortened: the broker must then register as unclean, so that the controller does not elect it leader
    /// of a partition for which it has lost records.
    pub clean_broker_epoch: Option<i64>,
}

/// The directory's checkpoint files, as the last process left them.
struct LastRun {
    /// The epoch in the clean-shutdown marker.
    marker_epoch: Option<i64>,
    /// The summary, if Vltava wrote the marker.
    closed: Option<Vec<ClosedLog>>,
    recovery_points: Offsets,
    log_starts: Offsets,
    /// Whether the segments were closed cleanly, are intact in the page cache, may be torn, or were copied.
    segments: Segments,
}

impl LastRun {
    fn closed(&self, partition: &TopicPartition) -> Option<&ClosedLog> {
        let closed = self.closed.as_ref()?;
        closed.binary_search_by(|log| log.partition.cmp(partition)).ok().map(|index| &closed[index])
    }

    /// The partitions that are known to have held records at a clean shutdown.
    fn with_records(&self) -> Vec<&TopicPartition> {
        match (&self.closed, self.marker_epoch) {
            (Some(closed), _) => {
                closed.iter().filter(|log| log.summary.log_end > 0).map(|log| &log.partition).collect()
            }
            // Apache Kafka writes no summary, but its recovery points are the log end offsets after a clean shutdown.
            (None, Some(_)) => {
                self.recovery_points.iter().filter(|(_, point)| **point > 0).map(|(key, _)| key).collect()
            }
            (None, None) => Vec::new(),
        }
    }

    /// Whether the log lacks records that it had at a clean shutdown. `now` describes the log as it was loaded.
    fn has_lost_records(&self, partition: &TopicPartition, now: &Summary) -> bool {
        match self.closed(partition) {
            Some(closed) => has_lost_records(&closed.summary, now),
            None => self.marker_epoch.is_some() && offset_of(&self.recovery_points, partition) > now.log_end,
        }
    }
}

/// How a partition is loaded.
enum Source<'r> {
    /// From the summary of the clean shutdown, without opening a file.
    Summary(&'r Summary),
    /// From its files, with what the last process has recorded about it.
    Files(Hints),
}

fn offset_of(offsets: &Offsets, partition: &TopicPartition) -> Offset {
    offsets.get(partition).copied().unwrap_or(0).max(0)
}

/// Runs [`LogDirectory::load`] on these directories in parallel, so that no disk waits for another.
pub fn load_all(
    directories: &[Arc<LogDirectory>],
    options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
    threads: usize,
) -> Vec<Result<LoadedLogs, DirectoryError>> {
    on_threads(directories.len(), directories, |directory| directory.load(options, threads))
}

impl LogDirectory {
    /// Loads all logs and removes the clean-shutdown marker. `options` returns each log's options. Recovery uses at
    /// most `threads` threads.
    pub fn load(
        &self,
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
        threads: usize,
    ) -> Result<LoadedLogs, DirectoryError> {
        let mut last = self.last_run()?;
        // `run` is the file `vltava-run`, in which the last process recorded the end offset and the segments of each
        // log.
        let mut run = self.read_run();
        // `Cached` means that the boot id in the file `vltava-boot` is the current one, so the page cache has kept all
        // writes. If the run file has another boot id, the segments may lack what was not fsynced (`Torn`).
        if last.segments == Segments::Cached && run.as_ref().is_some_and(RunFile::has_other_boot_id) {
            last.segments = Segments::Torn;
        }
        let is_copy = last.segments == Segments::Copied;
        if is_copy {
            let directory = self.path.display();
            tracing::warn!(%directory, "the directory was copied without a clean shutdown; reading all segments");
        }

        // The journal is the directory's write-ahead log. This writes its batches back into the segments, and returns
        // its files, which `retire_journal` removes below.
        let journals = self.replay_journal(last.segments)?;
        // After a clean shutdown with a broker epoch, the run file does not describe the logs, so `run` is cleared.
        let stopped_run = run.take_if(|_| last.marker_epoch.is_some_and(|epoch| epoch >= 0));
        let partitions = self.partitions()?;
        // The segments below `closed_end` were complete and the machine has not restarted, so none can be torn. A copy
        // has no such offset.
        let closed_end =
            |partition: &TopicPartition| run.as_ref().filter(|_| !is_copy).map_or(0, |run| run.closed_end(partition));
        let sources =
            on_threads(threads, &partitions, |partition| self.source_of(partition, &last, closed_end(partition)));
        self.remove_stale_lines(&partitions, &sources, &last)?;

        // Missing segments are recorded before recovery, while the summary and the run files still list what to expect.
        // `failed_run` is the run file that a failure of the directory has left.
        let failed_run = self.read_failed_run().filter(|_| last.marker_epoch.is_none());
        let listed = run.as_ref().or(failed_run.as_ref());
        let missing = partitions.iter().zip(&sources).filter_map(|(partition, source)| {
            let Source::Files(hints) = source else { return None };
            let expected = match last.closed(partition) {
                Some(closed) => closed.summary.segments.clone(),
                None => listed?.segments(partition, hints.recovery_point),
            };
            // The result is the offset at which the first hole starts: within the log, or else before its first
            // segment.
            let missing = self
                .find_missing_segment(partition, &expected, hints.log_start, hints.recovery_point)
                .or_else(|| self.find_missing_start(partition, listed?.max_first_segment(partition), hints.log_start));
            // A checkpointed log start above the summary's counts as a hole too, because only the summary has a
            // checksum. A leader with a log start offset that is too high would make its followers delete records.
            let start = last.closed(partition).map(|closed| closed.summary.log_start);
            let missing =
                missing.or(start.filter(|start| *start < hints.log_start && *partition.topic != *CLUSTER_METADATA));
            Some((partition.clone(), missing?))
        });
        let missing: Offsets = missing.collect();
        self.add_missing_segments(missing.clone())
            .map_err(|error| self.write_failed(names::MISSING_SEGMENTS, &error))?;

        // A journal beside the clean-shutdown marker is a leftover, so it goes before the marker does.
        // Only the marker keeps the next start from replaying a leftover journal.
        let is_closed = last.segments == Segments::Closed;
        if is_closed {
            self.retire_journal(&journals, last.segments)?;
        }

        // From here on, the next start treats the shutdown as unclean.
        self.remove(names::CLEAN_SHUTDOWN)?;
        self.remove(names::LOGS)?;
        // Recovery removes the evidence of a loss, so these files must not survive an interrupted startup.
        for name in [names::RUN, names::FAILED_RUN].into_iter().filter(|name| self.disk.exists(&self.path.join(name))) {
            self.remove(name)?;
        }
        self.disk.sync_dir(&self.path).map_err(|error| DirectoryError::io("sync", &self.path, error))?;
        // Any other journal goes only after the run files. Otherwise an interrupted startup could leave them without
        // the journal that casts doubt on the logs.
        if !is_closed {
            self.retire_journal(&journals, last.segments)?;
        }

        let mut high_watermarks = self.offsets(names::HIGH_WATERMARKS)?;
        let mut loaded = self.load_partitions(&partitions, &sources, &last, options, threads);
        // A restore over the original files cannot be distinguished from `chown -R` or a slow fsync.
        if !is_closed
            && !is_copy
            && loaded.failed.iter().any(|failed| matches!(failed.error, StorageError::Corrupt { .. }))
        {
            tracing::warn!(
                directory = %self.path.display(),
                "if a backup of a running node was restored over this directory, stop the node, restore it again, and \
                 run `cp -p meta.properties meta.tmp && mv meta.tmp meta.properties` there, so that it is read as a copy"
            );
        }

        // Later startups must not mistake the corruption for a torn write either. Recovery never truncates below the
        // recovery point, so that is raised beyond the corruption.
        for FailedLog { partition, error } in &loaded.failed {
            // Recovery has noted the offset of the corrupt batch, if it has found one.
            let corrupt_end = self.health.run.take_corrupt_batch(partition).map_or(0, |offset| offset + 1);
            let end = closed_end(partition).max(corrupt_end);
            if !matches!(error, StorageError::Corrupt { .. }) {
                // The log may still have torn writes, so the next startup must not rely on the page cache.
                self.health.run.record_unrecovered_log();
            } else if end > offset_of(&last.recovery_points, partition) {
                self.edit(names::RECOVERY_POINTS, |offsets| offsets.insert(partition.clone(), end) != Some(end))
                    .map_err(|error| self.write_failed(names::RECOVERY_POINTS, &error))?;
            }
        }

        // If a power failure lost a segment, recovery truncates the log before it, which leaves no hole. That is so if
        // the log ends at or before the hole's start.
        for log in loaded.logs.iter().filter(|log| missing.get(log.partition()) >= Some(&log.log_end_offset())) {
            // This takes the log off the list of those with missing segments.
            self.accept_missing_segments(log.partition())
                .map_err(|error| self.write_failed(names::MISSING_SEGMENTS, &error))?;
        }

        self.add_absent(&mut loaded, &partitions, &last, options);
        for log in &loaded.logs {
            log.advance_high_watermark(offset_of(&high_watermarks, log.partition()));
        }
        // This loads, for each log, the note that a leader has deleted records on purpose. It distinguishes an advanced
        // log start from a lost file.
        self.load_deletions(&loaded.logs);

        // These are each log's topic id and latest leader epoch when the high watermarks were checkpointed.
        let epochs = self.committed_epochs();
        let closed = last.closed.as_deref().unwrap_or_default();
        loaded.recorded_topic_ids = recorded_topic_ids(&loaded.logs, closed, &epochs);

        // The process may have crashed after it deleted a log, but before it removed the log's checkpoint lines.
        // Those lines must not make the log count as lost.
        let mut recovery_points = last.recovery_points.clone();
        let listed =
            high_watermarks.keys().chain(recovery_points.keys()).chain(run.iter().flat_map(RunFile::partitions));
        let absent = listed.filter(|partition| partitions.binary_search(partition).is_err()).cloned().collect();
        for partition in self.deleted_among(absent, &epochs)? {
            high_watermarks.remove(&partition);
            recovery_points.remove(&partition);
            if let Some(run) = &mut run {
                run.remove_log(&partition);
            }
        }

        // This lists the committed records that the logs lack, before `update_checkpoints` lowers the high watermarks
        // that show it.
        let has_new_losses = self
            .record_losses(&loaded, &high_watermarks, &last.log_starts, &epochs)
            .map_err(|error| self.write_failed(names::LOSSES, &error))?;
        if is_copy {
            self.remove_gap_limits(&partitions)?;
        }
        self.update_checkpoints(&loaded, &partitions, &last, has_new_losses)?;

        let is_complete = loaded.failed.is_empty() && loaded.missing.is_empty() && loaded.shortened.is_empty();
        // `planted` is a deliberate bug that only tests turn on.
        loaded.clean_broker_epoch =
            last.marker_epoch.filter(|_| is_complete || types::canary::planted("lost-log-counts-as-clean"));
        // This decides whether the logs have survived an unclean shutdown, which `previous_run` then reports.
        if let Some(run) = run.filter(|_| is_complete) {
            self.check_run(run, &loaded, &recovery_points, &high_watermarks);
        }
        // After a clean shutdown, the run file only passes on which fenced brokers hold no committed record above this
        // directory's recovery points.
        if let Some(run) = stopped_run {
            self.check_stopped_run(run, &loaded);
        }
        Ok(loaded)
    }

    /// Makes [`LogDirectory::load`] keep a log start offset that precedes the first segment. The files do not show
    /// whether a topic is tiered, so the caller must call [`Log::set_tiering`] before it uses a log.
    pub fn expect_tiered_logs(&self) {
        self.may_be_tiered.store(true, Ordering::Relaxed);
    }

    fn last_run(&self) -> Result<LastRun, DirectoryError> {
        let marker_epoch = self.read(names::CLEAN_SHUTDOWN)?.and_then(|content| clean_shutdown::decode(&content));
        let closed = match marker_epoch {
            Some(epoch) => self.read(names::LOGS)?.and_then(|content| logs_checkpoint::decode(&content, epoch)),
            None => None,
        };
        let recovery_points = self.offsets(names::RECOVERY_POINTS)?;
        let log_starts = self.offsets(names::LOG_STARTS)?;
        // `vltava-boot` shows whether the page cache has survived. Reading it also registers it for removal if the
        // directory fails.
        let after_crash = self.read_boot();
        let segments = if marker_epoch.is_some() { Segments::Closed } else { after_crash };
        Ok(LastRun { marker_epoch, closed, recovery_points, log_starts, segments })
    }

    /// Removes each log's gap limits, which are the offsets below which it may have gaps.
    /// The gap limits of a copy can be older than its segments. Without them, its gaps count as inherited.
    /// Such gaps may be losses, which only a comparison with other replicas can show.
    fn remove_gap_limits(&self, partitions: &[TopicPartition]) -> Result<(), DirectoryError> {
        for partition in partitions {
            let path = self.path.join(names::partition_directory(partition));
            let removed = super::changes::remove_gap_limits(&self.disk, &path);
            removed.map_err(|error| DirectoryError::io("remove", &path, error))?;
        }
        Ok(())
    }

    /// Compares a partition's directory with the summary. Changes nothing.
    fn source_of<'r>(&self, partition: &TopicPartition, last: &'r LastRun, closed_end: Offset) -> Source<'r> {
        let mut hints = Hints {
            recovery_point: offset_of(&last.recovery_points, partition),
            closed_end,
            is_same_boot: last.segments == Segments::Cached,
            is_copy: last.segments == Segments::Copied,
            log_start: offset_of(&last.log_starts, partition),
            may_be_tiered: self.may_be_tiered.load(Ordering::Relaxed) && *partition.topic != *CLUSTER_METADATA,
            // Kafka's marker covers all logs. Vltava's covers those in the summary.
            clean: last.marker_epoch.is_some() && last.closed.is_none(),
            changes: Changes::None,
        };

        let Some(closed) = last.closed(partition) else { return Source::Files(hints) };
        // If the listing fails, loading the files will report the error.
        let Ok(listing) = Listing::of(&self.disk, &self.path.join(names::partition_directory(partition))) else {
            return Source::Files(hints);
        };
        hints.changes = listing.changes_since(closed);
        hints.clean = hints.changes == Changes::None;
        // Segments from before the log start were restored. Kafka would serve them, so the checkpointed start is
        // dropped.
        if listing.restores_deleted_segments(&closed.summary) {
            hints.log_start = 0;
        }

        // Kafka's quorum appends to the metadata log without removing the marker, so that log never relies on the
        // summary. Neither does a log whose summary has no fingerprint of its files, as in format version 0.
        // The summary must also agree with the checkpointed log start. Only a tiered log may start before its first
        // segment.
        let is_current = hints.clean
            && closed.fingerprint.is_some()
            && (hints.log_start.max(first_offset(&closed.summary)) == closed.summary.log_start
                || hints.may_be_tiered && hints.log_start == closed.summary.log_start)
            && *partition.topic != *CLUSTER_METADATA;
        if is_current { Source::Summary(&closed.summary) } else { Source::Files(hints) }
    }

    /// Removes checkpoint lines and gap limits that describe files which have been replaced. This must happen before
    /// the summary is removed, because a later startup needs the summary to detect that they are stale.
    fn remove_stale_lines(
        &self,
        partitions: &[TopicPartition],
        sources: &[Source<'_>],
        last: &LastRun,
    ) -> Result<(), DirectoryError> {
        let remove = |name: &'static str, is_stale: &dyn Fn(&TopicPartition, &Hints) -> bool| {
            let stale = partitions.iter().zip(sources).filter_map(|(partition, source)| match source {
                Source::Files(hints) if is_stale(partition, hints) => Some(partition.clone()),
                _ => None,
            });
            self.remove_lines(name, &stale.collect::<Vec<_>>()).map_err(|error| self.write_failed(name, &error))
        };
        for (partition, source) in partitions.iter().zip(sources) {
            if let (Source::Files(hints), Some(closed)) = (source, last.closed(partition))
                && hints.changes != Changes::None
            {
                let path = self.path.join(names::partition_directory(partition));
                if let Err(error) = super::changes::remove_stale_gap_limits(&self.disk, &path, &closed.summary) {
                    tracing::warn!(%partition, %error, "cannot remove vltava-gaps-* from a log whose files have changed");
                }
            }
        }
        // The log start of a log with restored segments is stale, and so is the cleaner's offset of any changed log.
        remove(names::LOG_STARTS, &|partition, hints| hints.log_start < offset_of(&last.log_starts, partition))?;
        remove(names::CLEANED_TO, &|_, hints| hints.changes != Changes::None)
    }

    /// Creates a log from its summary, without opening a file.
    fn loaded(
        &self,
        partition: &TopicPartition,
        summary: &Summary,
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
    ) -> Arc<Log> {
        Arc::new(Log::from_summary(
            &self.disk,
            &self.path,
            partition.clone(),
            summary,
            options(partition),
            self.clock.clone(),
            self.health.clone(),
        ))
    }

    /// Loads the partitions, and recovers those without a valid summary in parallel. The caller fills in `missing`,
    /// `recorded_topic_ids` and `clean_broker_epoch`.
    fn load_partitions(
        &self,
        partitions: &[TopicPartition],
        sources: &[Source<'_>],
        last: &LastRun,
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
        threads: usize,
    ) -> LoadedLogs {
        let mut logs = Vec::with_capacity(partitions.len());
        let mut from_files = Vec::new();
        for (partition, source) in partitions.iter().zip(sources) {
            match source {
                Source::Summary(summary) => logs.push(self.loaded(partition, summary, options)),
                Source::Files(hints) => from_files.push((partition, *hints)),
            }
        }

        let progress = Progress::new(&self.path, &self.clock, from_files.len());
        let results = on_threads(threads, &from_files, |&(partition, hints)| {
            let closed = last.closed(partition).map_or(&[][..], |closed| &closed.summary.segments);
            let loaded = self.load_one(partition, hints, closed, &options(partition));
            progress.advance();
            loaded
        });

        let mut failed = Vec::new();
        let mut shortened = Vec::new();
        for ((partition, _), result) in from_files.into_iter().zip(results) {
            match result {
                Ok(summary) => {
                    if last.has_lost_records(partition, &summary) {
                        let log_end = summary.log_end;
                        tracing::error!(%partition, log_end, "the log lacks records that it held at the last clean shutdown");
                        shortened.push(partition.clone());
                    }
                    logs.push(self.loaded(partition, &summary, options));
                }
                Err(error) => {
                    tracing::error!(%partition, %error, "the log cannot be used");
                    failed.push(FailedLog { partition: partition.clone(), error });
                }
            }
        }
        let recorded_topic_ids = BTreeMap::new();
        LoadedLogs { logs, failed, missing: Vec::new(), shortened, recorded_topic_ids, clean_broker_epoch: None }
    }

    /// Adds the partitions that existed at the last clean shutdown but have no directory, because they were never
    /// written or have gone missing.
    fn add_absent(
        &self,
        loaded: &mut LoadedLogs,
        partitions: &[TopicPartition],
        last: &LastRun,
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
    ) {
        let is_absent = |partition: &TopicPartition| partitions.binary_search(partition).is_err();
        for ClosedLog { partition, summary, .. } in last.closed.iter().flatten() {
            if summary.log_end == 0 && summary.segments.is_empty() && is_absent(partition) {
                loaded.logs.push(self.loaded(partition, summary, options));
            }
        }
        loaded.logs.shared_sort_by(|one, other| one.partition().cmp(other.partition()));

        for partition in last.with_records().into_iter().filter(|partition| is_absent(partition)) {
            tracing::error!(
                %partition,
                directory = %self.path.display(),
                "the partition held records at the last clean shutdown, but its directory is gone; unless it was moved \
                 to another log directory, this replica starts empty"
            );
            loaded.missing.push(partition.clone());
        }
    }

    /// Makes the checkpoint files describe the logs that were loaded.
    fn update_checkpoints(
        &self,
        loaded: &LoadedLogs,
        partitions: &[TopicPartition],
        last: &LastRun,
        has_new_losses: bool,
    ) -> Result<(), DirectoryError> {
        // Later checkpoints do not know the failed logs, so their lines are preserved.
        if !loaded.failed.is_empty() {
            for name in [names::RECOVERY_POINTS, names::LOG_STARTS, names::HIGH_WATERMARKS] {
                let mut offsets = self.offsets(name)?;
                offsets.retain(|partition, _| loaded.failed.iter().any(|failed| failed.partition == *partition));
                self.keep(name, offsets);
            }
        }

        // A new log must not inherit the entries of one that was deleted, or removed by hand because it was corrupt.
        let high_watermarks = self.offsets(names::HIGH_WATERMARKS)?;
        let cleaned_to = self.cleaned_to().map_err(|error| self.write_failed(names::CLEANED_TO, &error))?;
        let files = [&last.recovery_points, &last.log_starts, &high_watermarks, &cleaned_to];
        let named = files.into_iter().flat_map(Offsets::keys).chain(&loaded.missing);
        let gone: Vec<_> = named.filter(|partition| partitions.binary_search(partition).is_err()).cloned().collect();
        if !gone.is_empty() {
            self.remove_checkpoints(&gone).map_err(|error| self.write_failed(names::RECOVERY_POINTS, &error))?;
        }

        // Nothing may be appended below a recovery point, because the next recovery would not truncate it.
        if loaded.logs.iter().any(|log| offset_of(&last.recovery_points, log.partition()) > log.recovery_point()) {
            self.write_recovery_points(&loaded.logs)
                .map_err(|error| self.write_failed(names::RECOVERY_POINTS, &error))?;
        }

        // The old high watermark must not cover records that are appended in place of the lost ones.
        if has_new_losses || !loaded.shortened.is_empty() {
            self.write_high_watermarks(&loaded.logs)
                .map_err(|error| self.write_failed(names::HIGH_WATERMARKS, &error))?;
        }
        Ok(())
    }

    pub(super) fn write_failed(&self, name: &str, error: &StorageError) -> DirectoryError {
        let kind = if error.is_full() { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
        DirectoryError::io("write", &self.path.join(name), io::Error::new(kind, error.to_string()))
    }

    /// Loads one log from its files. `closed` has the base offsets and lengths of its segments at a clean shutdown, if
    /// known.
    fn load_one(
        &self,
        partition: &TopicPartition,
        hints: Hints,
        closed: &[(Offset, u64)],
        options: &LogOptions,
    ) -> Result<Summary, StorageError> {
        let path = self.path.join(names::partition_directory(partition));
        let dir = Arc::new(PartitionDirectory::new(self.disk.clone(), partition.clone(), path, self.health.clone()));
        // The callback keeps a copy of the intact batches that recovery truncates.
        crate::log::load(&dir, options, hints, closed, &|source| self.keep_discarded(source))
    }

    /// The partitions that have a directory, sorted for binary searches.
    fn partitions(&self) -> Result<Vec<TopicPartition>, DirectoryError> {
        let entries = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
        let mut partitions: Vec<_> = entries
            .iter()
            .filter(|entry| entry.is_dir)
            .filter_map(|entry| match names::parse_directory(&entry.name) {
                DirectoryName::Partition(partition) => Some(partition),
                DirectoryName::Future(_) | DirectoryName::Stray => {
                    tracing::info!(directory = entry.name, "ignoring a future or stray replica directory");
                    None
                }
                DirectoryName::Deleted | DirectoryName::Other => None,
            })
            .collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    /// Finds the directories that an earlier Vltava or Kafka process did not remove. Lists the whole directory, so call
    /// it after the node is ready.
    pub fn leftovers(&self) -> Result<Leftovers, DirectoryError> {
        // Hold the lock, so that the directory of a move that starts now is not mistaken for a leftover.
        let futures = self.futures.lock();
        let entries = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
        let mut paths = Vec::new();
        let mut moving = Vec::new();
        for entry in entries.iter().filter(|entry| entry.is_dir && !futures.contains(&entry.name)) {
            match names::parse_directory(&entry.name) {
                DirectoryName::Deleted => {}
                // A future directory is the incomplete copy of a replica that was moving here. Its partition is unknown
                // if the name may have been truncated.
                DirectoryName::Future(partition) => moving.extend(partition),
                DirectoryName::Partition(_) | DirectoryName::Stray | DirectoryName::Other => continue,
            }
            paths.push(self.path.join(&entry.name));
        }
        let delay_ms = 0;
        let removal =
            (!paths.is_empty()).then(|| Removal::new(self.disk.clone(), self.health.clone(), paths, delay_ms));
        Ok(Leftovers { removal, moving })
    }

    fn offsets(&self, name: &str) -> Result<BTreeMap<TopicPartition, Offset>, DirectoryError> {
        let Some(content) = self.read(name)? else { return Ok(Offsets::new()) };
        offset_checkpoint::decode(&content)
            .map_err(|reason| DirectoryError::Unreadable { path: self.path.join(name), reason })
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DirectoryError> {
        let path = self.path.join(name);
        match self.disk.read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DirectoryError::io("read", &path, error)),
        }
    }

    fn remove(&self, name: &str) -> Result<(), DirectoryError> {
        let path = self.path.join(name);
        match self.disk.remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(DirectoryError::io("remove", &path, error)),
            _ => Ok(()),
        }
    }
}
