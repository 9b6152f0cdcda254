//! `Turn`: how much a connection receives before the others of its thread are served.
//!
//! tokio ends a task's turn after 128 reads and writes, however large they are. For a producer of large batches that is tens of
//! milliseconds, in which its thread serves nobody else and, where the other threads sleep, nobody asks the system what has arrived.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll};

/// Takes about as long as a round trip within a data centre.
const TURN_BYTES: usize = 256 * 1024;

/// What a connection has received since its task was woken.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    received: usize,
}

impl Turn {
    pub(crate) fn note_read(&mut self, bytes: usize) {
        self.received += bytes;
    }

    /// `Pending` when the turn is over. The task is woken again behind all whose sockets are ready.
    pub(crate) fn poll_go_on(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.received < TURN_BYTES { Poll::Ready(()) } else { pin!(tokio::task::yield_now()).poll(context) }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::ready;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn who_always_has_more_to_read_lets_another_socket_be_served() {
        let (mut client, mut server) = UnixStream::pair().unwrap();
        let other = tokio::spawn(async move { server.read_u8().await });
        client.write_u8(1).await.unwrap();
        let mut received = 0;
        let busy = poll_fn(move |context| {
            let mut turn = Turn::default();
            while !other.is_finished() {
                ready!(turn.poll_go_on(context));
                turn.note_read(1024);
                received += 1024;
                assert!(received <= 2 * TURN_BYTES, "the other one still waits");
            }
            Poll::Ready(())
        });
        tokio::spawn(busy).await.unwrap();
    }
}
