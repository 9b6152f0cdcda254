//! A diskless partition: which of its records are in the bucket, and which of them its followers may fetch.
//!
//! The leader replicates up to `released` instead of its log end. So the high watermark waits for the upload, and an
//! outage of the store does not shrink the ISR. The state's lock is taken after the role's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::DirectMode;
use parking_lot::{Mutex, RwLock};
use tiering::wal::{Key, Reference, Referral, Section, StoredLog};
use tokio::sync::{Notify, oneshot};
use types::{LeaderEpoch, NO_OFFSET, Offset, canary};

use super::{AppendError, Partition, Precedence};

/// The sections that a leader remembers for its followers. A follower that is further behind gets the records.
const MAX_REFERENCES: usize = 32;
/// A leader that does not know what the bucket has uploads a log of this size again, and rolls a larger one.
/// Mode `never` uploads any size: it commits nothing above a gap, and tiering needs committed records.
const MAX_REUPLOAD_BYTES: u64 = 1 << 20;

/// What the partitions of a broker share with its uploader.
#[derive(Debug, Default)]
pub struct Uploads {
    /// The partitions that have records to upload, each at most once.
    pub queue: Mutex<VecDeque<Weak<Partition>>>,
    pub changed: Notify,
    /// A high watermark waits for the next upload.
    pub is_urgent: AtomicBool,
    /// The bytes for the next object.
    pub waiting_bytes: AtomicUsize,
    pub object_bytes: AtomicUsize,
    /// Appended since the route of mode `auto` was chosen.
    pub recent_bytes: AtomicUsize,
    pub appended: Notify,
    /// Partitions in mode `auto` replicate through the bucket now.
    pub auto_uses_bucket: AtomicBool,
    /// This broker cannot write to the store. Followers get the records that wait for their upload, so that a successor
    /// has those that were acknowledged with `acks=1`. The high watermark still waits for the upload.
    pub are_failing: AtomicBool,
    /// Another broker can write to the store and is about to take over.
    pub await_successor: AtomicBool,
    /// A partition has become diskless, and the metadata backup must say so.
    pub needs_backup: Notify,
    pub log_start_moved: Notify,
    /// The bucket has an object that no receipt covers.
    pub stored: Notify,
    /// The entries for the next receipt. The partitions may have other leaders by then.
    pub stored_logs: Mutex<BTreeMap<Key, StoredLog>>,
    /// At most one for each partition.
    pub awaiting_marks: Mutex<Vec<oneshot::Sender<()>>>,
    /// Written while an object's sections are released, so that one response refers to all of them.
    pub releasing: RwLock<()>,
}

/// The diskless state of a replica. Other replicas have none.
#[derive(Debug, Default)]
pub(super) struct Diskless {
    is_on: AtomicBool,
    /// The replica has been in the ISR of a live leader since this process started.
    pub(super) is_confirmed: AtomicBool,
    state: Mutex<Option<Box<State>>>,
}

#[derive(Debug, Default)]
struct State {
    partition: Weak<Partition>,
    mode: DirectMode,
    max_backlog: Duration,
    is_backed_up: bool,
    is_queued: bool,
    /// The bucket has all records below this committed offset, according to a leader.
    stored_end: Option<Offset>,
    led: Option<Led>,
}

#[derive(Debug, Default)]
struct Led {
    run: Run,
    /// The next offset to upload.
    cursor: Offset,
    uploaded: Offset,
    released: Offset,
    /// The records below this offset reach the bucket by tiering only. Mode `never` has none.
    awaits_tiering: Offset,
    /// When the oldest record after `uploaded` was appended.
    waiting_since: Option<Duration>,
    /// With their first and next offsets.
    references: VecDeque<(Offset, Offset, Reference)>,
}

/// An unbroken series of uploads in one leader epoch. It is compared by identity.
pub type Run = Arc<LeaderEpoch>;

impl State {
    fn is_direct(&self, uploads: &Uploads) -> bool {
        match self.mode {
            DirectMode::Always => true,
            DirectMode::Auto => !self.is_backed_up || !uploads.auto_uses_bucket.load(Ordering::SeqCst),
            _ => canary::planted("commits-before-upload"),
        }
    }

    fn led_in(&mut self, run: &Run) -> Option<&mut Led> {
        self.led.as_mut().filter(|led| Arc::ptr_eq(&led.run, run))
    }
}

impl Partition {
    #[inline]
    pub fn is_diskless(&self) -> bool {
        self.diskless.is_on.load(Ordering::SeqCst)
    }

    #[inline]
    fn with_diskless<T>(&self, work: impl FnOnce(&mut State) -> Option<T>) -> Option<T> {
        if self.is_diskless() { work(self.diskless.state.lock().as_mut()?) } else { None }
    }

    pub fn direct_mode(&self) -> Option<DirectMode> {
        self.with_diskless(|state| Some(state.mode))
    }

    /// Applies the topic's configuration; `None` if it is not diskless.
    pub fn set_diskless(self: &Arc<Partition>, mode: Option<DirectMode>, max_backlog: Duration) {
        let gate = self.write_gate.lock();
        let epoch = self.as_leader(|leader| leader.epoch());
        let mut slot = self.diskless.state.lock();
        match (mode, &mut *slot) {
            (None, state) => *state = None,
            (Some(mode), Some(state)) => {
                state.mode = mode;
                if let Some(led) = &mut state.led
                    && mode == DirectMode::Never
                    && self.stored_end_of(led).is_none()
                {
                    // In a new run, the uploads that are in flight above the gap release nothing.
                    *led = Led { released: led.released, ..self.new_run(*led.run, mode, None) };
                }
            }
            (Some(mode), state) => {
                let led = epoch.map(|epoch| Led { released: self.log_end(), ..self.new_run(epoch, mode, None) });
                *state = Some(Box::new(State {
                    partition: Arc::downgrade(self),
                    mode,
                    max_backlog,
                    led,
                    ..State::default()
                }));
                self.context.activity.uploads.needs_backup.notify_one();
            }
        }
        self.diskless.is_on.store(mode.is_some(), Ordering::SeqCst);
        drop((slot, gate));
        self.resume_uploads();
    }

    fn new_run(&self, epoch: LeaderEpoch, mode: DirectMode, stored_end: Option<Offset>) -> Led {
        let released = self.high_watermark();
        let (cursor, awaits_tiering) = match stored_end {
            Some(end) => (end.min(released), 0),
            None if mode == DirectMode::Never || self.log.size() <= MAX_REUPLOAD_BYTES => {
                (self.local_start().min(released), 0)
            }
            None => (released, released),
        };
        Led { run: Arc::new(epoch), cursor, uploaded: cursor, released, awaits_tiering, ..Led::default() }
    }

    /// Starts a leader epoch. Returns the offset up to which followers may fetch, if that is limited.
    pub(super) fn begin_uploads(&self, epoch: LeaderEpoch, is_unclean: bool) -> Option<Offset> {
        self.end_uploads();
        self.with_diskless(|state| {
            // After an unclean election, the bucket may continue another branch of the log.
            let led = self.new_run(epoch, state.mode, state.stored_end.take().filter(|_| !is_unclean));
            Some(state.led.insert(led).released)
        })
    }

    pub(super) fn end_uploads(&self) {
        self.with_diskless(|state| {
            state.stored_end = self.stored_end_of(&state.led.take()?).map(|end| end.min(self.high_watermark()));
            Some(())
        });
    }

    fn stored_end_of(&self, led: &Led) -> Option<Offset> {
        (led.awaits_tiering <= self.local_start()).then_some(led.uploaded)
    }

    /// The offset below which this leader knows all records to be in the bucket.
    pub fn stored_end(&self) -> Option<Offset> {
        self.with_diskless(|state| self.stored_end_of(state.led.as_ref()?))
    }

    /// Adds what the leader of this epoch knows to be in the bucket to the next receipt.
    pub fn note_stored(&self, leader_epoch: LeaderEpoch, tiered_end: Option<Offset>) {
        let log = self.stored_end().max(tiered_end).map(|end| StoredLog { leader_epoch, end, start: self.log_start() });
        if let Some(log) = log.filter(|_| self.check_leader(leader_epoch).is_ok()) {
            self.context.activity.uploads.stored_logs.lock().insert(self.remote_key(), log);
        }
    }

    /// Remote segments hold the records below this offset.
    pub fn note_tiered_end(&self, end: Offset) {
        self.with_diskless(|state| {
            state.led.as_mut().filter(|it| it.awaits_tiering <= end).map(|it| it.awaits_tiering = 0)
        });
    }

    /// Remembers what the leader has reported, for the case that this follower succeeds it.
    pub(crate) fn note_stored_end(&self, end: Offset) {
        self.with_diskless(|state| {
            state.stored_end = (end >= 0).then(|| end.min(self.high_watermark()));
            Some(())
        });
    }

    /// Uploads wait for the metadata backup, because a restore could not name their topic without it.
    pub fn awaits_backup(&self) -> bool {
        self.with_diskless(|state| Some(!state.is_backed_up)) == Some(true)
    }

    /// Returns when the bucket has this leader's log start offset. A restore can then tell expiry from loss.
    pub async fn log_start_backed_up(&self) {
        let (uploads, (sender, stored)) = (&self.context.activity.uploads, oneshot::channel());
        uploads.awaiting_marks.lock().push(sender);
        uploads.log_start_moved.notify_one();
        // An error means that the broker is stopping.
        let _ = stored.await;
    }

    pub fn note_backed_up(&self) {
        self.with_diskless(|state| Some(std::mem::replace(&mut state.is_backed_up, true)));
        self.resume_uploads();
    }

    /// How long the oldest record has waited for its upload.
    pub fn upload_lag(&self) -> Option<Duration> {
        let since = self.with_diskless(|state| state.led.as_ref()?.waiting_since)?;
        Some(self.context.clock.monotonic().saturating_sub(since))
    }

    /// Counts a producer's batch towards the next object, or rejects it if the uploads are too far behind.
    #[inline]
    pub(super) fn admit_upload(&self, bytes: usize) -> Result<(), AppendError> {
        let Some((mode, limit)) = self.with_diskless(|state| Some((state.mode, state.max_backlog))) else {
            return Ok(());
        };
        let uploads = &self.context.activity.uploads;
        let awaits_successor = uploads.await_successor.load(Ordering::Relaxed);
        if mode == DirectMode::Never && (awaits_successor || self.upload_lag() > Some(limit)) {
            return Err(AppendError::UploadBacklog);
        }
        let before = uploads.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        if (before + 1..=before + bytes).contains(&uploads.object_bytes.load(Ordering::Relaxed)) {
            uploads.changed.notify_one();
        }
        if uploads.recent_bytes.fetch_add(bytes, Ordering::Relaxed) == 0 {
            uploads.appended.notify_one();
        }
        Ok(())
    }

    /// Hands new records to the uploader. Returns true if their replication waits for it.
    #[inline]
    pub(super) fn queue_upload(&self) -> bool {
        let waits = self.with_diskless(|state| {
            let uploads = &self.context.activity.uploads;
            let (is_direct, end, led) = (state.is_direct(uploads), self.log_end(), state.led.as_mut()?);
            if is_direct {
                led.released = end;
            }
            if led.cursor < end {
                led.waiting_since.get_or_insert_with(|| self.context.clock.monotonic());
            }
            if state.is_backed_up && (led.cursor < end || self.log.closed_end() < led.awaits_tiering) {
                if !std::mem::replace(&mut state.is_queued, true) {
                    uploads.queue.lock().push_back(state.partition.clone());
                    uploads.changed.notify_one();
                }
                if !is_direct && !uploads.is_urgent.swap(true, Ordering::SeqCst) {
                    uploads.changed.notify_one();
                }
            }
            Some(!is_direct)
        });
        waits == Some(true)
    }

    /// Queues what is left to upload, and replicates what need not wait.
    pub fn resume_uploads(&self) {
        if !self.queue_upload() {
            self.replicate(&Precedence::default());
        }
    }

    /// Wakes the followers' fetches if records wait for their upload. See [`Uploads::are_failing`].
    pub fn offer_withheld(&self) {
        if self.upload_lag().is_some() {
            self.replica_fetches.mark();
        }
    }

    /// The offset up to which followers may fetch.
    #[inline]
    pub(super) fn released_end(&self) -> Offset {
        // Read first, so that it has no record from after the topic became diskless.
        let end = self.log_end();
        self.with_diskless(|state| Some(state.led.as_ref()?.released)).unwrap_or(end)
    }

    /// Takes the partition off the queue. Returns the next offset to upload, and the offset that tiering must reach.
    pub fn take_upload(&self) -> Option<(Run, Offset, Offset)> {
        self.with_diskless(|state| {
            state.is_queued = false;
            let led = state.led.as_ref().filter(|_| state.is_backed_up)?;
            Some((led.run.clone(), led.cursor, led.awaits_tiering))
        })
    }

    /// About the bytes that no upload has read yet, up to `max_bytes`.
    pub fn unread_bytes(&self, max_bytes: u32) -> u32 {
        match self.with_diskless(|state| Some(state.led.as_ref()?.cursor)) {
            Some(cursor) if cursor < self.log.closed_end() => max_bytes,
            Some(cursor) => self.read_own(cursor, max_bytes).ok().flatten().map_or(0, |it| it.length),
            None => 0,
        }
    }

    /// Skips the records below `tiered_end`, which need no upload. Returns the next offset to upload.
    pub fn skip_upload(&self, run: &Run, tiered_end: Offset) -> Option<Offset> {
        self.with_diskless(|state| {
            let led = state.led_in(run)?;
            // Only an upload releases records.
            let end = tiered_end.min(led.released).max(self.local_start());
            (led.cursor, led.uploaded) = (led.cursor.max(end), led.uploaded.max(end));
            led.waiting_since = led.waiting_since.filter(|_| led.uploaded < self.log_end());
            Some(led.cursor)
        })
    }

    /// Makes a run that has uploaded nothing start at an earlier segment.
    pub fn rewind_upload(&self, run: &Run, base: Offset) {
        self.with_diskless(|state| {
            state.led_in(run).map(|led| (led.cursor, led.uploaded, led.awaits_tiering) = (base, base, base))
        });
    }

    /// The records below `next` were read. Returns false if the run has ended, because they may then be of another log.
    pub fn advance_upload(&self, run: &Run, next: Offset) -> bool {
        self.with_diskless(|state| state.led_in(run).map(|led| led.cursor = next)).is_some()
    }

    /// This section and all earlier ones are in the bucket. `read_at` is when it was read, if it ended the log then.
    pub fn finish_upload(&self, run: &Run, section: &Section, read_at: Option<Duration>) {
        self.with_diskless(|state| {
            let led = state.led_in(run)?;
            led.uploaded = led.uploaded.max(section.next);
            led.waiting_since = read_at.or(led.waiting_since).filter(|_| led.uploaded < self.log_end());
            if led.released < section.next {
                led.released = section.next;
                // A follower that joins the ISR is one section behind the high watermark.
                let committed = self.high_watermark();
                while led.references.len() >= MAX_REFERENCES
                    || led.references.front().is_some_and(|it| it.1 < committed)
                {
                    led.references.pop_front();
                }
                led.references.push_back((section.first, section.next, section.reference));
            }
            Some(())
        });
        self.replicate(&Precedence::default());
    }

    /// What a follower at this offset is told, and whether it gets the records themselves. `download` is the bytes that
    /// it can still download, if it downloads at all.
    pub fn refer(&self, offset: Offset, download: Option<&mut u32>) -> Option<(Referral, bool)> {
        self.with_diskless(|state| {
            let led = state.led.as_ref()?;
            let (mut references, mut end) = (Vec::new(), offset);
            let mut known = led.references.iter().skip_while(|it| it.1 <= offset).peekable();
            let download = download.filter(|_| known.peek().is_some_and(|it| it.0 <= offset));
            let are_failing = self.context.activity.uploads.are_failing.load(Ordering::Relaxed);
            let sends_records = download.is_none() && (offset < led.released || are_failing);
            if let Some(left) = download {
                while let Some((_, next, reference)) = known.next_if(|it| it.0 <= end && *left > 0) {
                    (*left, end) = (left.saturating_sub(reference.length), *next);
                    references.push(*reference);
                }
            }
            Some((Referral { stored_end: self.stored_end_of(led).unwrap_or(NO_OFFSET), references }, sends_records))
        })
    }
}
