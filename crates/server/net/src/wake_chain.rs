//! `WakeChain`: the few connections that one request wakes run one after the other on its worker.
//!
//! tokio keeps one woken task for the current worker, and wakes another worker for the second. An append wakes two
//! followers, and its commit wakes the producer and the consumers. The work of each costs less than waking a thread
//! with cold caches. So only the first wake-up goes to tokio, and that connection wakes the next when it runs.
//!
//! Wake-ups by sockets, timers and other tasks go straight to tokio, and so do those beyond [`MAX_WAITING`]. A busy
//! node therefore uses all its workers. A connection that starts a new request or sends a large response first releases
//! the rest of its chain to another worker ([`RestOfChain`]). A resumed request does not release the chain: if its
//! write hangs, the next connection is blocked too, and the later ones continue at their next request or timeout.

use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::runtime::{Handle, Id};

/// The maximum number of connections that wait for the first of a chain. tokio runs three woken tasks in a row before
/// it wakes another worker.
const MAX_WAITING: usize = 2;

thread_local! {
    /// Set while this thread polls a connection.
    static POLL: RefCell<Option<CurrentPoll>> = const { RefCell::new(None) };
}

struct CurrentPoll {
    /// The runtime of the polled connection. A connection on another runtime needs another thread anyway, so it does
    /// not join the chain.
    runtime: Option<Id>,
    /// The first connection of the chain that this poll has started.
    first: Option<Arc<Link>>,
}

/// The waker of one connection's task.
pub(crate) struct WakeChain {
    link: Arc<Link>,
    waker: Waker,
}

struct Link {
    task: Waker,
    runtime: Option<Id>,
    state: Mutex<State>,
}

type Waiting = SmallVec<[Arc<Link>; MAX_WAITING]>;

enum State {
    Idle,
    /// The connection runs next on the worker that woke it, and then wakes the waiting connections.
    First(Waiting),
    Running,
    /// The task is in one of tokio's queues, will be queued after its current poll, or has ended. It may not run soon,
    /// so it cannot be the first of a chain.
    Scheduled,
}

/// The connections that wait for the end of the current poll, if there are any.
#[derive(Default)]
pub(crate) struct RestOfChain {
    is_waiting: bool,
}

impl RestOfChain {
    /// Lets another worker run the waiting connections.
    #[inline]
    pub(crate) fn release(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            // They may now wait in a queue, so the connections that this poll wakes later must not wait for them.
            POLL.with_borrow_mut(|poll| poll.iter_mut().for_each(|poll| poll.first = None));
            // The next connection is in this worker's slot, where no other worker can take it. This moves it to a
            // queue.
            runtime::share_woken_task();
        }
    }
}

impl WakeChain {
    /// Wraps the waker of the current task.
    pub(crate) fn new(task: Waker) -> WakeChain {
        let runtime = Handle::try_current().ok().map(|handle| handle.id());
        let link = Arc::new(Link { task, runtime, state: Mutex::new(State::Scheduled) });
        WakeChain { waker: link.clone().into(), link }
    }

    /// Runs one poll of the task, and gives it the waker of the chain.
    #[inline]
    pub(crate) fn poll<T>(&self, poll: impl FnOnce(&mut Context<'_>, RestOfChain) -> T) -> T {
        POLL.set(Some(CurrentPoll { runtime: self.link.runtime, first: None }));
        let _guard = PollGuard(&self.link);

        // Wake the waiting connections before the poll, so that `block_in_place` moves the next task to another thread.
        let is_waiting = self.link.wake_waiting(State::Running);
        poll(&mut Context::from_waker(&self.waker), RestOfChain { is_waiting })
    }
}

impl Drop for WakeChain {
    /// Wakes the waiting connections, because this one will not run again.
    fn drop(&mut self) {
        self.link.wake_waiting(State::Scheduled);
    }
}

/// Resets the state at the end of a poll, even if the poll panics.
struct PollGuard<'l>(&'l Link);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        POLL.set(None);

        let mut state = self.0.state.lock();
        debug_assert!(matches!(*state, State::Running | State::Scheduled), "a connection was idle during its poll");
        // A connection that was woken during its poll stays scheduled.
        if matches!(*state, State::Running) {
            *state = State::Idle;
        }
    }
}

impl Link {
    /// Changes the state to `next`, and wakes the connections that waited for this one.
    /// Returns true if any connection was waiting.
    fn wake_waiting(&self, next: State) -> bool {
        let before = std::mem::replace(&mut *self.state.lock(), next);
        let State::First(waiting) = before else { return false };

        let is_waiting = !waiting.is_empty();
        waiting.into_iter().for_each(Wake::wake);
        is_waiting
    }

    /// Records a wake-up. Returns true if another connection will forward it to tokio.
    /// `poll` is the poll of a connection that is in progress on this thread, if there is one.
    fn record_wake_up(self: &Arc<Link>, poll: Option<&mut CurrentPoll>) -> bool {
        // `first` is `None` if this wake-up cannot join a chain, and `Some(None)` if the poll has not started one yet.
        let first = poll.filter(|poll| poll.runtime == self.runtime).map(|poll| &mut poll.first);

        if let Some(Some(first)) = &first {
            // This connection stays idle while it waits, so that any other wake-up reaches tokio.
            let is_idle = matches!(*self.state.lock(), State::Idle);
            if is_idle && first.try_chain(self) {
                return true;
            }
        }

        let mut state = self.state.lock();
        match (&*state, first) {
            // The first idle connection that a poll wakes starts the chain, and goes to tokio itself.
            (State::Idle, Some(first @ None)) => {
                *state = State::First(Waiting::new());
                *first = Some(self.clone());
            }
            // It is already due to run, and must keep its waiting connections.
            (State::First(_), _) => {}
            _ => *state = State::Scheduled,
        }
        false
    }

    /// Adds `other` to the connections that this one will wake. Returns false if this connection has started to run, or
    /// its chain is full.
    fn try_chain(&self, other: &Arc<Link>) -> bool {
        let State::First(waiting) = &mut *self.state.lock() else { return false };
        if waiting.iter().any(|link| Arc::ptr_eq(link, other)) {
            return true;
        }

        let has_space = waiting.len() < MAX_WAITING;
        if has_space {
            waiting.push(other.clone());
        }
        has_space
    }
}

impl Wake for Link {
    fn wake(self: Arc<Link>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Link>) {
        // Thread-local variables are unavailable while a thread exits.
        let is_chained = POLL.try_with(|poll| self.record_wake_up(poll.borrow_mut().as_mut())).unwrap_or(false);
        if !is_chained {
            self.task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::task::Poll;
    use std::time::Duration;

    use runtime::Random;

    use super::*;

    /// A mock of tokio's task.
    #[derive(Default)]
    struct Scheduled(AtomicBool);

    impl Wake for Scheduled {
        fn wake(self: Arc<Scheduled>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    struct Connection {
        chain: WakeChain,
        scheduled: Arc<Scheduled>,
    }

    impl Connection {
        fn idle() -> Connection {
            let scheduled = Arc::new(Scheduled::default());
            let connection = Connection { chain: WakeChain::new(scheduled.clone().into()), scheduled };
            connection.run(&[]);
            connection
        }

        fn is_scheduled(&self) -> bool {
            self.scheduled.0.load(Ordering::SeqCst)
        }

        /// One poll, which wakes these connections.
        fn run(&self, woken: &[&Connection]) {
            self.scheduled.0.store(false, Ordering::SeqCst);
            self.chain.poll(|_, _| woken.iter().for_each(|other| other.chain.waker.wake_by_ref()));
        }
    }

    #[test]
    fn three_connections_are_chained_and_the_fourth_is_scheduled_immediately() {
        let [producer, a, b, c, d] = std::array::from_fn(|_| Connection::idle());
        let scheduled = || [&a, &b, &c, &d].map(Connection::is_scheduled);

        producer.run(&[&a, &b, &b, &c, &d]);
        assert_eq!(scheduled(), [true, false, false, true]);
        a.run(&[]);
        assert_eq!(scheduled(), [false, true, false, true]);
        b.run(&[]);
        assert_eq!(scheduled(), [false, false, true, true]);
    }

    #[test]
    fn no_connection_waits_for_one_that_runs_or_was_scheduled_elsewhere() {
        let [producer, queued, yielded, follower] = std::array::from_fn(|_| Connection::idle());
        queued.chain.waker.wake_by_ref();
        yielded.run(&[&yielded]);

        producer.run(&[&producer, &queued, &yielded, &follower]);
        assert!([&producer, &queued, &yielded, &follower].into_iter().all(Connection::is_scheduled));
    }

    #[test]
    fn connections_of_another_runtime_join_no_chain() {
        let runtimes = [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().build().unwrap());
        let [producer, near, far, farther] = [0, 0, 1, 1].map(|it| runtimes[it].block_on(async { Connection::idle() }));

        producer.run(&[&far, &near, &farther]);
        assert!([&near, &far, &farther].into_iter().all(Connection::is_scheduled));
    }

    #[test]
    fn released_chain_takes_no_further_connections() {
        let [producer, first, second, follower] = std::array::from_fn(|_| Connection::idle());
        producer.run(&[&first, &second]);

        first.chain.poll(|_, mut rest| {
            rest.release();
            follower.chain.waker.wake_by_ref();
        });
        assert!(follower.is_scheduled());
    }

    #[test]
    fn socket_wakes_a_connection_that_waits_in_a_chain() {
        let [producer, first, second] = std::array::from_fn(|_| Connection::idle());
        producer.run(&[&first, &second]);

        second.chain.waker.wake_by_ref();
        assert!(second.is_scheduled());
    }

    /// The first connection of a chain blocks its worker until the second has run.
    #[test]
    fn rest_of_a_released_chain_runs_on_another_worker() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let (waker_sender, wakers) = mpsc::channel();
        let spawn_idle = |mut when_woken: Box<dyn FnMut(RestOfChain) + Send>| {
            let waker_sender = waker_sender.clone();
            let task = runtime.spawn(async move {
                let chain = poll_fn(|context| Poll::Ready(WakeChain::new(context.waker().clone()))).await;
                let mut is_idle = false;
                poll_fn(|_| {
                    if std::mem::replace(&mut is_idle, true) {
                        chain.poll(|_, rest| when_woken(rest));
                        return Poll::Ready(());
                    }
                    chain.poll(|_, _| ());
                    waker_sender.send(chain.waker.clone()).unwrap();
                    Poll::Pending
                })
                .await;
            });
            (task, wakers.recv().unwrap())
        };

        let (has_run, second_has_run) = mpsc::channel();
        let (first, first_waker) = spawn_idle(Box::new(move |mut rest| {
            rest.release();
            second_has_run.recv_timeout(Duration::from_secs(60)).expect("the second connection still waits");
        }));
        let (_, second_waker) = spawn_idle(Box::new(move |_| has_run.send(()).unwrap()));
        let (_, producer) = spawn_idle(Box::new(move |_| {
            first_waker.wake_by_ref();
            second_waker.wake_by_ref();
        }));

        producer.wake();
        runtime.block_on(first).unwrap();
    }

    /// Invariant: when no task is scheduled any more, each connection has run since its last wake-up.
    #[test]
    fn no_wake_up_is_lost_while_connections_wake_each_other_and_close() {
        for seed in 0..300 {
            let random = Random::seeded(seed);
            let pick = |count: usize| random.next_u64() as usize % count;
            let mut all: Vec<_> = (0..6).map(|_| Connection::idle()).collect();
            let mut is_due = [false; 6];

            for _ in 0..40 {
                let index = pick(6);
                match pick(6) {
                    0 => {
                        all[index] = Connection::idle();
                        is_due[index] = false;
                    }
                    1 => {
                        all[index].chain.waker.wake_by_ref();
                        is_due[index] = true;
                    }
                    _ if all[index].is_scheduled() => {
                        let woken: Vec<_> = (0..pick(6)).map(|_| pick(6)).collect();
                        all[index].run(&woken.iter().map(|&other| &all[other]).collect::<Vec<_>>());
                        is_due[index] = false;
                        woken.iter().for_each(|&other| is_due[other] = true);
                    }
                    _ => {}
                }
            }

            while let Some(index) = all.iter().position(Connection::is_scheduled) {
                all[index].run(&[]);
                is_due[index] = false;
            }
            assert_eq!(is_due, [false; 6], "seed {seed}");
        }
    }
}
