//! The administrative changes that this node has yet to write to the history's topic.
//!
//! A request only adds to this queue, so it never waits for the topic. A separate task, the *writer*, empties it. The
//! changes that exceed a limit are marked by a gap, and only counted: a *sum* is an entry with one user's counts
//! (`budgets.rs`).
//!
//! A *gap* is an entry that marks missing changes. A *service* is a process beside the brokers, such as the Schema
//! Registry, that reports its callers' changes. Each of its instances sends heartbeats, so that its crash leaves a gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;

use activity_reports::changes::{Action, Change, Heartbeat};
use parking_lot::Mutex;
use runtime::Clock;
use tokio::sync::Notify;
use types::{CHANGE_HISTORY, NodeId, TimestampMs, Uuid};

use super::budgets::Budgets;

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The maximum number of service instances whose timeout this node notices, in total and with one principal.
const MAX_INSTANCES: usize = 4_096;
const MAX_INSTANCES_PER_SERVICE: usize = 256;
/// The cause in the gap for an exceeded budget. Every reader sees a gap, so it names no user.
const SUMMED_UP: &str = "has only counted the changes of a user beyond its daily budget; see the sum-up entries";

#[derive(Debug)]
pub struct Changes {
    node: NodeId,
    /// Starts the ids of this process's changes.
    incarnation: Uuid,
    state: Mutex<State>,
    added: Notify,
    /// Whether this process has taken over the file in which a process leaves changes to the next one.
    pub owns_file: AtomicBool,
    /// Whether this broker's previous process is not known to have shut down cleanly.
    pub follows_crash: AtomicBool,
    /// Whether the writes of the queue keep failing.
    pub is_stalled: AtomicBool,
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
    /// The running instances of services, by their ids.
    instances: BTreeMap<String, Instance>,
}

#[derive(Debug)]
struct Instance {
    service: String,
    /// The number of its last heartbeat, which gives the gap of each timeout another id.
    sequence: u64,
    heard_ms: TimestampMs,
    /// The highest epoch of an active broker at that time. The brokers up to it have received the instance's heartbeats
    /// too.
    heard_epoch: i64,
}

impl Changes {
    pub fn new(node: NodeId, incarnation: Uuid) -> Changes {
        Changes {
            node,
            incarnation,
            state: Mutex::default(),
            added: Notify::new(),
            owns_file: AtomicBool::new(false),
            follows_crash: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
        }
    }

    /// Adds a user's change, within that user's daily budget of bytes. An administrator's budget is larger for some
    /// kinds of changes.
    pub fn add(&self, change: Change, is_administrator: bool, now_ms: TimestampMs) {
        self.add_to(&mut self.state.lock(), change, is_administrator, now_ms);
    }

    /// Queues a change if the queue and its user's budget have space for it. Otherwise it is only counted in a sum.
    fn add_to(&self, state: &mut State, mut change: Change, is_administrator: bool, now_ms: TimestampMs) {
        // This limits the length of the change's texts.
        change.shorten();
        if state.bytes >= MAX_QUEUED_BYTES {
            // `omit` counts the change in its user's sum. One gap marks all changes that are dropped in a row, so
            // the result, whether this is the user's first omitted change of the day, does not matter here.
            state.budgets.omit(&change, now_ms);
            if !state.is_dropping {
                self.push_gap(state, "could not write the history, and has dropped changes", now_ms);
                state.is_dropping = true;
            }
            return;
        }

        let json = self.encode(state, change.clone());
        if state.budgets.spend(&change, json.len(), is_administrator, now_ms) {
            self.push(state, json);
        } else if state.budgets.omit(&change, now_ms) {
            // This is the user's first omitted change of the day.
            self.push_gap(state, SUMMED_UP, now_ms);
        } else {
            // The writer may be waiting without knowing of the sum.
            self.added.notify_one();
        }
    }

    /// Counts a request that its application repeats all the time. Its user gets one entry an hour for those.
    pub fn count_routine(&self, change: &Change, now_ms: TimestampMs) {
        // The result is true if this starts a sum, whose due time the writer must include in its wait.
        if self.state.lock().budgets.count_routine(change, now_ms) {
            self.added.notify_one();
        }
    }

    /// Marks once an hour that a service lacks the permission for its reports.
    pub fn note_rejected_report(&self, service: String, now_ms: TimestampMs) {
        let mut state = self.state.lock();
        if state.budgets.reject_report(&service, now_ms) {
            let cause = format!("a service may not report its changes; it needs Write on {CHANGE_HISTORY} by name");
            let gap = Change { reported_by: Some(service), ..Change::gap(&cause, now_ms) };
            // The gap counts towards the service's budget for gaps, which is the same for administrators.
            let is_administrator = false;
            self.add_to(&mut state, gap, is_administrator, now_ms);
        }
    }

    /// Adds a change that the node's previous process has accepted, or the gap that it has left.
    pub fn restore(&self, change: Change) {
        let mut state = self.state.lock();
        let json = self.encode(&mut state, change);
        self.push(&mut state, json);
    }

    /// Gives the change this node's id and, unless it has one, a unique id. Returns it as JSON.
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

    /// Queues a gap that this node itself reports. It bypasses the budgets and the limit of the queue.
    fn push_gap(&self, state: &mut State, cause: &str, now_ms: TimestampMs) {
        let json = self.encode(state, Change::gap(&format!("node {} {cause}", self.node), now_ms));
        self.push(state, json);
    }

    /// Whether a service may hand over more changes. It keeps them itself otherwise, which leaves capacity for the
    /// node's own.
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
                // The loop checks again, whether a change or the timeout ends the wait.
                Some(next_ms) => _ = tasks::timeout(tasks::millis(next_ms - now_ms), self.added.notified()).await,
                None => self.added.notified().await,
            }
        }
    }

    /// Adds all sums, before the node stops.
    pub fn add_sums(&self, now_ms: TimestampMs) {
        self.add_due(TimestampMs::MAX, now_ms);
    }

    /// Queues the sums that are due by `due_ms`, and the gaps of services that have timed out. Returns when the next
    /// may be due, or `None` if nothing is pending or the queue is full. With a full queue, `wait` returns at once, and
    /// calls this again after the next write.
    fn add_due(&self, due_ms: TimestampMs, now_ms: TimestampMs) -> Option<TimestampMs> {
        let state = &mut *self.state.lock();
        // While the queue is full, the sums grow instead of the queue.
        // The exception is the last call before the node stops, which passes `TimestampMs::MAX`.
        if state.bytes >= MAX_QUEUED_BYTES && due_ms != TimestampMs::MAX {
            return None;
        }

        let has_timed_out = |_: &String, instance: &mut Instance| now_ms - instance.heard_ms >= Heartbeat::TIMEOUT_MS;
        for (id, instance) in Vec::from_iter(state.instances.extract_if(.., has_timed_out)) {
            // Each broker that has had the heartbeats writes this gap with the same id, and readers skip the repeats.
            let id = format!("{id}-timeout-{}", instance.sequence);
            let cause = "a service crashed or lost its connection, so its changes before this time may be missing";
            let gap = Change { id, reported_by: Some(instance.service), ..Change::gap(cause, now_ms) };
            // The gap counts towards the service's budget for gaps, which is the same for administrators.
            let is_administrator = false;
            self.add_to(state, gap, is_administrator, now_ms);
        }

        let sums = state.budgets.take_sums(due_ms, now_ms);
        // A `SUM_UP` entry counts omitted changes, which need a gap. The other sums are those of `count_routine`, for
        // requests that are only ever counted.
        if sums.iter().any(|sum| sum.known_action() == Some(Action::SumUp)) {
            self.push_gap(state, SUMMED_UP, now_ms);
        }
        for sum in sums {
            let json = self.encode(state, sum);
            self.push(state, json);
        }

        let timeouts_ms = state.instances.values().map(|instance| instance.heard_ms + Heartbeat::TIMEOUT_MS);
        timeouts_ms.chain(state.budgets.next_due_ms()).min()
    }

    /// Notes that an instance of a service runs or stops. `id` identifies the instance on all brokers, and `epoch` is
    /// the highest of an active broker.
    pub fn note_heartbeat(&self, id: String, service: String, heartbeat: &Heartbeat, epoch: i64, now_ms: TimestampMs) {
        let instances = &mut self.state.lock().instances;
        let heard = Instance { service, sequence: heartbeat.sequence, heard_ms: now_ms, heard_epoch: epoch };

        if heartbeat.is_leaving {
            instances.remove(&id);
        } else if let Some(instance) = instances.get_mut(&id) {
            *instance = heard;
        } else if instances.len() < MAX_INSTANCES
            && instances.values().filter(|instance| instance.service == heard.service).count()
                < MAX_INSTANCES_PER_SERVICE
        {
            instances.insert(id, heard);
            // The writer must include the new instance's timeout in its wait.
            self.added.notify_one();
        }
    }

    /// The id, principal and sequence of each instance whose crash no other broker would notice. `oldest_epoch` is the
    /// lowest of another active broker.
    pub fn heard_only_here(&self, oldest_epoch: Option<i64>) -> Vec<(String, String, u64)> {
        let state = self.state.lock();
        // A broker with a higher epoch registered after the last heartbeat, so it has not heard of the instance.
        let own = state
            .instances
            .iter()
            .filter(|(_, instance)| oldest_epoch.is_none_or(|oldest| oldest > instance.heard_epoch));
        own.map(|(id, instance)| (id.clone(), instance.service.clone(), instance.sequence)).collect()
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
    use activity_reports::DAY_MS;
    use activity_reports::changes::{action, outcome};

    use super::super::budgets::{SERVICE_BYTES_PER_DAY, USER_BYTES_PER_DAY};
    use super::*;

    fn take(changes: &Changes, max_bytes: usize) -> Vec<Change> {
        let oldest = changes.oldest(max_bytes);
        changes.remove(oldest.len());
        oldest.iter().map(|json| serde_json::from_slice(json).unwrap()).collect()
    }

    #[test]
    fn missing_changes_are_marked_by_a_gap() {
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

    fn heartbeat(changes: &Changes, id: &str, is_leaving: bool, now_ms: TimestampMs) {
        let heartbeat = Heartbeat { instance: 0, sequence: now_ms as u64, is_leaving };
        changes.note_heartbeat(id.into(), "User:a".into(), &heartbeat, 0, now_ms);
    }

    #[test]
    fn each_timeout_of_a_service_leaves_a_gap_with_its_own_id() {
        let changes = Changes::new(1, Uuid::ZERO);
        ["silent", "running", "stopped"].into_iter().for_each(|id| heartbeat(&changes, id, false, 0));
        heartbeat(&changes, "running", false, Heartbeat::INTERVAL_MS);
        heartbeat(&changes, "stopped", true, Heartbeat::INTERVAL_MS);

        let next_ms = changes.add_due(Heartbeat::TIMEOUT_MS, Heartbeat::TIMEOUT_MS);
        assert_eq!(next_ms, Some(Heartbeat::INTERVAL_MS + Heartbeat::TIMEOUT_MS));
        heartbeat(&changes, "running", true, 100_000);
        heartbeat(&changes, "silent", false, 100_000);
        changes.add_due(DAY_MS, DAY_MS);

        let gaps = take(&changes, usize::MAX).into_iter().filter(Change::is_gap);
        assert_eq!(Vec::from_iter(gaps.map(|it| it.id)), ["silent-timeout-0", "silent-timeout-100000"]);
    }

    #[test]
    fn a_service_that_keeps_timing_out_or_being_rejected_leaves_few_gaps() {
        let changes = Changes::new(1, Uuid::ZERO);
        for now_ms in (0..DAY_MS).step_by(Heartbeat::TIMEOUT_MS as usize) {
            changes.add_due(now_ms, now_ms);
            (0..10).for_each(|number| heartbeat(&changes, &format!("{now_ms}-{number}"), false, now_ms));
            changes.note_rejected_report("User:b".into(), now_ms);
        }

        let gaps = Vec::from_iter(take(&changes, usize::MAX).into_iter().filter(Change::is_gap));
        assert!(gaps.len() < 150 && gaps.iter().any(|it| it.at_ms > DAY_MS - 3_700_000), "{gaps:?}");
        assert_eq!(gaps.iter().filter(|it| it.reported_by.as_deref() == Some("User:b")).count(), 24);
    }

    #[test]
    fn a_service_cannot_exceed_its_budget_by_naming_many_users() {
        let changes = Changes::new(1, Uuid::ZERO);
        let mut bytes = 0;
        for number in 0..5_000 {
            let mut change = Change::new("alter", "connector", "c");
            change.after.extend((0..8).map(|key| (key.to_string(), "x".repeat(2_000))));
            changes.add(Change { user: number.to_string(), reported_by: Some("User:a".into()), ..change }, false, 0);

            let written = changes.oldest(usize::MAX);
            changes.remove(written.len());
            bytes += written.iter().map(Vec::len).sum::<usize>();
        }
        assert!(bytes < SERVICE_BYTES_PER_DAY + 20_000, "{bytes}");

        changes.add_sums(0);
        let sums = take(&changes, usize::MAX).into_iter().filter(Change::is_sum);
        assert_eq!(Vec::from_iter(sums.map(|it| it.user)), ["User:a"]);
    }
}
