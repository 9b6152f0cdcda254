//! The work of tiered storage (Kafka's `RemoteLogManager`). Each replica of a tiered topic has one task.
//!
//! | Role | Work |
//! |---|---|
//! | every replica | deletes local segments that the store has (`local`), reports lost objects (`missing`) |
//! | every replica | replaces remote segments that lack some of its records (`holes`) |
//! | every replica of a compacted topic | downloads what local retention should have kept (`download`) |
//! | leader | copies closed segments (`copy`, `gaps`), applies retention (`expire`), compacts (`clean`) |
//! | leader, each hour | looks for segments that the store has lost (`audit`) |
//! | new leader | compares the catalog with the store (`reconcile`) |
//! | every replica, in a failback | downloads what a mirror truncates; the leader then deletes it (`rewind`) |
//! | follower | skips the records that the leader has only in the store (`start`) |
//! | leader of a partition of the catalog | deletes the segments of deleted topics (`deleted`) |
//!
//! One further task frees a disk that runs short (`evict`, `overdue`).
//!
//! The *catalog* lists the segments in the store, in the topic `__remote_log_metadata`. A *condition* is a problem that
//! the broker reports to operators.

mod audit;
mod clean;
mod copy;
mod deleted;
mod download;
pub mod evict;
mod expire;
mod gaps;
mod holes;
mod leader;
mod local;
mod missing;
mod overdue;
mod reconcile;
mod rewind;
pub mod start;
mod upload;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conditions::table::store::{GAP_UNCONFIRMED, TIERING_STALLED};
use replica_manager::partition::{Partition, Tiered, Waiter};
use tiering::PartitionKey;
use tokio::sync::{Semaphore, oneshot};
use types::Backoff;

use crate::remote::{Remote, RemoteError};
use gaps::GapCheck;
use leader::Leader;

/// A busy partition is checked this often for a segment to copy. It is also the first backoff after an error.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// Errors are normal during a change of leader, so they count as a problem only after this many in a row.
const ROUTINE_FAILURES: u32 = 3;
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// What the tasks of all replicas share.
struct Manager {
    remote: Arc<Remote>,
    /// `remote.log.manager.task.interval.ms`.
    interval: Duration,
    /// The memory for uploads, in KiB.
    upload_memory: Semaphore,
    /// The total of `upload_memory`.
    upload_kibibytes: u32,
    /// Held by the one compaction that may run.
    cleaner: Semaphore,
    /// Held while the catalog's topic is created.
    creator: Semaphore,
}

/// Starts the reader of the catalog and the tasks of the replicas.
pub fn start(remote: &Arc<Remote>) {
    let settings = &remote.logs.settings;
    // Diskless topics use the other half.
    let upload_kibibytes = (settings.get_long("vltava.store.buffer.bytes") / 2 / 1024).clamp(1, 1 << 28) as u32;
    let manager = Arc::new(Manager {
        remote: remote.clone(),
        interval: tasks::millis(settings.get_long("remote.log.manager.task.interval.ms")),
        upload_memory: Semaphore::new(upload_kibibytes as usize),
        upload_kibibytes,
        cleaner: Semaphore::new(1),
        creator: Semaphore::new(1),
    });
    remote.tasks.spawn(remote.clone().read_catalog());
    remote.tasks.spawn(deleted::run(remote.clone(), manager.interval));
    remote.tasks.spawn(evict::run(remote.clone()));
    remote.tasks.spawn(manager.supervise());
}

impl Manager {
    /// Keeps one task running for each replica that is tiered or has remote segments.
    async fn supervise(self: Arc<Self>) {
        let logs = &self.remote.logs;
        // The sender keeps a replica's task alive.
        let mut running: BTreeMap<PartitionKey, (Weak<Partition>, oneshot::Sender<()>)> = BTreeMap::new();
        loop {
            let offset = logs.cluster.published_offset();
            let mut before = std::mem::take(&mut running);
            for partition in logs.partitions.all() {
                let key = partition.key();
                // The replica is or was tiered in this process, or the catalog has segments of it. `with` returns
                // `Ok(None)` for a partition without segments, and fails while the catalog is loading.
                if Tiered::of(&partition).has_state() || matches!(self.remote.catalog.with(key, |_| ()), Ok(Some(()))) {
                    // A replica that was removed and created again needs a new task.
                    let known = before.remove(&key).filter(|(managed, ..)| managed.as_ptr() == Arc::as_ptr(&partition));
                    running.insert(key, known.unwrap_or_else(|| (Arc::downgrade(&partition), self.spawn(partition))));
                }
            }
            // This ends the tasks of the replicas that are gone.
            drop(before);
            // The pause limits the passes over all replicas. The next one follows a change of the metadata, or a
            // replica that has become tiered.
            tasks::sleep(MIN_PAUSE / 4).await;
            tokio::select! {
                biased;
                () = logs.cluster.reached(offset + 1) => {}
                () = logs.partitions.store().tiered.notified() => {}
            }
        }
    }

    /// The task ends when the sender is dropped.
    fn spawn(self: &Arc<Self>, partition: Arc<Partition>) -> oneshot::Sender<()> {
        let manager = self.clone();
        let (sender, removed) = oneshot::channel();
        self.remote.tasks.spawn(async move {
            tokio::select! {
                biased;
                _ = removed => {}
                () = start::run(&manager.remote, &partition) => {}
                () = manager.run(&partition) => {}
            }
        });
        sender
    }

    /// Runs the rounds of one replica, and never returns. A round does one step of each kind of work that is due. The
    /// next one follows a change of the replica, the task interval, or the backoff after an error.
    async fn run(&self, partition: &Arc<Partition>) {
        // These two keep state between the rounds: the leader's, and the progress of `holes` in a local segment.
        let mut leader = None;
        let mut hole_check = GapCheck::default();
        let conditions = &self.remote.logs.conditions;
        let mut retry = conditions.retry(Backoff::new(MIN_PAUSE, MAX_BACKOFF));
        // This holds the condition for a missing object for as long as `missing::check` keeps it raised.
        let lost = conditions.raiser();
        let waiter = Waiter::default();

        // The values whose change can make work due. Only the segments that end at or below the last stable offset can
        // be copied. `closed_end` is the base offset of the active segment. A new leader does not know its high
        // watermark, and so what is committed, until that reaches its own epoch (KIP-207).
        let marks = || {
            let log = partition.log();
            let stable = partition.log().last_stable_offset();
            let copyable_end = log.segment_range(stable).map_or_else(|| log.closed_end(), |segment| segment.start);
            (copyable_end, partition.log_start(), partition.leader_epoch(), partition.knows_high_watermark())
        };

        loop {
            let before = marks();
            let has_changed = async {
                while marks() == before {
                    let entered = partition.waiters().enter(&waiter);
                    // The second comparison finds a change that has preceded the registration of the waiter.
                    if marks() == before {
                        waiter.changed().await;
                    }
                    drop(entered);
                    // A busy partition wakes its waiters at every append, so the checks are spaced out.
                    tasks::sleep(MIN_PAUSE).await;
                }
            };

            // The futures of the steps are large. They are boxed, so that an idle task does not hold their memory.
            let result = Box::pin(self.round(partition, &mut leader, &mut hole_check)).await;
            // `has_loss` is true while an offset that the store should have is unreadable. The next round then comes
            // sooner, and tries that offset again.
            let has_loss = Box::pin(missing::check(&self.remote, partition, &lost)).await;
            let interval = if has_loss { self.interval.min(MAX_BACKOFF) } else { self.interval };

            match result {
                Ok(has_more) => {
                    retry.succeeded();
                    tokio::select! {
                        biased;
                        () = has_changed => {}
                        // The topic's settings or the catalog have changed.
                        () = Tiered::of(partition).state().changed.notified() => {}
                        () = tasks::sleep(if has_more { Duration::from_millis(1) } else { interval }) => {}
                    }
                }
                Err(error) => {
                    tracing::debug!(%partition, %error, "a round of tiered storage has failed");
                    // `note_problem` keeps the error for a while as the broker's latest problem with the store.
                    if retry.failures() >= ROUTINE_FAILURES && error.needs_log_line() {
                        self.remote.note_problem(&error);
                    }
                    let stalled = TIERING_STALLED.because(&error).partition(partition.topic_name(), partition.number());
                    // Each arm returns the backoff. `lasting` reports its condition at once, `passing` if the failures
                    // continue, and `expected` reports none. `condition_for` has a condition for the errors that
                    // concern the whole broker: an unavailable catalog, and the segment limit, which an operator must
                    // raise.
                    let delay = match (self.remote.condition_for(&error), &error) {
                        (Some(condition), RemoteError::TooManySegments(_)) => retry.lasting(condition),
                        (Some(condition), _) => retry.passing(condition),
                        // Some offsets have no records and no known cause. An operator accepts that by creating the
                        // file `marker`, so the condition names its path.
                        (None, RemoteError::UnconfirmedGap { marker, .. }) => {
                            let waiting =
                                GAP_UNCONFIRMED.because(&error).path(partition.log().path().join(marker).display());
                            retry.passing(waiting.partition(partition.topic_name(), partition.number()))
                        }
                        // A gap, which is an offset that no segment has, has a condition of its own. `Outdated` means
                        // that the partition changed during the round, and needs only another attempt.
                        (None, RemoteError::Gap(_) | RemoteError::Outdated) => retry.expected(),
                        // The failed directory has a condition of its own, whose remedy is the right one.
                        (None, RemoteError::Log(storage::StorageError::Offline { .. })) => retry.expected(),
                        // The store belongs to another cluster or is the wrong one, which the check of its owner
                        // reports.
                        (None, error) if error.is_about_owner() => retry.expected(),
                        (None, _) => retry.passing(stalled),
                    };
                    tasks::sleep(delay).await;
                }
            }
        }
    }

    /// Does one step of each kind of work that is due. Returns true if there may be more.
    /// `leader` keeps the leader's state between rounds, and is `None` on a follower.
    async fn round<'m>(
        &'m self,
        partition: &'m Arc<Partition>,
        leader: &mut Option<Leader<'m>>,
        hole_check: &mut GapCheck,
    ) -> Result<bool, RemoteError> {
        if partition.log().is_tiered() {
            let _permit = self.creator.acquire().await;
            self.remote.create_catalog().await?;
        // A topic that is no longer tiered has work only while it has remote segments to delete.
        } else if !matches!(self.remote.catalog.with(partition.key(), |_| ()), Ok(Some(()))) {
            return Ok(false);
        }

        // This waits until the catalog has loaded the partition's segments.
        self.remote.catalog.loaded(partition.key()).await?;
        // A cluster that rehearses a restore changes nothing in the store.
        if self.remote.is_read_only() {
            return Ok(false);
        }

        let epoch = partition.as_leader(|leading| leading.epoch());
        if leader.as_ref().map(|leading| leading.epoch) != epoch {
            // The image that elects this broker may also change the topic's settings. So wait until this broker has
            // applied all of that image.
            self.remote.logs.cluster.reached(self.remote.logs.cluster.applying_offset()).await;
            *leader = epoch.map(|epoch| Leader::new(self, partition, epoch));
            // The last leader may have crashed before it wrote its receipt, so this has the next one written. A receipt
            // lists a broker's uploads, so that a restore can detect missing objects.
            self.remote.logs.partitions.store().uploads.stored.notify_one();
        }

        // All other work pauses while a mirror's failback truncates the log.
        if rewind::is_due(partition) {
            return Box::pin(rewind::run(&self.remote, partition, leader.as_ref())).await;
        }

        // Each step returns whether it has more to do. The error of one does not keep the later ones from running.
        let mut steps = vec![Box::pin(holes::fill(self, partition, hole_check)).await];
        steps.push(Box::pin(local::retain(&self.remote, partition)).await);
        if let Some(leader) = leader {
            // After `vltava store claim`, the catalog may list lost segments. The leader's other steps must not rely on
            // those.
            Box::pin(leader.check_claim()).await?;
            steps.push(Box::pin(leader.reconcile()).await);
            steps.push(Box::pin(leader.close_gap()).await);
            steps.push(Box::pin(leader.audit()).await);
            steps.push(Box::pin(leader.roll_if_old()).await);
            steps.push(Box::pin(leader.copy()).await);
            steps.push(Box::pin(leader.expire()).await);
            steps.push(Box::pin(leader.clean()).await);
        }
        steps.push(Box::pin(download::run(&self.remote, partition)).await);

        // One kind of work that keeps failing must not slow down the others.
        // So an error is returned only if no step has more to do.
        if steps.iter().any(|step| matches!(step, Ok(true))) {
            return Ok(true);
        }
        steps.into_iter().find(Result::is_err).unwrap_or(Ok(false))
    }
}
