//! What `vltava restore` and `vltava store claim` share: finding the last owner of a bucket, testing whether it still
//! runs, and setting aside the incarnations that nothing continues.

use std::collections::BTreeMap;
use std::time::Duration;

use records::MetadataRecord;
use replicas::checkpoint::Checkpoint;
use store::{ErrorKind, Store, StoreError};
use tiering::{Lineage, MANIFEST_SUFFIX, Owner, PartitionId};
use types::{NO_NODE, TimestampMs};

use super::OWNER_LEASE;
use super::objects::{self, ABANDONED, MARKS, MAX_BACKUP_BYTES, if_readable, retried};
use super::receipts::{self, Receipts};
use super::segments::read_manifest;
use crate::remote::incarnations;

/// After this time, a cluster that has lost the bucket acknowledges no more records of mode `never`.
pub(super) const TAKEOVER_WAIT: Duration = OWNER_LEASE.saturating_add(Duration::from_secs(2));
/// How often each broker looks for a challenge.
pub(super) const CHALLENGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the owner has to respond before the takeover begins.
pub(super) const CHALLENGE_WAIT: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Ends the manifest of a segment that an abandoned incarnation has written.
pub(super) const ABANDONED_SUFFIX: &str = ".abandoned";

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
    if_readable(objects::read(store, Owner::NAME, MAX_BACKUP_BYTES, |it| Owner::decode(it)).await)
}

pub(super) async fn read_lineage(store: &Store, incarnation: u64) -> Result<Option<Lineage>, StoreError> {
    if_readable(objects::read(store, &Lineage::name(incarnation), MAX_BACKUP_BYTES, |it| Lineage::decode(it)).await)
}

impl Owners {
    /// `None` if no cluster has used the bucket.
    pub(super) async fn read(store: &Store) -> Result<Option<Owners>, StoreError> {
        let mut used = retried(|| incarnations(store)).await?;
        let stored = read_owner(store).await?;
        let named = stored.as_ref().map(|it| it.incarnation);
        // A `file://` store lists empty directories too.
        while let Some(&top) = used.last().filter(|it| Some(**it) > named)
            && read_lineage(store, top).await?.is_none()
            && store.list(&format!("vltava/{top}")).await?.is_empty()
        {
            used.pop();
        }
        let Some(highest) = used.last().copied().max(named) else { return Ok(None) };
        if let Some(last) = stored.clone().filter(|it| it.incarnation == highest) {
            return Ok(Some(Owners { stored, last, highest }));
        }
        // The object is lost or stale, or an earlier cluster was given the bucket again by hand.
        let mut latest = (None, named.unwrap_or(highest));
        let receipts = Receipts::read(store, highest).await?;
        for incarnation in used.into_iter().filter(|it| Some(*it) >= named) {
            if let Some(time_ms) = last_upload_ms(store, &receipts, incarnation).await? {
                latest = latest.max((Some(time_ms), incarnation));
            }
        }
        let last = match stored.clone().filter(|it| it.incarnation == latest.1) {
            Some(owner) => owner,
            None => Owner::new(
                &read_lineage(store, latest.1).await?.and_then(|it| it.cluster_id).unwrap_or_default(),
                latest.1,
            ),
        };
        Ok(Some(Owners { stored, last, highest }))
    }
}

/// `None` if no broker of the incarnation has uploaded anything.
async fn last_upload_ms(
    store: &Store,
    receipts: &Receipts,
    incarnation: u64,
) -> Result<Option<TimestampMs>, StoreError> {
    let directory = objects::metadata(incarnation);
    let mut time_ms = receipts.all.iter().filter(|it| it.0 == incarnation).filter_map(|it| it.2.time_ms).max();
    if let Some(name) = objects::newest(store, &directory).await?.filter(|it| *it != objects::version(&directory, 0)) {
        let snapshot = if_readable(objects::read(store, &name, MAX_BACKUP_BYTES, Checkpoint::decode).await)?;
        time_ms = time_ms.max(snapshot.map(|it| it.last_contained_ms));
    }
    Ok(time_ms)
}

/// Tests whether a broker of this incarnation runs. It needs no clock, and an idle cluster writes nothing for it.
pub(super) async fn is_running(store: &Store, incarnation: u64, wait: Duration) -> Result<bool, StoreError> {
    let name = objects::challenge(incarnation);
    match retried(|| store.create(&name, Default::default())).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let began = tasks::now();
    let list = || objects::list_wal(store, vec![objects::wal(incarnation)]);
    let mut before = None;
    while tasks::now() < began + wait {
        tasks::sleep(POLL_INTERVAL).await;
        if has_responded(store, incarnation).await? {
            return Ok(true);
        }
        // Not at once, because the last PUTs of a cluster that has just died may still arrive.
        if before.is_none() && tasks::now() >= began + CHALLENGE_INTERVAL {
            before = Some(list().await?);
        }
    }
    // Earlier releases do not respond, but their uploads show.
    let Some(before) = before else { return Ok(false) };
    Ok(list().await?.iter().any(|it| before.binary_search(it).is_err()))
}

/// Has a broker deleted the challenge of [`is_running`]?
pub(super) async fn has_responded(store: &Store, incarnation: u64) -> Result<bool, StoreError> {
    let name = objects::challenge(incarnation);
    Ok(if_readable(retried(|| store.get(&name, 0)).await)?.is_none())
}

pub(super) async fn copy(store: &Store, from: &str, to: &str) -> Result<(), StoreError> {
    match if_readable(retried(|| store.get(from, MAX_BACKUP_BYTES)).await)? {
        Some(content) => retried(|| store.put(to, content.clone())).await,
        None => Ok(()),
    }
}

async fn rename(store: &Store, from: &str, to: &str) -> Result<(), StoreError> {
    copy(store, from, to).await?;
    retried(|| store.delete(from)).await
}

/// The manifests of the segments with records that were produced to the cluster which a restore made in this incarnation.
pub(super) async fn own_segments(store: &Store, incarnation: u64) -> Result<Vec<String>, StoreError> {
    let is_restored = if_readable(store.size(&receipts::name(incarnation, NO_NODE)).await)?.is_some();
    let Some(name) = objects::newest(store, &objects::metadata(incarnation)).await?.filter(|_| is_restored) else {
        return Ok(Vec::new());
    };
    let snapshot = if_readable(objects::read(store, &name, MAX_BACKUP_BYTES, Checkpoint::decode).await)?;
    let records = snapshot.map(|it| it.records).unwrap_or_default();
    let directories = retried(|| store.list_directories("")).await?;
    let topics: BTreeMap<_, _> = directories.iter().filter_map(|it| Some((objects::topic_id_in(it)?, it))).collect();
    let mut found = Vec::new();
    for record in &records {
        let MetadataRecord::Partition(partition) = record else { continue };
        let Some(directory) = topics.get(&partition.topic_id) else { continue };
        let step = metadata::controller::RESTORED_EPOCH_STEP;
        let topic = directory.strip_suffix(&format!("-{}", partition.topic_id)).unwrap_or_default();
        let directory = PartitionId::new(topic, partition.topic_id, partition.partition_id).directory();
        // A restore raises the leader epochs by more than a step, so they tell the clusters' records apart.
        for object in retried(|| store.list(&directory)).await? {
            let Some(path) = object.name.strip_suffix(MANIFEST_SUFFIX) else { continue };
            let Some(manifest) = if_readable(read_manifest(store, path).await)? else { continue };
            if manifest.segment.last_epoch().is_some_and(|it| it / step == partition.leader_epoch / step) {
                found.push(object.name);
            }
        }
    }
    Ok(found)
}

/// Moves an incarnation's objects to where no broker and no restore reads them. Its leader epochs are higher than those
/// of the cluster that continues, so its records would otherwise win. It can be repeated after an interruption.
pub(super) async fn abandon(store: &Store, incarnation: u64) -> Result<(), StoreError> {
    for manifest in own_segments(store, incarnation).await? {
        rename(store, &manifest, &format!("{manifest}{ABANDONED_SUFFIX}")).await?;
    }
    let mut names = Vec::new();
    for directory in [format!("vltava/{incarnation}"), MARKS.to_owned(), receipts::DIRECTORY.to_owned()] {
        let is_shared = directory == MARKS || directory == receipts::DIRECTORY;
        let listed = retried(|| store.list(&directory)).await?.into_iter().map(|it| it.name);
        names.extend(listed.filter(|name| !is_shared || objects::incarnation_in(name) == Some(incarnation)));
    }
    // The lineage keeps the number from being used again, and lets that cluster claim the bucket in its turn.
    names.retain(|name| *name != Lineage::name(incarnation) && *name != objects::challenge(incarnation));
    for name in names {
        rename(store, &name, &name.replacen("vltava", ABANDONED, 1)).await?;
    }
    Ok(())
}
