//! `vltava restore`: formats the nodes of a new cluster from the backup in a bucket.
//!
//! The first node takes the bucket over, waits until the old cluster must have noticed, and stores the new cluster's
//! initial metadata and offsets. Further nodes read those. The records stay in the bucket until leaders rebuild.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use config::Settings;
use groups::GroupRecord;
use metadata::ClusterImage;
use metadata::controller::RESTORED_EPOCH_STEP;
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use records::{MetadataRecord, PartitionRecord, ProducerIdsRecord};
use replicas::checkpoint::Checkpoint;
use replicas::fetchers::Downloads;
use replicas::format::{Format, FormatError, directories};
use runtime::{Clock, Disk};
use storage::DirectoryError;
use store::{ErrorKind, Store, StoreError};
use tiering::wal::{Key, Receipt};
use tiering::{Lineage, Owner, PartitionId};
use types::{CONSUMER_OFFSETS, LeaderEpoch, NO_EPOCH, NO_NODE, NodeId, Offset, TimestampMs, Uuid};

use super::objects::{self, MAX_BACKUP_BYTES};
use super::receipts::{self, Receipts};
use super::segments::{self, Filler};
use super::survey::survey;
use super::unmarked::Unmarked;
use super::{OWNER_LEASE, RESTORED_PRODUCER_IDS, first_own_producer_id, is_diskless, is_tiered};
use crate::remote::CATALOG_TOPIC;

/// After this time, a cluster that has lost the bucket acknowledges no more records of mode `never`.
const TAKEOVER_WAIT: Duration = OWNER_LEASE.saturating_add(Duration::from_secs(2));
/// Limits the time that a restore of a large bucket takes.
const DEFAULT_VERIFY_BYTES: u64 = 16 << 30;
const SURVEY_BYTES: usize = 256 << 20;
const DOWNLOAD_BYTES: usize = 128 << 20;

/// How a node is restored.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Restore {
    /// The new cluster's id and voters. The features and users come from the backup.
    pub format: Format,
    /// The brokers over which the replicas are spread. If it is empty, they keep their brokers.
    pub brokers: Vec<NodeId>,
    /// Only report what the bucket holds.
    pub dry_run: bool,
    /// Restore although committed records are missing.
    pub accept_loss: bool,
    /// The most bytes of remote segments that are downloaded and checked. The default is 16 GiB.
    pub verify_bytes: Option<u64>,
}

/// What the bucket holds.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Restored {
    /// When the metadata was uploaded.
    pub metadata_ms: TimestampMs,
    /// The partitions of all but the internal topics. Only the first node of a restore reads them.
    pub partitions: Vec<RestoredPartition>,
    /// The number of committed group offsets.
    pub group_offsets: usize,
    /// The brokers that hold replicas in the new cluster.
    pub brokers: BTreeSet<NodeId>,
    /// What is corrupt or missing, beside the gaps.
    pub unreadable: Vec<String>,
    /// The remote segments whose content was not checked, because of [`Restore::verify_bytes`].
    pub unverified_segments: usize,
    /// For each old broker, the time of its last receipt, if known. The loss of a later upload can go unnoticed.
    pub verified_until_ms: BTreeMap<NodeId, Option<TimestampMs>>,
    /// The node's directories were formatted.
    pub is_formatted: bool,
}

/// What the bucket holds of one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoredPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `diskless`, `tiered`, or `classic`, which has no records in the bucket.
    pub kind: &'static str,
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// Committed records that cannot be restored.
    pub gaps: Vec<Range<Offset>>,
}

impl Restored {
    /// Does the bucket lack records that it should have?
    pub fn has_loss(&self) -> bool {
        !self.unreadable.is_empty() || self.partitions.iter().any(|it| !it.gaps.is_empty())
    }
}

/// Why a node was not restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// A request has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directories cannot be formatted.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The bucket has no backup.
    #[error("{0} holds no backup; use the vltava.store.url of a cluster that ran with vltava.backup.enable=true")]
    NoBackup(String),
    /// The id is that of the bucket's last cluster.
    #[error(
        "cluster {0} has already run on this bucket; choose a new cluster id, or use `vltava format` to add a node to that cluster"
    )]
    UsedClusterId(String),
    /// Two restores ran at once.
    #[error("a restore with cluster id {0} has taken the bucket over; use one cluster id on all nodes")]
    Overtaken(String),
    /// The backup's records cannot be used.
    #[error("the backup cannot be used: {0}; restore with the release of Vltava that wrote it")]
    Invalid(String),
}

/// The backup of the cluster that owned the bucket last.
struct Backup {
    incarnation: u64,
    /// A later incarnation that has no metadata can still have records.
    latest_incarnation: u64,
    metadata_offset: Offset,
    image: ClusterImage,
    /// Partitions that have records in the bucket and are newer than the image.
    unknown: BTreeSet<Key>,
    /// The log end offset and the highest leader epoch of each tiered partition.
    ends: BTreeMap<Key, (Offset, LeaderEpoch)>,
    /// By partition of `__consumer_offsets`.
    offsets: BTreeMap<i32, Vec<GroupRecord>>,
    receipts: Receipts,
    fillers: Vec<(Key, Filler)>,
    unmarked: Vec<Unmarked>,
    report: Restored,
}

impl Restore {
    /// Formats the directories of these settings. After a dry run or an unaccepted loss, nothing has changed.
    pub async fn run(
        &self,
        store: &Store,
        disk: &Disk,
        settings: &Settings,
        clock: &Clock,
    ) -> Result<Restored, RestoreError> {
        if !self.dry_run {
            self.format.run(&Disk::memory(), settings, clock)?;
            if let Some(path) = directories(settings).into_iter().find(|it| disk.exists(&it.join("meta.properties"))) {
                return Err(FormatError::from(DirectoryError::AlreadyFormatted(path)).into());
            }
        }
        let (mut report, format) = self.prepare(store, clock.now_ms()).await?;
        report.is_formatted = format.map(|it| it.run(disk, settings, clock)).transpose()?.is_some();
        Ok(report)
    }

    /// Does the work in the bucket. Returns how to format the node, if the restore goes ahead.
    pub async fn prepare(
        &self,
        store: &Store,
        now_ms: TimestampMs,
    ) -> Result<(Restored, Option<Format>), RestoreError> {
        let (owner, cluster_id) = (read_owner(store).await?, &self.format.cluster_id);
        let incarnation = owner.incarnation + u64::from(owner.cluster_id != *cluster_id);
        let directory = objects::metadata(incarnation);
        let initial = objects::version(&directory, 0);
        if !self.dry_run
            && (incarnation == 0 || objects::newest(store, &directory).await?.is_some_and(|it| it != initial))
        {
            return Err(RestoreError::UsedClusterId(cluster_id.clone()));
        }
        let previous = format!("vltava/{}", owner.incarnation);
        let (listed, mut backup) = (store.list(&previous).await?, Backup::open(store, owner.incarnation).await?);
        let is_prepared = backup.incarnation == incarnation && !self.dry_run;
        if !is_prepared {
            backup.read(store, self.verify_bytes, now_ms).await?;
        }
        if self.dry_run || backup.report.has_loss() && !self.accept_loss {
            backup.report.brokers = brokers_in(&self.initial_records(&backup));
            return Ok((backup.report, None));
        }
        if !is_prepared {
            // A node that is only formatted with the new id must not pass for the restored cluster.
            let lineage = Lineage::new(None, backup.image.topics().map(|it| (it.name.as_str(), it.id)));
            store.put(&Lineage::name(incarnation), lineage.encode()).await?;
            store.put(Owner::NAME, Owner::new(cluster_id, incarnation).encode()).await?;
            tasks::sleep(TAKEOVER_WAIT).await;
            let current = read_owner(store).await?.cluster_id;
            if current != *cluster_id {
                return Err(RestoreError::Overtaken(current));
            }
            // The old cluster may have run until now.
            let relisted = store.list(&previous).await?;
            if !relisted.iter().map(|it| &it.name).eq(listed.iter().map(|it| &it.name)) {
                backup = Backup::open(store, incarnation - 1).await?;
                backup.read(store, self.verify_bytes, now_ms).await?;
                if backup.report.has_loss() && !self.accept_loss {
                    return Ok((backup.report, None));
                }
            }
            backup.accept_loss(store).await?;
            let mut receipt = Receipt::default();
            for (number, records) in &backup.offsets {
                let content = objects::encode_offsets(records, 0, now_ms).map_err(RestoreError::Invalid)?;
                store.put(&objects::version(&objects::offsets(incarnation, *number), 0), content).await?;
                receipt.offsets.insert(*number, 0);
            }
            store.put(&receipts::name(incarnation, NO_NODE), receipt.encode()).await?;
            let (records, last_contained_ms) = (self.initial_records(&backup), backup.report.metadata_ms);
            let checkpoint = Checkpoint { quorum: Vec::new(), records, last_contained_ms };
            let content =
                checkpoint.encode(0, backup.image.metadata_version().level(), now_ms).map_err(RestoreError::Invalid)?;
            match store.create(&initial, content).await {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
                _ => {}
            }
        }
        let mut records = objects::read(store, &initial, MAX_BACKUP_BYTES, Checkpoint::decode).await?.records;
        records.retain(|it| !matches!(it, MetadataRecord::FeatureLevel(_)));
        backup.report.brokers = brokers_in(&records);
        let names = FEATURES.iter().map(|it| it.name).filter(|name| *name != KRAFT_VERSION).chain([METADATA_VERSION]);
        let features = names.map(|name| format!("{name}={}", backup.image.feature_level(name))).collect();
        Ok((backup.report, Some(Format { features, scram: records, ..self.format.clone() })))
    }

    /// The old metadata without its nodes. No partition has a leader.
    fn initial_records(&self, backup: &Backup) -> Vec<MetadataRecord> {
        use MetadataRecord::{Partition, ProducerIds, RegisterBroker, RegisterController};
        let mut records = backup.image.to_records();
        records.retain(|it| !matches!(it, RegisterBroker(_) | RegisterController(_) | ProducerIds(_)));
        let brokers: BTreeSet<NodeId> = self.brokers.iter().copied().collect();
        let partitions = records.iter_mut().filter_map(|it| if let Partition(it) = it { Some(it) } else { None });
        for (index, old) in partitions.enumerate() {
            let mut replicas: Vec<NodeId> =
                old.replicas.iter().copied().filter(|it| !old.removing_replicas.contains(it)).collect();
            if !brokers.is_empty() {
                replicas = brokers
                    .iter()
                    .copied()
                    .cycle()
                    .skip(index % brokers.len())
                    .take(replicas.len().min(brokers.len()))
                    .collect();
            }
            let stored_epoch = backup.ends.get(&(old.topic_id, old.partition_id)).map_or(0, |it| it.1);
            *old = PartitionRecord {
                topic_id: old.topic_id,
                partition_id: old.partition_id,
                leader: NO_NODE,
                // At least one step higher, for the elections that the backup has missed and clients have seen.
                leader_epoch: (old.leader_epoch.max(stored_epoch) / RESTORED_EPOCH_STEP + 2)
                    .saturating_mul(RESTORED_EPOCH_STEP),
                partition_epoch: 0,
                isr: replicas.iter().copied().take(1).collect(),
                directories: vec![Uuid::DIRECTORY_UNASSIGNED; replicas.len().min(old.directories.len())],
                replicas,
                ..PartitionRecord::default()
            };
        }
        let next_producer_id = first_own_producer_id(&backup.image).saturating_add(RESTORED_PRODUCER_IDS);
        records.push(ProducerIds(ProducerIdsRecord { broker_id: NO_NODE, next_producer_id, ..Default::default() }));
        records
    }
}

fn brokers_in(records: &[MetadataRecord]) -> BTreeSet<NodeId> {
    let replicas =
        records.iter().filter_map(|it| if let MetadataRecord::Partition(it) = it { Some(&it.replicas) } else { None });
    replicas.flatten().copied().collect()
}

/// Without a readable object, the owner is an unknown cluster of the latest incarnation.
async fn read_owner(store: &Store) -> Result<Owner, RestoreError> {
    let read = objects::read(store, Owner::NAME, MAX_BACKUP_BYTES, |it| Owner::decode(it)).await;
    if let Some(owner) = objects::if_readable(read)? {
        return Ok(owner);
    }
    let directories = store.list_directories("vltava").await?;
    let latest = directories.iter().filter_map(|it| it.strip_prefix("vltava/")?.parse::<u64>().ok()).max();
    latest.map(|it| Owner::new("", it)).ok_or_else(|| RestoreError::NoBackup(store.url().to_owned()))
}

impl Backup {
    /// Reads the newest metadata up to this incarnation. A restore that was interrupted has left none.
    async fn open(store: &Store, latest_incarnation: u64) -> Result<Backup, RestoreError> {
        let (mut incarnation, receipts) = (latest_incarnation, Receipts::read(store).await?);
        let (checkpoint, metadata_offset) = loop {
            if let Some(name) = objects::newest(store, &objects::metadata(incarnation)).await? {
                let offset = name.rsplit('/').next().and_then(|it| it.parse().ok()).unwrap_or(0);
                break (objects::read(store, &name, MAX_BACKUP_BYTES, Checkpoint::decode).await?, offset);
            }
            incarnation = incarnation.checked_sub(1).ok_or_else(|| RestoreError::NoBackup(store.url().to_owned()))?;
        };
        let mut image = ClusterImage::new();
        checkpoint
            .records
            .iter()
            .try_for_each(|it| image.apply(it))
            .map_err(|it| RestoreError::Invalid(it.to_string()))?;
        let report = Restored { metadata_ms: checkpoint.last_contained_ms, ..Restored::default() };
        Ok(Backup {
            incarnation,
            latest_incarnation,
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
        let (Receipts { all, corrupt }, missing) = (&self.receipts, &mut self.report.unreadable);
        missing.extend(corrupt.iter().filter(|it| it.0 >= self.incarnation).map(|it| it.1.clone()));
        let times = all.iter().filter(|it| it.0 == self.incarnation && it.1 != NO_NODE).map(|it| (it.1, it.2.time_ms));
        self.report.verified_until_ms.extend(self.image.brokers().values().map(|it| (it.id, None)).chain(times));
        let newest = all.iter().filter_map(|it| Some((it.0, it.2.metadata_offset?))).max();
        if let Some((incarnation, offset)) = newest.filter(|it| *it > (self.incarnation, self.metadata_offset)) {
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
                let (name, prefix) = (objects::version(&directory, (*epoch).into()), directory + "/");
                let newest = listed.iter().rfind(|it| it.name.starts_with(&prefix));
                missing.extend(newest.is_none_or(|it| (&it.name, it.size) <= (&name, 0)).then_some(name));
            }
        }
        Ok(())
    }

    /// Lets consumers pass what is lost, and keeps the objects that may still have some of it.
    async fn accept_loss(&self, store: &Store) -> Result<(), StoreError> {
        for key in &self.unknown {
            store.put(&objects::keep(*key, LeaderEpoch::MAX), Default::default()).await?;
        }
        for object in &self.report.unreadable {
            segments::set_aside(store, object).await?;
        }
        // Before the fillers, because a repeated restore finds no gap once they exist.
        for unmarked in &self.unmarked {
            unmarked.remove(store).await?;
        }
        for (key, filler) in &self.fillers {
            store.put(&objects::keep(*key, self.ends[key].1.saturating_add(1)), Default::default()).await?;
            for (name, content) in filler {
                store.put(name, content.clone()).await?;
            }
        }
        Ok(())
    }

    async fn read(&mut self, store: &Store, verify_bytes: Option<u64>, now_ms: TimestampMs) -> Result<(), StoreError> {
        self.check_receipts(store).await?;
        self.read_partitions(store, verify_bytes.unwrap_or(DEFAULT_VERIFY_BYTES)).await?;
        let coordinators = self.image.topic(CONSUMER_OFFSETS).map_or(0, |it| it.partitions.len() as i32);
        for number in 0..coordinators {
            let mut records = objects::read_offsets(store, self.incarnation, number).await?;
            records.retain_mut(|it| self.adjust(it, now_ms));
            self.report.group_offsets += records.len();
            self.offsets.extend((!records.is_empty()).then_some((number, records)));
        }
        Ok(())
    }

    async fn read_partitions(&mut self, store: &Store, mut verify_bytes: u64) -> Result<(), StoreError> {
        let (mut tiered, report) = (Vec::new(), &mut self.report);
        for topic in self.image.topics().filter(|it| !types::is_internal(&it.name) && it.name != CATALOG_TOPIC) {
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
        let (downloads, latest) = (Downloads::new(store.clone(), DOWNLOAD_BYTES), self.latest_incarnation);
        loop {
            let mut found = survey(store, latest, &tiered[self.ends.len()..], SURVEY_BYTES).await?;
            report.unverified_segments += found.verify_segments(store, &mut verify_bytes).await?;
            found.verify(&downloads).await?;
            found
                .last_seen
                .retain(|key, seen| *seen > (self.incarnation, self.metadata_offset) && !is_tiered(&self.image, *key));
            self.unknown.extend(found.last_seen.keys());
            report.unreadable.extend(found.unreadable);
            for inventory in found.partitions {
                let (plan, id) = (inventory.plan(), inventory.id);
                self.ends.insert(id.key(), (plan.offsets.end, plan.highest_epoch));
                let mut unmarked = Vec::new();
                for gap in &plan.gaps {
                    let filler = segments::filler(store, &id, &inventory.segments, gap.clone(), &mut unmarked).await?;
                    self.fillers.extend(filler.map(|it| (id.key(), it)));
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
        report.partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        report.unreadable.sort_unstable();
        report.unreadable.dedup();
        Ok(())
    }

    /// Caps an offset at the restored log's end, and restarts its retention. Returns false if its topic is gone.
    fn adjust(&self, record: &mut GroupRecord, now_ms: TimestampMs) -> bool {
        let GroupRecord::OffsetCommit { key, value: Some(value) } = record else { return false };
        let topic_id = self.image.topic_id(&key.topic).filter(|id| value.topic_id.is_zero() || *id == value.topic_id);
        let end = topic_id.and_then(|id| self.ends.get(&(id, key.partition))).map_or(0, |it| it.0);
        if value.offset >= end {
            (value.offset, value.leader_epoch) = (end, NO_EPOCH);
        }
        value.commit_timestamp = now_ms;
        topic_id.is_some()
    }
}
