//! Half-open and slow connections, in paused time.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::ready;

use tokio::time::{Instant, Sleep, sleep};
use wire::ApiVersionsRequest;

use super::*;

/// A peer whose responses take this long, and arrive byte by byte for the first part of that time.
#[derive(Clone, Debug, Default)]
struct SlowPeer {
    delay: Duration,
    trickles_for: Duration,
    dials: Arc<AtomicUsize>,
}

struct SlowLink {
    peer: SlowPeer,
    opened: Instant,
    response: Option<(Pin<Box<Sleep>>, Bytes)>,
}

impl Transport for SlowPeer {
    fn dial<'a>(&'a self, _: Role, _: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        self.dials.fetch_add(1, Ordering::Relaxed);
        let link = Box::new(SlowLink { peer: self.clone(), opened: Instant::now(), response: None });
        Box::pin(std::future::ready(Ok(Dialed { link, api_versions: ApiVersionsResponse::default(), lifetime: None })))
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}
}

impl Link for SlowLink {
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>> {
        // The correlation id, no error and no APIs.
        let response = frame[8..12].iter().copied().chain([0; 6]).collect();
        self.response = Some((Box::pin(sleep(self.peer.delay)), response));
        Box::pin(std::future::ready(Ok(())))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>> {
        let Some((delay, _)) = &mut self.response else { return Poll::Pending };
        ready!(delay.as_mut().poll(context));
        Poll::Ready(Ok(self.response.take().unwrap().1))
    }

    fn partial_bytes(&self) -> usize {
        self.opened.elapsed().min(self.peer.trickles_for).as_secs() as usize
    }
}

fn address() -> Address {
    Address { host: "peer".into(), port: 1 }
}

#[tokio::test(start_paused = true)]
async fn slow_response_fails_only_when_its_bytes_stop() {
    for (seconds, expected) in [(20, None), (10, Some(PeerError::TimedOut)), (0, Some(PeerError::TimedOut))] {
        let (delay, trickles_for) = (Duration::from_secs(20), Duration::from_secs(seconds));
        let peers = Peers::new(1, Arc::new(SlowPeer { delay, trickles_for, ..SlowPeer::default() }), Random::seeded(1));
        let mut connection = peers.connect(Role::Broker, &address()).await.unwrap();
        connection.send(0, &ApiVersionsRequest::default()).await.unwrap();
        let result = connection
            .receive_unless_silent::<ApiVersionsRequest>(0, Duration::from_secs(3), &Default::default())
            .await;
        assert_eq!(result.err(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn pool_replaces_an_idle_connection_that_does_not_respond() {
    for (delay_ms, dials) in [(1, 1), (3_600_000, 2)] {
        let peer = SlowPeer { delay: Duration::from_millis(delay_ms), ..SlowPeer::default() };
        let pool = Pool::new(Peers::new(1, Arc::new(peer.clone()), Random::seeded(1)), Role::Broker, 1);
        for _ in 0..2 {
            pool.release(pool.lease(&address()).await.unwrap());
            sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(peer.dials.load(Ordering::Relaxed), dials);
    }
}
