//! `MetadataCache`: the read-only view of the published metadata (Kafka's metadata cache).
//!
//! The publisher is the task that applies the metadata log to this node. For each new image, it calls `begin_applying`,
//! acts on the image, for example by creating replicas, and then publishes it with `show` and `announce`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use metadata::ClusterImage;
use metadata::features::KRAFT_VERSION;
use metadata::image::FeatureRange;
use parking_lot::Mutex;
use tasks::Watched;
use tokio::time::Instant;
use types::{NO_OFFSET, NodeId, Offset, Str, Uuid};

/// The metadata that this node has applied. Clones are the same view.
#[derive(Clone, Debug)]
pub struct MetadataCache(Arc<Published>);

#[derive(Debug)]
struct Published {
    /// The last published image.
    image: ArcSwap<ClusterImage>,
    /// The image that the publisher is acting on, or else the published one.
    newest_image: ArcSwap<ClusterImage>,
    /// The offset of the last published record, for which tasks can wait.
    offset: Watched<Offset>,
    /// That offset and its image as one consistent pair. `image` alone changes before `offset` does.
    announced: Mutex<(Offset, Arc<ClusterImage>)>,
    /// The offset of `newest_image`.
    applying: AtomicI64,
    /// The checksum of the metadata log's first batch.
    origin: Mutex<Option<u64>>,
    kraft_version: AtomicI16,
    broker_epoch: AtomicI64,
    supported: Vec<FeatureRange>,
    /// When each registered broker was last fenced or began a controlled shutdown.
    departures: Mutex<BTreeMap<NodeId, Instant>>,
}

impl MetadataCache {
    /// An empty view, as before the node has read any metadata or registered. It supports these feature levels.
    pub fn new(supported: Vec<FeatureRange>) -> MetadataCache {
        MetadataCache(Arc::new(Published {
            image: ArcSwap::from_pointee(ClusterImage::new()),
            newest_image: ArcSwap::from_pointee(ClusterImage::new()),
            offset: Watched::new(NO_OFFSET),
            announced: Mutex::new((NO_OFFSET, Arc::default())),
            applying: AtomicI64::new(NO_OFFSET),
            origin: Mutex::default(),
            kraft_version: AtomicI16::new(0),
            broker_epoch: AtomicI64::new(-1),
            supported,
            departures: Mutex::default(),
        }))
    }

    /// The last published image.
    pub fn image(&self) -> arc_swap::Guard<Arc<ClusterImage>> {
        self.0.image.load()
    }

    /// The image that the node is acting on, or else the published one. It explains why a replica has just gone, but
    /// the replicas that it adds may not exist yet.
    pub fn newest_image(&self) -> arc_swap::Guard<Arc<ClusterImage>> {
        self.0.newest_image.load()
    }

    /// The offset of the last published record; -1 until the node has caught up with the metadata log.
    pub fn published_offset(&self) -> Offset {
        self.0.offset.get()
    }

    /// The offset of the last record that may have had an effect on this node.
    pub fn applying_offset(&self) -> Offset {
        self.0.applying.load(Ordering::Acquire)
    }

    /// The checksum of the metadata log's first batch, if it is known.
    pub fn origin(&self) -> Option<u64> {
        *self.0.origin.lock()
    }

    /// The publisher, which applies the metadata log to this node, calls this before it acts on an image. `origin` is
    /// the checksum of that log's first batch.
    pub fn begin_applying(&self, image: Arc<ClusterImage>, offset: Offset, origin: Option<u64>) {
        self.0.newest_image.store(image);
        *self.0.origin.lock() = origin;
        self.0.applying.store(offset, Ordering::Release);
    }

    /// The published offset with exactly its image.
    pub fn announced(&self) -> (Offset, Arc<ClusterImage>) {
        self.0.announced.lock().clone()
    }

    /// Returns when the record at this offset is published.
    pub async fn reached(&self, offset: Offset) {
        self.0.offset.wait_for(|&published| published >= offset).await;
    }

    /// Returns when the published image passes the test.
    pub async fn wait_for(&self, mut test: impl FnMut(&ClusterImage) -> bool) {
        self.0.offset.wait_for(|_| test(&self.image())).await;
    }

    /// Is a reassignment adding this broker to a partition?
    pub fn is_adding(&self, broker: NodeId, topic_id: Uuid, number: i32) -> bool {
        let image = self.image();
        let partition = image.topic_by_id(topic_id).and_then(|topic| topic.partitions.get(&number));
        partition.is_some_and(|partition| partition.adding_replicas.contains(&broker))
    }

    /// True if the broker stopped being active within this time.
    pub fn left_within(&self, broker: NodeId, time: Duration) -> bool {
        self.0.departures.lock().get(&broker).is_some_and(|&at| tasks::now() - at < time)
    }

    /// True if any broker stopped being active within this time.
    pub fn any_left_within(&self, time: Duration) -> bool {
        self.0.departures.lock().values().any(|&at| tasks::now() - at < time)
    }

    /// Notes the brokers that are active in the published image but not in `next`. Forgets the unregistered ones.
    fn record_departures(&self, next: &ClusterImage) {
        let image = self.image();
        let mut departures = self.0.departures.lock();
        let left = image.brokers().values().filter(|broker| broker.is_active() && !next.is_active(broker.id));
        departures.extend(left.map(|broker| (broker.id, tasks::now())));
        departures.retain(|&id, _| next.broker(id).is_some());
    }

    /// The finalized level of `kraft.version`. From level 1 on, the metadata log lists the voters.
    pub fn kraft_version(&self) -> i16 {
        self.0.kraft_version.load(Ordering::Acquire)
    }

    /// The finalized feature levels, including `kraft.version`, which the image does not hold.
    pub fn finalized_features(&self) -> Vec<(Str, i16)> {
        let image = self.image();
        let quorum = (Str::from_static(KRAFT_VERSION), self.kraft_version());
        let others = image.features().iter().map(|(name, &level)| (name.clone(), level));
        // Level 0 means that a feature is not finalized.
        others.chain([quorum]).filter(|(_, level)| *level > 0).collect()
    }

    /// The features that this node supports.
    pub fn supported_features(&self) -> impl Iterator<Item = &FeatureRange> {
        self.0.supported.iter()
    }

    /// The epoch of this broker; -1 before it is registered.
    pub fn broker_epoch(&self) -> i64 {
        self.0.broker_epoch.load(Ordering::Acquire)
    }

    pub fn set_broker_epoch(&self, epoch: i64) {
        self.0.broker_epoch.store(epoch, Ordering::Release);
    }

    /// Makes an image visible. Only the publisher calls this, and [`MetadataCache::announce`] after it.
    pub fn show(&self, image: Arc<ClusterImage>, kraft_version: i16) {
        self.record_departures(&image);
        self.0.image.store(image);
        self.0.kraft_version.store(kraft_version, Ordering::Release);
    }

    /// Wakes the tasks that wait for the metadata up to this offset.
    pub fn announce(&self, offset: Offset) {
        *self.0.announced.lock() = (offset, self.0.image.load_full());
        self.0.offset.set(offset);
    }
}
