//! The administrative changes that this node has yet to write to the history's topic.
//!
//! A request only adds to this queue, so it never waits for the topic. What exceeds a limit is marked by a gap, and
//! summed up for its user (`budgets.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use runtime::Clock;
use tokio::sync::Notify;
use traffic::changes::{Change, Presence};
use types::{NodeId, TimestampMs, Uuid};

use super::budgets::Budgets;

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The instances of services whose silence this node notices, and those with one principal.
const MAX_INSTANCES: usize = 4_096;
const MAX_INSTANCES_PER_SERVICE: usize = 256;
/// Every reader sees a gap, so it names no user.
const SUMMED_UP: &str = "has summed up some entries of a user, in place of writing each";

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
    budgets: Budgets,
    /// The running instances of services, by the id of the gap that each would leave.
    instances: BTreeMap<String, Instance>,
}

#[derive(Debug)]
struct Instance {
    service: String,
    heard_ms: TimestampMs,
}

impl Changes {
    pub fn new(node: NodeId, incarnation: Uuid) -> Changes {
        Changes { node, incarnation, state: Mutex::default(), added: Notify::new(), owns_file: AtomicBool::new(false) }
    }

    /// Adds a user's change, within that user's budget.
    pub fn add(&self, mut change: Change, is_administrator: bool, now_ms: TimestampMs) {
        let mut state = self.state.lock();
        change.shorten();
        if state.bytes >= MAX_QUEUED_BYTES {
            state.budgets.omit(&change, now_ms);
            if !state.is_dropping {
                self.push_gap(&mut state, "could not write the history, and has dropped changes", now_ms);
                state.is_dropping = true;
            }
            return;
        }

        let json = self.encode(&mut state, change.clone());
        if state.budgets.spend(&change, json.len(), is_administrator, now_ms) {
            self.push(&mut state, json);
        } else if state.budgets.omit(&change, now_ms) {
            self.push_gap(&mut state, SUMMED_UP, now_ms);
        } else {
            // The writer may be waiting without knowing of the sum.
            self.added.notify_one();
        }
    }

    /// Adds a change that the node's previous process has accepted, or the gap that it has left.
    pub fn restore(&self, change: Change) {
        let mut state = self.state.lock();
        let json = self.encode(&mut state, change);
        self.push(&mut state, json);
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

    /// Returns when the queue has a change. Meanwhile it adds the sums and the gaps that become due.
    pub async fn wait(&self, clock: &Clock) {
        loop {
            let now_ms = clock.now_ms();
            let next_ms = self.add_due(now_ms, now_ms);
            if !self.is_empty() {
                return;
            }
            match next_ms {
                Some(next_ms) => _ = tasks::timeout(tasks::millis(next_ms - now_ms), self.added.notified()).await,
                None => self.added.notified().await,
            }
        }
    }

    /// Adds all sums, before the node stops.
    pub fn add_sums(&self, now_ms: TimestampMs) {
        self.add_due(TimestampMs::MAX, now_ms);
    }

    /// Adds the sums that are due by `due_ms`, and the gaps of silent services. Returns when the next may be due.
    fn add_due(&self, due_ms: TimestampMs, now_ms: TimestampMs) -> Option<TimestampMs> {
        let mut state = self.state.lock();
        // While the queue is full, the sums grow instead of the queue.
        if state.bytes >= MAX_QUEUED_BYTES && due_ms != TimestampMs::MAX {
            return None;
        }

        let mut due = state.budgets.take_sums(due_ms, now_ms);
        if !due.is_empty() {
            due.insert(0, Change::gap(&format!("node {} {SUMMED_UP}", self.node), now_ms));
        }
        for (id, instance) in state.instances.extract_if(.., |_, it| now_ms - it.heard_ms >= Presence::TIMEOUT_MS) {
            // Each broker writes this gap, and readers skip the repeated id.
            let cause = "a service crashed or lost its connection, so its changes before this time may be missing";
            due.push(Change { id, reported_by: Some(instance.service), ..Change::gap(cause, now_ms) });
        }
        for change in due {
            let json = self.encode(&mut state, change);
            self.push(&mut state, json);
        }

        let silent_ms = state.instances.values().map(|it| it.heard_ms + Presence::TIMEOUT_MS);
        silent_ms.chain(state.budgets.next_due_ms()).min()
    }

    /// Notes that an instance of a service runs or stops. `id` identifies the instance on all brokers.
    pub fn note_presence(&self, id: String, service: String, is_leaving: bool, now_ms: TimestampMs) {
        let instances = &mut self.state.lock().instances;
        if is_leaving {
            instances.remove(&id);
        } else if let Some(instance) = instances.get_mut(&id) {
            instance.heard_ms = now_ms;
        } else if instances.len() < MAX_INSTANCES
            && instances.values().filter(|it| it.service == service).count() < MAX_INSTANCES_PER_SERVICE
        {
            instances.insert(id, Instance { service, heard_ms: now_ms });
            self.added.notify_one();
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

#[cfg(test)]
mod tests {
    use traffic::DAY_MS;
    use traffic::changes::{action, outcome};

    use super::super::budgets::USER_BYTES_PER_DAY;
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
            changes.add(change, true, 0);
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

    /// The rule: each entry is written or counted in a sum of its user, and a user within its budgets loses none.
    #[test]
    fn a_flood_of_any_kind_is_summed_up_and_displaces_nothing_else() {
        let random = runtime::Random::seeded(96);
        let changes = Changes::new(1, Uuid::ZERO);
        let mut sent: BTreeMap<String, u64> = BTreeMap::new();
        let mut written = Vec::new();

        for now_ms in (0..DAY_MS).step_by(5_000) {
            let user = if random.next_u64().is_multiple_of(200) { "quiet" } else { "noisy" };
            let action = ["alter", "delete", "set-offsets", action::READ_RECORDS][random.next_u64() as usize % 4];
            let outcome = [outcome::DONE, outcome::DONE, outcome::DENIED][random.next_u64() as usize % 3];
            let mut change = Change::new(action, "topic", &(random.next_u64() % 100).to_string());
            change.set("key", None, Some("x".repeat(2_000)));
            change.topic = (action == "set-offsets").then(|| "t".to_owned());

            *sent.entry(user.to_owned()).or_default() += 1;
            changes.add(Change { user: user.to_owned(), outcome: outcome.to_owned(), ..change }, false, now_ms);
            changes.add_due(now_ms, now_ms);
            written.extend(take(&changes, usize::MAX));
        }
        changes.add_sums(DAY_MS - 1);
        written.extend(take(&changes, usize::MAX));

        let mut found: BTreeMap<String, u64> = BTreeMap::new();
        for (index, entry) in written.iter().enumerate().filter(|(_, it)| !it.is_gap()) {
            let is_sum = entry.action == action::SUM_UP;
            assert!(!is_sum || (entry.user == "noisy" && written[index - 1].is_gap()));
            let count = if is_sum { entry.after.values().map(|it| it.parse::<u64>().unwrap()).sum() } else { 1 };
            *found.entry(entry.user.clone()).or_default() += count;
        }
        assert_eq!(found, sent);
        let bytes: usize = written.iter().map(|it| serde_json::to_vec(it).unwrap().len()).sum();
        assert!((5 * USER_BYTES_PER_DAY..6 * USER_BYTES_PER_DAY).contains(&bytes), "{bytes}");

        changes.add(Change { user: "noisy".to_owned(), ..Change::new("alter", "topic", "t") }, false, DAY_MS);
        assert_eq!(take(&changes, usize::MAX)[0].name, "t");
    }

    #[test]
    fn only_a_service_that_falls_silent_leaves_a_gap() {
        let changes = Changes::new(1, Uuid::ZERO);
        let note = |id: &str, is_leaving, now_ms| changes.note_presence(id.into(), "User:a".into(), is_leaving, now_ms);
        ["silent", "running", "stopped"].into_iter().for_each(|id| note(id, false, 0));
        note("running", false, Presence::INTERVAL_MS);
        note("stopped", true, Presence::INTERVAL_MS);

        let next_ms = changes.add_due(Presence::TIMEOUT_MS, Presence::TIMEOUT_MS);
        assert_eq!(next_ms, Some(Presence::INTERVAL_MS + Presence::TIMEOUT_MS));
        let gaps = take(&changes, usize::MAX);
        assert!(gaps.len() == 1 && gaps[0].is_gap() && gaps[0].id == "silent", "{gaps:?}");
    }
}
