//! Reports whether a response was delivered, for a service that must not count a lost response as received.
//!
//! TCP cannot prove that a client has read a response. It does prove two kinds of loss: the connection ends before the
//! response is written, or the client's kernel never acknowledges it. A reset after the acknowledgement proves nothing. It
//! comes from a client that closes its socket with unread data, and from load balancers that have read everything.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connection::Connection;

/// How often `settle` looks for the acknowledgement, which a kernel may delay by 40 ms or more.
const PROBE_PAUSE: Duration = Duration::from_millis(2);
/// No kernel delays an acknowledgement for this long.
const MAX_ACK_DELAY: Duration = Duration::from_secs(1);

/// The state of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is not completely written yet.
    Sending,
    /// It is written, and nothing more is known yet.
    Written,
    /// The client's kernel has acknowledged it, and has not reset the connection.
    Received,
    /// It may have arrived, and the client has reset the connection. Some clients end every connection in this way.
    Reset,
    /// It was not completely written, or not acknowledged in time.
    Lost,
}

/// The progress of one response of known length. Clones share it.
#[derive(Clone, Debug)]
pub struct Delivery(Arc<Progress>);

#[derive(Debug)]
struct Progress {
    outcome: watch::Sender<Outcome>,
    /// Present while the outcome is `Written`.
    probe: Mutex<Option<Probe>>,
}

/// A second handle of the socket. It shows what the connection's task has not seen yet, and outlives that task.
#[derive(Debug)]
struct Probe {
    socket: std::net::TcpStream,
    /// The bytes that were written after the response, such as the response to a pipelined request.
    later_bytes: usize,
    /// The server has sent its FIN.
    is_shut_down: bool,
    /// The client has sent data or closed its side since the response was written.
    has_reacted: bool,
    /// A client that has read the whole response also resets the connection if it leaves later bytes unread.
    ignores_reset: bool,
    /// Until when the client's kernel may hold back its acknowledgement.
    ack_due_at: Instant,
}

impl Probe {
    /// What the kernel's state of the socket shows about the response at this moment.
    fn outcome(&self) -> Outcome {
        // After a shutdown, an orderly close also leaves the socket without a peer.
        let is_reset = match self.is_shut_down {
            true => !matches!(self.socket.take_error(), Ok(None)),
            false => self.socket.peer_addr().is_err(),
        };
        // Where the system does not report this number, the response counts as acknowledged.
        let unacknowledged = runtime::socket::unacknowledged_bytes(&self.socket).unwrap_or(0);
        // The later bytes are no part of the response. Neither is the FIN, which counts as one byte.
        let is_acknowledged = unacknowledged <= self.later_bytes + usize::from(self.is_shut_down);
        match is_reset {
            true if self.ignores_reset => Outcome::Received,
            true if is_acknowledged || self.reset_may_precede_ack() => Outcome::Reset,
            true => Outcome::Lost,
            false if is_acknowledged => Outcome::Received,
            false => Outcome::Written,
        }
    }

    /// A reset acknowledges nothing. So a client that reads a response and resets the connection at once may never send
    /// the acknowledgement that it has delayed. One that has closed its side before would have sent it with its FIN.
    fn reset_may_precede_ack(&self) -> bool {
        // A socket reports `BrokenPipe` for a reset that has followed the client's FIN.
        let is_closed = |error: io::Error| error.kind() == io::ErrorKind::BrokenPipe;
        let had_closed = self.has_reacted || self.socket.take_error().ok().flatten().is_some_and(is_closed);
        // `may_await_delayed_ack` is true if at most two segments are unacknowledged, the most that a delayed ACK
        // covers.
        !had_closed && Instant::now() < self.ack_due_at && runtime::socket::may_await_delayed_ack(&self.socket)
    }
}

impl Default for Delivery {
    fn default() -> Delivery {
        Delivery(Arc::new(Progress { outcome: watch::Sender::new(Outcome::Sending), probe: Mutex::default() }))
    }
}

impl Delivery {
    /// The value to put into the extensions of the response. Dropping it before that reports [`Outcome::Lost`].
    pub fn tracker(&self) -> Tracker {
        Tracker(Arc::new(Tracked(self.clone())))
    }

    /// Sets the outcome, unless it is final.
    pub fn report(&self, outcome: Outcome) {
        self.set(&mut lock(&self.0.probe), outcome);
    }

    /// Does the work of `report` for a caller that holds the probe's lock. Any outcome but `Written` closes the probe.
    fn set(&self, probe: &mut Option<Probe>, outcome: Outcome) {
        if matches!(*self.0.outcome.borrow(), Outcome::Sending | Outcome::Written) {
            self.0.outcome.send_replace(outcome);
        }
        if outcome != Outcome::Written {
            *probe = None;
        }
    }

    /// Decides the outcome. Call this when the client is known to have finished with the response, because an earlier
    /// call cannot see a reset. A response that is not written and acknowledged within `timeout` is lost.
    pub async fn settle(&self, timeout: Duration) -> Outcome {
        let settled = async {
            // `self` holds the sender, so the wait cannot fail.
            let _ = self.0.outcome.subscribe().wait_for(|outcome| *outcome != Outcome::Sending).await;
            while self.try_settle() == Outcome::Written {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        };
        if tokio::time::timeout(timeout, settled).await.is_err() {
            self.report(Outcome::Lost);
        }
        *self.0.outcome.borrow()
    }

    /// Like [`settle`](Self::settle), but an unacknowledged response stays `Written`.
    pub(crate) fn try_settle(&self) -> Outcome {
        let mut probe = lock(&self.0.probe);
        if let Some(outcome) = probe.as_ref().map(Probe::outcome) {
            self.set(&mut probe, outcome);
        }
        *self.0.outcome.borrow()
    }

    /// Records a reset, or else passes the probe and its current outcome to `change`.
    /// Does nothing if there is no probe, or if the sending side is shut down.
    fn update(&self, change: impl FnOnce(&mut Probe, Outcome)) {
        let mut probe = lock(&self.0.probe);
        match probe.as_mut().filter(|probe| !probe.is_shut_down).map(|probe| (probe.outcome(), probe)) {
            Some((outcome @ (Outcome::Reset | Outcome::Lost), _)) => self.set(&mut probe, outcome),
            Some((outcome, probe)) => change(probe, outcome),
            None => {}
        }
    }

    /// Ends the sending side. Closing the connection's handle would not, because the probe keeps the socket open.
    fn shut_down(&self) {
        self.update(|probe, _| probe.is_shut_down = probe.socket.shutdown(Shutdown::Write).is_ok());
    }
}

/// Makes the server report the outcome of the response that has it as an extension.
#[derive(Clone, Debug)]
pub struct Tracker(Arc<Tracked>);

/// The last clone of a tracker drops this, which reports a response that was never written as lost.
#[derive(Debug)]
struct Tracked(Delivery);

impl Drop for Tracked {
    fn drop(&mut self) {
        let is_unsent = *self.0.0.outcome.borrow() == Outcome::Sending;
        if is_unsent {
            self.0.report(Outcome::Lost);
        }
    }
}

/// No code panics while it holds these locks.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The socket of a connection. It reports the outcome of the connection's tracked response.
pub(crate) struct TrackedSocket {
    socket: TcpStream,
    /// Its `sending` has the tracker of the response that is being written. Its `sent` has the last tracked response,
    /// from its last byte until the next request.
    connection: Arc<Connection>,
    has_written: bool,
    /// The client has responded to earlier bytes. Only then does its kernel begin to delay acknowledgements.
    is_interactive: bool,
}

impl TrackedSocket {
    pub(crate) fn new(socket: TcpStream, connection: Arc<Connection>) -> TrackedSocket {
        TrackedSocket { socket, connection, has_written: false, is_interactive: false }
    }

    /// Runs `write` on the socket. If a tracked response awaits its outcome, its probe notes that bytes follow it.
    fn write(&mut self, write: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.has_written = true;
        let Some(sent) = lock(&self.connection.sent).clone() else { return write(Pin::new(&mut self.socket)) };
        // A client that has reacted without acknowledging the response had given up before it arrived.
        // A reset then still means a loss. In the other cases, it may only mean that the client left these bytes
        // unread.
        sent.update(|probe, outcome| probe.ignores_reset |= !probe.has_reacted || outcome == Outcome::Received);
        let written = ready!(write(Pin::new(&mut self.socket)))?;
        sent.update(|probe, _| probe.later_bytes += written);
        Poll::Ready(Ok(written))
    }
}

impl Drop for TrackedSocket {
    fn drop(&mut self) {
        // Dropping the tracker reports a response that is still being written as lost.
        drop(lock(&self.connection.sending).take());
        lock(&self.connection.sent).take().inspect(Delivery::shut_down);
    }
}

impl AsyncRead for TrackedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));
        self.is_interactive = self.has_written;
        if let Some(sent) = &*lock(&self.connection.sent) {
            // A read that completes has found data, the client's FIN or an error. Each of them is a reaction.
            sent.update(|probe, _| probe.has_reacted = true);
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for TrackedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(|socket| socket.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(|socket| socket.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// hyper buffers a response of known length as a whole, and flushes the socket when its buffer is empty.
    /// So a completed flush means that the tracked response is written, and its probe starts here.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        // `sending` is `None` unless a tracked response is being written.
        let sending = lock(&self.connection.sending).take();
        // The probe needs a second handle of the socket. If that cannot be created, dropping the tracker reports the
        // response as lost.
        if let Some(Tracker(tracked)) = sending
            && let Ok(socket) = self.socket.as_fd().try_clone_to_owned()
        {
            let delivery = &tracked.0;
            let socket = socket.into();
            let mut probe = lock(&delivery.0.probe);
            // `settle` may already have timed out and reported a loss, which needs no probe.
            if *delivery.0.outcome.borrow() == Outcome::Sending {
                *probe = Some(Probe {
                    socket,
                    later_bytes: 0,
                    is_shut_down: false,
                    has_reacted: false,
                    ignores_reset: false,
                    ack_due_at: Instant::now() + if self.is_interactive { MAX_ACK_DELAY } else { Duration::ZERO },
                });
            }
            delivery.set(&mut probe, Outcome::Written);
            drop(probe);
            // The socket's later reads and writes find the delivery here, and update its probe.
            *lock(&self.connection.sent) = Some(delivery.clone());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.connection.sent).take().inspect(Delivery::shut_down);
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// A TLS stream that sends no `close_notify` after a tracked response. A client that has read the whole response would
/// leave that alert unread, and so reset the connection exactly like one that has read nothing. The response has a
/// length, so the client needs no alert to see that it is complete.
pub(crate) struct QuietClose<S> {
    pub(crate) stream: S,
    pub(crate) connection: Arc<Connection>,
}

impl<S: AsyncRead + Unpin> AsyncRead for QuietClose<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for QuietClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        // Dropping the `TrackedSocket` then ends the sending side.
        let follows_tracked = lock(&self.connection.sent).is_some();
        if follows_tracked { Poll::Ready(Ok(())) } else { Pin::new(&mut self.stream).poll_shutdown(cx) }
    }
}
