//! `ReadAhead`: who works through old records finds the next ones in memory.
//!
//! The system reads ahead for those who read in order, but a fetch does not: it looks at the far end of its slice first, to find the last
//! whole batch. So files are thought of in windows, and a reader who enters one has the next read for him, in order and on another thread.

use runtime::{FileSlice, socket};
use tokio::task::JoinHandle;

/// Four fetches of the usual size.
const WINDOW: u32 = 4 * 1024 * 1024;
/// Windows that are read for one connection at a time.
const AT_ONCE: usize = 2;

/// The windows that are being read for a connection.
#[derive(Default)]
pub(crate) struct ReadAhead(Vec<JoinHandle<()>>);

impl ReadAhead {
    /// This slice is about to be sent.
    pub(crate) fn follow(&mut self, slice: &FileSlice) {
        let Some(position) = next_window(slice.position, slice.length) else { return };
        let window = FileSlice { file: slice.file.clone(), position, length: WINDOW, bytes: None };
        self.0.retain(|reading| !reading.is_finished());
        if self.0.len() < AT_ONCE && !socket::is_cached(&window) {
            // What fails here fails again when it is asked for, and is told then.
            self.0.push(tokio::task::spawn_blocking(move || drop(socket::read_ahead(&window))));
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

    #[test]
    fn each_window_is_asked_for_once_whatever_the_size_of_the_slices() {
        for length in [20_000, 1_000_000, 1 << 20, WINDOW] {
            let windows = (0..).step_by(length as usize).filter_map(|position| next_window(position, length));
            assert!(windows.take(9).eq((1..10).map(|number| number * u64::from(WINDOW))), "{length}");
        }
    }
}
