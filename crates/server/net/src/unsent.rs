//! `Unsent`: answers that wait for the socket, so that it can be told how long each had to wait.
//!
//! Most answers leave at once. The clock is looked at only when the socket takes no more.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// So many answers of a connection are timed at once; what waits behind them is not.
const MOST_TIMED: usize = 1_000;

/// Answers that are not out yet, in their order.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// Bytes of all answers so far.
    pushed: u64,
    answers: VecDeque<Answer>,
}

#[derive(Debug)]
struct Answer {
    /// Where it ends among all bytes.
    end: u64,
    kind: i16,
    /// Since when it waits; none: the socket was not asked since it came.
    since: Option<Instant>,
}

impl Unsent {
    /// An answer of so many bytes is to be sent.
    pub(crate) fn push(&mut self, kind: i16, bytes: usize) {
        self.pushed += bytes as u64;
        if bytes > 0 && self.answers.len() < MOST_TIMED {
            self.answers.push_back(Answer { end: self.pushed, kind, since: None });
        }
    }

    /// The socket has taken everything but so many bytes. Shows the answers that are out and had to wait, and how long.
    pub(crate) fn sent(&mut self, left: usize, now: impl FnOnce() -> Instant, mut show: impl FnMut(i16, Duration)) {
        if left == 0 && self.answers.front().is_none_or(|answer| answer.since.is_none()) {
            return self.answers.clear();
        }
        let (now, out) = (now(), self.pushed - left as u64);
        while let Some(answer) = self.answers.pop_front_if(|answer| answer.end <= out) {
            if let Some(since) = answer.since {
                show(answer.kind, now - since);
            }
        }
        for answer in self.answers.iter_mut().rev().take_while(|answer| answer.since.is_none()) {
            answer.since = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_to_wait_is_shown_with_his_own_time() {
        let begin = Instant::now();
        let mut unsent = Unsent::default();
        let mut seen = Vec::new();
        let mut sent = |unsent: &mut Unsent, left: usize, at_ms: u64| {
            let now = || begin + Duration::from_millis(at_ms);
            unsent.sent(left, now, |kind, waited| seen.push((kind, waited.as_millis())));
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
        assert!(unsent.answers.is_empty());
    }
}
