//! A node's listeners, and its end of each connection.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use broker::parts::Listeners;
use broker_state::node::Node;
use bytes::BytesMut;
use net::{Answer, ConnectionInfo, Registration, Reply, ResponsePart, Service};
use replica_manager::peers::Role;
use request_path::router::Router;
use runtime::Interrupter;
use tasks::BoxFuture;
use tasks::executor::Owner;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use types::NodeId;

use super::network::{End, Network, Outbound};

/// How long requests in progress may take once their listener closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A listener that accepts connections.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) owner: Owner,
    pub(super) name: Arc<str>,
    router: Arc<Router>,
    connections: Connections,
    is_strict: bool,
}

/// The connections to the listeners of one role.
#[derive(Clone, Default)]
struct Connections {
    tracker: TaskTracker,
    stop: CancellationToken,
    cut: CancellationToken,
}

/// The listeners of one process.
pub struct Ports {
    network: Network,
    host: NodeId,
    owner: Owner,
    node: Arc<Node>,
    /// The port of each listener, in the order of the settings.
    numbers: Vec<u16>,
    /// All requests are valid, so a broker that closes a connection after one fails the test.
    is_strict: bool,
    by_role: [Connections; 2],
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ports({}, {:?})", self.host, self.numbers)
    }
}

impl Ports {
    /// Binds the ports. As with TCP, a peer that connects now waits until the listener serves.
    pub fn bind(network: &Network, host: NodeId, owner: Owner, node: &Arc<Node>) -> Ports {
        let listeners = node.settings.listeners();
        let numbers: Vec<u16> = listeners
            .all
            .iter()
            .map(|listener| if listener.port == 0 { network.free_port() } else { listener.port })
            .collect();
        for port in numbers.iter() {
            network.bind((host, *port));
        }
        let network = network.clone();
        let node = node.clone();
        Ports { network, host, owner, node, numbers, is_strict: false, by_role: Default::default() }
    }

    /// Makes the test fail if a broker closes a connection after a request (check S4).
    pub fn expecting_valid_requests(self) -> Ports {
        Ports { is_strict: true, ..self }
    }

    /// The name and the port of each listener.
    pub(crate) fn numbers(&self) -> Vec<(String, u16)> {
        let listeners = self.node.settings.listeners();
        listeners.all.iter().map(|listener| listener.name.to_string()).zip(self.numbers.iter().copied()).collect()
    }

    /// The indexes of the listeners of a role.
    fn of_role(&self, role: Role) -> Vec<usize> {
        let listeners = self.node.settings.listeners();
        let has_role =
            |index: &usize| listeners.is_controller(&listeners.all[*index].name) == (role == Role::Controller);
        (0..listeners.all.len()).filter(has_role).collect()
    }
}

impl Listeners for Ports {
    fn open(&mut self, node: &Arc<Node>, role: Role) {
        for index in self.of_role(role) {
            let configured = &node.settings.listeners().all[index];
            let security = node.listener_security[index].clone();
            let router = broker::parts::router(node, &configured.name, security, role == Role::Controller);
            let listener = Listener {
                owner: self.owner,
                name: configured.name.as_str().into(),
                router: Arc::new(router),
                connections: self.by_role[role as usize].clone(),
                is_strict: self.is_strict,
            };
            self.network.serve((self.host, self.numbers[index]), listener);
        }
    }

    fn close(&mut self, role: Role) -> BoxFuture<'_, ()> {
        let ports: Vec<u16> = self.of_role(role).iter().map(|&index| self.numbers[index]).collect();
        self.network.unbind(|(host, port)| host == self.host && ports.contains(&port));
        let Connections { tracker, stop, cut } = &self.by_role[role as usize];
        Box::pin(async move {
            stop.cancel();
            tracker.close();
            if tasks::timeout(DRAIN_TIMEOUT, tracker.wait()).await.is_none() {
                cut.cancel();
                tracker.wait().await;
            }
        })
    }
}

impl Listener {
    /// Serves a connection in a task of the current owner.
    pub(super) fn accept(self, info: ConnectionInfo, end: End) {
        let Connections { tracker, stop, cut } = self.connections;
        // The node closes connections through its registry, as when it has been replaced as a leader.
        let cut = cut.child_token();
        let open = &self.router.node.memory.connections;
        let registration = open.register(info.id, info.peer.ip(), cut.clone(), Interrupter::default());
        registration.admit();
        tasks::spawn(tracker.track_future(async move {
            tokio::select! {
                biased;
                () = cut.cancelled() => {}
                () = serve(&self.router, info, end, &registration, &stop, self.is_strict) => {}
            }
        }));
    }
}

struct InFlight {
    reply: Reply,
    answer: Option<Answer>,
}

/// The node's end, which keeps to the rules of `net::Connection`: requests that are at hand together are started one
/// after the other unless the service is behind, and then their appends are flushed; responses keep the order of
/// the requests.
async fn serve(
    router: &Router,
    info: ConnectionInfo,
    mut end: End,
    registration: &Registration,
    stop: &CancellationToken,
    is_strict: bool,
) {
    // A controller closes its quorum connections when it stops, and a broker those that its stale metadata would mislead.
    let mut may_close = router.for_controllers || !is_strict;
    let session = router.connected(info);
    let mut in_flight: VecDeque<InFlight> = VecDeque::new();
    let mut is_open = true;
    let mut stopped = pin!(stop.cancelled());
    // A throttled connection is not read until this ends.
    let mut pause: Option<BoxFuture<'static, ()>> = None;

    poll_fn(|context| {
        if is_open && stopped.as_mut().poll(context).is_ready() {
            is_open = false;
            router.stopping(&session);
        }

        loop {
            may_close |= router.node.fitness.misleads_clients();
            poll_replies(&mut in_flight, context);
            while in_flight.front().is_some_and(|request| request.answer.is_some()) {
                let answer = in_flight.pop_front().and_then(|request| request.answer);
                let closes = matches!(answer, Some(Answer::Close));
                assert!(may_close || !closes, "S4: a broker closed a connection after a valid request");
                if let Some(Answer::Throttle(_, time)) = &answer {
                    pause = Some(Box::pin(tasks::sleep(*time)));
                }
                if !answer.is_some_and(|answer| send(answer, &end.outbound)) {
                    return Poll::Ready(());
                }
            }

            pause.take_if(|pause| pause.as_mut().poll(context).is_ready());
            let mut started = 0;
            let mut has_closed = false;
            while is_open && pause.is_none() && !router.blocks_later_requests(&session) {
                match end.inbound.poll_recv(context) {
                    Poll::Ready(Some(frame)) => {
                        let mut reply = router.call(&session, frame);
                        let answer = match reply.as_mut().poll(context) {
                            Poll::Ready(answer) => Some(answer),
                            Poll::Pending => None,
                        };
                        in_flight.push_back(InFlight { reply, answer });
                        started += 1;
                    }
                    Poll::Ready(None) => (is_open, has_closed) = (false, true),
                    Poll::Pending => break,
                }
            }

            if started > 0 {
                router.flush_appends(&session);
                if router.peer_budgets(&session).is_some() {
                    registration.mark_as_peer();
                }
            }
            if has_closed {
                router.closed(&session);
            }
            if started == 0 {
                return if is_open || !in_flight.is_empty() { Poll::Pending } else { Poll::Ready(()) };
            }
        }
    })
    .await;
}

fn poll_replies(in_flight: &mut VecDeque<InFlight>, context: &mut Context<'_>) {
    for request in in_flight.iter_mut().filter(|request| request.answer.is_none()) {
        if let Poll::Ready(answer) = request.reply.as_mut().poll(context) {
            request.answer = Some(answer);
        }
    }
}

/// Sends a response. Returns false if the connection closes after it.
fn send(answer: Answer, outbound: &Outbound) -> bool {
    let (segments, goes_on) = match answer {
        Answer::Send(segments) => (segments, true),
        Answer::Last(segments) => (segments, false),
        Answer::Nothing => return true,
        Answer::Close => return false,
        Answer::Throttle(answer, _) => return send(*answer, outbound),
    };
    let mut frame = BytesMut::new();
    for segment in segments {
        match segment {
            ResponsePart::Bytes(bytes) => frame.extend_from_slice(&bytes),
            ResponsePart::File(slice) => match slice.read() {
                Ok(bytes) => frame.extend_from_slice(&bytes),
                Err(_) => return false,
            },
        }
    }
    outbound.send(frame.freeze());
    goes_on
}
