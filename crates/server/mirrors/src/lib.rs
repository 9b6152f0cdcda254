//! Mirrors: read-only copies of another cluster's topics, with the same offsets.
//!
//! ```text
//!  every leader:     assign ─▶ fetcher (one for each source broker) ─▶ copy ─▶ holes, writes
//!                    gaps ─▶ compare ─▶ committed
//!  one coordinator:  sync ─▶ topics, configs, offsets, acls, passwords       switch ─▶ seals, and ends rewinds
//!  any broker:       admin ─▶ describe, promote, failback, rejoin        watch ─▶ conditions
//! ```
//!
//! The state is in the metadata log (`metadata::image::mirror`). Every change names the version of the mirror on which
//! it was decided, so two brokers can act as the coordinator at once, and any step can be repeated. `gather` sends work
//! to the other brokers, and `local` does it there.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

mod acls;
mod action;
mod admin;
mod assign;
mod cleanup;
mod committed;
mod compare;
mod configs;
mod controllers;
mod copy;
mod deleted_groups;
mod describe;
mod discard;
mod failback;
mod fetcher;
mod gaps;
mod gather;
mod group_state;
mod held_offsets;
mod hidden;
mod holes;
mod leftovers;
mod lineage;
mod local;
mod local_groups;
mod not_carried;
mod offsets;
mod passwords;
mod patterns;
mod process_login;
mod promote;
mod reach;
mod rejoin;
mod resets;
mod rewind;
mod settings;
mod share_groups;
mod source;
mod source_groups;
mod switch;
mod switched;
mod sync;
mod token_login;
mod tombstones;
mod topics;
mod uncopied;
mod view;
mod watch;
mod writes;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use conditions::Raiser;
use controller_client::controller_link::ControllerLink;
use log_upkeep::log_manager::LogManager;
use log_upkeep::pace::Pace;
use metadata::image::Configs;
use metadata::{Answer, ClusterImage, Command, Refusal};
use parking_lot::Mutex;
use replica_manager::peers::{Peers, Pool, Role};
use runtime::Random;
use tasks::{BoxFuture, TaskGroup};
use tokio_util::sync::{CancellationToken, DropGuard};
use types::{Backoff, ErrorCode, Str, Uuid};
use wire::MirrorUpdate;

pub use action::Action;
pub use cleanup::defer_retention;
use copy::Progress;
pub use deleted_groups::mirror_of_group;
pub use local_groups::{GroupReader, LocalGroups};
pub use offsets::epoch_to_commit;
pub use rejoin::is_rehearsal;
pub use rewind::rewind;
use settings::MirrorSettings;
pub use settings::shown as shown_setting;
pub use share_groups::prepare_share_reset;
use source::Source;
use view::View;
use watch::{About, Problem};

/// Requests in flight to one broker of this cluster.
const MAX_IN_FLIGHT: usize = 8;
/// How long a broker waits until its metadata has a committed change.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const SETTINGS_BACKOFF: Duration = Duration::from_secs(5);

type Result<T> = std::result::Result<T, Refusal>;
/// A partition by topic name and number.
type Key = (Str, i32);

/// A retriable error.
fn unavailable(message: impl Into<Str>) -> Refusal {
    Refusal::new(ErrorCode::BrokerNotAvailable, message)
}

/// Whether this cluster is the trial restore of a backup, which may only read the object store. Such a cluster has the
/// production cluster's mirrors and their credentials, and must not use them.
fn rehearses_restore(image: &ClusterImage) -> bool {
    image.store_claim().is_some_and(|claim| claim.is_read_only)
}

/// An error that the operator must correct.
fn invalid(message: impl Into<Str>) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, message)
}

/// What the mirrors use of their node.
pub struct MirrorParts {
    pub logs: LogManager,
    pub cluster_id: Str,
    pub random: Random,
    pub peers: Peers,
    pub controller: Arc<ControllerLink>,
    pub groups: Arc<dyn LocalGroups>,
    /// How `__consumer_offsets` is created.
    pub offsets_topic: wire::create_topics_request::Topic,
    /// How `__share_group_state` is created.
    pub share_state_topic: wire::create_topics_request::Topic,
    pub background: TaskGroup,
}

/// All mirrors on one broker.
pub struct Mirrors {
    parts: MirrorParts,
    /// The connections to the other brokers of this cluster.
    brokers: Pool,
    running: Mutex<BTreeMap<Str, Arc<Running>>>,
    /// The fetchers of all mirrors, which divide `vltava.mirror.memory.bytes` among them.
    fetchers: AtomicUsize,
}

/// A mirror's state in the memory of one broker.
#[derive(Default)]
struct Running {
    name: Str,
    /// The progress of the partitions that this broker leads, with the id of their topic.
    progress: Mutex<BTreeMap<Key, (Uuid, SharedProgress)>>,
    /// The result of the last round, if this broker is the coordinator.
    sync: Mutex<sync::Status>,
    /// The problems of the tasks that every broker runs, by task.
    local_problems: Mutex<BTreeMap<&'static str, Problem>>,
    /// While this broker does not reach the source, some brokers that do.
    witnesses: Mutex<Vec<types::NodeId>>,
    /// Holds this broker's conditions of the mirror, which are the problems that an operator sees.
    /// The lock orders the calls of [`Mirrors::review`].
    raiser: Mutex<Option<Raiser>>,
    /// The counts of offsets that the source deleted before they were copied, until the metadata log has them.
    skipped: holes::Unstored,
    /// The rate limiter for `bytes.per.second`, which all fetches of this mirror share.
    pace: Pace,
    /// The bytes that this broker has copied, for the metrics.
    bytes: AtomicU64,
}

impl Running {
    /// Replaces the problem of one task. `None` clears it.
    fn set_local_problem(&self, task: &'static str, problem: Option<Problem>) {
        let mut problems = self.local_problems.lock();
        problems.remove(task);
        problems.extend(problem.map(|problem| (task, problem)));
    }
}

type SharedProgress = Arc<Mutex<Progress>>;

impl fmt::Debug for Mirrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mirrors")
    }
}

impl Mirrors {
    pub fn new(parts: MirrorParts) -> Arc<Mirrors> {
        let brokers = Pool::new(parts.peers.clone(), Role::Broker, MAX_IN_FLIGHT);
        Arc::new(Mirrors { parts, brokers, running: Mutex::default(), fetchers: AtomicUsize::new(0) })
    }

    /// Starts the tasks of each mirror, and again when its settings change.
    pub async fn run(self: Arc<Self>) {
        let mut started: BTreeMap<Str, (Configs, DropGuard)> = BTreeMap::new();
        loop {
            let changed = self.next_image();
            let image = self.image();
            let is_running = !rehearses_restore(&image);
            let mirrors = image.mirrors().filter(|_| is_running);
            // The state keys are left out, because they change often and need no restart.
            let wanted: BTreeMap<Str, Configs> =
                mirrors.map(|(name, stored)| (name.into(), settings::without_state(stored))).collect();
            drop(image);

            // Dropping a mirror's guard stops its tasks. Its `Running` state survives a restart with new settings.
            started.retain(|name, (settings, _)| wanted.get(name) == Some(settings));
            self.running.lock().retain(|name, _| wanted.contains_key(name));
            for (name, settings) in wanted {
                started.entry(name.clone()).or_insert_with(|| (settings.clone(), self.start(&name, &settings)));
            }
            changed.await;
        }
    }

    /// Starts a mirror's tasks. They stop when the returned guard is dropped.
    fn start(self: &Arc<Self>, name: &Str, stored: &Configs) -> DropGuard {
        let new = || Arc::new(Running { name: name.clone(), ..Running::default() });
        let running = self.running.lock().entry(name.clone()).or_insert_with(new).clone();
        running.raiser.lock().get_or_insert_with(|| self.parts.logs.conditions.raiser());
        // The problems may have come from the previous settings.
        running.local_problems.lock().clear();

        let stop = CancellationToken::new();
        // `watch` raises the conditions, `reach` finds out whether other brokers reach the source, and `holes` stores
        // the counts of skipped offsets.
        self.spawn(&stop, Box::pin(watch::run(self.clone(), running.clone())));
        self.spawn(&stop, Box::pin(reach::run(self.clone(), running.clone())));
        self.spawn(&stop, Box::pin(holes::run(self.clone(), running.clone())));
        // `switch` completes a failover, which needs neither the source nor valid settings.
        self.spawn(&stop, Box::pin(switch::run(self.clone(), running.clone())));
        // This task raises conditions for the state of applications that the mirror does not copy.
        self.spawn(&stop, Box::pin(not_carried::watch(self.clone(), name.clone())));
        self.spawn(&stop, Box::pin(self.clone().start_copying(running, stored.clone(), stop.clone())));
        stop.drop_guard()
    }

    /// Starts the tasks that need the source, and retries until the settings are valid.
    /// The settings can name files that are not there yet.
    async fn start_copying(self: Arc<Self>, running: Arc<Running>, stored: Configs, stop: CancellationToken) {
        let mut backoff = Backoff::constant(SETTINGS_BACKOFF);
        let source = loop {
            match self.source(&running.name, &stored) {
                Ok(source) => break source,
                Err(error) => {
                    let error = invalid(format!("broker {}: {}", self.parts.logs.node, error.message));
                    running.set_local_problem("settings", Some(Problem::new(About::Source, error)));
                }
            }
            tasks::sleep(backoff.next_delay(self.parts.random.next_u64())).await;
        };

        running.set_local_problem("settings", None);
        // `assign` runs the fetchers, `cleanup` releases copied records for retention and compaction, and `gaps` tracks
        // what the source has compacted before the copy. `sync` makes topics, configs, ACLs and group offsets follow
        // the source. `fork` gives each task its own connections to the source.
        self.spawn(&stop, Box::pin(assign::run(self.clone(), running.clone(), source.fork())));
        self.spawn(&stop, Box::pin(cleanup::run(self.clone(), running.clone(), source.fork())));
        self.spawn(&stop, Box::pin(gaps::run(self.clone(), running.clone(), source.fork())));
        self.spawn(&stop, Box::pin(sync::run(self.clone(), running, source)));
    }

    /// Runs a background task until it ends or `stop` is cancelled.
    fn spawn(&self, stop: &CancellationToken, task: BoxFuture<'static, ()>) {
        let stop = stop.clone();
        self.parts.background.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Checks a mirror's settings, and returns a client for its source. It does not connect yet.
    fn source(&self, name: &str, stored: &Configs) -> Result<Source> {
        if rehearses_restore(&self.image()) {
            let message = "the cluster is the read-only rehearsal of a restore, and contacts no source";
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        let allowed = self.parts.logs.settings.get_list(settings::ALLOWED_LOCATIONS);
        // A mirror may use this broker's own credentials only for a source that the operator has allowed.
        process_login::check(stored, allowed)?;
        Ok(Source::new(&self.parts.peers, MirrorSettings::parse(name, stored, allowed)?))
    }

    fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.parts.logs.cluster.image())
    }

    /// Completes when an image is published after this call.
    fn next_image(&self) -> impl Future<Output = ()> {
        let cluster = &self.parts.logs.cluster;
        cluster.reached(cluster.published_offset() + 1)
    }

    fn now_ms(&self) -> i64 {
        self.parts.logs.clock.now_ms()
    }

    fn view(&self, name: &str) -> View {
        View::of(self.image(), name)
    }

    /// The active broker with the lowest id coordinates all mirrors.
    fn is_coordinator(&self, image: &ClusterImage) -> bool {
        image
            .brokers()
            .values()
            .find(|broker| broker.is_active())
            .is_some_and(|broker| broker.id == self.parts.logs.node)
    }

    /// Applies a change that was decided on this view, and moves the view past it.
    async fn update(&self, view: &mut View, update: MirrorUpdate) -> Result<()> {
        // The version is at least the current time, so the versions of a mirror that is created again continue above
        // the earlier ones.
        self.submit(view, MirrorUpdate { new_version: (view.version + 1).max(self.now_ms()), ..update }).await
    }

    /// Sends a change to the controller, waits until this broker's metadata has it, and refreshes `view`, the snapshot
    /// of the mirror on which the change was decided. A `new_version` of 0 deletes the mirror. It fails with
    /// INVALID_UPDATE_VERSION if the mirror has changed since that snapshot.
    async fn submit(&self, view: &mut View, update: MirrorUpdate) -> Result<()> {
        // The controller derives its random choices from the seed, such as the ids of new topics and ACLs.
        let seed = Uuid::from_random(self.parts.random.next_16());
        let validate_only = update.validate_only;
        let update = MirrorUpdate { mirror: view.name.clone(), expected_version: view.version, seed, ..update };
        let new_version = update.new_version;

        match self.parts.controller.ask(Command::UpdateMirror(Box::new(update))).await {
            // `NoOp` is the response that carries only success or an error.
            Ok(Answer::NoOp(result)) => result?,
            Err(ErrorCode::UnsupportedVersion) => {
                return Err(invalid(
                    "the active controller does not support mirrors: upgrade all nodes to this Vltava",
                ));
            }
            _ => return Err(unavailable("the active controller did not respond: run `vltava cluster health`")),
        }
        if validate_only {
            return Ok(());
        }

        let is_applied = self.parts.logs.cluster.wait_for(|image| image.mirror_version(&view.name) != view.version);
        tasks::timeout(METADATA_TIMEOUT, is_applied)
            .await
            .ok_or_else(|| unavailable("this broker's metadata is behind"))?;
        // The view gets this change's version, even if another change has followed already. The controller then rejects
        // the caller's next one, which was decided without knowing that change.
        *view = View { version: new_version, ..self.view(&view.name) };
        Ok(())
    }
}
