//! Writes records to standard output, and reports how many were delivered. A group commits only those.
//!
//! A pipe accepts 64 KiB that its reader may never take, and a reader such as `head` discards what it has read ahead.
//! So a pipe gets one record at a time, and the next one only after the reader has taken it. Only Linux reports the
//! unread bytes to the writer; elsewhere, a pipe always seems empty.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use terminal::stop::Stop;
use types::Backoff;

/// No event reports that a pipe has become empty, so it is polled.
const PAUSES: Backoff = Backoff::new(Duration::from_micros(10), Duration::from_millis(10));
/// A reader that is waiting takes a record sooner than the shortest sleep ends, so the first checks only yield.
const CHECKS_WITHOUT_PAUSE: u32 = 100;
/// After a stop signal, the reader has this long to take the record that is already in the pipe.
const STOP_GRACE: Duration = Duration::from_secs(1);
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// When a record in a pipe counts as delivered. A file or a terminal has it once it is written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delivery {
    /// When it is written, as in Kafka's tools.
    Written,
    /// When the pipe's reader has read it.
    Read,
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
}

impl Batch {
    /// Marks the end of the record that was just appended to `text`.
    pub(super) fn end_record(&mut self) {
        self.ends.push(self.text.len());
    }

    /// Writes the records until the reader leaves or a stop signal arrives. The write blocks another thread, so
    /// heartbeats continue.
    pub(super) async fn deliver(self, delivery: Delivery, stop: &mut Stop) -> io::Result<Delivered> {
        if self.ends.is_empty() {
            return Ok(Delivered::default());
        }
        let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let seen = is_stopping.clone();
        let mut writing = tokio::task::spawn_blocking(move || self.write(output, delivery, &seen));
        tokio::select! {
            biased;
            delivered = &mut writing => return delivered?,
            () = stop.asked() => is_stopping.store(true, Ordering::Relaxed),
        }
        stop.finish(writing).await.unwrap_or(Ok(Ok(Delivered { count: 0, has_reader_left: true })))?
    }

    fn write(&self, mut output: File, delivery: Delivery, is_stopping: &AtomicBool) -> io::Result<Delivered> {
        if delivery == Delivery::Written || !output.metadata()?.file_type().is_fifo() {
            let is_written = write_all(&mut output, &self.text[..self.ends.last().copied().unwrap_or(0)])?;
            return Ok(Delivered { count: if is_written { self.ends.len() } else { 0 }, has_reader_left: !is_written });
        }

        let mut count = 0;
        let mut start = 0;
        // The pipe may still hold a CSV header, with which the first record would be read ahead.
        let mut is_taken = await_empty(&output, is_stopping)?;
        while is_taken && count < self.ends.len() && !is_stopping.load(Ordering::Relaxed) {
            let end = self.ends[count];
            is_taken = write_all(&mut output, &self.text[start..end])? && await_empty(&output, is_stopping)?;
            count += usize::from(is_taken);
            start = end;
        }
        Ok(Delivered { count, has_reader_left: !is_taken && !is_stopping.load(Ordering::Relaxed) })
    }
}

/// Returns false if the reader has closed the pipe.
pub(super) fn write_all(output: &mut impl Write, bytes: &[u8]) -> io::Result<bool> {
    match output.write_all(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until the reader has taken all bytes. Returns false if it closes the pipe before, or is too slow for a stop.
fn await_empty(pipe: &File, is_stopping: &AtomicBool) -> io::Result<bool> {
    static NOTED: Once = Once::new();
    let is_empty = || Ok::<_, io::Error>(rustix::io::ioctl_fionread(pipe)? == 0);
    for _ in 0..CHECKS_WITHOUT_PAUSE {
        if is_empty()? {
            return Ok(true);
        }
        std::thread::yield_now();
    }

    let mut pauses = 0;
    let mut waited = Duration::ZERO;
    let mut waited_since_stop = Duration::ZERO;
    while !is_empty()? {
        pauses += 1;
        let pause = PAUSES.exact_delay(pauses);
        let timeout = Timespec::try_from(pause).map_err(io::Error::other)?;
        // Without any requested event, the poll ends early only if the pipe has no reader.
        let mut events = [PollFd::new(pipe, PollFlags::empty())];
        let is_closed = rustix::io::retry_on_intr(|| poll(&mut events, Some(&timeout)))? > 0;
        if is_closed || waited_since_stop >= STOP_GRACE {
            return is_empty();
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
