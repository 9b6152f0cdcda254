//! `SchemaValidator`: a broker's lookups in the Schema Registry.
//!
//! The requests that need the same schema share one lookup, which runs in a task of its own. Lookups start in the order
//! of their creation. Only those that confirm no schema have a limited rate, because a confirmed schema is cached.
//!
//! A negative result is not cached, and counts only for the requests that arrived before its lookup started. Otherwise
//! a producer that registers its schema just after a rejection would be rejected too.

use std::sync::Arc;
use std::time::Duration;

use batch::SchemaRef;
use foldhash::HashMap;
use observe::{Counter, Registry};
use parking_lot::Mutex;
use runtime::Clock;
use tasks::{TaskGroup, Watched};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use types::TimestampMs;

use super::cache::{Cache, Cached};
use super::problems::{Problems, RejectedRecords};
use super::{SchemaError, SchemaRegistry, Subject};

/// How long requests wait for lookups that fail, from the start of the outage on. Producers then notice no restart of
/// the registry. Later requests fail at once, so that they do not delay the other batches of their connections.
pub const MAX_WAIT: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a batch waits for the refresh of an overdue entry, before the entry counts again.
const REFRESH_WAIT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The rate limit is 100 unsuccessful lookups a second, after a burst of 500.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(10);
const BURST: Duration = Duration::from_secs(5);
const MAX_RUNNING: usize = 8;
const MAX_PENDING: usize = 1024;
/// A refresh starts only below this number of pending lookups, so that it delays no producer.
const MAX_PENDING_FOR_REFRESH: usize = MAX_RUNNING / 2;

type Key = (Subject, SchemaRef);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Queued,
    Started,
    /// Whether the schema is registered. `None` if the lookup has failed.
    Done(Option<bool>),
}

#[derive(Debug, Default)]
struct Lookups {
    pending: HashMap<Key, Arc<Watched<Progress>>>,
    /// When all lookups so far would have started without the burst.
    paid_until: Option<Instant>,
}

#[derive(Debug)]
struct Counters {
    registered: Arc<Counter>,
    unregistered: Arc<Counter>,
    failed: Arc<Counter>,
    invalid_batches: Arc<Counter>,
    unchecked_batches: Arc<Counter>,
}

/// The schema validation of one broker.
#[derive(Debug)]
pub struct SchemaValidator {
    registry: Option<Arc<dyn SchemaRegistry>>,
    clock: Clock,
    background: TaskGroup,
    cache: Cache,
    lookups: Mutex<Lookups>,
    running: Semaphore,
    problems: Mutex<Problems>,
    counters: Counters,
}

impl SchemaValidator {
    /// Without a registry, no schema is ever confirmed.
    pub fn new(
        registry: Option<Arc<dyn SchemaRegistry>>,
        clock: Clock,
        background: TaskGroup,
        metrics: &Registry,
    ) -> SchemaValidator {
        let lookups = |result| metrics.counter("vltava_schema_lookups_total", &[("result", result)]);
        let batches = |reason| metrics.counter("vltava_schema_rejected_batches_total", &[("reason", reason)]);
        let counters = Counters {
            registered: lookups("registered"),
            unregistered: lookups("unregistered"),
            failed: lookups("failed"),
            invalid_batches: batches("invalid"),
            unchecked_batches: batches("unavailable"),
        };
        SchemaValidator {
            registry,
            clock,
            background,
            cache: Cache::default(),
            lookups: Mutex::default(),
            running: Semaphore::new(MAX_RUNNING),
            problems: Mutex::default(),
            counters,
        }
    }

    pub fn has_registry(&self) -> bool {
        self.registry.is_some()
    }

    /// Counts a producer's batch that has failed with this error.
    pub fn note_error(&self, topic: &str, producer: &str, error: &SchemaError) {
        match error {
            SchemaError::Invalid { part, .. } => {
                self.counters.invalid_batches.add(1);
                self.problems.lock().note_rejection(topic, *part, producer, error.to_string());
            }
            _ => self.counters.unchecked_batches.add(1),
        }
    }

    /// Why lookups keep failing, if they do.
    pub fn outage(&self) -> Option<String> {
        self.problems.lock().outage()
    }

    /// The topics with a rejection in the last minute.
    pub fn rejections(&self) -> Vec<RejectedRecords> {
        self.problems.lock().rejections()
    }

    /// Whether the registry has confirmed the schema. It never waits.
    #[inline]
    pub(super) fn accepts(self: &Arc<Self>, subject: &Subject, schema: SchemaRef, now_ms: TimestampMs) -> bool {
        let cached = self.cache.get(subject, schema, now_ms);
        if cached == Cached::Stale {
            // The refresh runs in the background, and the entry counts meanwhile.
            self.join_lookup(&(subject.clone(), schema), MAX_PENDING_FOR_REFRESH);
        }
        matches!(cached, Cached::Yes | Cached::Stale)
    }

    /// Whether the schema is registered. `None` if the registry does not respond in time, if there is no registry, or
    /// if too many lookups are pending.
    pub(super) async fn look_up(
        self: &Arc<Self>,
        subject: &Subject,
        schema: SchemaRef,
        deadline: Instant,
    ) -> Option<bool> {
        let key = (subject.clone(), schema);
        // A cached confirmation is refreshed periodically while it is in use. An overdue one was unused for a while
        // after its refresh was due, so its schema may have been deleted.
        if self.cache.get(subject, schema, self.clock.now_ms()) == Cached::Overdue {
            self.refresh(&key, deadline).await;
        }

        let mut has_waited = false;
        loop {
            if self.accepts(subject, schema, self.clock.now_ms()) {
                return Some(true);
            }
            // This precedes `time_left`, so that a request which may not wait during an outage still starts a lookup.
            // That lookup notices the end of the outage.
            let lookup = self.join_lookup(&key, MAX_PENDING)?;
            // A negative result counts only if the lookup starts after this request arrived, because the schema may
            // have been registered since an earlier start. After a wait, the request can only join such a later lookup.
            let is_current = has_waited || lookup.get() == Progress::Queued;

            let time_left = self.time_left(&key, deadline)?;
            let done = lookup.wait_for(|progress| matches!(progress, Progress::Done(_)));

            match tasks::timeout(time_left, done).await? {
                Progress::Done(Some(true)) => return Some(true),
                Progress::Done(Some(false)) if is_current => return Some(false),
                Progress::Done(None) => tasks::sleep(RETRY_BACKOFF.min(self.time_left(&key, deadline)?)).await,
                // The negative result may be outdated, so the loop starts another lookup.
                _ => {}
            }
            has_waited = true;
        }
    }

    /// Gives the registry a moment to report that an overdue schema was deleted. During an outage, the lookup still
    /// starts, but the request does not wait for it.
    async fn refresh(self: &Arc<Self>, key: &Key, deadline: Instant) {
        let is_down = self.problems.lock().is_silent();
        if let Some(lookup) = self.join_lookup(key, MAX_PENDING).filter(|_| !is_down) {
            let time_left = deadline.saturating_duration_since(tasks::now()).min(REFRESH_WAIT);
            tasks::timeout(time_left, lookup.wait_for(|progress| matches!(progress, Progress::Done(_)))).await;
        }
        self.cache.postpone(&key.0, key.1, self.clock.now_ms());
    }

    /// How long a request may still wait for this lookup, if at all. During an outage, `MAX_WAIT` limits that too.
    fn time_left(&self, key: &Key, deadline: Instant) -> Option<Duration> {
        let failing_since = self.problems.lock().failing_since(key);
        let deadline = failing_since.map_or(deadline, |since| deadline.min(since + MAX_WAIT));
        Some(deadline.saturating_duration_since(tasks::now())).filter(|left| !left.is_zero())
    }

    /// The pending lookup, or a new one. `None` without a registry, or at the limit.
    #[cold]
    fn join_lookup(self: &Arc<Self>, key: &Key, max_pending: usize) -> Option<Arc<Watched<Progress>>> {
        let registry = self.registry.clone()?;
        let mut lookups = self.lookups.lock();
        if let Some(lookup) = lookups.pending.get(key) {
            return Some(lookup.clone());
        }
        if lookups.pending.len() >= max_pending {
            return None;
        }

        let lookup = Arc::new(Watched::new(Progress::Queued));
        lookups.pending.insert(key.clone(), lookup.clone());
        drop(lookups);

        self.background.spawn(self.clone().run_lookup(registry, key.clone(), lookup.clone()));
        Some(lookup)
    }

    /// Queries the registry within the limits on concurrency and rate, and publishes the result.
    async fn run_lookup(self: Arc<Self>, registry: Arc<dyn SchemaRegistry>, key: Key, lookup: Arc<Watched<Progress>>) {
        let _permit = self.running.acquire().await;
        let delay = self.take_turn();
        if !delay.is_zero() {
            tasks::sleep(delay).await;
        }

        lookup.set(Progress::Started);
        let began = tasks::now();
        let response = tasks::timeout(LOOKUP_TIMEOUT, registry.is_registered(&key.0, key.1)).await;
        let response = response.unwrap_or_else(|| Err(format!("there is no response within {LOOKUP_TIMEOUT:?}")));
        let result = self.note_result(&key, began, response);
        // Only lookups that confirm no schema count towards the rate limit.
        if result == Some(true) {
            self.return_turn();
        }

        // In this order, a request that has seen the result can only join a lookup that starts later.
        self.lookups.lock().pending.remove(&key);
        lookup.set(Progress::Done(result));
    }

    /// Books a lookup against the rate limit, and returns how long it must wait.
    fn take_turn(&self) -> Duration {
        let now = tasks::now();
        let mut lookups = self.lookups.lock();
        // Each lookup books one interval. It waits only as far as the bookings are more than `BURST` ahead.
        let paid_until = lookups.paid_until.map_or(now, |until| until.max(now)) + LOOKUP_INTERVAL;
        lookups.paid_until = Some(paid_until);
        (paid_until - now).saturating_sub(BURST)
    }

    /// Exempts a lookup from the rate limit. After its start, a broker can need thousands of registered schemas at once.
    fn return_turn(&self) {
        if let Some(paid_until) = &mut self.lookups.lock().paid_until {
            *paid_until -= LOOKUP_INTERVAL;
        }
    }

    /// Updates the cache, the counters and the outages. Returns whether the schema is registered, or `None` if the
    /// lookup has failed.
    fn note_result(&self, key: &Key, began: Instant, response: Result<bool, String>) -> Option<bool> {
        let (subject, schema) = key;
        let is_registered = match response {
            Ok(is_registered) => is_registered,
            Err(cause) => {
                self.counters.failed.add(1);
                self.problems.lock().note_failure(key, began, cause);
                return None;
            }
        };

        if is_registered {
            self.counters.registered.add(1);
            self.cache.insert(subject, *schema, self.clock.now_ms());
        } else {
            self.counters.unregistered.add(1);
            self.cache.remove(subject, *schema);
        }
        self.problems.lock().note_response(key);
        Some(is_registered)
    }
}
