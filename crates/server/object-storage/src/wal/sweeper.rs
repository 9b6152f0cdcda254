//! Deletes the WAL objects whose sections are all tiered, deleted or truncated.
//!
//! The sweeper decides by the marks in the bucket, which a rebuild reads too. Each broker sweeps its own objects, and
//! the first active one also those of absent brokers and earlier incarnations.

use std::collections::BTreeMap;
use std::sync::Arc;

use store::Store;
use tiering::wal::{Key, ObjectId};
use types::{LeaderEpoch, Offset, canary};

use super::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use super::{Failure, OWNER_LEASE, Wal, first_active_broker, is_tiered};

/// The memory that remembering one object takes.
const REMEMBERED_BYTES: usize = 128;

/// A section that keeps its object. The directory is read again only when this section is no longer needed.
#[derive(Clone, Copy)]
struct Needed {
    key: Key,
    leader_epoch: LeaderEpoch,
    next: Offset,
    metadata_offset: Offset,
}

impl Wal {
    pub(super) async fn keep_sweeping(self: Arc<Self>) {
        let (mut remembered, mut idle_at) = (BTreeMap::new(), None);
        loop {
            tasks::sleep(self.interval("vltava.backup.offsets.interval.ms")).await;
            let state = Some((self.counts.objects.value(), self.logs.cluster.image().brokers().clone()));
            if idle_at == state {
                continue;
            }
            match self.sweep(&mut remembered).await {
                Ok(found) => idle_at = state.filter(|_| found == 0),
                Err(error) => tracing::debug!(%error, "cannot delete WAL objects; retrying"),
            }
        }
    }

    /// Returns the number of objects that it has found.
    async fn sweep(&self, remembered: &mut BTreeMap<ObjectId, Needed>) -> Result<usize, Failure> {
        let (store, node, incarnation) = (&self.store, self.logs.node, self.incarnation(OWNER_LEASE).await?);
        let (offset, image) = self.logs.cluster.announced();
        let mut directories = vec![format!("{}/{node}", objects::wal(incarnation))];
        if first_active_broker(&image) == Some(node) {
            let brokers = store.list_directories(&objects::wal(incarnation)).await?;
            let is_absent = |name: &String| {
                name.rsplit('/').next().and_then(|id| id.parse().ok()).is_some_and(|id| !image.is_active(id))
            };
            directories.extend(brokers.into_iter().filter(is_absent).chain((0..incarnation).map(objects::wal)));
        }
        let mut listed = objects::list_wal(store, directories).await?;
        let found = listed.len();
        if found == 0 {
            remembered.clear();
            return Ok(0);
        }
        // A rebuild writes its `keep` object before its first mark.
        let (marks, kept) = (objects::read_all_marks(store).await?.0, objects::list_kept(store).await?);
        let is_needed = |id: &ObjectId, it: &Needed| {
            let is_dropped =
                (id.incarnation < incarnation || it.metadata_offset <= offset) && !is_tiered(&image, it.key);
            let is_kept = kept.iter().any(|(key, epoch)| *key == it.key && it.leader_epoch < *epoch);
            let next = it.next - Offset::from(canary::planted("sweeps-untiered-records"));
            is_kept || !(is_dropped || marks.get(&it.key).is_some_and(|mark| mark.supersedes(it.leader_epoch, next)))
        };
        remembered.retain(|id, it| is_needed(id, it) && listed.binary_search_by_key(id, |it| it.0).is_ok());
        listed.retain(|(id, _)| !remembered.contains_key(id));
        let capacity = self.downloads.budget.limit() / 2 / REMEMBERED_BYTES;
        for some in listed.chunks(MAX_REQUESTS_IN_FLIGHT) {
            let (mut unneeded, directories) = (Vec::new(), objects::read_directories(store, some).await);
            for ((id, _), directory) in some.iter().zip(directories) {
                let Some(directory) = objects::if_readable(directory)? else { continue };
                // The smallest section is of the slowest partition, whose segment is probably tiered last.
                let (metadata_offset, mut sections) = (directory.metadata_offset, directory.sections);
                sections.sort_by_key(|it| it.reference.length);
                let mut all = sections.iter().map(|it| Needed {
                    key: it.key,
                    leader_epoch: it.leader_epoch,
                    next: it.next,
                    metadata_offset,
                });
                match all.find(|it| is_needed(id, it)) {
                    Some(needed) => remembered.extend((remembered.len() < capacity).then_some((*id, needed))),
                    None => unneeded.push(id.to_string()),
                }
            }
            self.incarnation(OWNER_LEASE).await?;
            self.counts.swept.add(delete_all(store, &unneeded).await as u64);
        }
        Ok(found)
    }
}

/// Returns how many were deleted. The next round finds the others again.
async fn delete_all(store: &Store, names: &[String]) -> usize {
    let requests: Vec<_> = names.iter().map(|name| store.delete(name)).collect();
    tasks::join_all(requests).await.into_iter().flatten().count()
}
