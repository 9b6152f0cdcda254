//! Fetch sessions (KIP-227): the broker remembers which partitions a consumer reads, so that a request names only what has changed.

use std::collections::BTreeMap;

use types::{ErrorCode, Offset, TopicPartition, Uuid};

/// No session yet: the request names everything, and asks for one.
const NO_SESSION: i32 = 0;
const FIRST_EPOCH: i32 = 0;
/// Ends the session that the request names.
const FINAL_EPOCH: i32 = -1;

/// What is asked of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    /// The topic's id; zero where it is not known.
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
    known: BTreeMap<TopicPartition, Asked>,
}

/// A request within a session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionRequest {
    pub(super) id: i32,
    pub(super) epoch: i32,
    /// What is new or has changed; everything where there is no session.
    pub(super) asked: Vec<(TopicPartition, Asked)>,
    /// What is not read any more.
    pub(super) forgotten: Vec<(TopicPartition, Uuid)>,
}

impl Session {
    /// The request for exactly these partitions.
    pub(super) fn request(&mut self, wanted: BTreeMap<TopicPartition, Asked>) -> SessionRequest {
        if self.id == NO_SESSION || self.epoch == FIRST_EPOCH {
            self.known = wanted;
            let asked = self.known.iter().map(|(partition, asked)| (partition.clone(), *asked)).collect();
            return SessionRequest { id: self.id, epoch: self.epoch, asked, forgotten: Vec::new() };
        }
        let mut request = SessionRequest { id: self.id, epoch: self.epoch, asked: Vec::new(), forgotten: Vec::new() };
        for (partition, asked) in &wanted {
            let known = self.known.get(partition);
            if known != Some(asked) {
                request.asked.push((partition.clone(), *asked));
            }
        }
        for (partition, known) in &self.known {
            // A topic that was deleted and made again is another one.
            if wanted.get(partition).is_none_or(|asked| asked.topic_id != known.topic_id) {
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

    /// The answer to the last request, with the session that the broker gave.
    pub(super) fn answered(&mut self, code: ErrorCode, id: i32) {
        match code {
            // A broker whose sessions are all taken answers without one. What was asked is still needed to read the answer.
            ErrorCode::None if id == NO_SESSION => (self.id, self.epoch) = (NO_SESSION, FIRST_EPOCH),
            ErrorCode::None => {
                self.id = id;
                self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
            }
            // The broker has forgotten the session, or something was lost in between: everything is named again.
            _ => self.end(),
        }
    }

    /// The request that ends the session at the broker, if there is one.
    pub(super) fn goodbye(&self) -> Option<SessionRequest> {
        let goodbye = SessionRequest { id: self.id, epoch: FINAL_EPOCH, asked: Vec::new(), forgotten: Vec::new() };
        (self.id != NO_SESSION).then_some(goodbye)
    }

    /// There was no answer.
    pub(super) fn end(&mut self) {
        *self = Session::default();
    }

    /// The names of the session's topics, by id.
    pub(super) fn topic_names(&self) -> foldhash::HashMap<Uuid, std::sync::Arc<str>> {
        self.known.iter().map(|(partition, asked)| (asked.topic_id, partition.topic.clone())).collect()
    }

    /// What was asked of a partition.
    pub(super) fn asked(&self, partition: &TopicPartition) -> Option<&Asked> {
        self.known.get(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(partitions: &[(i32, Offset)]) -> BTreeMap<TopicPartition, Asked> {
        let asked = |offset| Asked { topic_id: Uuid::ZERO, offset, leader_epoch: 0, max_bytes: 1 };
        partitions.iter().map(|&(number, offset)| (TopicPartition::new("t", number), asked(offset))).collect()
    }

    fn numbers(request: &SessionRequest) -> (Vec<i32>, Vec<i32>) {
        let asked = request.asked.iter().map(|(partition, _)| partition.partition).collect();
        (asked, request.forgotten.iter().map(|(partition, _)| partition.partition).collect())
    }

    #[test]
    fn a_session_is_told_what_has_changed_and_nothing_else() {
        let mut session = Session::default();
        let full = session.request(wanted(&[(0, 5), (1, 6)]));
        assert_eq!((full.id, full.epoch, numbers(&full)), (0, 0, (vec![0, 1], vec![])));
        session.answered(ErrorCode::None, 77);
        let changed = session.request(wanted(&[(0, 5), (1, 9), (2, 0)]));
        assert_eq!((changed.id, changed.epoch, numbers(&changed)), (77, 1, (vec![1, 2], vec![])));
        session.answered(ErrorCode::None, 77);
        let less = session.request(wanted(&[(2, 0)]));
        assert_eq!((less.epoch, numbers(&less)), (2, (vec![], vec![0, 1])));
    }

    #[test]
    fn everything_is_told_again_where_the_session_is_gone() {
        for lost in [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch] {
            let mut session = Session::default();
            session.request(wanted(&[(0, 5)]));
            session.answered(ErrorCode::None, 77);
            session.request(wanted(&[(0, 6)]));
            session.answered(lost, 0);
            let again = session.request(wanted(&[(0, 6)]));
            assert_eq!((again.id, again.epoch, numbers(&again)), (0, 0, (vec![0], vec![])));
        }
    }

    #[test]
    fn an_answer_without_a_session_can_be_read() {
        let mut session = Session::default();
        session.request(wanted(&[(0, 5)]));
        session.answered(ErrorCode::None, NO_SESSION);
        assert_eq!(session.asked(&TopicPartition::new("t", 0)).map(|asked| asked.offset), Some(5));
        assert_eq!(numbers(&session.request(wanted(&[(0, 6)]))), (vec![0], vec![]));
    }

    #[test]
    fn a_topic_that_was_made_again_is_told_as_another_one() {
        let mut session = Session::default();
        session.request(wanted(&[(0, 5)]));
        session.answered(ErrorCode::None, 77);
        let mut other = wanted(&[(0, 5)]);
        other.values_mut().for_each(|asked| asked.topic_id = Uuid::from_bytes([7; 16]));
        assert_eq!(numbers(&session.request(other)), (vec![0], vec![0]));
    }
}
