//! A stream thread: follows its assignment, processes its tasks in turn, and commits them together.
//!
//! The thread's group member publishes each assignment as a `Grant`. A *purge* deletes the processed records of
//! repartition topics.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use vltava_client::watch;
use vltava_client::{CommittedOffset, ProducerConfig, TopicPartition};

use super::error::Fault;
use super::group::{Grant, Membership};
use super::hosted::{IDLE_TICK, POSITION_TICK, Wakeup};
use super::instance::{Instance, Signal};
use super::monitor::Snapshot;
use super::output::{Output, overflow};
use super::storage::Storage;
use super::tasks::Tasks;
use super::{Metrics, State, TaskMetrics};
use crate::topology::TopicKind;

const MIN_RETRY_BACKOFF: Duration = Duration::from_millis(50);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(5);
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSING_PURGE_TIMEOUT: Duration = Duration::from_secs(2);
/// With exactly-once, a purge waits for this many intervals. A rollback needs the records after the offsets that a
/// backup or a mirror has, and a backup saves them once a minute.
const PURGE_DELAY_INTERVALS: u32 = 5;

type Offsets = Vec<(TopicPartition, CommittedOffset)>;

pub(super) struct Worker {
    instance: Arc<Instance>,
    storage: Arc<Storage>,
    thread: usize,
    stop: watch::Receiver<Signal>,
    membership: Membership,
    snapshot: watch::Receiver<Option<Snapshot>>,
    /// The assignment that the tasks follow.
    grant: Grant,
    tasks: Tasks,
    /// The producer. A task also uses it through `overflow`, when a single record fills the task's output buffer. Both
    /// run on this thread, so nothing waits for the lock.
    output: Arc<Mutex<Output>>,
    wakeup: Arc<Wakeup>,
    waker: Waker,
    /// What has not been reported to the instance.
    metrics: Metrics,
    /// Whether a record was processed or produced since the last commit.
    has_worked: bool,
    next_commit: Instant,
    /// The times of the first and the last error since work was last committed.
    failing: Option<(Instant, Instant)>,
    /// The committed offsets of repartition topics since the last purge.
    purgeable: BTreeMap<TopicPartition, i64>,
    next_purge: Instant,
    /// The purges that wait, and since when.
    delayed_purges: VecDeque<(Instant, BTreeMap<TopicPartition, i64>)>,
    has_purged: bool,
    /// When to look for new partitions of the input topics that have fewer than their sub-topology has tasks.
    next_input_check: Instant,
}

impl Worker {
    /// Runs one stream thread until it is stopped or fails. Except in an abort, which acts like a crash, it then ends
    /// its transaction and leaves the group.
    pub async fn run(
        instance: Arc<Instance>,
        storage: Arc<Storage>,
        thread: usize,
        stop: watch::Receiver<Signal>,
    ) -> Result<(), Fault> {
        let mut worker = Worker::new(instance, storage, thread, stop)?;
        let result = worker.serve().await;
        if *worker.stop.borrow() == Signal::Abort {
            return result;
        }

        worker.output.lock().await.abort().await;
        worker.purge_after_short_run().await;
        worker.report();
        // Corruption leads to a rebuild of the stores. That restarts the thread, which then continues its membership.
        // Otherwise the tasks are dropped before the member leaves, so that their next owner finds them closed.
        if worker.storage.check().is_ok() && !matches!(result, Err(Fault::Corrupt(_))) {
            drop(worker.tasks);
            worker.membership.leave().await;
        }
        result
    }

    fn new(
        instance: Arc<Instance>,
        storage: Arc<Storage>,
        thread: usize,
        stop: watch::Receiver<Signal>,
    ) -> Result<Worker, Fault> {
        // Both ids are the same after a restart, so the member gets its tasks back and fences its earlier producer.
        let member_id = format!("{}-{}", instance.process_id, thread + 1);
        let transactional_id = instance.config.is_exactly_once().then(|| format!("{}-{member_id}", instance.id));
        let output = Output::new(ProducerConfig { transactional_id, ..instance.config.producer.clone() })?;
        let output = Arc::new(Mutex::new(output));
        let wakeup = Arc::new(Wakeup::default());
        let waker = Waker::from(wakeup.clone());
        let tasks =
            Tasks::new(instance.clone(), storage.clone(), waker.clone(), overflow(output.clone(), stop.clone()))?;
        // One member of each instance sets the group's number of standby replicas.
        let configures_group = thread == 0;
        let membership = Membership::join(instance.clone(), member_id, configures_group)?;
        Ok(Worker {
            snapshot: instance.snapshot.subscribe(),
            grant: Grant::default(),
            metrics: Metrics::default(),
            has_worked: false,
            next_commit: Instant::now(),
            failing: None,
            purgeable: BTreeMap::new(),
            next_purge: Instant::now() + instance.config.purge_interval,
            delayed_purges: VecDeque::new(),
            has_purged: false,
            next_input_check: Instant::now() + instance.config.consumer.client.metadata_max_age,
            instance,
            storage,
            thread,
            stop,
            membership,
            tasks,
            output,
            wakeup,
            waker,
        })
    }

    /// Repeats `step` until a signal or an error that a retry cannot fix. A close makes one last commit, without a
    /// retry.
    async fn serve(&mut self) -> Result<(), Fault> {
        loop {
            let signal = *self.stop.borrow_and_update();
            let result = match signal {
                Signal::Run => self.step().await,
                Signal::Close => self.commit().await,
                Signal::Abort => Ok(()),
            };
            match result {
                Ok(()) if signal == Signal::Run => {}
                Err(Fault::Retry(reason)) if signal == Signal::Run => self.recover(reason).await?,
                result => return result,
            }
        }
    }

    /// Gives each task one run, commits if that is due, and waits if no task can continue.
    async fn step(&mut self) -> Result<(), Fault> {
        self.follow_group().await?;
        // A classic group is rebalancing. The thread has committed, and does nothing until the next grant.
        if self.grant.is_suspended {
            self.report();
            tokio::select! {
                biased;
                () = self.membership.changed() => {}
                _ = self.stop.changed() => {}
            }
            return Ok(());
        }

        // The instance's supervisor periodically publishes a snapshot of the topic ids and changelog offsets. If it
        // shows that a task's topic was deleted or truncated, `Fault::Retry` restarts the tasks from their last commit.
        if self.snapshot.has_changed().unwrap_or(false)
            && let Some(snapshot) = &*self.snapshot.borrow_and_update()
        {
            self.tasks.check_topics(snapshot)?;
        }

        // Fence this thread's earlier producer before any task reads its offsets. This does nothing once it has
        // succeeded.
        self.output.lock().await.init().await?;
        // An input topic that lacked a task's partition may have grown. `drop_grown` drops such a task, which must have
        // committed, so that it opens again with that partition.
        if Instant::now() >= self.next_input_check && self.tasks.has_absent_inputs() {
            self.commit().await?;
            self.tasks.drop_grown().await?;
            self.next_input_check = Instant::now() + self.instance.config.consumer.client.metadata_max_age;
        }
        // An assigned task is not open yet.
        if self.tasks.is_incomplete() {
            // Opening can take longer than a transaction may stay open, so the running tasks commit first.
            self.commit().await?;
            self.tasks.open().await?;
        }

        // A task that has just started learns its inputs' end offsets here, so that it need not wait for an empty
        // fetch.
        self.tasks.fetch_input_ends().await?;
        let mut wait = self.process().await?;
        if self.tasks.running().any(|(_, hosted)| hosted.task.needs_commit()) {
            let limit = self.instance.config.uncommitted_bytes / self.instance.config.threads;
            let uncommitted: usize = self.tasks.running().map(|(_, hosted)| hosted.task.uncommitted_bytes()).sum();
            // Commit when the interval has passed or the uncommitted writes exceed this thread's share of the memory.
            // Otherwise wake up in time for the commit.
            match self.next_commit.checked_duration_since(Instant::now()) {
                Some(remaining) if !remaining.is_zero() && uncommitted <= limit => wait = wait.min(remaining),
                _ => wait = self.commit().await.map(|()| Duration::ZERO)?,
            }
        }

        self.purge();
        self.report();
        // After a commit, or while a task has records left, the next step follows without a fetch.
        if wait.is_zero() { Ok(()) } else { self.fetch(wait).await }
    }

    /// Once in each purge interval, moves the offsets that were committed since the last one to the queue of purges.
    fn queue_purge(&mut self) {
        if !self.purgeable.is_empty() && Instant::now() >= self.next_purge {
            self.delayed_purges.push_back((Instant::now(), std::mem::take(&mut self.purgeable)));
            self.next_purge = Instant::now() + self.instance.config.purge_interval;
        }
    }

    /// Runs the oldest queued purge without its delay if the thread stops before any purge. Otherwise repartition
    /// topics would only grow if all runs are shorter than the delay.
    async fn purge_after_short_run(&mut self) {
        self.queue_purge();
        if !self.has_purged
            && let Some((_, offsets)) = self.delayed_purges.pop_front()
        {
            // The thread is stopping, so a timeout is ignored.
            let _ = self.tasks.purge(offsets, CLOSING_PURGE_TIMEOUT).await;
        }
    }

    /// Starts the queued purges whose delay has passed, as one request in the background.
    fn purge(&mut self) {
        self.queue_purge();
        let config = &self.instance.config;
        let delay =
            config.purge_interval.saturating_mul(if config.is_exactly_once() { PURGE_DELAY_INTERVALS } else { 0 });
        let due = self.delayed_purges.iter().take_while(|(since, _)| since.elapsed() >= delay).count();
        if due > 0 {
            self.has_purged = true;
            self.tasks
                .purge(self.delayed_purges.drain(..due).flat_map(|(_, offsets)| offsets).collect(), PURGE_TIMEOUT);
        }
    }

    /// Applies a new assignment. The member gives up revoked tasks only after this has committed and dropped them.
    async fn follow_group(&mut self) -> Result<(), Fault> {
        let Some(grant) = self.membership.grant_after(self.grant.version)? else { return Ok(()) };
        // In a new session, other members may have had the tasks, so their work must not be committed.
        if grant.session != self.grant.session && !self.tasks.hosted.is_empty() {
            self.drop_uncommitted().await?;
        } else if grant.is_suspended || !self.grant.tasks.active.is_subset(&grant.tasks.active) {
            self.commit().await?;
        }
        self.tasks.assign(&grant.tasks)?;
        self.membership.acknowledge(grant.version);
        self.grant = grant;
        Ok(())
    }

    /// Gives each running task one run of records, and passes its output to the producer. Returns how long the thread
    /// may sleep.
    async fn process(&mut self) -> Result<Duration, Fault> {
        // No event signals the end of a restoration or that another thread has released a task, so the thread checks
        // often.
        let mut wait = if self.tasks.is_restoring() || self.tasks.is_incomplete() { POSITION_TICK } else { IDLE_TICK };
        for (_, hosted) in self.tasks.running() {
            wait = wait.min(hosted.process(&self.instance.clock, &self.waker, &mut self.metrics)?);
            // User code may have ignored the error of a corrupt store. Its output must not be sent.
            self.storage.check()?;
            self.metrics.produced += self.output.lock().await.send(&mut hosted.task).await?;
        }
        self.has_worked |= self.metrics.processed + self.metrics.produced + self.metrics.failed > 0;
        Ok(wait)
    }

    /// Waits up to `wait` for records and gives them to the tasks. An asynchronous call, a new grant or a signal ends
    /// the wait early.
    async fn fetch(&mut self, wait: Duration) -> Result<(), Fault> {
        // This pauses the inputs whose buffers are full, and resumes the others.
        self.tasks.limit_buffers()?;
        let polled = tokio::select! {
            biased;
            polled = self.tasks.poll() => Some(polled),
            () = tokio::time::sleep(wait) => None,
            () = self.wakeup.0.notified() => None,
            () = self.membership.changed() => None,
            _ = self.stop.changed() => None,
        };
        // An input's offset that is out of range is reset here.
        let polled = self.tasks.reset_position(polled, &mut self.metrics).await?;
        self.tasks.receive(polled, &mut self.metrics)?;
        // If the consumer has gone back in an input, make sure that the topic was not recreated.
        self.tasks.check_rewind().await?;
        self.storage.check()
    }

    /// Commits all running tasks, and only then writes their stores.
    async fn commit(&mut self) -> Result<(), Fault> {
        if !self.tasks.running().any(|(_, hosted)| hosted.task.needs_commit()) {
            return Ok(());
        }
        // A task cannot commit while it has asynchronous calls. Their progress wakes this thread.
        let (offsets, purgeable) = loop {
            match self.prepare_commit().await? {
                Some(prepared) => break prepared,
                None => self.wakeup.0.notified().await,
            }
        };

        self.storage.check()?;
        // Each store saves the end offset of its changelog together with its writes.
        let ends = if self.instance.config.is_exactly_once() {
            self.output
                .lock()
                .await
                .commit_transaction(&offsets, &self.membership.identity(self.grant.session)?)
                .await?
        } else {
            // With at-least-once, the output must be written before its input's offsets are committed.
            let ends = self.output.lock().await.flush().await?;
            self.membership.commit(self.grant.session, &offsets).await?;
            ends
        };

        for (id, hosted) in self.tasks.running().filter(|(_, hosted)| hosted.task.needs_commit()) {
            hosted.task.committed(&|changelog| ends.get(&(changelog, id.partition)).copied())?;
        }
        self.purgeable.extend(purgeable);
        self.metrics.commits += 1;
        // A commit that only moves positions does not delay the next results.
        if std::mem::take(&mut self.has_worked) {
            self.next_commit = Instant::now() + self.instance.config.effective_commit_interval();
            self.failing = None;
        }
        Ok(())
    }

    /// Flushes the caches into the producer. Returns the offsets to commit and those of them that belong to repartition
    /// topics, or `None` while asynchronous calls are pending.
    async fn prepare_commit(&mut self) -> Result<Option<(Offsets, Vec<(TopicPartition, i64)>)>, Fault> {
        let plan = &self.instance.plan;
        let now = self.instance.clock.now_ms();
        let mut offsets = Offsets::new();
        let mut purgeable = Vec::new();
        let mut is_ready = true;

        for (id, hosted) in self.tasks.running().filter(|(_, hosted)| hosted.task.needs_commit()) {
            // The commit saves the least `min.compaction.lag.ms` of the task's changelogs together with their
            // positions.
            hosted.task.set_compaction_lag(self.instance.compaction_lag_ms(id.subtopology));
            let prepared = hosted.task.prepare_commit(now)?;
            hosted.count(&mut self.metrics);
            self.metrics.produced += self.output.lock().await.send(&mut hosted.task).await?;
            // The loop continues after a task that is not ready, so that all tasks make progress.
            is_ready &= prepared.is_some();
            for offset in prepared.into_iter().flatten() {
                // An input has no partition if its topic has fewer partitions than the sub-topology has tasks.
                let Some(partition) = hosted.inputs[offset.input].partition.clone() else { continue };
                let (topic, _) = &plan.subtopologies[id.subtopology].sources[offset.input];
                if plan.topics[topic.0].kind != TopicKind::External {
                    purgeable.push((partition.clone(), offset.offset));
                }
                offsets.push((
                    partition,
                    CommittedOffset { metadata: offset.metadata, ..CommittedOffset::new(offset.offset) },
                ));
            }
        }
        Ok(is_ready.then_some((offsets, purgeable)))
    }

    /// Drops the producer and all tasks, so that the next step opens them again at their last commit.
    async fn drop_uncommitted(&mut self) -> Result<(), Fault> {
        self.metrics.recoveries += 1;
        self.has_worked = false;
        self.output.lock().await.reset()?;
        self.tasks.drop_all()
    }

    /// Goes back to the last commit after an error of the cluster, or fails after `task.timeout.ms` of such errors.
    async fn recover(&mut self, reason: String) -> Result<(), Fault> {
        // A retriable error may only be the consequence of a batch that the broker has rejected for good.
        self.output.lock().await.fatal_error().map_or(Ok(()), Err)?;
        let now = Instant::now();
        let timeout = self.instance.config.task_timeout;
        // Errors count as one series unless more than the timeout lies between two of them.
        let since = self.failing.filter(|(_, last)| now - *last <= timeout).map_or(now, |(first, _)| first);
        if now - since >= timeout {
            return Err(Fault::rejected(&format!("no commit has succeeded within `task.timeout.ms`: {reason}")));
        }

        self.failing = Some((since, now));
        tracing::warn!(reason, "restarting the tasks from their last commit");
        self.drop_uncommitted().await?;
        // The cause may be that the group has fenced the member.
        self.membership.heartbeat_now();
        self.report();
        // The backoff grows with the time for which the thread has been failing. A signal ends it early.
        let backoff = ((now - since) / 4).clamp(MIN_RETRY_BACKOFF, MAX_RETRY_BACKOFF);
        let _ = tokio::time::timeout(backoff, self.stop.changed()).await;
        Ok(())
    }

    /// Publishes the thread's state, its tasks and its new counts to the instance.
    fn report(&mut self) {
        let state = if self.tasks.is_restoring() {
            State::Restoring
        // A grant is settled once the group has computed its assignment.
        } else if self.grant.is_settled && !self.tasks.is_incomplete() {
            State::Running
        } else {
            State::Rebalancing
        };
        self.metrics.tasks.extend(self.tasks.hosted.iter().map(|(id, hosted)| {
            // Records that are fetched but not processed count as lag too. `buffered` returns a count and a size.
            let buffered: usize = (0..hosted.inputs.len()).map(|input| hosted.task.buffered(input).0).sum();
            let lag = hosted.lag.map(|lag| lag + buffered as i64);
            let stream_time = hosted.task.stream_time();
            TaskMetrics { subtopology: id.subtopology, partition: id.partition, state: hosted.state, lag, stream_time }
        }));
        self.instance.report(self.thread, state, &mut self.metrics);
    }
}
