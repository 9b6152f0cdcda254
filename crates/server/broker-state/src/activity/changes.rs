//! The administrative changes that this node has yet to write to the history's topic.
//!
//! A request only adds to this queue, so it never waits for the topic. What exceeds a limit is replaced by one gap.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::Notify;
use traffic::changes::{Change, outcome};
use types::{NodeId, TimestampMs, Uuid};

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// A client without any permission must not push the real changes out of the topic's retention.
const MAX_DENIALS_PER_MINUTE: usize = 600;

#[derive(Debug)]
pub struct Changes {
    node: NodeId,
    /// Starts the ids of this process's changes.
    incarnation: Uuid,
    state: Mutex<State>,
    added: Notify,
    /// Whether this process has taken over the file in which a process leaves changes to the next one.
    pub owns_file: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// As JSON, the oldest first.
    queue: VecDeque<Vec<u8>>,
    bytes: usize,
    last_number: u64,
    /// The last entry is the gap for a full queue.
    is_dropping: bool,
    minute: TimestampMs,
    denials_in_minute: usize,
}

impl Changes {
    pub fn new(node: NodeId, incarnation: Uuid) -> Changes {
        Changes { node, incarnation, state: Mutex::default(), added: Notify::new(), owns_file: AtomicBool::new(false) }
    }

    pub fn add(&self, change: Change, now_ms: TimestampMs) {
        let mut state = self.state.lock();
        let denials = if change.outcome == outcome::DENIED { state.count_denial(now_ms) } else { 0 };

        if state.bytes >= MAX_QUEUED_BYTES {
            if !state.is_dropping {
                let cause = format!("node {} could not write the history, and has dropped changes", self.node);
                self.push(&mut state, Change::gap(&cause, now_ms));
                state.is_dropping = true;
            }
        } else if denials <= MAX_DENIALS_PER_MINUTE {
            self.push(&mut state, change);
        } else if denials == MAX_DENIALS_PER_MINUTE + 1 {
            let cause = format!("node {} omits the further denied attempts of this minute", self.node);
            self.push(&mut state, Change::gap(&cause, now_ms));
        }
    }

    fn push(&self, state: &mut State, mut change: Change) {
        change.node = self.node;
        if change.id.is_empty() {
            state.last_number += 1;
            change.id = format!("{}-{}", self.incarnation, state.last_number);
        }
        change.shorten();

        let json = serde_json::to_vec(&change).expect("a change has only numbers and text");
        state.bytes += json.len();
        state.queue.push_back(json);
        state.is_dropping = false;
        self.added.notify_one();
    }

    /// Whether a service may hand over more changes. It keeps them itself otherwise, which leaves room for the node's own.
    pub fn has_room(&self) -> bool {
        self.state.lock().bytes < MAX_QUEUED_BYTES / 2
    }

    pub fn is_empty(&self) -> bool {
        self.state.lock().queue.is_empty()
    }

    /// Returns when the queue has a change.
    pub async fn wait(&self) {
        while self.is_empty() {
            self.added.notified().await;
        }
    }

    /// The oldest changes, up to the one that reaches this size. They stay in the queue.
    pub fn oldest(&self, max_bytes: usize) -> Vec<Vec<u8>> {
        let mut oldest = Vec::new();
        let mut bytes = 0;
        for json in &self.state.lock().queue {
            if bytes >= max_bytes {
                break;
            }
            bytes += json.len();
            oldest.push(json.clone());
        }
        oldest
    }

    /// Removes the oldest changes.
    pub fn remove(&self, count: usize) {
        let mut state = self.state.lock();
        let bytes: usize = state.queue.drain(..count).map(|json| json.len()).sum();
        state.bytes -= bytes;
    }
}

impl State {
    fn count_denial(&mut self, now_ms: TimestampMs) -> usize {
        if self.minute != now_ms / 60_000 {
            self.minute = now_ms / 60_000;
            self.denials_in_minute = 0;
        }
        self.denials_in_minute += 1;
        self.denials_in_minute
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(changes: &Changes, max_bytes: usize) -> Vec<Change> {
        let oldest = changes.oldest(max_bytes);
        changes.remove(oldest.len());
        oldest.iter().map(|json| serde_json::from_slice(json).unwrap()).collect()
    }

    #[test]
    fn a_gap_stands_wherever_changes_are_missing() {
        let changes = Changes::new(1, Uuid::ZERO);
        let mut written = Vec::new();
        for number in 0..12_000 {
            let mut change = Change::new("alter", "topic", &number.to_string());
            change.set("key", None, Some("x".repeat(2_000)));
            changes.add(change, 0);
            assert!(changes.state.lock().bytes < MAX_QUEUED_BYTES + 4_000);
            if number % 1_000 == 0 {
                written.extend(take(&changes, 100_000));
            }
        }
        written.extend(take(&changes, usize::MAX));

        assert!(written.iter().filter(|it| it.is_gap()).count() > 2);
        for pair in written.windows(2).filter(|pair| !pair[0].is_gap() && !pair[1].is_gap()) {
            assert_eq!(pair[0].name.parse::<u32>().unwrap() + 1, pair[1].name.parse::<u32>().unwrap());
        }
    }

    #[test]
    fn a_flood_of_denials_leaves_one_gap_and_displaces_no_change() {
        let changes = Changes::new(1, Uuid::ZERO);
        let with = |outcome: &str| Change { outcome: outcome.to_owned(), ..Change::new("delete", "topic", "t") };
        (0..100_000).for_each(|_| changes.add(with(outcome::DENIED), 0));
        changes.add(with(outcome::DONE), 0);
        changes.add(with(outcome::DENIED), 60_000);

        let written = take(&changes, usize::MAX);
        let last: Vec<&str> = written[MAX_DENIALS_PER_MINUTE..].iter().map(|it| it.outcome.as_str()).collect();
        assert_eq!(last, ["", outcome::DONE, outcome::DENIED]);
    }
}
