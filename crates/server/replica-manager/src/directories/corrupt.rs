//! Logs that are corrupt and out of use, until they are replaced or deleted.

use std::path::Path;

use storage::StorageError;
use types::{TopicPartition, Uuid};

use super::{Directories, LogPlacement};
use crate::partition::Partition;

impl Directories {
    /// The number of logs that were found corrupt at startup.
    pub fn damaged_count(&self) -> usize {
        self.damaged.lock().len()
    }

    /// Returns true if this partition's log was found corrupt at startup. It exists, but must not be read or written.
    pub fn is_damaged(&self, topic: &str, partition: i32) -> bool {
        let damaged = self.damaged.lock();
        !damaged.is_empty() && damaged.contains_key(&TopicPartition::new(topic, partition))
    }

    /// The logs that are corrupt and out of use, each with its directory, in order.
    pub fn damaged_paths(&self) -> Vec<(TopicPartition, std::path::PathBuf)> {
        let path = |name: &TopicPartition, index| Some(self.at(index)?.path().join(name.to_string()));
        let damaged = self.damaged.lock();
        let mut all: Vec<_> = damaged.iter().filter_map(|(name, &at)| Some((name.clone(), path(name, at)?))).collect();
        all.sort_unstable();
        all
    }

    /// The partitions whose logs are corrupt and out of use, in order.
    pub fn damaged(&self) -> Vec<TopicPartition> {
        let mut names: Vec<_> = self.damaged.lock().keys().cloned().collect();
        names.sort_unstable();
        names
    }

    /// Takes a corrupt log out of use and keeps its files under another name.
    pub fn set_aside(&self, partition: &Partition) {
        let name = partition.log().partition();
        let index = partition.directory();
        // The log is listed as replaced first, so that an election knows that its files may have more records than the
        // new log.
        let listed = self.replaced.add(&self.all.all()[index], name, Some(partition.log_end()));
        match listed.and_then(|()| partition.log().rename_as_stray()) {
            Ok(kept) => {
                log_replaced(name, &kept);
                // This releases the log's name and removes its checkpointed offsets.
                self.forget(index, std::slice::from_ref(name));
            }
            Err(error) => {
                tracing::error!(%partition, %error, "cannot rename the directory of a corrupt log");
                // The name is still taken, so the log stays offline like one that was corrupt at startup.
                self.damaged.lock().insert(name.clone(), index);
            }
        }
    }

    /// Removes a log from the lists of corrupt and incomplete logs. `usable` has the incomplete logs that can be served
    /// as they are if no replica has a whole log.
    pub(super) fn forget_damaged(&self, name: &TopicPartition) {
        self.damaged.lock().remove(name);
        self.incomplete_ends.lock().remove(name);
        self.usable.lock().remove(name);
    }

    /// Deletes a corrupt log if `is_gone` holds for its topic id, or if the startup has read the deletion of its topic.
    /// Otherwise the log is set aside, unless the metadata has a topic of this name (`has_topic`).
    pub fn release_damaged(&self, name: &TopicPartition, has_topic: bool, is_gone: impl Fn(Uuid) -> bool) {
        let index = self.damaged.lock().get(name).copied();
        let Some(directory) = index.and_then(|index| self.at(index)) else { return };
        let topic_id = directory.topic_id_of(name);

        let released = if is_gone(topic_id) || self.deleted_topics.lock().contains(&topic_id) {
            tracing::info!(partition = %name, "deleting a corrupt log that was deleted or reassigned");
            // `later` removes the files after a delay that lets readers finish.
            directory.delete_offline(name).map(|removal| self.later(removal))
        // If another log with this name is loaded, the corrupt one stays, because it is unknown which of the two is
        // newer.
        } else if !has_topic && !self.loaded.lock().contains_key(name) {
            directory.rename_as_stray(name).map(|kept| {
                tracing::warn!(
                    partition = %name, %topic_id, kept = %kept.display(),
                    "set aside a corrupt log: its topic is not in the cluster metadata"
                );
            })
        } else {
            return;
        };

        match released {
            Ok(()) => {
                self.forget_damaged(name);
                // `replaced` lists the replicas that have not rejoined the ISR since their log was set aside.
                self.replaced.remove(name);
            }
            Err(error) => tracing::error!(partition = %name, %error, "cannot remove a corrupt log"),
        }
    }

    /// Renames a corrupt log, so that a new log can take its name. With `place.is_new`, the new log belongs to a new
    /// topic with the same name, and otherwise the replica is fetched again from its leader. An incomplete log, which
    /// lacks a closed segment, counts as corrupt here.
    pub(super) fn make_way_for(&self, name: &TopicPartition, place: LogPlacement) -> Result<(), StorageError> {
        // `damaged` has the index of each corrupt log's directory. A log that is not listed needs no renaming.
        let index = self.damaged.lock().get(name).copied();
        if let Some(directory) = index.and_then(|index| self.at(index)) {
            // Until the replica is in the ISR again, an election must know that the old log may have more records,
            // which `replaced` records. Only an incomplete log has a known end.
            if !place.is_new {
                // With `None` as the end, the old log counts as holding any offset.
                self.replaced.add(
                    directory,
                    name,
                    self.incomplete_end(&name.topic, name.partition).map(|end| end.offset),
                )?;
            }

            // A stray is a directory that the broker keeps but does not serve. `kept` is its path.
            let kept = directory.rename_as_stray(name)?;
            if place.is_new {
                tracing::warn!(partition = %name, kept = %kept.display(), "set aside a corrupt log of an earlier topic with the same name");
            } else if let Some(end) = self.incomplete_end(&name.topic, name.partition) {
                tracing::warn!(
                    partition = %name, kept = %kept.display(),
                    "replacing an incomplete replica with a copy from its leader; the old files are deleted once the \
                     replica has the same batches"
                );
                // This writes a marker file, which permits that deletion.
                if let Err(error) = directory.mark_replaced(&kept, end.offset) {
                    tracing::warn!(partition = %name, %error, "the old files stay until an operator deletes them");
                }
            } else {
                log_replaced(name, &kept);
            }
        }

        // `usable` has the incomplete logs that can be served as they are if no replica has a whole log.
        self.usable.lock().remove(name);
        self.damaged.lock().remove(name);
        Ok(())
    }
}

fn log_replaced(partition: &TopicPartition, kept: &Path) {
    tracing::warn!(
        %partition, kept = %kept.display(),
        "replacing a corrupt replica with a copy from its leader; delete the old files when the replica is in the ISR"
    );
}
