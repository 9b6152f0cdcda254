//! The loop of a sink task: poll, convert, put and commit.
//!
//! The loop keeps polling while the task is paused or waits for a retry, so that it stays in its group. Before it
//! gives up partitions, it flushes the task and commits.

mod member;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    CommittedOffset, ConsumerRecord, Error, ErrorKind, Record, Result, SinkOffsets, SinkRecord, SinkTask, Task,
    TopicPartition, Verdict, Warnings, read,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::{CommitError, Consumer, ConsumerError, ConsumerRecords};

use self::member::{Event, Listener, Member};
use super::control::{Control, until};
use super::errors::{Attempts, BadRecord, ErrorHandler, Remedy};
use super::host::{Services, Start};
use super::pipeline::{Failure, Pipeline};
use super::restart::catch_panic;
use super::shared_group::SharedGroup;
use super::subscription::{Progress, Watch};
use super::topics::ActiveTopics;
use super::{Client, Target, TaskState};
use crate::metrics::ClientKind;
use crate::offsets::topic_ids::TopicIds;
use crate::stall::Stall;

/// The loop is woken by events, so a poll may wait for long.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// After a failure, a poll that lasts this long without an error shows that the consumer works again.
const RECOVERY_POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an ending task may take to stop, and again to leave its group.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest wait before offsets that the task has held back are requested again.
const MIN_RECOMMIT_DELAY: Duration = Duration::from_millis(100);
/// A restarted task commits after each of its first batches. If it fails at the same record again, the next restart
/// then repeats one batch instead of a whole commit interval.
const CAUTIOUS_BATCHES: u32 = 1000;
/// The number of records for [`Caution::SingleRecords`].
const SINGLE_RECORDS: usize = 1000;

/// How a task begins after a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caution {
    None,
    /// See [`CAUTIOUS_BATCHES`].
    Batches,
    /// The first records are passed and committed one at a time. A failed `put` may have written a part of its batch,
    /// which every restart would otherwise write again.
    SingleRecords,
}

pub(super) struct Sink {
    task: Box<dyn SinkTask>,
    /// The task wants the markers that end a new read of a captured table.
    takes_read_ends: bool,
    /// The consumer, the task's requests for commits, and the `open` partitions with their committed offsets.
    member: Member,
    events: mpsc::UnboundedReceiver<Event>,
    pipeline: Pipeline,
    errors: Arc<ErrorHandler>,
    /// The link to the worker: the target state, the metrics, and the `monitor`, which reports a stalled task.
    control: Arc<Control>,
    /// Reports the topics that the task reads to the worker.
    active: ActiveTopics,
    /// The records that the task has not taken yet.
    batch: Vec<SinkRecord>,
    /// The failed calls of `put` since its last success.
    attempts: Attempts,
    /// A `Stall` has the failures of one operation since its last success. The monitor reports those that last.
    failed_polls: Stall,
    failed_commits: Stall,
    /// When `put` is repeated after a retriable error, or is called for a batch that has waited for a dismissal.
    retry_at: Option<Instant>,
    /// When the task wants a call of `put` without records.
    wake_at: Option<Instant>,
    commit_at: Option<Instant>,
    commit_interval: Duration,
    /// The number of batches that are still committed at once, after a restart.
    cautious_batches: u32,
    /// The number of records that are still passed and committed one at a time, after a restart.
    single_records: usize,
    /// The consumer's partitions are paused.
    is_held: bool,
    /// Notices a topic that is read again from a lower offset.
    progress: Progress,
    /// The offset of the first record that was read from each open partition.
    first_offsets: BTreeMap<TopicPartition, i64>,
    warnings: Warnings,
    /// The partitions whose leaders are watched.
    watched: Arc<Mutex<BTreeSet<TopicPartition>>>,
    /// They end with the task.
    _watches: JoinSet<()>,
}

impl Sink {
    /// Starts the consumer and the plug-in's task, and the background checks of its topics.
    /// `start` has the task's configuration, its connector and the worker's services.
    pub async fn start(start: Start, caution: Caution) -> Result<Sink> {
        let settings = &start.environment.settings;
        let control = start.control.clone();
        // The pipeline is the task's converters and transforms.
        let pipeline = start.pipeline()?;
        let consumer_config = settings.consumer_config(&start.spec, &start.environment.plugins)?;
        let client_id = consumer_config.client.client_id.clone();
        let session_timeout = consumer_config.session_timeout;
        let mut consumer = Consumer::new(consumer_config).map_err(Error::fatal)?;
        // This registers the consumer, so that the worker reports its traffic.
        settings.clients.add(ClientKind::Consumer, consumer.admin().traffic());
        // The handler applies the `errors.*` keys: it retries or skips bad records, and writes dead letters. `None`
        // says that a sink has no producer to share with its dead letter queue.
        let errors = ErrorHandler::start(&start, None).await?;

        // The task can request commits of its own. They go through this channel, because the loop owns the consumer.
        let (commits, requests) = mpsc::channel(1);
        let group = consumer.group_metadata().map(|metadata| metadata.group_id).unwrap_or_default();
        let services = Services::Sink { commits, admin: consumer.admin().clone(), group: group.clone() };
        let Task::Sink(task) = start.task(errors.clone(), services).await? else {
            return Err(Error::fatal("the sink connector started a source task"));
        };

        // The consumer reports each change of its assignment as an event, which the loop passes to `rebalance`.
        let (listener, events) = mpsc::unbounded_channel();
        consumer.on_rebalance(Listener(listener));
        // `common` has the keys that all connectors have.
        let subscribed = match start.common.get("topics.regex") {
            Some(pattern) => consumer.subscribe_pattern(pattern),
            None => consumer.subscribe(start.common.list("topics")),
        };
        subscribed.map_err(Error::fatal)?;

        // The worker watches its own Kafka cluster. So the task runs `watch_cluster` only if the connector overrides
        // the consumer's `bootstrap.servers`.
        let properties = settings.client_properties(Client::Consumer, &start.spec.properties);
        let is_other_cluster =
            settings.bootstrap_servers().is_some_and(|own| properties.get("bootstrap.servers") != Some(own));
        let warnings = start.context.config.warnings().clone();

        let mut watches = JoinSet::new();
        // `rebalance` fills `watched` with the open partitions. `watch_sink` reports a problem in the cluster's health
        // while one of them cannot be read, as when it has no leader.
        let watched = Arc::new(Mutex::default());
        watches.spawn(super::leaders::watch_sink(consumer.admin().clone(), control.clone(), watched.clone()));
        if is_other_cluster {
            watches.spawn(watch_cluster(consumer.admin().clone(), control.clone()));
        }
        // The first task checks for missing and recreated topics on behalf of the whole connector. `TopicIds` stores
        // the topics' ids in the worker's offsets topic, so that a new id shows a recreated topic.
        if start.spec.task == 0 {
            let watch = Watch {
                admin: consumer.admin().clone(),
                common: start.common.clone(),
                warnings: warnings.clone(),
                ids: TopicIds::of(&start.environment.offsets, &start.spec.connector),
                control: control.clone(),
            };
            watches.spawn(watch.run());
            // A configured client id is the same for all tasks.
            if !properties.contains_key("client.id") {
                let admin = consumer.admin().clone();
                watches.spawn(
                    SharedGroup { admin, group, client_id, session_timeout, warnings: warnings.clone() }.watch(),
                );
            }
        }

        Ok(Sink {
            takes_read_ends: task.takes_read_ends(),
            task,
            member: Member { consumer, open: BTreeMap::new(), requests, control: control.clone() },
            events,
            pipeline,
            errors,
            active: ActiveTopics::new(control.owner.clone()),
            control,
            batch: Vec::new(),
            attempts: Attempts::default(),
            failed_polls: Stall::default(),
            failed_commits: Stall::default(),
            retry_at: None,
            wake_at: None,
            commit_at: None,
            commit_interval: settings.commit_interval,
            cautious_batches: if caution == Caution::None { 0 } else { CAUTIOUS_BATCHES },
            single_records: if caution == Caution::SingleRecords { SINGLE_RECORDS } else { 0 },
            is_held: false,
            progress: Progress::default(),
            first_offsets: BTreeMap::new(),
            warnings,
            watched,
            _watches: watches,
        })
    }

    /// Runs until the task fails or receives a request to stop.
    pub async fn run(mut self) -> Result<()> {
        let outcome = catch_panic(async {
            let outcome = self.consume().await;
            // `serve` awaits the call, and meanwhile makes the commits that the task requests.
            let _ = tokio::time::timeout(CLEANUP_TIMEOUT, self.member.serve(self.task.stop())).await;
            outcome
        })
        .await;
        self.control.metrics.partitions.set(0);
        // Leaving the group, also after a panic, saves the next member from waiting for the session timeout.
        let _ = tokio::time::timeout(CLEANUP_TIMEOUT, self.member.consumer.close()).await;
        outcome
    }

    /// Handles one event at a time, until the task fails or is asked to stop.
    async fn consume(&mut self) -> Result<()> {
        let mut target = Target::Run;
        loop {
            // No records are fetched during a pause, or while a batch waits for its retry.
            self.hold(target.pauses() || self.retry_at.is_some());
            let put_at = self.retry_at.or(self.wake_at).filter(|_| target == Target::Run);
            let timeout = if self.failed_polls.is_failing() { RECOVERY_POLL_TIMEOUT } else { POLL_TIMEOUT };
            // The poll comes last, so that a steady flow of records delays no rebalance, stop or commit.
            tokio::select! {
                biased;
                Some(event) = self.events.recv() => self.rebalance(event).await?,
                next = self.control.changed(target) => {
                    target = next;
                    self.follow(target).await?;
                    if target == Target::Stop {
                        return Ok(());
                    }
                }
                Some(request) = self.member.requests.recv() => self.member.respond(request).await,
                () = until(self.commit_at) => self.commit().await?,
                () = until(put_at) => self.put().await?,
                polled = self.member.consumer.poll(timeout) => match polled {
                    Ok(records) => self.receive(records).await?,
                    Err(error) => self.poll_failed(&error).await?,
                },
            }
        }
    }

    /// Pauses all partitions if `is_held`, and otherwise only those that the task wants paused. The others are resumed.
    fn hold(&mut self, is_held: bool) {
        let paused_by_task = self.task.paused();
        // New partitions start unpaused, so pausing is repeated.
        if is_held || self.is_held || !paused_by_task.is_empty() {
            let consumer = &mut self.member.consumer;
            let (paused, running): (Vec<_>, Vec<_>) =
                consumer.assignment().into_iter().partition(|partition| is_held || paused_by_task.contains(partition));
            // Neither fails for assigned partitions.
            let _ = consumer.pause(&paused).and(consumer.resume(&running));
            self.is_held = is_held || !paused_by_task.is_empty();
        }
    }

    /// Acts on a new target state. A pause and a stop commit first.
    async fn follow(&mut self, target: Target) -> Result<()> {
        match target {
            Target::Run => self.control.set_state(TaskState::Running),
            Target::Pause | Target::AwaitDismissal => {
                self.commit().await?;
                // A paused task retries nothing, so it does not count as stalled.
                self.attempts.stall.succeeded();
                self.control.report_pause(target);
            }
            Target::Stop => {
                self.commit().await?;
                self.close(self.member.open.keys().cloned().collect()).await?;
            }
        }
        Ok(())
    }

    /// Fails the task unless the consumer's error is retriable. The error for a denial names the missing ACL.
    async fn poll_failed(&mut self, error: &ConsumerError) -> Result<()> {
        // A failed connection, such as a rejected login, has no error code of its own.
        if let ConsumerError::Group {
            code: vltava_client::ErrorCode::UnknownServerError,
            message: Some(cause),
            group,
        } = error
        {
            return Err(Error::failed(format!("cannot join the group {group}: {cause}")));
        }
        let is_corrupt = matches!(error, ConsumerError::Corrupt { .. });
        if error.is_fatal() || is_corrupt || !error.code().is_some_and(|code| code.is_retriable()) {
            let admin = self.member.consumer.admin();
            return Err(Box::pin(super::denial::explain(
                Error::failed(error),
                "consumer",
                admin,
                &self.control.monitor,
            ))
            .await);
        }
        self.errors.warn(&error.to_string(), "cannot read from Kafka; retrying");
        self.control.monitor.failed(&mut self.failed_polls, "it cannot read from Kafka", &error.to_string());
        // The short wait keeps a lasting error from making the loop spin.
        self.control.sleep(MIN_RECOMMIT_DELAY).await;
        Ok(())
    }

    /// Applies `first` and all further changes of the assignment that are queued.
    async fn rebalance(&mut self, first: Event) -> Result<()> {
        let mut next = Some(first);
        let mut is_revoking = false;
        while let Some(event) = next {
            // Lost partitions stay watched, because a broker that the task cannot reach may be its coordinator too.
            let is_lost = matches!(event, Event::Lost(_));
            match event {
                Event::Assigned(partitions) => self.open(partitions).await?,
                Event::Revoked(partitions) => {
                    self.commit().await?;
                    self.close(partitions).await?;
                    is_revoking = true;
                }
                // Other members may have these partitions already, so nothing is committed.
                Event::Lost(partitions) => self.close(partitions).await?,
            }
            if !is_lost {
                *self.watched.lock() = self.member.open.keys().cloned().collect();
            }
            next = self.events.try_recv().ok();
        }
        // The group has waited for the commit, and may now reassign the partitions.
        if is_revoking {
            self.member.consumer.complete_revocation();
        }
        self.control.metrics.partitions.set(self.member.open.len() as i64);
        Ok(())
    }

    /// Tells the task about new partitions, each with its committed offset.
    async fn open(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }

        let consumer = &self.member.consumer;
        let admin = consumer.admin().clone();
        let group = consumer.group_metadata().map(|metadata| metadata.group_id);
        let failed = |error| Error::failed(error).context("cannot read the committed offsets");
        let mut committed =
            admin.list_group_offsets(&group.unwrap_or_default(), Some(&partitions)).await.map_err(failed)?;

        let mut opened = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let offset = committed.remove(&partition).transpose().map_err(failed)?.flatten();
            // If a partition has lost its committed offset, this reports its topic as recreated.
            self.progress.opened(&partition, offset.as_ref(), &self.warnings);
            opened.push((partition, offset));
        }

        self.member.open.extend(opened.clone());
        self.member.serve(self.task.open(&opened)).await?;
        self.schedule_wake();
        Ok(())
    }

    /// Closes those of these partitions that are open, and drops their records from the batch.
    async fn close(&mut self, mut partitions: Vec<TopicPartition>) -> Result<()> {
        partitions.retain(|partition| self.member.open.contains_key(partition));
        if partitions.is_empty() {
            return Ok(());
        }
        self.member.serve(self.task.close(&partitions)).await?;
        for partition in &partitions {
            let committed = self.member.open.remove(partition).flatten();
            self.progress.closed(partition, committed.is_some());
            self.first_offsets.remove(partition);
        }
        self.batch.retain(|record| self.member.open.contains_key(&record.origin.partition));
        self.schedule_wake();
        Ok(())
    }

    /// Reports the records that the consumer has skipped, usually because retention had deleted them.
    fn report_deleted(&mut self) {
        for (partition, offset, count) in self.member.consumer.take_skipped() {
            let reason = "the records were deleted before the sink read them; raise the topic's retention";
            self.errors.skipped(&format_args!("{partition} at offset {offset}"), count, reason);
            // Users set the offset 0 to read all records that are left, so that gap may be harmless. But the sink
            // commits the offset 0 too.
            if offset > 0 || self.control.requires_exact_copy() {
                let message = format_args!("{partition} from offset {offset}: {reason}");
                self.warnings.stop_at_difference(&format!("{} (gap)", partition.topic), message);
            }
        }
    }

    /// Converts the records of a poll, passes them to the task, and schedules the commit.
    async fn receive(&mut self, records: ConsumerRecords) -> Result<()> {
        self.failed_polls.succeeded();
        self.report_deleted();
        if records.is_empty() {
            // Transaction markers advance the positions without records. They are committed too, so that no lag
            // remains.
            let positions = self.member.consumer.positions();
            if positions.iter().any(|(partition, position)| self.is_ahead(partition, position)) {
                self.commit_at.get_or_insert_with(Instant::now);
            }
            return Ok(());
        }

        self.control.metrics.add_batch(records.len());
        self.note_first_offsets(&records);
        // After an error, the records before the bad one are still passed and committed.
        let converted = self.convert_all(records).await;
        self.errors.flush().await?;

        // The poll may have changed the assignment too, and the task must open a partition before it gets its records.
        if let Ok(event) = self.events.try_recv() {
            self.rebalance(event).await?;
        }
        if !self.batch.is_empty() && self.retry_at.is_none() {
            // If an offset has gone backwards, this reports the topic as recreated.
            self.progress.read(&self.batch, &self.warnings);
            if self.control.target() == Target::AwaitDismissal {
                // The records after the difference are written when it has been dismissed.
                self.retry_at = Some(Instant::now());
            } else {
                self.put().await?;
            }
        }

        if converted.is_err() {
            // The next start then begins at the bad record.
            self.commit().await?;
            return converted;
        }

        let delay = if self.cautious_batches > 0 { Duration::ZERO } else { self.commit_interval };
        self.cautious_batches = self.cautious_batches.saturating_sub(1);
        self.commit_at.get_or_insert_with(|| Instant::now() + delay);
        if delay.is_zero() { self.commit().await } else { Ok(()) }
    }

    /// Remembers where reading began in each partition. The metric of uncommitted records counts from there.
    fn note_first_offsets(&mut self, records: &ConsumerRecords) {
        for run in records.iter().as_slice().chunk_by(|a, b| a.partition == b.partition) {
            if !self.first_offsets.contains_key(&run[0].partition) {
                self.first_offsets.insert(run[0].partition.clone(), run[0].offset);
            }
        }
    }

    /// Enters the number of offsets that were read and are not committed into the metrics.
    fn sample_active(&self, consumed: &SinkOffsets) {
        let uncommitted = |(partition, position): (&TopicPartition, &CommittedOffset)| {
            let first = *self.first_offsets.get(partition)?;
            let committed =
                self.member.open.get(partition)?.as_ref().map_or(first, |committed| committed.offset.max(first));
            Some((position.offset - committed).max(0))
        };
        self.control.metrics.active_counts.record(consumed.iter().filter_map(uncommitted).sum::<i64>() as f64);
    }

    /// Adds the records to the batch. The consumer is then positioned at the records that were not added.
    async fn convert_all(&mut self, records: ConsumerRecords) -> Result<()> {
        // Each batch reports its topics again, because a user may have reset the connector's list of active topics.
        self.active.begin_batch();
        self.batch.reserve(records.len());
        let mut records = records.into_iter();
        // The number of records that transforms have dropped, and the first of them.
        let mut filtered = None;

        let outcome = loop {
            let Some(origin) = records.next() else { break Ok(()) };
            self.active.note(&origin.partition.topic);
            let outcome = match convert(&mut self.pipeline, &origin, self.takes_read_ends).await {
                Ok(Some(record)) => {
                    self.batch.push(SinkRecord { record, origin });
                    continue;
                }
                Ok(None) => {
                    filtered.get_or_insert((0, origin)).0 += 1;
                    continue;
                }
                // The records before this one are put and committed first, and this one is read again. If its dead
                // letter were written now and the task failed at one of them, each restart would write it again.
                Err(_) if self.single_records > 0 && !self.batch.is_empty() => Ok(()),
                Err(failure) => match Box::pin(self.recover(failure, &origin)).await {
                    Ok(record) => {
                        self.batch.extend(record.map(|record| SinkRecord { record, origin }));
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };

            // The conversion ends at this record. The seeks go backwards, so each partition ends at its first unread
            // record.
            for unread in records.rev().chain([origin]) {
                // This fails only for a partition that is gone, and whose position is not committed.
                let _ = self.member.consumer.seek(&unread.partition, unread.offset);
            }
            break outcome;
        };

        if let Some((count, first)) = filtered {
            self.errors.filtered(count, || format!("{} at offset {}", first.partition, first.offset));
        }
        outcome
    }

    /// Retries a failed conversion, as far as `errors.retry.timeout` allows. `None` means that the record was skipped
    /// or dropped.
    #[cold]
    async fn recover(&mut self, mut failure: Failure, origin: &ConsumerRecord) -> Result<Option<Record>> {
        let mut attempts = Attempts::default();
        while self.errors.handle(failure, BadRecord::Consumed(origin), &mut attempts).await? == Remedy::Retry {
            match convert(&mut self.pipeline, origin, self.takes_read_ends).await {
                Ok(record) => return Ok(record),
                Err(next) => failure = next,
            }
        }
        Ok(None)
    }

    /// Passes the batch to the task, or no records if it is empty.
    /// After a retriable error, it keeps the records, sets `retry_at` and returns `Ok`.
    async fn put(&mut self) -> Result<()> {
        loop {
            let mut count = self.batch.len();
            // After a failure, each record is committed before the next is passed, so that a restart repeats at most
            // one.
            if self.single_records > 0 && count > 0 {
                self.commit().await?;
                count = 1;
            }

            let began = Instant::now();
            match self.member.serve(self.task.put(&self.batch[..count])).await {
                Err(error) if error.kind == ErrorKind::Retriable => {
                    self.retry_at = Some(Instant::now() + self.errors.call_failed(&error, &mut self.attempts));
                    return Ok(());
                }
                outcome => outcome?,
            }

            self.errors.call_succeeded(&mut self.attempts);
            if count > 0 {
                self.control.metrics.batch_times.record_since(began);
            }
            self.control.metrics.written.add(count as u64);
            self.single_records = self.single_records.saturating_sub(count);
            self.batch.drain(..count);
            if self.batch.is_empty() || self.control.target() == Target::Stop {
                break;
            }
        }

        // A retry has succeeded, and its records still need a commit.
        if self.retry_at.take().is_some() {
            self.commit_at.get_or_insert_with(|| Instant::now() + self.commit_interval);
        }
        self.schedule_wake();
        self.errors.flush().await
    }

    /// Asks the task how long it can wait for the next `put` if no records arrive.
    fn schedule_wake(&mut self) {
        self.wake_at = self.task.wake_after().and_then(|delay| Instant::now().checked_add(delay));
    }

    /// How far records have been passed to the task or skipped.
    fn consumed(&self) -> SinkOffsets {
        let mut consumed = self.member.consumer.positions();
        // A partition with records in the batch is consumed only up to the first of them, which the reverse order
        // inserts last.
        for SinkRecord { origin, .. } in self.batch.iter().rev() {
            consumed.insert(origin.partition.clone(), CommittedOffset::new(origin.offset));
        }
        consumed.retain(|partition, _| self.member.open.contains_key(partition));
        consumed
    }

    /// Whether `position` is beyond the committed offset of an open partition.
    fn is_ahead(&self, partition: &TopicPartition, position: &CommittedOffset) -> bool {
        self.member
            .open
            .get(partition)
            .is_some_and(|committed| committed.as_ref().map_or(0, |committed| committed.offset) < position.offset)
    }

    /// Flushes the task and commits what it reports as safe. A commit that fails for now is repeated later.
    async fn commit(&mut self) -> Result<()> {
        self.report_deleted();
        let consumed = self.consumed();
        self.commit_at = None;
        if self.member.open.is_empty() {
            self.failed_commits.succeeded();
            return Ok(());
        }

        self.sample_active(&consumed);
        let began = Instant::now();
        let outcome = match self.member.serve(self.task.flush(consumed.clone())).await {
            Ok(safe) => self.commit_safe(safe, began).await,
            Err(error) => Err(error),
        };
        match outcome {
            Err(error) if error.kind == ErrorKind::Retriable => {
                self.control.metrics.add_commit_failure();
                self.errors.warn(&error.message, "cannot commit the offsets; retrying");
                let what = "it cannot flush its records or commit their offsets";
                self.control.monitor.failed(&mut self.failed_commits, what, &error.message);
            }
            outcome => outcome.inspect(|()| self.failed_commits.succeeded())?,
        }

        self.sample_active(&consumed);
        // The task has held offsets back, or the commit has failed, so another one is scheduled.
        if consumed.iter().any(|(partition, position)| self.is_ahead(partition, position)) {
            self.commit_at = Some(Instant::now() + self.commit_interval.max(MIN_RECOMMIT_DELAY));
        } else {
            self.failed_commits.succeeded();
        }
        self.schedule_wake();
        Ok(())
    }

    /// Commits the offsets that the task's flush has reported as `safe`, unless they are committed already.
    async fn commit_safe(&mut self, mut safe: SinkOffsets, began: Instant) -> Result<()> {
        // No restart would read these records again. So their dead letters are stored first, and so are the reports
        // that the sink's copy differs from the topic.
        self.errors.flush().await?;
        self.control.monitor.store_differences().await?;
        let member = &mut self.member;
        safe.retain(|partition, offset| member.open.contains_key(partition) && !member.is_committed(partition, offset));
        if safe.is_empty() {
            return Ok(());
        }
        member.commit(safe).await.map_err(|error| match error {
            CommitError::Refused(code) if !code.is_retriable() => {
                // The task ends with records whose offsets are not committed, so a restart writes them again.
                self.control.note_records_to_repeat();
                Error::failed(error)
            }
            _ => Error::retriable(error),
        })?;
        self.control.metrics.add_commit(began);
        Ok(())
    }
}

/// A consumer retries an unreachable cluster without an error, which would look like an idle topic.
async fn watch_cluster(admin: vltava_client::Admin, control: Arc<Control>) {
    const INTERVAL: Duration = Duration::from_secs(3);
    let include_fenced = false;
    let mut stall = Stall::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        match admin.within(INTERVAL).describe_cluster(include_fenced).await {
            // A broker that lacks DescribeCluster has still responded.
            Err(error) if error.code() != Some(vltava_client::ErrorCode::UnsupportedVersion) => {
                control.monitor.failed(&mut stall, "its consumer cannot connect or authenticate", &error.to_string());
            }
            _ => stall.succeeded(),
        }
    }
}

/// The record after converters and transforms, unless a transform has dropped it.
async fn convert(
    pipeline: &mut Pipeline,
    origin: &ConsumerRecord,
    takes_read_ends: bool,
) -> Result<Option<Record>, Failure> {
    // The marker that ends a new read of a captured table is no row, so only a task that wants it gets it.
    if origin.headers.iter().any(|header| header.key == read::END_HEADER) {
        return if takes_read_ends { Box::pin(pipeline.decode_read_end(origin)).await.map(Some) } else { Ok(None) };
    }
    let mut record = pipeline.decode(origin).await?;
    Ok((pipeline.transform(&mut record)? == Verdict::Keep).then_some(record))
}
