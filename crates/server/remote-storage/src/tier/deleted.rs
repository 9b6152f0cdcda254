//! Deletes the segments of deleted topics. Their leaders may never return, so this falls to the broker that leads their
//! partition of the catalog.
//!
//! A topic can also be missing from the metadata because this broker is behind, so its deletion needs proof.
//!
//! The catalog is the list of remote segments in `__remote_log_metadata`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conditions::table::store::STORE_CLEANUP_FAILING;
use tiering::{Event, PartitionId};
use types::{Backoff, NO_EPOCH, TimestampMs};

use crate::remote::{CATALOG_TOPIC, Remote, RemoteError};

/// A record of Apache Kafka that is this much older than this process is taken to precede it.
const MAX_CLOCK_SKEW_MS: TimestampMs = 24 * 3_600_000;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// Deletes the remote segments of deleted topics, for the partitions of the catalog that this broker leads.
/// It runs again at each change of the metadata, and at least once in `interval`.
pub(super) async fn run(remote: Arc<Remote>, interval: Duration) {
    let cluster = &remote.logs.cluster;
    let started_ms = remote.logs.clock.now_ms();
    // The topics with remote segments that this process has found in the metadata.
    let mut seen = BTreeSet::new();
    let mut retry = remote.logs.conditions.retry(Backoff::new(MIN_PAUSE, MAX_BACKOFF));

    loop {
        // A cluster that rehearses a restore only reads the object store of another cluster, and must delete nothing
        // there.
        cluster.wait_for(|image| image.topic(CATALOG_TOPIC).is_some() && !remote.is_read_only()).await;
        // The offset is read first, so that the image is at least as new.
        let offset = cluster.published_offset();
        let image = Arc::clone(&cluster.image());

        let seen_before = std::mem::take(&mut seen);
        let mut deleted = Vec::new();
        remote.catalog.each(|number, partition| {
            let topic_id = partition.id.topic_id;
            let exists = image.topic_by_id(topic_id).is_some();
            let was_seen = seen_before.contains(&topic_id);
            // A deleted topic stays in `seen` for as long as the catalog has segments of it.
            if exists || was_seen {
                seen.insert(topic_id);
            }

            // A missing topic was deleted if this broker has seen it, or has read the metadata log past its creation
            // (`created_by`). Apache Kafka's records lack that offset. Their topic counts as deleted if its last
            // segment was copied before this process started, because it then cannot be a new one.
            let is_old = partition.copied_ms < started_ms - MAX_CLOCK_SKEW_MS;
            let has_existed = was_seen || partition.created_by.map_or(is_old, |created_by| created_by <= offset);
            // `number` is the partition of the catalog's topic that has these records. Only its leader deletes.
            let is_led_here =
                remote.logs.partitions.topic(CATALOG_TOPIC).and_then(|topic| topic.partition(number)).is_some()
                    && image.partition(CATALOG_TOPIC, number).is_some_and(|state| state.leader == remote.logs.node);
            if !exists && has_existed && is_led_here {
                deleted.push(partition.id.clone());
            }
        });
        drop(image);

        let mut failure = None;
        for partition in deleted {
            match Box::pin(delete(&remote, &partition)).await {
                Ok(()) => {
                    tracing::info!(directory = partition.directory(), "deleted the remote segments of a deleted topic")
                }
                Err(error) => failure = Some(error),
            }
        }

        if let Some(error) = failure {
            // This raises the condition that reports the failure to operators, and returns the backoff.
            tasks::sleep(retry.passing(STORE_CLEANUP_FAILING.because(error))).await;
            continue;
        }
        retry.succeeded();
        // The pause limits the rate of the scans while the metadata changes often.
        tasks::sleep(MIN_PAUSE).await;
        // Look again when the metadata changes, or after the interval.
        tasks::timeout(interval, cluster.reached(offset + 1)).await;
    }
}

/// Deletes a partition's segments through the catalog, and then all other objects in its directory.
async fn delete(remote: &Remote, partition: &PartitionId) -> Result<(), RemoteError> {
    let all = || {
        remote.catalog.with(partition.key(), |catalog| {
            catalog.all().map(|segment| (segment.clone(), Event::DeleteStarted)).collect()
        })
    };
    // Each call deletes a few segments, and the catalog forgets the partition with its last one. A deleted topic has no
    // leader epoch.
    while let Some(segments) = all()? {
        remote.delete_segments(partition, NO_EPOCH, segments).await?;
    }
    // A PUT can take effect after the deletion of its segment.
    for object in remote.store.list(&partition.directory()).await? {
        remote.store.delete(&object.name).await?;
    }
    Ok(())
}
