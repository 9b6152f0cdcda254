//! Lets an empty tiered partition have a leader while the store is down.
//!
//! After a restart, an empty log looks like a lost one, and only the bucket tells them apart. So the file
//! `vltava-empty` in each log directory lists the replicas that were empty while they were in the ISR. Such a replica
//! leads without the store if `__remote_log_metadata` has no segment for it either. A diskless one waits, because its
//! records reach the bucket before any fsync. In mode `always` it leads too, because only the ISR has acknowledged
//! them.
//!
//! In mode `always` (`vltava.diskless.direct`), followers fetch records without waiting for their upload.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use config::DirectMode;
use replica_manager::partition::Tiered;
use tiering::wal::Key;

use super::{Elected, decode_keys, encode_keys};
use crate::wal::{Failure, Wal, is_diskless};

const FILE: &str = "vltava-empty";
const INTERVAL: Duration = Duration::from_secs(2);

/// The content of the files, by the index of their log directory.
type Listed = Vec<BTreeSet<Key>>;

impl Wal {
    /// Keeps the files current, and lets the listed replicas lead while the store fails.
    pub(in crate::wal) async fn keep_empty_replicas_listed(self: Arc<Self>) {
        let directories = self.logs.directories.clone();
        let read = move || {
            let all = (0..).map_while(|index| directories.at(index));
            Ok(all.map(|directory| decode_keys(&directory.read_cache(FILE).unwrap_or_default())).collect())
        };
        let Ok(mut listed): Result<Listed, _> = self.blocking(read).await else { return };
        loop {
            let offset = self.logs.cluster.published_offset();
            let is_settled = self.update_lists(&mut listed).await;
            // While the store works, the normal rebuild shows that the bucket has nothing.
            if self.store.failure().is_some() {
                self.lead_empty_replicas(&listed).await;
            }
            tasks::sleep(INTERVAL).await;
            if is_settled {
                // This waits for the next change of the metadata.
                self.logs.cluster.reached(offset + 1).await;
            }
        }
    }

    /// Rewrites the file of each log directory whose empty replicas have changed, and updates `listed` to match.
    /// Returns true if only a change of the metadata can change the lists, so that the caller need not poll.
    async fn update_lists(&self, listed: &mut Listed) -> bool {
        let mut empty = vec![BTreeSet::new(); listed.len()];
        let mut is_settled = true;
        self.logs.partitions.for_each(|partition| {
            if !partition.log().is_tiered() || partition.log_end() > 0 {
                return;
            }
            // An append can end the emptiness at any time.
            is_settled = false;
            let index = partition.directory();
            // A replica is confirmed once it has been in the ISR of a live leader since this process started, which
            // shows that it is empty and not lost. One that is already listed stays listed while it is empty.
            if listed.get(index).is_some_and(|keys| partition.is_confirmed() || keys.contains(&partition.key())) {
                empty[index].insert(partition.key());
            }
        });

        for (index, keys) in empty.into_iter().enumerate() {
            let directory = self.logs.directories.at(index).filter(|directory| directory.failure().is_none()).cloned();
            let Some(directory) = directory.filter(|_| keys != listed[index]) else { continue };
            let text = encode_keys(&keys);
            let write = move || {
                let written = directory.disk().write_durably(&directory.path().join(FILE), text.as_bytes());
                written.map_err(|error| Failure::Local(error.to_string()))
            };
            match self.blocking(write).await {
                Ok(()) => listed[index] = keys,
                // The next round tries again. The log directory reports its own failures.
                Err(_) => is_settled = false,
            }
        }
        is_settled
    }

    /// Lets the elected replicas lead that wait for a rebuild from the bucket, but never had records.
    async fn lead_empty_replicas(&self, listed: &Listed) {
        let pending: Vec<Elected> = self.rebuilds.pending.lock().values().map(|(elected, _)| elected.clone()).collect();
        for elected in pending {
            let partition = &elected.partition;
            let key = partition.key();
            // A diskless replica outside mode `always` must wait, because its records can be in the bucket alone.
            // `announced` returns the published metadata offset and its image.
            let is_direct = Tiered::of(partition).state().rules.lock().remote.direct == DirectMode::Always;
            if !listed.get(partition.directory()).is_some_and(|keys| keys.contains(&key))
                || (is_diskless(&self.logs.cluster.announced().1, key) && !is_direct)
            {
                continue;
            }

            // Only an up-to-date catalog of the remote segments can show that there are none. Without it, the later
            // replicas wait for the next attempt too.
            if !matches!(tasks::timeout(INTERVAL, Box::pin(self.remote.catch_up(key))).await, Some(Ok(()))) {
                return;
            }
            let has_no_segment = matches!(self.remote.catalog.with(key, |_| ()), Ok(None));
            // An unfinished rebuild has started to write this log, so its emptiness proves nothing.
            if has_no_segment && partition.log_end() == 0 && !self.rebuilds.is_unfinished(partition) {
                tracing::info!(%partition, "leading without the object store, because the partition never had records");
                self.rebuilds.finish(&elected);
                self.rebuilds.changed.notify_one();
            }
        }
    }
}
