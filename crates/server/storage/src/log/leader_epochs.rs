//! Loads, queries and writes a log's leader epochs (`leader-epoch-checkpoint`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockUpgradableReadGuard;
use types::{LeaderEpoch, Offset};

use super::Log;
use crate::epochs::{EpochEnd, EpochStart, Epochs};
use crate::error::StorageError;
use crate::names;
use crate::segment::{Headers, PartitionDirectory, Segment, Step};

/// Leader epochs, loaded from their file at the first use.
#[derive(Debug)]
pub(super) enum EpochsOnDemand {
    /// Only the latest is known.
    Latest(Option<LeaderEpoch>),
    /// All are known.
    Loaded {
        epochs: Box<Epochs>,
        /// The file is out of date.
        changed: bool,
        /// The file is up to date, but not fsynced.
        unsynced: bool,
    },
}

/// Returns the epochs of a log, and those in its file if that is readable. Kafka creates the file empty, and a power
/// loss can leave it so. The epochs are then taken from the batches, as for a missing file.
pub(super) fn read_epochs(
    dir: &PartitionDirectory,
    segments: &[Arc<Segment>],
) -> Result<(Epochs, Option<Epochs>), StorageError> {
    let content = dir.read_if_exists(names::EPOCHS)?;
    let in_file = content.as_ref().and_then(|content| {
        let path = dir.file(names::EPOCHS);
        let warn =
            |reason: &String| tracing::warn!(path = %path.display(), reason, "cannot read leader-epoch-checkpoint");
        Epochs::decode(content).inspect_err(warn).ok()
    });
    // The first line is the version and the second the number of entries. A file with fewer lines counts as empty.
    let has_count = content.is_some_and(|content| content.trim_ascii().contains(&b'\n'));
    match &in_file {
        Some(epochs) if has_count => Ok((epochs.clone(), in_file)),
        _ => Ok((epochs_of_batches(segments)?, in_file)),
    }
}

/// Adds the epochs before the first entry. After a crash, the log start offset can be older than the file, which was
/// already truncated to a later one.
/// The earlier epochs come from the batches.
pub(super) fn with_earlier_epochs(
    epochs: Epochs,
    segments: &[Arc<Segment>],
    log_start: Offset,
) -> Result<Epochs, StorageError> {
    let Some(first) = epochs.entries().first().filter(|first| first.start_offset > log_start) else {
        return Ok(epochs);
    };

    let mut all =
        epochs_of_batches(&segments[..segments.partition_point(|segment| segment.base_offset < first.start_offset)])?;
    all.truncate_end(first.start_offset);
    for entry in epochs.entries() {
        all.assign(entry.epoch, entry.start_offset);
    }
    Ok(all)
}

/// The epochs that the batches carry.
fn epochs_of_batches(segments: &[Arc<Segment>]) -> Result<Epochs, StorageError> {
    let mut epochs = Epochs::default();
    for segment in segments {
        let mut headers = Headers::new(segment.file()?, 0, segment.size());
        // The scan of a segment ends at its end, or at the first header that is not valid.
        while let Step::Batch(_, header) = headers.next().map_err(|error| segment.failed("read", error))? {
            // `assign` adds an entry only where the epoch changes.
            epochs.assign(header.leader_epoch(), header.base_offset());
        }
    }
    Ok(epochs)
}

impl Log {
    /// The latest leader epoch of the log's batches.
    #[inline]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        // A log without epochs stores `i64::MIN`, for which the conversion fails.
        LeaderEpoch::try_from(self.latest_epoch.load(Ordering::Acquire)).ok()
    }

    /// Starts an epoch at the log end offset when this node becomes the leader. The epoch is written to the file with
    /// its first records. An epoch without records is lost at a restart.
    pub fn begin_epoch(&self, epoch: LeaderEpoch) -> Result<(), StorageError> {
        let log_end = self.log_end_offset();
        let drops_higher_epochs =
            self.change_epochs(|epochs| (epochs.latest() > Some(epoch), epochs.assign(epoch, log_end)))?;
        // Higher epochs were dropped, and must not come back from the file, so write it durably.
        if drops_higher_epochs { self.write_epochs(true) } else { Ok(()) }
    }

    /// The largest epoch that is not above this one, and its end offset.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Result<EpochEnd, StorageError> {
        let log_end = self.log_end_offset();
        // The latest epoch ends at the log end, so the usual query need not load the file.
        if epoch >= 0 && self.latest_epoch() == Some(epoch) && self.log_start_offset() < log_end {
            return Ok(EpochEnd { epoch, end_offset: log_end });
        }
        self.with_epochs(|epochs| epochs.end_of(epoch, log_end))
    }

    /// The epoch of the record at this offset.
    pub fn epoch_of(&self, offset: Offset) -> Result<Option<LeaderEpoch>, StorageError> {
        self.with_epochs(|epochs| epochs.epoch_of(offset))
    }

    /// All epochs, in order.
    pub fn epoch_starts(&self) -> Result<Vec<EpochStart>, StorageError> {
        self.with_epochs(|epochs| epochs.entries().to_vec())
    }

    /// Adds the epochs of batches that were unreadable when the history was rebuilt, and have been repaired since.
    pub(super) fn add_earlier_epochs(&self) -> Result<(), StorageError> {
        let state = self.state.load();
        let known = self.with_epochs(Epochs::clone)?;
        // The scan runs without the lock, which fetches need.
        let mut all = with_earlier_epochs(known.clone(), &state.segments, state.log_start)?;
        all.truncate_start(state.log_start);
        self.change_epochs(|epochs| {
            // After a concurrent change, the next start adds them.
            let is_extended = *epochs == known && all != known;
            if is_extended {
                *epochs = all;
            }
            ((), is_extended)
        })?;
        self.write_epochs_if_possible()
    }

    /// Runs `query` on the epochs. The first use loads them.
    pub(super) fn with_epochs<T>(&self, query: impl FnOnce(&Epochs) -> T) -> Result<T, StorageError> {
        if let EpochsOnDemand::Loaded { epochs, .. } = &*self.epochs.read() {
            return Ok(query(epochs));
        }
        self.change_epochs(|epochs| (query(epochs), false))
    }

    /// Runs `work` on the epochs. Its second return value is whether it changed them.
    /// A change is made only in memory. `write_epochs` writes it to the file.
    pub(super) fn change_epochs<T>(&self, work: impl FnOnce(&mut Epochs) -> (T, bool)) -> Result<T, StorageError> {
        let mut slot = self.epochs.write();
        if let EpochsOnDemand::Latest(_) = *slot {
            *slot = self.load_epochs()?;
        }

        let EpochsOnDemand::Loaded { epochs, changed, .. } = &mut *slot else { unreachable!("loaded above") };
        let (result, has_changed) = work(epochs);
        self.latest_epoch.store(epochs.latest().map_or(i64::MIN, i64::from), Ordering::Release);
        *changed |= has_changed;
        Ok(result)
    }

    /// Reads the epochs from their file, or else from the batches, and limits them to the log's offsets.
    fn load_epochs(&self) -> Result<EpochsOnDemand, StorageError> {
        let state = self.state.load();
        let (mut epochs, in_file) = read_epochs(&self.dir, &state.segments)?;
        let has_files = !state.segments.is_empty();
        // The batches can rebuild a lost file only until tiering deletes their segments, so mark it to be written
        // again.
        let changed = has_files && in_file.as_ref() != Some(&epochs);

        epochs.truncate_start(state.log_start);
        epochs.truncate_end(state.end.offset);
        // A process that was killed may have left the file only in the page cache, so it counts as not fsynced.
        Ok(EpochsOnDemand::Loaded { epochs: Box::new(epochs), changed, unsynced: has_files })
    }

    /// Writes `leader-epoch-checkpoint` if it is out of date. With `durably`, also ensures that it is fsynced.
    pub(super) fn write_epochs(&self, durably: bool) -> Result<(), StorageError> {
        // This lock blocks writers, but not readers: a fetch reads the epochs on a thread of the async runtime, and
        // must not wait for this fsync.
        let slot = self.epochs.upgradable_read();
        // Any change loads the epochs first, so there is nothing to write unless they are loaded.
        let EpochsOnDemand::Loaded { epochs, changed, unsynced } = &*slot else { return Ok(()) };
        let is_synced = if *changed {
            // The records between the log start and the first local offset are only in the object store. Recovery
            // cannot rebuild their epochs from the batches, so a log that has any always fsyncs.
            let durably = durably || self.log_start_offset() < self.local_start_offset();
            runtime::Disk::block_in_place(|| self.dir.write(names::EPOCHS, &epochs.encode(), durably))?;
            durably
        } else if durably && *unsynced {
            self.dir.sync_file(names::EPOCHS)?;
            true
        } else {
            return Ok(());
        };

        // No writer can have changed the epochs since they were read, because the lock is upgraded without a release.
        let mut slot = RwLockUpgradableReadGuard::upgrade(slot);
        if let EpochsOnDemand::Loaded { changed, unsynced, .. } = &mut *slot {
            *changed = false;
            *unsynced = !is_synced;
        }
        Ok(())
    }

    /// Like `write_epochs`, but ignores a full disk: recovery finds the epochs in the batches, and the next call
    /// retries the write.
    pub(super) fn write_epochs_if_possible(&self) -> Result<(), StorageError> {
        match self.write_epochs(false) {
            Err(StorageError::DiskFull { .. }) => Ok(()),
            written => written,
        }
    }
}
