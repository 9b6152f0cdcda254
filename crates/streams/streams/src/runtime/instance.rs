//! What the threads of an instance share, and the supervisor thread that starts and stops them.
//!
//! Each commit saves in its offsets' metadata an origin, which names the cluster, and a mark for each topic that it
//! relies on. A mark has hashes of the topic's name and id, so that a later start notices a recreated topic.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Clock;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_client::watch;
use vltava_client::{AdminConfig, KeyWarning, environment};

use super::clients::{Admin, SupervisorAdmin};
use super::error::Fault;
use super::global::Globals;
use super::monitor::{self, Snapshot};
use super::routing::Routes;
use super::storage::{StateDirectory, Storage};
use super::worker::Worker;
use super::{
    Metrics, State, StreamsConfig, StreamsError, changed_stores, key_warnings, lost_input, moves, rollback, topics,
};
use crate::codec::CodecError;
use crate::store::Disk;
use crate::task::{Origin, OutputLimits, TopicMark};
use crate::topology::{Plan, TopicKind};
use crate::{Host, Stores, TaskError, Topology};

/// How long the threads may take to commit and leave.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the end of the runtime waits for blocking work.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Corruption this soon after a rebuild stops the instance.
const MIN_REBUILD_INTERVAL: Duration = Duration::from_hours(1);
const SLOW_START: Duration = Duration::from_secs(5);

/// The instances of this process.
static INSTANCES: Mutex<Vec<Weak<Instance>>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    Run,
    Close,
    Abort,
}

#[derive(Clone)]
pub(super) struct Status {
    pub state: State,
    /// Whether the checks of the start have passed.
    pub has_started: bool,
    pub error: Option<StreamsError>,
}

pub(super) struct Instance {
    /// The application id.
    pub id: String,
    pub process_id: String,
    pub config: StreamsConfig,
    pub plan: Arc<Plan>,
    pub subtopologies: Vec<streams_plan::Subtopology>,
    pub clock: Clock,
    pub stores: Stores,
    /// What the output topics accept, such as the size of a record. The supervisor keeps it up to date.
    pub limits: Arc<OutputLimits>,
    /// The `min.compaction.lag.ms` of each described topic, or `None` if it is not compacted.
    pub compaction_lags: Mutex<BTreeMap<String, Option<i64>>>,
    /// The latest description of the inputs and internal topics, from which the threads notice a recreated topic.
    pub snapshot: watch::Sender<Option<Snapshot>>,
    pub warnings: Mutex<Vec<KeyWarning>>,
    /// It is set before the stream threads start.
    pub origin: OnceLock<Origin>,
    pub is_stopping: Arc<AtomicBool>,
    /// Which instance has which tasks, for routing interactive queries.
    pub routes: Mutex<Routes>,
    pub status: watch::Sender<Status>,
    signal: watch::Sender<Signal>,
    /// The state and the metrics of each stream thread, and last those of the global tables.
    reports: Mutex<Vec<(State, Metrics)>>,
}

impl Instance {
    pub fn new(id: String, process_id: String, plan: Arc<Plan>, config: StreamsConfig, clock: Clock) -> Arc<Instance> {
        // A topology with only global tables needs no stream thread.
        let threads = if plan.subtopologies.is_empty() { 0 } else { config.threads };
        // The smaller limit on a record's size, with the name of its key for error messages.
        let producer_limit = (config.producer.max_request_size, "max.request.size")
            .min((config.producer.buffer_memory, "buffer.memory"));
        Arc::new(Instance {
            id,
            process_id,
            subtopologies: topics::describe(&plan, &config),
            clock,
            stores: Stores::new(&plan.stores),
            limits: Arc::new(OutputLimits::new(producer_limit, plan.topics.len())),
            compaction_lags: Mutex::default(),
            snapshot: watch::Sender::new(None),
            warnings: Mutex::default(),
            origin: OnceLock::new(),
            is_stopping: Arc::default(),
            routes: Mutex::default(),
            status: watch::Sender::new(Status { state: State::Rebalancing, has_started: false, error: None }),
            signal: watch::Sender::new(Signal::Run),
            reports: Mutex::new(vec![(State::Rebalancing, Metrics::default()); threads + 1]),
            config,
            plan,
        })
    }

    /// Validates the topology and the configuration, locks the state directory, and starts the supervisor. It does not
    /// wait for the cluster.
    pub fn start(topology: &Topology, config: StreamsConfig) -> Result<Arc<Instance>, StreamsError> {
        let id = topology.application_id();
        let plan = topology.plan()?;
        let config = config.with_chosen_guarantee(topology.has_state());
        config.check(&id)?;
        let directory = StateDirectory::lock(config.state_dir.join(&id))?;
        let instance = Instance::new(id, directory.process_id.clone(), plan, config, environment::clock());
        instance.warn_of_keys();

        // Register the instance for `await_cancelled_start`, and forget those that were dropped.
        let mut all = INSTANCES.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&instance));
        drop(all);

        let supervised = instance.clone();
        if is_simulated() {
            tokio::task::spawn_local(async move {
                let error = supervise_as_task(&supervised, directory).await.err().map(Fault::into_error);
                supervised.finish(error);
            });
            return Ok(instance);
        }
        // The supervisor is a plain thread even if the application has a host for its stream threads.
        spawn(None, "streams-main", move || {
            let error = supervise(&supervised, directory).err().map(Fault::into_error);
            supervised.finish(error);
        })?;
        Ok(instance)
    }

    /// An instance whose start was cancelled, as by a timeout, needs a moment to unlock its state directory.
    /// This waits until any such instance with the same directory has stopped.
    pub async fn await_cancelled_start(directory: &Path) {
        let all: Vec<_> = INSTANCES.lock().iter().filter_map(Weak::upgrade).collect();
        for other in all {
            let is_cancelled = other.is_stopping.load(Ordering::Relaxed) && !other.status.borrow().has_started;
            if is_cancelled && other.config.state_dir.join(&other.id) == directory {
                // With a condition that never holds, only the stop ends the wait.
                other.wait_for(|_| false).await;
            }
        }
    }

    /// Warns of configuration keys that are unknown or have no effect, including `topic.*` keys that the topology
    /// overrides.
    fn warn_of_keys(&self) {
        for warning in self.config.warnings.iter() {
            self.warn(warning.clone(), "");
        }

        for (key, value) in &self.config.topic_configs {
            if let Some(warning) = key_warnings::of_topic(key) {
                self.warn(warning, "");
            }
            // The internal topics that keep their own value of the key, because the topology has fixed it.
            let internal = self.plan.topics.iter().filter(|topic| topic.kind != TopicKind::External);
            let kept = internal
                .clone()
                .filter(|topic| topic.fixed_keys.contains(key) && topic.configs.get(key) != Some(value));
            let kept: Vec<_> = kept.map(|topic| &*topic.name).collect();
            if kept.len() == internal.count() {
                self.warn(KeyWarning::WithoutEffect(format!("topic.{key}")), ": no internal topic takes it");
            } else if !kept.is_empty() {
                tracing::warn!("the key `topic.{key}` does not apply to {}; the topology sets it", kept.join(", "));
            }
        }
    }

    /// Logs a warning about a key once, and keeps it for `Streams::warnings`.
    pub fn warn(&self, warning: KeyWarning, detail: &str) {
        let mut warnings = self.warnings.lock();
        if !warnings.contains(&warning) {
            tracing::warn!(application = self.id, "{warning}{detail}");
            warnings.push(warning);
        }
    }

    /// Creates the mark of a topic with this id in the current cluster.
    pub fn mark(&self, topic: &str, id: [u8; 16]) -> TopicMark {
        TopicMark::new(self.origin.get().map_or("", |origin| origin.cluster_id.as_str()), topic, id)
    }

    /// Returns the mark of `topic` in the metadata of a committed offset.
    /// It finds only a mark that was made in the current cluster.
    pub fn saved_mark(&self, metadata: &str, topic: &str) -> Option<TopicMark> {
        // A mark's `topic` is the hash of the cluster id and the name, so any topic id will do.
        let wanted = self.mark(topic, [0; 16]).topic;
        TopicMark::read(metadata).find(|mark| mark.topic == wanted)
    }

    /// Returns the origin of a commit that was made in another cluster.
    pub fn moved_from(&self, metadata: &str) -> Option<Origin> {
        Origin::read(metadata)
            .filter(|saved| self.origin.get().is_some_and(|origin| origin.cluster_id != saved.cluster_id))
    }

    /// Like [`Instance::saved_mark`], for a commit of any cluster.
    pub fn any_saved_mark(&self, metadata: &str, topic: &str) -> Option<TopicMark> {
        let Some(origin) = self.moved_from(metadata) else { return self.saved_mark(metadata, topic) };
        // The hash covers the id of the cluster in which the commit was made. The topic id does not affect it.
        let wanted = TopicMark::new(&origin.cluster_id, topic, [0; 16]).topic;
        TopicMark::read(metadata).find(|mark| mark.topic == wanted)
    }

    /// The least `min.compaction.lag.ms` of a sub-topology's compacted changelogs, or 0 if one is unknown.
    pub fn compaction_lag_ms(&self, subtopology: usize) -> i64 {
        let lags = self.compaction_lags.lock();
        let changelogs = self.subtopologies[subtopology].changelog_topics.iter();
        // A topic that was not described yet counts as 0, and one that is not compacted is left out.
        changelogs.filter_map(|topic| lags.get(&topic.name).copied().unwrap_or(Some(0))).min().unwrap_or(0)
    }

    /// The number of stream threads.
    pub fn threads(&self) -> usize {
        // The last report is that of the global tables.
        self.reports.lock().len() - 1
    }

    /// Asks the supervisor to close or to abort. A signal only gets stronger, so a close cannot undo an abort.
    pub fn signal(&self, signal: Signal) {
        self.is_stopping.fetch_or(signal != Signal::Run, Ordering::Relaxed);
        self.signal.send_modify(|current| *current = signal.max(*current));
    }

    /// Waits until `holds` is true or the instance has stopped.
    pub async fn wait_for(&self, holds: fn(&Status) -> bool) -> Status {
        let is_done = |status: &Status| holds(status) || matches!(status.state, State::Stopped | State::Failed);
        let mut status = self.status.subscribe();
        status.wait_for(is_done).await.expect("the instance has the sender")
    }

    /// Publishes a thread's state and tasks, and moves the counters of `added` into its totals.
    /// The index `threads()` stands for the global tables.
    pub fn report(&self, thread: usize, state: State, added: &mut Metrics) {
        let mut reports = self.reports.lock();
        // Counters add up, but each report has the thread's whole list of tasks.
        reports[thread].1.tasks.clear();
        reports[thread].1.add(&std::mem::take(added));
        if std::mem::replace(&mut reports[thread].0, state) != state {
            // The instance is restoring if any thread is, else rebalancing if any thread is, and otherwise running.
            let mut states = [State::Restoring, State::Rebalancing].into_iter();
            let state =
                states.find(|state| reports.iter().any(|(reported, _)| reported == state)).unwrap_or(State::Running);
            self.status.send_if_modified(|status| std::mem::replace(&mut status.state, state) != state);
        }
    }

    pub fn metrics(&self) -> Metrics {
        let mut sum = Metrics::default();
        for (_, metrics) in self.reports.lock().iter() {
            sum.add(metrics);
        }
        sum.tasks.sort_by_key(|task| (task.subtopology, task.partition));
        sum
    }

    /// Publishes the final state, which ends every `wait_for`.
    fn finish(&self, error: Option<StreamsError>) {
        if let Some(error) = &error {
            tracing::error!(application = self.id, %error, "the instance has failed");
        }
        let state = if error.is_some() { State::Failed } else { State::Stopped };
        self.status.send_modify(|status| (status.state, status.error) = (state, error));
    }
}

/// Starts a thread. A `host`, such as a language's interpreter that runs the user's functions, starts it in its own
/// way.
fn spawn(
    host: Option<&dyn Host>,
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StreamsError> {
    let thread = match host {
        Some(host) => host.spawn(name, Box::new(work)),
        None => runtime::spawn_thread(name, work),
    };
    thread.map_err(|error| StreamsError::System(format!("cannot start a thread: {error}")))
}

/// Tasks catch the panics of user code. This catches all others, so that the instance does not hang.
fn catch_panic(work: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(StreamsError::System("a thread has panicked; see its message above".to_owned()).into()))
}

/// Runs the instance, and runs it again with an empty database after corruption.
fn supervise(instance: &Arc<Instance>, directory: StateDirectory) -> Result<(), Fault> {
    let mut rebuilt_at: Option<Instant> = None;
    loop {
        match catch_panic(|| run(instance, &directory)) {
            Err(Fault::Corrupt(cause)) if rebuilt_at.is_none_or(|at| at.elapsed() > MIN_REBUILD_INTERVAL) => {
                tracing::warn!(cause, "a store is corrupt; rebuilding all stores from their changelogs");
                directory.delete_database()?;
                rebuilt_at = Some(Instant::now());
            }
            result => return result,
        }
    }
}

/// Whether the caller's thread runs a simulation. The instance then has tasks of that thread in place of its threads.
fn is_simulated() -> bool {
    environment::network().is_some()
}

/// Runs the instance once. Corruption and a reload of the global tables are not simulated, and stop it.
async fn supervise_as_task(instance: &Arc<Instance>, directory: StateDirectory) -> Result<(), Fault> {
    let mut supervisor = Supervisor::new(instance, open_disk(instance, &directory)?);
    let result = supervisor.run().await;
    for task in supervisor.simulated_threads {
        task.await.expect("a stream thread does not panic");
    }
    result
}

/// Opens the database, or returns `None` if all stores are in memory.
fn open_disk(instance: &Instance, directory: &StateDirectory) -> Result<Option<Arc<Disk>>, Fault> {
    let needs_disk = instance.plan.stores.iter().any(|store| !store.in_memory);
    needs_disk.then(|| directory.open_database(instance.config.disk_memory_bytes)).transpose()
}

/// Runs the threads, and restarts them whenever the global tables must be loaded again. The database stays open.
fn run(instance: &Arc<Instance>, directory: &StateDirectory) -> Result<(), Fault> {
    let disk = open_disk(instance, directory)?;
    loop {
        match run_threads(instance, disk.clone()) {
            Err(Fault::Reload(cause)) => tracing::warn!(cause, "loading the global tables again"),
            result => return result,
        }
    }
}

/// Runs the supervisor on a new tokio runtime, and returns when it and all stream threads have ended.
fn run_threads(instance: &Arc<Instance>, disk: Option<Arc<Disk>>) -> Result<(), Fault> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // The runtime only does the network I/O and the heartbeats. It gets one thread for two stream threads.
    builder.worker_threads(instance.config.threads.div_ceil(2)).thread_name("streams-io").enable_all();
    let io = builder.build().map_err(|error| StreamsError::System(format!("cannot start the I/O threads: {error}")))?;

    let mut supervisor = Supervisor::new(instance, disk);
    let result = io.block_on(supervisor.run());

    for thread in supervisor.threads {
        // The threads catch their panics.
        let _ = thread.join();
    }
    io.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    // Clear the tasks of each thread and of the global tables, because the caller may start them again.
    (0..=instance.threads()).for_each(|thread| instance.report(thread, State::Rebalancing, &mut Metrics::default()));
    result
}

/// The first requests of an instance wait for a minute if no broker is reachable.
/// This awaits `request`, and logs a hint if it takes longer than `SLOW_START`.
async fn warn_if_slow<T>(request: impl Future<Output = T>) -> T {
    let mut request = std::pin::pin!(request);
    if let Ok(response) = tokio::time::timeout(SLOW_START, &mut request).await {
        return response;
    }
    tracing::warn!("the cluster has not responded yet; check bootstrap.servers and the security settings");
    request.await
}

/// Each stream thread sends its result through this when it ends.
type Ended = mpsc::UnboundedSender<Result<(), Fault>>;

struct Supervisor<'a> {
    instance: &'a Arc<Instance>,
    disk: Option<Arc<Disk>>,
    /// The signal for the stream threads.
    stop: watch::Sender<Signal>,
    threads: Vec<JoinHandle<()>>,
    simulated_threads: Vec<tokio::task::JoinHandle<()>>,
}

impl<'a> Supervisor<'a> {
    fn new(instance: &'a Arc<Instance>, disk: Option<Arc<Disk>>) -> Supervisor<'a> {
        let stop = watch::Sender::new(Signal::Run);
        Supervisor { instance, disk, stop, threads: Vec::new(), simulated_threads: Vec::new() }
    }

    /// Runs until a signal or the first error, and then stops all stream threads.
    async fn run(&mut self) -> Result<(), Fault> {
        let (ended, mut endings) = mpsc::unbounded_channel();
        let mut signal = self.instance.signal.subscribe();
        let mut result = tokio::select! {
            biased;
            result = self.serve(ended) => result,
            Some(result) = endings.recv() => result,
            _ = signal.wait_for(|signal| *signal != Signal::Run) => Ok(()),
        };

        // User code may have ignored the error of a corrupt store, so the database's record of it takes precedence.
        if let Some(cause) = self.disk.as_ref().and_then(|disk| disk.corruption()) {
            result = Err(Fault::Corrupt(cause.clone()));
        }

        // Let the threads commit and leave the group, unless their stores are corrupt or the caller aborts. The first
        // error is kept.
        if !matches!(result, Err(Fault::Corrupt(_))) && *signal.borrow() != Signal::Abort {
            self.stop.send_replace(Signal::Close);
            let deadline = Instant::now() + CLOSE_TIMEOUT;
            loop {
                tokio::select! {
                    biased;
                    ending = endings.recv() => match ending {
                        Some(ending) => result = result.and(ending),
                        // All senders are dropped, so every thread has ended.
                        None => break,
                    },
                    _ = signal.wait_for(|signal| *signal == Signal::Abort) => break,
                    () = tokio::time::sleep_until(deadline) => {
                        result = result.and(Err(Fault::rejected(&"the last commit timed out while closing")));
                        break;
                    }
                }
            }
        }

        // This stops the threads that are still running.
        self.stop.send_replace(Signal::Abort);
        result
    }

    /// Checks the topics, loads the global tables, starts the stream threads, and then follows the global tables and
    /// monitors the topics. It returns only with an error. The stream threads send their results to `ended`.
    async fn serve(&mut self, ended: Ended) -> Result<(), Fault> {
        let instance = self.instance;
        let admin = Admin::new(AdminConfig::new(instance.config.consumer.client.clone()))?;
        // `planned` has the number of tasks of each sub-topology, and the internal topics that are missing.
        let planned = warn_if_slow(topics::plan(&admin, &instance.subtopologies)).await?;
        topics::warn_of_missing_outputs(&admin, &instance.plan).await;

        // A second client, for the requests that the tests' simulated cluster does not support.
        let describer = SupervisorAdmin::new(AdminConfig::new(instance.config.consumer.client.clone()))?;
        let includes_fenced = false;
        let cluster = describer.describe_cluster(includes_fenced).await?;
        // The topics' configurations set the limits on output records.
        monitor::read_configs(instance, &describer).await;
        // `commits` are the group's last commits. After a restore or a failover they come from another cluster, and the
        // internal topics may be ahead of them. This then rolls those topics back to the commits, or checks that they
        // fit.
        let commits = moves::check(instance, &admin, &describer, cluster.cluster_id).await?;
        // Stop if the commits show that a store was renamed or was built for another operator, windows or codecs.
        changed_stores::check_application(instance, &commits)?;
        lost_input::check_reset_offsets(instance, &commits)?;
        // Such a rollback needs the changelogs' earlier values, which a compaction lag preserves. So the changelogs are
        // created here, before the group would create them without that lag.
        rollback::create_changelogs(instance, &describer, &planned.missing_topics).await;
        // Interactive queries need these numbers to find the task that has a key.
        instance.routes.lock().task_counts = planned.tasks.iter().map(|tasks| tasks.count).collect();
        for (subtopology, tasks) in instance.plan.subtopologies.iter().zip(&planned.tasks) {
            subtopology.stores.iter().for_each(|store| instance.stores.set_partition_count(*store, tasks.count));
        }

        // Codecs may need work before the first record, such as registering a schema.
        for preparation in instance.plan.prepare_codecs() {
            preparation.await.map_err(|error| TaskError::Codec(CodecError::Invalid(error)))?;
        }

        // `disk` is `None` if all stores are in memory.
        let mut storage = Storage::new(self.disk.clone().map(|disk| disk as _));
        let mut globals = Globals::open(instance, &admin, &mut storage).await?;
        // `Streams::start` returns here, before the global tables are loaded.
        instance.status.send_modify(|status| status.has_started = true);
        globals.load().await?;

        let storage = Arc::new(storage);
        for thread in 0..instance.threads() {
            self.start_thread(thread, storage.clone(), ended.clone())?;
        }

        // These keep the global tables up to date, notice recreated topics and changed configurations, and delete the
        // stores of tasks that have moved to other instances.
        tokio::try_join!(
            globals.follow(),
            monitor::watch_topics(instance, &admin, &storage),
            monitor::watch_configs(instance, &describer),
            monitor::delete_unused_state(instance, &admin, self.disk.as_ref())
        )
        .map(drop)
    }

    /// Starts one stream thread, which sends its result to `ended`. An abort cancels its work at the next await.
    fn start_thread(&mut self, thread: usize, storage: Arc<Storage>, ended: Ended) -> Result<(), Fault> {
        let instance = self.instance.clone();
        let mut stop = self.stop.subscribe();
        let signal = stop.clone();
        // The future is not `Send`, so its thread creates it.
        let work = async move || {
            tokio::select! {
                biased;
                _ = stop.wait_for(|signal| *signal == Signal::Abort) => Ok(()),
                result = Worker::run(instance, storage, thread, signal) => result,
            }
        };

        // The supervisor does not wait for the results of an abort, so sending a result may fail.
        if is_simulated() {
            self.simulated_threads.push(tokio::task::spawn_local(async move { drop(ended.send(work().await)) }));
            return Ok(());
        }
        let io = tokio::runtime::Handle::current();
        let run = move || drop(ended.send(catch_panic(|| io.block_on(work()))));
        self.threads.push(spawn(self.instance.config.host.as_deref(), &format!("streams-{}", thread + 1), run)?);
        Ok(())
    }
}
