//! What a start finds in a directory. After a clean stop of ours one file says it; after one of Kafka's the partitions'
//! directories are looked at; after a crash they are recovered.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use types::{Offset, TopicPartition};

use super::LogDirectory;
use super::progress::Progress;
use crate::error::{DirectoryError, StorageError};
use crate::format::clean_shutdown;
use crate::format::logs_checkpoint::{self, Summary};
use crate::format::offset_checkpoint::{self, Offsets};
use crate::log::{Hints, Log, Removal};
use crate::names::{self, DirectoryName};
use crate::options::LogOptions;
use crate::segment::Home;

/// A log that cannot be used, though its directory can.
#[derive(Clone, Debug)]
pub struct FailedLog {
    /// The partition.
    pub partition: TopicPartition,
    /// Why.
    pub error: StorageError,
}

/// What an earlier process left in a directory.
#[derive(Debug)]
pub struct Leftovers {
    /// Directories of deleted partitions, and copies that moves had begun.
    pub removal: Option<Removal>,
    /// Partitions that were moving here: their moves begin anew.
    pub moving: Vec<TopicPartition>,
}

/// What a directory holds.
#[derive(Debug)]
pub struct LoadedLogs {
    /// The logs, by partition.
    pub logs: Vec<Arc<Log>>,
    /// Logs whose files are damaged below what was synced: another replica must supply them.
    pub failed: Vec<FailedLog>,
    /// Epoch of the broker that stopped cleanly; `None` where the last stop was not clean.
    pub clean_broker_epoch: Option<i64>,
}

/// Loads these directories beside each other, as [`LogDirectory::load`] does each: a disk need not wait for another one.
pub fn load_all(
    directories: &[Arc<LogDirectory>],
    options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
    threads: usize,
) -> Vec<Result<LoadedLogs, DirectoryError>> {
    on_threads(directories.len(), directories, |directory| directory.load(options, threads))
}

impl LogDirectory {
    /// Loads all logs. `options` tells each one's options; recoveries run on at most `threads` threads. The mark of a clean stop is
    /// gone afterwards.
    pub fn load(
        &self,
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
        threads: usize,
    ) -> Result<LoadedLogs, DirectoryError> {
        let clean_broker_epoch = self.read(names::CLEAN_SHUTDOWN)?.and_then(|mark| clean_shutdown::decode(&mark));
        // From here on the directory is not clean, whatever happens.
        self.remove(names::CLEAN_SHUTDOWN)?;
        let closed = self.summaries(clean_broker_epoch)?;
        self.remove(names::LOGS)?;
        self.disk.sync_dir(&self.path).map_err(|error| DirectoryError::io("sync", &self.path, error))?;
        let high_watermarks = self.offsets(names::HIGH_WATERMARKS)?;
        let partitions = self.partitions()?;
        let (logs, failed) = match closed {
            Some(closed) if are_these(&closed, &partitions) => {
                self.forget_all_but(|partition| is_among(&closed, partition))?;
                let logs = closed.iter().map(|(partition, summary)| self.loaded(partition, summary, options));
                (logs.collect(), Vec::new())
            }
            // Kafka's mark speaks for all logs, ours for those that were closed.
            closed => {
                let was_closed =
                    |partition: &TopicPartition| closed.as_ref().is_none_or(|all| is_among(all, partition));
                let is_clean = |partition: &TopicPartition| clean_broker_epoch.is_some() && was_closed(partition);
                self.load_directories(&partitions, &is_clean, options, threads)?
            }
        };
        for log in &logs {
            log.advance_high_watermark(high_watermarks.get(log.partition()).copied().unwrap_or(0));
        }
        Ok(LoadedLogs { logs, failed, clean_broker_epoch })
    }

    /// What our own clean stop wrote down. Without a broker epoch nothing ties it to the mark.
    fn summaries(&self, mark: Option<i64>) -> Result<Option<Vec<(TopicPartition, Summary)>>, DirectoryError> {
        let Some(epoch) = mark.filter(|&epoch| epoch != clean_shutdown::NO_BROKER_EPOCH) else { return Ok(None) };
        Ok(self.read(names::LOGS)?.and_then(|content| logs_checkpoint::decode(&content, epoch)))
    }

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

    fn load_directories(
        &self,
        partitions: &[TopicPartition],
        is_clean: &(dyn Fn(&TopicPartition) -> bool + Sync),
        options: &(dyn Fn(&TopicPartition) -> Arc<LogOptions> + Sync),
        threads: usize,
    ) -> Result<(Vec<Arc<Log>>, Vec<FailedLog>), DirectoryError> {
        let recovery_points = self.offsets(names::RECOVERY_POINTS)?;
        let log_starts = self.offsets(names::LOG_STARTS)?;
        let progress = Progress::new(&self.path, &self.clock, partitions.len());
        let load_one = |partition: &TopicPartition| {
            let offset = |offsets: &Offsets| offsets.get(partition).copied().unwrap_or(0).max(0);
            let hints = Hints {
                recovery_point: offset(&recovery_points),
                log_start: offset(&log_starts),
                clean: is_clean(partition),
            };
            let loaded = self.load_one(partition, hints, &options(partition));
            progress.advance();
            loaded
        };
        let results = on_threads(threads, partitions, load_one);
        let (mut logs, mut failed) = (Vec::new(), Vec::new());
        let mut broken_promise = false;
        for (partition, result) in partitions.iter().zip(results) {
            match result {
                Ok(summary) => {
                    broken_promise |=
                        recovery_points.get(partition).is_some_and(|&point| point > summary.recovery_point);
                    logs.push(self.loaded(partition, &summary, options));
                }
                Err(error) => {
                    tracing::error!(%partition, %error, "the log cannot be used");
                    failed.push(FailedLog { partition: partition.clone(), error });
                }
            }
        }
        for name in [names::RECOVERY_POINTS, names::LOG_STARTS, names::HIGH_WATERMARKS] {
            let mut offsets = self.offsets(name)?;
            offsets.retain(|partition, _| failed.iter().any(|failed: &FailedLog| failed.partition == *partition));
            self.keep(name, offsets);
        }
        self.forget_all_but(|partition| partitions.binary_search(partition).is_ok())?;
        // Nothing may be appended below a recovery point: the next recovery would not dare to cut it.
        if broken_promise {
            self.write_recovery_points(&logs).map_err(|error| self.unwritten(names::RECOVERY_POINTS, &error))?;
        }
        Ok((logs, failed))
    }

    /// A log that was deleted, or removed by hand because it was damaged, is not the one that the next of its name is.
    fn forget_all_but(&self, is_here: impl Fn(&TopicPartition) -> bool) -> Result<(), DirectoryError> {
        let named =
            self.offsets(names::RECOVERY_POINTS)?.into_keys().chain(self.offsets(names::LOG_STARTS)?.into_keys());
        let gone: Vec<_> = named.filter(|partition| !is_here(partition)).collect();
        if gone.is_empty() {
            return Ok(());
        }
        self.forget(&gone).map_err(|error| self.unwritten(names::RECOVERY_POINTS, &error))
    }

    fn unwritten(&self, name: &str, error: &StorageError) -> DirectoryError {
        let kind = if error.is_full() { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
        DirectoryError::io("write", &self.path.join(name), io::Error::new(kind, error.to_string()))
    }

    fn load_one(
        &self,
        partition: &TopicPartition,
        hints: Hints,
        options: &LogOptions,
    ) -> Result<Summary, StorageError> {
        let path = self.path.join(names::partition_directory(partition));
        let home = Arc::new(Home::new(self.disk.clone(), partition.clone(), path, self.health.clone()));
        crate::log::load(&home, options, hints)
    }

    fn partitions(&self) -> Result<Vec<TopicPartition>, DirectoryError> {
        let entries = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
        let mut partitions: Vec<_> = entries
            .iter()
            .filter(|entry| entry.is_dir)
            .filter_map(|entry| match names::parse_directory(&entry.name) {
                DirectoryName::Partition(partition) => Some(partition),
                DirectoryName::Future(_) | DirectoryName::Stray => {
                    tracing::info!(
                        directory = entry.name,
                        "not used: a replica that was moving, or one that is not this node's"
                    );
                    None
                }
                DirectoryName::Deleted | DirectoryName::Other => None,
            })
            .collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    /// What an earlier process, of ours or of Kafka's, did not get to remove. Looks at the whole directory: not on the way to readiness.
    pub fn leftovers(&self) -> Result<Leftovers, DirectoryError> {
        // Held, so that no directory of a move that begins now is taken for one of an earlier process.
        let futures = self.futures.lock();
        let entries = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
        let (mut paths, mut moving) = (Vec::new(), Vec::new());
        for entry in entries.iter().filter(|entry| entry.is_dir && !futures.contains(&entry.name)) {
            match names::parse_directory(&entry.name) {
                DirectoryName::Deleted => {}
                DirectoryName::Future(partition) => moving.extend(partition),
                DirectoryName::Partition(_) | DirectoryName::Stray | DirectoryName::Other => continue,
            }
            paths.push(self.path.join(&entry.name));
        }
        let removal = (!paths.is_empty()).then(|| Removal::new(self.disk.clone(), self.health.clone(), paths, 0));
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

/// Are the logs that were closed those that are here? Somebody may have moved some by hand since, and a damaged one is never closed.
fn are_these(closed: &[(TopicPartition, Summary)], partitions: &[TopicPartition]) -> bool {
    // A log without records may have no files.
    let mut with_files = closed.iter().filter(|(_, summary)| !summary.segments.is_empty());
    with_files.all(|(partition, _)| partitions.binary_search(partition).is_ok())
        && partitions.iter().all(|partition| is_among(closed, partition))
}

fn is_among(closed: &[(TopicPartition, Summary)], partition: &TopicPartition) -> bool {
    closed.binary_search_by(|(other, _)| other.cmp(partition)).is_ok()
}

/// Does something with each item, on at most so many threads; the results are in the items' order. One thread is this one, so that
/// a simulation stays what it is.
pub(super) fn on_threads<T: Sync, R: Send>(threads: usize, items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    if threads <= 1 || items.len() <= 1 {
        return items.iter().map(work).collect();
    }
    let results: Mutex<BTreeMap<usize, R>> = Mutex::default();
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..threads.min(items.len()) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { break };
                    let result = work(item);
                    results.lock().insert(index, result);
                }
            });
        }
    });
    results.into_inner().into_values().collect()
}
