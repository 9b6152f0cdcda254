//! A socket that another thread can shut down while its owner is blocked, for example on a hung disk.
//!
//! Duplicating the descriptor would also work, but would halve the number of connections that the open file limit
//! allows.

use std::io::{self, IoSlice};
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A connection that another thread can shut down through an [`Interrupter`].
#[derive(Debug)]
pub struct Interruptible {
    /// The stream is never moved out or exposed mutably, so it stays open until the wrapper is dropped.
    stream: TcpStream,
    interrupter: Interrupter,
}

/// Shuts one connection down. The default value has no connection, and does nothing.
#[derive(Clone, Debug, Default)]
pub struct Interrupter(Arc<Mutex<Option<RawFd>>>);

impl Interruptible {
    /// Wraps a connection.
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
    /// Calls `shutdown(2)` for both directions, so the peer reads EOF. Does nothing if the connection is closed.
    #[allow(unsafe_code, reason = "the descriptor belongs to another thread")]
    pub fn shut_down(&self) {
        let descriptor = self.0.lock();
        if let Some(raw) = *descriptor {
            // SAFETY: the owner clears the stored descriptor under this lock before it closes the descriptor.
            let socket = unsafe { BorrowedFd::borrow_raw(raw) };
            // The call fails if the peer has reset the connection, which is then already closed.
            let _ = socket2::SockRef::from(&socket).shutdown(std::net::Shutdown::Both);
        }
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        // The stream is dropped after this. Its descriptor number can then be reused, so no interrupter may keep it.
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
