//! The changes that wait for a broker, and the limits on them. A *change* is an entry for the cluster's audit history:
//! an operation that a user has made or attempted through this service.

use std::collections::{BTreeMap, VecDeque};

use activity_reports::changes::{Change, Outcome};
use types::TimestampMs;

const MAX_QUEUED_BYTES: usize = 8 << 20;
/// The brokers' limit on one report.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// For each user.
const MAX_DENIED_PER_MINUTE: usize = 60;
/// Once this many users were denied in a minute, all further denials of that minute share one limit.
const MAX_DENIED_USERS: usize = 1_000;
const MINUTE_MS: TimestampMs = 60_000;

pub(super) struct Queue {
    service: &'static str,
    /// Starts each id. The ids of another process differ in it.
    instance: u64,
    next_number: u64,
    /// The changes as JSON, the oldest first.
    waiting: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Whether the last entry is the gap that stands for the changes which do not fit.
    ends_with_overflow: bool,
    /// The start of the minute in which denied attempts are counted, and their number for each user.
    minute_start_ms: TimestampMs,
    denied: BTreeMap<String, usize>,
}

impl Queue {
    pub(super) fn new(service: &'static str, instance: u64) -> Queue {
        Queue {
            service,
            instance,
            next_number: 0,
            waiting: VecDeque::new(),
            bytes: 0,
            ends_with_overflow: false,
            minute_start_ms: 0,
            denied: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Adds a change whose texts `Change::shorten` has cut, so that it fits into one report. At a limit, the first one
    /// that is dropped leaves a gap: an entry which marks that changes are missing.
    pub(super) fn push(&mut self, change: Change) {
        if change.known_outcome() != Some(Outcome::Denied) {
            return self.push_within(change, MAX_QUEUED_BYTES);
        }

        if !(self.minute_start_ms..self.minute_start_ms + MINUTE_MS).contains(&change.at_ms) {
            self.minute_start_ms = change.at_ms;
            self.denied.clear();
        }
        // The empty name stands for all users once the map is full, which limits its size.
        let user = if self.denied.len() < MAX_DENIED_USERS { change.user.clone() } else { String::new() };
        let count = self.denied.entry(user).or_default();
        *count += 1;
        let denied = *count;

        // Anyone can cause denials, so they leave half of the queue to the changes that were made.
        if denied <= MAX_DENIED_PER_MINUTE {
            self.push_within(change, MAX_QUEUED_BYTES / 2);
        } else if denied == MAX_DENIED_PER_MINUTE + 1 {
            let cause = format!("{} denied more than {MAX_DENIED_PER_MINUTE} attempts in a minute", self.service);
            self.push_within(Change::gap(&cause, change.at_ms), MAX_QUEUED_BYTES / 2);
        }
    }

    /// Appends the change unless the queue has `max_bytes` already. A run of dropped changes leaves a single gap, which
    /// may exceed that limit.
    fn push_within(&mut self, change: Change, max_bytes: usize) {
        let fits = self.bytes < max_bytes;
        if fits {
            self.append(change);
        } else if !self.ends_with_overflow {
            let cause = format!("{} dropped changes that no broker had accepted", self.service);
            self.append(Change::gap(&cause, change.at_ms));
        }
        self.ends_with_overflow = !fits;
    }

    /// Gives the change a unique id, with which readers skip one that was sent twice, and queues its JSON.
    fn append(&mut self, mut change: Change) {
        change.id = format!("{:016x}-{}", self.instance, self.next_number);
        self.next_number += 1;

        let json = serde_json::to_vec(&change).unwrap_or_default();
        // A batch adds two brackets.
        debug_assert!(json.len() + 2 <= MAX_BATCH_BYTES, "a shortened change fits into a batch");
        self.bytes += json.len();
        self.waiting.push_back(json);
    }

    /// The number of the oldest changes that fit into one report, and their JSON array. They stay in the queue.
    pub(super) fn batch(&self) -> Option<(usize, Vec<u8>)> {
        let mut json = Vec::new();
        let mut count = 0;
        for change in &self.waiting {
            // The two further bytes are the comma and the closing bracket.
            if count > 0 && json.len() + change.len() + 2 > MAX_BATCH_BYTES {
                break;
            }
            json.push(if count == 0 { b'[' } else { b',' });
            json.extend_from_slice(change);
            count += 1;
        }
        json.push(b']');
        (count > 0).then_some((count, json))
    }

    /// Removes the changes of a batch that was accepted.
    pub(super) fn remove(&mut self, count: usize) {
        for change in self.waiting.drain(..count) {
            self.bytes -= change.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use activity_reports::changes::{kind, outcome};
    use runtime::Random;

    use super::*;

    /// Each change is named by its number.
    fn change(number: usize, at_ms: TimestampMs, outcome: &str, keys: u64) -> Change {
        let mut change = Change::new("alter", kind::CONNECTOR, &number.to_string());
        change.at_ms = at_ms;
        change.outcome = outcome.to_owned();
        for key in 0..keys {
            change.set(&key.to_string(), None, Some("x".repeat(2_000)));
        }
        change
    }

    /// Takes a batch, as a broker that accepts it. Returns whether there was one.
    fn accept(queue: &mut Queue, history: &mut Vec<Change>) -> bool {
        let Some((count, json)) = queue.batch() else { return false };
        assert!(json.len() <= MAX_BATCH_BYTES);
        history.extend(serde_json::from_slice::<Vec<Change>>(&json).expect("an array of changes"));
        queue.remove(count);
        true
    }

    #[test]
    fn every_change_arrives_once_and_in_order_or_follows_a_gap() {
        const CHANGES: usize = 1_200;
        let mut gaps = 0;
        for seed in 0..3 {
            let random = Random::seeded(seed);
            let mut queue = Queue::new("Connect", seed);
            let mut history = Vec::new();
            for number in 0..CHANGES {
                queue.push(change(number, 0, outcome::DONE, 6 + random.next_u64() % 3));
                assert!(queue.bytes < MAX_QUEUED_BYTES + MAX_BATCH_BYTES);
                // The brokers are away for longer with each seed.
                if random.next_u64().is_multiple_of(1 + seed * 300) {
                    accept(&mut queue, &mut history);
                }
            }
            while accept(&mut queue, &mut history) {}

            let mut expected = 0;
            let mut follows_gap = false;
            for change in &history {
                if !change.is_gap() {
                    let number: usize = change.name.parse().unwrap();
                    assert!(if follows_gap { number > expected } else { number == expected }, "seed {seed}");
                    expected = number + 1;
                }
                follows_gap = change.is_gap();
                gaps += usize::from(follows_gap);
            }
            assert_eq!(expected < CHANGES, follows_gap, "seed {seed}");
            assert_eq!(history.iter().map(|it| &it.id).collect::<BTreeSet<_>>().len(), history.len());
            assert_eq!(queue.bytes, 0);
        }
        assert!(gaps > 0, "no seed has filled the queue");
    }

    #[test]
    fn a_flood_of_denials_leaves_one_gap_a_minute_and_displaces_no_change() {
        let mut queue = Queue::new("Connect", 1);
        for number in 0..1_200 {
            queue.push(change(number, MINUTE_MS + number as i64 * 100, outcome::DENIED, 0));
        }
        assert_eq!(queue.len(), 2 * (MAX_DENIED_PER_MINUTE + 1));

        for number in 0..1_000 {
            queue.push(change(number, (10 + number as i64) * MINUTE_MS, outcome::DENIED, 8));
        }
        queue.push(change(0, 0, outcome::DONE, 8));
        let mut history = Vec::new();
        while accept(&mut queue, &mut history) {}
        assert_eq!(history.iter().filter(|it| it.is_gap()).count(), 3);
        assert_eq!(history.last().unwrap().outcome, outcome::DONE);
    }
}
