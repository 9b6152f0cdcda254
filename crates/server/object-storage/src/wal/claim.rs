//! `vltava store claim`: makes an existing cluster the owner of a store that was taken from it, lost or moved.
//!
//! The claim starts a new incarnation. The running brokers find it within seconds, record it in the metadata log, and
//! upload again what their disks hold.

use metadata::controller::RESTORED_EPOCH_STEP;
use store::{Store, StoreError};
use tiering::wal::Section;
use tiering::{Lineage, Owner};
use types::Uuid;

use super::objects::{self, KEEP, MAX_REQUESTS_IN_FLIGHT};
use super::takeover::{self, Owners, TAKEOVER_WAIT};
use crate::remote::incarnations;

/// The owner while the previous one is being stopped.
const NO_CLUSTER: &str = "(an unfinished claim)";

/// A claim of a store.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Claim {
    /// The cluster that continues.
    pub cluster_id: String,
    /// The incarnation in which that cluster used a store last.
    pub incarnation: u64,
    /// Give up the records that the store lacks, and those that another cluster has added.
    pub accept_loss: bool,
    /// Take the store although another cluster runs on it, or this cluster has never used it.
    pub take_over: bool,
}

/// What a claim has done.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Claimed {
    /// The new incarnation.
    pub incarnation: u64,
    /// The incarnations whose objects were set aside.
    pub abandoned: Vec<u64>,
}

/// Why a store was not claimed. Nothing has changed, unless a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// A request has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another cluster uses the store.
    #[error("cluster {0} is running on this store; stop it first, or add --take-over")]
    Running(String),
    /// The store has the objects of an unrelated cluster.
    #[error(
        "the store belongs to cluster {0}, and this cluster has not used it; check the URL and the arguments, or add \
         --take-over, which destroys that cluster's backup"
    )]
    Unrelated(String),
    /// The store has nothing of this cluster.
    #[error(
        "{0} lacks this cluster's objects; check the URL, or add --accept-loss to give up the records that are no longer \
         on a disk"
    )]
    Empty(String),
    /// Records were produced to another cluster.
    #[error(
        "a restored cluster has written {0} objects with records of its own; add --accept-loss to set them aside, or \
         keep that cluster and stop this one"
    )]
    Diverged(usize),
}

impl Claim {
    /// Makes the claim.
    pub async fn run(&self, store: &Store) -> Result<Claimed, ClaimError> {
        // A number that is too low would abandon the cluster's own objects, or those of its ancestors.
        let mut claim = self.clone();
        for number in incarnations(store).await?.into_iter().filter(|it| *it > self.incarnation) {
            let id = takeover::read_lineage(store, number).await?.and_then(|it| it.cluster_id);
            if id.as_ref() == Some(&self.cluster_id) {
                claim.incarnation = number;
            }
        }
        claim.take(store).await
    }

    async fn take(&self, store: &Store) -> Result<Claimed, ClaimError> {
        let owners = Owners::read(store).await?;
        let lineage = takeover::read_lineage(store, self.incarnation).await?;
        let lineage = lineage.filter(|it| !it.names_other_than(&self.cluster_id));
        let last = owners.as_ref().map(|it| &it.last);
        let other = last.filter(|it| !it.cluster_id.is_empty() && it.cluster_id != self.cluster_id);
        if let Some(other) = other.filter(|_| !self.take_over) {
            if lineage.is_none() && other.cluster_id != NO_CLUSTER {
                return Err(ClaimError::Unrelated(other.cluster_id.clone()));
            }
            if takeover::is_running(store, other.incarnation, TAKEOVER_WAIT).await? {
                return Err(ClaimError::Running(other.cluster_id.clone()));
            }
        }
        let incarnation = owners.as_ref().map_or(0, |it| it.highest).max(self.incarnation).saturating_add(1);
        let mut abandoned = incarnations(store).await?;
        abandoned.retain(|it| (self.incarnation + 1..incarnation).contains(it));
        if !self.accept_loss {
            self.check_complete(store, lineage.is_some(), &abandoned).await?;
        }
        if other.is_some() && self.take_over {
            store.put(Owner::NAME, Owner::new(NO_CLUSTER, incarnation).encode()).await?;
            tasks::sleep(TAKEOVER_WAIT).await;
        }
        for number in &abandoned {
            takeover::abandon(store, *number).await?;
        }
        // A cluster with another metadata log is not admitted by the copy.
        let lineage = lineage.unwrap_or_else(|| Lineage::new(None, std::iter::empty()));
        store.put(&Lineage::name(incarnation), lineage.of_cluster(&self.cluster_id).encode()).await?;
        self.copy_offsets(store, incarnation).await?;
        let owner = Owner::new(&self.cluster_id, incarnation);
        store.put(Owner::NAME, Owner { is_claimed: true, accepts_loss: self.accept_loss, ..owner }.encode()).await?;
        Ok(Claimed { incarnation, abandoned })
    }

    async fn check_complete(&self, store: &Store, has_lineage: bool, abandoned: &[u64]) -> Result<(), ClaimError> {
        if !has_lineage {
            return Err(ClaimError::Empty(store.url().to_owned()));
        }
        let mut count = 0;
        for number in abandoned {
            count += takeover::own_segments(store, *number).await?.len() + own_wal_objects(store, *number).await?;
        }
        if count > 0 { Err(ClaimError::Diverged(count)) } else { Ok(()) }
    }

    /// A restore reads the groups' offsets of the last incarnation, whose brokers may not have written all of them yet.
    async fn copy_offsets(&self, store: &Store, incarnation: u64) -> Result<(), StoreError> {
        let from = format!("vltava/{}/", self.incarnation);
        for directory in objects::backup_directories(store, self.incarnation).await? {
            if directory == objects::metadata(self.incarnation) {
                continue;
            }
            for object in store.list(&directory).await? {
                let to = object.name.replacen(&from, &format!("vltava/{incarnation}/"), 1);
                takeover::copy(store, &object.name, &to).await?;
            }
        }
        Ok(())
    }
}

/// The number of an incarnation's WAL objects with records that were produced since its restore.
async fn own_wal_objects(store: &Store, incarnation: u64) -> Result<usize, StoreError> {
    let is_own = |it: &Section| it.batch_epoch / RESTORED_EPOCH_STEP == it.leader_epoch / RESTORED_EPOCH_STEP;
    let mut count = 0;
    for some in objects::list_wal(store, vec![objects::wal(incarnation)]).await?.chunks(MAX_REQUESTS_IN_FLIGHT) {
        for directory in objects::read_directories(store, some).await {
            count += usize::from(objects::if_readable(directory)?.is_some_and(|it| it.sections.iter().any(is_own)));
        }
    }
    Ok(count)
}

/// The id of the cluster that owns a store, if any.
pub async fn owning_cluster(store: &Store) -> Result<Option<String>, StoreError> {
    Ok(takeover::read_owner(store).await?.map(|it| it.cluster_id))
}

/// Ends `store-records-lost` for a topic, and lets the brokers delete its kept WAL objects. Returns the number of losses.
pub async fn dismiss_loss(store: &Store, topic_id: Uuid) -> Result<usize, StoreError> {
    let listed = store.list(&format!("{KEEP}/{topic_id}")).await?;
    for object in &listed {
        store.delete(&object.name).await?;
    }
    Ok(listed.len())
}
