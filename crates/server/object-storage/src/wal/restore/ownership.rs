//! Takes the bucket from its last owner, unless that cluster still runs.

use store::{Store, StoreError};
use tiering::{Lineage, Owner};
use types::TimestampMs;

use super::contents::Backup;
use super::{Restore, RestoreError};
use crate::wal::diverged::Diverged;
use crate::wal::objects;
use crate::wal::takeover::{self, CHALLENGE_WAIT, Owners, TAKEOVER_WAIT};

impl Restore {
    /// Is the highest incarnation that of this restore, on another node or before an interruption?
    pub(super) async fn has_begun(&self, store: &Store, owners: &Owners) -> Result<bool, StoreError> {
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
    pub(super) async fn read_unless_running(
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
            let abandoned = Vec::from_iter(last.incarnation + 1..incarnation);
            Diverged::find(store, &abandoned).await?.set_aside(store).await?;
            let listed = list_names(store, last.incarnation).await?;
            let mut backup = Backup::open(store, last.incarnation).await?;
            backup.listed = listed;
            backup.read(store, self.verify_bytes, now_ms).await?;
            Ok::<_, RestoreError>(backup)
        };
        Ok(tokio::try_join!(biased; test, read)?.1)
    }

    /// Becomes the owner, and returns the backup as the old owner has left it.
    pub(super) async fn take(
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
}

/// Has a broker of this owner started?
pub(super) async fn has_run(store: &Store, owner: &Owner) -> Result<bool, StoreError> {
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
