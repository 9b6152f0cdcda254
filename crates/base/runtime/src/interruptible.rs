//! A socket that another thread can shut down while its owner is blocked, as on a disk that hangs.
//!
//! A duplicate of the descriptor would do the same, but would halve the connections that the open file limit allows.

use std::io::{self, IoSlice};
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A connection whose [`Interrupter`] can end it.
#[derive(Debug)]
pub struct Interruptible {
    /// Never moved out or lent mutably, so it is open until this is dropped.
    stream: TcpStream,
    interrupter: Interrupter,
}

/// Shuts one connection down. The default belongs to none.
#[derive(Clone, Debug, Default)]
pub struct Interrupter(Arc<Mutex<Option<RawFd>>>);

impl Interruptible {
    /// Takes over a connection.
    pub fn new(stream: TcpStream) -> Interruptible {
        let interrupter = Interrupter(Arc::new(Mutex::new(Some(stream.as_raw_fd()))));
        Interruptible { stream, interrupter }
    }

    /// A handle for other threads. It does not keep the connection open.
    pub fn interrupter(&self) -> Interrupter {
        self.interrupter.clone()
    }
}

impl Interrupter {
    /// Calls `shutdown(2)` for both directions, so the peer reads the end. Does nothing if the connection is closed.
    #[allow(unsafe_code, reason = "the descriptor belongs to another thread")]
    pub fn shut_down(&self) {
        let descriptor = self.0.lock();
        if let Some(raw) = *descriptor {
            // SAFETY: the owner removes the number under this lock before it closes the descriptor.
            let socket = unsafe { BorrowedFd::borrow_raw(raw) };
            // It fails if the peer has reset the connection, which ends it too.
            let _ = socket2::SockRef::from(&socket).shutdown(std::net::Shutdown::Both);
        }
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        *self.interrupter.0.lock() = None;
    }
}

impl Deref for Interruptible {
    type Target = TcpStream;

    #[inline]
    fn deref(&self) -> &TcpStream {
        &self.stream
    }
}

impl AsyncRead for Interruptible {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, output)
    }
}

impl AsyncWrite for Interruptible {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
