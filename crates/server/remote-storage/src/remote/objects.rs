//! The objects in the store: the names, downloads and deletion of segments.
//!
//! A segment has three objects: its batches (`.log`), its indexes, and a manifest that describes both. The catalog is
//! the list of all segments in `__remote_log_metadata`.

use std::collections::BTreeSet;
use std::sync::Arc;

use storage::StartState;
use tiering::{Event, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES};
use tiering::{Manifest, PartitionId, RemoteSegment, Sections, State};
use types::LeaderEpoch;

use super::{Remote, RemoteError};

/// Bytes can change on their way, so an object counts as corrupt only after this many downloads.
const DOWNLOADS: usize = 3;
/// The segments of one partition that are deleted, or whose manifests are read, at once.
const MAX_PARALLEL: usize = 32;
/// The check of a segment takes one more permit for each such part, because its indexes grow with it.
const BYTES_PER_PERMIT: u32 = 128 << 20;
/// The permits for the check of a large segment, and for a listing.
const MAX_PERMITS: u32 = 4;

/// Repeats a download whose content is corrupt.
pub(super) async fn download<T, F: Future<Output = Result<T, RemoteError>>>(
    once: impl Fn() -> F,
) -> Result<T, RemoteError> {
    // The last attempt follows the loop, and returns any error.
    for _ in 1..DOWNLOADS {
        match once().await {
            Err(RemoteError::Corrupt { .. }) => {}
            result => return result,
        }
    }
    once().await
}

impl Remote {
    /// Checks that this broker finds a segment in its store.
    /// It verifies the manifest and the indexes, but only the size of the batches. A missing object fails with
    /// `WrongStore`.
    pub(crate) async fn check_stored(
        &self,
        partition: &PartitionId,
        segment: &RemoteSegment,
    ) -> Result<(), RemoteError> {
        let path = self.path(partition, segment)?;
        let checked = async {
            // `checks` limits how many checks and listings run at once.
            let _permit = self.checks.acquire_many((1 + segment.size / BYTES_PER_PERMIT).min(MAX_PERMITS)).await;
            let log = format!("{path}{LOG_SUFFIX}");
            let (indexes, size) = tokio::join!(download(|| self.read_indexes(&path, segment)), self.store.size(&log));
            // The first value of `indexes` is the manifest. `stored` gives a chunk's byte range in the `.log` object.
            // The `.log` object must reach the end of the last chunk that the manifest lists.
            let chunks = indexes?.0.chunks;
            let expected = chunks.stored(chunks.count().saturating_sub(1)).end;
            if size? < expected { Err(RemoteError::corrupt(&log, "it is too short")) } else { Ok(()) }
        };
        // The future is boxed to keep the callers' futures small.
        match Box::pin(checked).await {
            Err(RemoteError::Store(error)) if error.is_not_found() => Err(RemoteError::WrongStore(path.clone())),
            checked => checked,
        }
    }

    /// The name of a segment's objects without the ending.
    pub fn path(&self, partition: &PartitionId, segment: &RemoteSegment) -> Result<String, RemoteError> {
        // Only a segment of Aiven's tiered storage plug-in has a recorded key prefix. If its key is outside this
        // broker's store, the segment counts as missing.
        let Some(prefix) = segment.prefix() else { return Ok(segment.path(partition)) };
        let key = format!("{prefix}{}", segment.path(partition));
        let name = self.config.as_ref().and_then(|config| config.aiven_name(&key)).map(str::to_owned);
        name.ok_or(RemoteError::WrongStore(key))
    }

    async fn read_manifest(&self, path: &str) -> Result<Manifest, RemoteError> {
        let name = format!("{path}{MANIFEST_SUFFIX}");
        Manifest::decode(&self.store.get(&name, MAX_MANIFEST_BYTES).await?)
            .map_err(|error| RemoteError::corrupt(&name, error))
    }

    /// Downloads a segment's manifest and indexes together.
    pub(super) async fn read_indexes(
        &self,
        path: &str,
        segment: &RemoteSegment,
    ) -> Result<(Manifest, Sections), RemoteError> {
        let name = format!("{path}{INDEXES_SUFFIX}");
        let (manifest, indexes) = tokio::join!(self.read_manifest(path), self.store.get(&name, MAX_INDEXES_BYTES));
        let manifest = manifest?;
        if (manifest.segment.id, manifest.segment.size) != (segment.id, segment.size) {
            return Err(RemoteError::corrupt(&format!("{path}{MANIFEST_SUFFIX}"), "it describes another segment"));
        }
        let sections = manifest.sections(&indexes?).map_err(|error| RemoteError::corrupt(&name, error))?;
        Ok((manifest, sections))
    }

    /// The leader epochs and the producers at the end of a segment.
    pub(crate) async fn start_state(
        &self,
        partition: &PartitionId,
        segment: &Arc<RemoteSegment>,
    ) -> Result<StartState, RemoteError> {
        let path = self.path(partition, segment)?;
        // The other sections are the offset index, the time index and the transaction index.
        let (_, [_, _, producers, epochs, _]) = Box::pin(download(|| self.read_indexes(&path, segment))).await?;
        Ok(StartState { offset: segment.end, epochs: epochs.to_vec(), producers: producers.to_vec() })
    }

    /// The paths of a partition's segments that have all their objects in the store.
    /// A path is the name of those objects without its suffix.
    pub(crate) async fn list_paths(&self, partition: &PartitionId) -> Result<BTreeSet<String>, RemoteError> {
        let _permit = self.checks.acquire_many(MAX_PERMITS).await;
        let names: BTreeSet<String> =
            self.store.list(&partition.directory()).await?.into_iter().map(|object| object.name).collect();
        let mut paths: BTreeSet<&str> = names.iter().filter_map(|name| name.strip_suffix(MANIFEST_SUFFIX)).collect();
        paths.retain(|path| {
            [LOG_SUFFIX, INDEXES_SUFFIX].iter().all(|suffix| names.contains(&format!("{path}{suffix}")))
        });
        Ok(paths.into_iter().map(str::to_owned).collect())
    }

    /// The segments of a partition that have all their objects in the store, even if the catalog does not list them.
    /// While the catalog is loading, all their manifests are downloaded.
    pub(crate) async fn list_segments(&self, partition: &PartitionId) -> Result<Vec<Arc<RemoteSegment>>, RemoteError> {
        let mut paths = self.list_paths(partition).await?;
        // The catalog describes the segments that it knows, so only the others need a download of their manifests.
        let mut segments = self.catalog.segments(partition.key()).unwrap_or_default();
        segments.retain(|segment| paths.remove(segment.path(partition).as_str()));
        for paths in Vec::from_iter(paths).chunks(MAX_PARALLEL) {
            let mut reads = Vec::new();
            for path in paths {
                reads.push(download(move || self.read_manifest(path)));
            }
            for manifest in tasks::join_all(reads).await {
                segments.push(Arc::new(manifest?.segment));
            }
        }
        Ok(segments)
    }

    /// Deletes a segment's objects. Without its manifest, a restore ignores the others.
    pub(crate) async fn delete_objects(
        &self,
        partition: &PartitionId,
        segment: &RemoteSegment,
    ) -> Result<(), RemoteError> {
        let path = self.path(partition, segment)?;
        for suffix in [MANIFEST_SUFFIX, INDEXES_SUFFIX, LOG_SUFFIX] {
            self.store.delete(&format!("{path}{suffix}")).await?;
        }
        Ok(())
    }

    /// Deletes the first `MAX_PARALLEL` of these segments; the caller calls it again for the rest. Each comes with the
    /// event that starts its deletion: `DeleteStarted`, or `CopyAborted` for an unfinished copy.
    /// The order is: record the start in the catalog, delete the objects, record the end. The catalog therefore keeps a
    /// segment until its objects are gone. It returns the first failed deletion.
    /// The records name `leader_epoch`, in which this broker leads the partition. It is -1 for a deleted topic.
    pub(crate) async fn delete_segments(
        &self,
        partition: &PartitionId,
        leader_epoch: LeaderEpoch,
        mut segments: Vec<(Arc<RemoteSegment>, Event)>,
    ) -> Result<(), RemoteError> {
        let is_deleting =
            |segment: &RemoteSegment| matches!(self.catalog.state(partition.key(), segment), Ok(Some(State::Deleting)));

        segments.truncate(MAX_PARALLEL);
        // A segment in the state `Deleting` has its start recorded already, by an attempt that did not finish.
        let not_started: Vec<_> = segments.iter().filter(|(segment, _)| !is_deleting(segment)).cloned().collect();
        // Only the cluster that owns the store may delete there, and `owner` fails for any other.
        self.owner().await?;
        self.record(partition, leader_epoch, &not_started).await?;

        // `CopyAborted` has no effect on a copy that has finished meanwhile, so that segment stays.
        segments.retain(|(segment, _)| is_deleting(segment));
        // The write to the catalog may have taken long, so the owner is checked again.
        self.owner().await?;
        let deletions: Vec<_> = segments.iter().map(|(segment, _)| self.delete_objects(partition, segment)).collect();
        let results = tasks::join_all(deletions).await;
        for result in results.iter() {
            self.stats.deletions.count(result);
        }

        let deleted: Vec<_> = segments
            .iter()
            .zip(&results)
            .filter(|(_, result)| result.is_ok())
            .map(|((segment, _), _)| (segment.clone(), Event::DeleteFinished))
            .collect();
        self.record(partition, leader_epoch, &deleted).await?;
        results.into_iter().collect()
    }
}
