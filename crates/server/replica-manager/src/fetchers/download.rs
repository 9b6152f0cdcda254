//! Downloads the WAL sections that a leader refers to, and puts their records into its Fetch response.
//!
//! A diskless partition's newest records are in WAL objects in the object store. A *section* is the records of one
//! partition in such an object, and a *reference* has its object, position, length and CRC.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use batch::BatchView;
use bucket_client::{ErrorKind, Store, StoreError};
use bytes::Bytes;
use observe::Counter;
use parking_lot::Mutex;
use runtime::{Account, Permit};
use tiering::wal::{Reference, Referral, batches_in, checksum};
use tokio::time::Instant;
use types::{Offset, canary};
use wire::tags::GapLimitsField;
use wire::{FetchResponse, Records, fetch_response};

use super::Key;
use super::window::DownloadWindow;

/// A download that takes longer has failed. It must end well within `replica.lag.time.max.ms`.
const TIMEOUT: Duration = DownloadWindow::TARGET.saturating_mul(2);
/// After a failed download, a fetcher requests the records themselves for this long.
pub(super) const DIRECT_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The bytes of one download, unless the store has been measured to deliver more in time.
const BASE_BYTES: usize = 32 << 20;
/// The GETs in flight for one download. A follower may have one for every [`BYTES_PER_GET`] of the budget.
const BASE_GETS: usize = 32;
const BYTES_PER_GET: usize = 256 << 10;
/// A task that checks or appends a download lets other tasks run after this many bytes.
const TIME_SLICE_BYTES: usize = 8 << 20;
/// To save requests, a download includes unwanted bytes up to this number, or up to the number of wanted ones.
const SPARE_BYTES: u64 = 1 << 20;

/// The downloads of one broker.
#[derive(Debug)]
pub struct Downloads {
    store: Store,
    pub budget: Account,
    pub bytes: Counter,
    pub failures: Counter,
    last_upload: Mutex<Option<Instant>>,
    /// Each fetcher that has downloaded holds a reference, which counts those that share the budget.
    sharers: Arc<()>,
}

/// The state that one fetcher keeps between its downloads.
#[derive(Debug, Default)]
pub(super) struct DownloadState {
    /// When the last response arrived, if it referred to all WAL sections that this follower lacked.
    pub(super) caught_up_at: Option<Instant>,
    window: DownloadWindow,
    share: Option<Arc<()>>,
}

/// The download for one response.
#[derive(Default)]
pub(super) struct Resolved {
    /// The second and later sections of each partition whose records were downloaded. The response has only the first,
    /// because joining them would copy them.
    pub(super) later_sections: BTreeMap<Key, Vec<Bytes>>,
    pub(super) memory: Option<Permit>,
    pub(super) has_failed: bool,
}

/// Keeps a large download from blocking the other tasks of its thread.
#[derive(Default)]
pub(super) struct TimeSlice {
    bytes: usize,
}

impl TimeSlice {
    /// Counts the bytes that the caller processes next. Yields first if they exceed the current slice.
    pub(super) async fn spend(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > TIME_SLICE_BYTES {
            self.bytes = bytes;
            tokio::task::yield_now().await;
        }
    }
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
    Referral::decode(fetched.referral()?).ok()
}

impl Downloads {
    pub fn new(store: Store, budget: Account) -> Downloads {
        Downloads {
            store,
            budget,
            bytes: Counter::default(),
            failures: Counter::default(),
            last_upload: Mutex::default(),
            sharers: Arc::default(),
        }
    }

    /// The latest known lower bound for the time at which this broker, or a leader that it follows, uploaded a WAL
    /// object.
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
        (self.budget.limit() / 2).clamp(1, BASE_BYTES) as u32
    }

    /// The bytes that a fetcher's next response may refer to: its measured window, within its part of the budget, but
    /// at least `max_bytes`. A leader exceeds them by up to one section.
    pub(super) fn offer(&self, state: &DownloadState) -> u32 {
        // A download that waits for another one's memory could time out.
        // So the fetchers divide three quarters of the budget. One of the references is this struct's own.
        let sharers = (Arc::strong_count(&self.sharers) - 1).max(1);
        let bytes = state.window.bytes().min(self.budget.limit() / 4 * 3 / sharers);
        u32::try_from(bytes).unwrap_or(u32::MAX).max(self.max_bytes())
    }

    /// Returns the checked bytes of each section, with about one GET for each object.
    pub async fn sections(&self, references: &[Reference]) -> (Vec<Result<Bytes, StoreError>>, Permit) {
        self.download(references, BASE_GETS).await
    }

    /// Returns a result for each reference, in their order, and the permit for their memory. At most `max_gets` GETs
    /// run at once.
    async fn download(&self, references: &[Reference], max_gets: usize) -> (Vec<Result<Bytes, StoreError>>, Permit) {
        let mut order: Vec<usize> = (0..references.len()).collect();
        order.sort_by_key(|index| (references[*index].object, references[*index].position));
        let wanted: u64 = references.iter().map(|reference| u64::from(reference.length)).sum();
        let mut spare = wanted.min((self.budget.limit() as u64).saturating_sub(wanted)).max(SPARE_BYTES);

        // Sections that lie close together in one object share a GET. `spare` limits the unwanted bytes between them.
        let mut gets = Vec::<(String, Range<u64>)>::new();
        // For each reference, the index of the GET that has its section.
        let mut get_of = vec![0; references.len()];
        for index in order {
            let name = references[index].object.to_string();
            let range = references[index].range();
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
        for wave in gets.chunks(max_gets) {
            let requests: Vec<_> = wave.iter().map(|(name, range)| self.store.get_range(name, range.clone())).collect();
            bodies.extend(tasks::join_all(requests).await);
        }

        // Cuts a section out of the body of its GET, and checks its CRC.
        let check = |reference: &Reference, get: usize| {
            let (name, range) = &gets[get];
            let body = bodies[get].clone()?;
            let bytes =
                body.slice((reference.range().start - range.start) as usize..).slice(..reference.length as usize);
            if checksum(&bytes) != reference.crc {
                return Err(StoreError::new(ErrorKind::Corrupt, format!("{name} fails its CRC check")));
            }
            self.bytes.add(bytes.len() as u64);
            Ok(bytes)
        };

        let mut sections = Vec::with_capacity(references.len());
        let mut time_slice = TimeSlice::default();
        for (reference, get) in references.iter().zip(get_of) {
            time_slice.spend(reference.length as usize).await;
            sections.push(check(reference, get));
        }
        (sections, permit)
    }

    /// Replaces the references in a response with their records from each log's end on. `referrals` has those
    /// references by partition. `log_end` returns `None` for a partition that the fetcher does not have, whose
    /// references are skipped.
    ///
    /// After a failure, each partition gets only its sections before the failed one, and after a timeout none. The
    /// result then has `has_failed`, which makes the fetcher request the records themselves for `DIRECT_AFTER_FAILURE`.
    pub(super) async fn resolve(
        &self,
        response: &mut FetchResponse,
        referrals: &Referrals,
        state: &mut DownloadState,
        log_end: impl Fn(Key) -> Option<Offset>,
    ) -> Resolved {
        // `all` has the references of all partitions, and each target has its own range in it.
        let mut all = Vec::new();
        let mut targets = Vec::new();
        for topic in &mut response.responses {
            for fetched in &mut topic.partitions {
                let key = (topic.topic_id, fetched.partition_index);
                let references = referrals
                    .get(&key)
                    .map(|referral| &referral.references)
                    .filter(|references| !references.is_empty());
                if let Some((references, end)) = references.zip(log_end(key)) {
                    targets.push((key, fetched, end, all.len()..all.len() + references.len()));
                    all.extend_from_slice(references);
                }
            }
        }

        let began = tasks::now();
        let offered = u64::from(self.offer(state));
        let bytes: u64 = all.iter().map(|reference| u64::from(reference.length)).sum();
        // The offer is the bytes that the fetch allowed the leader to refer to, and a leader fills it if it can. So a
        // smaller response refers to all sections that this follower lacks.
        let previous = std::mem::replace(&mut state.caught_up_at, (bytes < offered).then_some(began));
        let Some(last) = all.last() else { return Resolved::default() };
        // The objects of a backlog can have any age. But if the previous response left no backlog, these objects were
        // uploaded after it.
        if let Some(at) = previous {
            self.note_upload(at);
        }

        // From its first download on, this fetcher counts among those that divide the budget.
        state.share.get_or_insert_with(|| self.sharers.clone());
        // The request's offer may have been larger than `offered`, before another fetcher began to download. So the
        // size check uses a bound that does not depend on the number of fetchers.
        let max_offer = state.window.bytes().min(self.budget.limit()).max(2 * BASE_BYTES);
        // A leader may exceed the offer by its last section. A larger response counts as a failed download.
        let fits = bytes - u64::from(last.length) <= max_offer as u64;
        let max_gets = BASE_GETS.max(self.budget.limit() / BYTES_PER_GET);
        let downloaded = if fits { tasks::timeout(TIMEOUT, self.download(&all, max_gets)).await } else { None };

        let has_failed = !downloaded.as_ref().is_some_and(|(sections, _)| sections.iter().all(Result::is_ok));
        self.failures.add(u64::from(has_failed));
        let elapsed = tasks::now().saturating_duration_since(began);
        // The window is the number of bytes that the store has been measured to deliver in time. A size of 0 resets it.
        state.window.note_download(if has_failed { 0 } else { bytes as usize }, elapsed);
        let Some((sections, permit)) = downloaded else { return Resolved { has_failed, ..Resolved::default() } };

        let mut later_sections = BTreeMap::new();
        for (key, fetched, end, range) in targets {
            later_sections.insert(key, put_records(fetched, &sections[range], end));
        }
        Resolved { later_sections, memory: Some(permit), has_failed }
    }
}

/// Takes a partition's records from `log_end` up to the first section that has failed. Puts the first section into the
/// response, and returns the others.
fn put_records(
    fetched: &mut fetch_response::Partition,
    sections: &[Result<Bytes, StoreError>],
    log_end: Offset,
) -> Vec<Bytes> {
    let intact = sections.iter().map_while(|section| section.as_ref().ok());
    let needed = intact.map(|body| batches_in(body, log_end..Offset::MAX)).filter(|records| !records.is_empty());
    // Collected first, because `map_while` continues after a failed section if it is advanced again.
    let mut needed: Vec<Bytes> = needed.collect();
    let mut first = if needed.is_empty() { Bytes::new() } else { needed.remove(0) };

    // Limits of 0 make the log reject any gap in a download. After such a rejection, a leader that is too old to
    // declare its gaps sends the records itself.
    if fetched.gap_limits().is_none() {
        fetched.set_gap_limits(GapLimitsField { known: 0, inherited: 0 });
    }

    // The canaries are deliberate bugs that only tests enable.
    let hides_gap = canary::planted("download-hides-dropped-batch");
    if (hides_gap || canary::planted("download-drops-batch"))
        && let Ok(size) = BatchView::parse_stored(&first).map(|batch| batch.size())
        && size < first.len()
    {
        first = first.slice(size..);
        if hides_gap {
            fetched.set_gap_limits(GapLimitsField { known: 0, inherited: Offset::MAX });
        }
    }

    fetched.records = Some(Records::Bytes(first));
    needed
}

#[cfg(test)]
mod tests {
    use batch::{BatchBuilder, Batches};

    use super::*;

    /// The offsets that a log which ends at `log_end` gets from three sections of two batches each.
    fn offsets(failed: Option<Offset>, log_end: Offset) -> Vec<Offset> {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(offset);
            builder.append(0, None, Some(b"value"), &[]);
            builder.build().unwrap()
        };
        let section = |index: Offset| match failed == Some(index) {
            true => Err(StoreError::new(ErrorKind::Unavailable, "HTTP 500".to_owned())),
            false => Ok(Bytes::from([batch(2 * index), batch(2 * index + 1)].concat())),
        };

        let mut fetched = fetch_response::Partition::default();
        let later = put_records(&mut fetched, &[0, 1, 2].map(section), log_end);
        assert_eq!(fetched.gap_limits(), Some(GapLimitsField { known: 0, inherited: 0 }));
        let Some(Records::Bytes(first)) = fetched.records else { panic!("the response has no records") };
        let records = [first, later.concat().into()].concat();
        Batches::stored(&records).map(|batch| batch.unwrap().base_offset()).collect()
    }

    #[test]
    fn records_end_before_the_first_section_that_has_failed() {
        for log_end in 0..6 {
            assert_eq!(offsets(None, log_end), Vec::from_iter(log_end..6));
            for failed in 0..3 {
                assert_eq!(offsets(Some(failed), log_end), Vec::from_iter(log_end..2 * failed));
            }
        }
    }
}
