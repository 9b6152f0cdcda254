//! The node checks whether it can do its work: its disks respond and have space, it applies the metadata, and it can
//! write to the object store. `controller::fitness` judges the symptoms and reports them.
//!
//! The checks run on a thread of their own and never wait for what they check. Ages are sums of the intervals between
//! checks, so a pause of the whole process is no symptom.
//!
//! `runtime/disk/calls.rs` counts the calls in flight in each directory, and `disks.rs` decides which of them are
//! symptoms.
//!
//! A *symptom* is what one check observes. A *problem* is a judged symptom, and is suspected, confirmed or recovering.
//! A cause is *in question* while another node has or suspects it. This node must then *pass* a test for it, which
//! shows that the fault is not shared.

mod disks;
mod moved_leaders;
mod object_store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::node::Node;
use conditions::{Raiser, table};
use controller::fitness::{Judge, Symptom};
use metadata::ClusterImage;
use replica_manager::partition::Diskless;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio_util::sync::CancellationToken;
use types::{Backoff, NO_OFFSET, Offset, Str, Uuid};
use wire::fitness::{Cause, Problem, Stage};

use self::disks::DiskCheck;
use self::moved_leaders::{MovedLeaders, count_led};
use self::object_store::StoreCheck;

/// The interval of a node without others, of one in a cluster, and of one that has a symptom or knows of a problem.
const ALONE_INTERVAL: Duration = Duration::from_secs(1);
const CALM_INTERVAL: Duration = Duration::from_millis(500);
const ALERT_INTERVAL: Duration = Duration::from_millis(250);
/// Tests that cost an fsync or a request to the store are this far apart.
const TEST_INTERVAL: Duration = Duration::from_secs(1);
/// Free space and stale metadata have no test. A fault that is shared shows on this node within this time.
const SHARED_WITHIN: Duration = Duration::from_millis(1_250);
/// A call that takes this long hangs, whatever the device does.
const MAX_SATURATED_WAIT: Duration = Duration::from_secs(30);
/// The first pause between two disconnects of the clients. It doubles each time.
const DISCONNECT_PAUSE: Duration = Duration::from_secs(2);

/// Runs until `stop` is cancelled.
pub(super) async fn run(node: Arc<Node>, stop: CancellationToken) {
    if !node.fitness.is_enabled() {
        return;
    }
    let symptom = Arc::new(Notify::new());
    let check = SelfCheck::new(node.clone(), symptom.clone());
    let stopped = stop.clone();
    let work = async move {
        let fitness = check.node.fitness.clone();
        tokio::select! {
            biased;
            () = stopped.cancelled() => {}
            () = check.repeat() => {}
            // This sends the node's reports, and acts on those of all nodes while this one is the active controller.
            () = fitness.run() => {}
        }
    };
    // The checks get their own thread, because the workers may all be blocked on the disk.
    let isolated = async {
        if let Err(error) = tasks::run_isolated("fitness", Box::pin(work)).await {
            tracing::error!(%error, "the checks for a hung or full disk have stopped; restart this node");
        }
    };
    tokio::join!(biased; isolated, stop.run_until_cancelled(on_workers(&node, &symptom)));
}

/// The part that takes the partitions' locks, and so runs on the worker threads.
async fn on_workers(node: &Node, symptom: &Notify) {
    loop {
        symptom.notified().await;
        let Some(partitions) = node.broker.as_ref().map(|broker| &broker.partitions) else { continue };
        if partitions.store().uploads.are_failing.load(Ordering::Relaxed) {
            // Followers normally get a diskless partition's records only after their upload. While uploads fail they
            // get them at once, so that a successor has them.
            partitions.for_each(|partition| Diskless::of(partition).offer_withheld());
        }
    }
}

struct SelfCheck {
    node: Arc<Node>,
    /// Wakes `on_workers` when a check has found a symptom.
    symptom: Arc<Notify>,
    /// The node's runtimes, whose workers are woken while there is a symptom.
    runtimes: Vec<Handle>,
    /// Turns symptoms into problems.
    judge: Judge,
    disks: Vec<DiskCheck>,
    store: StoreCheck,
    /// The broker has been active in this process.
    has_served: bool,
    /// The offset of the applied metadata at the last check.
    published: Offset,
    /// How long committed metadata has waited without progress.
    stuck_for: Duration,
    /// How long that has counted as a symptom.
    stale_for: Duration,
    /// How long other nodes have had each cause.
    in_question: BTreeMap<Cause, Duration>,
    /// The log may be on the disk that hangs, so another thread writes the lines.
    raiser: Raiser,
    /// Completes when that thread has written them.
    logging: Option<oneshot::Receiver<()>>,
    /// When the clients are disconnected next, and how often that has happened.
    disconnect: Option<(Duration, u32)>,
    moved_leaders: MovedLeaders,
    /// The metadata up to this offset may give this broker's partitions to other brokers.
    replaced_at: Offset,
}

impl SelfCheck {
    fn new(node: Arc<Node>, symptom: Arc<Notify>) -> SelfCheck {
        SelfCheck {
            symptom,
            runtimes: if tasks::is_simulated() { Vec::new() } else { runtime::all_runtimes() },
            judge: Judge::new(node.fitness.timeout),
            disks: DiskCheck::all(&node),
            store: StoreCheck::default(),
            has_served: false,
            published: NO_OFFSET,
            stuck_for: Duration::ZERO,
            stale_for: Duration::ZERO,
            in_question: BTreeMap::new(),
            raiser: node.conditions.non_blocking_raiser(),
            logging: None,
            disconnect: None,
            moved_leaders: MovedLeaders::default(),
            replaced_at: NO_OFFSET,
            node,
        }
    }

    async fn repeat(mut self) {
        let mut ticker = tasks::Ticker::default();
        let mut elapsed = Duration::ZERO;
        loop {
            let began = self.node.clock.monotonic();
            let interval = self.check(elapsed);
            ticker.sleep(self.aligned(interval)).await;
            // A shortened interval counts in full, so that no age misses a threshold by a few milliseconds. The upper
            // bound keeps a pause of the process out of the ages.
            elapsed = self.node.clock.monotonic().saturating_sub(began).clamp(interval, interval + ALERT_INTERVAL);
        }
    }

    /// Runs all checks once, reports the problems, and acts on them. `elapsed` is the time since the last check.
    /// Returns the time until the next one.
    fn check(&mut self, elapsed: Duration) -> Duration {
        let node = self.node.clone();
        let image = self.node.cluster.image();
        let is_alone = image.brokers().keys().chain(image.controllers().keys()).all(|&id| id == node.id);
        // The incarnation id tells this process's registration from an earlier one. Until the broker is unfenced, it
        // may still be loading, so a lag of its metadata is no symptom.
        self.has_served |=
            image.broker(node.id).is_some_and(|broker| broker.incarnation_id == node.incarnation_id && !broker.fenced);

        for cause in Cause::ALL {
            if node.fitness.is_in_question(cause) {
                // The active controller reports the other nodes' problems in its response to this node's report. That
                // arrives right after a check, so the first interval counts too.
                *self.in_question.entry(cause).or_default() += elapsed;
            } else {
                self.in_question.remove(&cause);
            }
        }

        let mut symptoms = Vec::new();
        // While another node's disk hangs, this node's disks must show that they work.
        let tests_disks = self.in_question.contains_key(&Cause::HungDisk);
        for disk in self.disks.iter_mut() {
            symptoms.extend(disk.check(elapsed, is_alone, tests_disks));
        }
        // These two are how long the metadata has been stale, and how long the object store has been failing. Each is
        // `None` without a symptom.
        let stale_for = self.check_metadata(elapsed, symptoms.iter().any(|symptom| symptom.cause == Cause::HungDisk));
        let failing_for = self.store.check(&node, elapsed, self.in_question.contains_key(&Cause::DeniedStore));
        for (cause, age) in [(Cause::StaleMetadata, stale_for), (Cause::DeniedStore, failing_for)] {
            // These causes concern no directory.
            symptoms.extend(age.map(|age| Symptom { cause, directory: Uuid::ZERO, path: Str::default(), age }));
        }

        let mut problems = self.judge.judge(node.clock.monotonic(), &symptoms);
        // The controller learns from `passed` which of the other nodes' faults this node does not share.
        let passed =
            self.in_question.keys().copied().filter(|&cause| self.has_passed(cause, &symptoms, &problems)).collect();
        // While another node's disk is full, a disk that is nearly full is reported too, so that the controller does
        // not move work to it.
        if self.in_question.contains_key(&Cause::FullDisk) {
            problems.extend(self.disks.iter().filter_map(DiskCheck::low_space));
        }

        self.suspend_lease(&problems);
        // `publish` hands the result to the tasks that send it to the active controller. The last argument is true if
        // the disk with the metadata log hangs. This node's controller then acts on no report, because its write would
        // block.
        node.fitness.publish(problems, passed, self.disks.iter().any(DiskCheck::holds_up_metadata));
        self.raise_conditions();
        self.log_conditions();
        self.disconnect_clients(&image);
        if !symptoms.is_empty() {
            self.symptom.notify_one();
            // A worker that blocks on the disk may have been the one that polled its runtime's sockets. An idle one
            // that is woken takes them over.
            self.runtimes.iter().for_each(runtime::wake_worker);
        }

        // `is_waiting` holds while a test of the store or an upload is outstanding.
        let is_alert = !symptoms.is_empty() || !self.in_question.is_empty() || self.store.is_waiting();
        match (is_alert, is_alone) {
            (true, _) => ALERT_INTERVAL,
            (false, true) => ALONE_INTERVAL,
            (false, false) => CALM_INTERVAL,
        }
    }

    /// Shortens a calm interval so that checks fall on its multiples, when the node's other periodic work wakes up too.
    /// Half of it remains, because a call that outlasts one interval counts as late.
    fn aligned(&self, interval: Duration) -> Duration {
        if interval == ALERT_INTERVAL {
            return interval;
        }
        tasks::until_multiple(self.node.clock.now_ms(), interval).max(interval / 2)
    }

    /// How long the broker has made no progress with metadata that is committed; `None` if that is no symptom.
    fn check_metadata(&mut self, elapsed: Duration, disk_hangs: bool) -> Option<Duration> {
        let node = &self.node;
        let published = self.node.cluster.published_offset();
        // One large change can take seconds, on all brokers at once. So it counts as progress that the metadata was
        // applied to any replica since the last check. `roles` is the flag for that, and `take` clears it.
        let is_working = node.broker.as_ref()?.partitions.activity().roles.take();
        let has_advanced = std::mem::replace(&mut self.published, published) != published;
        let is_stuck = self.has_served && published < node.fitness.committed_offset() && !is_working && !has_advanced;
        self.stuck_for = if is_stuck { self.stuck_for + elapsed } else { Duration::ZERO };

        // A disk that hangs is reported as the cause. A saturated one gets more time, and so does a change that is
        // being applied: it may create or delete thousands of logs.
        let is_busy = node.cluster.applying_offset() > published || self.disks.iter().any(DiskCheck::is_late);
        let is_stale = is_stuck && !disk_hangs && (!is_busy || self.stuck_for >= MAX_SATURATED_WAIT);
        self.stale_for = if is_stale { self.stale_for + elapsed } else { Duration::ZERO };
        is_stale.then_some(self.stale_for)
    }

    /// Whether this node has shown that it does not share a fault of another.
    fn has_passed(&self, cause: Cause, symptoms: &[Symptom], problems: &[Problem]) -> bool {
        let is_free = !symptoms.iter().any(|symptom| symptom.cause == cause)
            && !problems.iter().any(|problem| problem.cause == cause);
        let has_waited = self.in_question.get(&cause).is_some_and(|&age| age >= SHARED_WITHIN);
        match cause {
            Cause::HungDisk => is_free && self.disks.iter().all(DiskCheck::has_passed),
            Cause::FullDisk => {
                // One directory with space is enough to take over work.
                let has_recovered = |disk: &DiskCheck| !problems.iter().any(|problem| problem.path == disk.path);
                has_waited && self.disks.iter().any(|disk| disk.has_space() && has_recovered(disk))
            }
            // `stops_node` holds for a cause that stops all of the node's replicas, such as a hung disk.
            Cause::StaleMetadata => is_free && has_waited && !problems.iter().any(|problem| problem.cause.stops_node()),
            // The store has passed if its last test, made after it began to fail on the other broker, has succeeded.
            Cause::DeniedStore => !problems.iter().any(|problem| problem.cause == cause) && self.store.has_passed(),
        }
    }

    /// Raises a condition, a report for the operator, for each of this node's problems, and clears the others.
    fn raise_conditions(&self) {
        self.raiser.set(self.node.fitness.problems().into_iter().filter_map(|problem| {
            let kind = table::kind(problem.cause.name())?;
            // For a full disk, the condition also says what takes the space.
            let condition = match self.node.surveyed.disk(&problem.path).filter(|_| problem.cause == Cause::FullDisk) {
                Some(disk) => kind.because(disk.explain(&problem.describe())).remedy(disk.remedy()),
                None => kind.because(problem.describe()),
            };
            Some(if problem.path.is_empty() { condition } else { condition.path(&problem.path) })
        }));
    }

    /// Writes the log lines of new conditions on a blocking thread. The node's tick would write them too, but it needs
    /// a worker thread, and all of them may wait for the disk.
    fn log_conditions(&mut self) {
        let is_logging = self.logging.as_mut().is_some_and(|done| done.try_recv() == Err(TryRecvError::Empty));
        if !is_logging && self.node.conditions.has_deferred() {
            let conditions = self.node.conditions.clone();
            self.logging = Some(tasks::blocking(move || conditions.write_deferred()));
        }
    }

    /// Suspends the lease under which this broker acknowledges writes on its own. From the first suspicion on, `acks=1`
    /// waits for the followers, so that a successor has every acknowledged record.
    fn suspend_lease(&self, problems: &[Problem]) {
        let may_be_replaced = |problem: &Problem| match problem.stage {
            Stage::Suspected => true,
            // Without a broker that is free of the problem, this one stays the leader.
            Stage::Confirmed => self.node.fitness.has_fit_peer(),
            Stage::Recovering => false,
        };
        // `stops_node` holds for a cause that stops all of the node's replicas, such as a hung disk.
        let is_suspended = problems.iter().any(|problem| problem.cause.stops_node() && may_be_replaced(problem));
        self.node.detector.lease.acks.set_suspended(is_suspended);
    }

    /// Disconnects the clients of a broker that has been replaced as a leader. A leader that cannot apply its
    /// replacement keeps its clients waiting, and a disconnect makes them refresh their metadata. The first disconnect
    /// comes one check after the change, when the other brokers have applied it.
    ///
    /// `image` was read before this check's report, so at the first check of a hang it shows no leader moved yet.
    fn disconnect_clients(&mut self, image: &ClusterImage) {
        let now = self.node.clock.monotonic();
        // Other brokers have taken over, while this one's metadata still sends clients here.
        let misleads = self.node.fitness.misleads_clients();
        if misleads {
            self.replaced_at = self.node.fitness.committed_offset();
        }
        // The other brokers keep leading, also while they do not count as fit.
        let is_replaced = misleads || self.node.cluster.published_offset() < self.replaced_at;
        if let Some(broker) = &self.node.broker {
            // With this flag, a Produce request that would wait for a slow disk is rejected, so that it finds the new
            // leader.
            let was_replaced = broker.partitions.activity().is_replaced.swap(is_replaced, Ordering::Relaxed);
            if misleads && !was_replaced {
                // The leaders have just moved, so the pause after an earlier disconnect must not apply.
                self.disconnect = None;
            }
        }

        // A fetch that is blocked on the disk does not hold up the metadata, but its client waits too.
        let is_hung = |problem: &Problem| problem.cause == Cause::HungDisk && problem.stage == Stage::Confirmed;
        let led = self.node.fitness.problems().iter().any(is_hung).then(|| count_led(image, self.node.id));
        // `update` returns true if this broker leads fewer partitions than at the last check.
        if self.moved_leaders.update(led) {
            // The pauses start again, but a first disconnect that is due is not put off.
            self.disconnect = self.disconnect.filter(|&(_, count)| count == 0);
        }

        // A fit peer is another broker that is free of this node's problems. `needs_disconnect` holds if leaders have
        // just moved away during the hang, or if none is left.
        let holds_clients = self.node.fitness.has_fit_peer() && self.moved_leaders.needs_disconnect();
        self.disconnect = match self.disconnect {
            _ if !misleads && !holds_clients => None,
            // The first disconnect is due at the next check.
            None => Some((now, 0)),
            Some((due, count)) if due <= now => {
                self.node.memory.connections.close_clients();
                self.moved_leaders.note_disconnect();
                let pause = Backoff::new(DISCONNECT_PAUSE, Duration::MAX).exact_delay(count + 1);
                Some((now + pause, count + 1))
            }
            waiting => waiting,
        };
    }
}
