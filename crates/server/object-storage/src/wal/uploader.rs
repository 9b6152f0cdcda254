//! The uploader writes the new records of all diskless partitions that this broker leads into one WAL object.
//!
//! Several PUTs are in flight, and each is repeated until it succeeds. Their sections are released to the followers in
//! the order of the objects. While PUTs fail, only one object is retried, so a store that throttles or a link that is full
//! gets less to do. A slow PUT is sent a second time only if that cannot make a backlog worse.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::Batches;
use bytes::Bytes;
use config::DirectMode;
use replicas::partition::{Diskless, Partition, Precedence};
use tiering::diskless::{NextUpload, Run};
use tiering::wal::{Directory, ObjectId, Reference, Section, checksum};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use types::{NO_EPOCH, Offset};

use super::{OWNER_LEASE, UPLOAD_BACKOFF, Wal};

const MAX_PUTS_IN_FLIGHT: usize = 4;
const MAX_SECTIONS: usize = 16_384;
/// The interval while all new records replicate directly.
const DIRECT_INTERVAL: Duration = Duration::from_secs(5);
/// A PUT that takes this long may be sent a second time.
const HEDGE_AFTER: Duration = Duration::from_secs(1);
/// Second PUTs may add this fraction to the uploaded bytes.
const HEDGE_DIVISOR: usize = 20;
/// A larger object is not sent twice while other PUTs are in flight, because they may be what fills the link.
const MAX_SMALL_OBJECT_BYTES: usize = 256 << 10;
/// An upload counts as failing after this many failed PUTs.
const FAILING_AFTER: usize = 2;
/// While an upload takes longer, mode `auto` replicates directly.
const LATE_AFTER: Duration = Duration::from_secs(2);
/// A PUT and two GETs cost as much as sending this many bytes to two other zones.
const BREAK_EVEN_BYTES: usize = 145_000;

struct Uploader {
    wal: Arc<Wal>,
    interval: Duration,
    object_bytes: usize,
    late_uploads: AtomicUsize,
    puts_in_flight: AtomicUsize,
    /// The bytes that may be sent a second time, up to the size of an object.
    hedge_budget: AtomicUsize,
    /// Held by the one object whose PUT is being retried.
    retrying: tokio::sync::Mutex<()>,
}

/// A section of an object in flight.
struct Part {
    partition: Arc<Partition>,
    run: Run,
    section: Section,
    records: Bytes,
    /// When it was read, if it ended the log then.
    read_at: Option<Duration>,
}

impl Part {
    /// The section and all earlier ones are in the bucket, so the followers may have it.
    fn release(&self) {
        Diskless::of(&self.partition)
            .update(|state, log| state.finish_upload(&self.run, &self.section, self.read_at, log));
        self.partition.replicate(&Precedence::default());
    }
}

pub(super) fn start(wal: &Arc<Wal>) {
    let setting = |key| wal.logs.settings.get_long(key) as usize;
    let object_bytes = setting("vltava.diskless.object.bytes")
        .min(setting("vltava.store.buffer.bytes") / 4 / MAX_PUTS_IN_FLIGHT)
        .clamp(1, 1 << 30);
    wal.uploads().object_bytes.store(object_bytes, Ordering::Relaxed);
    let interval = wal.interval("vltava.diskless.interval.ms");
    let uploader = Arc::new(Uploader {
        wal: wal.clone(),
        interval,
        object_bytes,
        late_uploads: 0.into(),
        puts_in_flight: 0.into(),
        hedge_budget: object_bytes.into(),
        retrying: Default::default(),
    });
    wal.background.spawn(uploader.clone().choose_routes());
    wal.background.spawn(uploader.run());
}

impl Uploader {
    async fn run(self: Arc<Self>) {
        let slots = Arc::new(Semaphore::new(MAX_PUTS_IN_FLIGHT));
        let (mut last, mut previous) = (None, None::<oneshot::Receiver<()>>);
        for sequence in 0..u64::MAX {
            self.due(last).await;
            let Ok(slot) = slots.clone().acquire_owned().await else { return };
            let (incarnation, logs) = (self.owned(Duration::MAX).await, &self.wal.logs);
            let object =
                ObjectId { incarnation, broker_epoch: logs.cluster.broker_epoch(), broker: logs.node, sequence };
            last = Some(tasks::now());
            let uploader = self.clone();
            let Ok(parts) = self.wal.background.blocking(move || uploader.collect(object)).await else { return };
            if parts.is_empty() {
                continue;
            }
            let (uploader, (done, next)) = (self.clone(), oneshot::channel());
            let before = previous.replace(next);
            self.wal.background.spawn(async move {
                uploader.upload(object, &parts).await;
                if let Some(before) = before
                    && before.await.is_err()
                {
                    return;
                }
                let releasing = uploader.wal.uploads().releasing.write();
                parts.iter().for_each(Part::release);
                drop((releasing, slot, done.send(())));
                parts.iter().for_each(|it| Diskless::of(&it.partition).note_stored(*it.run, None));
                uploader.wal.uploads().stored.notify_one();
            });
        }
    }

    /// Returns when the next object must be started. `last` is when the previous one was.
    async fn due(&self, last: Option<Instant>) {
        let uploads = self.wal.uploads();
        loop {
            if uploads.queue.lock().is_empty() {
                uploads.changed.notified().await;
                continue;
            }
            let is_full = uploads.waiting_bytes.load(Ordering::Relaxed) >= self.object_bytes;
            let interval = if uploads.is_urgent.load(Ordering::SeqCst) { self.interval } else { DIRECT_INTERVAL };
            let Some(due) = last.map(|at| at + interval).filter(|due| !is_full && *due > tasks::now()) else { return };
            tasks::timeout_at(due, uploads.changed.notified()).await;
        }
    }

    /// Reads the sections of the next object. A partition that has more goes to the back of the queue.
    fn collect(&self, object: ObjectId) -> Vec<Part> {
        let uploads = self.wal.uploads();
        let was_urgent = uploads.is_urgent.swap(false, Ordering::SeqCst);
        uploads.waiting_bytes.store(0, Ordering::Relaxed);
        let (queued, mut parts, mut left) = (uploads.queue.lock().len(), Vec::new(), self.object_bytes);
        for _ in 0..queued {
            let next = uploads.queue.lock().pop_front();
            let Some(partition) = next.and_then(|it| it.upgrade()) else { continue };
            if let Err(error) = self.read(&partition, &mut left, &mut parts) {
                let cause = format!("cannot read {partition} ({error}); move its leadership to another replica");
                *self.wal.watched.upload_error.lock() = Some(cause);
            }
            Diskless::of(&partition).resume_uploads();
            if left == 0 || parts.len() >= MAX_SECTIONS {
                uploads.is_urgent.fetch_or(was_urgent, Ordering::SeqCst);
                let waiting = if left == 0 { self.queued_bytes() } else { self.object_bytes };
                uploads.waiting_bytes.store(waiting, Ordering::Relaxed);
                break;
            }
        }
        // Sections with the same followers are adjacent, so that each follower needs few ranges.
        parts.sort_by_cached_key(|part| {
            let mut replicas = part.partition.as_leader(|it| it.view().replicas.clone()).unwrap_or_default();
            replicas.sort_unstable();
            replicas
        });
        let mut position = 0;
        for Part { section, records, .. } in &mut parts {
            section.reference = Reference { object, position, length: records.len() as u32, crc: checksum(records) };
            position += section.reference.length;
        }
        parts
    }

    /// What a full object has left behind. A backlog is uploaded at once, and a small rest waits for more records.
    fn queued_bytes(&self) -> usize {
        let queued: Vec<_> = self.wal.uploads().queue.lock().iter().filter_map(|it| it.upgrade()).collect();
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

    fn read(
        &self,
        partition: &Arc<Partition>,
        left: &mut usize,
        parts: &mut Vec<Part>,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let diskless = Diskless::of(partition);
        let Some(NextUpload { run, cursor: mut first, awaits_tiering }) = diskless.with(|state, _| state.take_upload())
        else {
            return Ok(());
        };
        if partition.log().closed_end() < awaits_tiering {
            partition.log().roll()?;
        }
        // Tiering cannot pass an open transaction, so its segment is uploaded here.
        if first == awaits_tiering
            && let Some(open) = partition.producers().iter().filter_map(|it| it.transaction_start).min()
            && let Some(segment) = partition.log().segment_range(open).filter(|it| it.start < first)
        {
            first = segment.start.max(partition.local_start());
            diskless.update(|state, _| state.rewind_upload(&run, first));
        }
        if first < partition.log().closed_end() {
            let tiered_end = self.wal.remote.stored_tiered_end(partition).unwrap_or(0);
            let Some(next) = diskless.with(|state, log| state.skip_upload(&run, tiered_end, log)) else {
                return Ok(());
            };
            first = next;
        }
        let (now, end) = (self.wal.logs.clock.monotonic(), partition.log_end());
        while first < end && *left > 0 && parts.len() < MAX_SECTIONS {
            let read = read_section(partition, first, *left as u32);
            let next = read.as_ref().ok().and_then(Option::as_ref).map_or(first, |it| it.0.next);
            if diskless.with(|state, _| Some(state.advance_upload(&run, next))) != Some(true) {
                break;
            }
            let Some((section, records)) = read? else { break };
            first = section.next;
            *left = left.saturating_sub(records.len());
            let section = Section { leader_epoch: *run, ..section };
            let read_at = (first >= end).then_some(now);
            parts.push(Part { partition: partition.clone(), run: run.clone(), section, records, read_at });
        }
        Ok(())
    }

    /// Returns when the object is in a bucket that this cluster still owns.
    async fn upload(&self, object: ObjectId, parts: &[Part]) {
        let (wal, name) = (&self.wal, object.to_string());
        wal.counts.started.add(1);
        let began = tasks::now();
        let sections = parts.iter().map(|it| it.section).collect();
        let directory = Directory { metadata_offset: wal.logs.cluster.announced().0, sections };
        let content: Vec<Bytes> = parts.iter().map(|it| it.records.clone()).chain([directory.encode()]).collect();
        let bytes: usize = content.iter().map(Bytes::len).sum();
        let failures = AtomicUsize::new(0);
        let put = async {
            let mut retry = wal.logs.conditions.retry(UPLOAD_BACKOFF);
            let mut turn = None;
            while let Err(error) = wal.store.put_parts(&name, content.clone()).await {
                *wal.watched.upload_error.lock() = Some(error.to_string());
                if failures.fetch_add(1, Ordering::Relaxed) + 1 == FAILING_AFTER {
                    wal.counts.failing.fetch_add(1, Ordering::Relaxed);
                }
                // `watch` reports the records that wait.
                tasks::sleep(retry.expected()).await;
                if turn.is_none() {
                    turn = Some(self.retrying.lock().await);
                }
            }
        };
        let second_put = async {
            tasks::sleep(HEDGE_AFTER).await;
            while failures.load(Ordering::Relaxed) > 0 || !self.may_hedge(bytes) {
                tasks::sleep(HEDGE_AFTER / 4).await;
            }
            if wal.store.put_parts(&name, content.clone()).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let hedged = async {
            self.puts_in_flight.fetch_add(1, Ordering::Relaxed);
            tokio::select! {
                biased;
                () = put => {}
                () = second_put => {}
            }
            self.puts_in_flight.fetch_sub(1, Ordering::Relaxed);
            let earn = |budget: usize| Some((budget + bytes / HEDGE_DIVISOR).min(self.object_bytes));
            let _ = self.hedge_budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, earn);
            wal.watched.upload_error.lock().take();
            if failures.load(Ordering::Relaxed) >= FAILING_AFTER {
                wal.counts.failing.fetch_sub(1, Ordering::Relaxed);
            }
        };
        let mut stored = std::pin::pin!(async {
            // The first check runs beside the PUT, so that the second one normally needs no request.
            tokio::join!(biased; hedged, tasks::timeout(HEDGE_AFTER, self.owned(OWNER_LEASE - HEDGE_AFTER)));
            self.owned(OWNER_LEASE).await;
        });
        if tasks::timeout(LATE_AFTER, &mut stored).await.is_none() {
            self.late_uploads.fetch_add(1, Ordering::Relaxed);
            stored.await;
            self.late_uploads.fetch_sub(1, Ordering::Relaxed);
        }
        wal.downloads.note_upload(began);
        wal.counts.objects.add(1);
        wal.counts.bytes.add(bytes as u64);
    }

    /// Takes the bytes of a second PUT from the budget, if it is allowed now.
    fn may_hedge(&self, bytes: usize) -> bool {
        let spend = |budget: usize| budget.checked_sub(bytes.min(self.object_bytes));
        (bytes <= MAX_SMALL_OBJECT_BYTES || self.puts_in_flight.load(Ordering::Relaxed) == 1)
            && self.hedge_budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }

    async fn owned(&self, max_age: Duration) -> u64 {
        let mut retry = self.wal.logs.conditions.retry(UPLOAD_BACKOFF);
        loop {
            match self.wal.incarnation(max_age).await {
                Ok(incarnation) => return incarnation,
                Err(error) => {
                    *self.wal.watched.upload_error.lock() = Some(error.to_string());
                    tasks::sleep(retry.expected()).await;
                }
            }
        }
    }

    /// Chooses the route of mode `auto` for each interval in which records arrive.
    async fn choose_routes(self: Arc<Self>) {
        let uploads = self.wal.uploads();
        // A producer that waits for its acknowledgements can skip an interval.
        let mut previous = 0;
        loop {
            if previous == 0 && !uploads.auto_uses_bucket.load(Ordering::SeqCst) {
                uploads.appended.notified().await;
            }
            tasks::sleep(self.interval).await;
            let bytes = uploads.recent_bytes.swap(0, Ordering::Relaxed);
            let is_cheaper = bytes.max(std::mem::replace(&mut previous, bytes)) >= BREAK_EVEN_BYTES;
            let uses_bucket = is_cheaper && self.late_uploads.load(Ordering::Relaxed) == 0;
            if uploads.auto_uses_bucket.swap(uses_bucket, Ordering::SeqCst) && !uses_bucket {
                let all = self.wal.logs.partitions.all();
                let replicas = all.iter().map(|it| Diskless::of(it));
                replicas.filter(|it| it.mode() == Some(DirectMode::Auto)).for_each(Diskless::resume_uploads);
            }
        }
    }
}

/// About the bytes that no upload has read yet, up to `max_bytes`.
fn unread_bytes(partition: &Partition, max_bytes: u32) -> u32 {
    match Diskless::of(partition).with(|state, _| state.cursor()) {
        Some(cursor) if cursor < partition.log().closed_end() => max_bytes,
        Some(cursor) => partition.read_own(cursor, max_bytes).ok().flatten().map_or(0, |it| it.length),
        None => 0,
    }
}

/// The batches from `first` on that have one leader epoch.
fn read_section(
    partition: &Partition,
    first: Offset,
    max_bytes: u32,
) -> Result<Option<(Section, Bytes)>, Box<dyn std::error::Error>> {
    let mut section = Section {
        key: partition.key(),
        batch_epoch: NO_EPOCH,
        previous_epoch: partition.epoch_before(first)?,
        first,
        log_start: partition.log_start(),
        high_watermark: partition.high_watermark(),
        ..Section::default()
    };
    let Some(slice) = partition.read_own(first, max_bytes).map_err(|code| code.to_string())? else { return Ok(None) };
    let (records, mut length) = (slice.read()?, 0);
    for batch in Batches::stored(&records) {
        let batch = batch?;
        if length > 0 && batch.leader_epoch() != section.batch_epoch {
            return Ok(Some((section, Bytes::copy_from_slice(&records[..length]))));
        }
        batch.check_crc()?;
        (section.batch_epoch, section.next, length) =
            (batch.leader_epoch(), batch.next_offset(), length + batch.bytes().len());
    }
    Ok((section.next > first).then_some((section, records)))
}
