//! Deletes the WAL objects whose sections are all tiered, deleted or truncated.
//!
//! A *WAL object*, in the bucket of an object store, has the newest records of the diskless partitions that one broker
//! leads. In a *rebuild*, an elected replica reads the records that it lacks from the bucket.
//!
//! The sweeper decides by the marks in the bucket, which a rebuild reads too. Each broker sweeps its own objects, and
//! the first active one also those of absent brokers and earlier incarnations.
//!
//! An object that has records of a deleted topic must not wait for its other partitions' segments, so these are rolled.
//! So are the active segments when an object has vanished, because their upload replaces it.
//!
//! A *section* is one partition's batches in a WAL object, whose *directory* lists them. A *mark* has a leader's epoch,
//! log start offset and tiered offset. The *incarnation* rises with each restore or claim of the bucket, and
//! `Wal::incarnation` fails unless the cluster has owned the bucket within the given time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bucket_client::{Store, StoreError};
use conditions::table::store::{BACKUP_INCOMPLETE, STORE_CLEANUP_FAILING};
use replica_manager::partition::{AppendError, Diskless, Partition, Tiered};
use tiering::wal::{Key, ObjectId};
use types::{LeaderEpoch, Offset, SharedSort, Uuid, canary};

use super::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use super::{BACKGROUND_BACKOFF, Failure, OWNER_LEASE, Wal, first_active_broker, is_tiered};

/// The memory that remembering one object takes.
const REMEMBERED_BYTES: usize = 128;

/// A section that keeps its object. The directory is read again only when this section is no longer needed.
#[derive(Clone, Copy)]
struct Needed {
    /// The topic id and the partition.
    key: Key,
    leader_epoch: LeaderEpoch,
    /// The offset after the section's last record.
    next: Offset,
    /// The metadata log had created the section's topic by this offset.
    metadata_offset: Offset,
}

impl Wal {
    /// Sweeps and cleans up in each interval, and never returns.
    pub(super) async fn keep_sweeping(self: Arc<Self>) {
        let mut remembered = BTreeMap::new();
        let mut idle_at = None;
        let mut topics = BTreeSet::new();
        let mut retry = self.logs.conditions.retry(BACKGROUND_BACKOFF);
        let interval = self.interval("vltava.backup.offsets.interval.ms");
        let mut pause = interval;

        loop {
            tasks::sleep(pause).await;
            // A remembered object may have records of a topic that is gone now.
            let before = std::mem::replace(&mut topics, self.tiered_topics());
            if !before.is_subset(&topics) {
                remembered.clear();
            }

            // After a sweep that has found no object, the next one is skipped until this broker uploads or the brokers
            // change.
            let state = Some((self.counts.objects.value(), self.logs.cluster.image().brokers().clone()));
            let swept = if idle_at == state { Ok(0) } else { self.sweep(&mut remembered).await };
            idle_at = state.filter(|_| matches!(swept, Ok(0)));
            // `clean_up` deletes what a restore has left in the bucket: the objects of deleted topics, and the backups
            // of earlier incarnations. It runs even if the sweep has failed.
            pause = match self.clean_up().await.and(swept) {
                Ok(_) => {
                    retry.succeeded();
                    interval
                }
                // Both calls return the backoff. A problem with the bucket's owner is reported by its own check.
                Err(Failure::Remote(error)) if error.is_about_owner() => retry.expected(),
                Err(error) => retry.passing(STORE_CLEANUP_FAILING.because(error)),
            };
        }
    }

    fn tiered_topics(&self) -> BTreeSet<Uuid> {
        let image = self.logs.cluster.image();
        // Every topic has a partition 0.
        image.topics().map(|topic| topic.id).filter(|id| is_tiered(&image, (*id, 0))).collect()
    }

    /// Rolls the segment that has this section, if this broker leads its partition.
    /// A section below `closed_end`, the base offset of the active segment, needs no roll.
    async fn hasten(&self, section: &Needed) -> Result<(), Failure> {
        let partition =
            self.logs.partitions.topic_by_id(section.key.0).and_then(|topic| topic.partition(section.key.1));
        let Some(partition) =
            partition.filter(|replica| replica.is_leader() && replica.log().closed_end() < section.next)
        else {
            return Ok(());
        };
        self.roll(partition).await
    }

    /// Has the records of a lost object uploaded as segments. Its directory is lost too, so any partition may be in it.
    async fn replace_lost(&self, object: &ObjectId) -> Result<(), Failure> {
        for partition in self.logs.partitions.all() {
            let has_records = partition.log().closed_end() < partition.log_end();
            if has_records && partition.is_leader() && Diskless::of(&partition).is_on() {
                self.roll(partition).await?;
            }
        }
        let what = format!("the bucket has lost {object}; uploading the active segments. Check its lifecycle rules");
        self.logs.conditions.repaired(&BACKUP_INCOMPLETE, what);
        Ok(())
    }

    /// Rolls the active segment, and wakes the task that copies it to the bucket.
    async fn roll(&self, partition: Arc<Partition>) -> Result<(), Failure> {
        self.blocking(move || {
            partition.log().roll().map_err(AppendError::from)?;
            Tiered::of(&partition).state().changed.notify_one();
            Ok(())
        })
        .await
    }

    /// Deletes the WAL objects that no partition needs any more, and returns the number of objects that it has found.
    /// `remembered` has one needed section of each object that stays, as far as its memory limit allows. That spares
    /// reading its directory again. A failed roll or deletion does not end the sweep, and is returned at its end.
    async fn sweep(&self, remembered: &mut BTreeMap<ObjectId, Needed>) -> Result<usize, Failure> {
        let store = &self.store;
        let node = self.logs.node;
        let incarnation = self.incarnation(OWNER_LEASE).await?;
        // `offset` is the offset in the metadata log that `image` has reached.
        let (offset, image) = self.logs.cluster.announced();

        // Unlike an object's directory, these are prefixes in the bucket. Each incarnation has one, with one for each
        // broker below it.
        let mut directories = vec![format!("{}/{node}", objects::wal(incarnation))];
        if first_active_broker(&image) == Some(node) {
            let brokers = store.list_directories(&objects::wal(incarnation)).await?;
            let is_absent = |name: &String| {
                name.rsplit('/').next().and_then(|id| id.parse().ok()).is_some_and(|id| !image.is_active(id))
            };
            directories.extend(brokers.into_iter().filter(is_absent).chain((0..incarnation).map(objects::wal)));
        }

        let mut listed = objects::list_wal(store, directories).await?;
        let found = listed.len();
        let is_own = |id: &&ObjectId| id.broker == node && id.incarnation == incarnation;
        let is_listed = |id: &&ObjectId| listed.binary_search_by_key(*id, |(listed, _)| *listed).is_ok();
        // Only this broker deletes its own objects while it is active, so one that it remembers and cannot list is
        // lost.
        if let Some(lost) = remembered.keys().filter(is_own).find(|id| !is_listed(id)) {
            self.replace_lost(lost).await?;
        }
        if found == 0 {
            remembered.clear();
            return Ok(0);
        }

        // After a loss of records, a rebuild writes a `keep` object, which protects a partition's sections below a
        // leader epoch. It does so before its first mark, so reading the marks first cannot miss the protection. `.0`
        // drops the names of the corrupt marks.
        let marks = objects::read_all_marks(store, incarnation).await?.0;
        let kept = objects::list_kept(store).await?;
        // Whether the section's topic is deleted or no longer tiered. That is certain only if this broker's metadata is
        // as new as the object, because the topic may otherwise just be unknown here.
        let is_dropped = |id: &ObjectId, needed: &Needed| {
            (id.incarnation < incarnation || needed.metadata_offset <= offset) && !is_tiered(&image, needed.key)
        };
        // A mark supersedes a section whose records are tiered, deleted or truncated.
        let is_needed = |id: &ObjectId, needed: &Needed| {
            let is_dropped = is_dropped(id, needed);
            let is_kept = kept.iter().any(|(key, epoch)| *key == needed.key && needed.leader_epoch < *epoch);
            // A canary is a deliberate bug that only tests turn on. Without it, `next` is unchanged.
            let next = needed.next - Offset::from(canary::planted("sweeps-untiered-records"));
            is_kept
                || !(is_dropped
                    || marks.get(&needed.key).is_some_and(|mark| mark.supersedes(needed.leader_epoch, next)))
        };

        // Only the objects without a remembered section that is still needed have their directories read.
        remembered.retain(|id, needed| {
            is_needed(id, needed) && listed.binary_search_by_key(id, |(listed, _)| *listed).is_ok()
        });
        listed.retain(|(id, _)| !remembered.contains_key(id));
        // The remembered objects may take half of the memory limit for downloads of WAL objects. Those that do not fit
        // have their directories read in each sweep.
        let capacity = self.downloads.budget.limit() / 2 / REMEMBERED_BYTES;
        let mut failure = None;

        for some in listed.chunks(MAX_REQUESTS_IN_FLIGHT) {
            let mut unneeded = Vec::new();
            let directories = objects::read_directories(store, some).await;
            for ((id, _), directory) in some.iter().zip(directories) {
                // An object with a corrupt directory stays, because its sections are unknown.
                let Some(directory) = objects::if_readable(directory)? else { continue };
                let metadata_offset = directory.metadata_offset;
                let mut sections = directory.sections;
                // The sort makes the smallest needed section the one that is remembered. It is of the slowest
                // partition, whose segment is probably tiered last.
                sections.shared_sort_by_key(|section| section.reference.length);
                let all = sections.iter().map(|section| Needed {
                    key: section.key,
                    leader_epoch: section.leader_epoch,
                    next: section.next,
                    metadata_offset,
                });

                let (needed, others): (Vec<_>, Vec<_>) = all.partition(|section| is_needed(id, section));
                // The object has records of a deleted topic, which should not stay long. So the segments with its
                // needed sections are rolled, which lets them be tiered.
                if others.iter().any(|other| is_dropped(id, other)) {
                    for section in &needed {
                        failure = self.hasten(section).await.err().or(failure);
                    }
                }
                match needed.first().copied() {
                    Some(needed) => remembered.extend((remembered.len() < capacity).then_some((*id, needed))),
                    None => unneeded.push(id.to_string()),
                }
            }

            // Another cluster may have claimed the bucket meanwhile, so a deletion needs a check of the owner that is
            // younger than `OWNER_LEASE`.
            self.incarnation(OWNER_LEASE).await?;
            let results = delete_all(store, &unneeded).await;
            self.counts.swept.add(results.iter().flatten().count() as u64);
            failure = results.into_iter().find_map(Result::err).map(Failure::from).or(failure);
        }
        failure.map_or(Ok(found), Err)
    }
}

pub(super) async fn delete_all(store: &Store, names: &[String]) -> Vec<Result<(), StoreError>> {
    tasks::join_all(names.iter().map(|name| store.delete(name)).collect()).await
}
