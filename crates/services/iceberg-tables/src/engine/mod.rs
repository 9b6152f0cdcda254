//! Feeds the writers of a process from one consumer, within one memory limit.
//!
//! ```text
//!            open                    a record needs I/O, or a commit is due
//!  Closed ─────────▶ Busy ◀──────────────────────────────────────────────── Reading
//!     ▲   any error   │                       the job has succeeded            ▲
//!     └───────────────┴────────────────────────────────────────────────────────┘
//! ```
//!
//! Only the partitions of a table in `Reading` are fetched. A closed table has no writer, no assignment and no memory, so
//! any number of them can wait for a catalog or an operator. Few are busy at a time.
//!
//! Problems are reported as conditions, such as `table-stalled`. A `Raiser` holds conditions until they are cleared,
//! and a `Retry` also computes the back-off. A table "differs" if it may have rows that its topic lacks.

mod jobs;
mod ranges;
mod scan;
mod schedule;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conditions::table::tables::{TABLE_DIFFERS, TABLE_STALLED, TABLE_STOPPED};
use conditions::{Condition, Raiser, Retry};
use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use types::TopicPartition;
use vltava_client::{Consumer, ConsumerError, ConsumerRecord};

use self::jobs::Job;
pub(crate) use self::ranges::RangeReader;
use self::scan::Scans;
use crate::Shared;
use crate::error::{Error, Result};
use crate::lake::TableState;
use crate::progress::{CUT, Position};
use crate::repair::Repair;
use crate::writer::Writer;

/// The engine checks the resident size each time that it has allocated this much.
const HEAP_CHECK_BYTES: usize = 256 << 10;
/// While this many tables are busy, no records are read.
const MAX_JOBS: usize = 8;
const TICK: Duration = Duration::from_millis(200);
/// The number of records between two checks of the jobs and the clock.
const MAX_BURST: usize = 2000;
/// How often a stopped or dormant table is checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A table that has records to read and gets none for this long is stalled.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for the last commits.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

enum Phase {
    /// Until this time.
    Closed(Instant),
    Reading(Box<Writer>),
    Busy,
}

/// A table of this process.
struct Slot {
    state: Arc<TableState>,
    phase: Phase,
    /// Those that are assigned to the consumer.
    partitions: Vec<TopicPartition>,
    /// What the writer adds to the engine's memory.
    memory: usize,
    opened: Instant,
    /// The start of the running job, or the end of the last one.
    worked: Instant,
    /// The start of the writer's last commit.
    committed: Option<Instant>,
    /// When the writer was opened or has last moved, and the sum of its offsets then.
    moved: (Instant, i64),
    /// It holds `table-stalled` or `table-stopped`.
    retry: Retry,
    /// The number of commits when the last failure happened.
    failed_at: Option<u64>,
    /// The last writer ended with `Error::Stopped`, which needs an operator's decision.
    was_stopped: bool,
    /// It holds `table-differs`, and the conditions about errors in rows.
    difference: Raiser,
    /// It holds `table-stalled` while a leader does not respond, and the writer continues with the other partitions.
    silent_leader: Raiser,
    /// The scans of the log that find the keys whose deletes the writer has missed.
    scans: Scans,
}

pub(crate) struct Engine {
    shared: Arc<Shared>,
    slots: HashMap<String, Slot>,
    /// It exists only while it has partitions.
    consumer: Option<Consumer>,
    jobs: JoinSet<(String, Result<Box<Writer>>)>,
    /// The memory of all writers.
    memory: usize,
}

impl Engine {
    /// Reads records and runs jobs until `stop` is cancelled, and then commits what is buffered. A *writer* buffers the
    /// rows of one topic for its Iceberg table. A *job* is a task that opens a writer, does the I/O that it needs, or
    /// closes it.
    pub(crate) async fn run(shared: Arc<Shared>, stop: CancellationToken) {
        let mut engine = Engine { shared, slots: HashMap::new(), consumer: None, jobs: JoinSet::new(), memory: 0 };
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            // The allocator keeps freed memory for a while. A purge returns it to the system if the process is too
            // large. There is no limit if the service runs inside a node, whose broker decides that.
            if let Some(resident_bytes) = engine.shared.config.purge_above_bytes
                && runtime::heap::has_allocated(HEAP_CHECK_BYTES)
            {
                runtime::heap::purge_above(resident_bytes);
            }

            let may_read = engine.jobs.len() < MAX_JOBS && engine.memory <= engine.shared.config.buffer_bytes;
            let consumer = engine.consumer.as_mut().filter(|_| may_read);
            // Without a consumer, or while `may_read` is false, this yields `None`, which disables its branch below.
            let record = async { Some(consumer?.stream().next().await) };
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(Ok((name, outcome))) = engine.jobs.join_next() => {
                    engine.finish(&name, outcome);
                    // `schedule` starts the jobs that are due, the most overdue first.
                    engine.schedule();
                }
                _ = ticks.tick() => {
                    // `follow` applies the changes of the topics, of the consumer's positions, and of the group that
                    // divides the tables among the processes.
                    engine.follow();
                    engine.schedule();
                }
                Some(first) = record => {
                    match engine.read(first) {
                        Ok(()) => tokio::task::yield_now().await,
                        Err(error) => engine.on_consumer_error(error).await,
                    }
                    // Over the memory limit, this makes the largest writers flush or commit.
                    engine.relieve_memory();
                }
            }
        }

        // What is not committed in time is read again by the next writer.
        let _ = tokio::time::timeout(STOP_TIMEOUT, engine.commit_all()).await;
    }

    /// Commits and closes all writers, with at most `MAX_JOBS` jobs at a time. Returns when no job is left.
    async fn commit_all(&mut self) {
        loop {
            let reading = self.slots.iter().filter(|(_, slot)| matches!(slot.phase, Phase::Reading(_)));
            let names: Vec<String> =
                reading.map(|(name, _)| name.clone()).take(MAX_JOBS.saturating_sub(self.jobs.len())).collect();
            for name in names.iter() {
                // `Dormant` closes the writer without raising a condition.
                self.start(name, |writer| Job::Close(writer, Error::Dormant));
            }
            let Some(Ok((name, outcome))) = self.jobs.join_next().await else { return };
            self.finish(&name, outcome);
        }
    }

    /// Appends the records that have arrived, until one needs a job.
    /// It also stops after `MAX_BURST` records or at the memory limit, and never waits for a fetch.
    fn read(
        &mut self,
        first: std::result::Result<ConsumerRecord, ConsumerError>,
    ) -> std::result::Result<(), ConsumerError> {
        let Some(consumer) = &mut self.consumer else { return Ok(()) };
        let mut stream = consumer.stream();
        let mut record = first?;

        for count in 1.. {
            let Some(Slot { phase: Phase::Reading(writer), memory, .. }) = self.slots.get_mut(&*record.partition.topic)
            else {
                unreachable!("the partitions of other tables are paused or not assigned");
            };
            if let Err(need) = writer.append(&record) {
                // The stream borrows the consumer, which `start` needs to pause the table's partitions.
                drop(stream);
                let name = record.partition.topic.clone();
                // The job does the I/O that the writer needs, and then appends this record.
                self.start(&name, |writer| Job::Provide(writer, need, Some(record)));
                break;
            }

            // `memory` is the writer's previous share of the total.
            self.memory = self.memory - *memory + writer.memory();
            *memory = writer.memory();
            if count == MAX_BURST || self.memory > self.shared.config.buffer_bytes {
                break;
            }

            let Some(next) = stream.next().now_or_never() else { break };
            record = next?;
        }
        Ok(())
    }

    /// Continues a table after a truncation of its log, and closes it after any other error of its topic.
    async fn on_consumer_error(&mut self, error: ConsumerError) {
        let name = match &error {
            ConsumerError::Topic { topic, .. } => Some(topic.as_str()),
            _ => error.partition().map(|partition| &*partition.topic),
        };
        let slot = name.and_then(|name| self.slots.get_mut(name));
        let (Some(name), Some(Slot { phase: Phase::Reading(writer), scans, .. })) = (name, slot) else {
            // If it lasts, the tables report that they do not move.
            tracing::debug!(%error, "the consumer of the tables has failed");
            // The pause keeps an error that repeats at once from making the loop spin.
            return tokio::time::sleep(TICK / 10).await;
        };
        match &error {
            ConsumerError::Truncated { partition, end, .. } => {
                tracing::warn!(%partition, end, "the log was truncated below what its table has read");
                // `end` is where the new log diverges. If that is unknown, the table reads the partition again from
                // offset 0.
                writer.rewind(partition.partition, end.unwrap_or(0));
                scans.cancel();
                if let Some(consumer) = &mut self.consumer {
                    // A seek fails only for a partition that is not assigned.
                    let _ = consumer.seek(partition, end.unwrap_or(0));
                }
            }
            _ => self.start(name, |writer| Job::Close(writer, Error::Unavailable(error.to_string()))),
        }
    }

    /// Hands the writer of a table in `Reading` to a job.
    fn start(&mut self, name: &str, job: impl FnOnce(Box<Writer>) -> Job) {
        let Some(slot) = self.slots.get_mut(name).filter(|slot| matches!(slot.phase, Phase::Reading(_))) else {
            return;
        };
        let Phase::Reading(writer) = std::mem::replace(&mut slot.phase, Phase::Busy) else { return };
        slot.worked = Instant::now();
        // This fails only for partitions that are not assigned.
        if let Some(consumer) = &mut self.consumer {
            let _ = consumer.pause(&slot.partitions);
        }
        self.spawn(name, job(writer));
    }

    /// Runs a job in its own task. A panic becomes an error of that table alone.
    fn spawn(&mut self, name: &str, job: Job) {
        let shared = self.shared.clone();
        let name = name.to_owned();
        self.jobs.spawn(async move {
            let outcome = AssertUnwindSafe(job.run(&shared, &name)).catch_unwind().await;
            (
                name,
                outcome.unwrap_or_else(|_| Err(Error::Unavailable("its writer has panicked; see the log".to_owned()))),
            )
        });
    }

    /// Takes the result of a job. The table reads again if the job has returned its writer, and is closed otherwise.
    fn finish(&mut self, name: &str, outcome: Result<Box<Writer>>) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        let writer = match outcome {
            Ok(writer) => writer,
            Err(error) => return self.close(name, &error),
        };

        self.memory = self.memory - slot.memory + writer.memory();
        slot.memory = writer.memory();

        // The duration of a job does not count as time without records.
        slot.moved.0 += slot.worked.elapsed();
        slot.worked = Instant::now();
        // A table without assigned partitions has just been opened.
        if slot.partitions.is_empty() {
            slot.opened = slot.worked;
            slot.moved.0 = slot.worked;
        }

        // Opening a writer proves that a stop is over. Any other failure is over only after a new commit.
        if std::mem::take(&mut slot.was_stopped)
            || slot.failed_at.is_some_and(|commits| slot.state.commits.load(Relaxed) > commits)
        {
            slot.recover();
        }

        let difference = writer.committed.difference.iter().map(|cause| differs(name, cause, &self.shared.url));
        slot.difference
            .set(difference.chain(writer.committed.errors.iter().map(|error| error.condition(&writer.topic))));

        // Maintenance works on the tables in `writing`.
        self.shared.writing.lock().insert(name.to_owned(), writer.topic.options.retention_ms);
        slot.phase = Phase::Reading(writer);
        if let Some(consumer) = &mut self.consumer {
            let _ = consumer.resume(&slot.partitions);
        }
        self.assign_new_partitions(name);
    }

    /// Drops a table's writer with all that it has not committed.
    fn close(&mut self, name: &str, error: &Error) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        let was_stopped = std::mem::replace(&mut slot.was_stopped, matches!(error, Error::Stopped(_)));
        // The error decides which condition is raised, and how long the table stays closed.
        let pause = match error {
            // The table was changed elsewhere, which is no failure. A new writer starts from its present state.
            Error::Superseded => TICK,
            // This process should not write the table, so there is nothing to report. `Dormant` means that the topic is
            // gone, belongs to another process or is a mirror's copy. `OfService` means that only the pattern has
            // selected a service's topic.
            Error::Dormant | Error::OfService => {
                slot.recover();
                RECHECK_INTERVAL
            }
            // The topic is described before the table is loaded, so a single check can be wrong while another writer
            // commits.
            Error::Stopped(_) if !was_stopped => TICK,
            // Only the cause has the remedy. After the `drop` that `table-stopped` offers, the table would stop again.
            // `UNPROVEN` starts the cause if a connector cannot prove which column of its source is which.
            Error::Stopped(cause) if cause.starts_with(crate::writer::UNPROVEN) || cause.starts_with(CUT) => {
                slot.retry.lasting(TABLE_STALLED.because(cause).topic(name)).min(RECHECK_INTERVAL)
            }
            // `lasting` announces the condition at once, and `passing` only if the failure continues. Both return the
            // back-off.
            Error::Stopped(cause) => slot.retry.lasting(TABLE_STOPPED.because(cause).topic(name)).min(RECHECK_INTERVAL),
            _ => slot.retry.passing(TABLE_STALLED.because(error).topic(name).waiting_for_store(error.is_of_store())),
        };

        slot.failed_at = (slot.retry.failures() > 0).then(|| slot.state.commits.load(Relaxed));
        tracing::debug!(topic = name, %error, "closed the writer of a table");
        // Maintenance leaves such a table alone. After a transient failure, it continues.
        if matches!(error, Error::Dormant | Error::Stopped(_)) {
            self.shared.writing.lock().remove(name);
        }
        slot.phase = Phase::Closed(Instant::now() + pause);
        slot.committed = None;
        slot.scans.cancel();
        slot.silent_leader.clear();
        self.memory -= std::mem::take(&mut slot.memory);
        if !std::mem::take(&mut slot.partitions).is_empty() {
            self.assign();
        }
    }

    /// Starts to read the partitions that a table's writer knows and the consumer does not.
    fn assign_new_partitions(&mut self, name: &str) {
        let Some(Slot { phase: Phase::Reading(writer), partitions, .. }) = self.slots.get_mut(name) else { return };
        // `partitions` has the first partitions in order. A restored topic can have fewer than the table has positions.
        let known = writer.progress.positions.iter().take(writer.topic.logs.len()).enumerate().skip(partitions.len());
        let new: Vec<(TopicPartition, Position)> =
            known.map(|(index, position)| (TopicPartition::new(name, index as i32), *position)).collect();
        if new.is_empty() {
            return;
        }
        partitions.extend(new.iter().map(|(partition, _)| partition.clone()));
        self.assign();
        // With the leader epoch, the consumer detects a truncation of the log below the table's offset.
        for (partition, Position(offset, epoch)) in new {
            if let Some(Err(error)) =
                self.consumer.as_mut().map(|consumer| consumer.seek_with_epoch(&partition, offset, epoch))
            {
                return self.close(name, &Error::Unavailable(error.to_string()));
            }
        }
    }

    /// Assigns the partitions of all tables to the consumer, which is created or dropped as needed.
    fn assign(&mut self) {
        let partitions: Vec<TopicPartition> = self.slots.values().flat_map(|slot| slot.partitions.clone()).collect();
        if partitions.is_empty() {
            self.consumer = None;
            return;
        }
        let new =
            || Consumer::new(self.shared.config.consumer.clone()).expect("the configuration was checked at the start");
        self.consumer.get_or_insert_with(new).assign(partitions).expect("the consumer has no subscription");
    }
}

/// The condition for a difference. Its cause shows what repairs it.
fn differs(topic: &str, cause: &str, url: &str) -> Condition {
    let repair = match Repair::of(cause) {
        Repair::SnapshotCommand(command) => format!("read the source table again with `{command}`"),
        Repair::Snapshot => {
            "read the source table again, with the subcommand connect snapshot and its flag --replace. Other connectors \
             than Vltava's remove no rows, so they need the subcommand tables empty before their snapshot"
                .to_owned()
        }
        Repair::Rebuild => format!("write the rows again with `vltava tables rebuild {topic} --url {url}`"),
        Repair::Discard => format!(
            "discard the rows and rebuild the table from the topic with `vltava tables drop {topic} --discard-rows \
             --url {url}`"
        ),
    };
    TABLE_DIFFERS.because(cause).topic(topic).with("repair", repair)
}

impl Slot {
    /// Clears the table's failure condition and resets its back-off.
    fn recover(&mut self) {
        self.failed_at = None;
        self.retry.succeeded();
    }
}
