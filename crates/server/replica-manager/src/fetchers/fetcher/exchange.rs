//! Step 3 of a fetcher: sends the fetch to the leader, and waits for the response.

use std::time::Duration;

use types::ErrorCode;
use wire::{Api, ApiVersionsRequest, FetchRequest, FetchResponse};

use super::Fetcher;
use super::fsync::Flushed;
use super::plan::PlannedFetch;
use crate::fetchers::{Mailbox, messages};
use crate::peers::{Address, PeerError, Role};

/// When a response is this late, the failure detector checks whether the leader can be reached.
const CHECK_AFTER: Duration = Duration::from_millis(500);

/// A response that continues the fetch session. Its partitions can still have errors.
pub(super) struct Accepted(pub(super) FetchResponse);

impl Fetcher {
    /// Sends the fetch and updates the session from the response. Returns `None` if the fetch was abandoned for new
    /// partitions, or if the leader has lost the session. `Flushed` is a planned fetch whose offsets may be
    /// acknowledged to the leader.
    pub(super) async fn exchange(&mut self, flushed: Flushed) -> Result<Option<Accepted>, PeerError> {
        let Flushed(planned) = flushed;
        let Some(response) = self.request_with_timeout(&planned).await? else {
            // The response to an abandoned fetch could still arrive, so the connection cannot be used again.
            self.connection = None;
            return Ok(None);
        };

        let is_incremental = planned.content.session_epoch != 0;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                self.session.accepted(response.session_id);
                Ok(Some(Accepted(response)))
            }
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch if is_incremental => {
                // The next fetch is a full one, which starts a new session.
                self.session.reset();
                Ok(None)
            }
            code => Err(PeerError::Unreachable(format!("the leader returned {code}"))),
        }
    }

    /// Reports a late response to the failure detector, and gives up after `replica.socket.timeout.ms`.
    async fn request_with_timeout(&mut self, planned: &PlannedFetch) -> Result<Option<FetchResponse>, PeerError> {
        // The clones free `self` for `request`. `own_parts` has a reference count that no other fetcher writes.
        let parts = self.own_parts.clone();
        let alarm = self.alarm.clone();
        let leader = self.leader;
        let socket_timeout = parts.options.socket_timeout;
        // The leader may park the fetch until then, so the response is late only from then on.
        let due = tasks::now() + planned.max_wait;

        let overdue = async {
            alarm.at(due + CHECK_AFTER.min(socket_timeout)).await;
            parts.detector.check(leader);
            tasks::sleep_until(due + socket_timeout).await;
        };
        let response = tokio::select! {
            biased;
            response = self.request(planned) => response?,
            () = overdue => return Err(PeerError::TimedOut),
        };
        let Some(response) = response else { return Ok(None) };

        let delay = tasks::now().saturating_duration_since(due);
        // This ends the check that `overdue` has started: the leader has responded after all.
        if delay >= CHECK_AFTER {
            parts.detector.reached(leader);
        }
        // Timeouts double the tolerated silence, and a timely response restores the configured value.
        if delay < parts.options.max_silence {
            self.max_silence = parts.options.max_silence;
        }
        Ok(Some(response))
    }

    /// Connects if necessary, sends the planned fetch, and receives its response. Returns `None` if the fetch was
    /// abandoned because new partitions have arrived, which must not wait while the leader parks it.
    async fn request(&mut self, planned: &PlannedFetch) -> Result<Option<FetchResponse>, PeerError> {
        // A connection whose SASL session is about to expire is replaced, but not for an incremental fetch, which needs
        // the connection that has its fetch session. A full fetch has the session epoch 0.
        let is_incremental = planned.content.session_epoch != 0;
        let is_connected =
            self.connection.as_ref().is_some_and(|connection| is_incremental || !connection.is_expiring());
        // Boxed, because connecting is rare and its future is large.
        if !is_connected && !Box::pin(self.connect()).await? {
            return Ok(None);
        }

        let version = self.connection.as_ref().ok_or(PeerError::Closed)?.version(Api::Fetch)?;
        // This is the first version with topic ids, which every broker in a KRaft cluster has.
        if version < messages::MIN_FETCH_VERSION {
            return Err(PeerError::Unsupported(Api::Fetch));
        }
        let request = self.build_request(planned, version);

        let connection = self.connection.as_mut().ok_or(PeerError::Closed)?;
        let alarm = &self.alarm;
        // The fetch times out if no byte arrives for this long. `alarm` is the timer for that.
        let silence = planned.max_wait + self.max_silence;
        let sent_at = tasks::now();
        self.sent_at = Some(sent_at);
        connection.send(version, &request).await?;
        tokio::select! {
            biased;
            response = self.receiver.receive::<FetchRequest>(connection, version, silence, alarm) => {
                let response = response?;
                // The window derives the size of the next responses from the measured rate and round trip time.
                if let Some(at) = self.receiver.first_byte_at {
                    self.window.note_round_trip(at.saturating_duration_since(sent_at));
                }
                return Ok(Some(response));
            }
            () = has_new_partitions(&self.mailbox) => {}
        }

        // New partitions have arrived, and only the next fetch can request them. A Vltava leader completes a parked
        // fetch when another request arrives. With Apache Kafka, the only way to end it is to abandon its connection.
        if !connection.is_vltava() {
            return Ok(None);
        }
        // ApiVersions v0 serves only as that other request. Its response follows that of the fetch, and is discarded.
        connection.send(0, &ApiVersionsRequest::default()).await?;
        let response = self.receiver.receive::<FetchRequest>(connection, version, silence, alarm).await?;
        connection.receive_unless_silent::<ApiVersionsRequest>(0, silence, alarm).await?;
        Ok(Some(response))
    }

    /// Connects to the leader. Returns false if new partitions arrived first, which abandons the attempt.
    pub(super) async fn connect(&mut self) -> Result<bool, PeerError> {
        let parts = &self.parts;
        let address = Address::of_broker(&parts.cluster.image(), self.leader, &parts.options.listener)?;
        let connection = tokio::select! {
            biased;
            connection = parts.peers.connect(Role::Broker, &address) => connection?,
            () = tasks::sleep(self.max_silence) => return Err(PeerError::TimedOut),
            () = has_new_partitions(&self.mailbox) => return Ok(false),
        };

        // The leader no longer counts as a broker whose process may have ended.
        parts.lost.found(self.leader);
        // This closes an expiring connection. Closing it earlier would make the leader suspect this follower.
        self.connection = Some(connection);
        Ok(true)
    }

    fn build_request(&self, planned: &PlannedFetch, version: i16) -> FetchRequest {
        let parts = &self.parts;
        let broker_epoch = parts.cluster.broker_epoch();
        // The window is the response size that the measured rate and round trip time call for.
        let window = self.window.bytes();
        let mut request =
            messages::fetch_request(&planned.content, &parts.options, broker_epoch, planned.max_wait, window, version);

        request.max_bytes = request.max_bytes.min(self.receiver.max_bytes());
        // With `min_bytes` 0, the leader responds at once. A probe needs that to measure the round trip time. So does
        // the first fetch after a handover of partitions between fetchers, because a new session counts for the
        // leader's lease only from its second fetch on.
        let may_park = !self.is_probe && !self.is_after_handover;
        request.min_bytes = if may_park { request.min_bytes.min(request.max_bytes) } else { 0 };
        // A fetcher of diskless partitions offers to download their records from the object store.
        self.offer_download(&mut request);
        request
    }
}

/// Returns when a partition has been added, or has a new epoch.
pub(super) async fn has_new_partitions(mailbox: &Mailbox) {
    while !mailbox.changes.lock().values().any(Option::is_some) {
        mailbox.changed.notified().await;
    }
}
