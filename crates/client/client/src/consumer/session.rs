//! Fetch sessions (KIP-227): the broker caches a consumer's partitions, so a request lists only the changes.

use std::collections::BTreeMap;

use types::{ErrorCode, Offset, TopicPartition, Uuid};

/// No session yet: the request is a full fetch that opens one.
const NO_SESSION: i32 = 0;
const FIRST_EPOCH: i32 = 0;
/// The epoch that closes a session.
const FINAL_EPOCH: i32 = -1;

/// The fetch parameters of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchParams {
    /// The topic's id; zero if unknown.
    pub(super) topic_id: Uuid,
    pub(super) offset: Offset,
    pub(super) leader_epoch: i32,
    pub(super) max_bytes: i32,
}

/// The session with one broker.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    /// The partitions that the broker has in the session, as of the last request.
    known: BTreeMap<TopicPartition, FetchParams>,
}

/// A request within a session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionRequest {
    pub(super) id: i32,
    pub(super) epoch: i32,
    /// The new or changed partitions, or all of them in a full fetch.
    pub(super) requested: Vec<(TopicPartition, FetchParams)>,
    /// The partitions to remove from the session.
    pub(super) forgotten: Vec<(TopicPartition, Uuid)>,
}

impl Session {
    /// Builds the next request, and makes `wanted` the session's partitions. This assumes that the broker applies the
    /// request: `handle_response` then advances the epoch, and any failure discards the session.
    pub(super) fn request(&mut self, wanted: BTreeMap<TopicPartition, FetchParams>) -> SessionRequest {
        // A full fetch lists every partition. With an existing id, it replaces that session.
        if self.id == NO_SESSION || self.epoch == FIRST_EPOCH {
            self.known = wanted;
            let requested = self.known.iter().map(|(partition, requested)| (partition.clone(), *requested)).collect();
            return SessionRequest { id: self.id, epoch: self.epoch, requested, forgotten: Vec::new() };
        }

        let mut request =
            SessionRequest { id: self.id, epoch: self.epoch, requested: Vec::new(), forgotten: Vec::new() };
        for (partition, requested) in &wanted {
            let known = self.known.get(partition);
            if known != Some(requested) {
                request.requested.push((partition.clone(), *requested));
            }
        }

        for (partition, known) in &self.known {
            // A partition is removed if it is no longer wanted, or if its topic was recreated. In that case the loop
            // above has added it under the new topic id.
            if wanted.get(partition).is_none_or(|requested| requested.topic_id != known.topic_id) {
                request.forgotten.push((partition.clone(), known.topic_id));
            }
        }
        self.known = wanted;
        request
    }

    /// Makes the next request replace the session, so that its response covers every partition.
    pub(super) fn renew(&mut self) {
        self.epoch = FIRST_EPOCH;
    }

    /// Updates the session from the error code and session id of a response.
    pub(super) fn handle_response(&mut self, code: ErrorCode, id: i32) {
        match code {
            // A broker with a full session cache returns no session. Keep `known`: it is needed to read the response.
            ErrorCode::None if id == NO_SESSION => {
                self.id = NO_SESSION;
                self.epoch = FIRST_EPOCH;
            }
            ErrorCode::None => {
                self.id = id;
                // The epoch wraps around to 1, because 0 would start a new session.
                self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
            }
            // The session was evicted or its epoch is wrong. The next request is a full fetch.
            _ => self.end(),
        }
    }

    /// The request that ends the session at the broker, if there is one.
    pub(super) fn close_request(&self) -> Option<SessionRequest> {
        let close_request =
            SessionRequest { id: self.id, epoch: FINAL_EPOCH, requested: Vec::new(), forgotten: Vec::new() };
        (self.id != NO_SESSION).then_some(close_request)
    }

    /// Discards the session, for example after a request got no response.
    pub(super) fn end(&mut self) {
        *self = Session::default();
    }

    /// The names of the session's topics, by id.
    pub(super) fn topic_names(&self) -> foldhash::HashMap<Uuid, std::sync::Arc<str>> {
        self.known.iter().map(|(partition, requested)| (requested.topic_id, partition.topic.clone())).collect()
    }

    /// Returns the parameters of the last request for a partition.
    pub(super) fn requested(&self, partition: &TopicPartition) -> Option<&FetchParams> {
        self.known.get(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(partitions: &[(i32, Offset)]) -> BTreeMap<TopicPartition, FetchParams> {
        let requested = |offset| FetchParams { topic_id: Uuid::ZERO, offset, leader_epoch: 0, max_bytes: 1 };
        partitions.iter().map(|&(number, offset)| (TopicPartition::new("t", number), requested(offset))).collect()
    }

    fn numbers(request: &SessionRequest) -> (Vec<i32>, Vec<i32>) {
        let requested = request.requested.iter().map(|(partition, _)| partition.partition).collect();
        (requested, request.forgotten.iter().map(|(partition, _)| partition.partition).collect())
    }

    #[test]
    fn incremental_fetch_lists_only_changes() {
        let mut session = Session::default();
        let full = session.request(wanted(&[(0, 5), (1, 6)]));
        assert_eq!((full.id, full.epoch, numbers(&full)), (0, 0, (vec![0, 1], vec![])));
        session.handle_response(ErrorCode::None, 77);
        let changed = session.request(wanted(&[(0, 5), (1, 9), (2, 0)]));
        assert_eq!((changed.id, changed.epoch, numbers(&changed)), (77, 1, (vec![1, 2], vec![])));
        session.handle_response(ErrorCode::None, 77);
        let less = session.request(wanted(&[(2, 0)]));
        assert_eq!((less.epoch, numbers(&less)), (2, (vec![], vec![0, 1])));
    }

    #[test]
    fn lost_session_causes_a_full_fetch() {
        for lost in [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch] {
            let mut session = Session::default();
            session.request(wanted(&[(0, 5)]));
            session.handle_response(ErrorCode::None, 77);
            session.request(wanted(&[(0, 6)]));
            session.handle_response(lost, 0);
            let again = session.request(wanted(&[(0, 6)]));
            assert_eq!((again.id, again.epoch, numbers(&again)), (0, 0, (vec![0], vec![])));
        }
    }

    #[test]
    fn response_without_a_session_can_be_read() {
        let mut session = Session::default();
        session.request(wanted(&[(0, 5)]));
        session.handle_response(ErrorCode::None, NO_SESSION);
        assert_eq!(session.requested(&TopicPartition::new("t", 0)).map(|requested| requested.offset), Some(5));
        assert_eq!(numbers(&session.request(wanted(&[(0, 6)]))), (vec![0], vec![]));
    }

    #[test]
    fn recreated_topic_replaces_the_old_one_in_the_session() {
        let mut session = Session::default();
        session.request(wanted(&[(0, 5)]));
        session.handle_response(ErrorCode::None, 77);
        let mut other = wanted(&[(0, 5)]);
        other.values_mut().for_each(|requested| requested.topic_id = Uuid::from_bytes([7; 16]));
        assert_eq!(numbers(&session.request(other)), (vec![0], vec![0]));
    }
}
