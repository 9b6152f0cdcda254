//! Takes the bucket from its last owner, unless that cluster still runs.
//!
//! An *incarnation* is a number that rises with each restore or claim of the bucket, and its *lineage* is an object
//! that identifies its cluster. A *challenge* is an empty object that a running owner deletes. A `Silence` is the
//! result of a challenge without a response, and ends when the owner shows a sign of life.
//!
//! In `Owners`, `stored` is the owner object if it is readable, `last` is the owner that ran last, and `highest` is the
//! highest incarnation of any object. An incarnation has its *own backup* once one of its brokers has backed up the
//! metadata.

use std::ops::Range;

use bucket_client::{Store, StoreError};
use tiering::{Lineage, Owner};
use types::TimestampMs;

use super::contents::Backup;
use super::{Restore, RestoreError};
use crate::wal::claim::summary;
use crate::wal::diverged::Diverged;
use crate::wal::objects;
use crate::wal::takeover::{self, CHALLENGE_WAIT, Owners, Silence, TAKEOVER_WAIT};

impl Restore {
    /// Is the highest incarnation that of this restore, on another node or before an interruption?
    pub(super) async fn has_begun(&self, store: &Store, owners: &Owners) -> Result<bool, StoreError> {
        let cluster_id = Some(&self.format.cluster_id);
        if owners.last.incarnation == owners.highest && Some(&owners.last.cluster_id) == cluster_id {
            return Ok(true);
        }
        // A restore writes its lineage before the owner object, so it may have stopped in between.
        let lineage = takeover::read_lineage(store, owners.highest).await?;
        // If the owner object names another cluster although this restore has stored its initial metadata, an earlier
        // cluster is the owner again, and that metadata is outdated.
        let is_outdated =
            owners.stored.is_some() && objects::newest(store, &objects::metadata(owners.highest)).await?.is_some();
        Ok(lineage.is_some_and(|lineage| lineage.cluster_id.as_ref() == cluster_id) && !is_outdated)
    }

    /// Whether this owner must have stopped before the restore may replace it.
    fn spares_owner(&self, owner: &Owner) -> bool {
        !self.take_over && owner.cluster_id != self.format.cluster_id
    }

    /// Fails if this owner runs. Returns `None` if it may be replaced although it does.
    async fn check_stopped(&self, store: &Store, owner: &Owner) -> Result<Option<Silence>, RestoreError> {
        if !self.spares_owner(owner) {
            return Ok(None);
        }
        let mut wait = CHALLENGE_WAIT;
        // The brokers look for the challenge of a new claim only when they have found that claim.
        if owner.is_claimed && !takeover::has_own_backup(store, owner.incarnation).await? {
            wait += TAKEOVER_WAIT;
        }
        let silence = takeover::challenge(store, owner.incarnation, wait).await?;
        silence.map(Some).ok_or_else(|| RestoreError::Running(owner.cluster_id.clone()))
    }

    /// Reads the last owner's backup, and meanwhile tests whether that cluster still runs.
    pub(super) async fn read_unless_running(
        &self,
        store: &Store,
        owners: &Owners,
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<(Option<Silence>, Backup), RestoreError> {
        let last = &owners.last;
        let read = async || {
            // The names are listed before the read, so that `take` can tell whether the owner has written anything
            // since.
            let listed = list_names(store, last.incarnation).await?;
            let mut backup = Backup::open(store, last.incarnation).await?;
            backup.listed = listed;
            backup.read(store, self.verify_bytes, now_ms).await?;
            Ok::<_, RestoreError>(backup)
        };

        // No incarnation lies between the last owner's and the new one, so nothing must be set aside.
        if last.incarnation + 1 >= incarnation {
            return tokio::try_join!(biased; self.check_stopped(store, last), read());
        }

        // No object is moved while any of these clusters runs.
        let silence = self.check_stopped(store, last).await?;
        for later in last.incarnation + 1..incarnation {
            if takeover::has_own_backup(store, later).await? {
                self.check_stopped(store, &Owner::new(&takeover::cluster_id_of(store, later).await?, later)).await?;
            }
        }

        let abandoned = Abandoned::find(store, last.incarnation + 1..incarnation).await?;
        if !self.accept_loss && !abandoned.diverged.lost_offsets().is_empty() {
            return Err(RestoreError::Diverged(format!(
                "an earlier cluster has continued after a restore, so this restore would lose {}",
                abandoned.description.unwrap_or_default()
            )));
        }

        abandoned.diverged.set_aside(store).await?;
        let mut backup = read().await?;
        backup.abandoned = abandoned.description;
        Ok((silence, backup))
    }

    /// Becomes the owner with this `incarnation`, and returns the backup as the old owner has left it.
    /// `silence` and `backup` are the result of `read_unless_running`.
    pub(super) async fn take(
        &self,
        store: &Store,
        owners: &Owners,
        (silence, backup): (Option<Silence>, Backup),
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<Backup, RestoreError> {
        let last = &owners.last;
        let owner = Owner::new(&self.format.cluster_id, incarnation);
        // The lineage has the backup's topics, so that a node that is only formatted with the new id does not pass for
        // the restored cluster. `None` stands for the checksum of the new metadata log's first batch, which does not
        // exist yet.
        let lineage = Lineage::new(None, backup.image.topics().map(|topic| (topic.name.as_str(), topic.id)));
        let has_resumed = async || match &silence {
            Some(silence) => silence.has_ended(store).await,
            None => Ok(false),
        };

        // Another node of this restore may have written the owner already.
        if takeover::read_owner(store).await?.as_ref() != Some(&owner) {
            // The owner may have started while the backup was being read.
            if has_resumed().await? {
                return Err(RestoreError::Running(last.cluster_id.clone()));
            }
            store.put(&Lineage::name(incarnation), lineage.of_cluster(&owner.cluster_id).encode()).await?;
            store.put(Owner::NAME, owner.encode()).await?;
        }

        // After this wait, the old cluster has noticed the new owner, and acknowledges no more uploads.
        tasks::sleep(TAKEOVER_WAIT).await;
        let current = takeover::read_owner(store).await?;
        // Another restore or a claim has replaced the owner object in the meantime.
        if current.as_ref() != Some(&owner) {
            return Err(RestoreError::Overtaken(current.map(|owner| owner.cluster_id).unwrap_or_default()));
        }

        // Once another node has stored the initial metadata, the takeover cannot be undone.
        let is_finished = objects::newest(store, &objects::metadata(incarnation)).await?.is_some();
        if !is_finished && has_resumed().await? {
            // The owner was only slow. Nothing else has changed yet, so it continues.
            store.delete(&Lineage::name(incarnation)).await?;
            match &owners.stored {
                Some(stored) => store.put(Owner::NAME, stored.encode()).await?,
                None => store.delete(Owner::NAME).await?,
            }
            return Err(RestoreError::Running(last.cluster_id.clone()));
        }

        // The old cluster may have written until now, so the backup is read again if its objects have changed, unless
        // another node has already stored the initial metadata.
        if is_finished || list_names(store, last.incarnation).await? == backup.listed {
            return Ok(backup);
        }
        let mut again = Backup::open(store, last.incarnation).await?;
        again.abandoned = backup.abandoned;
        again.read(store, self.verify_bytes, now_ms).await?;
        Ok(again)
    }
}

/// The incarnations above that of the cluster which ran last.
pub(super) struct Abandoned {
    diverged: Diverged,
    /// What is given up with them, if any has run.
    pub(super) description: Option<String>,
}

impl Abandoned {
    /// Finds what these incarnations have written, and describes it for the operator.
    pub(super) async fn find(store: &Store, incarnations: Range<u64>) -> Result<Abandoned, StoreError> {
        let diverged = Diverged::find(store, &Vec::from_iter(incarnations.clone())).await?;
        let lost = diverged.lost_offsets();
        // The description names the last incarnation whose brokers have run. If none has a backup, it names the last
        // one, provided that records are lost.
        let mut newest = incarnations.clone().next_back().filter(|_| !lost.is_empty());
        for incarnation in incarnations {
            if takeover::has_own_backup(store, incarnation).await? {
                newest = Some(incarnation);
            }
        }

        let Some(incarnation) = newest else { return Ok(Abandoned { diverged, description: None }) };
        let mut id = takeover::cluster_id_of(store, incarnation).await?;
        if id.is_empty() {
            "UNKNOWN".clone_into(&mut id);
        }

        let description = if lost.is_empty() {
            format!(
                "the metadata and group offsets of cluster {id} (incarnation {incarnation}), which wrote no records"
            )
        } else {
            format!(
                "what cluster {id} has written ({}); --accept-loss moves that to vltava/abandoned/. To restore that \
                 cluster instead, first run `vltava store claim {} --cluster-id {id} \
                 --incarnation {incarnation}`, with the store's endpoint and keys in --set",
                summary(&lost),
                store.location()
            )
        };
        Ok(Abandoned { diverged, description: Some(description) })
    }
}

/// Has a broker of this owner started?
pub(super) async fn has_run(store: &Store, owner: &Owner) -> Result<bool, StoreError> {
    // The brokers write incarnation 0 themselves, and a claim is for an existing cluster.
    Ok(owner.incarnation == 0 || owner.is_claimed || takeover::has_own_backup(store, owner.incarnation).await?)
}

/// The objects of the last owner. That is the incarnation before this one if another node has begun the restore.
async fn list_names(store: &Store, latest: u64) -> Result<Vec<String>, StoreError> {
    let mut names = Vec::new();
    for incarnation in latest.saturating_sub(1)..=latest {
        let directory = format!("vltava/{incarnation}");
        let listed = objects::retried(|| store.list(&directory)).await?.into_iter().map(|object| object.name);
        // The restore's own challenge is no change by the owner.
        names.extend(listed.filter(|name| *name != objects::challenge(incarnation)));
    }
    Ok(names)
}
