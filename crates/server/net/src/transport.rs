//! `Transport`: a connection's byte stream, in plaintext or through TLS.
//!
//! In plaintext, file slices are sent with `sendfile`. With TLS they are read into memory in parts, and encrypted.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use runtime::{BufferedReads, Interruptible};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// The timeout for sending the TLS `close_notify` alert.
const CLOSE_NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The approximate memory of an idle connection: its task, its timer and its session.
pub(crate) const IDLE_BYTES: usize = 6 * 1024;
/// The additional memory of an idle TLS connection: its keys, and the 4 KiB into which rustls reads.
const TLS_BYTES: usize = 9 * 1024;
/// The largest TLS record. rustls buffers one while it arrives, and one that is decrypted and not yet read.
const TLS_RECORD_BYTES: usize = 18 * 1024;
/// The additional memory for a handshake message, or for records that the socket has not accepted yet.
pub(crate) const TLS_BUFFER_BYTES: usize = 64 * 1024;

/// A connection's byte stream.
pub(crate) enum Transport {
    /// Plaintext. `Interruptible` is a socket that another thread can shut down.
    Plain(Interruptible),
    /// Through TLS.
    Tls(Box<Tls>, TlsMemory),
}

type Tls = TlsStream<BufferedReads<Interruptible>>;

/// The memory that rustls holds beyond [`TLS_BYTES`]. rustls does not report it, so it is estimated from the bytes
/// read.
pub(crate) struct TlsMemory {
    /// The size of the client's certificate chain.
    certificates: usize,
    /// The bytes of the last read that returned plaintext, and of all later reads. rustls's receive buffer grows with
    /// these bytes, and shrinks when the next record begins.
    recent: usize,
}

impl TlsMemory {
    /// Updates the estimate after a read that took `encrypted` bytes from the socket, and returned `decrypted` ones.
    fn record_read(&mut self, encrypted: usize, decrypted: usize) {
        let recent = if decrypted > 0 { encrypted.max(decrypted) } else { self.recent.saturating_add(encrypted) };
        self.recent = recent.min(TLS_RECORD_BYTES);
    }
}

impl Transport {
    /// Wraps a stream that has completed its TLS handshake.
    pub(crate) fn encrypted(stream: Tls) -> Transport {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let memory = TlsMemory { certificates: chain.iter().map(|certificate| certificate.len()).sum(), recent: 0 };
        Transport::Tls(Box::new(stream), memory)
    }

    /// The approximate memory of the connection, without its requests and responses.
    pub(crate) fn memory(&self) -> usize {
        match self {
            Transport::Plain(_) => IDLE_BYTES,
            Transport::Tls(stream, memory) => {
                let (socket, session) = stream.get_ref();
                // rustls wants no further bytes while it holds plaintext that has not been read.
                let unread = if session.wants_read() { 0 } else { TLS_RECORD_BYTES };
                let unsent = if session.wants_write() { TLS_BUFFER_BYTES } else { 0 };
                IDLE_BYTES + TLS_BYTES + memory.certificates + memory.recent + socket.memory() + unread + unsent
            }
        }
    }

    /// Ready when a read may return data.
    pub(crate) fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Plain(stream) => stream.poll_read_ready(context),
            Transport::Tls(stream, _) if has_unread(stream) => Poll::Ready(Ok(())),
            Transport::Tls(stream, _) => stream.get_ref().0.get_ref().poll_read_ready(context),
        }
    }

    /// Reads once into the buffer's spare capacity.
    pub(crate) fn poll_read(&mut self, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        match self {
            Transport::Plain(stream) => tokio_util::io::poll_read_buf(Pin::new(stream), context, buffer),
            Transport::Tls(stream, memory) => {
                let before = buffer.len();
                let read = poll_decrypt(stream, context, buffer);
                // `take_delivered` is the number of encrypted bytes that rustls has taken since the last call.
                memory.record_read(stream.get_mut().0.take_delivered(), buffer.len() - before);
                read
            }
        }
    }

    /// Ready when a write will probably make progress.
    pub(crate) fn poll_write_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Plain(stream) => stream.poll_write_ready(context),
            // With TLS, new plaintext would only pile up in memory until the earlier records are sent.
            Transport::Tls(..) => self.poll_flush(context),
        }
    }

    /// Writes a prefix of these pieces, and returns its length.
    pub(crate) fn poll_write(&mut self, context: &mut Context<'_>, pieces: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        match (self, pieces) {
            (Transport::Plain(stream), [one]) => Pin::new(stream).poll_write(context, one),
            (Transport::Plain(stream), several) => Pin::new(stream).poll_write_vectored(context, several),
            (Transport::Tls(stream, _), [one]) => Pin::new(&mut **stream).poll_write(context, one),
            (Transport::Tls(stream, _), several) => Pin::new(&mut **stream).poll_write_vectored(context, several),
        }
    }

    /// Ready when all written bytes have reached the socket. Always ready in plaintext.
    pub(crate) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Transport::Plain(_) => Poll::Ready(Ok(())),
            Transport::Tls(stream, _) => Pin::new(&mut **stream).poll_flush(context),
        }
    }

    /// With TLS, sends `close_notify`, so that the peer can distinguish a clean close from a truncation.
    pub(crate) async fn close(&mut self) {
        if let Transport::Tls(stream, _) = self {
            // A peer that does not accept it in time is treated as disconnected.
            let _ = tokio::time::timeout(CLOSE_NOTIFY_TIMEOUT, stream.shutdown()).await;
        }
    }

    /// The socket of a plaintext connection, for `sendfile`.
    pub(crate) fn plain(&self) -> Option<&TcpStream> {
        match self {
            Transport::Plain(stream) => Some(stream),
            Transport::Tls(..) => None,
        }
    }
}

/// Returns true if received bytes are buffered in user space, which the socket's readiness does not reflect.
fn has_unread(stream: &Tls) -> bool {
    let (socket, session) = stream.get_ref();
    // The first term is the buffer of encrypted bytes. rustls wants no further bytes while it holds plaintext.
    socket.memory() > 0 || !session.wants_read()
}

/// Decrypts all received TLS records that fit into the spare capacity of `buffer`, so that pipelined requests start
/// together as they do in plaintext. Returns the number of bytes added, which is 0 at the end of the stream.
fn poll_decrypt(stream: &mut Tls, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
    let before = buffer.len();
    loop {
        return match tokio_util::io::poll_read_buf(Pin::new(&mut *stream), context, buffer) {
            Poll::Ready(Ok(1..)) if buffer.len() < buffer.capacity() && has_unread(stream) => continue,
            // rustls reports a TLS error as `InvalidData`, which is returned immediately. Other errors wait if there is
            // data to return, because the next read detects a closed socket again.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::InvalidData => Poll::Ready(Err(error)),
            _ if buffer.len() > before => Poll::Ready(Ok(buffer.len() - before)),
            // Many clients close the socket without a close_notify alert. The length prefix shows where a request ends.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
            read => read,
        };
    }
}

/// Runs a nonblocking write when the socket is writable.
pub(crate) fn poll_write_with(
    stream: &TcpStream,
    context: &mut Context<'_>,
    write: impl Fn() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(context))?;
        match write() {
            // The readiness was stale. Polling again registers the waker.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}
