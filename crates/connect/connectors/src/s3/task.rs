//! The task of the S3 sink: rotation, uploads and offsets.
//!
//! A window buffers the records of one partition that are uploaded together. Before an upload, the task commits a plan
//! as the metadata of the window's first offset. A task that finds a plan replays it: it builds the same objects again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    CommittedOffset, Error, ErrorKind, Losses, Result, SinkOffsets, SinkRecord, SinkTask, TaskHost, TopicPartition,
    Warnings, async_trait,
};
use futures_util::future::{join_all, try_join_all};

use super::budget::{Account, Usage};
use super::config::{Settings, Tombstones};
use super::plan::{self, Plan};
use super::reuse::{Attempt, Uploader, Write};
use super::store::Object;
use super::window::{Encoder, Entry, Window};

const MAX_CONCURRENT_UPLOADS: usize = 8;
/// How often an idle task with buffered records checks the schedule and the budget.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Partition {
    window: Window,
    /// The offset after the last record that was buffered or skipped. Earlier records are repeats after an error.
    next_offset: i64,
    /// The wall-clock time at which the window is uploaded.
    deadline_ms: Option<i64>,
    /// The plan that is being replayed or uploaded. It overrides the rotation rules.
    plan: Option<Plan>,
    /// The plan's objects that are built but not yet uploaded.
    objects: Vec<Object>,
    /// An upload of the plan may have begun.
    is_repeated: bool,
    /// Whether the store must reject an upload to an existing name. `None` until the objects' names are checked.
    is_conditional: Option<bool>,
}

impl Partition {
    /// Whether to upload now: all records of the plan have arrived, or without a plan, the window's deadline has
    /// passed.
    fn is_due(&self, now_ms: i64) -> bool {
        match &self.plan {
            Some(plan) => self.next_offset >= plan.end,
            None => self.deadline_ms.is_some_and(|deadline| now_ms >= deadline),
        }
    }

    /// The offset to commit while `plan` is unfinished.
    fn to_commit(&self, plan: &Plan) -> CommittedOffset {
        // A successor takes the existing objects of a committed plan for its own. So the plan is committed only after
        // their names have been checked.
        let is_checked = self.is_repeated || self.is_conditional.is_some();
        if is_checked { plan.to_commit() } else { CommittedOffset::new(plan.start) }
    }

    /// The memory that an upload would release now.
    fn releasable(&self) -> usize {
        // A replay cannot upload its window before the plan's end.
        if self.plan.is_some() { 0 } else { self.window.memory }
    }
}

pub(super) struct S3Task {
    partitions: BTreeMap<TopicPartition, Partition>,
    writer: Writer,
    budget: Account,
    /// The last `put` failed, so the worker passes its records again.
    is_repeating: bool,
}

/// What all partitions of a task share.
struct Writer {
    settings: Settings,
    uploader: Uploader,
    host: Arc<dyn TaskHost>,
    warnings: Warnings,
    encoder: Encoder,
    /// The directory of the current record.
    directory: String,
    /// The memory added since the last report to the budget.
    unreported: usize,
}

impl S3Task {
    pub(super) fn new(
        settings: Settings,
        uploader: Uploader,
        budget: Account,
        host: Arc<dyn TaskHost>,
        warnings: Warnings,
    ) -> S3Task {
        let (encoder, directory) = Default::default();
        let writer = Writer { settings, uploader, host, warnings, encoder, directory, unreported: 0 };
        S3Task { partitions: BTreeMap::new(), writer, budget, is_repeating: false }
    }

    async fn upload_due(&mut self, now_ms: i64) -> Result<()> {
        for (name, partition) in self.partitions.iter_mut().filter(|(_, partition)| partition.is_due(now_ms)) {
            self.writer.upload(name, partition).await?;
        }
        Ok(())
    }

    /// The memory of the windows and of the built objects, for the budget that the connector's tasks share.
    fn usage(&self) -> Usage {
        let built = |object: &Object| object.content.iter().map(bytes::Bytes::len).sum::<usize>();
        let memory =
            |partition: &Partition| partition.window.memory + partition.objects.iter().map(built).sum::<usize>();
        Usage {
            total: self.partitions.values().map(memory).sum(),
            largest: self.partitions.values().map(Partition::releasable).max().unwrap_or(0),
        }
    }

    /// Reports the task's memory, and uploads its largest window for as long as the budget demands that.
    async fn keep_budget(&mut self) -> Result<()> {
        self.writer.unreported = 0;
        while self.budget.report(self.usage()) {
            let largest = self.partitions.iter_mut().max_by_key(|(_, partition)| partition.releasable());
            let Some((name, partition)) = largest else { break };
            self.writer.upload(name, partition).await?;
        }
        Ok(())
    }
}

impl Writer {
    /// Buffers or rejects one record, and uploads the window if it is full afterwards.
    async fn write(&mut self, record: &SinkRecord, partition: &mut Partition, now_ms: i64) -> Result<()> {
        // `origin` is the record as Kafka has it, and `record.record` is the result of the converters and transforms.
        let name = &record.origin.partition;
        let offset = record.origin.offset;
        // A record beyond the plan's end completes the replay, and belongs to the next window.
        if partition.plan.as_ref().is_some_and(|plan| offset >= plan.end) {
            self.upload(name, partition).await?;
        }

        // The string is taken out so that `buffer` can borrow `self`, and put back to reuse its allocation.
        let mut directory = std::mem::take(&mut self.directory);
        let earlier_files = partition.window.file_count();
        match self.buffer(record, partition, now_ms, &mut directory).await {
            // `reject` returns the error unless `errors.tolerance=all` lets the worker skip the record.
            Err(error) if error.kind == ErrorKind::Data => self.host.reject(record, error).await?,
            outcome => outcome?,
        }
        self.directory = directory;
        partition.next_offset = offset + 1;

        let reaches = |limit: Option<i64>, amount: usize| limit.is_some_and(|limit| amount as i64 >= limit);
        let rotation = &self.settings.rotation;
        let window = &partition.window;
        let is_full = reaches(rotation.records, window.records) || reaches(rotation.bytes, window.largest_file);
        // A replay needs the plan for the name of each file whose first record compaction has removed.
        let fills_plan = earlier_files < plan::MAX_FILES && window.file_count() == plan::MAX_FILES;
        // In a replay, only the plan decides where the window ends.
        if partition.plan.is_none() && (is_full || (fills_plan && self.host.is_compacted(&name.topic).await)) {
            self.upload(name, partition).await?;
        }
        Ok(())
    }

    /// Adds a record to the window. If the record must start a new window, it uploads the present one first.
    /// It replaces `directory` with the record's directory in the bucket. That string is a parameter only so that its
    /// allocation is reused.
    async fn buffer(
        &mut self,
        record: &SinkRecord,
        partition: &mut Partition,
        now_ms: i64,
        directory: &mut String,
    ) -> Result<()> {
        // `record.record.value` pairs the value with its schema. The setting applies only to a null value.
        match self.settings.tombstones {
            _ if !record.record.value.value.is_null() => {}
            Tombstones::Write => {}
            Tombstones::Skip => {
                self.host.skip(record, "the value is null, and `behavior.on.null.values` skips it");
                return Ok(());
            }
            Tombstones::Reject => {
                return Err(Error::data(
                    "the value is null, as in the tombstone after a delete; set behavior.on.null.values to `ignore` or `write`",
                ));
            }
        }

        // A replay uses the plan's clock, so that its records go to the same directories again.
        let clock_ms = partition.plan.as_ref().map_or(now_ms, |plan| plan.clock_ms);
        // Depending on the configuration, this time is `clock_ms`, the record's timestamp or one of its fields.
        let time_ms = self.settings.partitioner.time(record, clock_ms)?;
        self.settings.partitioner.directory(record, time_ms, directory)?;
        // The parts are the value, and the key and the headers if those are stored. `Losses::of` runs its closure, and
        // also returns the ways in which conversions within it have changed values, which become warnings.
        let (parts, header_losses) = Losses::of(|| Entry::parts_of(&record.record, &self.settings));
        let entry = Entry { offset: record.origin.offset, time_ms, directory, parts };
        if partition.plan.is_none() && self.starts_window(&entry, &partition.window, now_ms) {
            self.upload(&record.origin.partition, partition).await?;
        }

        let before = partition.window.memory;
        // `add` encodes the parts into the window's files. It changes nothing if the record is invalid.
        let (added, losses) =
            Losses::of(|| partition.window.add(&entry, &self.settings, &mut self.encoder, partition.plan.as_ref()));
        added?;
        for loss in losses.chain(header_losses) {
            self.warnings.warn(loss.name(), loss);
        }
        self.unreported += partition.window.memory.saturating_sub(before);

        // The first record of a window sets its clock and its deadline.
        if partition.window.records == 1 {
            partition.window.clock_ms = clock_ms;
            partition.deadline_ms = self.deadline(now_ms);
        }
        Ok(())
    }

    /// Whether the entry must go to a new window: `rotate.interval.ms` has passed, the wall clock has reached another
    /// directory, or the schema has changed.
    fn starts_window(&self, entry: &Entry<'_>, window: &Window, now_ms: i64) -> bool {
        let elapsed = entry.time_ms.saturating_sub(window.first_time_ms);
        window.records > 0
            && (self.settings.rotation.interval_ms.is_some_and(|interval| elapsed >= interval)
                || self.settings.partitioner.clock_changes_directory(window.clock_ms, now_ms)
                || window.changes_schema(entry, &self.settings))
    }

    /// The wall-clock time at which a window that starts now is uploaded, even if no further record arrives.
    fn deadline(&self, now_ms: i64) -> Option<i64> {
        let Settings { rotation, partitioner, .. } = &self.settings;
        let scheduled = rotation.schedule_ms.map(|interval| partitioner.next_scheduled(now_ms, interval));
        // `rotate.interval.ms` counts the records' time, so it gives a deadline only if that is the wall clock.
        let elapsed = rotation.interval_ms.filter(|_| partitioner.uses_clock()).map(|ms| now_ms.saturating_add(ms));
        scheduled.into_iter().chain(elapsed).min()
    }

    /// Commits the plan, uploads the window and commits its end. After an error, the next call continues.
    async fn upload(&self, name: &TopicPartition, partition: &mut Partition) -> Result<()> {
        // An empty window has no plan, and nothing to upload.
        let Some(plan) = partition.plan.clone().or_else(|| partition.window.plan()) else { return Ok(()) };
        partition.plan = Some(plan.clone());
        // The window is already empty if an earlier call has built its objects.
        if partition.window.records > 0 {
            let build = std::mem::take(&mut partition.window).finish(name, &self.settings);
            partition.objects =
                tokio::task::spawn_blocking(build).await.map_err(Error::failed)?.map_err(Error::failed)?;
        }

        if let Err(error) = self.upload_objects(name, partition, &plan).await {
            if error.kind == ErrorKind::Fatal {
                // A restart that found the plan would take the other object for its own. This commit also fails in a
                // fenced task, which has only found the objects of its successor.
                self.host.commit([(name.clone(), CommittedOffset::new(plan.start))].into()).await?;
            }
            return Err(error);
        }

        self.host.commit([(name.clone(), CommittedOffset::new(plan.end))].into()).await?;
        *partition = Partition { next_offset: partition.next_offset, ..Partition::default() };
        Ok(())
    }

    /// Checks the names of the built objects, commits the plan, and uploads the objects. After an error,
    /// `partition.objects` has those that remain.
    async fn upload_objects(&self, name: &TopicPartition, partition: &mut Partition, plan: &Plan) -> Result<()> {
        // The attempt decides whether an existing object counts as this plan's own. At offset 0, it may just as well be
        // from a deleted topic with the same name.
        let attempt = match (partition.is_repeated, plan.start) {
            (false, _) => Attempt::First,
            (true, 0) => Attempt::RepeatedAtStart,
            (true, _) => Attempt::Repeated,
        };

        if partition.is_conditional.is_none() {
            // `check` looks up an object's name in the bucket. It returns `Conditional` if the sink may not read there,
            // so that the store itself must reject an overwrite.
            let mut writes = Vec::new();
            for objects in partition.objects.chunks(MAX_CONCURRENT_UPLOADS) {
                writes.extend(try_join_all(objects.iter().map(|object| self.uploader.check(object, attempt))).await?);
            }
            // The objects for values, keys and headers must have the same rows, so they stay only together.
            // `Done` means that an earlier attempt has uploaded the object. The objects of one file share their first
            // offset.
            let unfinished = partition.objects.iter().zip(&writes).filter(|(_, write)| **write != Write::Done);
            let unfinished: BTreeSet<i64> = unfinished.map(|(object, _)| object.first_offset).collect();
            partition.objects.retain(|object| unfinished.contains(&object.first_offset));
            partition.is_conditional = Some(writes.contains(&Write::Conditional));
        }

        // This commit fails in a task that has lost the partition, which then uploads nothing.
        self.host.commit([(name.clone(), plan.to_commit())].into()).await?;
        let is_conditional = partition.is_conditional == Some(true);
        while !partition.objects.is_empty() {
            let chunk_start = partition.objects.len().saturating_sub(MAX_CONCURRENT_UPLOADS);
            let uploads = partition.objects[chunk_start..]
                .iter()
                .map(|object| self.uploader.upload(object, attempt, is_conditional));
            let outcomes = join_all(uploads).await;

            // Only the failed uploads are repeated, because a sink that may not read cannot recognize the others.
            let mut errors = Vec::new();
            for (object, outcome) in partition.objects.split_off(chunk_start).into_iter().zip(outcomes) {
                if let Err(error) = outcome {
                    partition.objects.push(object);
                    errors.push(error);
                }
            }
            // A fatal error takes precedence. After any other, the store may have the object, so the next attempt is a
            // repeated one.
            if let Some(error) = errors.into_iter().max_by_key(|error| error.kind == ErrorKind::Fatal) {
                partition.is_repeated |= error.kind != ErrorKind::Fatal;
                return Err(error);
            }
        }
        Ok(())
    }
}

/// The error for a record below the `expected` offset. Skipping such a record would lose it, and writing it could
/// overwrite an object with other records.
fn rewound(record: &SinkRecord, expected: i64) -> Error {
    let name = &record.origin.partition;
    let offset = record.origin.offset;
    Error::fatal(format!(
        "{name} went back from offset {expected} to {offset}, so it was truncated or recreated, and new objects \
         would have the names of old ones; set another `topics.dir`"
    ))
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

#[async_trait]
impl SinkTask for S3Task {
    async fn open(&mut self, partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        for (name, committed) in partitions {
            // A committed plan means that the previous task may have begun its upload.
            let plan = committed.as_ref().and_then(Plan::parse);
            self.partitions
                .insert(name.clone(), Partition { is_repeated: plan.is_some(), plan, ..Partition::default() });
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let now_ms = now_ms();
        // The flag stays set if this call returns an error.
        let is_repeating = std::mem::replace(&mut self.is_repeating, true);
        self.upload_due(now_ms).await?;
        for record in records {
            let partition = self.partitions.entry(record.origin.partition.clone()).or_default();
            // A record with a lower offset is skipped if it belongs to a repeated batch, and is an error otherwise.
            if record.origin.offset >= partition.next_offset {
                self.writer.write(record, partition, now_ms).await?;
            } else if !is_repeating {
                return Err(rewound(record, partition.next_offset));
            }
            // A report takes a global lock, so the task reports only after `report_interval` bytes.
            if self.writer.unreported > self.budget.report_interval() {
                self.keep_budget().await?;
            }
        }
        self.upload_due(now_ms).await?;
        self.keep_budget().await?;
        self.is_repeating = false;
        Ok(())
    }

    async fn flush(&mut self, mut consumed: SinkOffsets) -> Result<SinkOffsets> {
        for (name, offset) in &mut consumed {
            let Some(partition) = self.partitions.get_mut(name) else { continue };
            match (&partition.plan, partition.window.first_offset()) {
                (Some(plan), _) => {
                    // The plan's last records may be gone, or filtered out. The next `put` then uploads the rest.
                    partition.next_offset = partition.next_offset.max(offset.offset.min(plan.end));
                    *offset = partition.to_commit(plan);
                }
                // Buffered records are not uploaded yet, so the offset stays at the first of them.
                (None, Some(first)) => *offset = CommittedOffset::new(first),
                // While the worker repeats a batch, `consumed` is the batch's start, which may be uploaded already.
                (None, None) if offset.offset < partition.next_offset => {
                    *offset = CommittedOffset::new(partition.next_offset);
                }
                (None, None) => {}
            }
        }
        Ok(consumed)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        for name in partitions {
            self.partitions.remove(name);
        }
        // The report releases the dropped windows' share of the budget. A due upload waits for the next `put`.
        self.budget.report(self.usage());
        Ok(())
    }

    fn wake_after(&self) -> Option<Duration> {
        let is_waiting = |partition: &Partition| partition.window.records > 0 || partition.plan.is_some();
        self.partitions.values().any(is_waiting).then_some(CHECK_INTERVAL)
    }
}
