//! Uploads what a restore needs beside the records: the metadata, the groups' offsets, and the marks of tiered
//! partitions. Nothing is uploaded while it is unchanged.
//!
//! Brokers write the metadata, because their first upload for a topic must follow a snapshot that has the topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::ClusterImage;
use observe::Seldom;
use replicas::checkpoint::Checkpoint;
use replicas::partition::{Diskless, Partition};
use tiering::wal::{Mark, Marks, encode_marks};
use tokio::sync::Mutex;
use types::{Backoff, CONSUMER_OFFSETS, LeaderEpoch, Offset, canary};

use super::{Failure, OWNER_LEASE, RETRY_BACKOFF, Wal, first_active_broker, is_diskless, is_tiered, objects};

/// How long a controlled shutdown waits for the store.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// What this process has uploaded last. Each lock is held during the next upload.
#[derive(Debug, Default)]
pub(super) struct BackedUp {
    image: Mutex<Arc<ClusterImage>>,
    /// The leader epoch and log end offset of each partition of `__consumer_offsets`.
    offsets: Mutex<BTreeMap<i32, (LeaderEpoch, Offset)>>,
    marks: Mutex<Option<Marks>>,
}

impl Wal {
    fn has_backup(&self) -> bool {
        self.logs.settings.get_bool("vltava.backup.enable")
    }

    pub(super) fn succeeded(&self, result: Result<(), Failure>) -> bool {
        let Err(error) = result else { return true };
        self.counts.backup_failures.add(1);
        // The store and the owner check log their own failures.
        if matches!(error, Failure::Local(_)) && !self.background.token().is_cancelled() {
            static LINE: Seldom = Seldom::new();
            LINE.say(self.logs.clock.monotonic(), |_| tracing::warn!(%error, "cannot write the backup; retrying"));
        }
        false
    }

    pub(super) async fn keep_metadata_backed_up(self: Arc<Self>) {
        let (cluster, interval) = (&self.logs.cluster, self.interval("vltava.backup.metadata.interval.ms"));
        let mut backoff = Backoff::constant(4 * RETRY_BACKOFF);
        loop {
            let offset = cluster.published_offset();
            if !self.succeeded(self.back_up_metadata().await) {
                tasks::sleep(backoff.next_delay(self.logs.random.next_u64())).await;
                continue;
            }
            // A partition becomes diskless before the image that says so is published.
            if !self.logs.partitions.all().iter().any(|it| Diskless::of(it).awaits_backup()) {
                tasks::timeout(interval, self.uploads().needs_backup.notified()).await;
            }
            cluster.reached(offset + 1).await;
        }
    }

    async fn back_up_metadata(&self) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.image.lock().await;
        let (offset, image) = self.logs.cluster.announced();
        let mut waiting = self.logs.partitions.all();
        waiting.retain(|it| Diskless::of(it).awaits_backup() && is_diskless(&image, it.key()));
        let is_due = self.has_backup() && first_active_broker(&image) == Some(self.logs.node) && *uploaded != image;
        if waiting.is_empty() && !is_due {
            return Ok(());
        }
        let directory = objects::metadata(self.incarnation(OWNER_LEASE).await?);
        if self.has_backup() && !canary::planted("uploads-before-metadata") {
            let (now_ms, snapshot) = (self.logs.clock.now_ms(), image.clone());
            let encode = move || {
                let checkpoint =
                    Checkpoint { quorum: Vec::new(), records: snapshot.to_records(), last_contained_ms: now_ms };
                checkpoint.encode(0, snapshot.metadata_version().level(), now_ms).map_err(Failure::Local)
            };
            self.store.put(&objects::version(&directory, offset), self.blocking(encode).await?).await?;
            self.note_backup(|it| it.metadata_offset = Some(offset));
        }
        *uploaded = image;
        for diskless in waiting.iter().map(|it| Diskless::of(it)) {
            diskless.update(|state, _| state.note_backed_up());
            diskless.resume_uploads();
        }
        Ok(objects::prune(&self.store, &directory).await?)
    }

    pub(super) async fn keep_offsets_backed_up(self: Arc<Self>) {
        loop {
            tasks::sleep(self.interval("vltava.backup.offsets.interval.ms")).await;
            self.succeeded(self.back_up_offsets().await);
        }
    }

    /// Writes the marks periodically, and soon after a log start offset has moved.
    pub(super) async fn keep_marks_backed_up(self: Arc<Self>) {
        let (uploads, interval) = (self.uploads(), self.interval("vltava.backup.offsets.interval.ms"));
        loop {
            tasks::timeout(interval, uploads.log_start_moved.notified()).await;
            // A partition becomes tiered before the image that says so is published.
            self.logs.cluster.reached(self.logs.cluster.applying_offset()).await;
            let waiting = std::mem::take(&mut *uploads.awaiting_marks.lock());
            let mut backoff = Backoff::constant(4 * RETRY_BACKOFF);
            while !self.succeeded(self.back_up_marks().await) {
                tasks::sleep(backoff.next_delay(self.logs.random.next_u64())).await;
            }
            waiting.into_iter().for_each(|it| _ = it.send(()));
            tasks::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn back_up_offsets(&self) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.offsets.lock().await;
        let topic = self.logs.partitions.topic(CONSUMER_OFFSETS).filter(|_| self.has_backup());
        for partition in topic.map(|it| it.partitions()).unwrap_or_default() {
            let (number, epoch, end) = (partition.number(), partition.leader_epoch(), partition.log_end());
            if end == 0 || !partition.is_leader() || uploaded.get(&number) == Some(&(epoch, end)) {
                continue;
            }
            let (groups, now_ms) = (self.groups.clone(), self.logs.clock.now_ms());
            let encode = move || {
                let records = groups.offset_records(number);
                records.map(|it| objects::encode_offsets(&it, epoch, now_ms)).transpose().map_err(Failure::Local)
            };
            let Some(content) = self.blocking(encode).await? else { continue };
            let directory = objects::offsets(self.incarnation(OWNER_LEASE).await?, number);
            self.store.put(&objects::version(&directory, epoch.into()), content).await?;
            self.note_backup(|it| _ = it.offsets.insert(number, epoch));
            if uploaded.insert(number, (epoch, end)).is_none_or(|before| before.0 != epoch) {
                objects::prune(&self.store, &directory).await?;
            }
        }
        Ok(())
    }

    fn mark_of(&self, partition: &Arc<Partition>) -> Option<Mark> {
        let (leader_epoch, epoch_start) = partition.as_leader(|it| (it.epoch(), it.start()))?;
        let (log_start, tiered_end) = (partition.log_start(), self.remote.tiered_end(partition)?);
        partition.check_leader(leader_epoch).ok()?;
        Diskless::of(partition).update(|state, _| state.note_tiered_end(tiered_end));
        Some(Mark { leader_epoch, epoch_start, log_start, tiered_end })
    }

    /// A broker keeps the marks of partitions that it led before, because their new leaders may have written none.
    async fn back_up_marks(&self) -> Result<(), Failure> {
        let mut uploaded = self.backed_up.marks.lock().await;
        let name = objects::marks(self.incarnation(Duration::MAX).await?, self.logs.node);
        if uploaded.is_none() {
            *uploaded = Some(objects::read_marks(&self.store, &name).await?.unwrap_or_default());
        }
        let (mut marks, image) = (uploaded.clone().unwrap_or_default(), self.logs.cluster.announced().1);
        for partition in self.logs.partitions.all().iter().filter(|it| it.log().is_tiered()) {
            marks.extend(self.mark_of(partition).map(|mark| (partition.key(), mark)));
        }
        marks.retain(|key, _| is_tiered(&image, *key));
        if uploaded.as_ref() != Some(&marks) {
            self.incarnation(OWNER_LEASE).await?;
            self.store.put(&name, encode_marks(&marks)).await?;
            self.note_backup(|it| it.has_marks = true);
            *uploaded = Some(marks);
        }
        Ok(())
    }

    /// Brings the bucket up to date before a controlled shutdown.
    pub async fn flush(&self) {
        let mut behind: Vec<_> = self.logs.partitions.all().into_iter().map(|it| (it.log_end(), it)).collect();
        let records = async {
            loop {
                behind.retain(|(end, it)| {
                    Diskless::of(it).upload_lag().is_some() && Diskless::of(it).stored_end() < Some(*end)
                });
                if behind.is_empty() {
                    return;
                }
                self.uploads().is_urgent.store(true, std::sync::atomic::Ordering::SeqCst);
                self.uploads().changed.notify_one();
                tasks::sleep(Duration::from_millis(10)).await;
            }
        };
        let all = async {
            let ((), metadata, marks, offsets) =
                tokio::join!(biased; records, self.back_up_metadata(), self.back_up_marks(), self.back_up_offsets());
            metadata.and(marks).and(offsets).and(self.write_receipt().await)
        };
        if !matches!(tasks::timeout(FLUSH_TIMEOUT, all).await, Some(Ok(()))) {
            tracing::warn!("stopping before the bucket is up to date; keep this broker's disks");
        }
    }
}
