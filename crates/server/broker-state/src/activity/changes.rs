//! The administrative changes that this node has yet to write to the history's topic.
//!
//! A request only adds to this queue, so it never waits for the topic. What exceeds a limit is replaced by one gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::Notify;
use traffic::DAY_MS;
use traffic::changes::{Change, outcome};
use types::{NodeId, TimestampMs, Uuid};

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Anyone can be denied, and any consumer can set its offsets. Neither must push the other changes out of the topic's
/// retention, so each user has this budget a day for each of the two.
const USER_BYTES_PER_DAY: usize = 1 << 20;
/// The same for the changes that a service reports.
const SERVICE_BYTES_PER_DAY: usize = 16 << 20;
/// Further users share one budget.
const MAX_BUDGETS: usize = 64;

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
    day: TimestampMs,
    /// The bytes of that day, by the kind of budget and its user.
    spent: BTreeMap<(&'static str, String), usize>,
}

impl Changes {
    pub fn new(node: NodeId, incarnation: Uuid) -> Changes {
        Changes { node, incarnation, state: Mutex::default(), added: Notify::new(), owns_file: AtomicBool::new(false) }
    }

    pub fn add(&self, change: Change, now_ms: TimestampMs) {
        let mut state = self.state.lock();
        if state.bytes >= MAX_QUEUED_BYTES {
            if !state.is_dropping {
                self.push_gap(&mut state, "could not write the history, and has dropped changes", now_ms);
                state.is_dropping = true;
            }
            return;
        }

        let budget = budget_of(&change);
        let json = self.encode(&mut state, change);
        let Some((subject, limit)) = budget else { return self.push(&mut state, json) };
        let (subject, spent_before) = state.spend(subject, json.len(), now_ms);
        if spent_before + json.len() <= limit {
            self.push(&mut state, json);
        } else if spent_before <= limit {
            self.push_gap(&mut state, &format!("omits the further {subject} of this day (UTC)"), now_ms);
        }
    }

    fn encode(&self, state: &mut State, mut change: Change) -> Vec<u8> {
        change.node = self.node;
        if change.id.is_empty() {
            state.last_number += 1;
            change.id = format!("{}-{}", self.incarnation, state.last_number);
        }
        change.shorten();
        serde_json::to_vec(&change).expect("a change has only numbers and text")
    }

    fn push(&self, state: &mut State, json: Vec<u8>) {
        state.bytes += json.len();
        state.queue.push_back(json);
        state.is_dropping = false;
        self.added.notify_one();
    }

    fn push_gap(&self, state: &mut State, cause: &str, now_ms: TimestampMs) {
        let json = self.encode(state, Change::gap(&format!("node {} {cause}", self.node), now_ms));
        self.push(state, json);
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

/// Whose budget a change counts towards, and its size. `None` for what needs an administrator's rights.
fn budget_of(change: &Change) -> Option<((&'static str, String), usize)> {
    match &change.reported_by {
        _ if change.outcome == outcome::DENIED => Some((("denied attempts", change.user.clone()), USER_BYTES_PER_DAY)),
        Some(service) => Some((("reports", service.clone()), SERVICE_BYTES_PER_DAY)),
        None if change.topic.is_some() => Some((("changes of offsets", change.user.clone()), USER_BYTES_PER_DAY)),
        None => None,
    }
}

impl State {
    /// Adds to a budget. Returns its description for a gap, and the bytes that it had before.
    fn spend(&mut self, (what, user): (&'static str, String), bytes: usize, now_ms: TimestampMs) -> (String, usize) {
        if self.day != now_ms / DAY_MS {
            self.day = now_ms / DAY_MS;
            self.spent.clear();
        }
        let mut key = (what, user);
        if self.spent.len() >= MAX_BUDGETS && !self.spent.contains_key(&key) {
            key.1.clear();
        }

        // Every reader sees a gap, so it names no user.
        let description = format!("{what} of {}", if key.1.is_empty() { "some users" } else { "one user" });
        let spent = self.spent.entry(key).or_default();
        let before = *spent;
        *spent += bytes;
        (description, before)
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
    fn a_flood_leaves_one_gap_and_displaces_nothing_else() {
        let changes = Changes::new(1, Uuid::ZERO);
        let by = |user: &str, outcome: &str| {
            let mut change = Change::new("set-offsets", "group", "g");
            change.set("key", None, Some("\u{1}".repeat(2_000)));
            Change { user: user.to_owned(), outcome: outcome.to_owned(), topic: Some("t".to_owned()), ..change }
        };
        for outcome in [outcome::DENIED, outcome::DONE] {
            (0..1_000).for_each(|_| changes.add(by("noisy", outcome), 0));
        }
        assert!(changes.state.lock().bytes < 2 * USER_BYTES_PER_DAY + 1_000);
        assert_eq!(take(&changes, usize::MAX).iter().filter(|it| it.is_gap()).count(), 2);

        changes.add(by("quiet", outcome::DENIED), 0);
        changes.add(Change { topic: None, ..by("noisy", outcome::DONE) }, 0);
        changes.add(by("noisy", outcome::DENIED), DAY_MS);
        assert_eq!(take(&changes, usize::MAX).iter().filter(|it| !it.is_gap()).count(), 3);
    }
}
