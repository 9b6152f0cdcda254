//! `Outbox`: the response segments that wait to be sent on a connection.
//!
//! Bytes and small file slices are gathered into one vectored write. Large slices are sent with `sendfile`, or in
//! chunks with TLS. Copied file data passes through a thread-local buffer, and any bytes that the socket does not
//! accept are read again later.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use runtime::{File, FileSlice, socket};

use crate::ResponsePart;
use crate::read_ahead::{Load, ReadAhead, load};
use crate::transport::{Transport, poll_write_with};

/// The maximum number of pieces in one vectored write (`IOV_MAX`).
const MAX_PIECES: usize = 1024;
/// An empty outbox keeps capacity for this many segments.
const KEPT_SEGMENTS: usize = 16;
/// The maximum number of file bytes per system call, so that other connections can run between the calls.
const MAX_SLICE: u32 = 4 * 1024 * 1024;
/// Bytes that are encrypted at once: four TLS records, which with their headers and tags still fit the 64 KiB that the
/// kernel sends as one unit.
const MAX_TLS_WRITE: usize = 63 * 1024;
/// A slice up to this size is copied even on a plaintext connection. That takes one system call, and `sendfile` takes
/// three with the cache check and the header.
const MAX_COPIED_SLICE: u32 = 32 * 1024;
/// The size of the buffer for the file data of one write.
const SCRATCH_BYTES: usize = 256 * 1024;
/// File data starts in the middle of a page. rustls copies it to five bytes past a page boundary, and AMD's Zen 3 is
/// twenty times slower when a copy's target is a few bytes further into its page than its source.
const SCRATCH_START: usize = 2048;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
pub(crate) struct Outbox {
    segments: VecDeque<ResponsePart>,
    bytes: usize,
    /// The length of the segments that are in memory. Each is freed as a whole.
    memory: usize,
    /// The number of file slices among the segments.
    slices: usize,
    cursor: Cursor,
    /// Loads the slice at the front on a thread that may wait for the disk.
    pending_load: Option<Load>,
    /// Whether `TCP_CORK` is set. It is true only during [`Outbox::poll_send`].
    is_corked: bool,
}

/// The send progress. Positions count all bytes of the connection.
#[derive(Default)]
struct Cursor {
    /// The position of the next byte to send.
    total_sent: u64,
    /// Bytes of the front segment that are sent.
    sent: usize,
    /// The end of the last slice that is known to be in the page cache.
    cached_end: u64,
    /// The end of the last slice that the read-ahead has seen.
    read_ahead_end: u64,
    read_ahead: ReadAhead,
}

/// What follows the gathered pieces.
enum Next<'s> {
    /// Nothing, or segments that do not fit into this write.
    Other,
    /// A cached slice for `sendfile`.
    Sendfile(&'s FileSlice),
    /// A slice that must be loaded first.
    Cold(&'s FileSlice),
}

impl Cursor {
    /// Collects the pieces of the next vectored write from `segments`, each of which is bytes in memory or a slice of a
    /// file. File data that is copied goes into `scratch`. It never waits for a slice that is not in the page cache.
    /// The second result says what has stopped the collection.
    fn gather<'s>(
        &mut self,
        segments: &'s VecDeque<ResponsePart>,
        is_tls: bool,
        mut scratch: &'s mut [u8],
    ) -> io::Result<(Vec<IoSlice<'s>>, Next<'s>)> {
        let mut pieces = Vec::with_capacity(segments.len().min(MAX_PIECES));
        // `skip` is the part of the front segment that is already sent, and `end` the position after the current
        // segment.
        let mut skip = self.sent;
        let mut end = self.total_sent;
        let mut capacity = if is_tls { MAX_TLS_WRITE } else { MAX_SLICE as usize };

        for segment in segments.iter().take(MAX_PIECES) {
            let unsent = segment.length() - skip;
            let length = unsent.min(capacity);
            end += unsent as u64;

            let piece: &[u8] = match segment {
                // A file slice has `bytes` if its content is already in memory.
                ResponsePart::Bytes(bytes) | ResponsePart::File(FileSlice { bytes: Some(bytes), .. }) => {
                    &bytes[skip..][..length]
                }
                ResponsePart::File(slice) => {
                    // The read-ahead starts to load the part of the file that follows the slice. A slice may take
                    // several writes, but the read-ahead must see it only once.
                    if self.read_ahead_end < end {
                        self.read_ahead_end = end;
                        self.read_ahead.prefetch_after(slice);
                    }

                    // A slice that was loaded or checked earlier is not checked again.
                    let is_cached = self.cached_end == end;
                    if !is_tls && slice.length > MAX_COPIED_SLICE {
                        if !is_cached && !socket::is_cached(slice) {
                            return Ok((pieces, Next::Cold(slice)));
                        }
                        self.cached_end = end;
                        return Ok((pieces, Next::Sendfile(slice)));
                    }

                    // If the scratch buffer is used up, the slice waits for the next write.
                    let Some(part) = scratch.split_off_mut(..length) else { break };
                    let position = slice.position + skip as u64;
                    if is_cached {
                        slice.file.read_exact_at(part, position)?;
                    } else if !slice.file.read_exact_if_cached_at(part, position).unwrap_or(false) {
                        // A read error is ignored here. It recurs when the slice is loaded, after the earlier responses
                        // are sent.
                        return Ok((pieces, Next::Cold(slice)));
                    }
                    part
                }
            };

            pieces.push(IoSlice::new(piece));
            skip = 0;
            capacity -= length;
            if capacity == 0 {
                break;
            }
        }
        Ok((pieces, Next::Other))
    }
}

impl Outbox {
    #[inline]
    pub(crate) fn push(&mut self, segment: ResponsePart) {
        let length = segment.length();
        if length > 0 {
            self.bytes += length;
            self.memory += segment.in_memory();
            self.slices += usize::from(matches!(segment, ResponsePart::File(_)));
            self.segments.push_back(segment);
        }
    }

    /// The number of unsent bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that the unsent segments take.
    pub(crate) fn memory(&self) -> usize {
        self.memory + self.segments.len() * size_of::<ResponsePart>()
    }

    /// Whether an unsent segment keeps a file open.
    pub(crate) fn has_files(&self) -> bool {
        self.slices > 0
    }

    /// Whether the next segment is still being read from the disk.
    pub(crate) fn is_loading(&self) -> bool {
        self.pending_load.is_some()
    }

    /// The files that the unsent segments keep open.
    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        self.segments.iter().filter_map(|segment| match segment {
            ResponsePart::File(slice) => Some(&slice.file),
            ResponsePart::Bytes(_) => None,
        })
    }

    /// The bytes that the socket has accepted since the connection was opened.
    pub(crate) fn total_sent(&self) -> u64 {
        self.cursor.total_sent
    }

    /// Sends until the outbox is empty (`Ready(Ok(()))`) or the socket is full (`Pending`).
    pub(crate) fn poll_send(&mut self, stream: &mut Transport, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = self.poll_send_segments(stream, context);

        // Uncork even before waiting. Otherwise the kernel would delay the last bytes by 200 ms.
        if std::mem::take(&mut self.is_corked)
            && let Some(plain) = stream.plain()
        {
            socket::set_cork(plain, false)?;
        }
        sent
    }

    /// The loop of `poll_send`. It may leave the socket corked.
    fn poll_send_segments(&mut self, stream: &mut Transport, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(front) = self.segments.front() {
            if let Some(pending_load) = &mut self.pending_load {
                let done = ready!(Pin::new(pending_load).poll(context));
                self.pending_load = None;
                done.unwrap_or_else(|_| Err(io::Error::other("the read-ahead was cancelled")))?;
                // The load has brought the slice at the front into the page cache.
                self.cursor.cached_end = self.cursor.total_sent + (front.length() - self.cursor.sent) as u64;
            }

            // A single segment in memory, the usual case, needs no gathering. Only file slices need the scratch buffer.
            let written = ready!(match front {
                ResponsePart::Bytes(bytes) if self.segments.len() == 1 => {
                    stream.poll_write(context, &[IoSlice::new(&bytes[self.cursor.sent..])])
                }
                _ if self.slices == 0 => self.poll_write(stream, &mut [], context),
                _ => SCRATCH.with_borrow_mut(|scratch| {
                    scratch.resize(SCRATCH_BYTES, 0);
                    self.poll_write(stream, &mut scratch[SCRATCH_START..], context)
                }),
            })?;
            // Zero bytes are expected only if a load has been started instead of a write.
            if written == 0 && self.pending_load.is_none() {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }

        self.segments.shrink_to(KEPT_SEGMENTS);
        stream.poll_flush(context)
    }

    /// Writes once, and returns the number of bytes. It returns 0 if it starts to load the slice at the front instead.
    fn poll_write(
        &mut self,
        stream: &mut Transport,
        scratch: &mut [u8],
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(stream.poll_write_ready(context))?;
        let (pieces, next) = self.cursor.gather(&self.segments, stream.plain().is_none(), scratch)?;

        match (next, stream.plain()) {
            (Next::Cold(slice), _) if pieces.is_empty() => {
                self.pending_load = Some(load(slice.clone()));
                Poll::Ready(Ok(0))
            }
            (Next::Sendfile(slice), Some(plain)) if pieces.is_empty() => {
                // A response continues after its records. In a separate packet, those trailing bytes would wake the
                // client a second time.
                if !self.is_corked && self.segments.len() > 1 {
                    self.is_corked = socket::set_cork(plain, true).is_ok();
                }

                let sent = self.cursor.sent as u32;
                let part = FileSlice { length: slice.length.min(sent.saturating_add(MAX_SLICE)), ..slice.clone() };
                poll_write_with(plain, context, || socket::try_send_slice(plain, &part, sent))
            }
            (Next::Sendfile(_), Some(plain)) => {
                // The bytes before the slice are sent with `MSG_MORE`, so that they can share a packet with it.
                poll_write_with(plain, context, || socket::try_send_more(plain, &pieces))
            }
            // A cold slice after these pieces is loaded only once they are sent, and it is at the front.
            _ => stream.poll_write(context, &pieces),
        }
    }

    /// Accounts for written bytes, and drops the segments that are completely sent.
    fn advance(&mut self, written: usize) {
        debug_assert!(written <= self.bytes, "the socket takes only what is queued");
        self.bytes -= written;
        self.cursor.total_sent += written as u64;
        self.cursor.sent += written;

        while let Some(segment) = self.segments.pop_front_if(|front| front.length() <= self.cursor.sent) {
            self.cursor.sent -= segment.length();
            self.memory -= segment.in_memory();
            self.slices -= usize::from(matches!(segment, ResponsePart::File(_)));
        }
    }
}

#[cfg(test)]
mod tests;
