//! Finds what restored clusters have added to a bucket, and sets it aside so that an earlier cluster can continue.
//!
//! A restore raises every leader epoch by more than `RESTORED_EPOCH_STEP`, so a partition's first epoch in a restored
//! cluster separates that cluster's records, and those of its successors, from the earlier ones.
//!
//! An *incarnation* is a number that rises with each restore or claim of the bucket. A *restore* creates a new cluster
//! from the bucket, whereas a *claim* hands the bucket to an existing one. A *section* is one partition's batches in a
//! WAL object. A *mark* has the epoch and the offsets of a partition's leader, and a *receipt* lists what one broker
//! has uploaded.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bucket_client::{Store, StoreError};
use bytes::Bytes;
use internal_records::MetadataRecord;
use metadata::controller::RESTORED_EPOCH_STEP;
use tiering::wal::{Key, Mark, Section, encode_marks};
use tiering::{Cut, Lineage, MANIFEST_SUFFIX, PartitionId};
use types::{LeaderEpoch, NO_NODE, Offset, SharedSort, Uuid};

use super::LostOffsets;
use super::objects::{self, ABANDONED, MARKS, MAX_REQUESTS_IN_FLIGHT, if_readable, retried};
use super::receipts::{self, Receipts};
use super::segments::read_manifest;
use super::takeover;

/// Is appended to the name of a manifest or a truncation marker that an abandoned incarnation has written.
pub(super) const ABANDONED_SUFFIX: &str = ".abandoned";
const WRITTEN: &str = "written by a restored cluster";
const TRUNCATED: &str = "a mirror of a restored cluster has deleted the segments from here on";
const COMPACTED: &str = "compacted by a restored cluster, so the keys that it wrote are missing";

/// The content of `vltava/<incarnation>/epochs`. It outlives the metadata, which the next restored cluster deletes.
/// It has each partition's first leader epoch, in the format of marks.
pub(super) fn encode_first_epochs(records: &[MetadataRecord]) -> Bytes {
    let first = records.iter().filter_map(|record| {
        let MetadataRecord::Partition(partition) = record else { return None };
        Some((
            (partition.topic_id, partition.partition_id),
            Mark { leader_epoch: partition.leader_epoch, ..Mark::default() },
        ))
    });
    encode_marks(&first.collect())
}

/// Did this incarnation begin with a restore, and not with a claim?
pub(super) async fn is_restore(store: &Store, incarnation: u64) -> Result<bool, StoreError> {
    // Only a restore writes the first epochs, and a receipt without a broker. `if_readable` turns a missing or
    // corrupt object into `None`.
    Ok(if_readable(store.size(&objects::epochs(incarnation)).await)?.is_some()
        || if_readable(store.size(&receipts::name(incarnation, NO_NODE)).await)?.is_some())
}

/// Visits the sections of an incarnation's WAL objects. It skips the objects that are missing or corrupt.
async fn for_each_section(store: &Store, incarnation: u64, mut visit: impl FnMut(Section)) -> Result<(), StoreError> {
    for some in objects::list_wal(store, vec![objects::wal(incarnation)]).await?.chunks(MAX_REQUESTS_IN_FLIGHT) {
        for directory in objects::read_directories(store, some).await {
            if_readable(directory)?.into_iter().flat_map(|directory| directory.sections).for_each(&mut visit);
        }
    }
    Ok(())
}

/// What some incarnations have written.
#[derive(Default)]
pub(super) struct Diverged {
    incarnations: Vec<u64>,
    topics: BTreeMap<Uuid, String>,
    /// For each partition, a leader epoch below which no restored cluster has led it.
    first_epochs: BTreeMap<Key, LeaderEpoch>,
    /// The objects to set aside: the manifests of the segments with their records, and their truncation markers.
    manifests: Vec<String>,
    /// The offsets that are given up, by partition and cause.
    offsets: BTreeMap<(Key, &'static str), Range<Offset>>,
}

impl Diverged {
    /// Collects the offsets that restored clusters have added in these incarnations, and the objects that `set_aside`
    /// must move. It only reads. `incarnations` are in ascending order.
    pub(super) async fn find(store: &Store, incarnations: &[u64]) -> Result<Diverged, StoreError> {
        let mut found = Diverged { incarnations: incarnations.to_vec(), ..Diverged::default() };
        let Some(&last) = incarnations.last() else { return Ok(found) };
        // These are the receipts of all incarnations up to `last`.
        let receipts = Receipts::read(store, last).await?;

        // The ids of the clusters that began with a restore. Their later claims continue them.
        let mut restored = BTreeSet::new();
        for &incarnation in incarnations {
            // The lineage object identifies the incarnation's cluster. It can be lost, and early releases stored no id
            // in it.
            let cluster_id = takeover::read_lineage(store, incarnation).await?.and_then(|lineage| lineage.cluster_id);
            // Only the epochs of a restored cluster separate its records from the earlier ones. Another cluster that
            // has claimed the bucket has lower epochs than the cluster that continues, so they would select too much.
            if is_restore(store, incarnation).await? || cluster_id.as_ref().is_some_and(|id| restored.contains(id)) {
                restored.extend(cluster_id);
                found.read_epochs(store, incarnation, &receipts).await?;
            }
            // This needs no first epoch, because each section has the leader epoch of its uploader.
            found.read_wal(store, incarnation).await?;
        }

        // The remote segments are in one directory for each topic, named `<topic>-<topic id>`.
        for directory in retried(|| store.list_directories("")).await? {
            let Some(id) = objects::topic_id_in(&directory) else { continue };
            let topic = directory.strip_suffix(&format!("-{id}")).unwrap_or_default();
            found.topics.insert(id, topic.to_owned());
            // Only the partitions that a restored cluster has had can have segments of its own.
            let epochs = found.first_epochs.range((id, 0)..=(id, i32::MAX));
            let epochs: Vec<(i32, LeaderEpoch)> = epochs.map(|(key, epoch)| (key.1, *epoch)).collect();
            for (number, epoch) in epochs {
                found.read_segments(store, &PartitionId::new(topic, id, number), epoch).await?;
            }
        }
        Ok(found)
    }

    /// Lowers `first_epochs` to the epochs at which this incarnation has started.
    /// Uses every object that has an epoch, because any can be lost, and release 0.1.0 wrote no `epochs`.
    async fn read_epochs(&mut self, store: &Store, incarnation: u64, receipts: &Receipts) -> Result<(), StoreError> {
        let mut epochs = Vec::new();
        let mut names: Vec<String> =
            retried(|| store.list(MARKS)).await?.into_iter().map(|object| object.name).collect();
        names.retain(|name| objects::incarnation_in(name) == Some(incarnation));
        names.push(objects::epochs(incarnation));
        for name in names {
            let marks = objects::read_marks(store, &name).await?.unwrap_or_default();
            epochs.extend(marks.iter().map(|(key, mark)| (*key, mark.leader_epoch)));
        }

        for (_, _, receipt) in receipts.all.iter().filter(|(written_in, ..)| *written_in == incarnation) {
            epochs.extend(receipt.logs.iter().map(|(key, log)| (*key, log.leader_epoch)));
        }

        let image = takeover::read_image(store, incarnation).await?.unwrap_or_default();
        for topic in image.topics() {
            self.topics.insert(topic.id, topic.name.to_string());
            epochs.extend(topic.partitions.iter().map(|(number, state)| ((topic.id, *number), state.leader_epoch)));
        }

        for (key, epoch) in epochs {
            let first = self.first_epochs.entry(key).or_insert(LeaderEpoch::MAX);
            // A restore starts each partition at a multiple of the step, so any later epoch rounds down to that start.
            *first = (epoch - epoch % RESTORED_EPOCH_STEP).min(*first);
        }
        Ok(())
    }

    /// Adds the records in this incarnation's WAL objects that a restored cluster has produced.
    async fn read_wal(&mut self, store: &Store, incarnation: u64) -> Result<(), StoreError> {
        for_each_section(store, incarnation, |section| {
            if self.is_own(&section) {
                self.add(section.key, WRITTEN, section.first..section.next);
            }
        })
        .await
    }

    /// Has an earlier incarnation stored records that these did not start with? Then it has run after their restore.
    pub(super) async fn lacks_records_of(
        &self,
        store: &Store,
        earlier: u64,
        receipts: &Receipts,
    ) -> Result<bool, StoreError> {
        let image = takeover::read_image(store, earlier).await?.unwrap_or_default();
        let later =
            Vec::from_iter(receipts.all.iter().filter(|(incarnation, ..)| self.incarnations.contains(incarnation)));
        // Whether the earlier incarnation's records, which reach `end`, go beyond what the later ones took over. That
        // is up to their first own record, or else to their stored end. Of a topic that they never had, they took
        // nothing.
        let is_lacking = |key: Key, end: Offset| {
            let own_start = self.offsets.get(&(key, WRITTEN)).map(|offset| offset.start);
            let stored_end =
                || later.iter().filter_map(|(.., receipt)| receipt.logs.get(&key)).map(|log| log.end).max();
            let is_newer = !self.first_epochs.contains_key(&key) && image.topic_by_id(key.0).is_some();
            own_start.or_else(stored_end).or(is_newer.then_some(0)).is_some_and(|start| end > start)
        };

        let mut logs = receipts
            .all
            .iter()
            .filter(|(incarnation, ..)| *incarnation == earlier)
            .flat_map(|(.., receipt)| &receipt.logs);
        let mut is_found = logs.any(|(key, log)| is_lacking(*key, log.end));
        // The receipts are up to ten seconds behind.
        for_each_section(store, earlier, |section| is_found = is_found || is_lacking(section.key, section.next))
            .await?;
        Ok(is_found)
    }

    /// Whether a restored cluster has written this section's records itself.
    /// A restored leader also uploads the old records again. Those keep their earlier `batch_epoch`, whereas
    /// `leader_epoch` is that of the uploader.
    fn is_own(&self, section: &Section) -> bool {
        let step_start = section.leader_epoch - section.leader_epoch % RESTORED_EPOCH_STEP;
        section.batch_epoch >= self.first_epochs.get(&section.key).map_or(step_start, |first| step_start.min(*first))
    }

    /// Finds the segments and truncations of one partition from leader epoch `first` on, which is a restored cluster's.
    async fn read_segments(&mut self, store: &Store, id: &PartitionId, first: LeaderEpoch) -> Result<(), StoreError> {
        let directory = id.directory();
        let mut compacted = Vec::new();
        for object in retried(|| store.list(&directory)).await? {
            // A `Cut` is an empty object that records a mirror's truncation. Its high epoch would void all that the
            // continuing cluster writes to WAL objects, so it is set aside too.
            if let Some(cut) = Cut::parse(&object.name).filter(|cut| cut.leader_epoch >= first) {
                self.add(id.key(), TRUNCATED, cut.offset..cut.offset.saturating_add(1));
                self.manifests.push(object.name);
                continue;
            }

            let Some(path) = object.name.strip_suffix(MANIFEST_SUFFIX) else { continue };
            let Some(manifest) = if_readable(read_manifest(store, path).await)? else { continue };
            let segment = manifest.segment;
            if let Some(&(_, start)) = segment.epochs.iter().find(|(epoch, _)| *epoch >= first) {
                self.add(id.key(), WRITTEN, start..segment.end);
                self.manifests.push(object.name);
            } else if segment.generation >> 32 >= first as u64 {
                // The upper half of a generation is its leader's epoch.
                compacted.push(segment);
            }
        }

        // A compaction that has seen the restored cluster's records may have removed older values in their favour.
        // `cleaned_to` is the offset up to which a compaction has seen the keys. Such a segment is only reported, and
        // not set aside.
        let own_start = self.offsets.get(&(id.key(), WRITTEN)).map_or(Offset::MAX, |offsets| offsets.start);
        for segment in compacted.iter().filter(|segment| segment.cleaned_to > own_start) {
            self.add(id.key(), COMPACTED, segment.start..segment.end);
        }
        Ok(())
    }

    /// Extends the partition's lost offsets for this cause.
    fn add(&mut self, key: Key, cause: &'static str, offsets: Range<Offset>) {
        let known = self.offsets.entry((key, cause)).or_insert(offsets.clone());
        *known = known.start.min(offsets.start)..known.end.max(offsets.end);
    }

    /// What is given up with these incarnations.
    pub(super) fn lost_offsets(&self) -> Vec<LostOffsets> {
        let lost = self.offsets.iter().map(|(&((id, partition), cause), offsets)| LostOffsets {
            topic: self.topics.get(&id).cloned().unwrap_or_else(|| id.to_string()),
            partition,
            offsets: offsets.clone(),
            cause,
        });
        let mut lost: Vec<_> = lost.collect();
        lost.shared_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        lost
    }

    /// Moves the objects to where no broker and no restore reads them. Their leader epochs are higher than those of the
    /// cluster that continues, so their records would otherwise win. It can be repeated after an interruption.
    pub(super) async fn set_aside(&self, store: &Store) -> Result<(), StoreError> {
        // The manifests move first, because a repetition needs the epochs in the other objects to find them.
        for manifest in &self.manifests {
            rename(store, manifest, &format!("{manifest}{ABANDONED_SUFFIX}")).await?;
        }
        for &incarnation in &self.incarnations {
            let mut names = Vec::new();
            for directory in [format!("vltava/{incarnation}"), MARKS.to_owned(), receipts::DIRECTORY.to_owned()] {
                // These two directories have the objects of all incarnations.
                let is_shared = directory == MARKS || directory == receipts::DIRECTORY;
                let listed = retried(|| store.list(&directory)).await?.into_iter().map(|object| object.name);
                names.extend(listed.filter(|name| !is_shared || objects::incarnation_in(name) == Some(incarnation)));
            }
            // The lineage keeps the number from being used again, and lets that cluster claim the bucket in its turn.
            // The challenge is the object with which a restore tests whether that cluster runs, so it stays too.
            names.retain(|name| *name != Lineage::name(incarnation) && *name != objects::challenge(incarnation));
            for name in names {
                rename(store, &name, &name.replacen("vltava", ABANDONED, 1)).await?;
            }
        }
        Ok(())
    }
}

async fn rename(store: &Store, from: &str, to: &str) -> Result<(), StoreError> {
    takeover::copy(store, from, to).await?;
    retried(|| store.delete(from)).await
}
