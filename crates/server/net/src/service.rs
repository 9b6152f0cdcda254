//! `Service`: what a connection needs from the broker behind it. `Answer`: the result of a request.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Account, FileSlice};
use smallvec::SmallVec;

/// The endpoints and identity of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// Unique within the process.
    pub id: u64,
    /// The listener's name.
    pub listener: Arc<str>,
    /// The remote address.
    pub peer: SocketAddr,
    /// The local address.
    pub local: SocketAddr,
    /// The verified certificate (DER) that the peer presented in the TLS handshake, if any.
    pub certificate: Option<Bytes>,
}

/// A piece of a response.
#[derive(Clone, Debug)]
pub enum Segment {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes in a file, sent without a copy through user space.
    File(FileSlice),
}

impl Segment {
    /// Its length in bytes.
    pub fn length(&self) -> usize {
        match self {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::File(slice) => slice.length as usize,
        }
    }

    /// How much memory it takes: a slice of a file takes none.
    pub(crate) fn in_memory(&self) -> usize {
        match self {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::File(_) => 0,
        }
    }
}

/// The pieces of a response. Most responses have one.
pub type Segments = SmallVec<[Segment; 1]>;

/// The result of a request.
#[derive(Debug)]
pub enum Answer {
    /// Send these segments, which include the length prefix.
    Send(Segments),
    /// Send these segments, and then close the connection.
    Last(Segments),
    /// The request has no response, as with `acks=0`.
    Nothing,
    /// The connection is closed when the earlier responses are sent.
    Close,
    /// This result, and then no request starts for the throttle time.
    Throttle(Box<Answer>, Duration),
}

impl Answer {
    fn segments(&self) -> &[Segment] {
        match self {
            Answer::Send(segments) | Answer::Last(segments) => segments,
            Answer::Nothing | Answer::Close => &[],
            Answer::Throttle(answer, _) => answer.segments(),
        }
    }

    /// Its length in bytes.
    pub(crate) fn length(&self) -> usize {
        self.segments().iter().map(Segment::length).sum()
    }

    /// How many of them are in memory.
    pub(crate) fn in_memory(&self) -> usize {
        self.segments().iter().map(Segment::in_memory).sum()
    }
}

/// What the listener does with a new connection.
#[derive(Debug)]
pub enum AcceptDecision<P> {
    /// Serves it, with this connection slot. First the listener accepts nothing for the throttle time.
    Accept(P, Duration),
    /// Closes it after the throttle time. It holds the slot until then.
    Throttle(P, Duration),
    /// Closes it, because the node is at its limit. Unauthenticated connections are evicted so that a retry succeeds.
    NodeFull,
    /// Closes it because of another limit, which the text names.
    Reject(&'static str),
}

/// The memory budgets of connections from other nodes of the cluster, which therefore never wait behind clients.
#[derive(Clone, Debug)]
pub struct PeerBudgets {
    /// For received requests.
    pub requests: Account,
    /// For responses that wait to be sent.
    pub responses: Account,
}

/// A running request.
pub type Reply = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// The request handler behind the listeners.
pub trait Service: Send + Sync + 'static {
    /// The state of one connection. It is dropped when the connection ends.
    type Session: Send + Sync + 'static;
    /// A connection slot, held while the connection is open.
    type Slot: Send + 'static;

    /// Decides about a new connection to the listener of this name.
    fn accept(&self, listener: &Arc<str>, address: IpAddr) -> AcceptDecision<Self::Slot>;

    /// Whether this listener is only for the cluster's nodes. It then has file descriptors that clients cannot take.
    fn is_protected(&self, _listener: &str) -> bool {
        false
    }

    /// A connection was accepted.
    fn connected(&self, info: ConnectionInfo) -> Arc<Self::Session>;

    /// Has the client authenticated? Until then, the lower [`crate::UnauthenticatedLimits`] apply.
    fn is_authenticated(&self, session: &Self::Session) -> bool;

    /// The budgets of this connection if it comes from another node. Checked before each request until it does.
    fn peer_budgets(&self, _session: &Self::Session) -> Option<&PeerBudgets> {
        None
    }

    /// The bytes of memory that the service keeps for this connection, beyond the fixed cost of every connection.
    fn memory(&self, session: &Self::Session) -> usize;

    /// The request's API key, which is passed to [`Service::sent_late`].
    fn api_key(&self, frame: &[u8]) -> i16;

    /// Whether this number is the key of a known API.
    fn is_api_key(&self, key: i16) -> bool;

    /// Handles a frame. The returned future is polled once before the connection's next frame is handled, so the work
    /// before its first await runs in request order.
    fn call(&self, session: &Arc<Self::Session>, frame: Bytes) -> Reply;

    /// Does a request in flight keep later ones from starting? That may end only in a poll of its reply, because
    /// nothing else wakes the connection.
    fn blocks_later_requests(&self, session: &Self::Session) -> bool;

    /// An idle timeout for this connection in its present state. It applies if it is shorter than the listener's.
    fn idle_timeout(&self, _session: &Self::Session) -> Option<Duration> {
        None
    }

    /// Writes the batches that the connection's requests have queued. Called when the requests that arrived together
    /// have had their first poll. Those that are still running must be polled again afterwards, without a wake-up.
    fn flush_appends(&self, session: &Arc<Self::Session>);

    /// Counts received bytes.
    fn received(&self, bytes: usize);

    /// Counts sent bytes.
    fn sent(&self, bytes: usize);

    /// Reports how long a response waited because the socket was full.
    fn sent_late(&self, api_key: i16, after: Duration);

    /// The node is shutting down and reads no more. Requests that are parked until the next one arrives can complete.
    fn stopping(&self, session: &Arc<Self::Session>);

    /// The peer closed or reset the connection. Called at most once, as soon as that is read, even if requests wait.
    fn closed(&self, _session: &Arc<Self::Session>) {}
}
