//! `vltava restore`: formats the nodes of a new cluster from the backup in a bucket.
//!
//! The first node takes the bucket over, waits until the old cluster must have noticed, and stores the new cluster's
//! initial metadata and offsets. Further nodes read those. The records stay in the bucket until leaders rebuild.
//!
//! A rehearsal only reads the bucket. Its metadata tells the brokers to do the same.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use config::Settings;
use groups::GroupRecord;
use metadata::ClusterImage;
use metadata::controller::RESTORED_EPOCH_STEP;
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use metadata::image::StoreClaim;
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
use super::takeover::{self, CHALLENGE_WAIT, Owners, TAKEOVER_WAIT};
use super::unmarked::Unmarked;
use super::{RESTORED_PRODUCER_IDS, first_own_producer_id, is_diskless, is_tiered};
use crate::remote::{CATALOG_TOPIC, claim_of};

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
    /// Take the bucket although its owner still runs.
    pub take_over: bool,
    /// Rehearse: format a cluster that only reads the bucket, and leave the bucket to its owner.
    pub read_only: bool,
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
    /// The number of start offsets of share groups.
    pub share_offsets: usize,
    /// The state that does not return, each with its effect on applications.
    pub not_carried: Vec<String>,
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
    /// The restored cluster already runs, so the node only joins it.
    pub joins: bool,
    /// The topics that get fewer replicas than they had, with their old and their new replication factor.
    pub fewer_replicas: BTreeMap<String, (usize, usize)>,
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
    /// The bucket's owner still runs.
    #[error(
        "cluster {0} is running on this bucket, and a restore would stop its diskless topics and its backup; rehearse with \
         --read-only, stop that cluster, or add --take-over"
    )]
    Running(String),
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
    /// The objects of that incarnation before the backup was read.
    listed: Vec<String>,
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
        // The only voter would start a second cluster with the same id.
        if report.joins && (self.format.standalone || settings.is_controller() && settings.quorum_voters().len() == 1) {
            return Err(RestoreError::UsedClusterId(self.format.cluster_id.clone()));
        }
        report.is_formatted = format.map(|it| it.run(disk, settings, clock)).transpose()?.is_some();
        Ok(report)
    }

    /// Does the work in the bucket. Returns how to format the node, if the restore goes ahead.
    pub async fn prepare(
        &self,
        store: &Store,
        now_ms: TimestampMs,
    ) -> Result<(Restored, Option<Format>), RestoreError> {
        loop {
            if let Some(prepared) = self.try_prepare(store, now_ms).await? {
                return Ok(prepared);
            }
        }
    }

    /// Returns `None` if another node has changed the bucket meanwhile.
    async fn try_prepare(
        &self,
        store: &Store,
        now_ms: TimestampMs,
    ) -> Result<Option<(Restored, Option<Format>)>, RestoreError> {
        let cluster_id = &self.format.cluster_id;
        let owners = Owners::read(store).await?.ok_or_else(|| RestoreError::NoBackup(store.url().to_owned()))?;
        if self.dry_run || self.read_only {
            return self.rehearse(store, &owners.last, now_ms).await.map(Some);
        }
        if owners.last.cluster_id == *cluster_id && has_run(store, &owners.last).await? {
            return self.join(store, &owners.last).await.map(Some);
        }
        let incarnation = owners.highest + u64::from(!self.has_begun(store, &owners).await?);
        let initial = objects::version(&objects::metadata(incarnation), 0);
        let mut backup;
        if objects::newest(store, &objects::metadata(incarnation)).await?.is_some() {
            backup = Backup::open(store, incarnation).await?;
        } else {
            let read = self.read_unless_running(store, &owners, incarnation, now_ms).await;
            // Another node may have finished meanwhile, and its cluster may even run.
            if objects::newest(store, &objects::metadata(incarnation)).await?.is_some() {
                return Ok(None);
            }
            backup = read?;
            if !self.is_rejected(&backup) {
                backup = self.take(store, &owners, backup, incarnation, now_ms).await?;
            }
            if self.is_rejected(&backup) {
                return Ok(Some((self.report_of(backup), None)));
            }
            self.write_initial(store, &backup, incarnation, now_ms).await?;
        }
        let records = objects::read(store, &initial, MAX_BACKUP_BYTES, Checkpoint::decode).await?.records;
        let brokers = brokers_in(&records);
        let format = self.format_with(&backup, records);
        Ok(Some((Restored { brokers, ..self.report_of(backup) }, Some(format))))
    }

    fn is_rejected(&self, backup: &Backup) -> bool {
        backup.report.has_loss() && !self.accept_loss
    }

    /// A dry run or a read-only restore.
    async fn rehearse(
        &self,
        store: &Store,
        owner: &Owner,
        now_ms: TimestampMs,
    ) -> Result<(Restored, Option<Format>), RestoreError> {
        if !self.dry_run && owner.cluster_id == self.format.cluster_id {
            return Err(RestoreError::UsedClusterId(owner.cluster_id.clone()));
        }
        let mut backup = Backup::open(store, owner.incarnation).await?;
        backup.read(store, self.verify_bytes, now_ms).await?;
        if self.dry_run || self.is_rejected(&backup) {
            return Ok((self.report_of(backup), None));
        }
        let claim = StoreClaim { is_read_only: true, ..claim_of(store, &self.format.cluster_id, owner.incarnation) };
        let mut records = self.initial_records(&backup);
        records.push(claim.to_record());
        let format = self.format_with(&backup, records);
        Ok((self.report_of(backup), Some(format)))
    }

    /// A node that comes late gets the metadata from the running quorum. Without one, it would start an empty cluster.
    async fn join(&self, store: &Store, owner: &Owner) -> Result<(Restored, Option<Format>), RestoreError> {
        let wait = CHALLENGE_WAIT + TAKEOVER_WAIT;
        if owner.incarnation == 0 || !takeover::is_running(store, owner.incarnation, wait).await? {
            return Err(RestoreError::UsedClusterId(owner.cluster_id.clone()));
        }
        Ok((Restored { joins: true, ..Restored::default() }, Some(self.format.clone())))
    }

    /// Is the highest incarnation that of this restore, on another node or before an interruption?
    async fn has_begun(&self, store: &Store, owners: &Owners) -> Result<bool, StoreError> {
        let cluster_id = Some(&self.format.cluster_id);
        if owners.last.incarnation == owners.highest && Some(&owners.last.cluster_id) == cluster_id {
            return Ok(true);
        }
        let lineage = takeover::read_lineage(store, owners.highest).await?;
        // If an earlier cluster is the owner again, the initial metadata is outdated.
        let is_outdated =
            owners.stored.is_some() && objects::newest(store, &objects::metadata(owners.highest)).await?.is_some();
        Ok(lineage.is_some_and(|it| it.cluster_id.as_ref() == cluster_id) && !is_outdated)
    }

    fn spares_owner(&self, owner: &Owner) -> bool {
        !self.take_over && owner.cluster_id != self.format.cluster_id
    }

    /// Reads the last owner's backup, and meanwhile tests whether that cluster still runs.
    async fn read_unless_running(
        &self,
        store: &Store,
        owners: &Owners,
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<Backup, RestoreError> {
        let last = &owners.last;
        let test = async {
            if self.spares_owner(last) && takeover::is_running(store, last.incarnation, CHALLENGE_WAIT).await? {
                return Err(RestoreError::Running(last.cluster_id.clone()));
            }
            Ok(())
        };
        let read = async {
            for abandoned in last.incarnation + 1..incarnation {
                takeover::abandon(store, abandoned).await?;
            }
            let listed = list_names(store, last.incarnation).await?;
            let mut backup = Backup { listed, ..Backup::open(store, last.incarnation).await? };
            backup.read(store, self.verify_bytes, now_ms).await?;
            Ok::<_, RestoreError>(backup)
        };
        Ok(tokio::try_join!(biased; test, read)?.1)
    }

    /// Becomes the owner, and returns the backup as the old owner has left it.
    async fn take(
        &self,
        store: &Store,
        owners: &Owners,
        backup: Backup,
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<Backup, RestoreError> {
        let last = &owners.last;
        let owner = Owner::new(&self.format.cluster_id, incarnation);
        // A node that is only formatted with the new id must not pass for the restored cluster.
        let lineage = Lineage::new(None, backup.image.topics().map(|it| (it.name.as_str(), it.id)));
        if takeover::read_owner(store).await?.as_ref() != Some(&owner) {
            store.put(&Lineage::name(incarnation), lineage.of_cluster(&owner.cluster_id).encode()).await?;
            store.put(Owner::NAME, owner.encode()).await?;
        }
        tasks::sleep(TAKEOVER_WAIT).await;
        let current = takeover::read_owner(store).await?;
        if current.as_ref() != Some(&owner) {
            return Err(RestoreError::Overtaken(current.map(|it| it.cluster_id).unwrap_or_default()));
        }
        let is_finished = objects::newest(store, &objects::metadata(incarnation)).await?.is_some();
        if self.spares_owner(last) && !is_finished && takeover::has_responded(store, last.incarnation).await? {
            // The owner was only slow. Nothing else has changed yet, so it continues.
            store.delete(&Lineage::name(incarnation)).await?;
            match &owners.stored {
                Some(stored) => store.put(Owner::NAME, stored.encode()).await?,
                None => store.delete(Owner::NAME).await?,
            }
            return Err(RestoreError::Running(last.cluster_id.clone()));
        }
        // The old cluster may have run until now.
        if is_finished || list_names(store, last.incarnation).await? == backup.listed {
            return Ok(backup);
        }
        let mut backup = Backup::open(store, last.incarnation).await?;
        backup.read(store, self.verify_bytes, now_ms).await?;
        Ok(backup)
    }

    /// Stores the new cluster's offsets and metadata. The first node's metadata wins.
    async fn write_initial(
        &self,
        store: &Store,
        backup: &Backup,
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<(), RestoreError> {
        backup.accept_loss(store).await?;
        let mut receipt = Receipt::default();
        for (number, records) in &backup.offsets {
            let content = objects::encode_offsets(records, 0, now_ms).map_err(RestoreError::Invalid)?;
            store.put(&objects::version(&objects::offsets(incarnation, *number), 0), content).await?;
            receipt.offsets.insert(*number, 0);
        }
        store.put(&receipts::name(incarnation, NO_NODE), receipt.encode()).await?;
        let mut records = self.initial_records(backup);
        records.push(claim_of(store, &self.format.cluster_id, incarnation).to_record());
        let checkpoint = Checkpoint { quorum: Vec::new(), records, last_contained_ms: backup.report.metadata_ms };
        let content =
            checkpoint.encode(0, backup.image.metadata_version().level(), now_ms).map_err(RestoreError::Invalid)?;
        match store.create(&objects::version(&objects::metadata(incarnation), 0), content).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn format_with(&self, backup: &Backup, mut records: Vec<MetadataRecord>) -> Format {
        records.retain(|it| !matches!(it, MetadataRecord::FeatureLevel(_)));
        let names = FEATURES.iter().map(|it| it.name).filter(|name| *name != KRAFT_VERSION).chain([METADATA_VERSION]);
        let features = names.map(|name| format!("{name}={}", backup.image.feature_level(name))).collect();
        Format { features, scram: records, ..self.format.clone() }
    }

    /// Adds where the replicas go.
    fn report_of(&self, backup: Backup) -> Restored {
        let brokers = brokers_in(&self.initial_records(&backup));
        let available = BTreeSet::from_iter(&self.brokers).len();
        let fewer = backup.image.topics().filter_map(|topic| {
            let factor = topic
                .partitions
                .values()
                .map(|it| it.replicas.len().saturating_sub(it.removing_replicas.len()))
                .max()?;
            (1..factor).contains(&available).then(|| (topic.name.to_string(), (factor, available)))
        });
        let fewer_replicas = fewer.collect();
        Restored { brokers, fewer_replicas, ..backup.report }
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

/// Has a broker of this owner started?
async fn has_run(store: &Store, owner: &Owner) -> Result<bool, StoreError> {
    let directory = objects::metadata(owner.incarnation);
    let has_backup = objects::newest(store, &directory).await?.is_some_and(|it| it != objects::version(&directory, 0));
    Ok(owner.incarnation == 0 || owner.is_claimed || has_backup)
}

/// The objects of the last owner. That is the incarnation before this one if another node has begun the restore.
async fn list_names(store: &Store, latest: u64) -> Result<Vec<String>, StoreError> {
    let mut names = Vec::new();
    for incarnation in latest.saturating_sub(1)..=latest {
        let directory = format!("vltava/{incarnation}");
        let listed = objects::retried(|| store.list(&directory)).await?.into_iter().map(|it| it.name);
        names.extend(listed.filter(|it| *it != objects::challenge(incarnation)));
    }
    Ok(names)
}

/// The newest backup of the metadata up to this incarnation, with its incarnation.
pub(super) async fn newest_image(store: &Store, latest_incarnation: u64) -> Result<(u64, ClusterImage), RestoreError> {
    Backup::open(store, latest_incarnation).await.map(|it| (it.incarnation, it.image))
}

/// The newest snapshot that can be read, with its incarnation and offset. Adds the names of newer, corrupt ones.
async fn newest_snapshot(
    store: &Store,
    latest_incarnation: u64,
    corrupt: &mut Vec<String>,
) -> Result<(u64, Offset, Checkpoint), RestoreError> {
    let mut failure = RestoreError::NoBackup(store.url().to_owned());
    for incarnation in (0..=latest_incarnation).rev() {
        let directory = objects::metadata(incarnation);
        for object in objects::retried(|| store.list(&directory)).await?.into_iter().rev() {
            let offset = object.name.rsplit('/').next().and_then(|it| it.parse().ok()).unwrap_or(0);
            match objects::read(store, &object.name, MAX_BACKUP_BYTES, Checkpoint::decode).await {
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    corrupt.push(object.name);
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
    async fn open(store: &Store, latest_incarnation: u64) -> Result<Backup, RestoreError> {
        let receipts = Receipts::read(store, latest_incarnation).await?;
        let mut unreadable = Vec::new();
        let (incarnation, metadata_offset, checkpoint) =
            newest_snapshot(store, latest_incarnation, &mut unreadable).await?;
        let mut image = ClusterImage::new();
        checkpoint
            .records
            .iter()
            .try_for_each(|it| image.apply(it))
            .map_err(|it| RestoreError::Invalid(it.to_string()))?;
        let report = Restored { metadata_ms: checkpoint.last_contained_ms, unreadable, ..Restored::default() };
        Ok(Backup {
            incarnation,
            latest_incarnation,
            listed: Vec::new(),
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
            let mut records = self.read_offsets(store, number).await?;
            records.retain_mut(|it| self.adjust(it, now_ms));
            for record in &records {
                match record {
                    GroupRecord::Share(share) => self.report.share_offsets += share.offset_count(),
                    _ => self.report.group_offsets += 1,
                }
            }
            self.offsets.extend((!records.is_empty()).then_some((number, records)));
        }
        self.report.not_carried = super::state_topics::not_carried(&self.image, self.report.share_offsets);
        Ok(())
    }

    /// A corrupt backup of offsets is a loss like any other, which the operator can accept.
    async fn read_offsets(&mut self, store: &Store, number: i32) -> Result<Vec<GroupRecord>, StoreError> {
        let records = objects::if_readable(objects::read_offsets(store, self.incarnation, number).await)?;
        if records.is_none() {
            let name = objects::newest(store, &objects::offsets(self.incarnation, number)).await?;
            let name = name.filter(|it| !self.report.unreadable.contains(it));
            self.report.unreadable.extend(name);
        }
        Ok(records.unwrap_or_default())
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
        if let GroupRecord::Share(share) = record {
            share.limit_offsets(|id, number| {
                let exists = self.image.topic_by_id(id)?.partitions.contains_key(&number);
                exists.then(|| self.ends.get(&(id, number)).map_or(0, |it| it.0))
            });
            return true;
        }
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
