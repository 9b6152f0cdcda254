//! What waits to be sent on a connection: bytes leave in vectored writes, file slices by `sendfile` or, through TLS, as bytes.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use runtime::{FileSlice, socket};
use tokio::task::JoinHandle;

use crate::Segment;
use crate::read_ahead::ReadAhead;
use crate::transport::{Transport, poll_send_slice};

/// Pieces in one vectored write.
const MAX_PIECES: usize = 64;
/// Bytes of a file sent per system call: other connections get their turn in between.
const MAX_SLICE: u32 = 4 * 1024 * 1024;
/// Bytes of a file that are read at once to be encrypted: four records of TLS, which with their heads and tags still fit the 64 KiB that the
/// kernel sends as one piece.
const MAX_COPY: u32 = 63 * 1024;

#[derive(Default)]
pub(crate) struct Outbox {
    segments: VecDeque<Segment>,
    bytes: usize,
    /// Of these, those in memory; the others are in files.
    memory: usize,
    /// What is out of the bytes at the front: they are freed as a whole.
    begun: usize,
    /// Bytes that were ever taken from here.
    taken: u64,
    /// Bytes of the file slice at the front that are out already.
    sent: u32,
    /// The slice at the front is known to be in memory.
    warm: bool,
    /// A slice that is being brought into memory on a thread that may wait for the disk.
    warming: Option<JoinHandle<io::Result<()>>>,
    read_ahead: ReadAhead,
}

impl Outbox {
    pub(crate) fn push(&mut self, segment: Segment) {
        let length = segment.length();
        if length > 0 {
            self.bytes += length;
            self.memory += segment.in_memory();
            self.segments.push_back(segment);
        }
    }

    /// Bytes that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of memory that wait.
    pub(crate) fn memory(&self) -> usize {
        self.memory + self.begun + self.segments.len() * size_of::<Segment>()
    }

    /// Bytes that the other side has taken so far.
    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }

    /// Sends until everything is out (`Ready(Ok(()))`) or the socket takes no more (`Pending`).
    pub(crate) fn poll_send(&mut self, stream: &mut Transport, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.segments.front() {
                None => {
                    self.segments.shrink_to(MAX_PIECES / 4);
                    return stream.poll_flush(context);
                }
                Some(Segment::Bytes(_)) => ready!(self.poll_send_bytes(stream, context))?,
                Some(Segment::File(slice)) => {
                    let slice = slice.clone();
                    ready!(self.poll_send_file(&slice, stream, context))?;
                }
            }
        }
    }

    fn poll_send_bytes(&mut self, stream: &mut Transport, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pieces = [IoSlice::new(&[]); MAX_PIECES];
        let mut count = 0;
        for segment in self.segments.iter().take(MAX_PIECES) {
            let Segment::Bytes(bytes) = segment else { break };
            pieces[count] = IoSlice::new(bytes);
            count += 1;
        }
        let written = ready!(stream.poll_write(context, &pieces[..count]))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.bytes -= written;
        self.memory -= written;
        self.taken += written as u64;
        let mut left = written;
        while left > 0 {
            let Some(Segment::Bytes(bytes)) = self.segments.front_mut() else { break };
            let done = left.min(bytes.len());
            left -= done;
            if done == bytes.len() {
                self.segments.pop_front();
                self.begun = 0;
            } else {
                bytes.advance(done);
                self.begun += done;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send_file(
        &mut self,
        slice: &FileSlice,
        stream: &mut Transport,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_warm(slice, context))?;
        match stream.plain() {
            Some(socket) => {
                let end = slice.length.min(self.sent.saturating_add(MAX_SLICE));
                let part = FileSlice { length: end, bytes: None, ..slice.clone() };
                let sent = ready!(poll_send_slice(socket, context, &part, self.sent))?;
                self.sent += sent as u32;
                self.bytes -= sent;
                self.taken += sent as u64;
            }
            None => {
                // The piece that was read goes before the rest of the slice. Its bytes were counted with the slice.
                let piece = slice.read_part(self.sent, MAX_COPY)?;
                self.sent += piece.len() as u32;
                self.memory += piece.len();
                let is_last = self.sent == slice.length;
                if is_last {
                    self.finish_slice();
                }
                self.segments.push_front(Segment::Bytes(piece));
                return Poll::Ready(Ok(()));
            }
        }
        if self.sent == slice.length {
            self.finish_slice();
        }
        Poll::Ready(Ok(()))
    }

    fn finish_slice(&mut self) {
        self.segments.pop_front();
        self.sent = 0;
        self.warm = false;
    }

    /// Ready when sending the slice will not wait for the disk.
    fn poll_warm(&mut self, slice: &FileSlice, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.warm {
            return Poll::Ready(Ok(()));
        }
        if let Some(warming) = &mut self.warming {
            let done = ready!(Pin::new(warming).poll(context));
            self.warming = None;
            self.warm = true;
            return Poll::Ready(done.unwrap_or_else(|_| Err(io::Error::other("the read-ahead was cancelled"))));
        }
        self.read_ahead.follow(slice);
        if socket::is_cached(slice) {
            self.warm = true;
            return Poll::Ready(Ok(()));
        }
        let cold = slice.clone();
        self.warming = Some(tokio::task::spawn_blocking(move || socket::read_ahead(&cold)));
        self.poll_warm(slice, context)
    }
}
