//! `Service`: the interface through which a connection calls the broker. `Answer`: the result of a request.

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
pub enum ResponsePart {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes in a file. On a plaintext connection, a large slice is sent without a copy through user space.
    File(FileSlice),
}

impl ResponsePart {
    /// Its length in bytes.
    pub fn length(&self) -> usize {
        match self {
            ResponsePart::Bytes(bytes) => bytes.len(),
            ResponsePart::File(slice) => slice.length as usize,
        }
    }

    /// The bytes of the segment that are in memory. 0 for a file slice.
    pub(crate) fn in_memory(&self) -> usize {
        match self {
            ResponsePart::Bytes(bytes) => bytes.len(),
            ResponsePart::File(_) => 0,
        }
    }
}

/// The pieces of a response. Most responses have one.
pub type Segments = SmallVec<[ResponsePart; 1]>;

/// The result of a request.
#[derive(Debug)]
pub enum Answer {
    /// Send these segments, which include the length prefix.
    Send(Segments),
    /// Send these segments, and then close the connection.
    Last(Segments),
    /// The request has no response, as with `acks=0`.
    Nothing,
    /// Close the connection after the earlier responses are sent.
    Close,
    /// Apply the inner result, and then start no request for the throttle time.
    Throttle(Box<Answer>, Duration),
}

impl Answer {
    fn segments(&self) -> &[ResponsePart] {
        match self {
            Answer::Send(segments) | Answer::Last(segments) => segments,
            Answer::Nothing | Answer::Close => &[],
            Answer::Throttle(answer, _) => answer.segments(),
        }
    }

    /// Its length in bytes.
    pub(crate) fn length(&self) -> usize {
        self.segments().iter().map(ResponsePart::length).sum()
    }

    /// The bytes of the response that are in memory.
    pub(crate) fn in_memory(&self) -> usize {
        self.segments().iter().map(ResponsePart::in_memory).sum()
    }
}

/// What the listener does with a new connection.
#[derive(Debug)]
pub enum AcceptDecision<P> {
    /// Serves the connection in this slot, after the listener has stopped accepting for the throttle time.
    Accept(P, Duration),
    /// Closes the connection after the throttle time. The slot stays occupied until then.
    Throttle(P, Duration),
    /// Closes the connection, because the node is at its limit. Unauthenticated connections are evicted so that a retry
    /// succeeds.
    NodeFull,
    /// Closes the connection because of another limit. The string describes that limit.
    Reject(&'static str),
}

/// Separate memory budgets for connections from other nodes of the cluster, so that they never wait for clients.
#[derive(Clone, Debug)]
pub struct PeerBudgets {
    /// For received requests.
    pub requests: Account,
    /// For responses that wait to be sent.
    pub responses: Account,
}

/// A running request.
pub type Reply = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// The request handler that the listeners call.
pub trait Service: Send + Sync + 'static {
    /// The state of one connection. It is dropped when the connection ends.
    type Session: Send + Sync + 'static;
    /// A connection slot, held while the connection is open.
    type Slot: Send + 'static;

    /// Decides whether to accept a new connection on the named listener.
    fn accept(&self, listener: &Arc<str>, address: IpAddr) -> AcceptDecision<Self::Slot>;

    /// Whether this listener is only for the cluster's nodes. It then has file descriptors that clients cannot take.
    fn is_protected(&self, _listener: &str) -> bool {
        false
    }

    /// Creates the session of an accepted connection.
    fn connected(&self, info: ConnectionInfo) -> Arc<Self::Session>;

    /// Returns true if the client has authenticated. Until then, the lower [`crate::UnauthenticatedLimits`] apply.
    fn is_authenticated(&self, session: &Self::Session) -> bool;

    /// The budgets of this connection if it comes from another node. Called before each request until it returns
    /// `Some`.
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

    /// Returns true if a request in flight prevents later requests from starting. The result may change to false only
    /// while that request's future is polled, because nothing else wakes the connection.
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

    /// Called when the node is shutting down and reads no more requests. Requests that are parked until the next one
    /// arrives can complete.
    fn stopping(&self, session: &Arc<Self::Session>);

    /// Called at most once, as soon as a read shows that the peer has closed or reset the connection. Requests may
    /// still be in flight.
    fn closed(&self, _session: &Arc<Self::Session>) {}
}
