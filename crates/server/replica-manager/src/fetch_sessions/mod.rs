//! Incremental fetch sessions (KIP-227): a consumer names its partitions once, and then only what changes.
//!
//! A session has an id, and an epoch that rises with every fetch. Epoch 0 starts a session and ends the one that the
//! request names. Epoch -1 requests no session.
//!
//! The number of sessions and of their partitions is limited. A new session evicts another by Kafka's rules: that one
//! is unused, or is old and has fewer partitions. A consumer without a session names every partition in each request.

mod consumer;
mod replica;

pub use consumer::{Access, ConsumerPartitions, ConsumerTopic, Offsets, SlotKey};
pub use replica::{NextRead, ReplicaSession, SentOffsets, Slot};

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use observe::{Counter, Page};
use parking_lot::Mutex;
use runtime::Random;
use types::{ErrorCode, Offset, Str, Uuid};
use wire::{FetchRequest, fetch_request, fetch_response};

/// A session can be evicted after this time without a fetch, and by a larger one at this age.
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// Partitions in one session.
const MAX_PARTITIONS: usize = 100_000;
const TOPIC_IDS_SINCE: i16 = 13;

/// A topic as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicRef {
    Name(Str),
    Id(Uuid),
}

impl TopicRef {
    pub fn of(version: i16, id: Uuid, name: &Str) -> TopicRef {
        if version >= TOPIC_IDS_SINCE { TopicRef::Id(id) } else { TopicRef::Name(name.detached()) }
    }

    /// The topic's entry in a response, without partitions.
    pub fn response(&self) -> fetch_response::Response {
        match self {
            TopicRef::Name(name) => fetch_response::Response { topic: name.clone(), ..Default::default() },
            TopicRef::Id(id) => fetch_response::Response { topic_id: *id, ..Default::default() },
        }
    }
}

/// One partition of a topic as the request names it.
pub type PartitionRef = (TopicRef, i32);

/// The fetch parameters of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub fetch_offset: Offset,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub log_start_offset: Offset,
}

impl Wanted {
    pub fn of(partition: &fetch_request::Partition) -> Wanted {
        Wanted {
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            // As in Kafka, every negative epoch means none.
            current_leader_epoch: partition.current_leader_epoch.max(types::NO_EPOCH),
            last_fetched_epoch: partition.last_fetched_epoch.max(types::NO_EPOCH),
            log_start_offset: partition.log_start_offset,
        }
    }
}

/// A consumer's state, in a session or with its connection.
pub type SharedConsumer = Arc<Mutex<Consumer>>;

/// The state that a connection keeps from its last Fetch.
#[derive(Debug, Default)]
pub struct KeptConsumer {
    pub without_session: Option<SharedConsumer>,
    /// Spares the next request the lock of the session table.
    session: Weak<Entry>,
}

/// The state of one consumer.
#[derive(Debug, Default)]
pub struct Consumer {
    pub partitions: ConsumerPartitions,
    next_epoch: i32,
    uses_ids: bool,
    has_long_name: bool,
    /// Where its partitions are counted, and how many.
    counted: Option<(Arc<Limit>, usize)>,
}

/// A number of partitions with its maximum.
#[derive(Debug)]
struct Limit {
    count: AtomicUsize,
    max: usize,
}

impl Limit {
    fn has_room_for(&self, more: usize) -> bool {
        self.count.load(Ordering::Relaxed).saturating_add(more) <= self.max
    }
}

impl Consumer {
    /// Counts the consumer's partitions against `limit`, in place of their earlier count. Returns false if they must
    /// not be kept: they exceed the limit, there are none, or a topic name is too long.
    fn count_in(&mut self, limit: &Arc<Limit>) -> bool {
        let size = self.partitions.len();
        if !self
            .counted
            .as_ref()
            .is_some_and(|(counted_in, counted)| Arc::ptr_eq(counted_in, limit) && *counted == size)
        {
            self.uncount();
            if !limit.has_room_for(size) {
                return false;
            }
            limit.count.fetch_add(size, Ordering::Relaxed);
            self.counted = Some((limit.clone(), size));
        }
        size > 0 && !self.has_long_name
    }

    fn uncount(&mut self) {
        if let Some((limit, size)) = self.counted.take() {
            limit.count.fetch_sub(size, Ordering::Relaxed);
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.uncount();
    }
}

/// The sessions of a node, at most `max.incremental.fetch.session.cache.slots`, with at most
/// `vltava.max.fetch.session.partitions`.
#[derive(Debug)]
pub struct FetchSessions {
    slots: usize,
    random: Random,
    sessions: Mutex<HashMap<i32, Arc<Entry>>>,
    in_sessions: Arc<Limit>,
    in_connections: Arc<Limit>,
    evictions: Counter,
}

#[derive(Debug)]
struct Entry {
    id: i32,
    consumer: SharedConsumer,
    /// The number of partitions when the session began.
    size: usize,
    begun: Duration,
    used: Mutex<Duration>,
}

impl FetchSessions {
    /// `slots` limits the number of sessions, and `partitions` their partitions. Connections without a session may keep
    /// half as many partitions in addition.
    pub fn new(slots: usize, partitions: usize, random: Random) -> FetchSessions {
        let [in_sessions, in_connections] =
            [partitions, partitions / 2].map(|max| Arc::new(Limit { count: 0.into(), max }));
        FetchSessions {
            slots,
            random,
            sessions: Mutex::default(),
            in_sessions,
            in_connections,
            evictions: Counter::default(),
        }
    }

    /// The number of sessions, and of their partitions.
    fn counts(&self) -> (usize, usize) {
        (self.sessions.lock().len(), self.in_sessions.count.load(Ordering::Relaxed))
    }

    pub fn print(&self, page: &mut Page) {
        let (sessions, partitions) = self.counts();
        for (name, value) in [("fetchsessions", sessions), ("fetchpartitionscached", partitions)] {
            page.gauge(&format!("kafka_server_fetchsessioncache_numincremental{name}"), &[], value as f64);
        }
        let evictions = self.evictions.value();
        page.counter("kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total", &[], evictions);
    }

    /// Applies a request to its session, or else to the state that its connection has `kept`. Unless the fetch is
    /// incremental, the result also lists its partitions.
    pub fn apply(
        &self,
        request: &FetchRequest,
        version: i16,
        kept: &mut KeptConsumer,
        now: Duration,
    ) -> Result<(SharedConsumer, Option<Vec<SlotKey>>), ErrorCode> {
        let without_session = kept.without_session.take();
        // Any other epoch makes the fetch incremental.
        if !matches!(request.session_epoch, -1 | 0) {
            return self.update(request, version, kept, now);
        }
        // A full fetch ends the session that it names, and reuses the state that the connection has kept.
        self.end(request.session_id);
        let shared = without_session.unwrap_or_default();
        let mut consumer = shared.lock();
        consumer.uses_ids = version >= TOPIC_IDS_SINCE;
        consumer.has_long_name = has_long_name(request);
        let named = consumer.partitions.replace(request, version);
        drop(consumer);
        Ok((shared, Some(named)))
    }

    /// Applies an incremental request to its session, and returns the session's state. The list of partitions is `None`
    /// because the response is incremental too, unless the request has removed the last partition.
    fn update(
        &self,
        request: &FetchRequest,
        version: i16,
        kept: &mut KeptConsumer,
        now: Duration,
    ) -> Result<(SharedConsumer, Option<Vec<SlotKey>>), ErrorCode> {
        let shared = {
            let known = kept.session.upgrade().filter(|entry| entry.id == request.session_id);
            let entry = known.or_else(|| self.sessions.lock().get(&request.session_id).cloned());
            let entry = entry.ok_or(ErrorCode::FetchSessionIdNotFound)?;
            *entry.used.lock() = now;
            kept.session = Arc::downgrade(&entry);
            entry.consumer.clone()
        };

        let mut consumer = shared.lock();
        if request.session_epoch != consumer.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        // A session identifies its topics either by name or by id, and cannot change between the two.
        if consumer.uses_ids != (version >= TOPIC_IDS_SINCE) {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // No session has more partitions than this, so no valid request removes more.
        if request.forgotten_topics_data.iter().map(|topic| topic.partitions.len()).sum::<usize>() > MAX_PARTITIONS {
            return Err(ErrorCode::InvalidRequest);
        }

        // The epoch wraps around to 1, because 0 and -1 request a full fetch.
        consumer.next_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
        consumer.has_long_name = has_long_name(request);
        consumer.partitions.update(request, version);
        let size = consumer.partitions.len();
        let is_kept = consumer.count_in(&self.in_sessions);
        drop(consumer);

        // The session continues only in the second case.
        let ended = match size {
            // The client has removed its last partition, and gets an empty full response.
            0 => Ok((SharedConsumer::default(), Some(Vec::new()))),
            1..=MAX_PARTITIONS if is_kept => return Ok((shared, None)),
            // The node's limit on partitions in sessions is reached, or a topic name is too long. After this error the
            // client starts again with a full fetch, perhaps without a session.
            1..=MAX_PARTITIONS => Err(ErrorCode::FetchSessionIdNotFound),
            _ => Err(ErrorCode::InvalidRequest),
        };
        self.end(request.session_id);
        ended
    }

    /// Removes a session. The id 0 means none.
    fn end(&self, id: i32) {
        if id != 0 {
            // The session is dropped after the lock of the table is released.
            let ended = self.sessions.lock().remove(&id);
            drop(ended);
        }
    }

    /// May a connection keep this state for its next fetch?
    pub fn admit_without_session(&self, consumer: &SharedConsumer) -> bool {
        consumer.lock().count_in(&self.in_connections)
    }

    /// Starts a session after a full response, and returns its id. Returns 0 if the cache is full, or if the consumer
    /// has no partitions, too many, or a topic name that is too long.
    pub fn begin(&self, shared: &SharedConsumer, now: Duration) -> i32 {
        let mut consumer = shared.lock();
        let size = consumer.partitions.len();
        if size == 0 || size > MAX_PARTITIONS || consumer.has_long_name {
            return 0;
        }

        let mut sessions = self.sessions.lock();
        // Sessions are evicted until there is a free slot, and the limit on partitions admits this one.
        while sessions.len() >= self.slots || !consumer.count_in(&self.in_sessions) {
            let is_old = |since: Duration| now.saturating_sub(since) > EVICTABLE_AFTER;
            let idle = sessions.iter().filter(|(_, entry)| is_old(*entry.used.lock()));
            let idle = idle.min_by_key(|(_, entry)| *entry.used.lock());
            // A session is worth more to a client with more partitions.
            let smaller = sessions.iter().filter(|(_, entry)| is_old(entry.begun) && entry.size < size);
            // A session that is still in use is evicted only for its slot, and never for its partitions.
            let smaller = smaller.min_by_key(|(_, entry)| entry.size).filter(|_| sessions.len() >= self.slots);
            let Some(id) = idle.or(smaller).map(|(&id, _)| id) else { return 0 };
            sessions.remove(&id);
            self.evictions.add(1);
        }

        // A session id is positive, because 0 means no session.
        let id = loop {
            let id = (self.random.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };

        consumer.next_epoch = 1;
        sessions.insert(id, Arc::new(Entry { id, consumer: shared.clone(), size, begun: now, used: now.into() }));
        id
    }
}

/// Whether the request has a name that is too long for a topic. The memory of sessions is limited only by the number
/// of their partitions, so no session keeps such a name.
pub fn has_long_name(request: &FetchRequest) -> bool {
    request.topics.iter().any(|topic| topic.topic.len() > types::MAX_TOPIC_NAME_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: Duration = Duration::from_secs(121);

    pub(super) fn request(session_id: i32, session_epoch: i32, partitions: &[i32], forgotten: &[i32]) -> FetchRequest {
        let partitions =
            partitions.iter().map(|&partition| fetch_request::Partition { partition, ..Default::default() });
        let topics =
            vec![fetch_request::Topic { topic: "t".into(), partitions: partitions.collect(), ..Default::default() }];
        let forgotten = fetch_request::ForgottenTopicsData {
            topic: "t".into(),
            partitions: forgotten.to_vec(),
            ..Default::default()
        };
        FetchRequest { session_id, session_epoch, topics, forgotten_topics_data: vec![forgotten], ..Default::default() }
    }

    fn consumer(sessions: &FetchSessions, request: &FetchRequest) -> SharedConsumer {
        sessions.apply(request, 12, &mut KeptConsumer::default(), Duration::ZERO).unwrap().0
    }

    fn begin(sessions: &FetchSessions, partitions: &[i32], now: Duration) -> i32 {
        sessions.begin(&consumer(sessions, &request(0, 0, partitions, &[])), now)
    }

    /// The session's number of partitions afterwards.
    fn fetch(sessions: &FetchSessions, request: FetchRequest) -> Result<usize, ErrorCode> {
        sessions
            .apply(&request, 12, &mut KeptConsumer::default(), LATE)
            .map(|(consumer, _)| consumer.lock().partitions.len())
    }

    #[test]
    fn a_connection_finds_its_session_without_the_table_until_the_session_ends() {
        let (sessions, mut kept) = (FetchSessions::new(10, 100, Random::seeded(1)), KeptConsumer::default());
        let id = begin(&sessions, &[0], LATE);
        let mut fetch = |epoch| sessions.apply(&request(id, epoch, &[], &[]), 12, &mut kept, LATE).map(drop);
        assert_eq!(fetch(1), Ok(()));
        let table = std::mem::take(&mut *sessions.sessions.lock());
        assert_eq!(fetch(2), Ok(()));
        drop(table);
        assert_eq!(fetch(3), Err(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn epochs_must_follow_each_other_and_a_full_fetch_ends_the_session() {
        let sessions = FetchSessions::new(10, 100, Random::seeded(1));
        let id = begin(&sessions, &[0, 1], LATE);
        assert_eq!(fetch(&sessions, request(id, 1, &[2, 3], &[0])), Ok(3));
        assert_eq!(fetch(&sessions, request(id, 1, &[], &[])), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(fetch(&sessions, request(id, 2, &[], &[])), Ok(3));
        assert_eq!(fetch(&sessions, request(id ^ 1, 1, &[], &[])), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(fetch(&sessions, request(id, 0, &[0], &[])), Ok(1));
        assert_eq!(sessions.counts(), (0, 0));
    }

    #[test]
    fn partitions_of_all_sessions_have_a_limit() {
        let sessions = FetchSessions::new(10, 5, Random::seeded(1));
        let id = begin(&sessions, &[0, 1, 2], LATE);
        assert_eq!(begin(&sessions, &[0, 1, 2], LATE), 0, "there is room for two");
        assert_ne!(begin(&sessions, &[0], LATE), 0);
        assert_eq!(fetch(&sessions, request(id, 1, &[3], &[0])), Ok(3));
        assert_eq!(fetch(&sessions, request(id, 2, &[4, 5, 6], &[])), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(sessions.counts(), (1, 1));
    }

    #[test]
    fn partitions_of_all_connections_have_a_limit() {
        let sessions = FetchSessions::new(10, 6, Random::seeded(1));
        let [first, second] = [(); 2].map(|()| consumer(&sessions, &request(0, -1, &[0, 1], &[])));
        assert!(sessions.admit_without_session(&first) && !sessions.admit_without_session(&second));
        drop(first);
        assert!(sessions.admit_without_session(&second));
    }

    #[test]
    fn larger_session_evicts_an_old_one() {
        let sessions = FetchSessions::new(2, 100, Random::seeded(1));
        let ids = [begin(&sessions, &[0], Duration::ZERO), begin(&sessions, &[0, 1, 2], Duration::ZERO)];
        let exist = |epoch| ids.map(|id| fetch(&sessions, request(id, epoch, &[], &[])).is_ok());
        assert_eq!(exist(1), [true, true]);
        assert_ne!(begin(&sessions, &[0, 1], LATE), 0);
        assert_eq!(exist(2), [false, true]);
        assert_eq!(begin(&sessions, &[0, 1], LATE), 0, "one of the same size, and one that is larger");
    }

    #[test]
    fn a_full_cache_gives_no_session_until_one_is_unused() {
        let sessions = FetchSessions::new(1, 100, Random::seeded(1));
        assert_eq!(
            [Duration::ZERO, Duration::ZERO, LATE].map(|now| begin(&sessions, &[0], now) != 0),
            [true, false, true]
        );
        assert_eq!((sessions.counts(), sessions.evictions.value()), ((1, 1), 1));
    }

    #[test]
    fn names_that_no_topic_can_have_are_not_kept() {
        let (sessions, mut long) = (FetchSessions::new(10, 100, Random::seeded(1)), request(0, 0, &[0], &[]));
        long.topics[0].topic = "x".repeat(250).into();
        assert_eq!(sessions.begin(&consumer(&sessions, &long), LATE), 0);
        assert!(!sessions.admit_without_session(&consumer(&sessions, &long)));
        (long.session_id, long.session_epoch) = (begin(&sessions, &[0], LATE), 1);
        assert_eq!(fetch(&sessions, long), Err(ErrorCode::FetchSessionIdNotFound));
    }
}
