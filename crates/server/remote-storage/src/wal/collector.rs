//! Reads the sections of the next WAL object from the logs of the queued partitions.
//!
//! One thread chooses the slices, and later moves the partitions' cursors past them. In between, several threads copy
//! the slices and check their batches. A cursor passes only intact records, so the bucket never gets a gap.
//!
//! A WAL object has the newest records of many diskless partitions. A *section* is consecutive batches of one partition
//! with one leader epoch. A partition's *cursor* is its next offset to upload. A *run* is an unbroken series of uploads
//! in one leader epoch, and dereferences to that epoch.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use batch::Batches;
use bytes::Bytes;
use replica_manager::partition::{Diskless, Partition};
use runtime::FileSlice;
use storage::Isolation;
use tiering::diskless::{NextUpload, Run};
use tiering::wal::Section;
use types::{LeaderEpoch, Offset};

use super::Wal;

const MAX_SECTIONS: usize = 16_384;
/// A log is read in slices of this size, so that several threads can read one partition. Fewer bytes are not worth a
/// thread.
const SLICE_BYTES: usize = 1 << 20;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A section of an object, with its records. Its position in the object is not known yet.
pub(super) struct Part {
    pub(super) partition: Arc<Partition>,
    pub(super) run: Run,
    pub(super) section: Section,
    pub(super) records: Vec<Bytes>,
    /// When it was read, if it ended the log then.
    pub(super) read_at: Option<Duration>,
}

impl Part {
    pub(super) fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }
}

/// What an object takes from one partition.
struct Source {
    run: Run,
    /// What all its sections have in common, and the offset of the first.
    template: Section,
    /// The log end offset, and when it was seen.
    end: Offset,
    end_at: Duration,
    /// Its indexes in [`Plan::slices`].
    slices: Range<usize>,
}

/// The slices of an object, before they are read.
struct Plan {
    slices: Vec<Slice>,
    /// The bytes that the object can still take.
    left: usize,
}

impl Plan {
    fn is_full(&self) -> bool {
        self.left == 0 || self.slices.len() >= MAX_SECTIONS
    }
}

/// Whole batches of one log.
struct Slice {
    /// The requested offset.
    start: Offset,
    file: FileSlice,
    spans: OnceLock<Result<Vec<Span>, Error>>,
}

/// Checked batches that have one leader epoch.
struct Span {
    epoch: LeaderEpoch,
    /// The offset after the last batch.
    next: Offset,
    records: Bytes,
}

impl Slice {
    /// The first caller reads the file, and others wait for it.
    fn spans(&self) -> &Result<Vec<Span>, Error> {
        self.spans.get_or_init(|| split_by_epoch(&self.file.read()?))
    }
}

#[derive(Clone)]
pub(super) struct Collector {
    wal: Arc<Wal>,
    object_bytes: usize,
    /// The most threads that read one object.
    threads: usize,
}

impl Collector {
    pub(super) fn new(wal: Arc<Wal>, object_bytes: usize) -> Collector {
        let threads = runtime::worker_count();
        Collector { wal, object_bytes, threads }
    }

    /// Reads the sections of the next object.
    /// Waits for the disk. A partition that has more records goes to the back of the queue.
    pub(super) fn collect(&self) -> Vec<Part> {
        let uploads = self.wal.uploads();
        let clock = &self.wal.logs.clock;
        let began = clock.monotonic();
        // `is_urgent` means that a high watermark waits for an upload. The uploader also starts the next object early
        // if `waiting_bytes` fill one. Both are reset, so that appends from here on count towards the next object.
        let was_urgent = uploads.is_urgent.swap(false, Ordering::SeqCst);
        uploads.waiting_bytes.store(0, Ordering::Relaxed);

        let mut plan = Plan { slices: Vec::new(), left: self.object_bytes };
        let sources = self.plan_queue(&mut plan);
        let is_full = plan.is_full();
        let slices = Arc::new(plan.slices);

        let reading_began = clock.monotonic();
        self.read_all(&slices);
        let reading = clock.monotonic().saturating_sub(reading_began);

        let mut parts = Vec::new();
        for (partition, source) in sources {
            // `add_parts` turns the slices into sections, and moves the partition's cursor past them.
            let added = source
                .and_then(|source| source.map_or(Ok(()), |source| add_parts(&partition, &source, &slices, &mut parts)));
            // A log that cannot be read must not stop the others, so its error is only recorded, for a report to
            // operators.
            if let Err(error) = added {
                let cause = format!("cannot read {partition} ({error}); move its leadership to another replica");
                self.wal.watched.read_errors.lock().insert(partition.key(), cause);
            }
            // This queues the partition again if it has more to upload.
            Diskless::of(&partition).resume_uploads();
        }

        // A full object may have left urgent records behind.
        uploads.is_urgent.fetch_or(is_full && was_urgent, Ordering::SeqCst);
        // The backlog of an unreadable log must not start one object after another.
        if is_full && !parts.is_empty() {
            // The object has reached its size if `left` is 0. Otherwise it has too many sections, so the next one
            // counts as full, and starts at once.
            let waiting = if plan.left == 0 { self.queued_bytes() } else { self.object_bytes };
            uploads.waiting_bytes.store(waiting, Ordering::Relaxed);
        }

        // Followers may download their sections from the object. Sections with the same replicas are adjacent, so that
        // each follower needs few byte ranges.
        parts.sort_by_cached_key(|part| {
            let mut replicas = part.partition.as_leader(|leader| leader.view().replicas.clone()).unwrap_or_default();
            replicas.sort_unstable();
            replicas
        });
        // The metric leaves out the reading, which runs in parallel.
        self.wal.counts.serial_nanos.add(clock.monotonic().saturating_sub(began + reading).as_nanos() as u64);
        parts
    }

    /// Takes partitions off the queue until the object is full.
    fn plan_queue(&self, plan: &mut Plan) -> Vec<(Arc<Partition>, Planned)> {
        let queue = &self.wal.uploads().queue;
        let queued = queue.lock().len();
        let mut sources = Vec::new();
        let mut planned = HashSet::new();

        for _ in 0..queued {
            let next = queue.lock().pop_front();
            // The queue has weak references, so a removed replica is skipped.
            let Some(partition) = next.and_then(|next| next.upgrade()) else { continue };
            // A topic that became diskless a second time can be queued twice. Both plans would start at one cursor.
            if !planned.insert(Arc::as_ptr(&partition)) {
                continue;
            }
            let source = self.plan_partition(&partition, plan);
            sources.push((partition, source));
            if plan.is_full() {
                break;
            }
        }

        sources
    }

    /// Adds slices from the partition's cursor on to the plan, until its log ends or the object is full.
    fn plan_partition(&self, partition: &Arc<Partition>, plan: &mut Plan) -> Planned {
        // After a failed read, the partition gets only one batch, so that it takes no space from the others.
        let has_failed = self.wal.watched.read_errors.lock().remove(&partition.key()).is_some();
        let Some((run, first)) = self.first_offset(partition)? else { return Ok(None) };
        let end_at = self.wal.logs.clock.monotonic();
        let end = partition.log_end();
        let template = Section {
            key: partition.key(),
            leader_epoch: *run,
            first,
            log_start: partition.log_start(),
            high_watermark: partition.high_watermark(),
            ..Section::default()
        };

        let first_slice = plan.slices.len();
        let mut offset = first;
        while offset < end && !plan.is_full() {
            let max_bytes = if has_failed { 1 } else { plan.left.min(SLICE_BYTES) as u32 };
            // The read returns at least one batch, whether it is committed or not.
            let at_least_one = true;
            let read = partition.log().read(offset, max_bytes, at_least_one, Isolation::LogEnd);
            // `note_damage` starts a repair if the error means corruption.
            let read = match read.inspect_err(|error| partition.note_damage(error)) {
                Ok(read) => read,
                // `advance` does not move the cursor here. It only shows that the run still lasts, so that the error is
                // not from a truncation.
                Err(error) if offset == first && advance(partition, &run, first) => return Err(error.into()),
                // The run has ended, or the next object begins with this error.
                Err(_) => break,
            };
            let Some(file) = read.slice else { break };
            plan.left = plan.left.saturating_sub(file.length as usize);
            plan.slices.push(Slice { start: offset, file, spans: OnceLock::new() });
            offset = read.next_offset;
            if has_failed {
                break;
            }
        }
        Ok(Some(Source { run, template, end, end_at, slices: first_slice..plan.slices.len() }))
    }

    /// Where the partition's uploads continue.
    /// Returns `None` on a follower, while the uploads wait for the metadata backup, and if the run has ended.
    fn first_offset(&self, partition: &Arc<Partition>) -> Result<Option<(Run, Offset)>, Error> {
        let diskless = Diskless::of(partition);
        let Some(NextUpload { run, cursor: mut first, awaits_tiering }) = diskless.with(|state, _| state.take_upload())
        else {
            return Ok(None);
        };
        // The records below `awaits_tiering` reach the bucket only as closed segments, so their segment is rolled.
        if partition.log().closed_end() < awaits_tiering {
            partition.log().roll()?;
        }

        // Tiering cannot pass an open transaction, so the upload goes back to the start of that transaction's segment.
        if first == awaits_tiering
            && let Some(open) = partition.producers().iter().filter_map(|producer| producer.transaction_start).min()
            && let Some(segment) = partition.log().segment_range(open).filter(|segment| segment.start < first)
        {
            first = segment.start.max(partition.local_start());
            diskless.update(|state, _| state.rewind_upload(&run, first));
        }

        // DeleteRecords can move the log start past the cursor, also within the active segment.
        if first >= partition.log().closed_end().max(partition.local_start()) {
            return Ok(Some((run, first)));
        }
        // The cursor is below the active segment, so skip what remote segments have, and what has left the disk.
        let tiered_end = self.wal.remote.stored_tiered_end(partition).unwrap_or(0);
        let next = diskless.with(|state, log| state.skip_upload(&run, tiered_end, log));
        Ok(next.map(|next| (run, next)))
    }

    /// Reads the slices, with an equal number for each thread.
    /// This thread reads every slice that no other has begun, so it never waits for a thread to start.
    fn read_all(&self, slices: &Arc<Vec<Slice>>) {
        let bytes: usize = slices.iter().map(|slice| slice.file.length as usize).sum();
        let threads = (bytes / SLICE_BYTES).clamp(1, self.threads);
        let each = slices.len().div_ceil(threads);
        for thread in 1..threads {
            // A thread that starts late must not keep the records in memory.
            let slices = Arc::downgrade(slices);
            // Dropping the handle lets the task run on. Its results stay in the slices.
            drop(self.wal.background.blocking(move || {
                let Some(slices) = slices.upgrade() else { return };
                for slice in slices.iter().skip(thread * each).take(each) {
                    slice.spans();
                }
            }));
        }
        for slice in slices.iter() {
            slice.spans();
        }
    }

    /// What a full object has left behind. A backlog is uploaded at once, and a small rest waits for more records.
    /// The count stops at the size of an object.
    fn queued_bytes(&self) -> usize {
        let queued: Vec<_> = self.wal.uploads().queue.lock().iter().filter_map(|queued| queued.upgrade()).collect();
        let mut bytes = 0;
        for partition in queued {
            if bytes >= self.object_bytes {
                break;
            }
            // A read returns whole batches, so it needs a higher limit to reach the size of an object.
            bytes += unread_bytes(&partition, 2 * self.object_bytes as u32) as usize;
        }
        bytes
    }
}

/// `None` if the partition has nothing to upload now.
type Planned = Result<Option<Source>, Error>;

/// Adds a section for each leader epoch in a partition's slices, up to the first slice that could not be read.
fn add_parts(
    partition: &Arc<Partition>,
    source: &Source,
    slices: &[Slice],
    parts: &mut Vec<Part>,
) -> Result<(), Error> {
    let first_part = parts.len();
    let mut first = source.template.first;
    for slice in &slices[source.slices.clone()] {
        // The plan has followed batch headers that were not checked yet, so it may disagree with the checked batches.
        if slice.start != first {
            break;
        }
        let spans = match slice.spans() {
            Ok(spans) if !spans.is_empty() => spans,
            // `advance` does not move the cursor here. It only shows that the run still lasts, so that the error is not
            // from a truncation.
            Err(error) if advance(partition, &source.run, first) => return Err(error.to_string().into()),
            _ => break,
        };
        for span in spans {
            // A span extends the last section if it has the same epoch. A new section names the epoch before it, which
            // shows a rebuild what it continues.
            let continues = parts[first_part..].last().is_some_and(|part| part.section.batch_epoch == span.epoch);
            let previous_epoch = if continues { None } else { Some(partition.epoch_before(first)?) };
            let fits = continues || parts.len() < MAX_SECTIONS;
            // The cursor moves after all reads, because a log whose run has ended may have been truncated.
            if span.next <= first || !fits || !advance(partition, &source.run, span.next) {
                return Ok(());
            }

            if let Some(previous_epoch) = previous_epoch {
                let section = Section { batch_epoch: span.epoch, previous_epoch, first, ..source.template };
                let partition = partition.clone();
                let run = source.run.clone();
                parts.push(Part { partition, run, section, records: Vec::new(), read_at: None });
            }
            if let Some(part) = parts.last_mut() {
                part.section.next = span.next;
                part.records.push(span.records.clone());
                part.read_at = (span.next >= source.end).then_some(source.end_at);
            }
            first = span.next;
        }
    }
    Ok(())
}

/// Moves the cursor. Returns false if the run has ended.
fn advance(partition: &Partition, run: &Run, next: Offset) -> bool {
    Diskless::of(partition).with(|state, _| Some(state.advance_upload(run, next))) == Some(true)
}

/// Checks the batches' CRCs, and groups consecutive batches by their leader epoch.
fn split_by_epoch(records: &Bytes) -> Result<Vec<Span>, Error> {
    let mut spans = Vec::<Span>::new();
    let mut end = 0;
    for batch in Batches::stored(records) {
        let batch = batch?;
        batch.check_crc()?;

        let epoch = batch.leader_epoch();
        // A batch with the last span's epoch replaces that span by a longer one.
        let start = end - spans.pop_if(|span| span.epoch == epoch).map_or(0, |span| span.records.len());
        end += batch.bytes().len();
        spans.push(Span { epoch, next: batch.next_offset(), records: records.slice(start..end) });
    }
    Ok(spans)
}

/// About the bytes that no upload has read yet, up to `max_bytes`.
fn unread_bytes(partition: &Partition, max_bytes: u32) -> u32 {
    match Diskless::of(partition).with(|state, _| state.cursor()) {
        // A read ends with its segment, so a cursor before the active segment counts as a full backlog.
        Some(cursor) if cursor < partition.log().closed_end() => max_bytes,
        Some(cursor) => partition.read_own(cursor, max_bytes).ok().flatten().map_or(0, |slice| slice.length),
        None => 0,
    }
}
