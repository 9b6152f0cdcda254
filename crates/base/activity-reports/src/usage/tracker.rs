//! One broker's memory of who has used each topic. It does no I/O, and the time is an argument.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use types::{NodeId, SharedSort, TimestampMs, Uuid};

use super::{HandedOver, LastUse, Span, TopicUse, UsageHandover, UsageReport, User};
use crate::DAY_MS;

/// A user stays listed for this long after its last use.
pub const USER_RETENTION_MS: TimestampMs = 30 * DAY_MS;
/// The maximum number of client ids of one principal and address in one topic. A client that makes up an id for each
/// connection thus displaces only its own entries.
pub(super) const MAX_IDS: usize = 8;
pub(super) const MAX_USERS_PER_TOPIC: usize = 64;
/// The memory of all users. Beyond it, the tracker forgets the quarter that was seen longest ago.
pub(super) const MAX_USER_BYTES: usize = 8 << 20;
/// About the memory of a user without its names.
const USER_BYTES: usize = 160;
/// The sizes of the topics are kept at this interval, and growth is measured from the youngest that are a day old.
const SIZES_INTERVAL_MS: TimestampMs = DAY_MS / 4;
/// Growth is not extrapolated to a day from a shorter time than this.
const MIN_GROWTH_WINDOW_MS: TimestampMs = 600_000;

/// The topics in one request of a handover, which must fit into a query.
const HANDOVER_TOPICS: usize = 10_000;

/// The maximum number of processes that the tracker remembers. Those that fail before they register count too.
const MAX_RUNS: usize = 100;

/// A value, and its last saved form in the tracker's file. `saved` is `None` if the file lacks it.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored<T, S = T> {
    pub(super) now: T,
    pub(super) saved: Option<S>,
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) first_seen_ms: TimestampMs,
    pub(super) last: Stored<LastUse>,
    pub(super) users: Vec<Stored<User, LastUse>>,
    /// The last use of the latest user that a limit has displaced.
    pub(super) omitted_ms: Option<TimestampMs>,
    pub(super) placement: Stored<Placement>,
    /// The last argument of [`UsageTracker::note_placement`].
    pub(super) noted_epochs: Option<i64>,
    /// The value of [`Placement::spared_since_ms`] if the placement has not changed across the crash.
    pub(super) unconfirmed_ms: Option<TimestampMs>,
}

/// What shows that a crash has lost no use of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Placement {
    /// The topic's epochs at a time at which this broker had no replica, and the tracker had all earlier uses. While they
    /// stay the same, the broker has served no further use.
    pub(super) epochs: Option<i64>,
    /// See [`TopicUse::spared_since_ms`].
    pub(super) spared_since_ms: Option<TimestampMs>,
}

/// The bytes of this broker's replicas of each topic at one time.
#[derive(Debug)]
pub(super) struct Sizes {
    pub(super) at_ms: TimestampMs,
    pub(super) bytes: BTreeMap<Uuid, u64>,
    pub(super) is_saved: bool,
}

/// The uses of topics that one broker has served.
#[derive(Debug)]
pub struct UsageTracker {
    pub(super) since_ms: TimestampMs,
    /// The last start after a crash.
    pub(super) crashed_ms: Option<TimestampMs>,
    /// The incarnation ids of the last processes that have kept this tracker, the oldest first.
    pub(super) runs: Vec<Uuid>,
    /// When each other broker was first and last seen active, and what it handed over when it last stopped.
    pub(super) brokers: BTreeMap<NodeId, Stored<Span>>,
    pub(super) topics: BTreeMap<Uuid, Topic>,
    /// The oldest first.
    pub(super) sizes: VecDeque<Sizes>,
    pub(super) user_bytes: usize,
    /// The length of the file, and its length after it was last replaced. `None` if it must be replaced.
    pub(super) file_bytes: Option<(usize, usize)>,
}

impl UsageTracker {
    /// A tracker that knows nothing before this time.
    pub fn new(since_ms: TimestampMs) -> UsageTracker {
        UsageTracker {
            since_ms,
            crashed_ms: None,
            runs: Vec::new(),
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            sizes: VecDeque::new(),
            user_bytes: 0,
            file_bytes: None,
        }
    }

    /// Notes a process that keeps this tracker. It must be saved before that process registers.
    /// `incarnation` is the id with which the process registers at the controller.
    pub fn note_run(&mut self, incarnation: Uuid) {
        self.runs.drain(..self.runs.len().saturating_sub(MAX_RUNS - 1));
        self.runs.push(incarnation);
        // Only a save that replaces the file writes the runs.
        self.file_bytes = None;
    }

    /// Checks the process that was registered as this broker before. If it did not keep this tracker, as after a run of
    /// Apache Kafka or with a restored directory, its clients are unknown.
    pub fn check_predecessor(&mut self, incarnation: Option<Uuid>, now_ms: TimestampMs) {
        if incarnation.is_none_or(|id| !self.runs.contains(&id)) {
            self.claim_only_since(now_ms);
        }
    }

    /// Keeps what the tracker has, but no longer claims that it is complete before this time.
    pub fn claim_only_since(&mut self, now_ms: TimestampMs) {
        self.since_ms = now_ms;
        self.crashed_ms = None;
        // The start time is in the file's header, so the next save must replace the file.
        self.file_bytes = None;
    }

    /// Notes that the last process did not save its last uses. They can have been of any topic, until
    /// [`UsageTracker::note_placement`] shows otherwise.
    pub fn note_crash(&mut self, now_ms: TimestampMs) {
        for topic in self.topics.values_mut() {
            let spared_ms = topic.placement.now.spared_since_ms.take();
            // If the topic turns out to have had no replica here, its uses are complete since the last crash that may
            // have lost some. That is the previous crash unless it spared the topic too, and 0 if there was none.
            topic.unconfirmed_ms = Some(self.crashed_ms.map_or(0, |at_ms| spared_ms.unwrap_or(at_ms)));
        }
        self.crashed_ms = self.crashed_ms.max(Some(now_ms));
        self.file_bytes = None;
    }

    /// Notes where a topic is. `epochs` grows with each change of its partitions, and is `None` if this broker has a
    /// replica. The metadata must be newer than this process's registration, and the tracker must have all uses so far.
    pub fn note_placement(&mut self, topic: Uuid, epochs: Option<i64>) {
        let Some(topic) = self.topics.get_mut(&topic) else { return };
        let placement = &mut topic.placement.now;
        // In the first call after a crash, unchanged epochs show that this broker has had no replica in between, so the
        // crash has lost no use of the topic.
        if let Some(since_ms) = topic.unconfirmed_ms.take()
            && epochs.is_some()
            && epochs == placement.epochs
        {
            placement.spared_since_ms = Some(since_ms);
        }

        // A request to a replica that has just been removed may not have been counted yet.
        // So the epochs count only when two calls in a row have the same.
        if std::mem::replace(&mut topic.noted_epochs, epochs) == epochs {
            placement.epochs = epochs;
        }
    }

    /// From when the tracker has every use: its start, or the last start after a crash.
    fn complete_since_ms(&self) -> TimestampMs {
        self.since_ms.max(self.crashed_ms.unwrap_or(self.since_ms))
    }

    /// Notes that another broker is active with this epoch.
    pub fn note_broker(&mut self, id: NodeId, epoch: i64, now_ms: TimestampMs) {
        self.add_span(id, Span { first_ms: now_ms, last_ms: now_ms, epoch, handed_over: None });
    }

    fn add_span(&mut self, id: NodeId, span: Span) {
        self.brokers.entry(id).or_insert(Stored { now: span, saved: None }).now.add(span);
    }

    /// The requests that give another broker the last use of each topic. `broker` and `epoch` are this broker's.
    pub fn hand_over(&self, broker: NodeId, epoch: i64) -> Vec<UsageHandover> {
        let used = self.topics.iter().filter(|(_, topic)| topic.last.now.latest_ms().is_some());
        let mut topics: Vec<(String, LastUse)> = used.map(|(id, topic)| (id.to_string(), topic.last.now)).collect();

        let mut requests = Vec::new();
        while topics.len() > HANDOVER_TOPICS {
            let part = topics.split_off(topics.len() - HANDOVER_TOPICS);
            requests.push(UsageHandover { broker, topics: part, ..UsageHandover::default() });
        }
        // Only the last request tells the receiver that it has everything.
        let complete = Some(HandedOver { epoch, since_ms: self.complete_since_ms() });
        requests.push(UsageHandover { broker, topics, brokers: self.report().brokers, complete });
        requests
    }

    /// Adds what another broker has handed over to the broker `own_id`. Returns false if the tracker lacks one of the
    /// topics, whose use is then lost; the other broker must not send the rest.
    pub fn take_over(&mut self, own_id: NodeId, handover: &UsageHandover, now_ms: TimestampMs) -> bool {
        // The next save writes the uses together with the claim to have them.
        self.file_bytes = None;
        let mut knows_all_topics = true;
        for (id, last) in &handover.topics {
            let topic = id.parse().ok().and_then(|id| self.topics.get_mut(&id));
            knows_all_topics &= topic.is_some();
            if let Some(topic) = topic {
                topic.last.now.add(*last);
            }
        }

        // The rest applies only to the last request of a handover, and only if no use was lost.
        let Some(complete) = handover.complete.filter(|_| knows_all_topics) else { return knows_all_topics };
        // The sender has also seen this broker, but `brokers` is only about the others.
        for (id, span) in handover.brokers.iter().filter(|(id, _)| **id != own_id) {
            self.add_span(*id, *span);
        }
        let span = Span { first_ms: now_ms, last_ms: now_ms, epoch: complete.epoch, handed_over: Some(complete) };
        self.add_span(handover.broker, span);
        true
    }

    /// Adds the cluster's new topics, and forgets the deleted ones.
    pub fn set_topics(&mut self, ids: &mut dyn Iterator<Item = Uuid>, now_ms: TimestampMs) {
        // The topics that still exist move back, so the deleted ones remain here.
        let mut deleted = std::mem::take(&mut self.topics);
        for id in ids {
            let topic = deleted.remove(&id).unwrap_or_else(|| Topic { first_seen_ms: now_ms, ..Topic::default() });
            self.topics.insert(id, topic);
        }
        let users = deleted.values().flat_map(|topic| &topic.users);
        self.user_bytes -= users.map(|user| memory_of(&user.now)).sum::<usize>();
    }

    /// Notes a use of a topic whose client is not known.
    pub fn note_use(&mut self, topic: Uuid, last: LastUse) {
        if let Some(topic) = self.topics.get_mut(&topic) {
            topic.last.now.add(last);
        }
    }

    /// Notes a use of a topic by a user, which is a client with this principal, client id and address. `last` has the
    /// times of its last write and its last read. A topic that `set_topics` has not added is ignored.
    pub fn note_user(&mut self, topic: Uuid, [principal, client_id, host]: [&str; 3], last: LastUse) {
        let Some(topic) = self.topics.get_mut(&topic) else { return };
        // `add` keeps the later write time and the later read time.
        topic.last.now.add(last);

        // Siblings have the same principal and address, and differ only in their client ids.
        let is_sibling = |user: &User| user.host == host && user.principal == principal;
        if let Some(known) =
            topic.users.iter_mut().find(|user| user.now.client_id == client_id && is_sibling(&user.now))
        {
            known.now.last.add(last);
            return;
        }

        let user =
            User { principal: principal.to_owned(), client_id: client_id.to_owned(), host: host.to_owned(), last };
        self.user_bytes += memory_of(&user);
        topic.users.push(Stored { now: user, saved: None });

        if topic.users.iter().filter(|user| is_sibling(&user.now)).count() > MAX_IDS {
            self.user_bytes -= topic.displace_oldest(&is_sibling);
        } else if topic.users.len() > MAX_USERS_PER_TOPIC {
            self.user_bytes -= topic.displace_oldest(&|_| true);
        }
        if self.user_bytes > MAX_USER_BYTES {
            self.displace_oldest_quarter();
        }
    }

    /// Frees memory by forgetting the quarter of all users that was seen longest ago.
    fn displace_oldest_quarter(&mut self) {
        let mut times: Vec<(Option<TimestampMs>, Uuid)> = Vec::new();
        for (id, topic) in &self.topics {
            times.extend(topic.users.iter().map(|user| (user.now.last.latest_ms(), *id)));
        }
        times.shared_sort_by(|a, b| a.0.cmp(&b.0));

        // Each entry stands for one user. The entries are in order of age, so that user is the oldest that its topic
        // still has.
        for (_, id) in &times[..times.len().div_ceil(4)] {
            self.user_bytes -= self.topics.get_mut(id).map_or(0, |topic| topic.displace_oldest(&|_| true));
        }
    }

    /// Forgets the users that were last seen more than 30 days ago.
    pub fn expire(&mut self, now_ms: TimestampMs) {
        let oldest_ms = Some(now_ms - USER_RETENTION_MS);
        for topic in self.topics.values_mut() {
            for expired in topic.users.extract_if(.., |user| user.now.last.latest_ms() < oldest_ms) {
                self.user_bytes -= memory_of(&expired.now);
            }
            // A displaced user would have expired by now too, so the list no longer omits anyone.
            topic.omitted_ms = topic.omitted_ms.filter(|at_ms| Some(*at_ms) >= oldest_ms);
        }
    }

    /// Whether it is time for [`UsageTracker::note_sizes`].
    pub fn needs_sizes(&self, now_ms: TimestampMs) -> bool {
        // The intervals follow the wall clock, so that all brokers measure growth over the same time, and the growth of
        // a replica that moves cancels out.
        self.sizes.back().is_none_or(|last| now_ms / SIZES_INTERVAL_MS > last.at_ms / SIZES_INTERVAL_MS)
    }

    /// Notes the bytes of this broker's replicas of each topic.
    pub fn note_sizes(&mut self, bytes: BTreeMap<Uuid, u64>, at_ms: TimestampMs) {
        self.sizes.push_back(Sizes { at_ms, bytes, is_saved: false });
        // Four intervals are a day. The oldest sample is dropped as soon as the next one is a day old too.
        while self.sizes.get(1).is_some_and(|second| at_ms / SIZES_INTERVAL_MS - second.at_ms / SIZES_INTERVAL_MS >= 4)
        {
            self.sizes.pop_front();
        }
    }

    /// The bytes by which this broker's replicas of a topic grow in a day, given their size now.
    /// It extrapolates from the oldest sample. Returns `None` while that is younger than `MIN_GROWTH_WINDOW_MS`.
    pub fn growth_per_day(&self, topic: Uuid, bytes: u64, now_ms: TimestampMs) -> Option<i64> {
        let earlier = self.sizes.front().filter(|size| now_ms - size.at_ms >= MIN_GROWTH_WINDOW_MS)?;
        let growth = bytes as f64 - earlier.bytes.get(&topic).copied().unwrap_or(0) as f64;
        Some((growth * DAY_MS as f64 / (now_ms - earlier.at_ms) as f64) as i64)
    }

    /// A report without topics.
    pub fn report(&self) -> UsageReport {
        // After a crash, the report also has the tracker's original start, because only the unsaved uses were lost.
        let started_ms = self.crashed_ms.map(|_| self.since_ms);
        let mut report = UsageReport { since_ms: self.complete_since_ms(), started_ms, ..UsageReport::default() };
        for (id, span) in &self.brokers {
            report.brokers.insert(*id, span.now);
        }
        report
    }

    /// The uses of a topic, with the users that `is_listed` accepts.
    /// Returns `None` for an unknown topic. The caller fills in the name, the rates, the sizes and the dependents.
    pub fn topic(&self, id: Uuid, is_listed: &dyn Fn(&User) -> bool) -> Option<TopicUse> {
        let topic = self.topics.get(&id)?;
        let users = topic.users.iter().map(|user| &user.now);
        Some(TopicUse {
            first_seen_ms: topic.first_seen_ms,
            spared_since_ms: topic.placement.now.spared_since_ms,
            last: topic.last.now,
            users: users.filter(|user| is_listed(user)).cloned().collect(),
            omits_users: topic.omitted_ms.is_some(),
            ..TopicUse::default()
        })
    }

    /// About the memory of all users.
    pub fn user_bytes(&self) -> usize {
        self.user_bytes
    }
}

impl Topic {
    /// Removes the user that was seen longest ago among some, and returns its memory.
    fn displace_oldest(&mut self, is_candidate: &dyn Fn(&User) -> bool) -> usize {
        let candidates = self.users.iter().enumerate().filter(|(_, user)| is_candidate(&user.now));
        let Some((index, _)) = candidates.min_by_key(|(_, user)| user.now.last.latest_ms()) else { return 0 };

        let displaced = self.users.remove(index).now;
        self.omitted_ms = self.omitted_ms.max(displaced.last.latest_ms());
        memory_of(&displaced)
    }
}

fn memory_of(user: &User) -> usize {
    USER_BYTES + user.principal.len() + user.client_id.len() + user.host.len()
}
