//! `TimeSlice`: a connection's time slice, measured in the bytes that it receives before it yields to other tasks.
//!
//! tokio makes a task yield after 128 reads and writes, regardless of their size. For a producer of large batches that
//! takes tens of milliseconds. Meanwhile its thread serves no other connection, and if the other workers are asleep, no
//! thread polls for I/O events.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll};

/// Receiving this much takes about as long as a round trip within a data centre.
const TIME_SLICE_BYTES: usize = 256 * 1024;

/// The bytes that a connection has received since its task was woken.
#[derive(Debug, Default)]
pub(crate) struct TimeSlice {
    received: usize,
}

impl TimeSlice {
    pub(crate) fn record_read(&mut self, bytes: usize) {
        self.received += bytes;
    }

    /// `Pending` when the time slice is used up. The task runs again after the tasks whose sockets are ready.
    pub(crate) fn poll_continue(&self, context: &mut Context<'_>) -> Poll<()> {
        // The first poll of `yield_now` is always pending, and schedules this task to be woken.
        if self.received < TIME_SLICE_BYTES { Poll::Ready(()) } else { pin!(tokio::task::yield_now()).poll(context) }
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
    async fn busy_connection_yields_to_another_socket() {
        let (mut client, mut server) = UnixStream::pair().unwrap();
        let other = tokio::spawn(async move { server.read_u8().await });
        client.write_u8(1).await.unwrap();
        let mut received = 0;
        let busy = poll_fn(move |context| {
            let mut time_slice = TimeSlice::default();
            while !other.is_finished() {
                ready!(time_slice.poll_continue(context));
                time_slice.record_read(1024);
                received += 1024;
                assert!(received <= 2 * TIME_SLICE_BYTES, "the other task has not run");
            }
            Poll::Ready(())
        });
        tokio::spawn(busy).await.unwrap();
    }
}
