//! This broker's usage *tracker*: the record of which clients have used each topic, and when. It is stored in the file
//! `vltava-usage` in the metadata log's directory.
//!
//! The file is fsynced only at a shutdown, and an error only delays a save: no request waits for one.
//!
//! A *mirror* copies topics from another cluster. Such a topic is read-only for clients until its mirroring stops.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use activity_reports::usage::{LastUse, Save, UsageTracker};
use metadata::ClusterImage;
use parking_lot::{Mutex, MutexGuard};
use replica_manager::cluster::MetadataCache;
use replica_manager::partition::{Partitions, Topic};
use runtime::{Disk, Open};
use storage::LogDirectory;
use types::{NodeId, TimestampMs, Uuid};

use super::SAMPLE_INTERVAL_MS;

const FILE: &str = "vltava-usage";
/// The file's name after a save has failed. It then lacks uses.
const STALE_FILE: &str = "vltava-usage.stale";
/// Several times the size of the largest tracker.
const MAX_FILE_BYTES: usize = 256 << 20;

#[derive(Debug)]
pub struct TopicUsers {
    node: NodeId,
    disk: Disk,
    path: PathBuf,
    tracker: Mutex<UsageTracker>,
    followed: Mutex<Followed>,
    /// Keeps the saves in order.
    writing: Mutex<()>,
    /// The number of the sample interval in which the tracker was last maintained.
    interval: AtomicI64,
}

/// The image whose topics the tracker has.
#[derive(Debug, Default)]
struct Followed {
    image: Weak<ClusterImage>,
    /// The topics that a mirror writes in that image.
    mirrored: Vec<Uuid>,
    /// The topics that are or were mirrored. `None` before the first image.
    copies: Option<BTreeSet<Uuid>>,
}

impl Followed {
    /// Moves on to a newer image. The tracker must have its topics.
    fn advance(&mut self, image: &Arc<ClusterImage>, tracker: &mut UsageTracker, now_ms: TimestampMs) {
        // A mirror that the new image stops has written until now.
        self.note_mirrored_writes(tracker, now_ms);
        self.mirrored.clear();

        let mut copies = BTreeSet::new();
        for (topic, _) in image.mirrored_topics() {
            copies.insert(topic.id);
            if image.read_only_topic(&topic.name).is_some() {
                self.mirrored.push(topic.id);
            } else if self.copies.as_ref().is_some_and(|known| !known.contains(&topic.id)) {
                // It is a new copy, but no longer read-only.
                // Its mirror has both started and stopped since the previous image.
                tracker.note_use(topic.id, LastUse { written_ms: Some(now_ms), read_ms: None });
            }
        }
        self.copies = Some(copies);
        self.image = Arc::downgrade(image);
    }

    /// A mirror writes through its fetchers, which are no clients. Its topic counts as written while it is mirrored.
    fn note_mirrored_writes(&self, tracker: &mut UsageTracker, now_ms: TimestampMs) {
        for topic in &self.mirrored {
            tracker.note_use(*topic, LastUse { written_ms: Some(now_ms), read_ms: None });
        }
    }
}

impl TopicUsers {
    /// Loads the tracker from its file. A tracker knows since when it has every use, because only then does a missing
    /// use show that a topic was unused. `load` sets that time to `now_ms` if the content is empty or corrupt.
    pub fn open(node: NodeId, directory: &LogDirectory, now_ms: TimestampMs) -> TopicUsers {
        let disk = directory.disk().clone();
        let path = directory.path().join(FILE);
        let tracker = Mutex::new(match disk.read_bounded(&path, MAX_FILE_BYTES) {
            Ok(content) => UsageTracker::load(&content, now_ms),
            Err(_) => {
                // A failed save has renamed the file, or there is none. The uses in a stale file are kept, but it lacks
                // later ones. So the tracker counts as complete only from now on.
                let stale = disk.read_bounded(&path.with_file_name(STALE_FILE), MAX_FILE_BYTES).unwrap_or_default();
                let mut tracker = UsageTracker::load(&stale, now_ms);
                tracker.claim_only_since(now_ms);
                tracker
            }
        });
        TopicUsers {
            node,
            disk,
            path,
            tracker,
            followed: Mutex::default(),
            writing: Mutex::default(),
            interval: AtomicI64::new(0),
        }
    }

    /// Writes this process's incarnation id to the file. Waits for the disk.
    pub fn begin_run(&self, incarnation: Uuid) {
        // The next process checks for this id, to find out whether its predecessor has kept the tracker.
        let is_durable = false;
        self.write(is_durable, |tracker| {
            tracker.note_run(incarnation);
            tracker.save()
        });
    }

    /// Finds out whether the tracker lacks uses from before this start. `incarnation` is the id of the registration
    /// that this process has replaced, if any, and `was_clean` is whether that process shut down cleanly.
    pub fn check_predecessor(
        &self,
        incarnation: Option<Uuid>,
        was_clean: bool,
        cluster: &MetadataCache,
        now_ms: TimestampMs,
    ) {
        // With a predecessor, the tracker takes the image's topics first. They then do not count as created after the
        // start of a new tracker.
        let mut tracker = if incarnation.is_some() { self.current(cluster, now_ms) } else { self.tracker.lock() };
        if !was_clean {
            // The predecessor did not save its last uses, which can have been of any topic.
            tracker.note_crash(now_ms);
        }
        // Unless the predecessor has kept this tracker, the tracker is complete only from now on.
        tracker.check_predecessor(incarnation, now_ms);
    }

    /// Notes the topics without a replica on this broker, whose uses a crash cannot lose. The tracker must have all
    /// uses.
    pub(super) fn note_placements(&self, tracker: &mut UsageTracker, cluster: &MetadataCache) {
        let image = cluster.image();
        // An image from before this process's registration may lack a replica that the previous process had.
        if image.broker(self.node).is_none_or(|broker| broker.epoch != cluster.broker_epoch()) {
            return;
        }

        for topic in image.topics() {
            // The sum grows with each change of the topic's partitions, and the 1 counts a new partition in epoch 0. It
            // is `None` if this broker has any replica, because a follower serves consumers too.
            let epochs = topic.partitions.values().try_fold(0, |sum: i64, partition| {
                (!partition.replicas.contains(&self.node)).then(|| sum + 1 + i64::from(partition.partition_epoch))
            });
            tracker.note_placement(topic.id, epochs);
        }
    }

    /// The tracker, with the topics and the active brokers of the present image.
    pub(super) fn current(&self, cluster: &MetadataCache, now_ms: TimestampMs) -> MutexGuard<'_, UsageTracker> {
        let mut tracker = self.tracker.lock();
        // Loaded under the lock, because an older image would make the tracker forget a new topic.
        let image = cluster.image();

        let mut followed = self.followed.lock();
        if followed.image.as_ptr() != Arc::as_ptr(&image) {
            tracker.set_topics(&mut image.topics().map(|topic| topic.id), now_ms);
            followed.advance(&image, &mut tracker, now_ms);
        }
        followed.note_mirrored_writes(&mut tracker, now_ms);
        // The tracker also records when each other broker was active, including brokers that are removed later.
        for broker in image.brokers().values().filter(|broker| !broker.fenced && broker.id != self.node) {
            tracker.note_broker(broker.id, broker.epoch, now_ms);
        }
        tracker
    }

    /// True once in each sample interval.
    pub(super) fn take_due(&self, now_ms: TimestampMs) -> bool {
        let interval = now_ms / SAMPLE_INTERVAL_MS;
        self.interval.swap(interval, Ordering::Relaxed) != interval
    }

    /// Expires users, notes the topics' sizes when they are due, and writes what has changed. Waits for the disk.
    pub(super) fn maintain(&self, partitions: &Partitions, now_ms: TimestampMs) {
        if self.tracker.lock().needs_sizes(now_ms) {
            let mut sizes = BTreeMap::new();
            for topic in partitions.topics() {
                sizes.insert(topic.id(), replica_bytes(&topic));
            }
            self.tracker.lock().note_sizes(sizes, now_ms);
        }
        let is_durable = false;
        self.write(is_durable, |tracker| {
            tracker.expire(now_ms);
            tracker.save()
        });
    }

    /// Replaces the file before the node stops, with the exact times that ordinary saves keep only roughly. The next
    /// start trusts the file, also after a power failure.
    pub fn close(&self) {
        let is_durable = true;
        self.write(is_durable, |tracker| Some(tracker.save_all()));
    }

    /// Writes what `prepare` returns, which is `None` if nothing has changed. `is_durable` fsyncs a replaced file.
    fn write(&self, is_durable: bool, prepare: impl FnOnce(&mut UsageTracker) -> Option<Save>) {
        let _writing = self.writing.lock();
        let Some(save) = prepare(&mut self.tracker.lock()) else { return };
        if let Err(error) = self.perform(save, is_durable) {
            // This makes the next save replace the whole file.
            self.tracker.lock().save_failed();
            // The next start must not trust the file, and even a full disk allows a rename.
            let _ = self.disk.rename(&self.path, &self.path.with_file_name(STALE_FILE));
            // The level is low, because a disk that is full or has failed is already reported by a condition of its
            // own.
            tracing::debug!(path = %self.path.display(), %error, "cannot write the users of the topics");
        }
    }

    fn perform(&self, save: Save, is_durable: bool) -> io::Result<()> {
        match save {
            Save::Replace(content) => {
                if is_durable {
                    self.disk.write_durably(&self.path, &content)?;
                } else {
                    self.disk.write_replacing(&self.path, &content)?;
                }
                // The new file is complete, so it supersedes the one that a failed save has left.
                let stale = self.path.with_file_name(STALE_FILE);
                if self.disk.exists(&stale) { self.disk.remove_file(&stale) } else { Ok(()) }
            }
            Save::Append(position, content) => {
                self.disk.open(&self.path, Open::ReadWrite)?.write_all_at(&[IoSlice::new(&content)], position)
            }
        }
    }
}

/// The size of this broker's replicas of a topic.
pub fn replica_bytes(topic: &Topic) -> u64 {
    topic.partitions().iter().map(|partition| partition.size_on_disk()).sum()
}
