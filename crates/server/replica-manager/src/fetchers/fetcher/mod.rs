//! One replica fetcher (Kafka's `ReplicaFetcherThread`). It sends a fetch, appends the response and fetches again, all
//! in one task.
//!
//! The fetch offset is the acknowledgement, so only one fetch is in flight.
//!
//! In a *handover*, a fetcher passes partitions to another fetcher of the same leader.

mod append;
mod backoff;
mod exchange;
mod fsync;
mod handover;
mod plan;
mod referrals;
mod throttle;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::{Raiser, Retry};
use foldhash::HashMap;
use parking_lot::Mutex;
use replication::FetchSession;
use tokio::time::Instant;
use types::{Backoff, NodeId};

use self::plan::{Plan, PlannedFetch};
use super::download::DownloadState;
use super::memory::FetchReceiver;
use super::pool::Pool;
use super::scaling::Round;
use super::window::FetchWindow;
use super::{FetcherParts, Followed, Key, Mailbox, Table};
use crate::peers::{Connection, PeerError};

/// The backoff doubles from here. The first connection failure in a row is retried at once.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

/// Fetches partitions from one leader.
pub(super) struct Fetcher {
    parts: Arc<FetcherParts>,
    /// The same, behind a reference count that no other fetcher writes. Each fetch clones this one.
    #[expect(clippy::redundant_allocation, reason = "the outer count is the purpose")]
    own_parts: Arc<Arc<FetcherParts>>,
    leader: NodeId,
    /// What this fetcher shares with the other fetchers and the metadata publisher, such as changes of its partitions.
    mailbox: Arc<Mailbox>,
    partitions: HashMap<Key, Followed>,
    session: FetchSession<Key>,
    /// Partitions that the follower throttle keeps out of the session, and when they are checked again.
    throttled: BTreeSet<Key>,
    throttled_until: Duration,
    /// A download has failed, so the fetcher requests the records from the leader until then.
    direct_until: Duration,
    download: DownloadState,
    /// The response size that the measured rate and round trip time call for.
    window: FetchWindow,
    connection: Option<Connection>,
    receiver: FetchReceiver,
    /// How long a fetch may get no byte after its wait. Each timeout in a row doubles it.
    max_silence: Duration,
    /// The timer for the timeouts of a fetch.
    alarm: Arc<tasks::Alarm>,
    retry: Retry,
    /// The condition of each partition that keeps failing.
    stuck: HashMap<Key, Raiser>,
    /// All fetchers, and the assignment of the partitions to them.
    table: Arc<Mutex<Table>>,
    /// Decides from the measured rounds how many fetchers run, unless that number is fixed.
    pool: Arc<Pool>,
    /// The version of the pool at which this fetcher last looked for partitions to hand over.
    pool_version: u64,
    /// Around a handover, a fetcher without partitions keeps its connection until then.
    linger_until: Duration,
    /// A new session counts for the leader's lease only from its second fetch on, so the first must not be parked.
    is_after_handover: bool,
    has_warned_of_handover: bool,
    /// The next fetch measures the round trip time, so the leader must not park it.
    is_probe: bool,
    /// When the last fetch was sent.
    sent_at: Option<Instant>,
}

impl Fetcher {
    /// Fetches for as long as the broker runs.
    pub(super) async fn run(mut self) {
        // The failure detector waits until the other brokers have reached this one, or have had the time to report that
        // they cannot. A replica that joined an ISR earlier could be elected although it is unreachable.
        self.parts.detector.introduced().await;
        loop {
            // The fetcher gives away the partitions that belong to other fetchers, and takes its new ones. It publishes
            // whether it is connected, because only then can it take over partitions.
            self.hand_over();
            self.apply_changes();
            self.announce_connection();

            let planned = match self.plan_fetch() {
                Plan::Fetch(planned) => planned,
                // Another fetcher waits to hand over partitions, and this one has none that would make it connect.
                Plan::Wait(_) if self.must_connect_for_handover() => {
                    // Boxed, because connecting is rare and its future is large.
                    Box::pin(self.connect_for_handover()).await;
                    continue;
                }
                // No partition can be fetched now. This sleeps until the partitions change, or until one that backs off
                // or is throttled is due.
                Plan::Wait(next_retry) => {
                    self.wait_for_partitions(next_retry).await;
                    continue;
                }
            };

            let result = self.fetch(planned).await;
            if result.is_err() {
                self.connection = None;
                self.announce_connection();
                self.is_probe = false;
                // The next connection may take another route.
                self.window = FetchWindow::default();
            }
            // The response has been dropped, so this releases its memory reservation, and a buffer that is too large.
            self.receiver.finish(self.connection.as_mut());

            match result {
                Ok(()) => self.retry.succeeded(),
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Runs one round: fsync, request, download and append. A step that returns `None` has outdated the fetch, and the
    /// loop plans another one.
    async fn fetch(&mut self, planned: PlannedFetch) -> Result<(), PeerError> {
        // Rounds are measured only if the number of fetchers follows the load.
        let began = self.pool.is_adaptive().then(tasks::now);
        let Some(flushed) = self.fsync_if_required(planned).await else { return Ok(()) };

        // The request's fetch offsets acknowledge the records of the previous response.
        let Some(response) = self.exchange(flushed).await? else { return Ok(()) };
        // For a diskless partition, the response may refer to WAL objects instead of carrying the records.
        let downloaded = self.download_referrals(response).await;

        let appended = self.append_partitions(downloaded).await?;
        self.finish_response(appended);

        self.is_after_handover = false;
        let round = began.and_then(|began| self.finished_round(began));
        // The pool decides from the measurements whether the next fetch is a probe of the round trip time.
        self.is_probe =
            round.is_some_and(|round| self.pool.note_round(self.leader, &round, self.parts.clock.monotonic()));
        Ok(())
    }

    /// The measurements of the fetch that has just ended; `None` if the time of the request or response is unknown.
    fn finished_round(&self, began: Instant) -> Option<Round> {
        let wait = self.receiver.first_byte_at?.saturating_duration_since(self.sent_at?);
        let bytes = self.window.last_response_bytes();
        Some(Round {
            wait,
            work: tasks::now().saturating_duration_since(began).saturating_sub(wait),
            bytes,
            // Without records, the replica is throttled or stuck, and more fetchers would not help.
            is_behind: bytes > 0 && self.mailbox.max_lag.load(Ordering::Relaxed) > 0,
            is_probe: self.is_probe,
        })
    }

    pub(super) fn new(
        parts: Arc<FetcherParts>,
        leader: NodeId,
        mailbox: Arc<Mailbox>,
        table: Arc<Mutex<Table>>,
        pool: Arc<Pool>,
    ) -> Fetcher {
        Fetcher {
            max_silence: parts.options.max_silence,
            own_parts: Arc::new(parts.clone()),
            receiver: FetchReceiver::new(parts.options.memory.clone()),
            retry: parts.conditions.retry(Backoff::new(FIRST_BACKOFF, parts.options.max_backoff)),
            stuck: HashMap::default(),
            parts,
            leader,
            mailbox,
            partitions: HashMap::default(),
            session: FetchSession::default(),
            throttled: BTreeSet::new(),
            throttled_until: Duration::ZERO,
            direct_until: Duration::ZERO,
            download: DownloadState::default(),
            window: FetchWindow::default(),
            connection: None,
            alarm: Arc::default(),
            table,
            pool,
            pool_version: 0,
            linger_until: Duration::ZERO,
            is_after_handover: false,
            has_warned_of_handover: false,
            is_probe: false,
            sent_at: None,
        }
    }
}
