//! The publisher applies each committed metadata image to this node, and then makes it visible.
//!
//! It runs in its own event loop, so that opening or deleting many logs cannot delay the quorum. If it falls behind, it
//! skips to the latest image. It touches no partition before an image holds this process's own broker registration: an
//! older image could make this broker lead by outdated metadata, or take its logs for strays.
//!
//! The *driver* is the loop that runs the quorum and commits the images. A *stray* is a log that belongs to no replica
//! of this broker.

mod deleted_credentials;
mod mirror_guard;
mod replicas;
mod topic_config;

pub(crate) use deleted_credentials::DeletedCredentials;
pub(crate) use mirror_guard::MirrorGuard;
pub(crate) use replicas::ReplicaPublisher;

use std::sync::Arc;
use std::time::Duration;

use broker_state::authentication::{ListenerSecurity, Tokens};
use broker_state::authorization::Authorization;
use config::Settings;
use controller::kraft::{ActiveController, Committed, Kraft};
use controller_client::live_config::LiveConfig;
use metadata::image::ConfigResourceType;
use metadata::{Changes, ClusterImage};
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::Peers;
use replica_manager::quotas::{Connections, Quotas};
use runtime::Clock;
use tokio::sync::oneshot;
use types::{NodeId, Uuid};

/// The loop has no timers; the driver wakes it.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// Applies committed images to the parts that every node has.
pub(crate) struct Publisher {
    pub(crate) node: NodeId,
    pub(crate) incarnation_id: Uuid,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Clock,
    pub(crate) kraft: Kraft,
    pub(crate) cluster: MetadataCache,
    pub(crate) peers: Peers,
    pub(crate) authorization: Authorization,
    pub(crate) listener_security: Arc<[Arc<ListenerSecurity>]>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) deleted_credentials: DeletedCredentials,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) connections: Connections,
    pub(crate) mirror_guard: MirrorGuard,
    /// Present on a broker.
    pub(crate) replicas: Option<ReplicaPublisher>,
}

impl Publisher {
    /// Starts the event loop, which ends after the driver. The receiver completes then.
    pub(crate) fn spawn(mut self) -> std::io::Result<oneshot::Receiver<()>> {
        let wakeup = self.kraft.publisher_wakeup();
        let step = move || {
            // This is read first, so that the last step still publishes what the driver committed before it stopped.
            let is_last = self.kraft.active().get() == ActiveController::Stopped;
            if let Some(committed) = self.kraft.take_committed() {
                self.publish(committed);
            }
            // `None` ends the loop.
            (!is_last).then_some(MAX_WAIT)
        };
        tasks::spawn_loop("metadata", wakeup, Box::new(step))
    }

    /// Applies one image to each part of the node. Requests see it only after the ACLs, quotas and replicas have it.
    fn publish(&mut self, committed: Committed) {
        // `offset` is that of the image's last record. `deleted_topics` has the ids of the topics that were deleted
        // since the previous image. `origin` is the checksum of the metadata log's first batch, which identifies that
        // log to the object store.
        let Committed { image, offset, kraft_version, origin, deleted_topics } = committed;
        let began = self.clock.monotonic();
        let before = Arc::clone(&self.cluster.image());
        let changes = Changes::between(&before, &image);

        // Requests still use the old image. But one that finds a replica gone can look at the new image from here on,
        // to learn why.
        self.cluster.begin_applying(image.clone(), offset, origin);
        self.kraft.status().count_elections(&changes, &before, &image);
        // The history of elections leaves out the first image. That is the replayed log, whose changes happened before
        // this node started.
        if self.cluster.published_offset() != types::NO_OFFSET {
            self.kraft.status().history.follow(&changes, &before, &image, self.clock.now_ms());
        }

        // Each `follow` updates one part of the node. The guard maintains a file that keeps Apache Kafka from starting
        // on this node while a mirror copies topics from another cluster.
        self.mirror_guard.follow(&image, offset);
        self.authorization.follow(&changes, &before, &image);
        self.tokens.follow(&changes, &image);
        self.quotas.follow(&changes, &image);
        self.update_listeners(&changes, &before, &image);
        let live_settings = || LiveConfig::of(&image, self.node).settings(&self.settings);
        self.deleted_credentials.follow(&changes, &image, live_settings);

        // The incarnation id is new in each process, so the registration of an earlier one does not count.
        let is_registered = image.broker(self.node).is_some_and(|broker| broker.incarnation_id == self.incarnation_id);
        if let Some(replicas) = self.replicas.as_ref().filter(|_| is_registered) {
            // This tracks the replicas without a leader, whose logs the heartbeats describe to the controller.
            replicas.directories.log_reports.follow(self.node, &changes, &image, offset);
        }

        // `show` makes the image visible to requests. On a broker, that waits until its replicas are ready for it.
        let show = || self.cluster.show(image.clone(), kraft_version);
        match &mut self.replicas {
            // The replicas are started by the first image that they get, which decides which of the loaded logs are in
            // use.
            Some(replicas) if replicas.is_started() => replicas.publish(&changes, &before, &image, show),
            // The canary is a deliberate bug that only tests turn on: it starts the replicas without the registration.
            Some(replicas) if is_registered || types::canary::planted("old-image-published") => {
                replicas.start(deleted_topics, &image, show);
            }
            Some(replicas) => {
                // The replicas must wait for this process's registration. The deletions are kept, so that their logs
                // are removed then.
                replicas.directories.expect_deleted(deleted_topics.into_iter());
                show();
            }
            None => show(),
        }

        // This is the metric for the time that it takes to apply an image.
        self.kraft.status().applications.record(self.clock.monotonic().saturating_sub(began).as_micros() as u64);
        // This wakes the tasks that wait for the offset.
        self.cluster.announce(offset);
    }

    /// Applies changed dynamic broker configs to the connection limits, the listeners' security, and the connections to
    /// other nodes.
    fn update_listeners(&self, changes: &Changes, before: &ClusterImage, image: &ClusterImage) {
        if !changes.configs.iter().any(|config| config.kind == ConfigResourceType::BROKER) {
            return;
        }
        let live = LiveConfig::of(image, self.node);
        if LiveConfig::of(before, self.node) != live {
            let settings = live.settings(&self.settings);
            self.connections.take_up(&settings);
            for security in self.listener_security.iter() {
                security.take_up(&settings);
            }
            self.peers.reconfigure(&settings);
        }
    }
}
