//! Reports what became of a response, for a service that must not count a lost response as received.
//!
//! TCP cannot prove that a client has read a response. It does show two kinds of loss: the connection ends before the
//! response is written, or the client closes its socket with unread data, which resets the connection.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::connection::Connection;

/// The state of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is not completely written yet.
    Sending,
    /// It is written, and the client has not reacted yet.
    Written,
    /// It is written, and the client has sent more, or the connection has ended without an error.
    Received,
    /// It is written, and the client has reset the connection. Some clients end every connection in this way.
    Reset,
    /// It was not completely written.
    Lost,
}

/// The progress of one response of known length. Clones share it.
#[derive(Clone, Debug)]
pub struct Delivery(Arc<Progress>);

#[derive(Debug)]
struct Progress {
    outcome: watch::Sender<Outcome>,
    /// A second handle of the socket while the outcome is `Written`. It shows a reset that the connection's task has
    /// not seen yet.
    socket: Mutex<Option<std::net::TcpStream>>,
}

impl Default for Delivery {
    fn default() -> Delivery {
        Delivery(Arc::new(Progress { outcome: watch::Sender::new(Outcome::Sending), socket: Mutex::default() }))
    }
}

impl Delivery {
    /// The value to put into the extensions of the response. Dropping it before that reports [`Outcome::Lost`].
    pub fn tracker(&self) -> Tracker {
        Tracker(Arc::new(Tracked(self.clone())))
    }

    /// Sets the outcome, unless it is final.
    pub fn report(&self, outcome: Outcome) {
        let mut socket = lock(&self.0.socket);
        if matches!(*self.0.outcome.borrow(), Outcome::Received | Outcome::Reset | Outcome::Lost) {
            return;
        }
        self.0.outcome.send_replace(outcome);
        if outcome != Outcome::Written {
            *socket = None;
        }
    }

    /// The current outcome.
    pub fn outcome(&self) -> Outcome {
        let socket = lock(&self.0.socket);
        let is_reset = socket.as_ref().is_some_and(|socket| socket.peer_addr().is_err());
        if is_reset { Outcome::Reset } else { *self.0.outcome.borrow() }
    }

    /// Waits until the outcome differs from `known`, and returns it.
    pub async fn after(&self, known: Outcome) -> Outcome {
        // `self` holds the sender, so the wait cannot fail.
        let _ = self.0.outcome.subscribe().wait_for(|outcome| *outcome != known).await;
        self.outcome()
    }
}

/// Makes the server report the outcome of the response that has it as an extension.
#[derive(Clone, Debug)]
pub struct Tracker(Arc<Tracked>);

#[derive(Debug)]
struct Tracked(Delivery);

impl Drop for Tracked {
    fn drop(&mut self) {
        self.0.report(match self.0.outcome() {
            Outcome::Sending => Outcome::Lost,
            Outcome::Written => Outcome::Received,
            outcome => outcome,
        });
    }
}

/// No code panics while it holds these locks.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The socket of a connection. It reports the outcome of the connection's tracked response.
pub(crate) struct TrackedSocket {
    socket: TcpStream,
    connection: Arc<Connection>,
    written: Option<Tracker>,
}

impl TrackedSocket {
    pub(crate) fn new(socket: TcpStream, connection: Arc<Connection>) -> TrackedSocket {
        TrackedSocket { socket, connection, written: None }
    }
}

impl Drop for TrackedSocket {
    fn drop(&mut self) {
        drop(lock(&self.connection.sending).take());
    }
}

impl AsyncRead for TrackedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));
        if let Some(Tracker(tracked)) = self.written.take() {
            tracked.0.report(if result.is_ok() { tracked.0.outcome() } else { Outcome::Reset });
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for TrackedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// hyper buffers a response of known length as a whole, and flushes the socket when its buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        let sent = lock(&self.connection.sending).take();
        if let Some(tracker) = sent {
            let delivery = &tracker.0.0;
            *lock(&delivery.0.socket) = self.socket.as_fd().try_clone_to_owned().ok().map(Into::into);
            delivery.report(Outcome::Written);
            self.written = Some(tracker);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // After a shutdown, an orderly close looks like a reset.
        self.written = None;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
