//! One replica fetcher (Kafka's `ReplicaFetcherThread`). It sends a fetch, appends the response and fetches again, all
//! in one task.
//!
//! The fetch offset is the acknowledgement, so only one fetch is in flight.

mod append;
mod backoff;
mod exchange;
mod fsync;
mod plan;
mod referrals;
mod throttle;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conditions::{Raiser, Retry};
use foldhash::HashMap;
use replication::FetchSession;
use types::{Backoff, NodeId};

use self::plan::{Plan, PlannedFetch};
use super::download::DownloadState;
use super::memory::FetchReceiver;
use super::window::FetchWindow;
use super::{FetcherParts, Followed, Key, Mailbox};
use crate::peers::{Connection, PeerError};

/// The backoff doubles from here. The first connection failure in a row is retried at once.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

/// Fetches partitions from one leader.
pub(super) struct Fetcher {
    parts: Arc<FetcherParts>,
    /// The same, behind a reference count that no other fetcher writes.
    #[expect(clippy::redundant_allocation, reason = "the outer count is the purpose")]
    own_parts: Arc<Arc<FetcherParts>>,
    leader: NodeId,
    mailbox: Arc<Mailbox>,
    partitions: HashMap<Key, Followed>,
    session: FetchSession<Key>,
    /// Partitions that the follower throttle keeps out of the session, and when they are checked again.
    throttled: BTreeSet<Key>,
    throttled_until: Duration,
    /// A download has failed, so the fetcher requests the records from the leader until then.
    direct_until: Duration,
    download: DownloadState,
    window: FetchWindow,
    connection: Option<Connection>,
    receiver: FetchReceiver,
    max_silence: Duration,
    alarm: Arc<tasks::Alarm>,
    retry: Retry,
    /// The condition of each partition that keeps failing.
    stuck: HashMap<Key, Raiser>,
}

impl Fetcher {
    pub(super) async fn run(mut self) {
        self.parts.detector.introduced().await;
        loop {
            self.apply_changes();
            let planned = match self.plan_fetch() {
                Plan::Fetch(planned) => planned,
                Plan::Wait(next_retry) => {
                    self.wait_for_partitions(next_retry).await;
                    continue;
                }
            };

            let result = self.fetch(planned).await;
            if result.is_err() {
                self.connection = None;
                // The next connection may take another route.
                self.window = FetchWindow::default();
            }
            self.receiver.finish(self.connection.as_mut());

            match result {
                Ok(()) => self.retry.succeeded(),
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// A step that returns `None` has outdated the fetch, and the loop plans another one.
    async fn fetch(&mut self, planned: PlannedFetch) -> Result<(), PeerError> {
        let Some(flushed) = self.fsync_if_required(planned).await else { return Ok(()) };

        // The request's fetch offsets acknowledge what the previous response brought.
        let Some(response) = self.exchange(flushed).await? else { return Ok(()) };
        let downloaded = self.download_referrals(response).await;

        let appended = self.append_partitions(downloaded).await?;
        self.finish_response(appended);
        Ok(())
    }

    pub(super) fn new(parts: Arc<FetcherParts>, leader: NodeId, mailbox: Arc<Mailbox>) -> Fetcher {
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
        }
    }
}
