//! The node's log directories and the logs in them.

mod cordon;
mod corrupt;
mod incomplete;
pub mod leaderless;
mod other_topics;
mod removals;
mod replaced;
mod spellings;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metadata::image::PartitionRegistration;
use parking_lot::Mutex;
use runtime::Space;
use storage::{Log, LogDirectories, LogDirectory, LogOptions, StorageError};
use types::{CLUSTER_METADATA, NodeId, Offset, TimestampMs, TopicPartition, Uuid};

use self::incomplete::UsableLog;
pub use self::incomplete::{IncompleteEnd, Remains};
use self::leaderless::LogReports;
use self::removals::Removals;
use self::replaced::ReplacedLogs;
use self::spellings::Spellings;
use crate::partition::Partition;

/// Logs by their name, each with the index of its directory.
type Namesakes = BTreeMap<TopicPartition, Vec<(Arc<Log>, usize)>>;

/// The node's log directories.
#[derive(Debug)]
pub struct Directories {
    all: LogDirectories,
    /// The metadata log and its directory, which may be one that holds nothing else.
    metadata: (Arc<LogDirectory>, Arc<Log>),
    /// Logs that are corrupt below their fsynced offset, each with its directory. They stay unchanged and offline.
    damaged: Mutex<HashMap<TopicPartition, usize>>,
    /// Logs among `loaded` that lack a closed segment, with its base offset.
    incomplete: BTreeMap<TopicPartition, Offset>,
    /// The ends of the incomplete logs that were taken out of use.
    incomplete_ends: Mutex<HashMap<TopicPartition, IncompleteEnd>>,
    /// The incomplete logs that are out of use, but can be served as they are if no replica has a whole log.
    usable: Mutex<HashMap<TopicPartition, UsableLog>>,
    /// Logs that were found at startup and that no partition has claimed yet.
    loaded: Mutex<HashMap<TopicPartition, (Arc<Log>, usize)>>,
    /// Further logs with the name of one in `loaded`, but with other topic ids and in other directories.
    namesakes: Mutex<Namesakes>,
    /// The topics whose deletion is in the part of the metadata log that the startup has read.
    deleted_topics: Mutex<HashSet<Uuid>>,
    /// Files that wait for their removal.
    removals: Arc<Mutex<Removals>>,
    /// Whether the metadata has determined which of the loaded logs are in use.
    are_claimed: AtomicBool,
    /// Keeps names that differ only in case out of one partition directory. Present if a directory ignores case.
    spellings: Option<Spellings>,
    /// The ids of the directories that take no new replicas; `None` until the configuration is known.
    cordoned: Mutex<Option<Vec<Uuid>>>,
    /// What this broker reports to the controller about its replicas that have no leader.
    pub log_reports: LogReports,
    /// The replicas that have not rejoined the ISR since their log was set aside (renamed, and replaced by an empty
    /// one) because it was corrupt or its topic was unknown.
    pub replaced: ReplacedLogs,
}

/// Where the log of a replica should be.
#[derive(Clone, Copy, Debug)]
pub struct LogPlacement {
    /// The directory that the cluster's metadata names for it (KIP-858).
    pub assigned: Uuid,
    /// The replica was assigned while this node was running, so it cannot have records yet.
    pub is_new: bool,
    /// Another broker leads and this replica is outside the ISR and the ELR, so an empty log loses nothing.
    pub can_be_fetched: bool,
    pub has_other_replicas: bool,
    /// A reassignment adds the replica.
    pub is_copy: bool,
    /// There is no leader, and every replica has reported that its log is corrupt or incomplete.
    pub is_lost_everywhere: bool,
    /// The controller has just elected this replica, although it had reported its log as incomplete.
    pub is_elected: bool,
}

impl LogPlacement {
    /// What a partition's registration says about an existing replica on this broker.
    pub fn of(registration: &PartitionRegistration, node: NodeId) -> LogPlacement {
        LogPlacement {
            assigned: registration.directory_of(node).unwrap_or(Uuid::DIRECTORY_UNASSIGNED),
            is_new: false,
            is_elected: false,
            can_be_fetched: registration.has_leader() && !is_electable(registration, node),
            has_other_replicas: registration.replicas.len() > 1,
            is_copy: registration.adding_replicas.contains(&node),
            is_lost_everywhere: !registration.has_leader()
                && registration.replicas.iter().all(|id| registration.directory_of(*id) == Some(Uuid::DIRECTORY_LOST)),
        }
    }
}

/// Does the controller trust this broker to have all committed records of a partition?
pub fn is_electable(registration: &PartitionRegistration, node: NodeId) -> bool {
    registration.isr.contains(&node) || registration.eligible_leader_replicas.contains(&node)
}

/// One log directory, as responses describe it.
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

    /// Equal for the directories on one file system.
    pub fn file_system_id(&self) -> std::io::Result<u64> {
        self.0.disk().file_system_id(self.0.path())
    }

    pub fn is_offline(&self) -> bool {
        self.0.failure().is_some()
    }

    /// Why it is offline; `None` if it is online.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.0.failure()
    }

    /// The number of low-space thresholds that the disk has passed, from 0 to 3.
    pub fn marks_passed(&self) -> u8 {
        self.0.space_level() as u8
    }

    /// Whether its reserve file exists, which the directory deletes to make space on a full disk.
    pub fn has_reserve(&self) -> bool {
        self.0.has_reserve()
    }

    /// The length of its journal, and how often that was fsynced.
    pub fn journal_usage(&self) -> (u64, u64) {
        self.0.journal_usage()
    }
}

impl Directories {
    /// `damaged` has the logs that were too corrupt to load, and `logs` has all others. Each comes with the index of
    /// its directory.
    pub fn new(
        all: LogDirectories,
        metadata: (Arc<LogDirectory>, Arc<Log>),
        damaged: HashMap<TopicPartition, usize>,
        logs: Vec<(Arc<Log>, usize)>,
    ) -> Directories {
        let mut loaded = HashMap::with_capacity(logs.len());
        let mut namesakes = Namesakes::new();
        for (log, index) in logs {
            let name = log.partition().clone();
            if let Some(other) = loaded.insert(name.clone(), (log, index)) {
                namesakes.entry(name).or_default().push(other);
            }
        }

        // Where a disk ignores case, two names that differ only in case would share a partition directory. `spellings`
        // gives each such name to one log.
        let ignores_case = all.all().iter().any(|directory| directory.ignores_case());
        let spellings = ignores_case.then(|| {
            // The state saved at a clean shutdown also lists empty logs, which have no directory yet. So the logs with
            // records get their names first, and an empty log whose name is taken is dropped.
            let written = loaded.iter().filter(|(_, (log, _))| log.log_end_offset() > 0).map(|(name, _)| name);
            let spellings = Spellings::of(damaged.keys().chain(written));
            loaded.retain(|name, (log, _)| log.log_end_offset() > 0 || spellings.claim(name).is_ok());
            spellings
        });

        let damaged = Mutex::new(damaged);
        let loaded = Mutex::new(loaded);
        let removals = Arc::default();
        let deleted_topics = Mutex::default();
        // Each log directory has a file that lists its logs with a missing segment. `flatten` skips an unreadable one.
        let incomplete = all
            .all()
            .iter()
            .filter(|directory| directory.failure().is_none())
            .flat_map(|directory| directory.missing_segments())
            .flatten()
            .collect();
        Directories {
            replaced: ReplacedLogs::read(all.all()),
            all,
            metadata,
            damaged,
            incomplete,
            incomplete_ends: Mutex::default(),
            usable: Mutex::default(),
            loaded,
            namesakes: Mutex::new(namesakes),
            deleted_topics,
            removals,
            are_claimed: AtomicBool::new(false),
            spellings,
            cordoned: Mutex::default(),
            log_reports: LogReports::default(),
        }
    }

    /// Returns true if a directory is case-insensitive.
    pub fn ignores_case(&self) -> bool {
        self.spellings.is_some()
    }

    /// Records that these topics were deleted, perhaps just before an earlier process ended. Their remaining logs will
    /// be removed.
    pub fn expect_deleted(&self, topics: impl Iterator<Item = Uuid>) {
        self.deleted_topics.lock().extend(topics);
    }

    /// Returns true once the metadata has determined which of the loaded logs are in use.
    pub fn are_claimed(&self) -> bool {
        self.are_claimed.load(Ordering::Acquire)
    }

    /// Every directory, in the order of `log.dirs`.
    pub fn iter(&self) -> impl Iterator<Item = Directory<'_>> {
        self.all.all().iter().map(|directory| Directory(directory))
    }

    /// The same, plus the metadata log's directory if that is separate.
    pub fn with_metadata(&self) -> impl Iterator<Item = &Arc<LogDirectory>> {
        let all = self.all.all();
        let metadata = &self.metadata.0;
        all.iter().chain(Some(metadata).filter(|directory| !all.iter().any(|other| Arc::ptr_eq(other, directory))))
    }

    /// The directory of the metadata log.
    pub fn of_metadata(&self) -> &LogDirectory {
        &self.metadata.0
    }

    /// The directory with this index.
    pub fn at(&self, index: usize) -> Option<&Arc<LogDirectory>> {
        self.all.all().get(index)
    }

    /// The ids of the directories that are offline, or of those that are not. One that failed before it could be read
    /// has none.
    pub fn ids_where(&self, offline: bool) -> Vec<Uuid> {
        let all = self.all.all().iter().filter(|directory| directory.failure().is_some() == offline);
        all.map(|directory| directory.id()).filter(|id| !id.is_reserved()).collect()
    }

    /// Returns a partition's log: the one that was found at startup in any directory, or a new one.
    /// Fails with `Offline` if an empty log could replace the only copy of the records.
    /// The result also has the index of its directory.
    pub fn open(
        &self,
        name: &TopicPartition,
        topic_id: Uuid,
        place: LogPlacement,
        options: Arc<LogOptions>,
    ) -> Result<(Arc<Log>, usize), StorageError> {
        // These steps leave in `loaded` only a log of this topic that may be used. One that lacks a segment moves to
        // `damaged`, and back again if the partition needs it as it is.
        self.clear_name(name, topic_id)?;
        self.check_segments(name, place)?;
        self.accept_incomplete(name, topic_id, place)?;

        // What is recorded under this name describes the log of an earlier replica.
        if place.is_new {
            self.incomplete_ends.lock().remove(name);
            self.replaced.remove(name);
        }
        if self.is_damaged(&name.topic, name.partition) {
            // A corrupt log may have the only copy of its records. It is renamed to make way for an empty log only if
            // it belongs to an earlier topic, or if a leader can supply the records.
            if !place.is_new && !place.can_be_fetched {
                return Err(StorageError::Offline {
                    reason: "the log is corrupt; its files were left unchanged".into(),
                });
            }
            self.make_way_for(name, place)?;
        }

        if let Some((log, index)) = self.loaded.lock().remove(name) {
            log.update_options(options);
            return Ok((log, index));
        }

        // No log was found, so the replica starts with an empty one.
        let directory = self.directory_for(place).map_err(|reason| StorageError::Offline { reason })?;
        if let Some(spellings) = &self.spellings {
            spellings.claim(name)?;
        }
        let index = self.all.all().iter().position(|other| Arc::ptr_eq(other, directory)).unwrap_or(0);
        Ok((directory.create_log(name.clone(), topic_id, options), index))
    }

    /// Chooses the directory for a replica whose log was not found. Fails if the log should exist and its directory is
    /// unavailable, because an empty log would replace its records.
    fn directory_for(&self, place: LogPlacement) -> Result<&Arc<LogDirectory>, Arc<str>> {
        let assigned = self.all.by_id(place.assigned);
        // `choose` prefers the directory with the fewest logs, or the emptiest disk for a replica that a reassignment
        // adds.
        let choose = || self.choose(place.is_copy).ok_or_else(|| "all log directories have failed".into());
        match assigned.map(|directory| (directory, directory.failure())) {
            // A log without records has no files.
            Some((directory, None)) => Ok(directory),
            // From here on, the assigned directory is offline or is not one of this node's.
            _ if place.is_new => choose(),
            // The metadata has the directory LOST for a replica whose broker has reported its log as lost or corrupt.
            _ if place.assigned == Uuid::DIRECTORY_LOST && place.can_be_fetched => choose(),
            _ if place.assigned == Uuid::DIRECTORY_LOST => {
                Err("the log was lost or corrupt; it is fetched again when another replica leads".into())
            }
            Some((_, Some(reason))) => Err(reason),
            // Without further information, the log may be in any unreadable directory.
            None => match self.all.all().iter().find_map(|directory| directory.failure()) {
                Some(reason) => Err(reason),
                // A reserved id, such as UNASSIGNED, names no real directory, so none is missing.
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

    /// Deletes these partitions. Their directories are renamed at once and removed later.
    pub fn delete(&self, partitions: &[Arc<Partition>]) {
        let mut gone: BTreeMap<usize, Vec<TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            self.remove(partition.log());
            self.replaced.remove(partition.log().partition());
            gone.entry(partition.directory()).or_default().push(partition.log().partition().clone());
        }
        for (&index, names) in gone.iter() {
            self.forget(index, names);
        }
    }

    /// Releases the names of logs that have left the directory with this index, and removes their checkpointed offsets.
    fn forget(&self, index: usize, names: &[TopicPartition]) {
        if let Some(spellings) = &self.spellings {
            for name in names.iter() {
                spellings.release(name);
            }
        }
        if let Some(directory) = self.all.all().get(index)
            && let Err(error) = directory.remove_checkpoints(names)
            // The failure of the directory is in the log already.
            && !matches!(error, StorageError::Offline { .. })
        {
            tracing::error!(directory = %directory.path().display(), %error, "cannot remove the checkpointed offsets of deleted logs");
        }
    }

    /// Removes the logs that no partition has claimed. `is_reassigned` says whether a partition lives on other brokers.
    pub fn remove_strays(&self, is_reassigned: impl Fn(&TopicPartition, Uuid) -> bool) {
        self.are_claimed.store(true, Ordering::Release);
        let mut gone: BTreeMap<usize, Vec<TopicPartition>> = BTreeMap::new();
        // Sort them, so that a simulation is repeatable.
        let strays: BTreeMap<_, _> = std::mem::take(&mut *self.loaded.lock()).into_iter().collect();
        // Namesakes are further logs with the name of a loaded one, but with another topic id.
        let namesakes = std::mem::take(&mut *self.namesakes.lock());
        let namesakes = namesakes.into_values().flatten().map(|found| (found.0.partition().clone(), found));

        for (name, (log, index)) in strays.into_iter().chain(namesakes) {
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
            // The metadata log belongs to no partition, so it is never claimed and must stay.
            } else if &*name.topic != CLUSTER_METADATA {
                self.discard_or_set_aside(&log);
                gone.entry(index).or_default().push(name);
            }
        }
        for (&index, names) in gone.iter() {
            self.forget(index, names);
        }
    }

    /// Disposes of an unclaimed log. It is removed only if it is empty or its topic was deleted. Any other may be the
    /// last copy of a topic, because the metadata log can be older than it after a restore, or belong to another
    /// cluster.
    fn discard_or_set_aside(&self, log: &Log) {
        let partition = log.partition();
        // A log that had no topic id at the start was given that of the topic with its name. An operator may have put
        // it there, so the deletion of that topic does not justify its removal.
        let is_deleted = self.deleted_topics.lock().contains(&log.topic_id()) && !log.has_restored_topic_id();
        if log.size() == 0 || is_deleted {
            tracing::info!(%partition, "removing the remaining files of a deleted topic");
            return self.remove(log);
        }
        match log.rename_as_stray() {
            Ok(kept) => tracing::warn!(
                %partition, topic_id = %log.topic_id(), kept = %kept.display(),
                "set aside a stray log: its topic is not in the cluster metadata"
            ),
            Err(error) => tracing::error!(%partition, %error, "cannot set aside a stray log"),
        }
    }

    /// Renames a log's directory, and schedules the removal of its files.
    fn remove(&self, log: &Log) {
        match log.delete() {
            Ok(Some(removal)) => self.later(removal),
            // The log had no directory.
            Ok(None) => {}
            Err(error) => tracing::error!(partition = %log.partition(), %error, "cannot delete a log"),
        }
    }

    /// Deletes the segments of a log that retention no longer keeps.
    pub fn retain(&self, log: &Log, now_ms: TimestampMs) {
        match log.retain(now_ms) {
            Ok(Some(removal)) => self.later(removal),
            Ok(None) => {}
            Err(error) => tracing::warn!(partition = %log.partition(), %error, "cannot delete old segments"),
        }
        if *log.partition().topic != *CLUSTER_METADATA {
            // The file `vltava-run` lists the segments. The next start must not take the deleted ones for missing.
            log.record_end();
        }
    }

    /// Groups all logs by their directory, including the metadata log. A directory's checkpoint files must list every
    /// log in it.
    pub fn grouped(&self, partitions: &[Arc<Partition>]) -> Vec<(Arc<LogDirectory>, Vec<Arc<Log>>)> {
        let mut grouped: Vec<_> = self.all.all().iter().map(|directory| (directory.clone(), Vec::new())).collect();
        for partition in partitions {
            if let Some((_, logs)) = grouped.get_mut(partition.directory()) {
                logs.push(partition.log().clone());
            }
        }
        // Until the partitions have claimed their logs, any log that was found at startup may still be needed.
        if !self.are_claimed() {
            for (log, index) in self.loaded.lock().values() {
                grouped[*index].1.push(log.clone());
            }
            for (log, index) in self.unclaimed_namesakes() {
                grouped[index].1.push(log);
            }
        }

        let (directory, log) = &self.metadata;
        match grouped.iter_mut().find(|(other, _)| Arc::ptr_eq(other, directory)) {
            Some((_, logs)) => logs.push(log.clone()),
            None => grouped.push((directory.clone(), vec![log.clone()])),
        }
        // A directory that was unreadable at startup has nothing to checkpoint.
        grouped.retain(|(directory, logs)| !logs.is_empty() || directory.failure().is_none());
        grouped
    }
}
