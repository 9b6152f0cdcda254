//! The runtime of one coordinator: the ledger of one partition of an internal topic, its log, and the waiting requests.
//!
//! Decide, append and apply run under one mutex, before the handler's first wait. A response without records waits for
//! the same offset as the one before it, so no member learns of an uncommitted assignment. Heartbeats and offset
//! fetches skip that wait if nothing that they read is uncommitted (`uncommitted.rs`). At most 20,000 responses wait,
//! for up to `offsets.commit.timeout.ms`.
//!
//! If an append fails, waiting requests get the error and the ledger stays unchanged. The soft state is rebuilt after a
//! backoff. Offset commits and transaction markers change no soft state, so only their own request fails.

mod load;

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::Compression;
use conditions::Condition;
use conditions::table::queues::COORDINATOR_FAILING;
use parking_lot::{Mutex, MutexGuard};
use replica_manager::partition::{Partition, Term, Unacknowledged};
use runtime::Clock;
use state_machine::{DRIVER, Decision, Now, Ticket, limits};
use tokio::sync::{Notify, oneshot};
use types::{Backoff, ErrorCode, LeaderEpoch, Offset};

use super::failing::Failing;
use super::hosted::{Counted, Hosted, Terms};
use super::uncommitted::{Part, Uncommitted};

/// The maximum number of commands that are buffered while the ledger loads. Further ones are dropped, and the ledger
/// finds those changes through its own checks.
const MAX_PENDING_COMMANDS: usize = 10_000;
/// The backoff after the log has rejected an append. It doubles with each consecutive failure.
const FIRST_RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum of that backoff.
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// The maximum number of times that the backoff doubles while the ISR is below `min.insync.replicas`.
const MAX_DOUBLINGS_BELOW_MIN_ISR: u32 = 2;
/// The most responses that wait for the log. Further requests fail with COORDINATOR_NOT_AVAILABLE.
pub(super) const MAX_HELD_BACK: usize = 20_000;
/// An fsync that takes this long counts as failed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A load that takes longer raises a condition.
const SLOW_LOAD: Duration = Duration::from_secs(60);
/// A failed write is reported for this long, unless a later one is committed. It exceeds `MAX_RETRY_BACKOFF`.
const FAILURE_LASTS: Duration = Duration::from_secs(12);

/// A host: the runtime of one coordinator (Kafka's `CoordinatorRuntime` for one shard). It loads the ledger, which is
/// the replicated state machine, appends its records, and sends its responses when those are committed.
#[derive(Debug)]
pub struct Host<L: Hosted> {
    partition: Arc<Partition>,
    /// The host reads and writes only in the term in which it was made.
    term: Term,
    clock: Clock,
    commit_timeout: Duration,
    /// Wakes the timer task when a deadline becomes earlier.
    sooner: Arc<Notify>,
    world: L::World,
    counted: Arc<Counted<L::Counts>>,
    /// The length of `held_back`.
    backlog: AtomicUsize,
    state: Mutex<State<L>>,
    /// Separate from `state`, because the holder of that lock can wait for the disk.
    health: Mutex<Health>,
}

#[derive(Debug)]
enum Health {
    /// Since when, and why the last attempt has failed.
    Loading(Duration, Option<String>),
    Working,
    /// Writes fail. That ends when the record at this offset is committed.
    Failing(Failing, Offset, ErrorCode),
}

#[derive(Debug)]
struct State<L: Hosted> {
    phase: Phase<L>,
    options: L::Options,
    next_ticket: Ticket,
    /// The waiting requests by ticket. The hasher is fixed, so that a simulation wakes the waiters of a cleared map in
    /// the same order each time.
    waiting: HashMap<Ticket, Waiter<L>, BuildHasherDefault<DefaultHasher>>,
    uncommitted: Uncommitted,
    /// Responses that are decided, and wait until the log is committed up to an offset.
    held_back: VecDeque<(Offset, Ticket, L::Answer)>,
    /// A task waits for the log to be committed.
    releasing: bool,
    /// The time at which the timer task will call `expire` next.
    armed: Option<Duration>,
    /// The commands that arrived while the ledger was loading, at most `MAX_PENDING_COMMANDS`.
    pending_commands: Vec<L::Command>,
    /// The number of consecutive failures to append to the log or to read it.
    failed_attempts: u32,
}

#[derive(Debug)]
struct Waiter<L: Hosted> {
    sender: oneshot::Sender<L::Answer>,
    /// The parts of the state on which the response depends; `None` for all.
    reads: Option<Vec<Part>>,
}

#[derive(Debug)]
enum Phase<L: Hosted> {
    Loading,
    /// An append has failed, and no decision is made during the backoff. The ledger still matches the log.
    Pausing(Box<L>),
    Ready(Box<(L, L::Soft)>),
    Gone,
}

/// A submitted request, whose response can be awaited.
#[derive(Debug)]
pub struct Asked<L: Hosted> {
    /// Identifies the request.
    pub ticket: Ticket,
    /// The ledger has deferred its response, as for a held heartbeat. A wait for the log does not count.
    pub is_deferred: bool,
    answer: oneshot::Receiver<L::Answer>,
}

impl<L: Hosted> Asked<L> {
    /// Waits for the response. A coordinator that is unloaded first responds with an error.
    pub async fn answer(self) -> L::Answer {
        self.answer.await.unwrap_or_else(|_| L::gone())
    }

    /// Waits for the response without consuming the request.
    pub async fn answered(&mut self) -> L::Answer {
        (&mut self.answer).await.unwrap_or_else(|_| L::gone())
    }
}

impl<L: Hosted> Host<L> {
    pub(super) fn new(
        partition: Arc<Partition>,
        term: Term,
        options: L::Options,
        world: L::World,
        clock: Clock,
        commit_timeout: Duration,
        sooner: Arc<Notify>,
        counted: Arc<Counted<L::Counts>>,
    ) -> Host<L> {
        let state = State {
            phase: Phase::Loading,
            options,
            // A ticket identifies a request to the ledger. `DRIVER` is reserved: a response to it is an order, a side
            // effect that the host runs once the records before it are committed.
            next_ticket: DRIVER + 1,
            waiting: HashMap::default(),
            uncommitted: Uncommitted::default(),
            held_back: VecDeque::new(),
            releasing: false,
            armed: None,
            pending_commands: Vec::new(),
            failed_attempts: 0,
        };
        Host {
            health: Mutex::new(Health::Loading(clock.monotonic(), None)),
            partition,
            term,
            clock,
            commit_timeout,
            sooner,
            world,
            counted,
            backlog: AtomicUsize::new(0),
            state: Mutex::new(state),
        }
    }

    /// The parts of the node with which orders are carried out.
    pub(super) fn world(&self) -> &L::World {
        &self.world
    }

    /// The coordinator epoch, which is the partition's leader epoch; `None` once this host's term has ended.
    /// A term is an unbroken period in which this broker leads the partition. It can span several leader epochs.
    pub(super) fn epoch(&self) -> Option<LeaderEpoch> {
        // A planted canary is a deliberate bug that only tests turn on.
        if types::canary::planted("deposed-coordinator-uses-new-epoch") {
            return Some(self.partition.leader_epoch());
        }
        self.partition.epoch_in(self.term)
    }

    pub(super) fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The number of the partition.
    pub(super) fn number(&self) -> i32 {
        self.partition.number()
    }

    /// Locks the state. Its holder appends to the log and may be waiting for the disk, so a worker thread hands off its
    /// other tasks before a long wait.
    fn lock_state(&self) -> MutexGuard<'_, State<L>> {
        self.partition.log().lock_cooperatively(&self.state)
    }

    fn now(&self) -> Now {
        Now { monotonic: self.clock.monotonic(), wall_ms: self.clock.now_ms() }
    }

    /// Submits a command. The ledger decides, appends and applies before this returns; only the response may take
    /// longer.
    pub(super) fn ask(self: &Arc<Host<L>>, command: L::Command) -> Result<Asked<L>, ErrorCode> {
        self.ask_with(command, &Terms::default())
    }

    /// Fails while too many responses wait for the log.
    pub(super) fn check_backlog(&self) -> Result<(), ErrorCode> {
        if self.backlog.load(Ordering::Relaxed) < MAX_HELD_BACK {
            Ok(())
        } else {
            self.counted.rejections.note(&limits::COORDINATOR_BACKLOG);
            Err(ErrorCode::CoordinatorNotAvailable)
        }
    }

    /// Like [`Host::ask`], with parameters for the append, such as the proof that a transaction is open. These `terms`
    /// are unrelated to the `term` of the leadership.
    pub(super) fn ask_with(self: &Arc<Host<L>>, command: L::Command, terms: &Terms) -> Result<Asked<L>, ErrorCode> {
        let mut state = self.lock_state();
        match &state.phase {
            Phase::Loading | Phase::Pausing(_) => return Err(ErrorCode::CoordinatorLoadInProgress),
            Phase::Gone => return Err(ErrorCode::NotCoordinator),
            Phase::Ready(_) => {}
        }
        // A command whose records could not be written anyway is rejected before it is decided. The call checks that
        // the term lasts and, if the second argument is true, that the ISR has `min.insync.replicas` members.
        self.partition.term_to_append(Some(self.term), !L::takes_below_min_isr(&command)).map_err(
            |error| match error.code() {
                ErrorCode::NotLeaderOrFollower => ErrorCode::NotCoordinator,
                code => {
                    // The ISR is too small. That is noted for the health condition, and the client gets an error that
                    // it retries.
                    self.note_failure(
                        Duration::ZERO,
                        self.partition.log_end(),
                        code,
                        format!("writes fail with {code}: {error}"),
                    );
                    ErrorCode::CoordinatorNotAvailable
                }
            },
        )?;
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        let (sender, answer) = oneshot::channel();
        state.waiting.insert(ticket, Waiter { sender, reads: L::reads(&command) });
        let now = self.now();
        let mut is_deferred = false;
        self.decide(&mut state, terms, |ledger, soft| {
            let decision = ledger.decide(soft, now, ticket, command);
            is_deferred = decision.answers.iter().all(|(answered, _)| *answered != ticket);
            decision
        });
        Ok(Asked { ticket, is_deferred, answer })
    }

    /// Submits a command whose response is not needed. A ledger that is loading or backing off runs it afterwards.
    pub(super) fn tell(self: &Arc<Host<L>>, command: L::Command) {
        // An unloaded coordinator does not need the command.
        let _ = self.try_tell(command);
    }

    /// The same, with the error of a coordinator that cannot take the command now.
    pub(super) fn try_tell(self: &Arc<Host<L>>, command: L::Command) -> Result<(), ErrorCode> {
        {
            let mut state = self.lock_state();
            if matches!(state.phase, Phase::Loading | Phase::Pausing(_)) {
                if state.pending_commands.len() < MAX_PENDING_COMMANDS {
                    state.pending_commands.push(command);
                } else {
                    self.counted.rejections.note(&limits::COORDINATOR_BACKLOG);
                }
                return Ok(());
            }
        }
        self.ask(command).map(|_| ())
    }

    /// Runs the timers that are due, and returns the next deadline.
    pub(super) fn expire(self: &Arc<Host<L>>, now: Duration) -> Option<Duration> {
        let mut state = self.lock_state();
        let Phase::Ready(ready) = &state.phase else {
            state.armed = None;
            return None;
        };
        // `ready` holds the ledger and its soft state, which is the part that exists only in memory.
        let Some(deadline) = ready.0.deadline(&ready.1) else {
            state.armed = None;
            return None;
        };
        if deadline <= now {
            let now = self.now();
            self.decide(&mut state, &Terms::default(), |ledger, soft| ledger.expire(soft, now));
        }
        // A failed append in that decision pauses the coordinator.
        let Phase::Ready(ready) = &state.phase else { return None };
        let next = ready.0.deadline(&ready.1);
        state.armed = next;
        next
    }

    /// Runs one decision of the ledger and appends its records. Only if the log accepts them are they applied, and the
    /// responses queued until they are committed. `decide` cannot change the ledger, but it can change the soft state,
    /// which is what exists only in memory, such as timers. `terms` are the parameters of the append.
    fn decide(
        self: &Arc<Host<L>>,
        state: &mut State<L>,
        terms: &Terms,
        decide: impl FnOnce(&L, &mut L::Soft) -> Decision<L::Record, L::Answer>,
    ) {
        let Phase::Ready(ready) = &mut state.phase else { return };
        let (ledger, soft) = &mut **ready;
        // The topic's configuration can change at any time, and the decision must fit into one of its batches.
        // `follow_topic` passes the settings to the soft state, and returns the compression for this batch.
        let (max_batch_bytes, topic_compression) = self.partition.batch_rules();
        let compression = L::follow_topic(soft, max_batch_bytes, topic_compression);

        let decision = decide(ledger, soft);
        let base_offset = self.partition.log_end();
        match self.append(&decision.records, terms, compression) {
            Ok(()) => {
                if !decision.records.is_empty() {
                    state.failed_attempts = 0;
                    // A ledger may need the offsets of its records. A load makes the same calls.
                    ledger.start_batch(base_offset);
                }
                for record in decision.records.iter() {
                    ledger.apply(record);
                }

                // This moves the decision's counts to the metrics, and its events, such as rebalances, to the broker's
                // log.
                ledger.count(soft, &self.counted.decisions);
                L::log_events(soft, &self.counted.decisions, self.clock.monotonic());
                self.hold_back(state, decision);
                self.release(state);
                self.arm(state);
            }
            // The decision has not changed the soft state, so only its own requests fail. `refuse` turns a response
            // into an error response of the same type.
            Err(code) if L::leaves_soft_alone(&decision.records) => {
                // `count` drains the tallies, so a throwaway target discards those of the failed decision.
                ledger.count(soft, &L::Counts::default());
                for (ticket, answer) in decision.answers {
                    if let Some(Waiter { sender, .. }) = state.waiting.remove(&ticket) {
                        let _ = sender.send(L::refuse(answer, code));
                    }
                }
            }
            Err(code) => self.start_over(state, decision, code),
        }
    }

    /// Queues the responses behind the log's end, except those that depend on committed records only.
    fn hold_back(&self, state: &mut State<L>, decision: Decision<L::Record, L::Answer>) {
        let end = self.partition.log_end();
        let committed = self.safe_end();
        if end > committed {
            for record in decision.records.iter() {
                state.uncommitted.wrote(L::writes(record), end);
            }
        }
        for (ticket, answer) in decision.answers {
            let reads = state.waiting.get(&ticket).and_then(|waiter| waiter.reads.as_deref());
            // A command that does not name the parts of the state that it reads depends on all records.
            if reads.is_none_or(|parts| state.uncommitted.end_of(parts) > committed) {
                state.held_back.push_back((end, ticket, answer));
            } else if let Some(Waiter { sender, .. }) = state.waiting.remove(&ticket) {
                // The client may have disconnected.
                let _ = sender.send(answer);
            }
        }
    }

    /// Appends the records as one batch. A failure is logged and, if it affects all clients, noted for the condition.
    fn append(&self, records: &[L::Record], terms: &Terms, compression: Compression) -> Result<(), ErrorCode> {
        if records.is_empty() {
            return Ok(());
        }
        // `terms.guard` is the proof that a transaction is open, which its first batch needs.
        let (batch, origin) = L::encode(records, terms, compression, self.clock.now_ms()).map_err(|error| {
            tracing::error!(partition = %self.partition, %error, "cannot encode the records of {}", L::HOLDS);
            ErrorCode::UnknownServerError
        })?;
        let appended = self.partition.append_own(Some(self.term), &batch, origin, terms.guard);
        appended.map(|_| ()).map_err(|error| {
            static LINE: observe::RateLimitedLog = observe::RateLimitedLog::new();
            LINE.log(self.clock.monotonic(), |left_out| {
                let partition = &self.partition;
                tracing::warn!(%partition, %error, left_out, "cannot write the records of {}", L::HOLDS);
            });
            if error.code() == ErrorCode::RecordListTooLarge {
                // The rejection is counted for the limit's metric, without the name of a group or transaction.
                self.counted.rejections.note_for(L::BATCH_LIMIT, "", batch.len());
            }
            // Other errors concern one client's request, and that client gets them.
            if matches!(error.code(), ErrorCode::NotEnoughReplicas | ErrorCode::KafkaStorageError) {
                let cause = format!("writes fail with {}: {error}", error.code());
                self.note_failure(Duration::ZERO, self.partition.log_end(), error.code(), cause);
            }
            error.code()
        })
    }

    /// The record at `offset` was not written or not committed, in an attempt that took this long.
    fn note_failure(&self, took: Duration, offset: Offset, code: ErrorCode, cause: String) {
        let now = self.clock.monotonic();
        let committed = self.safe_end();
        let mut health = self.health.lock();
        // The earlier run of failures continues only if its record is still not committed.
        let earlier = match &*health {
            Health::Failing(failing, offset, _) if committed <= *offset => Some(failing),
            _ => None,
        };
        *health =
            Health::Failing(Failing::after(earlier, now.saturating_sub(took), now, FAILURE_LASTS, cause), offset, code);
    }

    /// Why the coordinator rejects requests, if that lasts.
    pub(super) fn condition(&self) -> Option<Condition> {
        let now = self.clock.monotonic();
        let committed = self.safe_end();
        // A coordinator whose term has ended is about to be unloaded, and reports nothing.
        self.epoch()?;
        let mut remedy = COORDINATOR_FAILING.remedy;
        let cause = match &*self.health.lock() {
            Health::Loading(_, Some(error)) => format!("the {} cannot be loaded: {error}", L::HOLDS),
            Health::Loading(since, None) if now > *since + SLOW_LOAD => format!("the {} are still loading", L::HOLDS),
            Health::Failing(failing, offset, code)
                if committed <= *offset && failing.is_lasting() && !failing.is_over(now) =>
            {
                remedy = remedy_for(*code);
                failing.cause.clone()
            }
            _ => return None,
        };
        Some(COORDINATOR_FAILING.because(cause).remedy(remedy).partition(self.partition.topic_name(), self.number()))
    }

    /// The offset before which all records are as durable as `acks=all` promises.
    /// After the end of the term it is -1, so nothing more counts as committed.
    fn safe_end(&self) -> Offset {
        if types::canary::planted("commit-answered-before-its-record") {
            return Offset::MAX;
        }
        self.partition.acknowledged_end(self.term).unwrap_or(types::NO_OFFSET)
    }

    /// Sends the responses whose records are durable, and carries out the orders among them, which have the ticket
    /// `DRIVER`. It starts a task that waits for the next one.
    fn release(self: &Arc<Host<L>>, state: &mut State<L>) {
        let committed = self.safe_end();
        while state.held_back.front().is_some_and(|(end, ..)| *end <= committed) {
            let Some((_, ticket, answer)) = state.held_back.pop_front() else { break };
            if ticket == DRIVER {
                L::carry_out(self, answer);
            } else if let Some(Waiter { sender, .. }) = state.waiting.remove(&ticket) {
                // The client may have disconnected.
                let _ = sender.send(answer);
            }
        }
        self.backlog.store(state.held_back.len(), Ordering::Relaxed);
        if let (Some(&(end, ..)), false) = (state.held_back.front(), state.releasing) {
            state.releasing = true;
            let host = self.clone();
            tasks::spawn(async move { host.release_at(end).await });
        }
    }

    /// Waits until the records before `end` are durable, and then sends the responses.
    async fn release_at(self: Arc<Host<L>>, end: Offset) {
        let committed = self.partition.wait_for_commit(self.term, end, tasks::now() + self.commit_timeout).await;
        // The high watermark may not be enough: the durability mode or the topic can also require an fsync.
        let records = Unacknowledged { term: self.term, end, needs_isr: false, needs_disk: true };
        let is_unsynced = committed != Err(ErrorCode::RequestTimedOut) && self.safe_end() < end;
        // The coordinator resigns if its term is over, or if the wait for the fsync fails, as on an offline directory.
        // `is_none` on an error code means success.
        if self.epoch().is_none()
            || is_unsynced
                && !self.partition.wait_for_isr_and_disk(records, tasks::now() + SYNC_TIMEOUT).await.is_none()
        {
            return self.resign();
        }

        if committed == Err(ErrorCode::RequestTimedOut) {
            // The followers in the ISR that lack the records are named in the condition.
            let lagging = self.partition.as_leader(|leader| {
                let is_awaited = |node| leader.in_sync().contains(&node);
                let behind = leader.followers().iter().filter(|follower| follower.log_end < end);
                behind.map(|follower| follower.node).filter(|node| is_awaited(*node)).collect::<Vec<_>>()
            });
            let cause = late_replication(&lagging.unwrap_or_default());
            self.note_failure(self.commit_timeout, end - 1, ErrorCode::RequestTimedOut, cause);
        }

        let mut state = self.lock_state();
        if committed == Err(ErrorCode::RequestTimedOut) {
            // The records may still commit. Side effects stay queued for that; clients get an error and retry.
            for (end, ticket, answer) in std::mem::take(&mut state.held_back) {
                match state.waiting.remove(&ticket) {
                    Some(Waiter { sender, .. }) => drop(sender.send(L::refuse(answer, ErrorCode::RequestTimedOut))),
                    None if ticket == DRIVER => state.held_back.push_back((end, ticket, answer)),
                    None => {}
                }
            }
        }

        state.releasing = false;
        state.uncommitted.committed(self.safe_end());
        self.release(&mut state);
    }

    /// Fails a decision whose records the log has rejected. The ledger has not applied them and stays. The decision has
    /// changed the soft state, so that is rebuilt. An expired timer can cause the same decision again at once, so the
    /// backoff grows while the log keeps failing.
    fn start_over(
        self: &Arc<Host<L>>,
        state: &mut State<L>,
        decision: Decision<L::Record, L::Answer>,
        code: ErrorCode,
    ) {
        // `Loading` only stands in while the ledger is moved out.
        let Phase::Ready(ready) = std::mem::replace(&mut state.phase, Phase::Loading) else { return };
        let (ledger, mut soft) = *ready;
        state.phase = Phase::Pausing(Box::new(ledger));
        state.armed = None;
        // Work that no client would request again is repeated after the pause.
        state.pending_commands.extend(L::unfinished(&mut soft));

        // `abandon` gives the error responses for the requests that the ledger had deferred.
        let abandoned = L::abandon(&mut soft, code);
        let refused = decision.answers.into_iter().map(|(ticket, answer)| (ticket, L::refuse(answer, code)));
        for (ticket, answer) in abandoned.into_iter().chain(refused) {
            if let Some(Waiter { sender, .. }) = state.waiting.remove(&ticket) {
                let _ = sender.send(answer);
            }
        }

        if code == ErrorCode::NotEnoughReplicas {
            // The ISR can grow at any moment, so the pause stays short.
            state.failed_attempts = state.failed_attempts.min(MAX_DOUBLINGS_BELOW_MIN_ISR);
        }
        self.resume_later(state);
    }

    /// Schedules the resumption. The backoff grows with each consecutive failure.
    fn resume_later(self: &Arc<Host<L>>, state: &mut State<L>) {
        state.failed_attempts = state.failed_attempts.saturating_add(1);
        // Only this coordinator writes to its log, so jitter would spread nothing.
        let pause = Backoff::new(FIRST_RETRY_BACKOFF, MAX_RETRY_BACKOFF).exact_delay(state.failed_attempts);
        let host = self.clone();
        tasks::spawn(async move {
            tasks::sleep(pause).await;
            tasks::spawn_blocking(move || host.go_on());
        });
    }

    /// Ends a backoff: resumes the ledger after a failed append, or loads it again after a failed read.
    fn go_on(self: &Arc<Host<L>>) {
        let mut state = self.lock_state();
        let phase = std::mem::replace(&mut state.phase, Phase::Loading);
        match phase {
            // `begin` rebuilds the soft state, and runs the buffered commands.
            Phase::Pausing(ledger) => self.begin(state, *ledger),
            Phase::Loading => {
                drop(state);
                self.load();
            }
            other => state.phase = other,
        }
    }

    /// Unloads the coordinator for good, and fails all waiting requests with NOT_COORDINATOR.
    pub(super) fn resign(&self) {
        let mut state = self.lock_state();
        if let Phase::Ready(mut ready) = std::mem::replace(&mut state.phase, Phase::Gone) {
            for (ticket, answer) in L::abandon(&mut ready.1, ErrorCode::NotCoordinator) {
                if let Some(Waiter { sender, .. }) = state.waiting.remove(&ticket) {
                    let _ = sender.send(answer);
                }
            }
        }
        // The remaining requests lose their senders, and respond with NOT_COORDINATOR.
        state.waiting.clear();
        state.held_back.clear();
    }

    pub(super) fn set_options(&self, options: &L::Options) {
        let mut state = self.lock_state();
        state.options = options.clone();
        if let Phase::Ready(ready) = &mut state.phase {
            L::set_options(&mut ready.1, options.clone());
        }
    }

    /// Reads from the ledger. Returns the default while the ledger is not active.
    pub(super) fn look<T: Default>(&self, look: impl FnOnce(&L, &L::Soft) -> T) -> T {
        match &self.lock_state().phase {
            Phase::Ready(ready) => look(&ready.0, &ready.1),
            _ => T::default(),
        }
    }

    /// The coordinator's state, with Kafka's name.
    pub(super) fn phase(&self) -> &'static str {
        match &self.lock_state().phase {
            Phase::Loading | Phase::Pausing(_) => "loading",
            Phase::Ready(_) => "active",
            Phase::Gone => "failed",
        }
    }

    /// Wakes the timer task if the next deadline is earlier now.
    fn arm(&self, state: &mut State<L>) {
        let Phase::Ready(ready) = &state.phase else { return };
        let deadline = ready.0.deadline(&ready.1);
        let is_earlier = match (deadline, state.armed) {
            (Some(deadline), Some(armed)) => deadline < armed,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if is_earlier {
            state.armed = deadline;
            self.sooner.notify_one();
        }
    }
}

#[cfg(any(test, feature = "simulation"))]
impl<L: Hosted + PartialEq> Host<L> {
    /// Whether the ledger equals a replay of its log.
    pub(super) fn is_as_logged(&self) -> bool {
        let replayed = self.replay();
        matches!((&self.lock_state().phase, replayed), (Phase::Ready(ready), Ok((replayed, _))) if ready.0 == replayed)
    }
}

/// The cause of a commit that has timed out. `lagging` are the followers in the ISR that lack the records.
pub(super) fn late_replication(lagging: &[types::NodeId]) -> String {
    match lagging {
        [] => "writes are not replicated in time".to_owned(),
        _ => format!("writes are not replicated in time to {}", conditions::finding::named("broker", lagging)),
    }
}

/// The remedy for writes that fail with this code. Only the default one suggests a lower `min.insync.replicas`, which
/// costs durability and helps only against a lack of replicas.
pub(super) fn remedy_for(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::RequestTimedOut => {
            "check the disks and the network of the followers that are late; `vltava topics describe {topic}` shows the ISR"
        }
        ErrorCode::KafkaStorageError => {
            "repair the corrupt log, or the full or failed disk, that `vltava cluster health` finds"
        }
        _ => COORDINATOR_FAILING.remedy,
    }
}
