//! Notices that the reader of a pipe has exited, as `head` does. The pipe then holds records that were never read.
//!
//! The first records are written one at a time, so a reader that wants only those is not given more.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// The number of records that are written alone. It is the default of `head`.
const SINGLE_WRITES: u32 = 10;
/// The number of batches after them. Waiting after all writes would slow a long read.
const FIRST_BATCHES: u32 = 3;
/// How long to wait for the reader to exit after each single record, and after each of the first batches.
const SINGLE_GRACE: Duration = Duration::from_millis(20);
const BATCH_GRACE: Duration = Duration::from_millis(100);

/// The writing end of a pipe.
pub(super) struct Pipe {
    end: Sender,
    writes: u32,
}

impl Pipe {
    /// `None` if standard output is a terminal or a file. Must be called within a runtime.
    pub(super) fn of_output() -> Option<Pipe> {
        let is_pipe = !terminal::is_displayed() && !terminal::output_is_file();
        is_pipe.then(|| Pipe::new(io::stdout().as_fd().try_clone_to_owned().ok()?))?
    }

    fn new(end: OwnedFd) -> Option<Pipe> {
        // The checked form would make standard output non-blocking.
        Some(Pipe { end: Sender::from_owned_fd_unchecked(end).ok()?, writes: 0 })
    }

    /// Whether the next record is to be written alone.
    pub(super) fn takes_one(&self) -> bool {
        self.writes < SINGLE_WRITES
    }

    /// Counts a write, and returns whether the reader has closed the pipe. After the first writes it gives the reader a
    /// moment to exit, and after later ones it does not wait. The caller needs the result so that it does not commit
    /// the offsets of records that may not have been read.
    pub(super) async fn is_closed_after_write(&mut self) -> bool {
        self.writes = self.writes.saturating_add(1);
        let grace = async {
            if self.writes <= SINGLE_WRITES {
                tokio::time::sleep(SINGLE_GRACE).await;
            } else if self.writes <= SINGLE_WRITES + FIRST_BATCHES {
                tokio::time::sleep(BATCH_GRACE).await;
            }
        };
        // The writing end of a pipe reports an error condition once it has no reader. That is checked first, because
        // `grace` may be ready at once.
        tokio::select! {
            biased;
            ready = self.end.ready(Interest::ERROR) => ready.is_ok_and(|ready| ready.is_error()),
            () = grace => false,
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pipe_is_closed_only_when_its_reader_has_left() {
        let (reader, writer) = io::pipe().unwrap();
        let mut pipe = Pipe::new(writer.into()).unwrap();
        assert!(!pipe.is_closed_after_write().await);
        drop(reader);
        assert!(pipe.is_closed_after_write().await);
    }
}
