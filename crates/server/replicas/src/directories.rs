//! The node's log directories and the logs in them.

pub mod leaderless;
mod replaced;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metadata::image::Partition as Registration;
use parking_lot::Mutex;
use runtime::Space;
use storage::{Log, LogDirectories, LogDirectory, LogOptions, Removal, StorageError};
use types::{CLUSTER_METADATA, LeaderEpoch, NO_EPOCH, NodeId, Offset, TimestampMs, TopicPartition, Uuid};

use self::leaderless::LogReports;
use self::replaced::ReplacedLogs;
use crate::partition::Partition;

/// The node's log directories.
#[derive(Debug)]
pub struct Directories {
    all: LogDirectories,
    /// The metadata log and its directory, which may be one that holds nothing else.
    metadata: (Arc<LogDirectory>, Arc<Log>),
    /// Logs that are damaged below what was synced, and in which directory: they stay as they are, and out of use.
    damaged: Mutex<HashMap<TopicPartition, usize>>,
    /// Logs among `loaded` that lack a closed segment, with its base offset.
    incomplete: BTreeMap<TopicPartition, Offset>,
    /// The ends of those that were taken out of use.
    incomplete_ends: Mutex<HashMap<TopicPartition, IncompleteEnd>>,
    /// Those of them that lack only their first segments. They are used if no replica has a whole log.
    late_starts: Mutex<HashMap<TopicPartition, (Arc<Log>, usize)>>,
    /// One of these was opened since the last report of the replicas' directories.
    has_opened_late_start: AtomicBool,
    /// Logs that were found at the start and that nobody has asked for yet.
    loaded: Mutex<HashMap<TopicPartition, (Arc<Log>, usize)>>,
    /// Topics of which the metadata log says that they were deleted, as far as the start has read it.
    deleted_topics: Mutex<HashSet<Uuid>>,
    /// Files that wait for their removal.
    removals: Arc<Mutex<Removals>>,
    /// The metadata has said which of the loaded logs are in use.
    are_claimed: AtomicBool,
    pub log_reports: LogReports,
    pub replaced: ReplacedLogs,
}

/// The end of a log that lacks a closed segment.
#[derive(Clone, Copy, Debug)]
pub struct IncompleteEnd {
    pub last_epoch: LeaderEpoch,
    pub offset: Offset,
    pub high_watermark: Offset,
}

/// Where the log of a replica should be.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// The directory that the cluster's metadata names for it (KIP-858).
    pub assigned: Uuid,
    /// The replica has come while this node runs: it cannot have records yet.
    pub is_new: bool,
    /// Another broker leads and this replica is outside the ISR and the ELR, so an empty log loses nothing.
    pub can_be_fetched: bool,
    pub has_other_replicas: bool,
    /// There is no leader, and every replica has reported that its log is corrupt or incomplete.
    pub is_lost_everywhere: bool,
}

impl Place {
    /// What a partition's registration says about an existing replica on this broker.
    pub fn of(registration: &Registration, node: NodeId) -> Place {
        Place {
            assigned: registration.directory_of(node).unwrap_or(Uuid::DIRECTORY_UNASSIGNED),
            is_new: false,
            can_be_fetched: registration.has_leader() && !is_electable(registration, node),
            has_other_replicas: registration.replicas.len() > 1,
            is_lost_everywhere: !registration.has_leader()
                && registration.replicas.iter().all(|id| registration.directory_of(*id) == Some(Uuid::DIRECTORY_LOST)),
        }
    }
}

/// Does the controller trust this broker to have all committed records of a partition?
pub fn is_electable(registration: &Registration, node: NodeId) -> bool {
    registration.isr.contains(&node) || registration.eligible_leader_replicas.contains(&node)
}

/// Removals that wait for their time, by number, and those whose time has come.
#[derive(Debug, Default)]
struct Removals {
    next: u64,
    waiting: BTreeMap<u64, Removal>,
    due: VecDeque<Removal>,
    /// A thread is at work on those that are due.
    under_way: bool,
}

/// One directory, as answers describe it.
pub struct Directory<'d>(&'d LogDirectory);

impl Directory<'_> {
    pub fn id(&self) -> Uuid {
        self.0.id()
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn space(&self) -> std::io::Result<Space> {
        self.0.free_space()
    }

    pub fn is_offline(&self) -> bool {
        self.0.failure().is_some()
    }

    /// Why it is offline; `None`: it is not.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.0.failure()
    }

    /// How many of the marks of a disk that fills up are passed: 0 to 3.
    pub fn marks_passed(&self) -> u8 {
        self.0.room() as u8
    }

    pub fn has_reserve(&self) -> bool {
        self.0.has_reserve()
    }

    /// The length of its journal, and how often that was fsynced.
    pub fn journal_usage(&self) -> (u64, u64) {
        self.0.journal_usage()
    }
}

impl Directories {
    pub fn new(
        all: LogDirectories,
        metadata: (Arc<LogDirectory>, Arc<Log>),
        damaged: HashMap<TopicPartition, usize>,
        loaded: HashMap<TopicPartition, (Arc<Log>, usize)>,
    ) -> Directories {
        let (damaged, loaded, removals) = (Mutex::new(damaged), Mutex::new(loaded), Arc::default());
        let deleted_topics = Mutex::default();
        let incomplete = all
            .all()
            .iter()
            .filter(|it| it.failure().is_none())
            .flat_map(|it| it.missing_segments())
            .flatten()
            .collect();
        Directories {
            replaced: ReplacedLogs::read(all.all()),
            all,
            metadata,
            damaged,
            incomplete,
            incomplete_ends: Mutex::default(),
            late_starts: Mutex::default(),
            has_opened_late_start: AtomicBool::new(false),
            loaded,
            deleted_topics,
            removals,
            are_claimed: AtomicBool::new(false),
            log_reports: LogReports::default(),
        }
    }

    /// These topics were deleted, perhaps a moment before an earlier process ended: what is left of them goes.
    pub fn expect_deleted(&self, topics: impl Iterator<Item = Uuid>) {
        self.deleted_topics.lock().extend(topics);
    }

    /// Has the metadata said which of the logs that the start found are in use?
    pub fn are_claimed(&self) -> bool {
        self.are_claimed.load(Ordering::Acquire)
    }

    /// Every directory, in the order of `log.dirs`.
    pub fn iter(&self) -> impl Iterator<Item = Directory<'_>> {
        self.all.all().iter().map(|directory| Directory(directory))
    }

    /// The same and that of the metadata log, where it is another.
    pub fn with_metadata(&self) -> impl Iterator<Item = &Arc<LogDirectory>> {
        let all = self.all.all();
        let metadata = &self.metadata.0;
        all.iter().chain(Some(metadata).filter(|it| !all.iter().any(|other| Arc::ptr_eq(other, it))))
    }

    /// Number of logs that a start found damaged.
    pub fn damaged_count(&self) -> usize {
        self.damaged.lock().len()
    }

    /// Did the start find the log of this partition damaged? It is there, and nobody may read or write it.
    pub fn is_damaged(&self, topic: &str, partition: i32) -> bool {
        let damaged = self.damaged.lock();
        !damaged.is_empty() && damaged.contains_key(&TopicPartition::new(topic, partition))
    }

    /// The logs that are corrupt and out of use, each with its directory, in order.
    pub fn damaged_paths(&self) -> Vec<(TopicPartition, std::path::PathBuf)> {
        let path = |name: &TopicPartition, index| Some(self.at(index)?.path().join(name.to_string()));
        let damaged = self.damaged.lock();
        let mut all: Vec<_> = damaged.iter().filter_map(|(name, &at)| Some((name.clone(), path(name, at)?))).collect();
        all.sort_unstable();
        all
    }

    /// The partitions whose logs are corrupt and out of use, in order.
    pub fn damaged(&self) -> Vec<TopicPartition> {
        let mut names: Vec<_> = self.damaged.lock().keys().cloned().collect();
        names.sort_unstable();
        names
    }

    /// Takes a corrupt log out of use and keeps its files under another name.
    pub fn set_aside(&self, partition: &Partition) {
        let (name, index) = (partition.log().partition(), partition.directory());
        let listed = self.replaced.add(&self.all.all()[index], name, Some(partition.log_end()));
        match listed.and_then(|()| partition.log().set_aside()) {
            Ok(kept) => {
                log_replaced(name, &kept);
                self.forget(index, std::slice::from_ref(name));
            }
            Err(error) => {
                tracing::error!(%partition, %error, "cannot rename the directory of a corrupt log");
                self.damaged.lock().insert(name.clone(), index);
            }
        }
    }

    /// The directory with this index.
    pub fn at(&self, index: usize) -> Option<&Arc<LogDirectory>> {
        self.all.all().get(index)
    }

    /// The ids of the directories that are offline, or of those that are not. One that failed before it could be read has none.
    pub fn ids_where(&self, offline: bool) -> Vec<Uuid> {
        let all = self.all.all().iter().filter(|directory| directory.failure().is_some() == offline);
        all.map(|directory| directory.id()).filter(|id| !id.is_reserved()).collect()
    }

    /// The log of a partition: the one that was found at the start, wherever that was, or a new one.
    pub fn open(
        &self,
        name: &TopicPartition,
        topic_id: Uuid,
        place: Place,
        options: Arc<LogOptions>,
    ) -> Result<(Arc<Log>, usize), StorageError> {
        self.check_segments(name, place)?;
        if place.is_lost_everywhere {
            self.accept_late_start(name, topic_id)?;
        }
        if place.is_new {
            self.incomplete_ends.lock().remove(name);
            self.replaced.remove(name);
        }
        if self.is_damaged(&name.topic, name.partition) {
            if !place.is_new && !place.can_be_fetched {
                return Err(StorageError::Offline {
                    reason: "the log is corrupt; its files were left unchanged".into(),
                });
            }
            self.make_way_for(name, place)?;
        }
        if let Some((log, index)) = self.loaded.lock().remove(name) {
            // A log written by a version without topic ids has none: it is adopted.
            if log.topic_id() == topic_id || log.topic_id().is_zero() {
                log.update_options(options);
                return Ok((log, index));
            }
            self.put_away(&log);
            self.forget(index, std::slice::from_ref(name));
        }
        let directory = self.directory_for(place).map_err(|reason| StorageError::Offline { reason })?;
        let index = self.all.all().iter().position(|other| Arc::ptr_eq(other, directory)).unwrap_or(0);
        Ok((directory.create_log(name.clone(), topic_id, options), index))
    }

    /// The partitions whose logs lacked a closed segment at the start.
    pub fn incomplete(&self) -> impl Iterator<Item = &TopicPartition> {
        self.incomplete.keys()
    }

    /// The end of such a log, also after it was set aside.
    pub fn incomplete_end(&self, topic: &str, partition: i32) -> Option<IncompleteEnd> {
        self.incomplete_ends.lock().get(&TopicPartition::new(topic, partition)).copied()
    }

    /// A loaded log that lacks a closed segment counts as corrupt if other replicas may have the records.
    fn check_segments(&self, name: &TopicPartition, place: Place) -> Result<(), StorageError> {
        let Some(segment) = self.incomplete.get(name) else { return Ok(()) };
        let Some((log, index)) = self.loaded.lock().get(name).cloned() else { return Ok(()) };
        let directory = &self.all.all()[index];
        if !place.has_other_replicas {
            directory.record_missing_start(&log, *segment)?;
            return directory.accept_missing_segments(name);
        }
        tracing::error!(
            partition = %name, segment, directory = %directory.path().display(),
            "the log lacks records that it had: a segment is missing or shorter, or the log start offset was changed; \
             the replica is fetched again when another one leads"
        );
        directory.keep_offline(&log);
        if *segment < log.local_start_offset() {
            self.late_starts.lock().insert(name.clone(), (log.clone(), index));
        }
        let end = IncompleteEnd {
            last_epoch: log.latest_epoch().unwrap_or(NO_EPOCH),
            offset: log.log_end_offset(),
            high_watermark: log.high_watermark(),
        };
        self.incomplete_ends.lock().insert(name.clone(), end);
        self.loaded.lock().remove(name);
        self.damaged.lock().insert(name.clone(), index);
        Ok(())
    }

    /// Puts a log that lacks only its first segments back into use, because no replica can supply a whole one.
    fn accept_late_start(&self, name: &TopicPartition, topic_id: Uuid) -> Result<(), StorageError> {
        let held = self.late_starts.lock().get(name).cloned();
        let (Some((log, index)), Some(first)) = (held, self.incomplete.get(name)) else { return Ok(()) };
        let is_other_topic = log.topic_id() != topic_id && !log.topic_id().is_zero();
        if is_other_topic || self.loaded.lock().contains_key(name) {
            return Ok(());
        }

        // The loss is durable before the log counts as whole.
        let directory = &self.all.all()[index];
        directory.record_missing_start(&log, *first)?;
        directory.accept_missing_segments(name)?;
        directory.end_offline(name);
        tracing::warn!(
            partition = %name, log_start = log.local_start_offset(),
            "no replica has a whole log; using this one without its first segments"
        );

        self.forget_damaged(name);
        self.loaded.lock().insert(name.clone(), (log, index));
        self.has_opened_late_start.store(true, Ordering::Release);
        Ok(())
    }

    /// Was a log without its first segments opened since the last call?
    pub fn take_opened_late_start(&self) -> bool {
        self.has_opened_late_start.swap(false, Ordering::AcqRel)
    }

    /// Does this log lack only its first segments, and wait for another replica?
    pub fn has_late_start(&self, name: &TopicPartition) -> bool {
        self.late_starts.lock().contains_key(name)
    }

    fn forget_damaged(&self, name: &TopicPartition) {
        self.damaged.lock().remove(name);
        self.incomplete_ends.lock().remove(name);
        self.late_starts.lock().remove(name);
    }

    /// Deletes a corrupt log if `is_gone` holds for its topic id, or the start has read the deletion of its topic.
    /// Otherwise it is set aside if the metadata lacks its topic.
    pub fn release_damaged(&self, name: &TopicPartition, has_topic: bool, is_gone: impl Fn(Uuid) -> bool) {
        let index = self.damaged.lock().get(name).copied();
        let Some(directory) = index.and_then(|index| self.at(index)) else { return };
        let topic_id = directory.topic_id_of(name);

        let released = if is_gone(topic_id) || self.deleted_topics.lock().contains(&topic_id) {
            tracing::info!(partition = %name, "deleting a corrupt log that was deleted or reassigned");
            directory.delete_offline(name).map(|removal| self.later(removal))
        } else if !has_topic && !self.loaded.lock().contains_key(name) {
            directory.set_aside(name).map(|kept| {
                tracing::warn!(
                    partition = %name, %topic_id, kept = %kept.display(),
                    "set aside a corrupt log: its topic is not in the cluster metadata"
                );
            })
        } else {
            return;
        };

        match released {
            Ok(()) => {
                self.forget_damaged(name);
                self.replaced.remove(name);
            }
            Err(error) => tracing::error!(partition = %name, %error, "cannot remove a corrupt log"),
        }
    }

    /// Renames a corrupt log, because a new topic has its name or the replica is fetched again.
    fn make_way_for(&self, name: &TopicPartition, place: Place) -> Result<(), StorageError> {
        let index = self.damaged.lock().get(name).copied();
        if let Some(directory) = index.and_then(|index| self.at(index)) {
            if !place.is_new {
                self.replaced.add(
                    directory,
                    name,
                    self.incomplete_end(&name.topic, name.partition).map(|it| it.offset),
                )?;
            }
            let kept = directory.set_aside(name)?;
            if place.is_new {
                tracing::warn!(partition = %name, kept = %kept.display(), "set aside a corrupt log of an earlier topic with the same name");
            } else if let Some(end) = self.incomplete_end(&name.topic, name.partition) {
                tracing::warn!(
                    partition = %name, kept = %kept.display(),
                    "replacing an incomplete replica with a copy from its leader; the old files are deleted once the \
                     replica has the same batches"
                );
                if let Err(error) = directory.mark_replaced(&kept, end.offset) {
                    tracing::warn!(partition = %name, %error, "the old files stay until an operator deletes them");
                }
            } else {
                log_replaced(name, &kept);
            }
        }
        self.late_starts.lock().remove(name);
        self.damaged.lock().remove(name);
        Ok(())
    }

    /// Where the log of a replica begins that was not found, or why it must not: where it should have been found and its directory is not
    /// here, an empty log would take the place of its records.
    fn directory_for(&self, place: Place) -> Result<&Arc<LogDirectory>, Arc<str>> {
        let assigned = self.all.by_id(place.assigned);
        let choose = || self.all.choose().ok_or_else(|| "all log directories have failed".into());
        match assigned.map(|directory| (directory, directory.failure())) {
            // A log without records has no files.
            Some((directory, None)) => Ok(directory),
            _ if place.is_new => choose(),
            _ if place.assigned == Uuid::DIRECTORY_LOST && place.can_be_fetched => choose(),
            _ if place.assigned == Uuid::DIRECTORY_LOST => {
                Err("the log was lost or corrupt; it is fetched again when another replica leads".into())
            }
            Some((_, Some(reason))) => Err(reason),
            // Where nothing else is known, it may be in any that cannot be read.
            None => match self.all.all().iter().find_map(|directory| directory.failure()) {
                Some(reason) => Err(reason),
                None if place.assigned.is_reserved() || place.can_be_fetched => choose(),
                None => Err(format!(
                    "no directory in log.dirs has the id {}; restore that directory and restart; if it is lost, elect \
                     another replica or delete the topic; do not delete a tiered or diskless topic, which \
                     `vltava partitions elect --unclean` rebuilds from the bucket",
                    place.assigned
                )
                .into()),
            },
        }
    }

    /// These partitions are gone: their directories are renamed at once and removed later.
    pub fn delete(&self, partitions: &[Arc<Partition>]) {
        let mut gone: BTreeMap<usize, Vec<TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            self.remove(partition.log());
            self.replaced.remove(partition.log().partition());
            gone.entry(partition.directory()).or_default().push(partition.log().partition().clone());
        }
        gone.iter().for_each(|(&index, names)| self.forget(index, names));
    }

    fn forget(&self, index: usize, names: &[TopicPartition]) {
        if let Some(directory) = self.all.all().get(index)
            && let Err(error) = directory.forget(names)
        {
            tracing::error!(directory = %directory.path().display(), %error, "cannot remove the checkpointed offsets of deleted logs");
        }
    }

    /// Removes the logs that no partition has claimed. `is_reassigned` says whether a partition lives on other brokers.
    pub fn remove_strays(&self, is_reassigned: impl Fn(&TopicPartition, Uuid) -> bool) {
        self.are_claimed.store(true, Ordering::Release);
        let mut gone: BTreeMap<usize, Vec<TopicPartition>> = BTreeMap::new();
        // In their order, so that a simulation repeats it.
        let strays: BTreeMap<_, _> = std::mem::take(&mut *self.loaded.lock()).into_iter().collect();
        for (name, (log, index)) in strays {
            if self.is_damaged(&name.topic, name.partition) {
                let other = log.path();
                tracing::error!(
                    partition = %name,
                    other = %other.display(),
                    "one of two copies of the partition is corrupt, so it is unknown which is newer: remove the \
                     corrupt copy to use the other"
                );
                self.loaded.lock().insert(name, (log, index));
                continue;
            }
            if is_reassigned(&name, log.topic_id()) {
                tracing::info!(partition = %name, "deleting a replica that was reassigned to other brokers");
                self.remove(&log);
                gone.entry(index).or_default().push(name);
            } else if &*name.topic != CLUSTER_METADATA {
                self.put_away(&log);
                gone.entry(index).or_default().push(name);
            }
        }
        gone.iter().for_each(|(&index, names)| self.forget(index, names));
    }

    /// Nobody needs a log whose topic was deleted. Any other may be all that there is of a topic: the metadata log can be older than it, after a
    /// restore, or belong somewhere else.
    fn put_away(&self, log: &Log) {
        let partition = log.partition();
        if log.size() == 0 || self.deleted_topics.lock().contains(&log.topic_id()) {
            tracing::info!(%partition, "removing the remaining files of a deleted topic");
            return self.remove(log);
        }
        match log.set_aside() {
            Ok(kept) => tracing::warn!(
                %partition, topic_id = %log.topic_id(), kept = %kept.display(),
                "set aside a stray log: its topic is not in the cluster metadata"
            ),
            Err(error) => tracing::error!(%partition, %error, "cannot set aside a stray log"),
        }
    }

    fn remove(&self, log: &Log) {
        match log.delete() {
            Ok(Some(removal)) => self.later(removal),
            Ok(None) => {}
            Err(error) => tracing::error!(partition = %log.partition(), %error, "cannot delete a log"),
        }
    }

    /// Deletes the segments of a log that nobody needs any more.
    pub fn retain(&self, log: &Log, now_ms: TimestampMs) {
        match log.retain(now_ms) {
            Ok(Some(removal)) => self.later(removal),
            Ok(None) => {}
            Err(error) => tracing::warn!(partition = %log.partition(), %error, "cannot delete old segments"),
        }
        if *log.partition().topic != *CLUSTER_METADATA {
            log.record_end();
        }
    }

    /// Removes files after the delay that readers are granted.
    pub fn later(&self, removal: Removal) {
        let delay = removal.delay();
        let (number, may_wait) = self.removals.lock().add(removal);
        let removals = self.removals.clone();
        tasks::spawn(async move {
            if may_wait {
                tasks::sleep(delay).await;
            }
            if removals.lock().fall_due(number) {
                tasks::spawn_blocking(move || remove_due(&removals));
            }
        });
    }

    /// Removes now what waits for it: nobody reads any more.
    pub fn remove_waiting(&self) {
        let (waiting, due) = {
            let mut removals = self.removals.lock();
            (std::mem::take(&mut removals.waiting), std::mem::take(&mut removals.due))
        };
        due.into_iter().chain(waiting.into_values()).for_each(run);
    }

    /// Lets go of something that holds files open, on a thread that may wait.
    pub fn drop_later(&self, held: impl Send + 'static) {
        tasks::spawn_blocking(move || drop(held));
    }

    /// Removes what an earlier process did not get to remove; gives back the partitions that were moving, and to which directory.
    pub fn remove_leftovers(&self) -> Vec<(usize, Vec<TopicPartition>)> {
        let mut moving = Vec::new();
        let all = self.all.all().iter().enumerate();
        for (index, directory) in all.filter(|(_, directory)| directory.failure().is_none()) {
            match directory.leftovers() {
                Ok(left) => {
                    left.removal.into_iter().for_each(|removal| self.later(removal));
                    moving.push((index, left.moving));
                }
                Err(error) => tracing::warn!(%error, "cannot scan for deleted partitions"),
            }
        }
        moving
    }

    /// Groups all logs by their directory, that of the metadata among them: what is written about a directory must speak of
    /// every log in it.
    pub fn grouped(&self, partitions: &[Arc<Partition>]) -> Vec<(Arc<LogDirectory>, Vec<Arc<Log>>)> {
        let mut grouped: Vec<_> = self.all.all().iter().map(|directory| (directory.clone(), Vec::new())).collect();
        for partition in partitions {
            if let Some((_, logs)) = grouped.get_mut(partition.directory()) {
                logs.push(partition.log().clone());
            }
        }
        if !self.are_claimed() {
            self.loaded.lock().values().for_each(|(log, index)| grouped[*index].1.push(log.clone()));
        }
        let (directory, log) = &self.metadata;
        match grouped.iter_mut().find(|(other, _)| Arc::ptr_eq(other, directory)) {
            Some((_, logs)) => logs.push(log.clone()),
            None => grouped.push((directory.clone(), vec![log.clone()])),
        }
        // Of one that could not be read at the start there is nothing to write down.
        grouped.retain(|(directory, logs)| !logs.is_empty() || directory.failure().is_none());
        grouped
    }
}

fn log_replaced(partition: &TopicPartition, kept: &Path) {
    tracing::warn!(
        %partition, kept = %kept.display(),
        "replacing a corrupt replica with a copy from its leader; delete the old files when the replica is in the ISR"
    );
}

impl Removals {
    /// Each takes most of a kilobyte, for as long as its topic has said.
    const MOST_WAITING: usize = 4_096;

    /// Its number, and whether it may wait for its time.
    fn add(&mut self, removal: Removal) -> (u64, bool) {
        self.next += 1;
        self.waiting.insert(self.next, removal);
        (self.next, self.waiting.len() <= Self::MOST_WAITING)
    }

    /// The time of this one has come. True: somebody must begin with those that are due.
    fn fall_due(&mut self, number: u64) -> bool {
        let Some(removal) = self.waiting.remove(&number) else { return false };
        self.due.push_back(removal);
        !std::mem::replace(&mut self.under_way, true)
    }

    fn next_due(&mut self) -> Option<Removal> {
        let next = self.due.pop_front();
        self.under_way = next.is_some();
        next
    }
}

/// One after the other: thousands of partitions that were deleted together would else take all threads that wait for the disk, and every
/// acknowledgement would wait behind them.
fn remove_due(removals: &Mutex<Removals>) {
    loop {
        let next = removals.lock().next_due();
        let Some(removal) = next else { return };
        run(removal);
    }
}

fn run(removal: Removal) {
    if let Err(error) = removal.run() {
        tracing::warn!(%error, "cannot remove deleted files; retrying at the next start");
    }
}

#[cfg(test)]
mod tests {
    use runtime::{Clock, Disk};

    use super::*;

    /// Removals of ever more deleted logs.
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
    fn only_so_many_removals_wait() {
        let mut removals = Removals::default();
        let may_wait = deleted_logs().take(5_000).map(|removal| removals.add(removal).1);
        assert_eq!(may_wait.take_while(|&may_wait| may_wait).count(), Removals::MOST_WAITING);
    }

    #[test]
    fn one_thread_removes_all_that_is_due() {
        let mut removals = Removals { waiting: (0..3).zip(deleted_logs()).collect(), ..Removals::default() };
        assert!(removals.fall_due(0), "somebody must begin");
        assert!(!removals.fall_due(1) && !removals.fall_due(7), "somebody has begun");
        assert!(removals.next_due().is_some() && removals.next_due().is_some() && removals.next_due().is_none());
        assert!(removals.fall_due(2), "he has gone");
    }
}
