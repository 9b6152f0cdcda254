//! The objects in the store: its owner, and the names, downloads and deletion of segments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use storage::StartState;
use store::ErrorKind;
use tiering::{Event, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES};
use tiering::{Lineage, Manifest, Owner, PartitionId, Sections, Segment, State};
use types::LeaderEpoch;

use super::{CATALOG_TOPIC, Remote, RemoteError};

/// All partitions share one check of the owner for this long.
const OWNER_CHECK_LIFETIME: Duration = Duration::from_secs(1);
/// Bytes can change on their way, so an object counts as corrupt only after this many downloads.
const DOWNLOADS: usize = 3;
/// The segments of one partition that are deleted, or whose manifests are read, at once.
const MAX_PARALLEL: usize = 32;

/// Repeats a download whose content is corrupt.
pub(super) async fn download<T, F: Future<Output = Result<T, RemoteError>>>(
    once: impl Fn() -> F,
) -> Result<T, RemoteError> {
    for _ in 1..DOWNLOADS {
        match once().await {
            Err(RemoteError::Corrupt { .. }) => {}
            result => return result,
        }
    }
    once().await
}

impl Remote {
    /// Checks that the store belongs to this cluster. A store without an owner is claimed.
    pub async fn owner(&self) -> Result<Owner, RemoteError> {
        let (called, mut last) = (tasks::now(), self.owner.lock().await);
        if let Some((_, result)) = last.as_ref().filter(|it| called < it.0) {
            return result.clone();
        }
        let began = tasks::now();
        let result = Box::pin(download(|| self.read_owner())).await;
        match &result {
            Err(error @ (RemoteError::Foreign(_) | RemoteError::Reformatted)) => {
                self.note_problem(error);
                if !self.stats.is_foreign.swap(true, Ordering::Relaxed) {
                    tracing::error!("{error}");
                }
            }
            Err(_) => {}
            Ok(_) => self.stats.is_foreign.store(false, Ordering::Relaxed),
        }
        *last = Some((if result.is_ok() { began + OWNER_CHECK_LIFETIME } else { tasks::now() }, result.clone()));
        result
    }

    async fn read_owner(&self) -> Result<Owner, RemoteError> {
        self.logs.cluster.reached(0).await;
        let content = self.read_or_claim(Owner::NAME, Owner::new(&self.cluster_id, 0).encode()).await?;
        let owner = Owner::decode(&content).map_err(|error| RemoteError::corrupt(Owner::NAME, error))?;
        if owner.cluster_id != self.cluster_id.as_str() {
            return Err(RemoteError::Foreign(owner.cluster_id));
        }
        if !self.is_descendant.load(Ordering::Relaxed) {
            self.check_lineage(&Lineage::name(owner.incarnation)).await?;
            self.is_descendant.store(true, Ordering::Relaxed);
        }
        Ok(owner)
    }

    async fn check_lineage(&self, name: &str) -> Result<(), RemoteError> {
        let cluster = &self.logs.cluster;
        let own = Lineage::new(cluster.origin(), cluster.image().topics().map(|it| (it.name.as_str(), it.id)));
        let stored = Lineage::decode(&self.read_or_claim(name, own.encode()).await?)
            .map_err(|error| RemoteError::corrupt(name, error))?;
        if !stored.admits(own.origin, |id| cluster.image().topic_by_id(id).is_some()) {
            return Err(RemoteError::Reformatted);
        }
        if own.origin.is_some() && own.origin != stored.origin {
            self.store.put(name, own.encode()).await?;
        }
        Ok(())
    }

    /// Reads an object, which gets this content if it does not exist.
    async fn read_or_claim(&self, name: &str, content: bytes::Bytes) -> Result<bytes::Bytes, RemoteError> {
        match self.store.get(name, Owner::MAX_BYTES).await {
            // The store was emptied or unmounted, with the backup and the WAL objects that this process relies on.
            Err(error) if error.is_not_found() && self.is_descendant.load(Ordering::Relaxed) => {
                let error = RemoteError::WrongStore(name.to_owned());
                self.note_problem(&error);
                return Err(error);
            }
            Err(error) if error.is_not_found() => self.check_has_segments().await?,
            read => return Ok(read?),
        }
        match self.store.create(name, content).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(self.store.get(name, Owner::MAX_BYTES).await?),
        }
    }

    /// A mistyped URL looks like a new store, unless the catalog has segments.
    async fn check_has_segments(&self) -> Result<(), RemoteError> {
        if self.logs.cluster.image().topic(CATALOG_TOPIC).is_none() {
            return Ok(());
        }
        self.catalog.wait_for(|| self.catalog.is_loaded()).await?;
        let mut sample = None;
        self.catalog.each(|_, partition| {
            if sample.is_none() && self.logs.cluster.image().topic_by_id(partition.id.topic_id).is_some() {
                sample = partition.finished().max_by_key(|it| it.end).map(|segment| (partition.id.clone(), segment));
            }
        });
        let Some((partition, segment)) = sample else { return Ok(()) };
        self.check_stored(&partition, &segment).await
    }

    /// Checks that this broker finds a segment in its store.
    pub(crate) async fn check_stored(&self, partition: &PartitionId, segment: &Segment) -> Result<(), RemoteError> {
        let path = self.path(partition, segment)?;
        let checked = async {
            let _permit = self.checks.acquire().await;
            let chunks = download(|| self.read_indexes(&path, segment)).await?.0.chunks;
            let (log, expected) = (format!("{path}{LOG_SUFFIX}"), chunks.stored(chunks.count().saturating_sub(1)).end);
            if self.store.size(&log).await? < expected {
                Err(RemoteError::corrupt(&log, "it is too short"))
            } else {
                Ok(())
            }
        };
        match Box::pin(checked).await {
            Err(RemoteError::Store(error)) if error.is_not_found() => Err(RemoteError::WrongStore(path.clone())),
            checked => checked,
        }
    }

    /// The name of a segment's objects without the ending.
    pub fn path(&self, partition: &PartitionId, segment: &Segment) -> Result<String, RemoteError> {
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
        segment: &Segment,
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
        segment: &Arc<Segment>,
    ) -> Result<StartState, RemoteError> {
        let path = self.path(partition, segment)?;
        let (_, [_, _, producers, epochs, _]) = Box::pin(download(|| self.read_indexes(&path, segment))).await?;
        Ok(StartState { offset: segment.end, epochs: epochs.to_vec(), producers: producers.to_vec() })
    }

    /// The paths of a partition's segments that have all their objects in the store.
    pub(crate) async fn list_paths(&self, partition: &PartitionId) -> Result<BTreeSet<String>, RemoteError> {
        let _permit = self.checks.acquire().await;
        let names: BTreeSet<String> =
            self.store.list(&partition.directory()).await?.into_iter().map(|it| it.name).collect();
        let mut paths: BTreeSet<&str> = names.iter().filter_map(|name| name.strip_suffix(MANIFEST_SUFFIX)).collect();
        paths.retain(|path| {
            [LOG_SUFFIX, INDEXES_SUFFIX].iter().all(|suffix| names.contains(&format!("{path}{suffix}")))
        });
        Ok(paths.into_iter().map(str::to_owned).collect())
    }

    /// The segments with those paths.
    pub(crate) async fn list_segments(&self, partition: &PartitionId) -> Result<Vec<Arc<Segment>>, RemoteError> {
        let mut paths = self.list_paths(partition).await?;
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
    pub(crate) async fn delete_objects(&self, partition: &PartitionId, segment: &Segment) -> Result<(), RemoteError> {
        let path = self.path(partition, segment)?;
        for suffix in [MANIFEST_SUFFIX, INDEXES_SUFFIX, LOG_SUFFIX] {
            self.store.delete(&format!("{path}{suffix}")).await?;
        }
        Ok(())
    }

    /// Deletes the first few of these segments, each of which comes with the event that starts its deletion.
    pub(crate) async fn delete_segments(
        &self,
        partition: &PartitionId,
        leader_epoch: LeaderEpoch,
        mut segments: Vec<(Arc<Segment>, Event)>,
    ) -> Result<(), RemoteError> {
        let is_deleting = |it: &Segment| matches!(self.catalog.state(partition.key(), it), Ok(Some(State::Deleting)));
        segments.truncate(MAX_PARALLEL);
        let new: Vec<_> = segments.iter().filter(|it| !is_deleting(&it.0)).cloned().collect();
        self.owner().await?;
        self.record(partition, leader_epoch, &new).await?;
        segments.retain(|it| is_deleting(&it.0));
        self.owner().await?;
        let deletions: Vec<_> = segments.iter().map(|it| self.delete_objects(partition, &it.0)).collect();
        let results = tasks::join_all(deletions).await;
        results.iter().for_each(|result| self.stats.deletions.count(result));
        let deleted: Vec<_> = segments
            .iter()
            .zip(&results)
            .filter(|it| it.1.is_ok())
            .map(|it| (it.0.0.clone(), Event::DeleteFinished))
            .collect();
        self.record(partition, leader_epoch, &deleted).await?;
        results.into_iter().collect()
    }
}
