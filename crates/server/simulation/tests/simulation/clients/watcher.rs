//! Reads all partitions repeatedly, and passes the results to the history for checking.

use std::collections::BTreeMap;

use types::Offset;

use super::{Client, Worker, committer, reader};
use crate::history::NamedPartition;
use crate::script::Deed;

/// The reader.
pub(crate) struct Watcher {
    client: Client,
    places: Vec<NamedPartition>,
    /// Each group with the number of partitions that it reads.
    groups: &'static [(&'static str, i32)],
    positions: BTreeMap<(NamedPartition, bool), Offset>,
}

impl Worker for Watcher {
    async fn work(&mut self, seed: u64, deed: Deed) {
        if let Deed::Watch = deed {
            self.watch(seed).await;
        }
    }
}

impl Watcher {
    pub(crate) fn new(client: Client, places: Vec<NamedPartition>, groups: &'static [(&'static str, i32)]) -> Watcher {
        Watcher { client, places, groups, positions: BTreeMap::new() }
    }

    /// Reads some pages, and fetches the committed offsets of some groups.
    async fn watch(&mut self, seed: u64) {
        self.client.reseed(seed);
        for _ in 0..6 {
            let place = self.places[self.client.below(self.places.len() as u64) as usize].clone();
            let committed = self.client.below(3) > 0;
            self.look(&place, committed).await;
        }
        let (group, partitions) = self.groups[self.client.below(self.groups.len() as u64) as usize];
        let partition = self.client.below(partitions as u64) as i32;
        committer::recall(&mut self.client, group, partition).await;
    }

    /// Returns true if the response had the partition's high watermark.
    async fn look(&mut self, place: &NamedPartition, committed: bool) -> bool {
        let position = self.positions.entry((place.clone(), committed)).or_insert(0);
        match reader::fetch(&mut self.client, place, *position, committed).await {
            Some(page) => {
                *position = page.next;
                self.client.history.lock().read(place, &page);
                page.high_watermark >= 0
            }
            // The log may now end earlier, because a power cut can lose unacknowledged records.
            None => {
                *position = 0;
                false
            }
        }
    }

    /// Reads from every partition once more.
    pub(crate) async fn look_at_all(&mut self) {
        for place in self.places.clone() {
            // The cached leader epoch may be old, and the object store keeps failing now and then.
            while !self.look(&place, true).await {
                self.client.back_off().await;
            }
        }
    }
}
