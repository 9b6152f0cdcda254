//! The partitions of this node, by topic name and by topic id.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use types::SharedMap;
use types::{Str, Uuid};

use super::{Activity, Partition, StoreContext};
use crate::metrics::TopicCounts;

/// The local replicas of one topic.
#[derive(Debug)]
pub struct Topic {
    name: Arc<str>,
    id: Uuid,
    partitions: ArcSwap<Vec<Option<Arc<Partition>>>>,
    counts: TopicCounts,
}

/// A topic's partitions on this node at one moment, by number.
pub struct LocalReplicas(Guard<Arc<Vec<Option<Arc<Partition>>>>>);

impl LocalReplicas {
    #[inline]
    pub fn get(&self, number: i32) -> Option<&Arc<Partition>> {
        self.0.get(usize::try_from(number).ok()?)?.as_ref()
    }
}

impl Topic {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn id(&self) -> Uuid {
        self.id
    }

    pub fn partition(&self, number: i32) -> Option<Arc<Partition>> {
        self.replicas().get(number).cloned()
    }

    /// For a request that looks up several partitions.
    pub fn replicas(&self) -> LocalReplicas {
        LocalReplicas(self.partitions.load())
    }

    /// Is `flush.ms` or `flush.messages` set for it?
    pub fn has_flush_rule(&self) -> bool {
        // All partitions of a topic have the same options, so the first one stands for them.
        let options = self.partitions.load().iter().flatten().next().map(|partition| partition.log().options());
        // `i64::MAX` is the default of both.
        options.is_some_and(|options| options.flush_ms.min(options.flush_messages) < i64::MAX)
    }

    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.load().iter().flatten().cloned().collect()
    }

    /// Removes replicas that were reassigned to other brokers.
    pub fn remove(&self, removed: &[Arc<Partition>]) {
        let mut all = Vec::clone(&self.partitions.load());
        for partition in removed {
            all.get_mut(partition.number() as usize).map(Option::take);
        }
        self.partitions.store(Arc::new(all));
    }

    /// The topic's produced, fetched and rejected traffic.
    pub fn counts(&self) -> &TopicCounts {
        &self.counts
    }
}

#[derive(Clone, Debug, Default)]
struct Index {
    by_name: SharedMap<Arc<str>, Arc<Topic>>,
    by_id: SharedMap<Uuid, Arc<Topic>>,
}

/// All partitions of the node.
#[derive(Debug, Default)]
pub struct Partitions {
    index: ArcSwap<Index>,
    /// Held while the index is replaced. Requests read it without a lock.
    changing: Mutex<()>,
    version: AtomicU64,
    /// The counters of deleted topics, and of topics without a local replica.
    elsewhere: TopicCounts,
    activity: Arc<Activity>,
    store: Arc<StoreContext>,
}

impl Partitions {
    /// What they share with the tasks of the object store.
    pub fn store(&self) -> &Arc<StoreContext> {
        &self.store
    }

    /// What has happened in any partition.
    pub fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Grows after a topic was added or removed.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.index.load().by_name.get(name).cloned()
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<Arc<Topic>> {
        self.index.load().by_id.get(&id).cloned()
    }

    pub fn topics(&self) -> Vec<Arc<Topic>> {
        self.index.load().by_id.values().cloned().collect()
    }

    pub fn all(&self) -> Vec<Arc<Partition>> {
        let mut all = Vec::new();
        self.for_each(|partition| all.push(partition.clone()));
        all
    }

    /// Visits the partitions of [`Partitions::all`] without collecting them.
    pub fn for_each(&self, mut visit: impl FnMut(&Arc<Partition>)) {
        for topic in self.index.load_full().by_id.values() {
            topic.partitions.load().iter().flatten().for_each(&mut visit);
        }
    }

    /// The counters for a topic without a local replica.
    pub fn elsewhere(&self) -> &TopicCounts {
        &self.elsewhere
    }

    /// The sum of the counters of all topics, including deleted ones. It never decreases.
    pub fn counts_of_all(&self) -> TopicCounts {
        let all = TopicCounts::default();
        // A removal takes the same lock, so each topic is counted exactly once: in the index or in `elsewhere`.
        let _changing = self.changing.lock();
        let index = self.index.load();
        all.add(&self.elsewhere);
        for topic in index.by_id.values() {
            all.add(&topic.counts);
        }
        all
    }

    /// Adds partitions to a topic, and creates the topic's entry if its id is new. A partition replaces any earlier one
    /// with its number.
    pub fn enter(&self, name: &Str, id: Uuid, partitions: Vec<Arc<Partition>>) {
        let _changing = self.changing.lock();
        // The clone is cheap, because a `SharedMap` shares its unchanged parts with its clones.
        let mut index = Index::clone(&self.index.load());
        let topic = match index.by_id.get(&id) {
            Some(topic) => topic.clone(),
            None => {
                let partitions = ArcSwap::default();
                let counts = TopicCounts::default();
                let topic = Arc::new(Topic { name: name.as_str().into(), id, partitions, counts });
                // A deleted topic of the same name may still be here. It stays in `by_id` until `remove`.
                index.by_name.insert(topic.name.clone(), topic.clone());
                index.by_id.insert(id, topic.clone());
                topic
            }
        };

        // Requests read the list without a lock, so a changed copy replaces it. It is indexed by partition number, and
        // has `None` for the partitions without a local replica.
        let mut all = Vec::clone(&topic.partitions.load());
        for partition in partitions {
            let number = partition.number().max(0) as usize;
            if all.len() <= number {
                all.resize(number + 1, None);
            }
            all[number] = Some(partition);
        }

        topic.partitions.store(Arc::new(all));
        self.publish(index);
    }

    /// Removes a deleted topic, and returns it so that the caller can remove its files.
    pub fn remove(&self, id: Uuid) -> Option<Arc<Topic>> {
        let _changing = self.changing.lock();
        let mut index = Index::clone(&self.index.load());
        let topic = index.by_id.remove(&id)?;
        // A new topic may already have the same name.
        if index.by_name.get(topic.name()).is_some_and(|named| named.id == id) {
            index.by_name.remove(topic.name());
        }
        self.publish(index);
        // The topic's counts move to `elsewhere`, so that the broker's totals never decrease.
        self.elsewhere.add(&topic.counts);
        Some(topic)
    }

    fn publish(&self, index: Index) {
        self.index.store(Arc::new(index));
        self.version.fetch_add(1, Ordering::Release);
    }
}
