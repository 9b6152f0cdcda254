//! Incremental fetch sessions (KIP-227): a consumer names its partitions once, then only what changes.
//!
//! A session belongs to an id and an epoch that rises with every fetch. A fetch with epoch 0 begins one (and ends the one it
//! names), −1 wants none; any other epoch must be the next of its session. An incremental answer leaves out partitions that
//! have nothing to say. Partitions that gave data move to the end of the line, so that none starves behind a busy one.
//!
//! Sessions are few, and so are the partitions in all of them together. Where there is no room, one gives way to a new one by Kafka's
//! rules: it was not used for a while, or it is old and has fewer partitions. Who gets none fetches as before, naming every partition.

mod names;
mod replica;

pub(crate) use replica::{ReplicaSession, Slot};

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use observe::{Counter, Page};
use parking_lot::Mutex;
use runtime::Random;
use types::{ErrorCode, Offset, Str, Uuid};
use wire::fetch_request::ForgottenTopicsData;

use names::TopicNames;

/// A session that was not used for so long gives its place to a new one; one that is so old to a larger one.
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// Partitions in one session.
const MAX_PARTITIONS: usize = 100_000;

/// A topic as the request names it: by name up to version 12, by id from 13.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum TopicRef {
    Name(Str),
    Id(Uuid),
}

/// One partition of a topic as the request names it.
pub(crate) type PartitionRef = (TopicRef, i32);

/// What is wanted of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) fetch_offset: Offset,
    pub(crate) max_bytes: i32,
    pub(crate) current_leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
    pub(crate) log_start_offset: Offset,
}

/// What was last said of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    pub(crate) log_start_offset: Offset,
}

/// Nothing was said yet, or an error: whatever comes next is news.
const UNTOLD: Told = Told { high_watermark: -1, last_stable_offset: -1, log_start_offset: -1 };

#[derive(Debug)]
struct State {
    next_epoch: i32,
    partitions: BTreeMap<PartitionRef, (Wanted, Told)>,
    line: Vec<PartitionRef>,
    names: TopicNames,
}

/// One session.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    uses_ids: bool,
    state: Mutex<State>,
    all: Arc<Partitions>,
}

/// The partitions of all sessions.
#[derive(Debug)]
struct Partitions {
    count: AtomicUsize,
    limit: usize,
}

impl Partitions {
    fn has_room_for(&self, more: usize) -> bool {
        self.count.load(Ordering::Relaxed).saturating_add(more) <= self.limit
    }
}

impl Drop for FetchSession {
    fn drop(&mut self) {
        self.all.count.fetch_sub(self.state.get_mut().partitions.len(), Ordering::Relaxed);
    }
}

/// How this fetch is to be answered.
#[derive(Debug)]
pub(crate) enum FetchContext {
    /// Every partition of the request; no session.
    Sessionless(Vec<(PartitionRef, Wanted)>),
    /// Every partition of the request; a session shall begin.
    Full(Vec<(PartitionRef, Wanted)>),
    /// Every partition of the session, as far as it has something to say.
    Incremental(Arc<FetchSession>, Vec<(PartitionRef, Wanted)>),
}

/// The head of a fetch request.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    pub(crate) uses_ids: bool,
    pub(crate) partitions: Vec<(PartitionRef, Wanted)>,
    /// As they came: without a session they mean nothing, and an entry would take ten times its bytes.
    pub(crate) forgotten: Vec<ForgottenTopicsData>,
}

/// The sessions of a node, at most `max.incremental.fetch.session.cache.slots`, with at most `vltava.max.fetch.session.partitions`.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    slots: usize,
    random: Random,
    sessions: Mutex<HashMap<i32, Entry>>,
    partitions: Arc<Partitions>,
    /// Sessions that gave their place to a new one.
    evictions: Counter,
}

#[derive(Debug)]
struct Entry {
    session: Arc<FetchSession>,
    size: usize,
    begun: Duration,
    used: Duration,
}

impl FetchSessions {
    pub(crate) fn new(slots: usize, partitions: usize, random: Random) -> FetchSessions {
        let partitions = Arc::new(Partitions { count: AtomicUsize::new(0), limit: partitions });
        FetchSessions { slots, random, sessions: Mutex::default(), partitions, evictions: Counter::default() }
    }

    /// How many there are.
    fn count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// How many partitions they have together.
    fn partition_count(&self) -> usize {
        self.partitions.count.load(Ordering::Relaxed)
    }

    /// Prints how many there are, and how many partitions are in them.
    pub(crate) fn print(&self, page: &mut Page) {
        let mut gauge = |name: &str, value: usize| {
            page.gauge(&format!("kafka_server_fetchsessioncache_numincremental{name}"), &[], value as f64);
        };
        gauge("fetchsessions", self.count());
        gauge("fetchpartitionscached", self.partition_count());
        let evictions = self.evictions.value();
        page.counter("kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total", &[], evictions);
    }

    /// Places a request: what shall be read, and how it is answered.
    pub(crate) fn place(&self, request: SessionRequest, now: Duration) -> Result<FetchContext, ErrorCode> {
        if request.epoch == 0 || request.epoch == -1 {
            if request.id != 0 {
                self.sessions.lock().remove(&request.id);
            }
            let context = if request.epoch == 0 { FetchContext::Full } else { FetchContext::Sessionless };
            return Ok(context(request.partitions));
        }
        let session = {
            let mut sessions = self.sessions.lock();
            let entry = sessions.get_mut(&request.id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
            entry.used = now;
            entry.session.clone()
        };
        let partitions = session.update(request).inspect_err(|code| {
            // It cannot grow: the client begins anew, and perhaps without one.
            if *code == ErrorCode::FetchSessionIdNotFound {
                self.sessions.lock().remove(&session.id);
            }
        })?;
        if partitions.is_empty() {
            self.sessions.lock().remove(&session.id);
            return Ok(FetchContext::Sessionless(partitions));
        }
        Ok(FetchContext::Incremental(session, partitions))
    }

    /// Begins a session for partitions that were just answered in full. 0: there is no place for it.
    pub(crate) fn begin(&self, uses_ids: bool, partitions: Vec<(PartitionRef, Wanted, Told)>, now: Duration) -> i32 {
        if partitions.is_empty() || partitions.len() > MAX_PARTITIONS || partitions.iter().any(|it| is_too_long(&it.0))
        {
            return 0;
        }
        let size = partitions.len();
        let mut sessions = self.sessions.lock();
        while sessions.len() >= self.slots || !self.partitions.has_room_for(size) {
            let is_old = |since: Duration| now.saturating_sub(since) > EVICTABLE_AFTER;
            let idle = sessions.iter().filter(|(_, entry)| is_old(entry.used)).min_by_key(|(_, entry)| entry.used);
            // A place is worth more to a client with more partitions.
            let smaller = sessions.iter().filter(|(_, entry)| is_old(entry.begun) && entry.size < size);
            let smaller = smaller.min_by_key(|(_, entry)| entry.size).filter(|_| sessions.len() >= self.slots);
            let Some(id) = idle.or(smaller).map(|(&id, _)| id) else { return 0 };
            sessions.remove(&id);
            self.evictions.add(1);
        }
        let id = loop {
            let id = (self.random.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        let line = partitions.iter().map(|(partition, ..)| partition.clone()).collect();
        let partitions: BTreeMap<_, _> =
            partitions.into_iter().map(|(partition, wanted, told)| (partition, (wanted, told))).collect();
        self.partitions.count.fetch_add(partitions.len(), Ordering::Relaxed);
        let mut names = TopicNames::default();
        partitions.keys().for_each(|(topic, _)| names.add(topic));
        let state = Mutex::new(State { next_epoch: 1, partitions, line, names });
        let session = Arc::new(FetchSession { id, uses_ids, state, all: self.partitions.clone() });
        sessions.insert(id, Entry { session, size, begun: now, used: now });
        id
    }
}

impl FetchSession {
    pub(crate) fn id(&self) -> i32 {
        self.id
    }

    fn update(&self, request: SessionRequest) -> Result<Vec<(PartitionRef, Wanted)>, ErrorCode> {
        let mut state = self.state.lock();
        if request.epoch != state.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if request.uses_ids != self.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if request.forgotten.iter().map(|topic| topic.partitions.len()).sum::<usize>() > MAX_PARTITIONS {
            return Err(ErrorCode::InvalidRequest);
        }
        state.next_epoch = if request.epoch == i32::MAX { 1 } else { request.epoch + 1 };
        let state = &mut *state;
        for (partition, wanted) in request.partitions {
            let full = state.partitions.len() >= MAX_PARTITIONS;
            match state.partitions.get_mut(&partition) {
                Some((old, _)) => *old = wanted,
                None if full => return Err(ErrorCode::InvalidRequest),
                None if is_too_long(&partition) => return Err(ErrorCode::FetchSessionIdNotFound),
                None if !self.all.has_room_for(1) => return Err(ErrorCode::FetchSessionIdNotFound),
                None => {
                    state.names.add(&partition.0);
                    state.line.push(partition.clone());
                    state.partitions.insert(partition, (wanted, UNTOLD));
                    self.all.count.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
        for topic in &request.forgotten {
            let name = if self.uses_ids { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(topic.topic.clone()) };
            for &number in &topic.partitions {
                if state.partitions.remove(&(name.clone(), number)).is_some() {
                    self.all.count.fetch_sub(1, Ordering::Relaxed);
                }
            }
        }
        if !request.forgotten.is_empty() {
            let partitions = &state.partitions;
            state.line.retain(|partition| partitions.contains_key(partition));
            state.names.retain_those_of(partitions);
            // What is forgotten is not counted any more.
            state.line.shrink_to(2 * partitions.len());
        }
        let in_line = state.line.iter();
        Ok(in_line
            .filter_map(|partition| Some((partition.clone(), state.partitions.get(partition)?.0.clone())))
            .collect())
    }

    /// Is this news to the consumer? Remembers it as told, if so.
    pub(crate) fn is_news(&self, partition: &PartitionRef, told: Option<Told>, has_records: bool) -> bool {
        let mut state = self.state.lock();
        let Some((_, before)) = state.partitions.get_mut(partition) else { return true };
        match told {
            // An error is always told, and whatever follows it is news again.
            None => {
                *before = UNTOLD;
                true
            }
            Some(now) => {
                let news = has_records || *before != now;
                *before = now;
                news
            }
        }
    }

    /// These partitions gave records: they go to the end of the line.
    pub(crate) fn move_to_end(&self, gave: &[PartitionRef]) {
        let mut state = self.state.lock();
        if gave.is_empty() || gave.len() == state.line.len() {
            return;
        }
        let gave: HashSet<&PartitionRef> = gave.iter().collect();
        let (last, mut first): (Vec<_>, Vec<_>) =
            std::mem::take(&mut state.line).into_iter().partition(|partition| gave.contains(partition));
        first.extend(last);
        state.line = first;
    }
}

/// Sessions are bounded by their partitions, so none keeps a name that no topic can have.
pub(crate) fn is_too_long((topic, _): &PartitionRef) -> bool {
    matches!(topic, TopicRef::Name(name) if name.len() > types::MAX_TOPIC_NAME_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(number: i32) -> PartitionRef {
        (TopicRef::Name("t".into()), number)
    }

    fn wanted(offset: Offset) -> Wanted {
        let fetch_offset = offset;
        Wanted { fetch_offset, max_bytes: 1, current_leader_epoch: -1, last_fetched_epoch: -1, log_start_offset: -1 }
    }

    fn request(id: i32, epoch: i32, partitions: &[i32], forgotten: &[i32]) -> SessionRequest {
        let partitions = partitions.iter().map(|&number| (partition(number), wanted(0))).collect();
        let forgotten = ForgottenTopicsData { topic: "t".into(), partitions: forgotten.to_vec(), ..Default::default() };
        SessionRequest { id, epoch, uses_ids: false, partitions, forgotten: vec![forgotten] }
    }

    const TOLD: Told = Told { high_watermark: 5, last_stable_offset: 5, log_start_offset: 0 };

    fn begun(sessions: &FetchSessions, partitions: &[i32]) -> i32 {
        let told = partitions.iter().map(|&number| (partition(number), wanted(0), TOLD)).collect();
        sessions.begin(false, told, Duration::ZERO)
    }

    fn line(context: FetchContext) -> Vec<i32> {
        match context {
            FetchContext::Incremental(_, partitions) => partitions.into_iter().map(|((_, number), _)| number).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn epochs_must_follow_each_other() {
        let sessions = FetchSessions::new(10, 100, Random::seeded(1));
        let id = begun(&sessions, &[0, 1]);
        assert_eq!(line(sessions.place(request(id, 1, &[2], &[0]), Duration::ZERO).unwrap()), [1, 2]);
        let refused = |epoch| sessions.place(request(id, epoch, &[], &[]), Duration::ZERO).unwrap_err();
        assert_eq!(refused(1), ErrorCode::InvalidFetchSessionEpoch);
        assert_eq!(line(sessions.place(request(id, 2, &[], &[]), Duration::ZERO).unwrap()), [1, 2]);
        let unknown = sessions.place(request(id ^ 1, 1, &[], &[]), Duration::ZERO).unwrap_err();
        assert_eq!(unknown, ErrorCode::FetchSessionIdNotFound);
    }

    #[test]
    fn what_a_session_forgets_takes_no_memory() {
        let sessions = FetchSessions::new(10, 10_000, Random::seeded(1));
        let (id, many) = (begun(&sessions, &[0]), Vec::from_iter(1..1_000));
        let Ok(FetchContext::Incremental(session, _)) = sessions.place(request(id, 1, &many, &many), Duration::ZERO)
        else {
            panic!("incremental")
        };
        assert!(session.state.lock().line.capacity() <= 2);
    }

    #[test]
    fn a_new_full_fetch_ends_the_old_session() {
        let sessions = FetchSessions::new(10, 100, Random::seeded(1));
        let id = begun(&sessions, &[0]);
        assert!(matches!(sessions.place(request(id, 0, &[0], &[]), Duration::ZERO), Ok(FetchContext::Full(_))));
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn only_news_is_told_and_who_gave_goes_last() {
        let sessions = FetchSessions::new(10, 100, Random::seeded(1));
        let id = begun(&sessions, &[0, 1]);
        let Ok(FetchContext::Incremental(session, _)) = sessions.place(request(id, 1, &[], &[]), Duration::ZERO) else {
            panic!("incremental")
        };
        assert!(!session.is_news(&partition(0), Some(TOLD), false));
        assert!(session.is_news(&partition(0), Some(TOLD), true));
        assert!(session.is_news(&partition(0), Some(Told { high_watermark: 6, ..TOLD }), false));
        assert!(session.is_news(&partition(1), None, false));
        assert!(session.is_news(&partition(1), Some(TOLD), false), "the first word after an error is news");
        session.move_to_end(&[partition(0)]);
        assert_eq!(line(sessions.place(request(id, 2, &[], &[]), Duration::ZERO).unwrap()), [1, 0]);
    }

    #[test]
    fn partitions_of_all_sessions_have_a_limit() {
        let sessions = FetchSessions::new(10, 5, Random::seeded(1));
        let id = begun(&sessions, &[0, 1, 2]);
        assert_eq!(begun(&sessions, &[0, 1, 2]), 0, "there is room for two");
        assert_ne!(begun(&sessions, &[0]), 0);
        assert_eq!(line(sessions.place(request(id, 1, &[3], &[0]), Duration::ZERO).unwrap()), [1, 2, 3]);
        let refused = sessions.place(request(id, 2, &[4, 5, 6], &[]), Duration::ZERO).unwrap_err();
        assert_eq!((refused, sessions.count()), (ErrorCode::FetchSessionIdNotFound, 1), "the client begins anew");
        assert_eq!(sessions.partition_count(), 1);
    }

    #[test]
    fn an_old_session_gives_way_to_a_larger_one() {
        let sessions = FetchSessions::new(2, 100, Random::seeded(1));
        let (small, large) = (begun(&sessions, &[0]), begun(&sessions, &[0, 1, 2]));
        let late = EVICTABLE_AFTER + Duration::from_secs(1);
        // Both are in use.
        assert!(sessions.place(request(small, 1, &[], &[]), late).is_ok());
        assert!(sessions.place(request(large, 1, &[], &[]), late).is_ok());
        let two =
            |at| sessions.begin(false, vec![(partition(0), wanted(0), TOLD), (partition(1), wanted(0), TOLD)], at);
        assert_ne!(two(late), 0);
        assert!(sessions.place(request(small, 2, &[], &[]), late).is_err());
        assert!(sessions.place(request(large, 2, &[], &[]), late).is_ok());
        assert_eq!(two(late), 0, "one of the same size, and one that is larger");
    }

    #[test]
    fn a_full_house_gives_no_session_until_one_is_old() {
        let sessions = FetchSessions::new(1, 100, Random::seeded(1));
        let first = begun(&sessions, &[0]);
        assert_ne!(first, 0);
        assert_eq!(begun(&sessions, &[0]), 0);
        let late = EVICTABLE_AFTER + Duration::from_secs(1);
        assert_ne!(sessions.begin(false, vec![(partition(0), wanted(0), TOLD)], late), 0);
        assert_eq!((sessions.sessions.lock().len(), sessions.evictions.value()), (1, 1));
    }

    #[test]
    fn names_that_no_topic_can_have_are_not_kept() {
        let sessions = FetchSessions::new(10, 100, Random::seeded(1));
        let long = (TopicRef::Name("x".repeat(250).into()), 0);
        assert_eq!(sessions.begin(false, vec![(long.clone(), wanted(0), TOLD)], Duration::ZERO), 0);
        let id = begun(&sessions, &[0]);
        let more = SessionRequest { partitions: vec![(long, wanted(0))], ..request(id, 1, &[], &[]) };
        assert_eq!(sessions.place(more, Duration::ZERO).unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    }
}
