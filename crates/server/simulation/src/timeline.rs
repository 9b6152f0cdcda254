//! `Simulation`: nodes in virtual time, in the background of an async test.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use runtime::{Clock, Random};
use tasks::executor::{CLIENTS, Executor, Owner};
use vltava_client::environment::Entered;

use crate::{Clients, Host, Network};

/// The wall clock at the start of a simulation: some day in 2026.
pub const BEGINNING_MS: i64 = 1_780_000_000_000;

thread_local! {
    static CURRENT: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// The simulation of one test. Clones are the same simulation.
#[derive(Clone)]
pub struct Simulation {
    /// The network between all hosts.
    pub network: Network,
    /// The side of the test and its clients.
    pub clients: Clients,
    pub(crate) executor: Executor,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) bucket: bucket_client::Simulated,
    /// The number of hosts so far.
    hosts: Arc<AtomicI32>,
    has_panicked: Arc<AtomicBool>,
}

impl Simulation {
    /// Simulates until the caller's runtime ends. That runtime must have started with paused time: after a later
    /// pause, its timers would round by a fraction of a millisecond that differs in each run.
    pub fn start(seed: u64) {
        let clock = Clock::manual(BEGINNING_MS);
        let executor = Executor::new(seed, clock.clone());
        let network = Network::new(seed, executor.clone(), clock.clone());
        let (clients, entered) = Clients::enter(seed, &network, &executor, &clock);
        let simulation = Simulation {
            network,
            clients,
            executor,
            clock,
            random: Random::seeded(seed ^ 0x4057),
            bucket: bucket_client::Simulated::new(seed, tasks::sleep),
            hosts: Arc::default(),
            has_panicked: Arc::default(),
        };
        CURRENT.set(Some(simulation.clone()));

        // The nodes poll tokio's channels inside this task, which must not make them yield to tokio's scheduler.
        let running = Running { simulation, _entered: entered };
        tokio::spawn(tokio::task::unconstrained(running.run_time_slices()));
    }

    /// The simulation of this thread, if it has one.
    pub fn current() -> Option<Simulation> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// A new host, for one process of a node.
    pub fn new_host(&self) -> Host {
        let number = self.hosts.fetch_add(1, Ordering::Relaxed) + 1;
        // A node on that host would introduce itself as a client.
        Host::new(self.clone(), number + i32::from(number >= crate::FOREIGN_HOST))
    }

    pub(crate) fn has_panicked(&self) -> bool {
        self.has_panicked.load(Ordering::Relaxed)
    }

    fn run_nodes(&self, until: Duration) {
        loop {
            while self.executor.step() {}
            let next = self.executor.next_due().filter(|due| *due <= until);
            self.clock.advance(next.unwrap_or(until).saturating_sub(self.clock.monotonic()));
            if next.is_none() {
                return;
            }
            self.executor.ring();
        }
    }
}

/// Ends the simulation when the runtime drops it.
struct Running {
    simulation: Simulation,
    _entered: Entered,
}

impl Running {
    async fn run_time_slices(self) {
        loop {
            let time = self.simulation.clients.take_turn().await;
            let until = self.simulation.clock.monotonic() + time;
            // If this task ended, the test's clients would fall back to the real network.
            while catch_unwind(AssertUnwindSafe(|| self.simulation.run_nodes(until))).is_err() {
                self.simulation.has_panicked.store(true, Ordering::Relaxed);
            }
        }
    }
}

impl Drop for Running {
    /// The tasks and the executor refer to each other, so nothing else would free them.
    fn drop(&mut self) {
        CURRENT.take();
        self.simulation.network.unbind(|_| true);
        let hosts = self.simulation.hosts.load(Ordering::Relaxed);
        (1..=hosts as Owner).chain([CLIENTS]).for_each(|owner| self.simulation.executor.kill(owner));
    }
}
