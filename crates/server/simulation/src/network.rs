//! The network between all hosts. A connection delivers its frames in order, as TCP does. A partition or a silence
//! delays them until it ends, and a reset drops them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use net::ConnectionInfo;
use parking_lot::Mutex;
use runtime::{Clock, Random};
use tasks::executor::{CLIENTS, Executor};
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio_util::sync::CancellationToken;
use types::NodeId;
use wire::frame::LENGTH_SIZE;

use super::server::Listener;

/// The host of all scripted clients. In a seeded run, the host of a node is its id.
pub const CLIENT_HOST: NodeId = 0;
/// The port of a broker in a seeded run.
pub const BROKER_PORT: u16 = 9092;
/// The port of a controller in a seeded run.
pub const CONTROLLER_PORT: u16 = 9093;
/// How often a connection in the backlog of a bound port checks whether the listener serves.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(10);
/// The results of [`Network::free_port`] are above this port.
const RESERVED_PORTS: u16 = 20_000;

/// The network. Clones are the same network.
#[derive(Clone)]
pub struct Network(Arc<Shared>);

struct Shared {
    executor: Executor,
    clock: Clock,
    random: Random,
    healed: Notify,
    added_latency: Mutex<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The bound ports; `None` before the listener serves.
    ports: BTreeMap<(NodeId, u16), Option<Listener>>,
    /// Until when nothing gets from one host to another.
    cuts: BTreeMap<(NodeId, NodeId), Duration>,
    /// The connections between nodes.
    wires: Vec<Weak<Wire>>,
    connections: u64,
    /// The hosts behind the ports of `127.0.0.1`, where the nodes of ordinary tests listen.
    loopback: BTreeMap<u16, NodeId>,
    given_ports: u16,
    /// The servers that a test runs itself, on [`CLIENT_HOST`].
    test_servers: BTreeMap<(NodeId, u16), TestServer>,
}

/// Takes the server's end of a new connection. Returns false if the server has stopped.
type TestServer = Arc<dyn Fn(&Network, End) -> bool + Send + Sync>;

/// What both directions of a connection share.
struct Wire {
    hosts: [NodeId; 2],
    silent_until: Mutex<Duration>,
    reset: CancellationToken,
}

/// One end of a connection. Dropping it closes the connection.
pub struct End {
    /// Sends to the other end.
    pub outbound: Outbound,
    /// Frames without their length.
    pub inbound: UnboundedReceiver<Bytes>,
}

/// The sending half of an [`End`].
pub struct Outbound {
    network: Network,
    frames: UnboundedSender<(Duration, Bytes)>,
}

impl Outbound {
    /// Sends a frame, which starts with its length.
    pub fn send(&self, frame: Bytes) {
        self.send_after(self.network.latency(), frame);
    }

    /// Sends a frame that takes at least this time to arrive.
    pub fn send_after(&self, delay: Duration, frame: Bytes) {
        // The other end may be closed.
        let _ = self.frames.send((self.network.0.clock.monotonic() + delay, frame.slice(LENGTH_SIZE..)));
    }
}

impl Network {
    /// A network whose latencies follow from the seed.
    pub fn new(seed: u64, executor: Executor, clock: Clock) -> Network {
        let random = Random::seeded(seed ^ 0x4e7);
        let healed = Notify::new();
        let state = Mutex::default();
        Network(Arc::new(Shared { executor, clock, random, healed, added_latency: Mutex::default(), state }))
    }

    /// A port that no earlier call has returned.
    pub fn free_port(&self) -> u16 {
        let mut state = self.0.state.lock();
        state.given_ports += 1;
        RESERVED_PORTS + state.given_ports
    }

    /// Makes a port of `127.0.0.1` lead to this host.
    pub(crate) fn forward(&self, port: u16, host: NodeId) {
        self.0.state.lock().loopback.insert(port, host);
    }

    /// The host behind an address: N for the name `node-N`, and otherwise the one that has this port of `127.0.0.1`.
    pub(crate) fn resolve(&self, name: &str, port: u16) -> Option<NodeId> {
        match name.strip_prefix("node-") {
            Some(id) => id.parse().ok(),
            None => self.0.state.lock().loopback.get(&port).copied(),
        }
    }

    /// The time that one frame takes.
    pub fn latency(&self) -> Duration {
        let most = if self.0.random.next_u64().is_multiple_of(100) { 30_000 } else { 500 };
        Duration::from_micros(self.0.random.next_u64() % most) + *self.0.added_latency.lock()
    }

    /// Makes every later frame take this much longer than on a local network.
    pub fn add_latency(&self, latency: Duration) {
        *self.0.added_latency.lock() = latency;
    }

    /// Binds a port. Connections to it wait until a listener serves it.
    pub fn bind(&self, address: (NodeId, u16)) {
        self.0.state.lock().ports.insert(address, None);
    }

    pub(crate) fn serve(&self, address: (NodeId, u16), listener: Listener) {
        self.0.state.lock().ports.insert(address, Some(listener));
    }

    /// Lets nodes connect to a test's own server at this port of `127.0.0.1`.
    pub(crate) fn serve_test(&self, port: u16, server: TestServer) {
        self.forward(port, CLIENT_HOST);
        self.0.state.lock().test_servers.insert((CLIENT_HOST, port), server);
    }

    /// Closes the ports that pass the test.
    pub fn unbind(&self, is_closed: impl Fn((NodeId, u16)) -> bool) {
        let closed: Vec<_> = self.0.state.lock().ports.extract_if(.., |address, _| is_closed(*address)).collect();
        drop(closed);
    }

    fn is_bound(&self, address: (NodeId, u16)) -> bool {
        self.0.state.lock().ports.contains_key(&address)
    }

    /// Blocks the traffic in one direction for this time.
    pub fn cut(&self, from: NodeId, to: NodeId, time: Duration) {
        let mut state = self.0.state.lock();
        let until = state.cuts.entry((from, to)).or_default();
        *until = (*until).max(self.0.clock.monotonic() + time);
    }

    /// Resets about half of the connections between a node and its peers.
    pub fn reset_some(&self, node: NodeId) {
        for wire in self.some_wires(node).iter() {
            wire.reset.cancel();
        }
    }

    /// Blocks about half of the connections between a node and its peers for this time. New connections work.
    pub fn silence_some(&self, node: NodeId, time: Duration) {
        for wire in self.some_wires(node).iter() {
            *wire.silent_until.lock() = self.0.clock.monotonic() + time;
        }
    }

    /// Blocks all connections between a node and its peers until the network heals. New connections work.
    pub fn make_half_open(&self, node: NodeId) {
        let state = self.0.state.lock();
        let until = self.0.clock.monotonic() + Duration::from_secs(3_600);
        let wires = state.wires.iter().filter_map(Weak::upgrade);
        for wire in wires.filter(|wire| wire.hosts.contains(&node)) {
            *wire.silent_until.lock() = until;
        }
    }

    fn some_wires(&self, node: NodeId) -> Vec<Arc<Wire>> {
        let state = self.0.state.lock();
        let wires = state.wires.iter().filter_map(Weak::upgrade);
        wires.filter(|wire| wire.hosts.contains(&node) && self.0.random.next_u64().is_multiple_of(2)).collect()
    }

    /// Ends all faults.
    pub fn heal(&self) {
        let mut state = self.0.state.lock();
        state.cuts.clear();
        for wire in state.wires.iter().filter_map(Weak::upgrade) {
            *wire.silent_until.lock() = Duration::ZERO;
        }
        drop(state);
        self.0.healed.notify_waiters();
    }

    /// Returns when a packet can get from one host to the other.
    async fn passable(&self, from: NodeId, to: NodeId) {
        self.wait_while_blocked(|| self.cut_until(from, to)).await;
    }

    /// The time until which nothing gets from one host to the other.
    pub fn cut_until(&self, from: NodeId, to: NodeId) -> Duration {
        self.0.state.lock().cuts.get(&(from, to)).copied().unwrap_or_default()
    }

    async fn wait_while_blocked(&self, until: impl Fn() -> Duration) {
        while let Some(left) = until().checked_sub(self.0.clock.monotonic()).filter(|left| !left.is_zero()) {
            tasks::timeout(left, self.0.healed.notified()).await;
        }
    }

    /// Connects as TCP does: it waits out a partition, and waits in the backlog of a port that does not serve yet.
    /// Returns `None` if the connection is refused. It must run in a task of the executor.
    pub(crate) async fn dial(&self, from: NodeId, address: (NodeId, u16)) -> Option<End> {
        self.passable(from, address.0).await;
        tasks::sleep(self.latency()).await;
        self.passable(address.0, from).await;

        let test_server = self.0.state.lock().test_servers.get(&address).cloned();
        if let Some(accept) = test_server {
            let (own_end, server_end) = self.open(from, address.0);
            return accept(self, server_end).then_some(own_end);
        }

        while self.is_bound(address) {
            match self.connect(from, address) {
                Some(end) => return Some(end),
                None => tasks::sleep(BACKLOG_INTERVAL).await,
            }
        }
        None
    }

    /// Opens a connection, if a listener serves at the address.
    pub fn connect(&self, from: NodeId, (to, port): (NodeId, u16)) -> Option<End> {
        let mut state = self.0.state.lock();
        let listener = state.ports.get(&(to, port))?.clone()?;
        state.connections += 1;
        let is_loopback = state.loopback.contains_key(&port);
        let ip = |host: NodeId| if is_loopback { Ipv4Addr::LOCALHOST } else { Ipv4Addr::new(127, 0, 1, host as u8) };
        let address = |host: NodeId, port: u16| SocketAddr::from((ip(host), port));
        let info = ConnectionInfo {
            id: state.connections,
            listener: listener.name.clone(),
            peer: address(from, 40_000),
            local: address(to, port),
            certificate: None,
        };
        drop(state);
        let (own_end, server_end) = self.open(from, to);
        let _node = self.0.executor.enter(listener.owner);
        listener.accept(info, server_end);
        Some(own_end)
    }

    /// The ends of a new connection: that of `from`, and that of `to`.
    fn open(&self, from: NodeId, to: NodeId) -> (End, End) {
        let wire = Arc::new(Wire { hosts: [from, to], silent_until: Mutex::default(), reset: Default::default() });
        if from != CLIENT_HOST {
            let mut state = self.0.state.lock();
            state.wires.retain(|wire| wire.strong_count() > 0);
            state.wires.push(Arc::downgrade(&wire));
        }

        let there = self.direction(&wire, from, to);
        let back = self.direction(&wire, to, from);
        (
            End { outbound: there.outbound, inbound: back.inbound },
            End { outbound: back.outbound, inbound: there.inbound },
        )
    }

    /// Starts the task that carries the frames of one direction, also after their sender has ended. The close follows
    /// the last frame.
    fn direction(&self, wire: &Arc<Wire>, from: NodeId, to: NodeId) -> End {
        let (frames, mut on_the_way) = mpsc::unbounded_channel();
        let (arrived, inbound) = mpsc::unbounded_channel();
        let network = self.clone();
        let wire = wire.clone();

        let _network = self.0.executor.enter(CLIENTS);
        tasks::spawn(async move {
            let blocked_until = || network.cut_until(from, to).max(*wire.silent_until.lock());
            let carry = async {
                while let Some((at, frame)) = on_the_way.recv().await {
                    tasks::sleep(Duration::saturating_sub(at, network.0.clock.monotonic())).await;
                    network.wait_while_blocked(blocked_until).await;
                    if arrived.send(frame).is_err() {
                        return;
                    }
                }
                tasks::sleep(network.latency()).await;
                network.wait_while_blocked(blocked_until).await;
            };
            tokio::select! {
                biased;
                () = wire.reset.cancelled() => {}
                () = carry => {}
            }
        });
        End { outbound: Outbound { network: self.clone(), frames }, inbound }
    }
}
