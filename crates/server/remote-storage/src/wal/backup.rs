//! Uploads what a restore needs beside the records: the metadata, the groups' offsets, and the marks of tiered
//! partitions. Nothing is uploaded while it is unchanged.
//!
//! Brokers write the metadata, because their first upload for a topic must follow a snapshot that has the topic.
//!
//! A *mark* has a leader's epoch, log start offset and tiered offset. A *diskless* topic uploads its newest records
//! too. The objects belong to an *incarnation*, a number that rises with each restore or claim of the bucket.
//! `Wal::incarnation` fails unless the cluster has owned the bucket within the given time. `note_backup` adds an object
//! to this broker's *receipt*, with which a restore detects missing objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conditions::table::store::BACKUP_BEHIND;
use metadata::ClusterImage;
use metadata_files::checkpoint::MetadataSnapshot;
use replica_manager::partition::{Diskless, Partition};
use tiering::wal::{Mark, Marks, encode_marks};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;
use types::{CONSUMER_OFFSETS, LeaderEpoch, Offset, canary};

use super::{BACKGROUND_BACKOFF, Failure, OWNER_LEASE, Wal, first_active_broker, is_diskless, is_tiered, objects};

/// How long a controlled shutdown waits for the store.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the offsets wait for the uploads that they depend on, normally and in a controlled shutdown.
const HOLD_TIMEOUT: Duration = Duration::from_secs(20);
const FLUSH_HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// Google Cloud Storage and others take one write of an object in a second.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The leader epoch, the log end offset and the share groups of a partition of `__consumer_offsets`.
type UploadedOffsets = (LeaderEpoch, Offset, Vec<groups::GroupRecord>);

/// What this process has uploaded last. Each lock is held during the next upload.
#[derive(Debug, Default)]
pub(super) struct BackedUp {
    image: Mutex<Arc<ClusterImage>>,
    offsets: Mutex<BTreeMap<i32, UploadedOffsets>>,
    /// With the object's name.
    marks: Mutex<Option<(String, Marks)>>,
    /// The bucket lacks the image.
    image_is_lost: Notify,
    /// The objects that were written in the last second, and when they may be written again.
    recent: parking_lot::Mutex<BTreeMap<String, Instant>>,
}

impl Wal {
    fn has_backup(&self) -> bool {
        self.logs.settings.get_bool("vltava.backup.enable")
    }

    /// Repeats a part of the backup until it succeeds.
    /// Meanwhile it holds the condition `backup-behind` for `part`, which operators see if it lasts.
    pub(super) async fn until_written<F: Future<Output = Result<(), Failure>>>(
        &self,
        part: &str,
        write: impl Fn() -> F,
    ) {
        // Raised first, because a request can hang.
        let raiser = self.logs.conditions.raiser();
        raiser.raise(BACKUP_BEHIND.because("the store has not responded").key(part));
        let mut retry = self.logs.conditions.retry(BACKGROUND_BACKOFF);
        while let Err(error) = write().await {
            self.counts.backup_failures.add(1);
            tasks::sleep(retry.passing(BACKUP_BEHIND.because(error).key(part))).await;
        }
    }

    /// Writes an object, at least a second after its last write. The caller holds the lock of that part of the backup.
    pub(super) async fn put_backup(&self, name: &str, content: Bytes) -> Result<(), Failure> {
        let allowed_at = self.backed_up.recent.lock().get(name).copied();
        if let Some(at) = allowed_at {
            tasks::sleep_until(at).await;
        }
        let result = self.store.put(name, content).await;
        let now = tasks::now();
        let mut recent = self.backed_up.recent.lock();
        recent.retain(|_, at| *at > now);
        recent.insert(name.to_owned(), now + MIN_WRITE_INTERVAL);
        Ok(result?)
    }

    /// Writes the metadata again, although it is unchanged.
    pub(super) async fn renew_metadata(&self) {
        // The next image differs from an empty one. The two notifications end both waits of `keep_metadata_backed_up`.
        *self.backed_up.image.lock().await = Arc::default();
        self.uploads().needs_backup.notify_one();
        self.backed_up.image_is_lost.notify_one();
    }

    /// Writes the offsets of these partitions of `__consumer_offsets` again.
    pub(super) async fn renew_offsets(&self, is_lost: impl Fn(i32) -> bool) {
        self.backed_up.offsets.lock().await.retain(|number, _| !is_lost(*number));
        self.until_written("offsets", || self.back_up_offsets(HOLD_TIMEOUT)).await;
    }

    /// Compares the marks with their object again.
    pub(super) async fn renew_marks(&self) {
        *self.backed_up.marks.lock().await = None;
        self.uploads().log_start_moved.notify_one();
    }

    /// Backs up the metadata after it has changed: at most once in the interval, or at once for a new diskless
    /// partition.
    pub(super) async fn keep_metadata_backed_up(self: Arc<Self>) {
        let cluster = &self.logs.cluster;
        let interval = self.interval("vltava.backup.metadata.interval.ms");
        loop {
            let offset = cluster.published_offset();
            self.until_written("metadata", || self.back_up_metadata()).await;
            // A partition becomes diskless before the image that says so is published.
            if !self.logs.partitions.all().iter().any(|replica| Diskless::of(replica).awaits_backup()) {
                tasks::timeout(interval, self.uploads().needs_backup.notified()).await;
            }
            tokio::select! {
                biased;
                () = cluster.reached(offset + 1) => {}
                () = self.backed_up.image_is_lost.notified() => {}
            }
        }
    }

    /// Uploads a snapshot of the metadata if one is due, and then lets the waiting diskless partitions start their
    /// uploads.
    async fn back_up_metadata(&self) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.image.lock().await;
        // `announced` returns the published metadata offset and its image.
        let (offset, image) = self.logs.cluster.announced();
        let mut waiting = self.logs.partitions.all();
        waiting.retain(|replica| Diskless::of(replica).awaits_backup() && is_diskless(&image, replica.key()));
        // One broker writes the regular backups. Any other writes one only for its own waiting partitions.
        let is_due = self.has_backup() && first_active_broker(&image) == Some(self.logs.node) && *uploaded != image;
        if waiting.is_empty() && !is_due {
            return Ok(());
        }

        let incarnation = self.incarnation(OWNER_LEASE).await?;
        let directory = objects::metadata(incarnation);
        // The markers come first, so that a restore can tell a deleted topic from one that is newer than its snapshot.
        self.mark_deleted_topics(&uploaded, &image).await?;
        // A canary is a deliberate bug that only tests turn on.
        if self.has_backup() && !canary::planted("uploads-before-metadata") {
            let now_ms = self.logs.clock.now_ms();
            let snapshot = image.clone();
            let encode = move || {
                // The backup has no voters, because a restored cluster has its own quorum.
                let checkpoint =
                    MetadataSnapshot { quorum: Vec::new(), records: snapshot.to_records(), last_contained_ms: now_ms };
                // The first argument is the leader epoch of the snapshot's batches.
                checkpoint.encode(0, snapshot.metadata_version().level(), now_ms).map_err(Failure::Local)
            };
            self.put_backup(&objects::version(&directory, offset), self.blocking(encode).await?).await?;
            self.note_backup(incarnation, |backups| backups.metadata_offset = Some(offset));
        }

        *uploaded = image;
        for diskless in waiting.iter().map(|replica| Diskless::of(replica)) {
            diskless.update(|state, _| state.note_backed_up());
            diskless.resume_uploads();
        }
        // Keep only the two newest snapshots.
        Ok(objects::prune(&self.store, &directory).await?)
    }

    /// Backs up the groups' offsets in each interval, and sooner when share groups get other partitions.
    pub(super) async fn keep_offsets_backed_up(self: Arc<Self>) {
        let mut share_partitions = 0;
        loop {
            self.next_offsets_backup(self.interval("vltava.backup.offsets.interval.ms"), &mut share_partitions).await;
            self.until_written("offsets", || self.back_up_offsets(HOLD_TIMEOUT)).await;
        }
    }

    /// Writes the marks periodically, and soon after a log start offset has moved.
    pub(super) async fn keep_marks_backed_up(self: Arc<Self>) {
        let uploads = self.uploads();
        let interval = self.interval("vltava.backup.offsets.interval.ms");
        loop {
            tasks::timeout(interval, uploads.log_start_moved.notified()).await;
            // A partition becomes tiered before the image that says so is published.
            self.logs.cluster.reached(self.logs.cluster.applying_offset()).await;
            // These tasks wait to delete remote segments. They are taken before the write, so that it has their log
            // start offsets.
            let waiting = std::mem::take(&mut *uploads.awaiting_marks.lock());
            self.until_written("marks", || self.back_up_marks()).await;
            waiting.into_iter().for_each(|sender| _ = sender.send(()));
            tasks::sleep(MIN_WRITE_INTERVAL / 4).await;
        }
    }

    /// Uploads the offsets of each partition of `__consumer_offsets` that this broker leads, if they have changed.
    ///
    /// A group's offsets wait up to `hold` until the bucket has what the group wrote before them to its changelog,
    /// repartition and dead letter topics. After a restore, it would otherwise skip input whose results are lost. If a
    /// group still waits then, the others are written and the call fails, so that it is repeated.
    async fn back_up_offsets(&self, hold: Duration) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.offsets.lock().await;
        let mut held_back = None;
        let topic = self.logs.partitions.topic(CONSUMER_OFFSETS).filter(|_| self.has_backup());
        for partition in topic.map(|topic| topic.partitions()).unwrap_or_default() {
            let number = partition.number();
            let epoch = partition.leader_epoch();
            let end = partition.log_end();
            // An empty partition has no offsets to back up.
            if end == 0 || !partition.is_leader() {
                continue;
            }

            // Both this and `offset_records` return `None` unless the partition's coordinator is loaded.
            let Some(shares) = Box::pin(self.share_records(number)).await? else { continue };
            // The start offsets of share groups are stored in another topic, so they can change while `end` stays.
            let current = (epoch, end, shares.clone());
            if uploaded.get(&number) == Some(&current) {
                continue;
            }

            let groups = self.groups.clone();
            let now_ms = self.logs.clock.now_ms();
            let Some(offsets) = self.blocking(move || Ok(groups.offset_records(number))).await? else { continue };
            let mut records = [offsets, shares].concat();
            // `held` is the error for a group that still waits. `records` then has that group's offsets from the last
            // backup.
            let held = Box::pin(self.hold_offsets(number, &mut records, tasks::now() + hold)).await?;
            let encode = move || objects::encode_offsets(&records, epoch, now_ms).map_err(Failure::Local);
            let content = self.blocking(encode).await?;

            // The object is named after the leader epoch, so a former leader cannot overwrite its successor's backup.
            let incarnation = self.incarnation(OWNER_LEASE).await?;
            let directory = objects::offsets(incarnation, number);
            self.put_backup(&objects::version(&directory, epoch.into()), content).await?;
            self.note_backup(incarnation, |backups| _ = backups.offsets.insert(number, epoch));
            // A backup with held offsets is not remembered, so it is written again. `prune` keeps the two newest
            // objects. Each leader epoch has one, so only a new epoch can leave an old one to delete.
            if held.is_some() {
                held_back = held;
            } else if uploaded.insert(number, current).is_none_or(|before| before.0 != epoch) {
                objects::prune(&self.store, &directory).await?;
            }
        }
        held_back.map_or(Ok(()), Err)
    }

    /// The mark of a partition that this broker leads. `None` also while its remote segments are unknown.
    fn mark_of(&self, partition: &Arc<Partition>) -> Option<Mark> {
        let (leader_epoch, epoch_start) = partition.as_leader(|leader| (leader.epoch(), leader.start()))?;
        let log_start = partition.log_start();
        let tiered_end = self.remote.stored_tiered_end(partition)?;
        // Checked last, so that the offsets are those of this epoch.
        partition.check_leader(leader_epoch).ok()?;
        // The diskless state learns here that tiering has stored the records which it has left to it.
        Diskless::of(partition).update(|state, _| state.note_tiered_end(tiered_end));
        Some(Mark { leader_epoch, epoch_start, log_start, tiered_end })
    }

    /// Writes this broker's marks if they have changed. A broker keeps the marks of partitions that it led before,
    /// because their new leaders may have written none.
    async fn back_up_marks(&self) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.marks.lock().await;
        // Any earlier check of the owner suffices for the name. Only a write needs a recent one.
        let incarnation = self.incarnation(Duration::MAX).await?;
        let name = objects::marks(incarnation, self.logs.node);
        let stored = match uploaded.clone().filter(|(uploaded_name, _)| *uploaded_name == name) {
            Some((_, marks)) => marks,
            None => objects::read_marks(&self.store, &name).await?.unwrap_or_default(),
        };

        let mut marks = stored.clone();
        let image = self.logs.cluster.announced().1;
        for partition in self.logs.partitions.all().iter().filter(|replica| replica.log().is_tiered()) {
            marks.extend(self.mark_of(partition).map(|mark| (partition.key(), mark)));
        }
        marks.retain(|key, _| is_tiered(&image, *key));
        if marks != stored {
            self.incarnation(OWNER_LEASE).await?;
            self.put_backup(&name, encode_marks(&marks)).await?;
            self.note_backup(incarnation, |backups| backups.has_marks = true);
        }
        *uploaded = Some((name, marks));
        Ok(())
    }

    /// Brings the bucket up to date before a controlled shutdown.
    pub async fn flush(&self) {
        // A cluster that rehearses a restore writes nothing.
        if self.remote.is_read_only() {
            return;
        }
        // Only the records up to the present log ends are awaited.
        let mut behind: Vec<_> =
            self.logs.partitions.all().into_iter().map(|replica| (replica.log_end(), replica)).collect();
        let records = async {
            loop {
                behind.retain(|(end, replica)| {
                    // Only a diskless leader with records that wait for their upload has an upload lag.
                    Diskless::of(replica).upload_lag().is_some() && Diskless::of(replica).stored_end() < Some(*end)
                });
                if behind.is_empty() {
                    return;
                }
                // The uploader then uses its short interval, even if no producer waits for it.
                self.uploads().is_urgent.store(true, std::sync::atomic::Ordering::SeqCst);
                self.uploads().changed.notify_one();
                tasks::sleep(Duration::from_millis(10)).await;
            }
        };
        let all = async {
            let ((), metadata, marks, offsets) = tokio::join!(biased; records, self.back_up_metadata(), self.back_up_marks(), self.back_up_offsets(FLUSH_HOLD_TIMEOUT));
            // The receipt comes last, because it lists the other uploads.
            metadata.and(marks).and(offsets).and(self.write_receipt().await)
        };
        if !matches!(tasks::timeout(FLUSH_TIMEOUT, all).await, Some(Ok(()))) {
            tracing::warn!("stopping before the bucket is up to date; keep this broker's disks");
        }
    }
}
