//! Decides whether this cluster may write to its object store. Three records must agree:
//!
//! | Record | Says |
//! |---|---|
//! | `vltava/owner` in the store | which cluster owns it, and in which incarnation |
//! | `vltava/<incarnation>/lineage` | which metadata log that cluster has |
//! | the claim in the metadata log, and its copy in a file (`claim_file`) | which store the cluster uses, and in which incarnation |
//!
//! A lost one is written again from the other two. Only `vltava restore` and `vltava store claim` change the owner.
//!
//! The *incarnation* is a number that rises with each of those commands. A lineage identifies a metadata log by its
//! *origin*, the checksum of its first batch, and by some of its topic ids. A *condition* is a problem that the broker
//! reports to operators.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bucket_client::{ErrorKind, Store, StoreError, StoreProvider};
use conditions::table::store::{STORE_FOREIGN, STORE_LOST, STORE_TAKEN, STORE_WRONG_URL};
use conditions::{Condition, Raiser};
use controller_client::live_config::is_enabled;
use metadata::image::StoreClaim;
use metadata::{Answer, Command};
use parking_lot::Mutex;
use tiering::{Lineage, Owner, PartitionCatalog, PartitionId, RemoteSegment};
use tokio::time::Instant;
use types::ErrorCode;

use super::claim_file::ClaimFile;
use super::objects::download;
use super::{CATALOG_TOPIC, Remote, RemoteError};

/// All partitions share one check of the owner for this long.
const OWNER_CHECK_LIFETIME: Duration = Duration::from_secs(1);
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the claim is offered to a controller that does not support it.
const OFFER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Ownership {
    /// The last check, and when it expires.
    check: tokio::sync::Mutex<Option<(Instant, Result<Owner, RemoteError>)>>,
    /// The result of the last check that succeeded.
    owner: Mutex<Option<Owner>>,
    /// Why the store is not this cluster's.
    pub(super) problem: Mutex<Option<RemoteError>>,
    /// When the claim is offered again. It is set once a controller has rejected the claim as unsupported.
    next_offer: Mutex<Option<Instant>>,
    file: ClaimFile,
    /// Holds the condition for `problem`.
    raiser: Raiser,
}

impl Ownership {
    pub(super) fn new(raiser: Raiser, file: ClaimFile) -> Ownership {
        Ownership {
            check: Default::default(),
            owner: Mutex::default(),
            problem: Mutex::default(),
            next_offer: Mutex::default(),
            file,
            raiser,
        }
    }
}

/// What the metadata log stores about a cluster that uses this store.
pub(crate) fn claim_of(store: &Store, cluster_id: &str, incarnation: u64) -> StoreClaim {
    StoreClaim {
        cluster_id: cluster_id.to_owned(),
        incarnation,
        url: store.url().to_owned(),
        location: store.location(),
        endpoint: store.endpoint().to_owned(),
        is_read_only: false,
    }
}

/// The condition of a broker that is not configured with the store of this claim.
pub fn wrong_url(claim: &StoreClaim, cause: impl std::fmt::Display) -> Condition {
    let condition = STORE_WRONG_URL.because(cause).with("url", &claim.location);
    condition.with("cluster", &claim.cluster_id).with("incarnation", claim.incarnation)
}

/// The incarnations that have a directory in the store, in ascending order.
pub(crate) async fn incarnations(store: &Store) -> Result<Vec<u64>, StoreError> {
    let directories = store.list_directories("vltava").await?;
    let mut all: Vec<u64> =
        directories.iter().filter_map(|directory| directory.strip_prefix("vltava/")?.parse().ok()).collect();
    all.sort_unstable();
    Ok(all)
}

impl Remote {
    /// Checks that the store belongs to this cluster. A cluster without a store claims an unused one.
    pub async fn owner(&self) -> Result<Owner, RemoteError> {
        let called = tasks::now();
        // The lock is held during a check, so concurrent callers share its result.
        let mut last = self.ownership.check.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(checked, _)| called < *checked) {
            return result.clone();
        }

        let began = tasks::now();
        // `download` repeats the check if an object arrives corrupt.
        let mut result = Box::pin(download(|| self.read_owner())).await;
        // If the URL is wrong, report that as the cause, whatever it points to.
        if let Some(claim) = self.claim().filter(|claim| result.is_err() && !self.is_named_in(claim)) {
            result = Err(RemoteError::WrongUrl(claim.location));
        }

        self.note_check(&result);
        // A success counts from the start of its check. A failure is shared only with the callers that have waited for
        // it.
        *last = Some((if result.is_ok() { began + OWNER_CHECK_LIFETIME } else { tasks::now() }, result.clone()));
        result
    }

    /// The result of the last check that succeeded.
    pub(crate) fn last_owner(&self) -> Option<Owner> {
        self.ownership.owner.lock().clone()
    }

    /// Does this cluster rehearse a restore?
    /// Such a cluster only reads the store, which another cluster owns.
    pub(crate) fn is_read_only(&self) -> bool {
        self.claim().is_some_and(|claim| claim.is_read_only)
    }

    /// The later of the two claims. For one incarnation, the metadata log decides.
    fn claim(&self) -> Option<StoreClaim> {
        self.claim_on_disk().into_iter().chain(self.recorded_claim()).max_by_key(|claim| claim.incarnation)
    }

    fn claim_on_disk(&self) -> Option<StoreClaim> {
        self.ownership.file.claim().filter(|claim| claim.cluster_id == self.cluster_id.as_str())
    }

    fn recorded_claim(&self) -> Option<StoreClaim> {
        self.logs.cluster.image().store_claim().filter(|claim| claim.cluster_id == self.cluster_id.as_str())
    }

    /// Whether the claim is for the store that this broker is configured with.
    fn is_named_in(&self, claim: &StoreClaim) -> bool {
        claim.url == self.store.url() || claim.location == self.store.location()
    }

    /// Updates the known owner, the metric and the condition with the result of a check.
    fn note_check(&self, result: &Result<Owner, RemoteError>) {
        let problem = match result {
            Ok(owner) => {
                *self.ownership.owner.lock() = Some(owner.clone());
                None
            }
            Err(error) if error.is_about_owner() || error.is_loss() => Some(error),
            // An outage says nothing about the owner.
            Err(_) => return,
        };
        let is_foreign =
            matches!(problem, Some(RemoteError::Foreign(_) | RemoteError::Reformatted | RemoteError::Taken { .. }));
        self.stats.is_foreign.store(is_foreign, Ordering::Relaxed);
        self.ownership.raiser.set(problem.map(|error| self.owner_condition(error)));
        *self.ownership.problem.lock() = problem.cloned();
    }

    /// The condition for a failed check, with the values that the command in its remedy needs.
    fn owner_condition(&self, error: &RemoteError) -> Condition {
        let location = self.store.location();
        let (kind, incarnation) = match (error, self.claim()) {
            (RemoteError::WrongUrl(_), Some(claim)) => return wrong_url(&claim, error),
            (RemoteError::Foreign(_) | RemoteError::Reformatted, _) => {
                // The remedy suggests a URL of this cluster's own, made by appending the cluster id.
                // A URL without a prefix ends with the bucket's name, which must stay.
                let separator = if location.matches('/').count() > 2 { '-' } else { '/' };
                return STORE_FOREIGN.because(error).with("url", format!("{location}{separator}{}", self.cluster_id));
            }
            (RemoteError::Lost { own_incarnation }, _) => (&STORE_LOST, *own_incarnation),
            (RemoteError::Taken { own_incarnation, .. }, _) => (&STORE_TAKEN, *own_incarnation),
            // The object is corrupt, and a claim replaces it.
            (_, claim) => (&STORE_TAKEN, claim.map_or(0, |claim| claim.incarnation)),
        };
        kind.because(error).with("url", location).with("cluster", &self.cluster_id).with("incarnation", incarnation)
    }

    /// Does one full check, and writes those of the three records that are missing. Returns the store's owner, and
    /// fails unless that agrees with this cluster.
    async fn read_owner(&self) -> Result<Owner, RemoteError> {
        let cluster = &self.logs.cluster;
        if self.last_owner().is_none() {
            // Until a check has succeeded, the metadata may be too old to have the claim. `reached(0)` waits until
            // this node has published any metadata, and `wait_for` until that has this process's registration.
            cluster.reached(0).await;
            let has_caught_up = |image: &metadata::ClusterImage| {
                image.broker(self.logs.node).is_some_and(|broker| broker.epoch == cluster.broker_epoch())
            };
            cluster.wait_for(has_caught_up).await;
        }

        // A read-only claim marks a cluster that was restored from another cluster's store as a rehearsal. It leaves
        // the store to its owner, so only the URL is checked.
        if let Some(claim) = self.claim().filter(|claim| claim.is_read_only) {
            // `forbid_changes` makes every later write and deletion of this store client fail.
            self.store.forbid_changes();
            let owner = Owner::new(&self.cluster_id, claim.incarnation);
            return if self.is_named_in(&claim) { Ok(owner) } else { Err(RemoteError::WrongUrl(claim.location)) };
        }

        let content = match self.store.get(Owner::NAME, Owner::MAX_BYTES).await {
            Err(error) if error.is_not_found() => {
                // `missing_owner` fails unless the store is this cluster's, or may become it.
                self.create(Owner::NAME, self.missing_owner().await?.encode()).await?;
                // Another broker or cluster may have created the object first, so it is read back.
                self.store.get(Owner::NAME, Owner::MAX_BYTES).await?
            }
            read => read?,
        };
        let owner = Owner::decode(&content).map_err(|error| RemoteError::corrupt(Owner::NAME, error))?;

        self.check_owner(&owner).await?;
        // The lineage is checked until a check has succeeded, and again when the owner has changed.
        if self.last_owner().as_ref() != Some(&owner) {
            self.check_lineage(owner.incarnation).await?;
        }
        self.record_claim(&owner).await?;
        // A broker with another URL may have recorded its claim first, so the check is repeated.
        self.check_owner(&owner).await.map(|()| owner)
    }

    /// Fails unless the owner object agrees with this cluster's claim.
    async fn check_owner(&self, owner: &Owner) -> Result<(), RemoteError> {
        let is_own = owner.cluster_id == self.cluster_id.as_str();
        let own_incarnation = match self.claim() {
            // The cluster has not recorded a claim yet.
            None if is_own => return Ok(()),
            // The store was taken from this cluster if it has used it before, and is foreign otherwise.
            None => self.find_own_incarnation().await?.ok_or_else(|| RemoteError::Foreign(owner.cluster_id.clone()))?,
            // `vltava store claim` has started a new incarnation for this cluster, possibly at a new URL.
            Some(claim) if is_own && owner.is_claimed && owner.incarnation > claim.incarnation => return Ok(()),
            Some(claim) if !self.is_named_in(&claim) => return Err(RemoteError::WrongUrl(claim.location)),
            Some(claim) if is_own && owner.incarnation == claim.incarnation => return Ok(()),
            Some(claim) => claim.incarnation,
        };
        Err(RemoteError::Taken { owner: owner.cluster_id.clone(), own_incarnation })
    }

    /// For a cluster without a claim: the last incarnation in which the store had this metadata log.
    async fn find_own_incarnation(&self) -> Result<Option<u64>, RemoteError> {
        let origin = self.logs.cluster.origin();
        for incarnation in incarnations(&self.store).await?.into_iter().rev() {
            let Some(lineage) = self.read_lineage(incarnation).await? else { continue };
            if origin.is_some() && lineage.origin == origin && !lineage.names_other_than(&self.cluster_id) {
                return Ok(Some(incarnation));
            }
        }
        Ok(None)
    }

    /// What to write in place of a missing `vltava/owner`, if the store is this cluster's or may become it.
    async fn missing_owner(&self) -> Result<Owner, RemoteError> {
        let claim = self.claim();
        if let Some(claim) = claim.as_ref().filter(|claim| !self.is_named_in(claim)) {
            return Err(RemoteError::WrongUrl(claim.location.clone()));
        }
        // The incarnation in which this cluster has used the store, if that is known.
        let own = claim.as_ref().map(|claim| claim.incarnation).or(self.last_owner().map(|owner| owner.incarnation));
        let latest = incarnations(&self.store).await?.pop().unwrap_or(0);
        let Some(lineage) = self.read_lineage(latest).await? else {
            return self.owner_of_empty_store(claim.as_ref(), own, latest).await;
        };

        let own = if own.is_some() { own } else { self.find_own_incarnation().await? };
        // The name of the store's last cluster, for an error message.
        let other = lineage.cluster_id.clone().unwrap_or_else(|| format!("of incarnation {latest}"));
        // Without an origin, only the topics identify the metadata log.
        let has_topics = lineage.topics.iter().any(|id| self.logs.cluster.image().topic_by_id(*id).is_some());

        match own {
            // The store's last incarnation is not the one in which this cluster has used it.
            Some(own_incarnation) if own_incarnation != latest => {
                Err(RemoteError::Taken { owner: other, own_incarnation })
            }
            // The lineage names another cluster, or nothing connects it with this one.
            _ if lineage.names_other_than(&self.cluster_id) || own.is_none() && !has_topics => {
                Err(RemoteError::Foreign(other))
            }
            // The last incarnation is this cluster's, so only the owner object was lost.
            _ => Ok(Owner::new(&self.cluster_id, latest)),
        }
    }

    /// What to write as the owner of a store that has neither an owner nor a lineage. It fails with `Lost` if the
    /// cluster may have had objects there. `own` is this cluster's incarnation, and `latest` the store's highest.
    async fn owner_of_empty_store(
        &self,
        claim: Option<&StoreClaim>,
        own: Option<u64>,
        latest: u64,
    ) -> Result<Owner, RemoteError> {
        let lost = RemoteError::Lost { own_incarnation: own.unwrap_or(0) };
        // This process has seen an owner, so the objects have vanished while it was running.
        if self.last_owner().is_some() {
            return Err(lost);
        }
        let needed = self.needed_segment().await?;
        match (claim, needed) {
            // The cluster has never used a store.
            (None, None) => Ok(Owner::new(&self.cluster_id, latest)),
            // The catalog has segments, but the cluster has no claim. If the store has them, Apache Kafka has written
            // them. Otherwise the URL is mistyped, and only looks like a new store.
            (None, Some((partition, segment))) => match self.check_stored(&partition, &segment).await {
                // `WrongStore` means that the store lacks the segment.
                Err(RemoteError::WrongStore(_)) => Err(lost),
                checked => checked.map(|()| Owner::new(&self.cluster_id, latest)),
            },
            // After a restart, the same bucket is empty, and the disks have every record.
            (Some(claim), None) if self.may_refill(claim) => {
                tracing::warn!("the object store was emptied; the disks have all records, so they are uploaded again");
                // As after `vltava store claim --accept-loss`, the brokers drop the lost segments from the catalog and
                // upload again.
                let owner = Owner::new(&self.cluster_id, latest.max(claim.incarnation) + 1);
                Ok(Owner { is_claimed: true, accepts_loss: true, ..owner })
            }
            // The cluster has used a store, and this one cannot be refilled from the disks.
            (Some(_), _) => Err(lost),
        }
    }

    /// Is this certainly the claim's bucket on the same server, and have the disks had every record?
    fn may_refill(&self, claim: &StoreClaim) -> bool {
        let Some(config) = &self.config else { return false };
        // The claim records only the configured endpoint. If something else can select the server, an equal endpoint
        // proves nothing.
        let is_server_implicit = config.options.keys().any(|key| key.contains("endpoint") || key.contains("base_url"))
            || match config.provider {
                // The account selects the server.
                StoreProvider::Azure => true,
                StoreProvider::File => false,
                _ => config.uses_environment && config.endpoint.is_none(),
            };
        // An empty directory proves nothing, because it may be a mount point.
        let is_same = !is_server_implicit && claim.endpoint == self.store.endpoint() && !claim.url.starts_with("file:");
        // A restored cluster starts with empty disks and an empty catalog.
        // Its first own producer id is above 0, so 0 means that this cluster was never restored.
        is_same && crate::producer_ids::first_own_producer_id(&self.logs.cluster.image()) == 0
    }

    /// A remote segment that may be the only copy of records which were not deleted.
    async fn needed_segment(&self) -> Result<Option<(PartitionId, std::sync::Arc<RemoteSegment>)>, RemoteError> {
        if self.logs.cluster.image().topic(CATALOG_TOPIC).is_none() {
            return Ok(None);
        }
        // The catalog lists the remote segments of all partitions. The newest one of each is the last that retention
        // deletes.
        self.catalog.wait_for(|| self.catalog.is_loaded()).await?;
        let mut newest = Vec::new();
        self.catalog.each(|_, partition: &PartitionCatalog| {
            newest.extend(
                partition.finished().max_by_key(|segment| segment.end).map(|segment| (partition.id.clone(), segment)),
            );
        });

        let image = self.logs.cluster.image();
        Ok(newest.into_iter().find(|(id, segment)| {
            let is_tiered = image
                .topic_by_id(id.topic_id)
                .is_some_and(|topic| is_enabled(&image, &topic.name, "remote.storage.enable"));
            // Without a local replica, the log start offset is unknown, so the segment counts as needed.
            is_tiered && self.replica(id.key()).is_none_or(|replica| replica.log_start() < segment.end)
        }))
    }

    async fn read_lineage(&self, incarnation: u64) -> Result<Option<Lineage>, RemoteError> {
        let name = Lineage::name(incarnation);
        match self.store.get(&name, Owner::MAX_BYTES).await {
            Err(error) if error.is_not_found() => Ok(None),
            read => Lineage::decode(&read?).map(Some).map_err(|error| RemoteError::corrupt(&name, error)),
        }
    }

    /// Checks that the incarnation has this cluster's metadata log, and completes or replaces its lineage.
    pub(crate) async fn check_lineage(&self, incarnation: u64) -> Result<(), RemoteError> {
        let cluster = &self.logs.cluster;
        let name = Lineage::name(incarnation);
        let own = Lineage::new(cluster.origin(), cluster.image().topics().map(|topic| (topic.name.as_str(), topic.id)));
        let mut own = own.of_cluster(&self.cluster_id);
        let stored = match self.read_lineage(incarnation).await {
            Ok(Some(stored)) => stored,
            Ok(None) => {
                self.create(&name, own.encode()).await?;
                // Another broker may have created it first, so it is read back.
                self.read_lineage(incarnation).await?.ok_or(RemoteError::Outdated)?
            }
            // The claim proves that the incarnation is this cluster's, so a corrupt lineage is replaced.
            Err(RemoteError::Corrupt { .. }) if self.claim().is_some_and(|claim| claim.incarnation == incarnation) => {
                return Ok(self.store.put(&name, own.encode()).await?);
            }
            Err(error) => return Err(error),
        };

        // A cluster that was formatted again with the same id has another origin and none of the topics.
        if !stored.admits(own.origin, |id| cluster.image().topic_by_id(id).is_some()) {
            return Err(RemoteError::Reformatted);
        }

        // A lineage can lack the origin, as after a restore, or the cluster id, if an earlier release wrote it. This
        // adds them, and keeps a stored origin if this broker knows none.
        own.origin = own.origin.or(stored.origin);
        if (own.origin, &own.cluster_id) != (stored.origin, &stored.cluster_id) {
            self.store.put(&name, own.encode()).await?;
        }
        Ok(())
    }

    /// Creates an object. It also succeeds if the object exists, whatever its content.
    async fn create(&self, name: &str, content: bytes::Bytes) -> Result<(), RemoteError> {
        match self.store.create(name, content).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns when the metadata log or this broker's disk has a claim of this incarnation. Normally both have.
    async fn record_claim(&self, owner: &Owner) -> Result<(), RemoteError> {
        self.offer_claim(owner).await?;
        let recorded = self.recorded_claim().filter(|claim| claim.incarnation >= owner.incarnation);
        let is_recorded = recorded.is_some();
        let on_disk = self.claim_on_disk().filter(|claim| claim.incarnation >= owner.incarnation);
        // The file needs no write if it is the only record, or equals the one in the metadata log.
        if on_disk.is_some() && (!is_recorded || on_disk == recorded) {
            return Ok(());
        }

        let claim = recorded.unwrap_or_else(|| claim_of(&self.store, &self.cluster_id, owner.incarnation));
        let file = self.ownership.file.clone();
        match self.blocking(move || Ok(file.write(claim))).await? {
            Err(error) if !is_recorded => Err(RemoteError::ClaimFile(error.to_string())),
            // With the claim in the metadata log, a failed write of its copy does no harm.
            _ => Ok(()),
        }
    }

    /// Returns when the metadata has a claim of this incarnation, or the controller does not support claims.
    async fn offer_claim(&self, owner: &Owner) -> Result<(), RemoteError> {
        let is_recorded = || self.recorded_claim().is_some_and(|claim| claim.incarnation >= owner.incarnation);
        let next_offer = *self.ownership.next_offer.lock();
        if is_recorded() || next_offer.is_some_and(|at| tasks::now() < at) {
            return Ok(());
        }
        let command = Command::RememberStore(Box::new(claim_of(&self.store, &self.cluster_id, owner.incarnation)));
        match Box::pin(self.client.controller.ask_within(RECORD_TIMEOUT, command)).await {
            // The controller has stored the claim, and `NoOp` only means that it returns no data. Wait until this
            // broker's image has the claim.
            Ok(Answer::NoOp(Ok(()))) => {
                let recorded = tasks::timeout(RECORD_TIMEOUT, self.logs.cluster.wait_for(|_| is_recorded())).await;
                recorded.ok_or(RemoteError::NotRecorded(ErrorCode::RequestTimedOut))
            }
            // The request has failed, and no controller has rejected the claim so far.
            Err(code) if next_offer.is_none() => Err(RemoteError::NotRecorded(code)),
            // The controller does not support claims. The offer is repeated later.
            _ => {
                if next_offer.is_none() {
                    tracing::info!(
                        "the controller cannot record the object store, so this broker records it on its disk"
                    );
                }
                *self.ownership.next_offer.lock() = Some(tasks::now() + OFFER_INTERVAL);
                Ok(())
            }
        }
    }
}
