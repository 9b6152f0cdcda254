//! Diskless topics, and all else that lets the bucket stand in for the disks.
//!
//! ```text
//!  produce ─▶ leader's log ─▶ uploader ─▶ WAL object ─▶ follower's GET (fetchers/download.rs) ─▶ high watermark
//!                                              │
//!  backup: metadata, group offsets, marks ─────┼─▶ sweeper: deletes the objects that tiering has replaced
//!                                              └─▶ survey ─▶ rebuild (an elected replica), restore (a new cluster)
//! ```
//!
//! A *WAL object* has the newest records of the diskless partitions that one broker leads. A *mark* has a leader's
//! epoch, log start offset and tiered offset, and a *receipt* lists what one broker has uploaded. The *incarnation* of
//! the bucket's owner rises with each restore and each `vltava store claim`. In a *rebuild*, an elected replica reads
//! the records that it lacks from the bucket.

mod backup;
mod claim;
mod cleanup;
mod collector;
mod diverged;
mod group_offsets;
mod held_offsets;
mod losses;
mod objects;
mod orphans;
mod put_window;
mod rebuild;
mod receipts;
mod restore;
mod retry_limiter;
mod segments;
mod share_groups;
mod state_topics;
mod survey;
mod sweeper;
mod takeover;
mod unmarked;
mod uploader;
mod watch;

pub use claim::{Claim, ClaimError, Claimed, dismiss_loss, owning_cluster};
pub use held_offsets::stored_end;
pub use losses::{LostOffsets, ReportedLosses, reported_losses};
pub use orphans::{Orphan, orphans};
pub use rebuild::needs_rebuild;
pub use restore::{Restore, RestoreError, Restored, RestoredPartition};
pub use takeover::{SilentOwner, silent_owner};

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bucket_client::{Store, StoreError};
use config::{DirectMode, RemoteOptions};
use controller_client::live_config::{LiveConfig, is_enabled, set_for};
use log_upkeep::log_manager::LogManager;
use metadata::{ClusterImage, ConfigResource};
use observe::{Counter, Page};
use parking_lot::Mutex;
use replica_manager::fetchers::Downloads;
use replica_manager::partition::{AppendError, Diskless, Partition, Tiered, Uploads};
use runtime::{Account, Disk};
use tasks::TaskGroup;
use tiering::wal::Key;
use tokio::time::Instant;
use types::{Backoff, NodeId, Str};

use crate::producer_ids::first_own_producer_id;
use crate::remote::{Remote, RemoteError};

/// A check of the bucket's owner counts for this long. A restore waits longer before it reads the bucket.
const OWNER_LEASE: Duration = Duration::from_secs(3);
/// The pauses after failed requests on which writes wait.
const UPLOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// The pauses after failed requests in the background.
const BACKGROUND_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
/// The size of a test object. It takes several packets on any network.
const PROBE_BYTES: usize = 32 << 10;

/// Why a round of background work has failed. It is repeated.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Log(#[from] AppendError),
    #[error("{0}")]
    Local(String),
}

/// What the backup needs from the group coordinators on its broker.
pub trait CommittedOffsets: std::fmt::Debug + Send + Sync {
    /// The committed offsets in one partition of `__consumer_offsets`, if its coordinator is here and loaded.
    fn offset_records(&self, partition: i32) -> Option<Vec<groups::GroupRecord>>;

    /// The share groups in that partition, under the same condition.
    fn share_groups(&self, partition: i32) -> Option<Vec<(Str, groups::ShareGroup)>>;

    /// Reads a share group's start offsets from the share coordinators.
    fn start_offsets<'a>(
        &'a self,
        id: &'a Str,
        group: &'a groups::ShareGroup,
    ) -> tasks::BoxFuture<'a, Result<share_groups::StartOffsets, types::ErrorCode>>;
}

/// The diskless topics and the backup of one broker.
pub struct Wal {
    remote: Arc<Remote>,
    store: Store,
    logs: LogManager,
    groups: Arc<dyn CommittedOffsets>,
    upload_memory: Account,
    pub downloads: Arc<Downloads>,
    background: TaskGroup,
    /// The incarnation, and when the last successful check of the owner began.
    owner: Mutex<Option<(u64, Instant)>>,
    rebuilds: rebuild::Rebuilds,
    backed_up: backup::BackedUp,
    receipt: receipts::OwnReceipt,
    watched: watch::Watched,
    /// The bucket may have objects of deleted topics, or backups of earlier incarnations.
    needs_cleanup: AtomicBool,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    /// The test objects that `can_write` has written.
    probes: AtomicUsize,
    started: Counter,
    /// The uploads in flight whose PUT has failed repeatedly.
    failing: AtomicUsize,
    objects: Counter,
    bytes: Counter,
    /// The time of the uploader's steps that do not run in parallel.
    serial_nanos: Counter,
    /// The WAL objects that the sweeper has deleted.
    swept: Counter,
    backup_failures: Counter,
    /// The ranges of offsets that rebuilds have found missing.
    gaps: Counter,
}

impl std::fmt::Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Wal({})", self.store.url())
    }
}

impl Wal {
    /// The accounts for uploads and downloads become children of `memory`.
    pub fn new(
        remote: Arc<Remote>,
        groups: Arc<dyn CommittedOffsets>,
        disk: &Disk,
        memory: &Account,
        background: TaskGroup,
    ) -> std::io::Result<Wal> {
        // Uploads and downloads get a quarter each. The copies of remote segments use the other half.
        let memory_limit = remote.logs.settings.get_long("vltava.store.buffer.bytes") as usize / 4;
        Ok(Wal {
            store: remote.store.clone(),
            logs: remote.logs.clone(),
            upload_memory: memory.child("store_uploads", memory_limit),
            downloads: Arc::new(Downloads::new(remote.store.clone(), memory.child("store_downloads", memory_limit))),
            rebuilds: rebuild::Rebuilds::load(disk, &remote.logs.settings)?,
            owner: Mutex::default(),
            backed_up: backup::BackedUp::default(),
            receipt: receipts::OwnReceipt::default(),
            watched: watch::Watched::default(),
            needs_cleanup: true.into(),
            counts: Counts::default(),
            remote,
            groups,
            background,
        })
    }

    /// Starts the tasks of a broker that has joined its cluster.
    pub fn start(self: &Arc<Wal>) {
        self.background.spawn(self.clone().keep_rebuilding());
        self.background.spawn(self.clone().keep_owner_checked());
        // A cluster that rehearses a restore only reads the bucket.
        if self.remote.is_read_only() {
            return;
        }

        // The list lets a replica that was empty in the ISR lead while the store is down.
        self.background.spawn(self.clone().keep_empty_replicas_listed());
        uploader::start(self);
        // `watch` checks the owner and the backup, also while the broker writes nothing.
        watch::start(self);
        self.background.spawn(self.clone().keep_metadata_backed_up());
        self.background.spawn(self.clone().keep_offsets_backed_up());
        // This reports the topics with application state, such as Streams changelogs, that the backup lacks.
        self.background.spawn(self.clone().watch_state_topics());
        self.background.spawn(self.clone().keep_marks_backed_up());
        self.background.spawn(self.clone().keep_receipt_written());
        self.background.spawn(self.clone().keep_sweeping());
    }

    /// Does an acknowledgement for this topic promise that its records are in the bucket?
    pub fn commits_in_bucket(&self, topic: &Str) -> bool {
        let image = self.logs.cluster.image();
        if !is_enabled(&image, topic, "diskless.enable") {
            return false;
        }

        // `set` has the topic's own configs, and `layers` the broker's dynamic and static defaults.
        let live = LiveConfig::of(&image, self.logs.node);
        let set = set_for(&image, &ConfigResource::topic(topic.clone()));
        let layers = live.layers(&self.logs.settings);
        // In the other modes, followers can fetch records from the leader before their upload.
        RemoteOptions::resolve(&set, |name| layers.value(name)).direct == DirectMode::Never
    }

    /// How many uploads of WAL objects have started, and how many have finished.
    pub fn upload_counts(&self) -> (u64, u64) {
        // Read first, so that it is never above the number of started uploads.
        let finished = self.counts.objects.value();
        (self.counts.started.value(), finished)
    }

    /// Does the PUT of a WAL object keep failing? It is repeated until it succeeds, also after a change of leader.
    pub fn has_failing_upload(&self) -> bool {
        self.counts.failing.load(Ordering::Relaxed) > 0
    }

    /// Sends the requests of an upload, for a test object. A store may deny writes by their name or size, so the object
    /// has content, and for diskless topics it lies among the WAL objects.
    /// Returns whether the store has accepted it.
    pub async fn can_write(&self, is_diskless: bool) -> bool {
        let Ok(incarnation) = self.incarnation(OWNER_LEASE).await else { return false };
        // A cluster that rehearses a restore needs no writes.
        if self.remote.is_read_only() {
            return true;
        }
        // Tests are a second apart, and some stores limit the writes of one object.
        let suffix = ["", "-2"][self.counts.probes.fetch_add(1, Ordering::Relaxed) % 2];
        let name = match is_diskless {
            true => format!("{}/{}/probe{suffix}", objects::wal(incarnation), self.logs.node),
            false => format!("vltava/probes/{}{suffix}", self.logs.node),
        };
        let is_written = self.store.put(&name, vec![0; PROBE_BYTES].into()).await.is_ok();
        if is_written && is_diskless {
            // If this fails, the object stays until the next test. Readers of the WAL skip its name.
            let store = self.store.clone();
            self.background.spawn(async move { drop(store.delete(&name).await) });
        }
        is_written
    }

    fn uploads(&self) -> &Uploads {
        &self.logs.partitions.store().uploads
    }

    fn interval(&self, key: &str) -> Duration {
        tasks::millis(self.logs.settings.get_long(key).max(1))
    }

    /// This cluster's incarnation, if it owned the bucket within `max_age`.
    /// After that time it checks the owner again, and fails if the bucket is not this cluster's.
    async fn incarnation(&self, max_age: Duration) -> Result<u64, RemoteError> {
        let known = *self.owner.lock();
        let began = tasks::now();
        if let Some((incarnation, _)) = known.filter(|(_, at)| began.saturating_duration_since(*at) < max_age) {
            return Ok(incarnation);
        }

        let owner = self.remote.owner().await?;
        let mut known = self.owner.lock();
        let before = known.map(|entry| entry.0);
        // A slower check must not undo the result of a later one.
        if before > Some(owner.incarnation) {
            return Err(RemoteError::Outdated);
        }
        // The claim is adopted under the lock, so that no upload is acknowledged in the new incarnation before that.
        if owner.is_claimed && before != Some(owner.incarnation) {
            self.adopt_claim(before.is_some());
        }
        *known = Some((owner.incarnation, began));
        Ok(owner.incarnation)
    }

    /// The store was claimed, so nothing is known about what it holds.
    /// `has_uploaded` is false at this process's first check of the owner, when it has no uploads to forget.
    fn adopt_claim(&self, has_uploaded: bool) {
        for partition in self.logs.partitions.all().iter().filter(|replica| replica.log().is_tiered()) {
            // The replica's tiering task compares its remote segments with the store.
            Tiered::of(partition).state().changed.notify_one();
            if has_uploaded {
                let bytes = partition.log().size();
                // The uploads start again, after a new backup of the metadata.
                Diskless::of(partition).update(|state, log| state.forget_uploads(log, bytes));
            }
        }
        if has_uploaded {
            // The next receipt must not list the earlier uploads, and `is_claimed` has the backup written again.
            self.receipt.forget_backups();
            self.uploads().stored_logs.lock().clear();
            self.needs_cleanup.store(true, Ordering::Relaxed);
            self.watched.is_claimed.notify_one();
        }
    }

    /// Runs work that waits for the disk or takes long.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.background.blocking(work).await.map_err(|_| Failure::Local("the broker is stopping".to_owned()))?
    }

    /// Writes the metrics, all without labels, to the Prometheus page. `partitions` are the broker's replicas.
    pub fn print(&self, partitions: &[Arc<Partition>], page: &mut Page) {
        let counters = [
            ("vltava_diskless_uploaded_objects_total", &self.counts.objects),
            ("vltava_diskless_uploaded_bytes_total", &self.counts.bytes),
            ("vltava_diskless_deleted_objects_total", &self.counts.swept),
            ("vltava_diskless_downloaded_bytes_total", &self.downloads.bytes),
            ("vltava_diskless_failed_downloads_total", &self.downloads.failures),
            ("vltava_backup_failures_total", &self.counts.backup_failures),
            ("vltava_rebuild_gaps_total", &self.counts.gaps),
        ];
        for (name, counter) in counters {
            page.counter(name, &[], counter.value());
        }

        // `total` prints a counter with a fractional value.
        let serial = Duration::from_nanos(self.counts.serial_nanos.value());
        page.total("vltava_diskless_upload_serial_seconds_total", &[], serial.as_secs_f64());
        // A partition's lag is how long its oldest record has waited for its upload. It is `None` if none waits.
        let lag =
            partitions.iter().filter_map(|partition| Diskless::of(partition).upload_lag()).max().unwrap_or_default();
        page.gauge("vltava_diskless_upload_lag_seconds", &[], lag.as_secs_f64());

        // `stored_end` is the offset below which the leader knows all records to be in the bucket. It is `None` while
        // the disk has older records that get there only when tiering copies their closed segments.
        let incomplete = partitions.iter().filter(|partition| {
            Diskless::of(partition).is_on() && partition.is_leader() && Diskless::of(partition).stored_end().is_none()
        });
        page.gauge("vltava_diskless_partitions_awaiting_tiering", &[], incomplete.count() as f64);
        page.gauge("vltava_rebuilding_partitions", &[], self.rebuilds.count() as f64);
    }
}

/// The broker that does the work which the cluster needs only once.
fn first_active_broker(image: &ClusterImage) -> Option<NodeId> {
    image.brokers().values().find(|broker| broker.is_active()).map(|broker| broker.id)
}

/// Does the partition exist, with one of these keys set to true?
fn has_enabled(image: &ClusterImage, (topic_id, number): Key, keys: &[&str]) -> bool {
    image
        .topic_by_id(topic_id)
        .filter(|topic| topic.partitions.contains_key(&number))
        .is_some_and(|topic| keys.iter().any(|key| is_enabled(image, &topic.name, key)))
}

/// A mirrored topic is only tiered until its switch.
/// The switch ends the mirroring and makes the topic writable.
fn is_diskless(image: &ClusterImage, key: Key) -> bool {
    has_enabled(image, key, &["diskless.enable"])
        && image.topic_by_id(key.0).is_some_and(|topic| image.read_only_topic(&topic.name).is_none())
}

fn is_tiered(image: &ClusterImage, key: Key) -> bool {
    has_enabled(image, key, &["diskless.enable", "remote.storage.enable"])
}
