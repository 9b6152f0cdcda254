//! The uploader writes the new records of all diskless partitions that this broker leads into one WAL object.
//!
//! As many PUTs are in flight as the records need, within the [`PutWindow`] and a quarter of
//! `vltava.store.buffer.bytes`. Each is repeated until it succeeds. Their sections are released to the followers in the
//! order of the objects. [`RetryLimiter`] limits the repetitions. A slow PUT is sent a second time only if that cannot
//! make a backlog worse.
//!
//! A *section* is one partition's batches in an object. *Releasing* it lets the followers download or fetch it. A
//! topic's *mode* (`vltava.diskless.direct`) says when followers fetch directly, ahead of the upload: `never`,
//! `always`, or in mode `auto` while that is cheaper or the store is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use config::DirectMode;
use parking_lot::Mutex;
use replica_manager::partition::{Diskless, Precedence};
use runtime::Account;
use tiering::wal::{Directory, ObjectId, Reference, checksum_of_all};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::collector::{Collector, Part};
use super::put_window::{MIN_PUTS, PutWindow};
use super::retry_limiter::{RetryLimiter, RetryPermit};
use super::{OWNER_LEASE, UPLOAD_BACKOFF, Wal};

/// An object counts as at least this large, because its PUT also needs a connection.
const MIN_CHARGE_BYTES: usize = 256 << 10;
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
    /// For the objects that have been read and not released.
    memory: Account,
    window: Mutex<PutWindow>,
    /// Signals that an object has left the window.
    released: Notify,
    /// The uploads that have been running for longer than `LATE_AFTER`.
    late_uploads: AtomicUsize,
    puts_in_flight: AtomicUsize,
    /// The bytes that may be sent a second time, up to the size of an object.
    hedge_budget: AtomicUsize,
    retry_limiter: RetryLimiter,
}

/// Starts the uploader, and the choice of the route for mode `auto`.
pub(super) fn start(wal: &Arc<Wal>) {
    let setting = |key| wal.logs.settings.get_long(key) as usize;
    let memory = wal.upload_memory.clone();
    // The last batch can take an object beyond `object_bytes`, so the memory must hold one object more than the
    // smallest window.
    let max_object_bytes = memory.limit() / (MIN_PUTS + 1);
    let object_bytes = setting("vltava.diskless.object.bytes").min(max_object_bytes).clamp(1, 1 << 30);
    wal.uploads().object_bytes.store(object_bytes, Ordering::Relaxed);
    let interval = wal.interval("vltava.diskless.interval.ms");
    let uploader = Arc::new(Uploader {
        wal: wal.clone(),
        interval,
        object_bytes,
        memory,
        window: Mutex::default(),
        released: Notify::new(),
        late_uploads: 0.into(),
        puts_in_flight: 0.into(),
        hedge_budget: object_bytes.into(),
        retry_limiter: RetryLimiter::new(),
    });
    wal.background.spawn(uploader.clone().choose_routes());
    wal.background.spawn(uploader.run());
}

impl Uploader {
    /// Collects one object after another, and starts a task that uploads and releases each.
    async fn run(self: Arc<Self>) {
        let collector = Collector::new(self.wal.clone(), self.object_bytes);
        let mut last_started = None;
        // Completes when the previous object is released.
        let mut previous = None::<oneshot::Receiver<()>>;

        for sequence in 0..u64::MAX {
            self.due(last_started).await;
            self.await_capacity().await;
            // Any earlier check of the bucket's owner suffices for the object's name. `upload` checks again at its end.
            let incarnation = self.owned(Duration::MAX).await;
            let logs = &self.wal.logs;
            let object =
                ObjectId { incarnation, broker_epoch: logs.cluster.broker_epoch(), broker: logs.node, sequence };

            last_started = Some(tasks::now());
            let collector = collector.clone();
            // The blocking task fails only if the broker is stopping.
            let Ok(mut parts) = self.wal.background.blocking(move || collector.collect()).await else { return };
            if parts.is_empty() {
                continue;
            }

            // This waits only for the last batch, which can exceed the size of an object.
            let bytes: usize = parts.iter().map(Part::bytes).sum();
            let memory = self.memory.acquire(bytes.max(MIN_CHARGE_BYTES)).await;
            let put = self.window.lock().start(tasks::now());

            let uploader = self.clone();
            let (done, next) = oneshot::channel();
            let before = previous.replace(next);
            self.wal.background.spawn(async move {
                place_sections(object, &mut parts);
                uploader.upload(object, &parts).await;
                // Objects are released in their order. An error means that the previous task was cancelled.
                if let Some(before) = before
                    && before.await.is_err()
                {
                    return;
                }
                uploader.release(&parts);
                uploader.window.lock().finish(put, tasks::now());
                uploader.released.notify_one();
                // An error means that the broker is stopping.
                let _ = done.send(());

                // The uploads go into the broker's next receipt, an object with which a restore detects missing ones.
                // `*part.run` is the leader epoch, and `None` means that the end of the remote segments is not known.
                for part in parts.iter() {
                    Diskless::of(&part.partition).note_stored(*part.run, None);
                }
                uploader.wal.uploads().stored.notify_one();
                drop((parts, memory));
            });
        }
    }

    /// Returns when a full object could start. Only the caller starts objects, so that stays true.
    async fn await_capacity(&self) {
        while self.window.lock().is_full() {
            self.released.notified().await;
        }
        // This only waits until the memory is free. The caller takes it when it knows the object's size.
        drop(self.memory.acquire(self.object_bytes.max(MIN_CHARGE_BYTES)).await);
    }

    /// These sections and all earlier ones are in the bucket, so the followers may have them.
    fn release(&self, parts: &[Part]) {
        // A follower downloads up to the same budget at once, and as much again is released in the meantime.
        let max_references = 2 * self.memory.limit() / self.object_bytes.max(MIN_CHARGE_BYTES);
        let clock = &self.wal.logs.clock;

        // Responses to followers are built under this lock, so that each has all sections of the object or none.
        let _releasing = self.wal.uploads().releasing.write();
        let began = clock.monotonic();
        for Part { partition, run, section, read_at, .. } in parts {
            Diskless::of(partition)
                .update(|state, log| state.finish_upload(run, section, *read_at, max_references, log));
            // This offers the records to the followers. `Precedence` counts the woken fetches, which no caller waits
            // for here.
            partition.replicate(&Precedence::default());
        }
        self.wal.counts.serial_nanos.add(clock.monotonic().saturating_sub(began).as_nanos() as u64);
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
            // `is_urgent` means that a high watermark waits for the upload.
            let interval = if uploads.is_urgent.load(Ordering::SeqCst) { self.interval } else { DIRECT_INTERVAL };
            let Some(due) = last.map(|at| at + interval).filter(|due| !is_full && *due > tasks::now()) else { return };
            tasks::timeout_at(due, uploads.changed.notified()).await;
        }
    }

    /// Uploads the object, and returns when it is in a bucket that this cluster still owns. A restore of the cluster
    /// from the bucket can take that over.
    async fn upload(&self, object: ObjectId, parts: &[Part]) {
        let wal = &self.wal;
        let name = object.to_string();
        wal.counts.started.add(1);
        let began = tasks::now();
        let sections = parts.iter().map(|part| part.section).collect();
        // The object ends with a directory of its sections. The metadata log had created all their topics by
        // `metadata_offset`, which a restore and the sweeper, the task that deletes obsolete objects, rely on.
        let directory = Directory { metadata_offset: wal.logs.cluster.announced().0, sections };
        let content: Vec<Bytes> =
            parts.iter().flat_map(|part| part.records.iter().cloned()).chain([directory.encode()]).collect();
        let bytes: usize = content.iter().map(Bytes::len).sum();

        let failures = AtomicUsize::new(0);
        let put = async {
            let mut retry = wal.logs.conditions.retry(UPLOAD_BACKOFF);
            let mut retry_permit = None::<RetryPermit<'_>>;
            while let Err(error) = wal.store.put_parts(&name, content.clone()).await {
                *wal.watched.upload_error.lock() = Some(error.to_string());
                if failures.fetch_add(1, Ordering::Relaxed) + 1 == FAILING_AFTER {
                    wal.counts.failing.fetch_add(1, Ordering::Relaxed);
                }
                // Only the first PUT needs no permit. A failed repetition gives its permit up, which lowers the
                // broker's number of concurrent repetitions, unless no other permit exists.
                retry_permit = retry_permit.and_then(RetryPermit::failed);
                // `expected` returns the backoff without reporting the failure, because the module `watch` reports the
                // records that wait for their upload.
                tasks::sleep(retry.expected()).await;
                if retry_permit.is_none() {
                    retry_permit = Some(self.retry_limiter.next().await);
                }
            }
            if let Some(retry_permit) = retry_permit {
                retry_permit.succeeded();
            }
        };

        let second_put = async {
            tasks::sleep(HEDGE_AFTER).await;
            // A second PUT helps against a slow request, but not while the store returns errors.
            while failures.load(Ordering::Relaxed) > 0 || !self.may_hedge(bytes) {
                tasks::sleep(HEDGE_AFTER / 4).await;
            }
            if wal.store.put_parts(&name, content.clone()).await.is_err() {
                // A failed second PUT leaves the result to the first.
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
            // Each upload adds to the budget for second PUTs. The update cannot fail.
            let earn = |budget: usize| Some((budget + bytes / HEDGE_DIVISOR).min(self.object_bytes));
            let _ = self.hedge_budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, earn);
            wal.watched.upload_error.lock().take();
            if failures.load(Ordering::Relaxed) >= FAILING_AFTER {
                wal.counts.failing.fetch_sub(1, Ordering::Relaxed);
            }
        };

        let mut stored = std::pin::pin!(async {
            // A check of the bucket's owner counts for `OWNER_LEASE`, and a restore waits longer than that before it
            // reads the bucket. The first check runs beside the PUT, so that the second one normally needs no request.
            tokio::join!(biased; hedged, tasks::timeout(HEDGE_AFTER, self.owned(OWNER_LEASE - HEDGE_AFTER)));
            self.owned(OWNER_LEASE).await;
        });
        // A late upload makes mode `auto` replicate directly.
        if tasks::timeout(LATE_AFTER, &mut stored).await.is_none() {
            self.late_uploads.fetch_add(1, Ordering::Relaxed);
            stored.await;
            self.late_uploads.fetch_sub(1, Ordering::Relaxed);
        }

        // A restore tests whether this cluster still runs by writing a challenge, an empty object that the brokers
        // delete. A new WAL object shows that too, so this postpones the broker's next check for a challenge.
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

    /// Waits until the cluster is known to have owned the bucket within `max_age`. Returns the incarnation, the number
    /// under which it keeps its objects.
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
        // A producer that waits for its acknowledgements can skip an interval, so the larger of the last two intervals
        // counts. `previous` has the bytes of the one before.
        let mut previous = 0;
        loop {
            // An idle broker needs no timer until the next append.
            if previous == 0 && !uploads.auto_uses_bucket.load(Ordering::SeqCst) {
                uploads.appended.notified().await;
            }
            tasks::sleep(self.interval).await;
            let bytes = uploads.recent_bytes.swap(0, Ordering::Relaxed);
            let is_cheaper = bytes.max(std::mem::replace(&mut previous, bytes)) >= BREAK_EVEN_BYTES;
            let uses_bucket = is_cheaper && self.late_uploads.load(Ordering::Relaxed) == 0;
            // On a change to direct replication, the records that wait for their upload go to the followers at once.
            if uploads.auto_uses_bucket.swap(uses_bucket, Ordering::SeqCst) && !uses_bucket {
                let all = self.wal.logs.partitions.all();
                let replicas = all.iter().map(|replica| Diskless::of(replica));
                replicas.filter(|replica| replica.mode() == Some(DirectMode::Auto)).for_each(Diskless::resume_uploads);
            }
        }
    }
}

/// Gives each section its position in the object, and its CRC.
fn place_sections(object: ObjectId, parts: &mut [Part]) {
    let mut position = 0;
    for part in parts {
        let length = part.bytes() as u32;
        part.section.reference = Reference { object, position, length, crc: checksum_of_all(&part.records) };
        position += length;
    }
}
