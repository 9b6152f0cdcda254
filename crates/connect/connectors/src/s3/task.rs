//! The task of the S3 sink: rotation, uploads and offsets.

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
use super::plan::Plan;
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
    /// Whether the objects need conditional writes. `None` until their names are checked.
    is_conditional: Option<bool>,
}

impl Partition {
    fn is_due(&self, now_ms: i64) -> bool {
        match &self.plan {
            Some(plan) => self.next_offset >= plan.end,
            None => self.deadline_ms.is_some_and(|deadline| now_ms >= deadline),
        }
    }

    /// The offset to commit while `plan` is unfinished.
    fn to_commit(&self, plan: &Plan) -> CommittedOffset {
        let is_checked = self.is_repeated || self.is_conditional.is_some();
        if is_checked { plan.to_commit() } else { CommittedOffset::new(plan.start) }
    }

    /// The memory that an upload would release now.
    fn releasable(&self) -> usize {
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

    fn usage(&self) -> Usage {
        let built = |object: &Object| object.content.iter().map(bytes::Bytes::len).sum::<usize>();
        let memory =
            |partition: &Partition| partition.window.memory + partition.objects.iter().map(built).sum::<usize>();
        Usage {
            total: self.partitions.values().map(memory).sum(),
            largest: self.partitions.values().map(Partition::releasable).max().unwrap_or(0),
        }
    }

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
    async fn write(&mut self, record: &SinkRecord, partition: &mut Partition, now_ms: i64) -> Result<()> {
        let name = &record.origin.partition;
        let offset = record.origin.offset;
        if partition.plan.as_ref().is_some_and(|plan| offset >= plan.end) {
            self.upload(name, partition).await?;
        }
        let mut directory = std::mem::take(&mut self.directory);
        match self.buffer(record, partition, now_ms, &mut directory).await {
            Err(error) if error.kind == ErrorKind::Data => self.host.reject(record, error).await?,
            outcome => outcome?,
        }
        self.directory = directory;
        partition.next_offset = offset + 1;
        let reaches = |limit: Option<i64>, amount: usize| limit.is_some_and(|limit| amount as i64 >= limit);
        let rotation = &self.settings.rotation;
        let window = &partition.window;
        let is_full = reaches(rotation.records, window.records) || reaches(rotation.bytes, window.largest_file);
        if is_full && partition.plan.is_none() {
            self.upload(name, partition).await?;
        }
        Ok(())
    }

    /// Adds a record to the window. If the record must start a new window, it uploads the present one first.
    async fn buffer(
        &mut self,
        record: &SinkRecord,
        partition: &mut Partition,
        now_ms: i64,
        directory: &mut String,
    ) -> Result<()> {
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

        let clock_ms = partition.plan.as_ref().map_or(now_ms, |plan| plan.clock_ms);
        let time_ms = self.settings.partitioner.time(record, clock_ms)?;
        self.settings.partitioner.directory(record, time_ms, directory)?;
        let (parts, in_headers) = Losses::of(|| Entry::parts_of(&record.record, &self.settings));
        let entry = Entry { offset: record.origin.offset, time_ms, directory, parts };
        if partition.plan.is_none() && self.starts_window(&entry, &partition.window, now_ms) {
            self.upload(&record.origin.partition, partition).await?;
        }

        let before = partition.window.memory;
        let (added, losses) =
            Losses::of(|| partition.window.add(&entry, &self.settings, &mut self.encoder, partition.plan.as_ref()));
        added?;
        for loss in losses.chain(in_headers) {
            self.warnings.warn(loss.name(), loss);
        }
        self.unreported += partition.window.memory.saturating_sub(before);

        if partition.window.records == 1 {
            partition.window.clock_ms = clock_ms;
            partition.deadline_ms = self.deadline(now_ms);
        }
        Ok(())
    }

    fn starts_window(&self, entry: &Entry<'_>, window: &Window, now_ms: i64) -> bool {
        let elapsed = entry.time_ms.saturating_sub(window.first_time_ms);
        window.records > 0
            && (self.settings.rotation.interval_ms.is_some_and(|interval| elapsed >= interval)
                || self.settings.partitioner.clock_changes_directory(window.clock_ms, now_ms)
                || window.changes_schema(entry, &self.settings))
    }

    fn deadline(&self, now_ms: i64) -> Option<i64> {
        let Settings { rotation, partitioner, .. } = &self.settings;
        let scheduled = rotation.schedule_ms.map(|interval| partitioner.next_scheduled(now_ms, interval));
        let elapsed = rotation.interval_ms.filter(|_| partitioner.uses_clock()).map(|ms| now_ms.saturating_add(ms));
        scheduled.into_iter().chain(elapsed).min()
    }

    /// Commits the plan, uploads the window and commits its end. After an error, the next call continues.
    async fn upload(&self, name: &TopicPartition, partition: &mut Partition) -> Result<()> {
        let Some(plan) = partition.plan.clone().or_else(|| partition.window.plan()) else { return Ok(()) };
        partition.plan = Some(plan.clone());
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

    async fn upload_objects(&self, name: &TopicPartition, partition: &mut Partition, plan: &Plan) -> Result<()> {
        let attempt = match (partition.is_repeated, plan.start) {
            (false, _) => Attempt::First,
            (true, 0) => Attempt::RepeatedAtStart,
            (true, _) => Attempt::Repeated,
        };

        if partition.is_conditional.is_none() {
            let mut writes = Vec::new();
            for objects in partition.objects.chunks(MAX_CONCURRENT_UPLOADS) {
                writes.extend(try_join_all(objects.iter().map(|object| self.uploader.check(object, attempt))).await?);
            }
            // The objects for values, keys and headers must have the same rows, so they stay only together.
            let unfinished = partition.objects.iter().zip(&writes).filter(|(_, write)| **write != Write::Done);
            let unfinished: BTreeSet<i64> = unfinished.map(|(object, _)| object.first_offset).collect();
            partition.objects.retain(|object| unfinished.contains(&object.first_offset));
            partition.is_conditional = Some(writes.contains(&Write::Conditional));
        }

        self.host.commit([(name.clone(), plan.to_commit())].into()).await?;
        let is_conditional = partition.is_conditional == Some(true);
        while !partition.objects.is_empty() {
            let rest = partition.objects.len().saturating_sub(MAX_CONCURRENT_UPLOADS);
            let uploads =
                partition.objects[rest..].iter().map(|object| self.uploader.upload(object, attempt, is_conditional));
            let outcomes = join_all(uploads).await;

            // Only the failed uploads are repeated, because a sink that may not read cannot recognize the others.
            let mut errors = Vec::new();
            for (object, outcome) in partition.objects.split_off(rest).into_iter().zip(outcomes) {
                if let Err(error) = outcome {
                    partition.objects.push(object);
                    errors.push(error);
                }
            }
            if let Some(error) = errors.into_iter().max_by_key(|error| error.kind == ErrorKind::Fatal) {
                partition.is_repeated |= error.kind != ErrorKind::Fatal;
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Skipping such a record would lose it, and writing it could overwrite an object with other records.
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
            let plan = committed.as_ref().and_then(Plan::parse);
            self.partitions
                .insert(name.clone(), Partition { is_repeated: plan.is_some(), plan, ..Partition::default() });
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let now_ms = now_ms();
        let is_repeating = std::mem::replace(&mut self.is_repeating, true);
        self.upload_due(now_ms).await?;
        for record in records {
            let partition = self.partitions.entry(record.origin.partition.clone()).or_default();
            if record.origin.offset >= partition.next_offset {
                self.writer.write(record, partition, now_ms).await?;
            } else if !is_repeating {
                return Err(rewound(record, partition.next_offset));
            }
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
        self.budget.report(self.usage());
        Ok(())
    }

    fn wake_after(&self) -> Option<Duration> {
        let is_waiting = |partition: &Partition| partition.window.records > 0 || partition.plan.is_some();
        self.partitions.values().any(is_waiting).then_some(CHECK_INTERVAL)
    }
}
