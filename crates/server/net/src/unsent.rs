//! `Unsent`: measures how long responses wait for the socket, for the response send time metric.
//!
//! Most responses are sent immediately. The clock is read only when the socket is full.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The maximum number of responses that a connection times at once. Further ones are not timed.
const MAX_TIMED: usize = 1_000;

/// The responses that are not completely sent, in order.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// Bytes of all responses so far.
    pushed: u64,
    responses: VecDeque<Response>,
}

#[derive(Debug)]
struct Response {
    /// The position of its end among all bytes of the connection.
    end: u64,
    api_key: i16,
    /// When the response began to wait. `None` until the first attempt to send it.
    since: Option<Instant>,
}

impl Unsent {
    /// Records a response that was added to the outbox, the connection's queue of bytes to send.
    pub(crate) fn push(&mut self, api_key: i16, bytes: usize) {
        self.pushed += bytes as u64;
        if bytes > 0 && self.responses.len() < MAX_TIMED {
            self.responses.push_back(Response { end: self.pushed, api_key, since: None });
        }
    }

    /// Called after a send that leaves `unsent_bytes` in the outbox. Calls `report` with the API key and the waiting
    /// time of each response that had to wait and is now sent.
    pub(crate) fn sent(
        &mut self,
        unsent_bytes: usize,
        now: impl FnOnce() -> Instant,
        mut report: impl FnMut(i16, Duration),
    ) {
        // If the oldest response has not waited, none has. Everything was then sent at the first attempt, so nothing is
        // reported, and the clock is not read.
        if unsent_bytes == 0 && self.responses.front().is_none_or(|response| response.since.is_none()) {
            return self.responses.clear();
        }

        let now = now();
        let total_sent = self.pushed - unsent_bytes as u64;
        while let Some(response) = self.responses.pop_front_if(|response| response.end <= total_sent) {
            if let Some(since) = response.since {
                report(response.api_key, now - since);
            }
        }

        // The responses that are left over for the first time begin to wait. They are at the back.
        for response in self.responses.iter_mut().rev().take_while(|response| response.since.is_none()) {
            response.since = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_delayed_response_is_reported_with_its_own_delay() {
        let begin = Instant::now();
        let mut unsent = Unsent::default();
        let mut seen = Vec::new();
        let mut sent = |unsent: &mut Unsent, unsent_bytes: usize, at_ms: u64| {
            let now = || begin + Duration::from_millis(at_ms);
            unsent.sent(unsent_bytes, now, |api_key, waited| seen.push((api_key, waited.as_millis())));
        };
        unsent.push(1, 10);
        sent(&mut unsent, 0, 0);
        unsent.push(2, 10);
        unsent.push(3, 10);
        sent(&mut unsent, 15, 0);
        unsent.push(4, 10);
        sent(&mut unsent, 25, 5);
        sent(&mut unsent, 0, 12);
        assert_eq!(seen, [(2, 12), (3, 12), (4, 7)]);
        assert!(unsent.responses.is_empty());
    }
}
