//! A replica of a diskless topic: which of its records are in the bucket, and which of them its followers may fetch.
//!
//! Without this state, a record could be committed while it is only on disks that the cluster is allowed to lose. So a
//! leader replicates up to `released` instead of its log end offset. The high watermark then waits for the upload, and
//! an outage of the store does not shrink the ISR, because the followers have all that they were offered.
//!
//! ```text
//!  awaits_tiering        uploaded         cursor           log end
//!  ──────┼──────────────────┼───────────────┼─────────────────┤
//!        │  in the bucket   │  PUT in flight │  not read yet   │
//! ```
//!
//! `released` follows `uploaded`, or the log end offset while the replication is *direct*. The mode says when that is:
//! `never`, `always`, or `auto`, which is direct when that is cheaper or the store is slow.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use config::DirectMode;
use types::{LeaderEpoch, NO_OFFSET, Offset, canary};

use crate::wal::{Reference, Referral, Section};

/// A leader can always remember this many sections. A follower that is further behind gets the records themselves.
const MIN_REFERENCES: usize = 32;
/// A leader that does not know what the bucket has uploads a log of this size again, and rolls a larger one.
/// Mode `never` uploads any size: it commits nothing above a gap, and tiering needs committed records.
const MAX_REUPLOAD_BYTES: u64 = 1 << 20;

/// An unbroken series of uploads in one leader epoch. It is compared by identity.
pub type Run = Arc<LeaderEpoch>;

/// The offsets of the replica's log at this moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogOffsets {
    /// The first offset on the disk.
    pub local_start: Offset,
    /// The base offset of the active segment.
    pub closed_end: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log end offset.
    pub end: Offset,
}

/// What follows from an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The followers get the new records only after their upload.
    pub awaits_upload: bool,
    /// The uploader has work for this partition.
    pub needs_upload: bool,
    /// The partition must be added to the uploader's queue.
    pub joins_queue: bool,
}

/// Where the uploader continues.
#[derive(Clone, Debug)]
pub struct NextUpload {
    /// The run, which the uploader names in each later call.
    pub run: Run,
    /// The next offset to upload.
    pub cursor: Offset,
    /// The records below this offset reach the bucket by tiering only.
    pub awaits_tiering: Offset,
}

/// The state of one replica.
#[derive(Debug)]
pub struct DisklessState {
    mode: DirectMode,
    max_backlog: Duration,
    /// The metadata backup names the topic. Uploads wait for that, because a restore could not use them earlier.
    is_backed_up: bool,
    is_queued: bool,
    role: Role,
}

#[derive(Debug)]
enum Role {
    Follower {
        /// The bucket has all records below this committed offset, according to a leader.
        stored_end: Option<Offset>,
    },
    Leader(Progress),
}

/// A leader's upload progress.
#[derive(Debug)]
struct Progress {
    run: Run,
    /// The records below this offset reach the bucket by tiering only. Mode `never` has none.
    awaits_tiering: Offset,
    /// The records from `awaits_tiering` up to this offset are in the bucket.
    uploaded: Offset,
    /// The next offset to upload.
    cursor: Offset,
    /// The followers may fetch up to this offset.
    released: Offset,
    /// When the oldest record after `uploaded` was appended.
    waiting_since: Option<Duration>,
    /// The latest released sections, in the order of their offsets.
    sections: VecDeque<Released>,
}

/// An uploaded section, which is consecutive batches of this partition in a WAL object. A follower can download it by
/// its reference instead of fetching the records from the leader.
#[derive(Clone, Copy, Debug)]
struct Released {
    first: Offset,
    next: Offset,
    reference: Reference,
}

impl Progress {
    /// Starts a run. `stored_end` is what an earlier leader knew to be in the bucket.
    /// `log_bytes` is the size of the local log.
    fn new(epoch: LeaderEpoch, mode: DirectMode, stored_end: Option<Offset>, log: LogOffsets, log_bytes: u64) -> Self {
        let released = log.high_watermark;
        let uploads_whole_log = mode == DirectMode::Never || log_bytes <= MAX_REUPLOAD_BYTES;
        // With a known end, the uploads continue there. Otherwise they start at the high watermark, and the older
        // records are left to tiering, the copying of closed segments.
        let known_end = stored_end.or(uploads_whole_log.then_some(log.local_start));
        let cursor = known_end.map_or(released, |end| end.min(released));
        Progress {
            run: Arc::new(epoch),
            awaits_tiering: if known_end.is_some() { 0 } else { released },
            uploaded: cursor,
            cursor,
            released,
            waiting_since: None,
            sections: VecDeque::new(),
        }
    }

    /// `None` while the disk has records that only tiering will store.
    /// Otherwise it is the offset below which all records are in the bucket.
    fn stored_end(&self, log: LogOffsets) -> Option<Offset> {
        (self.awaits_tiering <= log.local_start).then_some(self.uploaded)
    }

    fn check_order(&self) {
        debug_assert!(self.awaits_tiering <= self.uploaded, "{self:?}");
        debug_assert!(self.uploaded <= self.cursor, "{self:?}");
        debug_assert!(self.sections.back().is_none_or(|last| last.first < last.next), "{self:?}");
    }
}

impl DisklessState {
    /// The topic has become diskless, or the replica was opened. `leader_epoch` is given if this broker leads.
    /// `max_backlog` is how long a record may wait for its upload before mode `never` rejects appends.
    pub fn new(
        mode: DirectMode,
        max_backlog: Duration,
        leader_epoch: Option<LeaderEpoch>,
        log: LogOffsets,
        log_bytes: u64,
    ) -> DisklessState {
        let role = match leader_epoch {
            // `None` means that nothing is known about the bucket's content yet. The followers were already offered the
            // whole log, so it stays released.
            Some(epoch) => {
                Role::Leader(Progress { released: log.end, ..Progress::new(epoch, mode, None, log, log_bytes) })
            }
            None => Role::Follower { stored_end: None },
        };
        DisklessState { mode, max_backlog, is_backed_up: false, is_queued: false, role }
    }

    fn progress(&self) -> Option<&Progress> {
        match &self.role {
            Role::Leader(progress) => Some(progress),
            Role::Follower { .. } => None,
        }
    }

    /// Changes the progress of this run. Returns `None` if the run has ended.
    fn in_run<T>(&mut self, run: &Run, change: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        let Role::Leader(progress) = &mut self.role else { return None };
        if !Arc::ptr_eq(&progress.run, run) {
            return None;
        }
        let result = change(progress);
        progress.check_order();
        Some(result)
    }

    /// `vltava.diskless.direct`.
    pub fn mode(&self) -> DirectMode {
        self.mode
    }

    /// Applies a new value of `vltava.diskless.direct`.
    /// It says when records are replicated directly, without waiting for their upload.
    pub fn set_mode(&mut self, mode: DirectMode, log: LogOffsets, log_bytes: u64) {
        self.mode = mode;
        // Mode `never` allows no records that wait for tiering, so the whole log is uploaded again.
        if let Role::Leader(progress) = &mut self.role
            && mode == DirectMode::Never
            && progress.stored_end(log).is_none()
        {
            // In a new run, the uploads that are in flight above the gap release nothing.
            let fresh = Progress::new(*progress.run, mode, None, log, log_bytes);
            // What the followers were already offered cannot be taken back.
            *progress = Progress { released: progress.released, ..fresh };
        }
    }

    /// The bucket may have lost everything. The uploads start again, after a new backup of the metadata.
    pub fn forget_uploads(&mut self, log: LogOffsets, log_bytes: u64) {
        self.is_backed_up = false;
        match &mut self.role {
            Role::Follower { stored_end } => *stored_end = None,
            Role::Leader(progress) => {
                // The new run knows of nothing in the bucket, but what the followers were already offered cannot be
                // taken back.
                let fresh = Progress::new(*progress.run, self.mode, None, log, log_bytes);
                *progress = Progress { released: progress.released, ..fresh };
            }
        }
    }

    /// Starts a leader epoch. Returns the offset up to which followers may fetch.
    pub fn lead(&mut self, epoch: LeaderEpoch, is_unclean: bool, log: LogOffsets, log_bytes: u64) -> Offset {
        // After an unclean election, the bucket may continue another branch of the log.
        let stored_end = if is_unclean { None } else { self.committed_stored_end(log) };
        let progress = Progress::new(epoch, self.mode, stored_end, log, log_bytes);
        progress.check_order();
        let released = progress.released;
        self.role = Role::Leader(progress);
        released
    }

    /// Another broker leads, or none does.
    pub fn follow(&mut self, log: LogOffsets) {
        self.role = Role::Follower { stored_end: self.committed_stored_end(log) };
    }

    /// What still holds in a later leader epoch. Uncommitted records may be truncated before then.
    fn committed_stored_end(&self, log: LogOffsets) -> Option<Offset> {
        match &self.role {
            Role::Leader(progress) => progress.stored_end(log).map(|end| end.min(log.high_watermark)),
            Role::Follower { stored_end } => *stored_end,
        }
    }

    /// Remembers what the leader has reported, for the case that this follower succeeds it. -1 means unknown.
    pub fn note_leaders_stored_end(&mut self, end: Offset, log: LogOffsets) {
        if let Role::Follower { stored_end } = &mut self.role {
            // Records above the high watermark may be truncated, and those in the bucket would then differ from the
            // log.
            *stored_end = (end >= 0).then(|| end.min(log.high_watermark));
        }
    }

    /// The offset below which this leader knows all records to be in the bucket.
    pub fn stored_end(&self, log: LogOffsets) -> Option<Offset> {
        self.progress()?.stored_end(log)
    }

    /// Remote segments hold the records below this offset.
    pub fn note_tiered_end(&mut self, end: Offset) {
        // Tiering has passed the records that waited for it, so none is left.
        if let Role::Leader(progress) = &mut self.role
            && progress.awaits_tiering <= end
        {
            progress.awaits_tiering = 0;
        }
    }

    /// Do the uploads still wait for the metadata backup?
    pub fn awaits_backup(&self) -> bool {
        !self.is_backed_up
    }

    /// The metadata backup names the topic now.
    pub fn note_backed_up(&mut self) {
        self.is_backed_up = true;
    }

    /// How long the oldest record has waited for its upload.
    pub fn upload_lag(&self, now: impl FnOnce() -> Duration) -> Option<Duration> {
        let since = self.progress()?.waiting_since?;
        Some(now().saturating_sub(since))
    }

    /// May a producer append? Mode `never` rejects records that could not be committed in time.
    /// `awaits_successor` means that this broker cannot write to the store, and one that can is about to take over.
    pub fn admits_append(&self, awaits_successor: bool, now: impl FnOnce() -> Duration) -> bool {
        if self.mode != DirectMode::Never {
            return true;
        }
        if awaits_successor {
            return false;
        }
        self.upload_lag(now).is_none_or(|lag| lag <= self.max_backlog)
    }

    /// The log has grown, or the uploads can continue. Returns `None` on a follower.
    /// `auto_uses_bucket` says whether mode `auto` replicates through the bucket at present.
    pub fn appended(
        &mut self,
        log: LogOffsets,
        auto_uses_bucket: bool,
        now: impl FnOnce() -> Duration,
    ) -> Option<Appended> {
        let Role::Leader(progress) = &mut self.role else { return None };

        // Direct replication offers the records to the followers without waiting for their upload.
        let is_direct = match self.mode {
            DirectMode::Always => true,
            DirectMode::Auto => !self.is_backed_up || !auto_uses_bucket,
            // Mode `never`. The canary is a deliberate bug that only tests turn on, so this is false otherwise.
            _ => canary::planted("commits-before-upload"),
        };
        if is_direct {
            progress.released = log.end;
        }

        let has_unread = progress.cursor < log.end;
        if has_unread {
            progress.waiting_since.get_or_insert_with(now);
        }

        // Tiering copies closed segments only, so the uploader rolls the log for it.
        let needs_roll = log.closed_end < progress.awaits_tiering;
        let needs_upload = self.is_backed_up && (has_unread || needs_roll);
        let joins_queue = needs_upload && !self.is_queued;
        self.is_queued |= needs_upload;
        Some(Appended { awaits_upload: !is_direct, needs_upload, joins_queue })
    }

    /// The offset up to which this leader's followers may fetch.
    pub fn released(&self) -> Option<Offset> {
        self.progress().map(|progress| progress.released)
    }

    /// The next offset that this leader uploads.
    pub fn cursor(&self) -> Option<Offset> {
        self.progress().map(|progress| progress.cursor)
    }

    /// The uploader has taken the partition off its queue.
    /// Returns `None` on a follower, and while the uploads wait for the metadata backup.
    pub fn take_upload(&mut self) -> Option<NextUpload> {
        self.is_queued = false;
        if !self.is_backed_up {
            return None;
        }
        let progress = self.progress()?;
        Some(NextUpload { run: progress.run.clone(), cursor: progress.cursor, awaits_tiering: progress.awaits_tiering })
    }

    /// Skips the records below `tiered_end`, which need no upload. Returns the next offset to upload.
    /// That is `None` if the run has ended.
    pub fn skip_upload(&mut self, run: &Run, tiered_end: Offset, log: LogOffsets) -> Option<Offset> {
        self.in_run(run, |progress| {
            // Only an upload releases records to the followers, so tiered ones above `released` are not skipped. Those
            // below `local_start` have left the disk and cannot be uploaded.
            let end = tiered_end.min(progress.released).max(log.local_start);
            progress.cursor = progress.cursor.max(end);
            progress.uploaded = progress.uploaded.max(end);
            if progress.uploaded >= log.end {
                progress.waiting_since = None;
            }
            progress.cursor
        })
    }

    /// Makes a run that has uploaded nothing start at an earlier segment.
    /// The uploader needs this for the segment of an open transaction, which tiering cannot pass.
    pub fn rewind_upload(&mut self, run: &Run, base: Offset) {
        self.in_run(run, |progress| {
            progress.awaits_tiering = base;
            progress.uploaded = base;
            progress.cursor = base;
        });
    }

    /// The records below `next` were read. Returns false if the run has ended, because they may then be of another log.
    pub fn advance_upload(&mut self, run: &Run, next: Offset) -> bool {
        self.in_run(run, |progress| progress.cursor = next).is_some()
    }

    /// Notes that this section and all earlier ones are in the bucket, and lets the followers fetch up to
    /// `section.next`, the offset after its last record. Does nothing if `run` has ended.
    ///
    /// `read_at` is the time at which the uploader read the section, and is given only if the section reached the log
    /// end then. `max_references` limits the sections that the leader remembers for followers to download.
    pub fn finish_upload(
        &mut self,
        run: &Run,
        section: &Section,
        read_at: Option<Duration>,
        max_references: usize,
        log: LogOffsets,
    ) {
        let max_references = max_references.max(MIN_REFERENCES);
        self.in_run(run, |progress| {
            progress.uploaded = progress.uploaded.max(section.next);
            if progress.uploaded >= log.end {
                progress.waiting_since = None;
            } else if read_at.is_some() {
                // The records that still wait were appended after that read, so none has waited for longer.
                progress.waiting_since = read_at;
            }

            // With direct replication the followers were offered these records already, so they need no reference.
            if progress.released >= section.next {
                return;
            }
            progress.released = section.next;

            // The oldest sections are dropped to stay within the limit. So are committed ones, except for one that ends
            // at the high watermark: a follower that joins the ISR is one section behind it.
            let sections = &mut progress.sections;
            while sections.len() >= max_references
                || sections.front().is_some_and(|oldest| oldest.next < log.high_watermark)
            {
                sections.pop_front();
            }
            sections.push_back(Released { first: section.first, next: section.next, reference: section.reference });
        });
    }

    /// Returns the referral for a follower at this offset, and whether it gets the records themselves. A referral has
    /// the references to the sections that the follower downloads instead. Returns `None` if this replica does not
    /// lead.
    ///
    /// `download` is the bytes that the follower can still download, if it downloads at all. While uploads fail, it
    /// also gets the records that wait for them.
    pub fn refer(
        &self,
        offset: Offset,
        download: Option<&mut u32>,
        uploads_fail: bool,
        log: LogOffsets,
    ) -> Option<(Referral, bool)> {
        let progress = self.progress()?;
        let mut sections = progress.sections.iter().skip_while(|section| section.next <= offset).peekable();
        // A download is possible only if a remembered section contains the offset.
        let download = download.filter(|_| sections.peek().is_some_and(|section| section.first <= offset));
        let sends_records = download.is_none() && (offset < progress.released || uploads_fail);

        let mut references = Vec::new();
        if let Some(bytes_left) = download {
            let mut end = offset;
            // The sections must be consecutive. The last one may exceed the follower's allowance.
            while let Some(section) = sections.next_if(|section| section.first <= end && *bytes_left > 0) {
                *bytes_left = bytes_left.saturating_sub(section.reference.length);
                end = section.next;
                references.push(section.reference);
            }
        }

        let stored_end = progress.stored_end(log).unwrap_or(NO_OFFSET);
        Some((Referral { stored_end, references }, sends_records))
    }
}
