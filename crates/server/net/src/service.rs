//! What a connection needs of the program behind it, and the shape of an answer.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Budget, FileSlice};

/// Who is connected, and where.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// Unique within the process.
    pub id: u64,
    /// The listener's name.
    pub listener: Arc<str>,
    /// The address of the other side.
    pub peer: SocketAddr,
    /// The address that was connected to.
    pub local: SocketAddr,
    /// The certificate that the other side has shown in the TLS handshake (DER), if it has. It was found good.
    pub certificate: Option<Bytes>,
}

/// A piece of an answer.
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

/// What becomes of a request.
#[derive(Debug)]
pub enum Answer {
    /// These segments, length prefix included, go out.
    Send(Vec<Segment>),
    /// These segments go out, and then the connection is closed.
    Last(Vec<Segment>),
    /// The request wants no answer.
    Nothing,
    /// The connection cannot go on: it is closed when the answers before this one are out.
    Close,
    /// This answer, and then nothing is read from the connection for so long.
    Pause(Box<Answer>, Duration),
}

impl Answer {
    fn segments(&self) -> &[Segment] {
        match self {
            Answer::Send(segments) | Answer::Last(segments) => segments,
            Answer::Nothing | Answer::Close => &[],
            Answer::Pause(answer, _) => answer.segments(),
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

/// What becomes of somebody who connects.
#[derive(Debug)]
pub enum Entrance<P> {
    /// He comes in, with this place; but first the listener lets nobody in for so long.
    Open(P, Duration),
    /// He is sent away after so long, and keeps a place until then.
    Later(P, Duration),
    /// He is sent away, for the node has as many as it may have; some who have not logged in make room for his next try.
    Full,
    /// He is sent away, for there are too many of another kind: this says of what.
    Closed(&'static str),
}

/// The memory budgets of connections from other nodes of the cluster, which therefore never wait behind clients.
#[derive(Clone, Debug)]
pub struct PeerBudgets {
    /// For received requests.
    pub requests: Budget,
    /// For responses that wait to be sent.
    pub answers: Budget,
}

/// An answer that may take a while.
pub type Reply = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// The program behind the listeners.
pub trait Service: Send + Sync + 'static {
    /// What the program remembers of one connection; dropped when the connection ends.
    type Session: Send + Sync + 'static;
    /// What a connection holds for as long as it is open.
    type Place: Send + 'static;

    /// Somebody connects to the listener of this name.
    fn enter(&self, listener: &Arc<str>, address: IpAddr) -> Entrance<Self::Place>;

    /// Do the cluster's nodes have this listener to themselves? It has file descriptors that clients cannot take.
    fn is_protected(&self, _listener: &str) -> bool {
        false
    }

    /// A connection was accepted.
    fn connected(&self, info: ConnectionInfo) -> Arc<Self::Session>;

    /// Does the program know who is there? Until it does, the narrower limits of [`Admission`](crate::Admission) hold.
    fn is_admitted(&self, session: &Self::Session) -> bool;

    /// The budgets of this connection if it comes from another node. Checked before each request until it does.
    fn peer_budgets(&self, _session: &Self::Session) -> Option<&PeerBudgets> {
        None
    }

    /// Bytes of memory that the program keeps for this connection beyond what every one takes.
    fn memory(&self, session: &Self::Session) -> usize;

    /// What kind of request this is: by it the program knows the answer again in [`Service::sent_late`].
    fn kind(&self, frame: &[u8]) -> i16;

    /// Whether this number is the key of a known API.
    fn is_api_key(&self, key: i16) -> bool;

    /// A frame has arrived. The reply is polled once before the next frame of the connection is looked at, so whatever
    /// it does before its first wait happens in the order of the requests.
    fn call(&self, session: &Arc<Self::Session>, frame: Bytes) -> Reply;

    /// Has the last request put off its beginning? No other is started before it has begun, which is in a poll of its reply.
    fn is_behind(&self, session: &Self::Session) -> bool;

    /// An idle timeout for this connection in its present state. It applies if it is shorter than the listener's.
    fn idle_timeout(&self, _session: &Self::Session) -> Option<Duration> {
        None
    }

    /// Every request that was at hand has been started. The replies that were not ready are polled again after this, so work that
    /// they put off to do it together can be done here.
    fn settle(&self, session: &Arc<Self::Session>);

    /// So many bytes came in.
    fn received(&self, bytes: usize);

    /// So many bytes of answers went out.
    fn sent(&self, bytes: usize);

    /// The socket did not take an answer at once, since its client does not read; it was out after so long.
    fn sent_late(&self, kind: i16, after: Duration);

    /// Nothing more is read from this connection: what is held until something else arrives can be answered.
    fn stopping(&self, session: &Arc<Self::Session>);

    /// The peer closed or reset the connection. Called at most once, as soon as that is read, even if requests wait.
    fn closed(&self, _session: &Arc<Self::Session>) {}
}
