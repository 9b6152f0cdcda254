//! Downloads the WAL sections that a leader refers to, and puts their records into its Fetch response.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use observe::Counter;
use parking_lot::Mutex;
use runtime::{Budget, Permit};
use store::{ErrorKind, Store, StoreError};
use tiering::wal::{Reference, Referral, batches_in, checksum};
use tokio::time::Instant;
use types::Offset;
use wire::tags::REFERRAL_TAG;
use wire::{FetchResponse, Records, fetch_response};

use super::Key;

/// A download that takes longer has failed. It must end well within `replica.lag.time.max.ms`.
const TIMEOUT: Duration = Duration::from_secs(2);
/// After a failed download, a fetcher requests the records themselves for this long.
pub(super) const DIRECT_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The most bytes that one response refers to.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
const MAX_GETS_IN_FLIGHT: usize = 32;
/// To save requests, a download includes unwanted bytes up to this number, or up to the number of wanted ones.
const SPARE_BYTES: u64 = 1 << 20;

/// The downloads of one broker.
#[derive(Debug)]
pub struct Downloads {
    store: Store,
    pub budget: Budget,
    pub bytes: Counter,
    pub failures: Counter,
    last_upload: Mutex<Option<Instant>>,
}

/// What the leader has added to the diskless partitions of a response.
pub(super) type Referrals = BTreeMap<Key, Referral>;

pub(super) fn decode_referrals(response: &FetchResponse) -> Referrals {
    let mut referrals = Referrals::new();
    for topic in &response.responses {
        for fetched in &topic.partitions {
            if let Some(referral) = referral(fetched) {
                referrals.insert((topic.topic_id, fetched.partition_index), referral);
            }
        }
    }
    referrals
}

fn referral(fetched: &fetch_response::Partition) -> Option<Referral> {
    let (_, bytes) = fetched.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == REFERRAL_TAG)?;
    Referral::decode(bytes).ok()
}

impl Downloads {
    pub fn new(store: Store, memory_bytes: usize) -> Downloads {
        let budget = Budget::new(memory_bytes);
        Downloads {
            store,
            budget,
            bytes: Counter::default(),
            failures: Counter::default(),
            last_upload: Mutex::default(),
        }
    }

    /// The latest time after which this broker, or a leader that it follows, has uploaded a WAL object.
    pub fn last_upload(&self) -> Option<Instant> {
        *self.last_upload.lock()
    }

    /// Records that a WAL object has reached the bucket after this time.
    pub fn note_upload(&self, after: Instant) {
        let mut last = self.last_upload.lock();
        *last = Some(after).max(*last);
    }

    /// The bytes that one download should have at most.
    pub fn max_bytes(&self) -> u32 {
        (self.budget.limit() / 2).clamp(1, MAX_RESPONSE_BYTES) as u32
    }

    /// Returns the checked bytes of each section, with about one GET for each object.
    pub async fn sections(&self, references: &[Reference]) -> (Vec<Result<Bytes, StoreError>>, Permit) {
        let mut order: Vec<usize> = (0..references.len()).collect();
        order.sort_by_key(|it| (references[*it].object, references[*it].position));
        let mut spare = references.iter().map(|it| u64::from(it.length)).sum::<u64>().max(SPARE_BYTES);
        let (mut gets, mut get_of) = (Vec::<(String, Range<u64>)>::new(), vec![0; references.len()]);
        for index in order {
            let (name, range) = (references[index].object.to_string(), references[index].range());
            match gets.last_mut().filter(|last| last.0 == name && range.start <= last.1.end + spare) {
                Some((_, last)) => {
                    spare -= range.start.saturating_sub(last.end);
                    last.end = last.end.max(range.end);
                }
                None => gets.push((name, range)),
            }
            get_of[index] = gets.len() - 1;
        }
        let total: u64 = gets.iter().map(|(_, range)| range.end - range.start).sum();
        let permit = self.budget.acquire((total as usize).min(self.budget.limit())).await;
        let mut bodies = Vec::new();
        for some in gets.chunks(MAX_GETS_IN_FLIGHT) {
            let requests: Vec<_> = some.iter().map(|(name, range)| self.store.get_range(name, range.clone())).collect();
            bodies.extend(tasks::join_all(requests).await);
        }
        let sections = references.iter().zip(get_of).map(|(reference, get)| {
            let ((name, range), body) = (&gets[get], bodies[get].clone()?);
            let bytes =
                body.slice((reference.range().start - range.start) as usize..).slice(..reference.length as usize);
            if checksum(&bytes) != reference.crc {
                return Err(StoreError::new(ErrorKind::Corrupt, format!("{name} fails its CRC check")));
            }
            self.bytes.add(bytes.len() as u64);
            Ok(bytes)
        });
        (sections.collect(), permit)
    }

    /// Replaces the references in a response with their records from each log's end on. Returns the memory that those
    /// take, and whether all arrived. `caught_up_at` is the time of this leader's previous response, if that left out
    /// no section.
    pub(super) async fn resolve(
        &self,
        response: &mut FetchResponse,
        referrals: &Referrals,
        caught_up_at: &mut Option<Instant>,
        log_end: impl Fn(Key) -> Option<Offset>,
    ) -> (Option<Permit>, bool) {
        let (mut all, mut targets) = (Vec::new(), Vec::new());
        for topic in &mut response.responses {
            for fetched in &mut topic.partitions {
                let key = (topic.topic_id, fetched.partition_index);
                let references = referrals.get(&key).map(|it| &it.references).filter(|it| !it.is_empty());
                if let Some((references, end)) = references.zip(log_end(key)) {
                    targets.push((fetched, end, all.len()..all.len() + references.len()));
                    all.extend_from_slice(references);
                }
            }
        }
        let bytes: u64 = all.iter().map(|it| u64::from(it.length)).sum();
        let previous = std::mem::replace(caught_up_at, (bytes < u64::from(self.max_bytes())).then(tasks::now));
        let Some((_, before_last)) = all.split_last() else { return (None, true) };
        // The objects of a backlog can have any age.
        if let Some(at) = previous {
            self.note_upload(at);
        }
        let fits = before_last.iter().map(|it| u64::from(it.length)).sum::<u64>() <= 2 * MAX_RESPONSE_BYTES as u64;
        let downloaded = if fits { tasks::timeout(TIMEOUT, self.sections(&all)).await } else { None };
        let is_complete = downloaded.as_ref().is_some_and(|(sections, _)| sections.iter().all(Result::is_ok));
        self.failures.add(u64::from(!is_complete));
        let Some((sections, permit)) = downloaded else { return (None, false) };
        for (fetched, end, range) in targets {
            let parts: Vec<Bytes> = sections[range].iter().map_while(|it| it.clone().ok()).collect();
            let records = if let [one] = &parts[..] { one.clone() } else { parts.concat().into() };
            fetched.records = Some(Records::Bytes(batches_in(&records, end..Offset::MAX)));
        }
        (Some(permit), is_complete)
    }
}
