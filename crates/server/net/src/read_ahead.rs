//! `ReadAhead`: prefetches log data for consumers that read old records.
//!
//! The kernel reads ahead for sequential access, but a fetch is not sequential: it first reads the end of its slice, to
//! find the last complete batch. Files are therefore divided into windows. When a consumer enters one, another thread
//! reads the next window sequentially.

use std::io;
use std::time::Duration;

use runtime::{FileSlice, socket};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// The size of a window: four fetches of the usual size.
const WINDOW: u32 = 4 * 1024 * 1024;
/// The maximum number of windows that are prefetched at once for one connection.
const MAX_WINDOWS: usize = 2;

/// The maximum number of concurrent loads, each on its own thread. Further loads wait, which bounds the number of
/// threads regardless of the number of consumers.
const MAX_LOADS: usize = 16;
/// After this time a load releases its permit, so that a hung disk does not block the reads from other disks.
const SLOW_LOAD: Duration = Duration::from_secs(1);

static LOADS: Semaphore = Semaphore::const_new(MAX_LOADS);

/// A task that loads a slice into the page cache. Dropping it cancels a load that has not begun.
pub(crate) type Load = AbortOnDropHandle<io::Result<()>>;

/// Reads a slice into the page cache, on a thread that may wait for the disk.
pub(crate) fn load(slice: FileSlice) -> Load {
    AbortOnDropHandle::new(tokio::spawn(run_limited(&LOADS, move || socket::read_ahead(&slice))))
}

/// Runs `read` on a blocking thread, with a permit of `limit` for at most `SLOW_LOAD`.
async fn run_limited(limit: &Semaphore, read: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let permit = limit.acquire().await;
    let mut reading = tokio::task::spawn_blocking(read);
    if let Ok(result) = tokio::time::timeout(SLOW_LOAD, &mut reading).await {
        return result?;
    }

    drop(permit);
    reading.await?
}

/// The windows that are being read for a connection.
#[derive(Default)]
pub(crate) struct ReadAhead(Vec<Load>);

impl ReadAhead {
    /// Called before a slice is sent. Prefetches the next window if the slice enters a new one.
    pub(crate) fn prefetch_after(&mut self, slice: &FileSlice) {
        let Some(position) = next_window(slice.position, slice.length) else { return };
        let window = FileSlice { file: slice.file.clone(), position, length: WINDOW, bytes: None };
        self.0.retain(|reading| !reading.is_finished());
        // Prefetch only if a permit is free, because slices that a client is waiting for have priority.
        if self.0.len() < MAX_WINDOWS && LOADS.available_permits() > 0 && !socket::is_cached(&window) {
            // Errors are ignored here. They occur again, and are reported, when a client fetches these bytes.
            self.0.push(load(window));
        }
    }
}

/// If this range enters a new window, returns the start of the window after it.
fn next_window(position: u64, length: u32) -> Option<u64> {
    let boundary = |position: u64| position.next_multiple_of(WINDOW.into());
    Some(boundary(position + u64::from(length))).filter(|&next| next > boundary(position))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn load_waits_for_a_permit_but_not_for_a_read_that_hangs() {
        static LIMIT: Semaphore = Semaphore::const_new(1);
        let (resume, hang) = std::sync::mpsc::channel();
        let hung = tokio::spawn(run_limited(&LIMIT, move || hang.recv().map_err(io::Error::other)));
        tokio::task::yield_now().await;

        assert_eq!(LIMIT.available_permits(), 0);
        run_limited(&LIMIT, || Ok(())).await.unwrap();
        assert!(!hung.is_finished());

        resume.send(()).unwrap();
        hung.await.unwrap().unwrap();
    }

    #[test]
    fn each_window_is_prefetched_once_for_any_slice_size() {
        for length in [20_000, 1_000_000, 1 << 20, WINDOW] {
            let windows = (0..).step_by(length as usize).filter_map(|position| next_window(position, length));
            assert!(windows.take(9).eq((1..10).map(|number| number * u64::from(WINDOW))), "{length}");
        }
    }
}
