//! `WakeChain`: the few connections that one request wakes run one after the other on its worker.
//!
//! tokio keeps one woken task for the current worker, and wakes another worker for the second. An append wakes two
//! followers, and its commit the producer and the consumers. Each of them has less work than it costs to wake a thread
//! whose caches are cold. So only the first goes to tokio, and it wakes the next when it starts to run.
//!
//! Wake-ups by sockets, timers and other tasks go straight to tokio, and so do those beyond [`MAX_WAITING`]. A busy node
//! therefore uses all its workers.

use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use parking_lot::Mutex;
use smallvec::SmallVec;

/// tokio runs three woken tasks in a row before it wakes another worker: the first of a chain, and these.
const MAX_WAITING: usize = 2;

thread_local! {
    static THREAD: RefCell<Thread> = const { RefCell::new(Thread::Elsewhere) };
}

/// What the current thread does.
enum Thread {
    Elsewhere,
    /// It polls a connection, which may have woken the first of a chain.
    Polling(Option<Arc<Link>>),
}

/// The waker of one connection's task.
pub(crate) struct WakeChain {
    link: Arc<Link>,
    waker: Waker,
}

struct Link {
    task: Waker,
    state: Mutex<State>,
}

type Waiting = SmallVec<[Arc<Link>; MAX_WAITING]>;

enum State {
    Idle,
    /// It will be polled or dropped without a further wake-up, and must then wake these.
    First(Waiting),
    /// It runs, is scheduled or has ended. No connection may wait for it, because that can take long.
    Busy,
}

impl WakeChain {
    /// For the task that has this waker.
    pub(crate) fn new(task: Waker) -> WakeChain {
        let link = Arc::new(Link { task, state: Mutex::new(State::Busy) });
        WakeChain { waker: link.clone().into(), link }
    }

    /// Runs one poll of the task.
    #[inline]
    pub(crate) fn poll<T>(&self, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let _polling = Polling::begin(&self.link);
        // Before the poll, so that tokio can move the next task to another thread if this one waits for the disk.
        self.link.wake_waiting();
        poll(&mut Context::from_waker(&self.waker))
    }
}

impl Drop for WakeChain {
    fn drop(&mut self) {
        self.link.wake_waiting();
    }
}

/// Ends a poll, also one that panics.
struct Polling<'l>(&'l Link);

impl<'l> Polling<'l> {
    fn begin(link: &'l Link) -> Polling<'l> {
        THREAD.set(Thread::Polling(None));
        Polling(link)
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        THREAD.set(Thread::Elsewhere);

        let mut state = self.0.state.lock();
        debug_assert!(matches!(*state, State::Busy), "a running connection has become the first of a chain");
        *state = State::Idle;
    }
}

impl Link {
    fn wake_waiting(&self) {
        let before = std::mem::replace(&mut *self.state.lock(), State::Busy);
        if let State::First(waiting) = before {
            waiting.into_iter().for_each(Wake::wake);
        }
    }

    /// Leaves the idle state for this one. Returns false if the connection was not idle.
    fn leave_idle(&self, next: State) -> bool {
        let mut state = self.state.lock();
        let is_idle = matches!(*state, State::Idle);
        if is_idle {
            *state = next;
        }
        is_idle
    }

    /// Takes over the wake-up of another connection. Returns false if this one has begun to run, or has enough.
    fn adopt(&self, other: &Arc<Link>) -> bool {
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

    /// Returns true if another connection will wake this one.
    fn join(self: &Arc<Link>, thread: &mut Thread) -> bool {
        match thread {
            Thread::Polling(first @ None) => {
                if self.leave_idle(State::First(Waiting::new())) {
                    *first = Some(self.clone());
                }
                return false;
            }
            Thread::Polling(Some(first)) => {
                // It stays idle meanwhile, so that any other wake-up reaches tokio.
                let is_idle = matches!(*self.state.lock(), State::Idle);
                if is_idle && first.adopt(self) {
                    return true;
                }
            }
            Thread::Elsewhere => {}
        }

        self.leave_idle(State::Busy);
        false
    }
}

impl Wake for Link {
    fn wake(self: Arc<Link>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Link>) {
        // A thread that is ending has no variables left.
        let is_adopted = THREAD.try_with(|thread| self.join(&mut thread.borrow_mut())).unwrap_or(false);
        if !is_adopted {
            self.task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use runtime::Random;

    use super::*;

    /// Stands for tokio's task.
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
            self.chain.poll(|_| woken.iter().for_each(|other| other.chain.waker.wake_by_ref()));
        }
    }

    #[test]
    fn tokio_gets_one_of_three_connections_at_a_time_and_the_fourth_at_once() {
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
        let [producer, queued, follower] = std::array::from_fn(|_| Connection::idle());
        queued.chain.waker.wake_by_ref();

        producer.run(&[&producer, &queued, &follower]);
        assert!(producer.is_scheduled() && queued.is_scheduled() && follower.is_scheduled());
    }

    #[test]
    fn socket_wakes_a_connection_that_waits_in_a_chain() {
        let [producer, first, second] = std::array::from_fn(|_| Connection::idle());
        producer.run(&[&first, &second]);

        second.chain.waker.wake_by_ref();
        assert!(second.is_scheduled());
    }

    /// The rule: when no task is scheduled any more, each connection has run since its last wake-up.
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
