//! `vltava store claim`: makes an existing cluster the owner of a store that was taken from it, lost or moved.
//!
//! The claim starts a new incarnation. The running brokers find it within seconds, record it in the metadata log, and
//! upload again what their disks hold.
//!
//! The *incarnation* is a number that rises with each restore or claim. Its *lineage* is an object that identifies its
//! cluster and that cluster's metadata log.

use bucket_client::{Store, StoreError};
use tiering::{Lineage, Owner};
use types::Uuid;

use super::LostOffsets;
use super::diverged::Diverged;
use super::objects::{self, KEEP};
use super::takeover::{self, Owners, TAKEOVER_WAIT};
use crate::remote::incarnations;

/// The cluster id in the owner object while a claim waits for the previous owner to stop.
const NO_CLUSTER: &str = "(an unfinished claim)";
/// The partitions that an error names.
const MAX_NAMED: usize = 10;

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
    /// The records that went with them.
    pub lost: Vec<LostOffsets>,
}

/// Why a store was not claimed. Nothing has changed, unless a request failed or `take_over` has stopped the owner.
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
         on a disk, which are those before each partition's first local offset in `vltava topics describe`"
    )]
    Empty(String),
    /// Records were produced to another cluster.
    #[error(
        "a restored cluster has written records of its own ({}); add --accept-loss to set them aside, or keep that \
         cluster and stop this one",
        summary(.0)
    )]
    Diverged(Vec<LostOffsets>),
}

pub(super) fn summary(lost: &[LostOffsets]) -> String {
    let mut parts: Vec<String> = lost.iter().take(MAX_NAMED).map(ToString::to_string).collect();
    if lost.len() > MAX_NAMED {
        parts.push(format!("and {} more", lost.len() - MAX_NAMED));
    }
    parts.join(", ")
}

impl Claim {
    /// Makes the claim, from the last incarnation that this cluster has used.
    pub async fn run(&self, store: &Store) -> Result<Claimed, ClaimError> {
        // Use the last incarnation whose lineage names this cluster. A number that is too low would abandon the
        // cluster's own objects, or those of its ancestors.
        let mut claim = self.clone();
        for number in incarnations(store).await?.into_iter().filter(|number| *number > self.incarnation) {
            let id = takeover::read_lineage(store, number).await?.and_then(|lineage| lineage.cluster_id);
            if id.as_ref() == Some(&self.cluster_id) {
                claim.incarnation = number;
            }
        }
        claim.take(store).await
    }

    /// Checks the claim, sets the objects of later incarnations aside, and writes the new owner. Those incarnations
    /// belong to clusters that have used the store after this one, such as a restored copy of it.
    async fn take(&self, store: &Store) -> Result<Claimed, ClaimError> {
        // `owners` is `None` if no cluster has used the store. Otherwise it has the owner that ran last, whose id is
        // empty if it is unknown, and the highest incarnation that any object belongs to.
        let owners = Owners::read(store).await?;
        let lineage = takeover::read_lineage(store, self.incarnation).await?;
        // Without a lineage of its own, nothing shows that this cluster has used the store.
        let lineage = lineage.filter(|lineage| !lineage.names_other_than(&self.cluster_id));

        let last = owners.as_ref().map(|owner| &owner.last);
        // The last owner, if it is known to be another cluster.
        let other = last.filter(|owner| !owner.cluster_id.is_empty() && owner.cluster_id != self.cluster_id);
        if let Some(other) = other.filter(|_| !self.take_over) {
            // A cluster that has used the store may take it back from a stopped owner, even without `take_over`. An
            // interrupted claim has left `NO_CLUSTER`, which is not an unrelated cluster, so the claim can be repeated.
            if lineage.is_none() && other.cluster_id != NO_CLUSTER {
                return Err(ClaimError::Unrelated(other.cluster_id.clone()));
            }
            // This watches the store for up to `TAKEOVER_WAIT` for a sign of a running broker.
            if takeover::is_running(store, other.incarnation, TAKEOVER_WAIT).await? {
                return Err(ClaimError::Running(other.cluster_id.clone()));
            }
        }

        // The incarnations between this cluster's and the new one are abandoned.
        let incarnation = owners.as_ref().map_or(0, |owners| owners.highest).max(self.incarnation).saturating_add(1);
        let mut abandoned = incarnations(store).await?;
        abandoned.retain(|number| (self.incarnation + 1..incarnation).contains(number));
        // The store has nothing of this cluster, so the records that are only in its former store would be lost.
        if !self.accept_loss && lineage.is_none() {
            return Err(ClaimError::Empty(store.url().to_owned()));
        }

        let mut diverged = self.find_accepted(store, &abandoned).await?;
        if other.is_some() && self.take_over {
            // The running cluster finds that it is not the owner, and stops writing within the wait.
            store.put(Owner::NAME, Owner::new(NO_CLUSTER, incarnation).encode()).await?;
            tasks::sleep(TAKEOVER_WAIT).await;
            // That cluster may have written until now, so the search is repeated. If it fails, that cluster stays
            // stopped until it claims the store itself.
            diverged = self.find_accepted(store, &abandoned).await?;
        }
        // This moves the objects to where no broker and no restore reads them. Their leader epochs are higher than this
        // cluster's, so their records would otherwise win.
        diverged.set_aside(store).await?;

        // The new incarnation gets a copy of the lineage, so that it rejects a cluster with another metadata log.
        // Without one to copy, an empty lineage admits any metadata log, and the brokers complete it.
        let lineage = lineage.unwrap_or_else(|| Lineage::new(None, std::iter::empty()));
        store.put(&Lineage::name(incarnation), lineage.of_cluster(&self.cluster_id).encode()).await?;
        self.copy_offsets(store, incarnation).await?;

        // The owner comes last, because the brokers act on it at once. `is_claimed` makes them upload again, and
        // `accepts_loss` lets them give up the remote segments that the store lacks.
        let owner = Owner::new(&self.cluster_id, incarnation);
        store.put(Owner::NAME, Owner { is_claimed: true, accepts_loss: self.accept_loss, ..owner }.encode()).await?;
        Ok(Claimed { incarnation, abandoned, lost: diverged.lost_offsets() })
    }

    /// Finds what the abandoned incarnations have written. It fails if that includes records whose loss was not
    /// accepted.
    async fn find_accepted(&self, store: &Store, abandoned: &[u64]) -> Result<Diverged, ClaimError> {
        let diverged = Diverged::find(store, abandoned).await?;
        let lost = diverged.lost_offsets();
        if self.accept_loss || lost.is_empty() { Ok(diverged) } else { Err(ClaimError::Diverged(lost)) }
    }

    /// A restore reads the groups' offsets of the last incarnation, whose brokers may not have written all of them yet.
    /// So they are copied from this cluster's previous incarnation.
    async fn copy_offsets(&self, store: &Store, incarnation: u64) -> Result<(), StoreError> {
        let from = format!("vltava/{}/", self.incarnation);
        for directory in objects::backup_directories(store, self.incarnation).await? {
            // The brokers write a new backup of the metadata when they find the claim.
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

/// The id of the cluster that owns a store, if any.
pub async fn owning_cluster(store: &Store) -> Result<Option<String>, StoreError> {
    Ok(takeover::read_owner(store).await?.map(|owner| owner.cluster_id))
}

/// Ends `store-records-lost` for a topic, and lets the brokers delete its kept WAL objects. Returns the number of
/// losses.
/// Each loss has one marker object, which a rebuild or a restore has written for a partition with missing records.
pub async fn dismiss_loss(store: &Store, topic_id: Uuid) -> Result<usize, StoreError> {
    let listed = store.list(&format!("{KEEP}/{topic_id}")).await?;
    for object in &listed {
        store.delete(&object.name).await?;
    }
    Ok(listed.len())
}
