//! `ReadAhead`: who works through old records finds the next ones in memory.
//!
//! The system reads ahead for those who read in order, but a fetch does not: it looks at the far end of its slice first, to find the last
//! whole batch. So files are thought of in windows, and a reader who enters one has the next read for him, in order and on another thread.

use std::io;
use std::time::Duration;

use runtime::{FileSlice, socket};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// Four fetches of the usual size.
const WINDOW: u32 = 4 * 1024 * 1024;
/// Windows that are read for one connection at a time.
const AT_ONCE: usize = 2;

/// The loads that run at once, each on a thread. Further ones wait, so many consumers do not mean many threads.
const MAX_LOADS: usize = 16;
/// After this time a load no longer counts, so that a disk that hangs does not stop the reads of the others.
const SLOW_LOAD: Duration = Duration::from_secs(1);

static LOADS: Semaphore = Semaphore::const_new(MAX_LOADS);

/// A slice on its way into the page cache. Dropping it cancels a load that has not begun.
pub(crate) type Load = AbortOnDropHandle<io::Result<()>>;

/// Reads a slice into the page cache, on a thread that may wait for the disk.
pub(crate) fn load(slice: FileSlice) -> Load {
    AbortOnDropHandle::new(tokio::spawn(run_limited(&LOADS, move || socket::read_ahead(&slice))))
}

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
    /// This slice is about to be sent.
    pub(crate) fn follow(&mut self, slice: &FileSlice) {
        let Some(position) = next_window(slice.position, slice.length) else { return };
        let window = FileSlice { file: slice.file.clone(), position, length: WINDOW, bytes: None };
        self.0.retain(|reading| !reading.is_finished());
        // Slices that a client waits for go first.
        if self.0.len() < AT_ONCE && LOADS.available_permits() > 0 && !socket::is_cached(&window) {
            // What fails here fails again when it is asked for, and is told then.
            self.0.push(load(window));
        }
    }
}

/// Where the window begins that lies behind the one which these bytes enter, if they enter one.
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
    fn each_window_is_asked_for_once_whatever_the_size_of_the_slices() {
        for length in [20_000, 1_000_000, 1 << 20, WINDOW] {
            let windows = (0..).step_by(length as usize).filter_map(|position| next_window(position, length));
            assert!(windows.take(9).eq((1..10).map(|number| number * u64::from(WINDOW))), "{length}");
        }
    }
}
