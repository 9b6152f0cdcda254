//! The side of the real clients: their hosts, their connections, and their time slices.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, Random};
use tasks::executor::{CLIENTS, Executor};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use types::NodeId;
use vltava_client::environment::{self, Connecting, Entered, Environment};
use vltava_client::raw::Stream;

use crate::network::{End, Network};
use crate::stream::FrameStream;

/// The resolution of tokio's timers.
const MIN_TIME_SLICE: Duration = Duration::from_millis(1);
/// The clients' wall clock does not advance during a time slice, so this is its maximum lag.
const MAX_TIME_SLICE: Duration = Duration::from_millis(20);
/// The hosts of nodes have lower numbers.
const FIRST_HOST: NodeId = 1_000;
/// The bytes that a connection to a [`TestListener`] buffers in each direction.
const BUFFER_SIZE: usize = 64 << 10;

/// The period in which the clients run while the nodes are paused.
pub(crate) struct TimeSlice {
    began: Mutex<Instant>,
    has_work: Notify,
}

impl TimeSlice {
    /// Ends the time slice soon, because the nodes have work. Returns how far their time is behind.
    pub(crate) fn end_early(&self) -> Duration {
        self.has_work.notify_one();
        self.began.lock().elapsed()
    }
}

/// Connects the real clients of this thread to a network. Each `client.id` is a host of its own.
#[derive(Clone)]
pub struct Clients(Arc<Shared>);

struct Shared {
    network: Network,
    executor: Executor,
    clock: Clock,
    time_slice: Arc<TimeSlice>,
    hosts: Mutex<BTreeMap<String, NodeId>>,
    listeners: Mutex<BTreeMap<u16, mpsc::UnboundedSender<Box<dyn Stream>>>>,
}

/// A server that a test runs beside its clients, such as a proxy. Connections from nodes carry only whole frames.
#[derive(Debug)]
pub struct TestListener {
    /// Its port of `127.0.0.1`.
    pub port: u16,
    /// The server's ends of new connections.
    pub accepted: mpsc::UnboundedReceiver<Box<dyn Stream>>,
}

impl Clients {
    /// The clients of this thread use the network, the clock and the seed until the second result is dropped.
    /// The thread must run a tokio runtime whose time is paused.
    pub fn enter(seed: u64, network: &Network, executor: &Executor, clock: &Clock) -> (Clients, Entered) {
        let clients = Clients(Arc::new(Shared {
            network: network.clone(),
            executor: executor.clone(),
            clock: clock.clone(),
            time_slice: Arc::new(TimeSlice { began: Mutex::new(Instant::now()), has_work: Notify::new() }),
            hosts: Mutex::default(),
            listeners: Mutex::default(),
        }));
        let random = Random::seeded(seed ^ 0xc11e);
        let environment = Environment { network: Arc::new(clients.clone()), clock: clock.clone(), random };
        (clients, environment.enter())
    }

    /// Lets tokio's tasks run until the nodes have work. Returns the time that has passed, which the nodes must then
    /// catch up with.
    pub async fn take_turn(&self) -> Duration {
        let began = Instant::now();
        *self.0.time_slice.began.lock() = began;

        let next_due = self.0.executor.next_due().unwrap_or(Duration::MAX);
        let idle_ms = next_due.saturating_sub(self.0.clock.monotonic()).min(MAX_TIME_SLICE).as_millis() as u64;
        if idle_ms > 1 {
            // Running into the timeout only means that no client has sent anything.
            let _ =
                tokio::time::timeout(Duration::from_millis(idle_ms - 1), self.0.time_slice.has_work.notified()).await;
        }
        // tokio advances a paused clock only when all tasks wait, so the clients finish what they can do now.
        tokio::time::sleep(MIN_TIME_SLICE).await;
        began.elapsed()
    }

    /// The hosts of the clients that have connected so far, by `client.id`.
    pub fn hosts(&self) -> BTreeMap<String, NodeId> {
        self.0.hosts.lock().clone()
    }

    /// Opens a port for a test's own server.
    pub fn listen(&self) -> TestListener {
        let port = self.0.network.free_port();
        let (sender, accepted) = mpsc::unbounded_channel();
        self.0.listeners.lock().insert(port, sender.clone());

        let time_slice = self.0.time_slice.clone();
        let accept_node = move |network: &Network, end: End| {
            let stream = FrameStream::new(network.clone(), time_slice.clone(), end);
            sender.send(Box::new(stream)).is_ok()
        };
        self.0.network.serve_test(port, Arc::new(accept_node));
        TestListener { port, accepted }
    }

    /// Runs a future in a task of the executor. The receiver fails if the task's owner is killed.
    pub(crate) fn run_as<T: Send + 'static>(
        &self,
        owner: tasks::executor::Owner,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        let behind = self.0.time_slice.end_early();
        let _inside = self.0.executor.enter(owner);
        tasks::spawn(async move {
            tasks::sleep(behind).await;
            // The caller may have stopped waiting.
            let _ = sender.send(work.await);
        });
        result
    }

    fn host_of(&self, client_id: &str) -> NodeId {
        let mut hosts = self.0.hosts.lock();
        let next = FIRST_HOST + hosts.len() as NodeId;
        *hosts.entry(client_id.to_owned()).or_insert(next)
    }

    async fn dial(self, from: NodeId, address: String) -> Option<Box<dyn Stream>> {
        let (name, port) = address.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        if let Some(listener) = self.0.listeners.lock().get(&port) {
            let (own_end, server_end) = tokio::io::duplex(BUFFER_SIZE);
            listener.send(Box::new(server_end)).ok()?;
            return Some(Box::new(own_end));
        }

        let network = self.0.network.clone();
        let host = network.resolve(name, port)?;
        let end = self.run_as(CLIENTS, async move { network.dial(from, (host, port)).await }).await.ok()??;
        Some(Box::new(FrameStream::new(self.0.network.clone(), self.0.time_slice.clone(), end)))
    }
}

impl environment::Network for Clients {
    fn connect(&self, client_id: &str, address: &str) -> Connecting {
        let dialing = self.clone().dial(self.host_of(client_id), address.to_owned());
        Box::pin(async move { dialing.await.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }
}
