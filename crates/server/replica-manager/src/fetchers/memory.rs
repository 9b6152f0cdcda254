//! Keeps the responses of all replica fetchers within `vltava.replica.fetch.memory.bytes`.
//!
//! The fetchers that have partitions divide one half equally. Each requests less than its allowance, so it waits for
//! no other fetcher and reuses its buffer. A leader sends at least one batch, however large it is. Such a response
//! stays in the socket until it gets memory from the other half. One that exceeds that half is received alone.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use runtime::{Account, Charge, Permit};
use tasks::Alarm;
use tokio::time::Instant;
use wire::Request;

use crate::peers::{Connection, PeerError};

/// A response of this size never waits, whatever the number of fetchers.
const MIN_ALLOWANCE: usize = 64 * 1024;
/// A response that gets no byte for this long gives up its reservation, so that a silent leader blocks no other.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// The memory that all fetchers of a broker share.
#[derive(Debug)]
pub(super) struct FetchMemory {
    /// All receive buffers.
    buffers: Account,
    /// For responses above their fetcher's allowance. The allowances together are as large.
    oversized: Account,
    /// The fetchers that have partitions.
    active: AtomicUsize,
}

impl FetchMemory {
    pub(super) fn new(buffers: Account) -> Arc<FetchMemory> {
        let oversized = buffers.child("large_replica_fetches", buffers.limit() / 2);
        Arc::new(FetchMemory { buffers, oversized, active: 0.into() })
    }
}

/// Receives one fetcher's responses, and charges their buffer to the accounts.
pub(super) struct FetchReceiver {
    memory: Arc<FetchMemory>,
    is_active: bool,
    /// The largest response since the receive buffer was last freed.
    buffer: Charge,
    reservation: Option<Permit>,
    /// When the last response began to arrive, before it waited for memory.
    pub(super) first_byte_at: Option<Instant>,
}

impl FetchReceiver {
    pub(super) fn new(memory: Arc<FetchMemory>) -> FetchReceiver {
        let buffer = memory.buffers.charge(0);
        FetchReceiver { memory, is_active: false, buffer, reservation: None, first_byte_at: None }
    }

    /// A fetcher without partitions leaves its allowance to the others.
    pub(super) fn set_active(&mut self, is_active: bool) {
        match (std::mem::replace(&mut self.is_active, is_active), is_active) {
            (false, true) => _ = self.memory.active.fetch_add(1, Relaxed),
            (true, false) => _ = self.memory.active.fetch_sub(1, Relaxed),
            _ => {}
        }
    }

    /// The response size that this fetcher may receive without a reservation. The allowances divide one half of the
    /// memory, and `oversized` has the size of the other, equal half.
    fn allowance(&self) -> usize {
        (self.memory.oversized.limit() / self.memory.active.load(Relaxed).max(1)).max(MIN_ALLOWANCE)
    }

    /// The most record bytes to request. The rest of the allowance is for the response's other fields.
    pub(super) fn max_bytes(&self) -> i32 {
        i32::try_from(self.allowance() / 8 * 7).unwrap_or(i32::MAX)
    }

    /// Receives a response once there is memory for it. Fails if no byte arrives for `silence`. A cancelled call can be
    /// repeated. `alarm` is the timer that all waits of the fetcher's task share.
    pub(super) async fn receive<R: Request>(
        &mut self,
        connection: &mut Connection,
        version: i16,
        silence: Duration,
        alarm: &Alarm,
    ) -> Result<R::Response, PeerError> {
        let length = tokio::select! {
            biased;
            length = connection.response_length() => length?,
            () = alarm.at(tasks::now() + silence) => return Err(PeerError::TimedOut),
        };
        self.first_byte_at = Some(tasks::now());
        // A repeated call can already have its reservation.
        if length > self.allowance() && self.reservation.is_none() {
            self.reservation = Some(Box::pin(self.memory.oversized.acquire(length)).await);
        }
        // The connection reuses its receive buffer, so the charge is the size of the largest response since it was
        // freed.
        self.buffer.set(length.max(self.buffer.bytes()));

        // A response that stalls gives up its reservation, so that a silent leader blocks no other fetcher. The call
        // below then continues it without one.
        if self.reservation.is_some() {
            match connection.receive_unless_silent::<R>(version, STALL_TIMEOUT, alarm).await {
                Err(PeerError::TimedOut) => self.reservation = None,
                result => return result,
            }
        }
        connection.receive_unless_silent::<R>(version, silence, alarm).await
    }

    /// Ends a fetch, whose response must have been dropped. Frees a buffer that exceeds the allowance.
    pub(super) fn finish(&mut self, connection: Option<&mut Connection>) {
        if connection.is_none() || self.buffer.bytes() > self.allowance() {
            self.free_buffer(connection);
        }
        self.reservation = None;
    }

    pub(super) fn free_buffer(&mut self, connection: Option<&mut Connection>) {
        if let Some(connection) = connection {
            connection.release_buffer();
        }
        self.buffer.set(0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, ready};

    use bytes::Bytes;
    use config::Settings;
    use tokio::time::{Instant, Sleep, sleep};
    use wire::ApiVersionsRequest;

    use super::*;
    use crate::peers::{Address, Dialed, Link, Peers, Role, Transport};
    use tasks::BoxFuture;

    const MIB: usize = 1 << 20;

    /// A leader whose response has this length, and takes this many milliseconds once it is read.
    #[derive(Clone, Copy, Debug)]
    struct Leader(usize, u64);

    struct LeaderLink {
        leader: Leader,
        response: Bytes,
        transfer: Option<Pin<Box<Sleep>>>,
    }

    impl Transport for Leader {
        fn dial<'a>(&'a self, _: Role, _: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
            let link = Box::new(LeaderLink { leader: *self, response: Bytes::new(), transfer: None });
            Box::pin(std::future::ready(Ok(Dialed { link, api_versions: Default::default(), lifetime: None })))
        }

        fn reconfigure(&self, _: &Arc<Settings>) {}
    }

    impl Link for LeaderLink {
        fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>> {
            // The correlation id, no error and no APIs.
            self.response = frame[8..12].iter().copied().chain([0; 6]).collect();
            Box::pin(std::future::ready(Ok(())))
        }

        fn poll_frame_length(&mut self, _: &mut Context<'_>) -> Poll<Result<usize, PeerError>> {
            Poll::Ready(Ok(self.leader.0))
        }

        fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>> {
            let transfer = self.transfer.get_or_insert_with(|| Box::pin(sleep(Duration::from_millis(self.leader.1))));
            ready!(transfer.as_mut().poll(context));
            Poll::Ready(Ok(self.response.clone()))
        }
    }

    /// Runs one fetch from each leader within 8 MiB. Returns when each ended, in tenths of a second.
    async fn fetch_from(leaders: &[Leader]) -> Vec<u128> {
        let (memory, began) = (FetchMemory::new(Account::new(8 * MIB)), Instant::now());
        let fetch = |leader: &Leader| {
            let mut receiver = FetchReceiver::new(memory.clone());
            receiver.set_active(true);
            let peers = Peers::new(1, Arc::new(*leader), runtime::Random::seeded(1));
            async move {
                let address = Address { host: "leader".into(), port: 1 };
                let mut connection = peers.connect(Role::Broker, &address).await.unwrap();
                connection.send(0, &ApiVersionsRequest::default()).await.unwrap();
                let (silence, alarm) = (Duration::from_secs(3), Alarm::default());
                let received = receiver.receive::<ApiVersionsRequest>(&mut connection, 0, silence, &alarm).await;
                receiver.finish(received.is_ok().then_some(&mut connection));
                began.elapsed().as_millis() / 100
            }
        };
        let ended = tasks::join_all(leaders.iter().map(fetch).collect::<Vec<_>>()).await;
        assert!(memory.buffers.used() <= 4 * MIB && memory.oversized.used() == 0);
        ended
    }

    #[tokio::test(start_paused = true)]
    async fn large_responses_wait_for_memory_and_those_within_the_allowance_do_not() {
        let leaders = [Leader(3 * MIB, 100), Leader(20 * MIB, 100), Leader(2 * MIB, 100), Leader(MIB, 100)];
        assert_eq!(fetch_from(&leaders).await, [1, 2, 3, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_leader_delays_another_only_briefly() {
        assert_eq!(fetch_from(&[Leader(3 * MIB, 3_600_000), Leader(3 * MIB, 100)]).await, [35, 6]);
    }

    #[test]
    fn active_fetchers_divide_half_of_the_memory() {
        let memory = FetchMemory::new(Account::new(16 * MIB));
        let mut fetchers: Vec<_> = (0..8).map(|_| FetchReceiver::new(memory.clone())).collect();
        fetchers.iter_mut().for_each(|it| it.set_active(true));
        assert_eq!(fetchers[0].max_bytes(), 7 << 17);
        fetchers[1..].iter_mut().for_each(|it| it.set_active(false));
        assert_eq!(fetchers[0].max_bytes(), 7 << 20);
    }
}
