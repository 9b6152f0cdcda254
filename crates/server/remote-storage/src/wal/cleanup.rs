//! Deletes what a restore would otherwise leave in the bucket: the objects of topics that the old cluster deleted last,
//! and its backups, which have its credentials.
//!
//! A topic that the metadata lacks may also be newer than the backup. So a marker object records each deletion.
//!
//! The *incarnation* is a number that rises with each restore or claim of the bucket. `Wal::incarnation` fails unless
//! the cluster has owned the bucket within the given time, so it precedes each deletion.

use std::sync::atomic::Ordering;

use metadata::ClusterImage;

use super::objects::{self, DELETED, MAX_REQUESTS_IN_FLIGHT};
use super::sweeper::delete_all;
use super::{Failure, OWNER_LEASE, Wal, is_tiered};

impl Wal {
    /// Writes a marker for each tiered topic that `before` has and `image` lacks.
    /// Precedes the backup of an image.
    pub(super) async fn mark_deleted_topics(&self, before: &ClusterImage, image: &ClusterImage) -> Result<(), Failure> {
        // Every topic has a partition 0.
        let is_deleted = |id| image.topic_by_id(id).is_none() && is_tiered(before, (id, 0));
        let deleted = before.topics().filter(|topic| is_deleted(topic.id));
        let markers: Vec<String> = deleted.map(|topic| format!("{DELETED}/{}-{}", topic.name, topic.id)).collect();
        for some in markers.chunks(MAX_REQUESTS_IN_FLIGHT) {
            let writes: Vec<_> = some.iter().map(|name| self.store.put(name, Default::default())).collect();
            tasks::join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
            self.needs_cleanup.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Deletes the marked topics and the earlier backups, if there may be any.
    pub(super) async fn clean_up(&self) -> Result<(), Failure> {
        if !self.needs_cleanup.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let topics = self.delete_marked_topics().await;
        // The second step runs even if the first has failed.
        let result = topics.and(self.delete_earlier_backups().await);
        // Try again later unless everything is done.
        self.needs_cleanup.fetch_or(!matches!(result, Ok(true)), Ordering::Relaxed);
        result.map(drop)
    }

    async fn delete_marked_topics(&self) -> Result<(), Failure> {
        self.incarnation(OWNER_LEASE).await?;
        for marker in self.store.list(DELETED).await? {
            // The marker's name ends with the name of the topic's directory.
            let directory = marker.name.rsplit('/').next().unwrap_or_default();
            // A restore from an older backup brings a topic back.
            if objects::topic_id_in(directory).is_some_and(|id| self.logs.cluster.image().topic_by_id(id).is_none()) {
                self.delete_directory(directory).await?;
                self.store.delete(&marker.name).await?;
            }
        }
        Ok(())
    }

    /// Deletes the backups of earlier incarnations, and returns true once none is left.
    /// Returns false while they are needed, because this cluster has written no backup of its own.
    async fn delete_earlier_backups(&self) -> Result<bool, Failure> {
        let incarnation = self.incarnation(OWNER_LEASE).await?;
        // Incarnation 0 is the first, so there is no earlier one.
        if incarnation == 0 {
            return Ok(true);
        }
        let directory = objects::metadata(incarnation);
        // This directory has the incarnation's metadata backups, as numbered versions. `newest` and `version` return
        // object names. Version 0 is the snapshot that the restore has written, so it does not count.
        if objects::newest(&self.store, &directory)
            .await?
            .is_none_or(|newest| newest == objects::version(&directory, 0))
        {
            return Ok(false);
        }
        for earlier in 0..incarnation {
            // These are all directories of that incarnation except the one with the records of diskless topics.
            for directory in objects::backup_directories(&self.store, earlier).await? {
                self.delete_directory(&directory).await?;
            }
        }
        Ok(true)
    }

    async fn delete_directory(&self, directory: &str) -> Result<(), Failure> {
        let names: Vec<String> = self.store.list(directory).await?.into_iter().map(|object| object.name).collect();
        for some in names.chunks(MAX_REQUESTS_IN_FLIGHT) {
            self.incarnation(OWNER_LEASE).await?;
            delete_all(&self.store, some).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}
