//! Notices that the reader of a pipe has left, as `head` does. The pipe has then taken records that nobody has used.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// After each of the first writes, the reader gets this long to leave. Waiting after all of them would slow a long read.
const GRACE: Duration = Duration::from_millis(100);
const WRITES_WITH_GRACE: u32 = 5;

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

    pub(super) async fn is_closed_after_write(&mut self) -> bool {
        self.writes = self.writes.saturating_add(1);
        let grace = async {
            if self.writes <= WRITES_WITH_GRACE {
                tokio::time::sleep(GRACE).await;
            }
        };
        tokio::select! {
            biased;
            ready = self.end.ready(Interest::ERROR) => ready.is_ok_and(|it| it.is_error()),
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
