//! Writes records to standard output, and reports how many were delivered. A group commits only those.
//!
//! A pipe accepts 64 KiB that its reader may never take, and a reader such as `head` discards what it has read ahead.
//! So a pipe gets one record at a time, and the next one only after the reader has taken it. Only Linux reports the
//! unread bytes to the writer; elsewhere, a pipe always seems empty. A Unix socket counts as a pipe, because Node.js and
//! ksh connect programs with one.

use std::fs::File;
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use terminal::stop::Stop;
use tokio::task::JoinHandle;
use types::Backoff;

/// No event reports that a pipe has become empty, so it is polled.
const PAUSES: Backoff = Backoff::new(Duration::from_micros(10), Duration::from_millis(10));
/// A reader that is waiting takes a record sooner than the shortest sleep ends, so the first checks only yield.
const CHECKS_WITHOUT_PAUSE: u32 = 100;
/// After a stop signal, the reader has this long to take the record that is already in the pipe.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// The progress of a slow reader is reported this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// When a record in a pipe counts as delivered. A file or a terminal has it once it is written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delivery {
    /// When it is written, as in Kafka's tools.
    Written,
    /// When the pipe's reader has read it.
    Read,
}

impl Delivery {
    /// Whether standard output gets one record at a time.
    pub(super) fn is_paced(self) -> io::Result<bool> {
        Ok(self.pipe()?.is_some())
    }

    fn pipe(self) -> io::Result<Option<Pipe>> {
        if self == Delivery::Read { Pipe::of(io::stdout().as_fd().try_clone_to_owned()?) } else { Ok(None) }
    }
}

/// The printed records of one poll.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) text: Vec<u8>,
    /// Where each record ends in `text`.
    ends: Vec<usize>,
}

/// How far a batch has got.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Delivered {
    /// The number of records, from the first on.
    pub(super) count: usize,
    /// The reader has closed the pipe, or has blocked a write beyond a stop signal's grace period.
    pub(super) has_reader_left: bool,
    /// The next record is waiting for the reader.
    pub(super) is_pending: bool,
}

/// A batch that another thread is writing, so that heartbeats continue. Dropping it stops that thread.
pub(super) struct Writing {
    /// Returns whether the reader has left. `None` for an empty batch.
    thread: Option<JoinHandle<io::Result<bool>>>,
    shared: Arc<Shared>,
    is_paced: bool,
}

#[derive(Default)]
struct Shared {
    delivered: AtomicUsize,
    is_cut_short: AtomicBool,
    is_stopping: AtomicBool,
}

impl Batch {
    /// Marks the end of the record that was just appended to `text`.
    pub(super) fn end_record(&mut self) {
        self.ends.push(self.text.len());
    }

    /// Starts to write the records, until the reader leaves or a stop signal arrives.
    pub(super) fn deliver(self, delivery: Delivery) -> io::Result<Writing> {
        let shared = Arc::<Shared>::default();
        let Some(&end) = self.ends.last() else { return Ok(Writing { thread: None, shared, is_paced: false }) };
        let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let pipe = delivery.pipe()?;
        let is_paced = pipe.is_some();
        let progress = shared.clone();
        let thread = tokio::task::spawn_blocking(move || {
            if let Some(pipe) = pipe {
                return self.write_each(&mut output, &pipe, &progress);
            }
            let is_written = write_all(&mut output, &self.text[..end])?;
            progress.delivered.store(if is_written { self.ends.len() } else { 0 }, Ordering::Relaxed);
            Ok(!is_written)
        });
        Ok(Writing { thread: Some(thread), shared, is_paced })
    }

    /// Returns whether the reader has left.
    fn write_each(&self, output: &mut File, pipe: &Pipe, shared: &Shared) -> io::Result<bool> {
        let is_stopping = || shared.is_stopping.load(Ordering::Relaxed);
        // The pipe may still hold a CSV header, with which the first record would be read ahead.
        if !await_empty(pipe, &shared.is_stopping)? {
            return Ok(!is_stopping());
        }
        let mut start = 0;
        for &end in self.ends.iter().take_while(|_| !is_stopping()) {
            if !(write_all(output, &self.text[start..end])? && await_empty(pipe, &shared.is_stopping)?) {
                return Ok(!is_stopping());
            }
            shared.delivered.fetch_add(1, Ordering::Relaxed);
            if shared.is_cut_short.load(Ordering::Relaxed) {
                break;
            }
            start = end;
        }
        Ok(false)
    }
}

impl Writing {
    /// Waits for the end of the batch. With a slow reader of a pipe, it returns earlier, so that the caller can commit
    /// and keep its records. Call it again only while the result is pending.
    pub(super) async fn wait(&mut self, stop: &mut Stop) -> io::Result<Delivered> {
        let Some(thread) = &mut self.thread else { return Ok(Delivered::default()) };
        let has_reader_left = tokio::select! {
            biased;
            has_left = &mut *thread => Some(has_left??),
            () = stop.asked() => {
                self.shared.is_stopping.store(true, Ordering::Relaxed);
                Some(stop.finish(thread).await.unwrap_or(Ok(Ok(true)))??)
            }
            () = tokio::time::sleep(REPORT_INTERVAL), if self.is_paced => None,
        };
        Ok(Delivered {
            count: self.shared.delivered.load(Ordering::Relaxed),
            has_reader_left: has_reader_left == Some(true),
            is_pending: has_reader_left.is_none(),
        })
    }

    /// Makes the pending record the last one.
    pub(super) fn cut_short(&self) {
        self.shared.is_cut_short.store(true, Ordering::Relaxed);
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// An output that reports whether its reader has taken all bytes.
enum Pipe {
    Fifo(File),
    /// A Unix socket, in the type that `unacknowledged_bytes` takes. `SIOCOUTQ` counts its unread bytes.
    Socket(TcpStream),
}

impl Pipe {
    fn of(output: OwnedFd) -> io::Result<Option<Pipe>> {
        let file = File::from(output);
        if file.metadata()?.file_type().is_fifo() {
            return Ok(Some(Pipe::Fifo(file)));
        }
        // Anything but a Unix socket has no such address.
        let socket = UnixStream::from(OwnedFd::from(file));
        Ok(socket.local_addr().is_ok().then(|| Pipe::Socket(OwnedFd::from(socket).into())))
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(match self {
            Pipe::Fifo(file) => rustix::io::ioctl_fionread(file)? == 0,
            // A reader that closes its socket discards the unread bytes, which leaves an error on this end.
            Pipe::Socket(socket) => {
                runtime::socket::unacknowledged_bytes(socket).unwrap_or(0) == 0
                    && !self.await_close(Duration::ZERO)?.contains(PollFlags::ERR)
            }
        })
    }

    /// Returns no event if the pipe still has a reader after `timeout`.
    fn await_close(&self, timeout: Duration) -> io::Result<PollFlags> {
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let end = match self {
            Pipe::Fifo(file) => file.as_fd(),
            Pipe::Socket(socket) => socket.as_fd(),
        };
        let mut events = [PollFd::new(&end, PollFlags::empty())];
        rustix::io::retry_on_intr(|| poll(&mut events, Some(&timeout)))?;
        Ok(events[0].revents())
    }
}

/// Returns false if the reader has closed the pipe.
pub(super) fn write_all(output: &mut impl Write, bytes: &[u8]) -> io::Result<bool> {
    match output.write_all(bytes) {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until the reader has taken all bytes. Returns false if it closes the pipe before, or is too slow for a stop.
fn await_empty(pipe: &Pipe, is_stopping: &AtomicBool) -> io::Result<bool> {
    static NOTED: Once = Once::new();
    for _ in 0..CHECKS_WITHOUT_PAUSE {
        if pipe.is_empty()? {
            return Ok(true);
        }
        std::thread::yield_now();
    }

    let mut pauses = 0;
    let mut waited = Duration::ZERO;
    let mut waited_since_stop = Duration::ZERO;
    while !pipe.is_empty()? {
        pauses += 1;
        let pause = PAUSES.exact_delay(pauses);
        let is_closed = !pipe.await_close(pause)?.is_empty();
        if is_closed || waited_since_stop >= STOP_GRACE {
            return pipe.is_empty();
        }

        waited += pause;
        if is_stopping.load(Ordering::Relaxed) {
            waited_since_stop += pause;
        }
        if waited >= NOTE_AFTER {
            NOTED.call_once(|| {
                terminal::note("waiting for standard output to be read; unread records are not committed")
            });
        }
    }
    Ok(true)
}
