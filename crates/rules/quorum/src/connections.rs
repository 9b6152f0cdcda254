//! Tracks the in-flight request and the retry backoff of each peer.
//!
//! A peer has at most one request in flight. A role transition clears all of them, so responses to an earlier role are
//! ignored. Responses are matched by peer and by a correlation id that is never reused.

use std::collections::BTreeMap;
use std::time::Duration;

use types::NodeId;

/// The type of an in-flight request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RequestKind {
    PreVote,
    Vote,
    BeginQuorumEpoch,
    EndQuorumEpoch,
    Fetch,
    /// A fetch that only shows that both sides are alive.
    Heartbeat,
    FetchSnapshot,
    AddVoter,
    RemoveVoter,
    UpdateVoter,
    ApiVersions,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Waiting { correlation: u64, kind: RequestKind, until: Duration },
    BackingOff { until: Duration },
}

/// The peers that have a request in flight or are backing off.
#[derive(Clone, Debug)]
pub(crate) struct Connections {
    states: BTreeMap<NodeId, State>,
    last_correlation: u64,
    request_timeout: Duration,
    retry_backoff: Duration,
}

impl Connections {
    pub(crate) fn new(request_timeout_ms: i64, retry_backoff_ms: i64) -> Connections {
        let span = |ms: i64| Duration::from_millis(ms.max(0) as u64);
        Connections {
            states: BTreeMap::new(),
            last_correlation: 0,
            request_timeout: span(request_timeout_ms),
            retry_backoff: span(retry_backoff_ms),
        }
    }

    /// Returns true if a request may be sent to the peer.
    /// That includes a peer whose request has timed out, or whose backoff has ended.
    pub(crate) fn is_ready(&self, id: NodeId, now: Duration) -> bool {
        match self.states.get(&id) {
            None => true,
            Some(State::Waiting { until, .. } | State::BackingOff { until }) => *until <= now,
        }
    }

    /// Records a sent request and returns its correlation id.
    pub(crate) fn sent(&mut self, id: NodeId, kind: RequestKind, now: Duration) -> u64 {
        self.last_correlation += 1;
        let state = State::Waiting { correlation: self.last_correlation, kind, until: now + self.request_timeout };
        self.states.insert(id, state);
        self.last_correlation
    }

    /// Completes a request and makes the peer ready. Returns the request type, or `None` if it is not in flight.
    pub(crate) fn complete(&mut self, id: NodeId, correlation_id: u64) -> Option<RequestKind> {
        match self.states.get(&id) {
            Some(State::Waiting { correlation, kind, .. }) if *correlation == correlation_id => {
                let kind = *kind;
                self.states.remove(&id);
                Some(kind)
            }
            _ => None,
        }
    }

    /// Starts the retry backoff, unless a newer request to the peer is in flight.
    pub(crate) fn back_off(&mut self, id: NodeId, now: Duration) {
        if !matches!(self.states.get(&id), Some(State::Waiting { .. })) {
            self.states.insert(id, State::BackingOff { until: now + self.retry_backoff });
        }
    }

    /// Returns true if the request to this peer has timed out.
    pub(crate) fn has_timed_out(&self, id: NodeId, now: Duration) -> bool {
        matches!(self.states.get(&id), Some(State::Waiting { until, .. }) if *until <= now)
    }

    /// Returns true if the peer is in its retry backoff.
    pub(crate) fn is_backing_off(&self, id: NodeId, now: Duration) -> bool {
        matches!(self.states.get(&id), Some(State::BackingOff { until }) if *until > now)
    }

    /// Returns true if any request is in flight. A fetch is sent only if none is, so that no offset is fetched twice.
    pub(crate) fn any_in_flight(&self, now: Duration) -> bool {
        self.states.values().any(|state| matches!(state, State::Waiting { until, .. } if *until > now))
    }

    /// Clears the state of one peer.
    pub(crate) fn reset(&mut self, id: NodeId) {
        self.states.remove(&id);
    }

    /// Clears the state of all peers. Correlation ids keep increasing.
    pub(crate) fn reset_all(&mut self) {
        self.states.clear();
    }

    /// The requests in flight: the peer, the correlation id, the type, and when each times out.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = (NodeId, u64, RequestKind, Duration)> + '_ {
        self.states.iter().filter_map(|(&id, state)| match *state {
            State::Waiting { correlation, kind, until } => Some((id, correlation, kind, until)),
            State::BackingOff { .. } => None,
        })
    }

    /// The deadlines of all request timeouts and backoffs.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Duration> + '_ {
        self.states.values().map(|state| match state {
            State::Waiting { until, .. } | State::BackingOff { until } => *until,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn response_matches_once_by_peer_and_correlation_id() {
        let mut connections = Connections::new(2_000, 20);
        let correlation_id = connections.sent(1, RequestKind::Fetch, ms(0));
        assert_eq!(connections.complete(2, correlation_id), None);
        assert_eq!(connections.complete(1, correlation_id + 1), None);
        assert_eq!(connections.complete(1, correlation_id), Some(RequestKind::Fetch));
        assert_eq!(connections.complete(1, correlation_id), None);
    }

    #[test]
    fn response_to_an_earlier_role_is_ignored() {
        let mut connections = Connections::new(2_000, 20);
        let correlation_id = connections.sent(1, RequestKind::Vote, ms(0));
        connections.reset_all();
        assert_eq!(connections.complete(1, correlation_id), None);
        assert_ne!(connections.sent(1, RequestKind::Vote, ms(0)), correlation_id);
    }

    #[test]
    fn unresponsive_peer_is_ready_again_after_the_timeout() {
        let mut connections = Connections::new(2_000, 20);
        connections.sent(1, RequestKind::Fetch, ms(0));
        assert!(!connections.is_ready(1, ms(1_999)) && connections.any_in_flight(ms(1_999)));
        assert!(connections.has_timed_out(1, ms(2_000)) && connections.is_ready(1, ms(2_000)));
        assert!(!connections.any_in_flight(ms(2_000)));
    }

    #[test]
    fn failed_peer_is_not_ready_during_the_backoff() {
        let mut connections = Connections::new(2_000, 20);
        connections.back_off(1, ms(5));
        assert!(connections.is_backing_off(1, ms(24)) && !connections.is_ready(1, ms(24)));
        assert!(!connections.is_backing_off(1, ms(25)) && connections.is_ready(1, ms(25)));
    }
}
