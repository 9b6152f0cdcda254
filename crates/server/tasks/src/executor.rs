//! Runs tasks on one thread, in virtual time, in an order that follows from a seed.
//!
//! While a thread is inside an executor ([`Executor::enter`]), this crate's functions use it instead of tokio. Every
//! task has an owner: the clients, or one run of the node. Killing a node drops its tasks, timers and blocking work.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, Random};
use tokio::time::Instant;

/// The owner of a task: the clients, or the n-th run of the node.
pub type Owner = u32;

/// The clients and their network.
pub const CLIENTS: Owner = 0;

/// The usual maximum duration of blocking work, in microseconds. Occasionally the simulated disk is slower.
const QUICK_US: u64 = 3_000;
const SLOW_US: u64 = 300_000;

/// How fast a machine's clock runs, in millionths of the executor's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockRate(pub u32);

impl ClockRate {
    pub const EXACT: ClockRate = ClockRate(1_000_000);

    /// What the machine's clock shows at this time of the executor. Both start at zero.
    pub fn own_time(self, time: Duration) -> Duration {
        if self == ClockRate::EXACT {
            return time;
        }
        Duration::from_nanos((time.as_nanos() * u128::from(self.0) / u128::from(ClockRate::EXACT.0)) as u64)
    }

    /// The executor's first time at which the machine's clock shows at least this one.
    fn executor_time(self, own: Duration) -> Duration {
        if self == ClockRate::EXACT {
            return own;
        }
        let nanos = (own.as_nanos() * u128::from(ClockRate::EXACT.0)).div_ceil(u128::from(self.0));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A task keeps its waker, so that a poll allocates nothing.
struct Task {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    waker: Waker,
}

type Work = Box<dyn FnOnce() + Send>;

/// Runs tasks.
#[derive(Clone)]
pub struct Executor(Arc<Shared>);

struct Shared {
    clock: Clock,
    state: Mutex<State>,
}

struct State {
    random: Random,
    /// The last id that was given to a task, a timer or a piece of blocking work.
    next: u64,
    /// A task that is being polled is `None`.
    tasks: BTreeMap<u64, (Owner, Option<Task>)>,
    ready: Vec<u64>,
    /// By due time and id, as is `blocking`.
    timers: BTreeMap<(Duration, u64), Waker>,
    blocking: BTreeMap<(Duration, u64), (Owner, Work)>,
    /// Owners that are paused, as by SIGSTOP.
    paused: BTreeMap<Owner, Held>,
    /// Owners whose blocking work waits for a disk, and whether their tasks do too.
    hung: BTreeMap<Owner, (bool, Held)>,
    /// The tasks that stand for a thread of their own, and so keep running while a disk blocks the worker threads.
    isolated: BTreeSet<u64>,
    /// Event loops that take no step before the given time.
    stalled: BTreeMap<(Owner, String), Duration>,
    /// The owners whose clocks are not exact.
    clock_rates: BTreeMap<Owner, ClockRate>,
    /// The owner of the task or blocking work that ran last.
    last: Owner,
}

/// The work that became due while its owner was paused or hung.
#[derive(Default)]
struct Held {
    tasks: Vec<u64>,
    work: Vec<Work>,
}

thread_local! {
    static HERE: RefCell<Option<Here>> = const { RefCell::new(None) };
}

/// The executor that this thread is inside, and the owner for which it works.
#[derive(Clone)]
pub struct Here {
    shared: Arc<Shared>,
    owner: Owner,
    clock_rate: ClockRate,
    is_isolated: bool,
}

/// Returns the current executor, if this thread is inside one.
pub fn here() -> Option<Here> {
    HERE.with_borrow(Clone::clone)
}

/// Leaves the executor when it is dropped.
/// It holds the previous context, which it restores.
pub struct Inside(Option<Here>);

impl Drop for Inside {
    fn drop(&mut self) {
        let before = self.0.take();
        HERE.with_borrow_mut(|here| *here = before);
    }
}

struct WakeTask {
    task: u64,
    shared: Arc<Shared>,
}

impl Wake for WakeTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.shared.state.lock();
        if state.tasks.contains_key(&self.task) && !state.ready.contains(&self.task) {
            state.ready.push(self.task);
        }
    }
}

/// The origin of all virtual clocks. Only differences from it matter.
fn beginning() -> Instant {
    static BEGINNING: OnceLock<Instant> = OnceLock::new();
    *BEGINNING.get_or_init(Instant::now)
}

impl Here {
    pub fn now(&self) -> Instant {
        beginning() + self.clock_rate.own_time(self.shared.clock.monotonic())
    }

    pub fn sleep_until(&self, deadline: Instant) -> Sleep {
        let due = self.clock_rate.executor_time(deadline.saturating_duration_since(beginning()));
        Sleep { shared: self.shared.clone(), due, timer: None }
    }

    /// The delay before the next step of an event loop. Its thread may be busy with an fsync, or stalled.
    pub(crate) fn loop_delay(&self, name: &str) -> Sleep {
        let state = self.shared.state.lock();
        // One step in four is delayed.
        let is_busy = state.random.next_u64().is_multiple_of(4);
        let delay = Duration::from_micros(if is_busy { state.random.next_u64() % QUICK_US } else { 0 });
        let stalled = state.stalled.get(&(self.owner, name.to_owned())).copied().unwrap_or_default();
        Sleep { shared: self.shared.clone(), due: stalled.max(self.shared.clock.monotonic() + delay), timer: None }
    }

    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// The tasks that this spawns, and theirs, run although a disk blocks the worker threads.
    pub fn isolated(self) -> Here {
        Here { is_isolated: true, ..self }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut state = self.shared.state.lock();
        let id = state.next();
        let waker = Waker::from(Arc::new(WakeTask { task: id, shared: self.shared.clone() }));
        state.tasks.insert(id, (self.owner, Some(Task { future: Box::pin(task), waker })));
        if self.is_isolated {
            state.isolated.insert(id);
        }
        state.ready.push(id);
    }

    /// Schedules the work to run after a random time, which stands for the disk's latency.
    pub fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.state.lock();
        // One piece of work in 50 meets a slow disk.
        let max_us = if state.random.next_u64().is_multiple_of(50) { SLOW_US } else { QUICK_US };
        let duration = Duration::from_micros(state.random.next_u64() % max_us);
        let key = (self.shared.clock.monotonic() + duration, state.next());
        state.blocking.insert(key, (self.owner, Box::new(work)));
    }
}

impl State {
    /// Returns a new id. Ids ascend, so they also order the entries that are due at the same time.
    fn next(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn clock_rate(&self, owner: Owner) -> ClockRate {
        self.clock_rates.get(&owner).copied().unwrap_or(ClockRate::EXACT)
    }
}

/// Waits until a point in virtual time.
pub struct Sleep {
    shared: Arc<Shared>,
    due: Duration,
    timer: Option<(Duration, u64)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Sleep { shared, due, timer } = &mut *self;
        if shared.clock.monotonic() >= *due {
            return Poll::Ready(());
        }
        let mut state = shared.state.lock();
        let key = *timer.get_or_insert_with(|| (*due, state.next()));
        state.timers.insert(key, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released.
        let timer = self.timer.take().and_then(|key| self.shared.state.lock().timers.remove(&key));
        drop(timer);
    }
}

impl Executor {
    pub fn new(seed: u64, clock: Clock) -> Executor {
        let state = State {
            // The constant makes this random sequence differ from others with the same seed.
            random: Random::seeded(seed ^ 0xe8ec),
            next: 0,
            tasks: BTreeMap::new(),
            ready: Vec::new(),
            timers: BTreeMap::new(),
            blocking: BTreeMap::new(),
            paused: BTreeMap::new(),
            hung: BTreeMap::new(),
            isolated: BTreeSet::new(),
            stalled: BTreeMap::new(),
            clock_rates: BTreeMap::new(),
            last: CLIENTS,
        };
        Executor(Arc::new(Shared { clock, state: Mutex::new(state) }))
    }

    /// From here on, until the result is dropped, this thread works for this owner.
    /// Its tasks are not isolated, so a hung disk can block them.
    pub fn enter(&self, owner: Owner) -> Inside {
        let clock_rate = self.0.state.lock().clock_rate(owner);
        self.enter_thread(owner, clock_rate, false)
    }

    /// Makes the timers of an owner that has not run yet follow a clock of this rate.
    pub fn set_clock_rate(&self, owner: Owner, rate: ClockRate) {
        self.0.state.lock().clock_rates.insert(owner, rate);
    }

    fn enter_thread(&self, owner: Owner, clock_rate: ClockRate, is_isolated: bool) -> Inside {
        let here = Here { shared: self.0.clone(), owner, clock_rate, is_isolated };
        Inside(HERE.with_borrow_mut(|before| before.replace(here)))
    }

    /// Polls one ready task, chosen by the seed. Returns false if none is ready.
    /// A task that cannot run, because its owner is paused or hung, is set aside until `resume` or `thaw`. That also
    /// counts as a step.
    pub fn step(&self) -> bool {
        let (id, owner, clock_rate, is_isolated, mut task) = {
            let mut state = self.0.state.lock();
            let count = state.ready.len() as u64;
            if count == 0 {
                return false;
            }

            let index = (state.random.next_u64() % count) as usize;
            let id = state.ready.remove(index);
            let state = &mut *state;
            // The task has ended or was killed since it was woken.
            let Some((owner, task)) = state.tasks.get_mut(&id) else { return true };
            if let Some(held) = state.paused.get_mut(owner) {
                held.tasks.push(id);
                return true;
            }

            let is_isolated = state.isolated.contains(&id);
            // `true` means that the hung disk blocks the owner's worker threads too.
            if let Some((true, held)) = state.hung.get_mut(owner).filter(|_| !is_isolated) {
                held.tasks.push(id);
                return true;
            }
            state.last = *owner;
            // The slot is empty only while the task is being polled.
            let Some(task) = task.take() else { return true };
            (id, state.last, state.clock_rate(state.last), is_isolated, task)
        };

        // Poll without the lock, because the task may spawn or wake others.
        let _inside = self.enter_thread(owner, clock_rate, is_isolated);
        let done = task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready();

        let mut state = self.0.state.lock();
        match state.tasks.get_mut(&id) {
            Some((_, slot)) if !done => *slot = Some(task),
            // The task has finished, or was killed while it ran. Its destructors may need the lock.
            _ => {
                state.tasks.remove(&id);
                state.isolated.remove(&id);
                drop(state);
                drop(task);
            }
        }
        true
    }

    /// The time at which the next timer or blocking work is due.
    pub fn next_due(&self) -> Option<Duration> {
        let state = self.0.state.lock();
        let timer = state.timers.first_key_value().map(|(key, _)| key.0);
        let blocking = state.blocking.first_key_value().map(|(key, _)| key.0);
        [timer, blocking].into_iter().flatten().min()
    }

    /// Fires the expired timers, and runs at most one piece of blocking work that is due.
    pub fn ring(&self) {
        let now = self.0.clock.monotonic();
        loop {
            let mut state = self.0.state.lock();
            let Some(timer) = state.timers.first_entry().filter(|timer| timer.key().0 <= now) else { break };
            let waker = timer.remove();
            drop(state);
            waker.wake();
        }

        let due = {
            let mut state = self.0.state.lock();
            let first = state.blocking.first_entry().filter(|work| work.key().0 <= now);
            first.map(|work| work.remove())
        };
        let Some((owner, work)) = due else { return };

        let mut state = self.0.state.lock();
        if let Some(held) = state.paused.get_mut(&owner) {
            return held.work.push(work);
        }
        if let Some((_, held)) = state.hung.get_mut(&owner) {
            return held.work.push(work);
        }
        state.last = owner;
        drop(state);
        let _inside = self.enter(owner);
        work();
    }

    /// The owner of the task or blocking work that ran last.
    pub fn last_owner(&self) -> Owner {
        self.0.state.lock().last
    }

    /// Runs nothing of this owner until [`Executor::resume`].
    pub fn pause(&self, owner: Owner) {
        self.0.state.lock().paused.entry(owner).or_default();
    }

    pub fn resume(&self, owner: Owner) {
        let held = self.0.state.lock().paused.remove(&owner);
        self.release(owner, held);
    }

    /// Runs no blocking work of this owner until [`Executor::thaw`], and with `blocks_workers` only its isolated tasks.
    pub fn hang(&self, owner: Owner, blocks_workers: bool) {
        self.0.state.lock().hung.entry(owner).or_default().0 |= blocks_workers;
    }

    pub fn thaw(&self, owner: Owner) {
        let hung = self.0.state.lock().hung.remove(&owner);
        self.release(owner, hung.map(|(_, held)| held));
    }

    /// Makes the tasks that were held back ready, and their blocking work due at once.
    fn release(&self, owner: Owner, held: Option<Held>) {
        let (mut state, Some(held)) = (self.0.state.lock(), held) else { return };
        state.ready.extend(held.tasks);
        for work in held.work {
            let key = (self.0.clock.monotonic(), state.next());
            state.blocking.insert(key, (owner, work));
        }
    }

    /// Delays the next step of an owner's event loop by this time.
    pub fn stall(&self, owner: Owner, name: &str, time: Duration) {
        self.0.state.lock().stalled.insert((owner, name.to_owned()), self.0.clock.monotonic() + time);
    }

    /// Drops all tasks, timers and blocking work of an owner.
    pub fn kill(&self, owner: Owner) {
        // Put the work that is held back into the queues, where the loop below finds it.
        self.thaw(owner);
        self.resume(owner);
        let _inside = self.enter(owner);
        // A destructor may start new work, so repeat until none is left.
        loop {
            let mut state = self.0.state.lock();
            let tasks: Vec<u64> = state.tasks.iter().filter(|(_, task)| task.0 == owner).map(|(id, _)| *id).collect();
            let work: Vec<_> = state.blocking.iter().filter(|(_, work)| work.0 == owner).map(|(key, _)| *key).collect();
            let tasks: Vec<_> = tasks.iter().filter_map(|id| state.tasks.remove(id)).collect();
            let work: Vec<_> = work.iter().filter_map(|key| state.blocking.remove(key)).collect();
            // The tasks and the work are dropped at the end of the iteration, without the lock.
            drop(state);
            if tasks.is_empty() && work.is_empty() {
                return;
            }
        }
    }
}
