//! Removes the files of deleted logs and segments, after a delay that lets readers finish.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use storage::{Removal, StorageError};
use types::TopicPartition;

use super::Directories;

/// The delayed removals by number, and those that are due.
#[derive(Debug, Default)]
pub(super) struct Removals {
    next: u64,
    waiting: BTreeMap<u64, Removal>,
    due: VecDeque<Removal>,
    /// A thread is running the removals that are due.
    under_way: bool,
}

impl Directories {
    /// Removes files after a delay that lets readers finish.
    pub fn later(&self, removal: Removal) {
        let delay = removal.delay();
        let (number, may_wait) = self.removals.lock().add(removal);
        let removals = self.removals.clone();
        tasks::spawn(async move {
            // Above `MAX_WAITING`, a removal is due at once.
            if may_wait {
                tasks::sleep(delay).await;
            }
            if removals.lock().fall_due(number) {
                tasks::spawn_blocking(move || remove_due(&removals));
            }
        });
    }

    /// Ends the delay of all removals, because a disk needs the space. Returns false if none was waiting.
    pub fn hurry_removals(&self) -> bool {
        let waiting: Vec<u64> = self.removals.lock().waiting.keys().copied().collect();
        for number in &waiting {
            if self.removals.lock().fall_due(*number) {
                let removals = self.removals.clone();
                tasks::spawn_blocking(move || remove_due(&removals));
            }
        }
        !waiting.is_empty()
    }

    /// Runs all delayed removals now. Call it only when no reader is left.
    pub fn remove_waiting(&self) {
        let (waiting, due) = {
            let mut removals = self.removals.lock();
            (std::mem::take(&mut removals.waiting), std::mem::take(&mut removals.due))
        };
        due.into_iter().chain(waiting.into_values()).for_each(run);
    }

    /// Drops a value that holds open files, on a blocking thread.
    pub fn drop_later(&self, held: impl Send + 'static) {
        tasks::spawn_blocking(move || drop(held));
    }

    /// Schedules the removal of what an earlier process left behind: the directories of deleted partitions, and the
    /// partial copies of interrupted moves between log directories. Offline log directories are skipped.
    /// Returns the index of each log directory with the partitions that were moving there. The caller restarts those
    /// moves.
    pub fn remove_leftovers(&self) -> Vec<(usize, Vec<TopicPartition>)> {
        let mut moving = Vec::new();
        let all = self.all.all().iter().enumerate();
        for (index, directory) in all.filter(|(_, directory)| directory.failure().is_none()) {
            match directory.leftovers() {
                Ok(left) => {
                    if let Some(removal) = left.removal {
                        self.later(removal);
                    }
                    moving.push((index, left.moving));
                }
                Err(error) => tracing::warn!(%error, "cannot scan for deleted partitions"),
            }
        }
        moving
    }
}

impl Removals {
    /// The maximum number of delayed removals. Each takes almost 1 KB for as long as its topic's delay.
    const MAX_WAITING: usize = 4_096;

    /// Returns the removal's number, and whether it may be delayed.
    fn add(&mut self, removal: Removal) -> (u64, bool) {
        self.next += 1;
        self.waiting.insert(self.next, removal);
        (self.next, self.waiting.len() <= Self::MAX_WAITING)
    }

    /// Marks a removal as due. Returns true if the caller must start a thread for the due removals.
    fn fall_due(&mut self, number: u64) -> bool {
        // `hurry_removals` or `remove_waiting` may have taken it before its delay ended.
        let Some(removal) = self.waiting.remove(&number) else { return false };
        self.due.push_back(removal);
        !std::mem::replace(&mut self.under_way, true)
    }

    /// Takes the next due removal. After `None`, the calling thread must end, and `fall_due` has a new one started.
    fn next_due(&mut self) -> Option<Removal> {
        let next = self.due.pop_front();
        self.under_way = next.is_some();
        next
    }
}

/// Runs the due removals one at a time. Otherwise thousands of partitions that were deleted together would occupy all
/// blocking threads, and every acknowledgement would wait behind them.
fn remove_due(removals: &Mutex<Removals>) {
    loop {
        let next = removals.lock().next_due();
        let Some(removal) = next else { return };
        run(removal);
    }
}

fn run(removal: Removal) {
    // A directory that is offline has logged that once, and can have thousands of removals.
    if let Err(error) = removal.run()
        && !matches!(error, StorageError::Offline { .. })
    {
        tracing::warn!(%error, "cannot remove deleted files; retrying at the next start");
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use runtime::{Clock, Disk};
    use storage::LogDirectory;
    use types::Uuid;

    use super::*;

    /// An endless sequence of removals of deleted logs.
    fn deleted_logs() -> impl Iterator<Item = Removal> {
        (0..).map(|number| {
            // A disk in memory becomes slow with thousands of files, so each log has its own.
            let (disk, path) = (Disk::memory(), Path::new("/d"));
            LogDirectory::format(&disk, path, "c", 1).unwrap();
            let directory = LogDirectory::open(&disk, path, "c", 1, Clock::manual(0)).unwrap();
            let log = directory.create_log(TopicPartition::new("t", number), Uuid::ZERO, Arc::default());
            log.roll().unwrap();
            log.delete().unwrap().unwrap()
        })
    }

    #[test]
    fn number_of_delayed_removals_is_limited() {
        let mut removals = Removals::default();
        let may_wait = deleted_logs().take(5_000).map(|removal| removals.add(removal).1);
        assert_eq!(may_wait.take_while(|&may_wait| may_wait).count(), Removals::MAX_WAITING);
    }

    #[test]
    fn one_thread_runs_all_due_removals() {
        let mut removals = Removals { waiting: (0..3).zip(deleted_logs()).collect(), ..Removals::default() };
        assert!(removals.fall_due(0), "no thread runs yet");
        assert!(!removals.fall_due(1) && !removals.fall_due(7), "a thread runs");
        assert!(removals.next_due().is_some() && removals.next_due().is_some() && removals.next_due().is_none());
        assert!(removals.fall_due(2), "that thread has ended");
    }
}
