//! What `vltava restore` and `vltava store claim` share: finding the last owner of a bucket, and testing whether it
//! still runs.
//!
//! A *restore* creates a new cluster from the bucket, whereas a *claim* hands the bucket to an existing one.
//! An *incarnation* is a number that rises with each restore or claim, and its *lineage* is an object that identifies
//! its cluster. A *receipt* lists what one broker has uploaded. A *challenge* is an empty object that a running owner
//! deletes.

use std::time::Duration;

use bucket_client::{ErrorKind, Store, StoreError};
use metadata::ClusterImage;
use metadata::image::Endpoint;
use metadata_files::checkpoint::MetadataSnapshot;
use tiering::wal::ObjectId;
use tiering::{Lineage, Owner};
use tokio::time::Instant;
use types::TimestampMs;

use super::OWNER_LEASE;
use super::diverged::{self, Diverged};
use super::objects::{self, ABANDONED, MAX_BACKUP_BYTES, if_readable, retried};
use super::receipts::Receipts;
use crate::remote::incarnations;

/// After this time, a cluster that has lost the bucket acknowledges no more records of mode `never`.
/// In that mode, an acknowledgement promises that the records are in the bucket.
pub(super) const TAKEOVER_WAIT: Duration = OWNER_LEASE.saturating_add(Duration::from_secs(2));
/// Each broker looks for a challenge this long after its last look, or after the last upload that it knows of.
pub(super) const CHALLENGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the owner has to respond before the takeover begins.
pub(super) const CHALLENGE_WAIT: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Who has used a bucket.
pub(super) struct Owners {
    /// `vltava/owner`, if it is readable.
    pub(super) stored: Option<Owner>,
    /// The owner that ran last. Its id is empty if it is unknown.
    pub(super) last: Owner,
    /// No object belongs to a higher incarnation.
    pub(super) highest: u64,
}

pub(super) async fn read_owner(store: &Store) -> Result<Option<Owner>, StoreError> {
    if_readable(objects::read(store, Owner::NAME, MAX_BACKUP_BYTES, |bytes| Owner::decode(bytes)).await)
}

pub(super) async fn read_lineage(store: &Store, incarnation: u64) -> Result<Option<Lineage>, StoreError> {
    if_readable(
        objects::read(store, &Lineage::name(incarnation), MAX_BACKUP_BYTES, |bytes| Lineage::decode(bytes)).await,
    )
}

impl Owners {
    /// `None` if no cluster has used the bucket.
    pub(super) async fn read(store: &Store) -> Result<Option<Owners>, StoreError> {
        let mut used = retried(|| incarnations(store)).await?;
        let stored = read_owner(store).await?;
        // `named` is the incarnation in the owner object. `None` is below every number in the comparisons.
        let named = stored.as_ref().map(|owner| owner.incarnation);
        // A `file://` store lists empty directories too, so the highest ones are dropped while they have no object.
        while let Some(&top) = used.last().filter(|number| Some(**number) > named)
            && read_lineage(store, top).await?.is_none()
            && store.list(&format!("vltava/{top}")).await?.is_empty()
        {
            used.pop();
        }

        let Some(highest) = used.last().copied().max(named) else { return Ok(None) };
        if let Some(last) = stored.clone().filter(|owner| owner.incarnation == highest) {
            return Ok(Some(Owners { stored, last, highest }));
        }

        // The owner object is lost or stale, or an earlier cluster was given the bucket again by hand.
        used.retain(|number| Some(*number) >= named);
        let incarnation = last_incarnation(store, &used, highest).await?.or(named).unwrap_or(highest);
        let last = match stored.clone().filter(|owner| owner.incarnation == incarnation) {
            Some(owner) => owner,
            None => Owner::new(&cluster_id_of(store, incarnation).await?, incarnation),
        };
        Ok(Some(Owners { stored, last, highest }))
    }
}

/// Empty if it is unknown.
pub(super) async fn cluster_id_of(store: &Store, incarnation: u64) -> Result<String, StoreError> {
    Ok(read_lineage(store, incarnation).await?.and_then(|lineage| lineage.cluster_id).unwrap_or_default())
}

/// Has a broker of this incarnation backed up the metadata? The next incarnation deletes that backup.
pub(super) async fn has_own_backup(store: &Store, incarnation: u64) -> Result<bool, StoreError> {
    let directory = objects::metadata(incarnation);
    // Version 0 is the snapshot that a restore has written.
    Ok(objects::newest(store, &directory).await?.is_some_and(|newest| newest != objects::version(&directory, 0)))
}

/// The highest incarnation in `used` that has run, unless an earlier one has continued after a mistaken restore.
/// `used` is in ascending order, and no object belongs to an incarnation above `highest`.
///
/// The stored records show whether a cluster has continued. The clusters' clocks may disagree, so they decide only if
/// neither has records of its own. Returns `None` if no incarnation has uploaded anything.
async fn last_incarnation(store: &Store, used: &[u64], highest: u64) -> Result<Option<u64>, StoreError> {
    let receipts = Receipts::read(store, highest).await?;
    let mut ran = Vec::new();
    for &incarnation in used {
        // When a restore is given up, its objects are moved below `ABANDONED`. An incarnation with any object there
        // does not count, although some may remain: another node may be moving them, or was interrupted.
        let abandoned = format!("{ABANDONED}/{incarnation}");
        if let Some(time_ms) = last_upload_ms(store, &receipts, incarnation).await?
            && retried(|| store.list(&abandoned)).await?.is_empty()
        {
            ran.push((incarnation, time_ms));
        }
    }

    // Walk down from the highest. `next` is the incarnation that followed `earlier`, and `last` the best one so far,
    // with the time of its last upload.
    let Some(mut last) = ran.pop() else { return Ok(None) };
    let mut next = last.0;
    for (earlier, time_ms) in ran.into_iter().rev() {
        // Only a restore can be a mistake to undo. A claim uploads the old records again, so the walk ends at one.
        if !diverged::is_restore(store, next).await? {
            break;
        }
        next = earlier;
        // A restored cluster deletes the earlier backups, so one that has continued has written a new one.
        if !has_own_backup(store, earlier).await? {
            continue;
        }
        // `later` has the offsets that the later incarnations would lose if they were given up.
        let later = Diverged::find(store, &Vec::from_iter(earlier + 1..=highest)).await?;
        // The earlier cluster has continued if it has records that the later ones lack, or if they have none of their
        // own and it has uploaded last.
        if later.lacks_records_of(store, earlier, &receipts).await?
            || later.lost_offsets().is_empty() && time_ms > last.1
        {
            last = (earlier, time_ms);
        }
    }
    Ok(Some(last.0))
}

/// The time of an incarnation's newest receipt or metadata backup.
/// `None` if no broker of the incarnation has uploaded anything.
async fn last_upload_ms(
    store: &Store,
    receipts: &Receipts,
    incarnation: u64,
) -> Result<Option<TimestampMs>, StoreError> {
    let directory = objects::metadata(incarnation);
    let mut time_ms = receipts
        .all
        .iter()
        .filter(|(written_in, ..)| *written_in == incarnation)
        .filter_map(|(.., receipt)| receipt.time_ms)
        .max();
    // Version 0 is the snapshot that a restore has written.
    if let Some(name) =
        objects::newest(store, &directory).await?.filter(|name| *name != objects::version(&directory, 0))
    {
        let snapshot = if_readable(objects::read(store, &name, MAX_BACKUP_BYTES, MetadataSnapshot::decode).await)?;
        time_ms = time_ms.max(snapshot.map(|snapshot| snapshot.last_contained_ms));
    }
    Ok(time_ms)
}

/// An incarnation that has shown no sign of life during a test.
pub(super) struct Silence {
    incarnation: u64,
    /// Its WAL objects at the end of the test.
    wal: Vec<(ObjectId, u64)>,
}

impl Silence {
    /// Has a broker responded or uploaded since?
    pub(super) async fn has_ended(&self, store: &Store) -> Result<bool, StoreError> {
        let listed = objects::list_wal(store, vec![objects::wal(self.incarnation)]).await?;
        Ok(has_new(&listed, &self.wal) || has_responded(store, self.incarnation).await?)
    }
}

fn has_new(listed: &[(ObjectId, u64)], known: &[(ObjectId, u64)]) -> bool {
    listed.iter().any(|object| known.binary_search(object).is_err())
}

pub(super) async fn is_running(store: &Store, incarnation: u64, wait: Duration) -> Result<bool, StoreError> {
    Ok(challenge(store, incarnation, wait).await?.is_none())
}

/// Returns `None` if a broker of this incarnation runs. It needs no clock, and an idle cluster writes nothing for it.
///
/// An idle cluster deletes the challenge. A busy one, also of release 0.1.0, shows itself by new WAL objects.
pub(super) async fn challenge(store: &Store, incarnation: u64, wait: Duration) -> Result<Option<Silence>, StoreError> {
    let list = || objects::list_wal(store, vec![objects::wal(incarnation)]);
    let before = list().await?;
    let name = objects::challenge(incarnation);
    // The challenge of another node or of an earlier attempt serves as well.
    match retried(|| store.create(&name, Default::default())).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }

    let mut deadline = tasks::now() + wait;
    if responds_by(store, incarnation, tasks::now() + CHALLENGE_INTERVAL).await? {
        return Ok(None);
    }

    // New WAL objects up to here may be the last PUTs of a cluster that has just died, so they prove nothing. A running
    // cluster has postponed its response because of them, so the wait starts again.
    let known = list().await?;
    if has_new(&known, &before) {
        deadline = tasks::now() + wait;
    }

    loop {
        if responds_by(store, incarnation, deadline.min(tasks::now() + CHALLENGE_INTERVAL)).await? {
            return Ok(None);
        }
        // Read before the listing, so that the last listing begins after the deadline.
        let is_last = tasks::now() >= deadline;
        if has_new(&list().await?, &known) {
            return Ok(None);
        }
        if is_last {
            return Ok(Some(Silence { incarnation, wal: known }));
        }
    }
}

/// Polls the challenge at least once, and until the deadline.
/// Returns true if a broker has deleted it.
async fn responds_by(store: &Store, incarnation: u64, deadline: Instant) -> Result<bool, StoreError> {
    loop {
        tasks::sleep_until(deadline.min(tasks::now() + POLL_INTERVAL)).await;
        let is_last = tasks::now() >= deadline;
        let is_deleted = has_responded(store, incarnation).await?;
        if is_deleted || is_last {
            return Ok(is_deleted);
        }
    }
}

/// Has a broker deleted the challenge object?
async fn has_responded(store: &Store, incarnation: u64) -> Result<bool, StoreError> {
    let name = objects::challenge(incarnation);
    // The challenge is empty, so the size limit is 0. `if_readable` turns a missing or corrupt object into `None`.
    Ok(if_readable(retried(|| store.get(&name, 0)).await)?.is_none())
}

/// Copies an object. It does nothing if the source is missing or corrupt.
pub(super) async fn copy(store: &Store, from: &str, to: &str) -> Result<(), StoreError> {
    match if_readable(retried(|| store.get(from, MAX_BACKUP_BYTES)).await)? {
        Some(content) => retried(|| store.put(to, content.clone())).await,
        None => Ok(()),
    }
}

/// An owner of release 0.1.0. It does not respond to challenges, and while it is idle it sends no request to the
/// bucket.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SilentOwner {
    /// Its id.
    pub cluster_id: String,
    /// The listeners of its brokers, from its last backup.
    pub endpoints: Vec<Endpoint>,
}

/// The last owner of a bucket, if only its brokers' listeners can show whether it runs.
pub async fn silent_owner(store: &Store) -> Result<Option<SilentOwner>, StoreError> {
    let Some(Owners { last, .. }) = Owners::read(store).await? else { return Ok(None) };
    // Every release after 0.1.0 adds the cluster id to the lineage when it starts.
    if read_lineage(store, last.incarnation).await?.is_some_and(|lineage| lineage.cluster_id.is_some()) {
        return Ok(None);
    }
    let Some(image) = read_image(store, last.incarnation).await? else { return Ok(None) };
    let endpoints = image.brokers().values().flat_map(|broker| broker.endpoints.iter().cloned()).collect();
    Ok(Some(SilentOwner { cluster_id: last.cluster_id, endpoints }))
}

/// The newest metadata backup of exactly this incarnation, if it can be read.
pub(super) async fn read_image(store: &Store, incarnation: u64) -> Result<Option<ClusterImage>, StoreError> {
    let Some(name) = objects::newest(store, &objects::metadata(incarnation)).await? else { return Ok(None) };
    let snapshot = if_readable(objects::read(store, &name, MAX_BACKUP_BYTES, MetadataSnapshot::decode).await)?;
    let mut image = ClusterImage::new();
    let is_valid = snapshot.is_some_and(|snapshot| snapshot.records.iter().all(|record| image.apply(record).is_ok()));
    Ok(is_valid.then_some(image))
}
