//! `vltava restore`: formats the nodes of a new cluster from the backup in a bucket.
//!
//! The first node takes the bucket over, waits until the old cluster must have noticed, and stores the new cluster's
//! initial metadata and offsets. Further nodes read those. The records stay in the bucket until leaders rebuild.
//!
//! A rehearsal only reads the bucket. Its metadata tells the brokers to do the same.
//!
//! Each restore starts a new *incarnation*, the number under which a cluster keeps its objects.

mod connectors;
mod contents;
mod initial;
mod ownership;
mod report;

pub(super) use contents::newest_image;
pub use report::{RestoreError, Restored, RestoredPartition};

use bucket_client::Store;
use config::Settings;
use metadata::image::StoreClaim;
use metadata_files::checkpoint::MetadataSnapshot;
use metadata_files::format::{Format, FormatError, directories};
use runtime::{Clock, Disk};
use storage::DirectoryError;
use tiering::Owner;
use types::{NodeId, TimestampMs};

use super::objects::{self, MAX_BACKUP_BYTES};
use super::takeover::{self, CHALLENGE_WAIT, Owners, TAKEOVER_WAIT};
use crate::remote::claim_of;
use contents::Backup;
use initial::report_with;
use ownership::{Abandoned, has_run};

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

impl Restore {
    /// Formats the directories of these settings. After a dry run or an unaccepted loss, nothing has changed, except
    /// that a loss which is found only after the takeover leaves the bucket with its new owner.
    pub async fn run(
        &self,
        store: &Store,
        disk: &Disk,
        settings: &Settings,
        clock: &Clock,
    ) -> Result<Restored, RestoreError> {
        if !self.dry_run {
            // A trial on a disk in memory finds invalid settings before the bucket is changed.
            self.format.run(&Disk::memory(), settings, clock)?;
            if let Some(path) =
                directories(settings).into_iter().find(|directory| disk.exists(&directory.join("meta.properties")))
            {
                return Err(FormatError::from(DirectoryError::AlreadyFormatted(path)).into());
            }
        }

        let (mut report, format) = self.prepare(store, clock.now_ms()).await?;
        // `joins` means that the restored cluster runs already. As its only voter, this node would start a second
        // cluster with the same id.
        if report.joins && (self.format.standalone || settings.is_controller() && settings.quorum_voters().len() == 1) {
            return Err(RestoreError::UsedClusterId(self.format.cluster_id.clone()));
        }
        report.is_formatted = format.map(|format| format.run(disk, settings, clock)).transpose()?.is_some();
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

    /// One attempt of `prepare`. Its result is the report for the operator, and how to format this node. The format is
    /// `None` after a dry run or an unaccepted loss. Returns `Ok(None)` if another node has stored the initial metadata
    /// meanwhile, so that the attempt must be repeated.
    async fn try_prepare(
        &self,
        store: &Store,
        now_ms: TimestampMs,
    ) -> Result<Option<(Restored, Option<Format>)>, RestoreError> {
        let cluster_id = &self.format.cluster_id;
        // The owner is the cluster that may write to the bucket. `last` is the one that ran last, and `highest` is the
        // highest incarnation that has objects.
        let owners = Owners::read(store).await?.ok_or_else(|| RestoreError::NoBackup(store.url().to_owned()))?;
        if self.dry_run || self.read_only {
            return self.rehearse(store, &owners, now_ms).await.map(Some);
        }
        // A broker of the restored cluster has started already, so this node only joins it.
        if owners.last.cluster_id == *cluster_id && has_run(store, &owners.last).await? {
            return self.join(store, &owners.last).await.map(Some);
        }

        // A restore with this cluster id that has begun, on another node or before an interruption, continues its
        // incarnation. Any other starts the next one.
        let incarnation = owners.highest + u64::from(!self.has_begun(store, &owners).await?);
        // Version 0 of an incarnation's metadata is the snapshot that its restore writes.
        let initial = objects::version(&objects::metadata(incarnation), 0);
        let mut backup;
        // Another node has stored the initial metadata, so only the format is left to do.
        if objects::newest(store, &objects::metadata(incarnation)).await?.is_some() {
            backup = Backup::open(store, incarnation).await?;
        } else {
            // This reads the backup, and fails if its owner still runs. The error waits for the check below, because
            // that owner may be this restore's own cluster.
            let read = self.read_unless_running(store, &owners, incarnation, now_ms).await;
            // Another node may have finished meanwhile, and its cluster may even run.
            if objects::newest(store, &objects::metadata(incarnation)).await?.is_some() {
                return Ok(None);
            }

            // `silence` is the evidence that the old owner has stopped. `take` checks it again, and makes the new
            // cluster the owner. A restore that is rejected for missing data leaves the bucket to the old owner.
            let silence;
            (silence, backup) = read?;
            if !self.is_rejected(&backup) {
                backup = self.take(store, &owners, (silence, backup), incarnation, now_ms).await?;
            }
            // Checked again, because `take` reads the backup again if the old cluster has written more.
            if self.is_rejected(&backup) {
                return Ok(Some((self.report_of(backup), None)));
            }
            // This stores the new cluster's group offsets and `initial`. If several nodes do so, the first metadata
            // wins.
            self.write_initial(store, &backup, incarnation, now_ms).await?;
        }

        // The metadata is read back, so that all nodes are formatted with the same records.
        let records = objects::read(store, &initial, MAX_BACKUP_BYTES, MetadataSnapshot::decode).await?.records;
        let format = self.format_with(&backup, records.clone());
        Ok(Some((report_with(backup, &records), Some(format))))
    }

    /// Whether the restore must stop, because data is missing and the operator has not accepted that.
    fn is_rejected(&self, backup: &Backup) -> bool {
        backup.report.has_loss() && !self.accept_loss
    }

    /// A dry run or a read-only restore.
    async fn rehearse(
        &self,
        store: &Store,
        owners: &Owners,
        now_ms: TimestampMs,
    ) -> Result<(Restored, Option<Format>), RestoreError> {
        let owner = &owners.last;
        // A rehearsal must not pass for the owner.
        if !self.dry_run && owner.cluster_id == self.format.cluster_id {
            return Err(RestoreError::UsedClusterId(owner.cluster_id.clone()));
        }
        let mut backup = Backup::open(store, owner.incarnation).await?;
        // The report names what a real restore would give up with later incarnations.
        backup.abandoned = Abandoned::find(store, owner.incarnation + 1..owners.highest + 1).await?.description;
        backup.read(store, self.verify_bytes, now_ms).await?;
        if self.dry_run || self.is_rejected(&backup) {
            return Ok((self.report_of(backup), None));
        }

        // This record makes the rehearsal's brokers read the owner's incarnation, and write nothing.
        let claim = StoreClaim { is_read_only: true, ..claim_of(store, &self.format.cluster_id, owner.incarnation) };
        let mut records = self.initial_records(&backup);
        records.push(claim.to_record());
        let format = self.format_with(&backup, records);
        Ok((self.report_of(backup), Some(format)))
    }

    /// A node that comes late gets the metadata from the running quorum. Without one, it would start an empty cluster.
    /// So it is formatted without the backup, and only if that cluster responds.
    async fn join(&self, store: &Store, owner: &Owner) -> Result<(Restored, Option<Format>), RestoreError> {
        let wait = CHALLENGE_WAIT + TAKEOVER_WAIT;
        // No restore has started incarnation 0, so this id is that of the original cluster.
        if owner.incarnation == 0 || !takeover::is_running(store, owner.incarnation, wait).await? {
            return Err(RestoreError::UsedClusterId(owner.cluster_id.clone()));
        }
        Ok((Restored { joins: true, ..Restored::default() }, Some(self.format.clone())))
    }
}
