//! Reads and verifies the backup in a bucket: the metadata, each partition's log, and the groups' offsets.
//!
//! An *incarnation* is a number that rises with each restore or claim of the bucket. A *receipt* lists what one broker
//! has uploaded, and its *marks* have the offsets of the tiered partitions that it has led.

use std::collections::{BTreeMap, BTreeSet};

use bucket_client::{ErrorKind, Store, StoreError};
use groups::GroupRecord;
use metadata::ClusterImage;
use metadata::state::StateTopic;
use metadata_files::checkpoint::MetadataSnapshot;
use replica_manager::fetchers::Downloads;
use tiering::PartitionId;
use tiering::wal::Key;
use types::{CONSUMER_OFFSETS, LeaderEpoch, NO_NODE, Offset, SharedSort, TimestampMs};

use super::{RestoreError, Restored, RestoredPartition, connectors};
use crate::remote::CATALOG_TOPIC;
use crate::wal::objects::{self, MAX_BACKUP_BYTES};
use crate::wal::receipts::Receipts;
use crate::wal::segments::{self, Filler};
use crate::wal::survey::survey;
use crate::wal::unmarked::Unmarked;
use crate::wal::{group_offsets, is_diskless, is_tiered};

/// Limits the time that a restore of a large bucket takes.
const DEFAULT_VERIFY_BYTES: u64 = 16 << 30;
/// The memory limits of one search for the partitions' objects, and of the downloads.
const SURVEY_BYTES: usize = 256 << 20;
const DOWNLOAD_BYTES: usize = 128 << 20;

/// The backup of the cluster that owned the bucket last.
pub(super) struct Backup {
    incarnation: u64,
    /// A later incarnation that has no metadata can still have records.
    latest_incarnation: u64,
    /// The objects of the latest incarnation before the backup was read. A change shows that it must be read again.
    pub(super) listed: Vec<String>,
    /// What later incarnations have written, which the restore sets aside.
    pub(super) abandoned: Option<String>,
    metadata_offset: Offset,
    pub(super) image: ClusterImage,
    /// Partitions that have records in the bucket and are newer than the image.
    unknown: BTreeSet<Key>,
    /// The log end offset and the highest leader epoch of each tiered partition.
    pub(super) ends: BTreeMap<Key, (Offset, LeaderEpoch)>,
    /// By partition of `__consumer_offsets`.
    pub(super) offsets: BTreeMap<i32, Vec<GroupRecord>>,
    receipts: Receipts,
    /// The segments that take the place of lost ones if the loss is accepted.
    fillers: Vec<(Key, Filler)>,
    /// The aborted transactions for which a filler has no marker. Their records are removed instead.
    unmarked: Vec<Unmarked>,
    pub(super) report: Restored,
}

/// The newest backup of the metadata up to this incarnation, with its incarnation.
pub(in crate::wal) async fn newest_image(
    store: &Store,
    latest_incarnation: u64,
) -> Result<(u64, ClusterImage), RestoreError> {
    Backup::open(store, latest_incarnation).await.map(|backup| (backup.incarnation, backup.image))
}

/// The newest snapshot that can be read, with its incarnation and offset. Adds the names of newer, corrupt ones.
async fn newest_snapshot(
    store: &Store,
    latest_incarnation: u64,
    corrupt: &mut Vec<String>,
) -> Result<(u64, Offset, MetadataSnapshot), RestoreError> {
    let mut failure = RestoreError::NoBackup(store.url().to_owned());
    for incarnation in (0..=latest_incarnation).rev() {
        let directory = objects::metadata(incarnation);
        // A snapshot's version is its metadata offset.
        for offset in objects::retried(|| objects::versions(store, &directory)).await?.into_iter().rev() {
            let name = objects::version(&directory, offset);
            match objects::read(store, &name, MAX_BACKUP_BYTES, MetadataSnapshot::decode).await {
                // Fall back on an older snapshot. The error counts only if none can be read.
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    corrupt.push(name);
                    failure = error.into();
                }
                read => return Ok((incarnation, offset, read?)),
            }
        }
    }
    Err(failure)
}

impl Backup {
    /// Reads the newest metadata up to this incarnation. A restore that was interrupted has left none.
    pub(super) async fn open(store: &Store, latest_incarnation: u64) -> Result<Backup, RestoreError> {
        let receipts = Receipts::read(store, latest_incarnation).await?;
        let mut unreadable = Vec::new();
        let (incarnation, metadata_offset, checkpoint) =
            newest_snapshot(store, latest_incarnation, &mut unreadable).await?;
        let mut image = ClusterImage::new();
        checkpoint
            .records
            .iter()
            .try_for_each(|record| image.apply(record))
            .map_err(|error| RestoreError::Invalid(error.to_string()))?;
        let report = Restored { metadata_ms: checkpoint.last_contained_ms, unreadable, ..Restored::default() };
        Ok(Backup {
            incarnation,
            latest_incarnation,
            listed: Vec::new(),
            abandoned: None,
            metadata_offset,
            image,
            unknown: BTreeSet::new(),
            ends: BTreeMap::new(),
            offsets: BTreeMap::new(),
            receipts,
            fillers: Vec::new(),
            unmarked: Vec::new(),
            report,
        })
    }

    /// Reports the backups that a receipt lists and the bucket lacks.
    async fn check_receipts(&mut self, store: &Store) -> Result<(), StoreError> {
        let Receipts { all, corrupt } = &self.receipts;
        let missing = &mut self.report.unreadable;
        let own_corrupt = corrupt.iter().filter(|(incarnation, _)| *incarnation >= self.incarnation);
        missing.extend(own_corrupt.map(|(_, name)| name.clone()));

        // The receipt without a broker is a restore's.
        let of_brokers =
            all.iter().filter(|(incarnation, broker, _)| *incarnation == self.incarnation && *broker != NO_NODE);
        let times = of_brokers.map(|(_, broker, receipt)| (*broker, receipt.time_ms));
        // Every broker gets an entry, which the time of its receipt then replaces.
        self.report
            .verified_until_ms
            .extend(self.image.brokers().values().map(|broker| (broker.id, None)).chain(times));

        // A receipt names a snapshot that is newer than the one that was read.
        let newest =
            all.iter().filter_map(|(incarnation, _, receipt)| Some((*incarnation, receipt.metadata_offset?))).max();
        if let Some((incarnation, offset)) = newest.filter(|listed| *listed > (self.incarnation, self.metadata_offset))
        {
            missing.push(objects::version(&objects::metadata(incarnation), offset));
        }

        let directory = format!("vltava/{}/offsets", self.incarnation);
        let listed = objects::retried(|| store.list(&directory)).await?;
        for (incarnation, broker, receipt) in all {
            if *incarnation != self.incarnation {
                continue;
            }
            let marks = objects::marks(*incarnation, *broker);
            if receipt.has_marks && objects::read_marks(store, &marks).await?.is_none() {
                missing.push(marks);
            }

            for (number, epoch) in &receipt.offsets {
                let directory = objects::offsets(*incarnation, *number);
                let name = objects::version(&directory, (*epoch).into());
                let newest = listed.iter().rfind(|object| objects::version_in(&directory, &object.name).is_some());
                // The receipt's backup is missing or empty, and no later leader has written a newer one. The names sort
                // by their leader epochs.
                if newest.is_none_or(|newest| (&newest.name, newest.size) <= (&name, 0)) {
                    missing.push(name);
                }
            }
        }
        Ok(())
    }

    /// Lets consumers pass what is lost, and keeps the objects that may still have some of it.
    pub(super) async fn accept_loss(&self, store: &Store) -> Result<(), StoreError> {
        // A `keep` object protects the partition's WAL objects below its leader epoch, so the highest epoch protects
        // all.
        for key in &self.unknown {
            store.put(&objects::keep(*key, LeaderEpoch::MAX), Default::default()).await?;
        }
        // This hides the corrupt segments from the brokers, and ignores the other names.
        for object in &self.report.unreadable {
            segments::set_aside(store, object).await?;
        }
        // These records are removed before the fillers are written, because a repeated restore then finds no gap.
        for unmarked in &self.unmarked {
            unmarked.remove(store).await?;
        }
        for (key, filler) in &self.fillers {
            // One above the partition's highest leader epoch protects all that the old cluster has uploaded.
            store.put(&objects::keep(*key, self.ends[key].1.saturating_add(1)), Default::default()).await?;
            for (name, content) in filler {
                store.make_private(name).await?;
                store.put(name, content.clone()).await?;
            }
        }
        Ok(())
    }

    /// Verifies the partitions and reads the groups' offsets. It fills in the report, and changes nothing in the
    /// bucket.
    pub(super) async fn read(
        &mut self,
        store: &Store,
        verify_bytes: Option<u64>,
        now_ms: TimestampMs,
    ) -> Result<(), StoreError> {
        self.check_receipts(store).await?;
        self.read_partitions(store, verify_bytes.unwrap_or(DEFAULT_VERIFY_BYTES)).await?;

        let coordinators = self.image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len() as i32);
        for number in 0..coordinators {
            let mut records = self.read_offsets(store, number).await?;
            // An offset must not be beyond its restored log. A partition that is not tiered comes back empty. `cap`
            // also restarts an offset's retention, and drops tombstones, the offsets of deleted topics and other kinds
            // of records.
            let end_of = |key: Key| self.ends.get(&key).map_or(0, |(end, _)| *end);
            records.retain_mut(|record| group_offsets::cap(record, &self.image, end_of, now_ms));
            for record in &records {
                match record {
                    GroupRecord::Share(share) => self.report.share_offsets += share.offset_count(),
                    _ => self.report.group_offsets += 1,
                }
            }
            self.offsets.extend((!records.is_empty()).then_some((number, records)));
        }
        // The state that a restore does not bring back.
        self.report.not_carried = crate::wal::state_topics::not_carried(&self.image, self.report.share_offsets);
        Ok(())
    }

    /// A corrupt backup of offsets is a loss like any other, which the operator can accept.
    async fn read_offsets(&mut self, store: &Store, number: i32) -> Result<Vec<GroupRecord>, StoreError> {
        let records = objects::if_readable(objects::read_offsets(store, self.incarnation, number).await)?;
        if records.is_none() {
            // The report names the corrupt object, unless it has it already.
            let name = objects::newest(store, &objects::offsets(self.incarnation, number)).await?;
            let name = name.filter(|name| !self.report.unreadable.contains(name));
            self.report.unreadable.extend(name);
        }
        Ok(records.unwrap_or_default())
    }

    /// Finds each tiered or diskless partition's log in the bucket, and checks its objects. It fills in `ends`,
    /// `unknown`, `fillers`, `unmarked` and the report. At most `verify_bytes` of remote segments are downloaded, and
    /// the report counts the others as unverified.
    async fn read_partitions(&mut self, store: &Store, mut verify_bytes: u64) -> Result<(), StoreError> {
        let mut tiered = Vec::new();
        let report = &mut self.report;
        // Internal topics and `CATALOG_TOPIC`, the catalog of remote segments, are left out. `is_tiered` includes
        // diskless topics. Any other topic is "classic": the bucket has none of its records, so it comes back empty.
        for topic in self.image.topics().filter(|topic| !types::is_internal(&topic.name) && topic.name != CATALOG_TOPIC)
        {
            for &partition in topic.partitions.keys() {
                if is_tiered(&self.image, (topic.id, partition)) {
                    tiered.push(PartitionId::new(&topic.name, topic.id, partition));
                } else {
                    report.partitions.push(RestoredPartition {
                        topic: topic.name.to_string(),
                        partition,
                        kind: "classic",
                        ..Default::default()
                    });
                }
            }
        }

        // The config topics of Kafka Connect are read below, so that the report can name the source connectors.
        let config_topics = StateTopic::all(&self.image).filter(|(_, kind, _)| *kind == StateTopic::ConnectConfigs);
        let config_topics = BTreeSet::from_iter(config_topics.map(|(name, ..)| name.to_string()));
        let downloads = Downloads::new(store.clone(), runtime::Account::new(DOWNLOAD_BYTES));
        let latest = self.latest_incarnation;

        // A survey lists the objects of as many of the remaining partitions as fit into its memory, and of at least
        // one. Each of them gets an entry in `ends`, so the length of that is the number of partitions that are done.
        loop {
            let mut found = survey(store, latest, &tiered[self.ends.len()..], SURVEY_BYTES).await?;
            // Both checks drop what is corrupt: first the remote segments, then the sections of WAL objects. A WAL
            // object has recent records of several partitions, with a section for each.
            report.unverified_segments += found.verify_segments(store, &mut verify_bytes).await?;
            found.verify(&downloads).await?;
            // `last_seen` has the incarnation and the metadata offset of each partition's last upload. A partition that
            // was uploaded after the snapshot, and that the snapshot lacks, shows that a newer snapshot is lost.
            found
                .last_seen
                .retain(|key, seen| *seen > (self.incarnation, self.metadata_offset) && !is_tiered(&self.image, *key));
            self.unknown.extend(found.last_seen.keys());
            report.unreadable.extend(found.unreadable);

            // An inventory has the segments and sections of one partition.
            for inventory in found.partitions {
                if config_topics.contains(&*inventory.id.topic) {
                    report.source_connectors.extend(Box::pin(connectors::read(store, &downloads, &inventory)).await?);
                }
                // The plan is the log that the objects describe, with its gaps.
                let plan = inventory.plan();
                let id = inventory.id;
                self.ends.insert(id.key(), (plan.offsets.end, plan.highest_epoch));

                // A filler is a segment that stands in for a gap between two others, so that consumers can pass it. It
                // has only abort markers. `unmarked` collects the aborted transactions for which it has no marker.
                let mut unmarked = Vec::new();
                for gap in &plan.gaps {
                    let filler = segments::filler(store, &id, &inventory.segments, gap.clone(), &mut unmarked).await?;
                    self.fillers.extend(filler.map(|filler| (id.key(), filler)));
                }
                if !unmarked.is_empty() {
                    self.unmarked.push(Unmarked::new(id.clone(), &inventory.segments, plan.offsets.clone(), unmarked));
                }

                let kind = if is_diskless(&self.image, id.key()) { "diskless" } else { "tiered" };
                report.partitions.push(RestoredPartition {
                    topic: id.topic.to_string(),
                    partition: id.partition,
                    kind,
                    offsets: plan.offsets,
                    gaps: plan.gaps,
                });
            }
            if self.ends.len() == tiered.len() {
                break;
            }
        }

        report.unreadable.extend(
            self.unknown.iter().map(|(id, _)| format!("the metadata snapshot that has the topic with id {id}")),
        );
        // `shared_sort_by` is `sort_by` with less generated code.
        report.partitions.shared_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        report.unreadable.sort_unstable();
        report.unreadable.dedup();
        Ok(())
    }
}
