//! The task of one share group member. It fetches only for requests that wait, and holds the jobs that they got.
//!
//! Every acquisition counts towards a job's delivery limit, so a job that is fetched and not handed out could be lost.
//!
//! A job is a record that the broker has locked for this member. To settle it is to acknowledge, release or reject it,
//! or to renew its lock. Dropping a `ShareRecord` releases it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use vltava_client::{ConsumerRecord, ErrorCode, ShareConsumer, ShareRecord};

use crate::error::{Code, Error, Result};
use crate::shared::Shared;

/// How long a request waits, beyond its timeout, for the assignment of a member that has just joined.
const JOIN_TIMEOUT: Duration = Duration::from_secs(6);
/// The time for the first fetches of a new assignment, which initialize the share partitions.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Acknowledge,
    Release,
    Reject,
    Renew,
}

pub(super) struct Job {
    pub(super) number: u64,
    pub(super) record: ConsumerRecord,
    pub(super) delivery_count: i16,
    pub(super) lock_timeout: Duration,
}

/// A request that waits for jobs.
pub(super) struct Waiter {
    pub(super) max_jobs: usize,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<Vec<Job>>>,
}

pub(super) enum Command {
    Receive(Waiter),
    /// Takes job numbers, and returns a result for each.
    Settle(Verdict, Vec<u64>, oneshot::Sender<Vec<Result<()>>>),
}

pub(super) struct Member {
    shared: Arc<Shared>,
    consumer: ShareConsumer,
    topic: String,
    waiters: VecDeque<Waiter>,
    /// By job number, with the end of the lock.
    held: BTreeMap<u64, (ShareRecord, Instant)>,
    /// The number of the last job.
    jobs: u64,
    /// When the member joined. `None` while it is not in the group.
    joined_at: Option<Instant>,
    /// No request times out before this.
    ready_at: Instant,
    /// When the last request for jobs was admitted, or the last poll returned. The idle timeout counts from here.
    last_receive: Instant,
}

pub(super) fn lock_ended() -> Error {
    Code::LockEnded.with("the job is no longer locked for this receipt; unless it was settled, it is delivered again")
}

impl Member {
    pub(super) fn new(shared: Arc<Shared>, mut consumer: ShareConsumer, topic: String) -> Member {
        // Otherwise each connection keeps receive buffers for reuse, which the memory budget does not see.
        consumer.free_receive_buffers();
        let now = Instant::now();
        Member {
            shared,
            consumer,
            topic,
            waiters: VecDeque::new(),
            held: BTreeMap::new(),
            jobs: 0,
            joined_at: None,
            ready_at: now,
            last_receive: now,
        }
    }

    /// Returns when the proxy stops, when the member is unused and holds no job, or when a poll fails while it holds
    /// none. It also returns when the brokers reject the proxy's own credentials.
    pub(super) async fn serve(&mut self, commands: &mut mpsc::Receiver<Command>) {
        let stopping = self.shared.stopping.clone();
        let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
        loop {
            let wanted = self.wanted();
            tokio::select! {
                            biased;
                            () = stopping.cancelled() => return,
                            () = sleep_until(next_sweep) => {
                                // A command that has just arrived keeps an unused member alive.
                                if !self.sweep().await && commands.is_empty() {
                                    return;
                                }
                                next_sweep = Instant::now() + SWEEP_INTERVAL;
                            }
                            // Fetching from all leaders at once would acquire more records than the requests want.
                            polled = self.consumer.poll_one_leader(wanted), if wanted > 0 => match polled {
                                Ok(records) => self.hand_out(records),
                                Err(error) => {
                                    let error = Error::from(error);
            for waiter in self.waiters.drain(..) {drop(waiter.reply.send(Err(error.clone())));}
                                    // The member stays for the jobs that callers may still settle, unless it cannot
                                    // authenticate.
                                    if self.held.is_empty() || error.is(Code::Unauthenticated) {
                                        return;
                                    }
                                }
                            },
                            Some(command) = commands.recv() => {
                                // The waiting commands run together, so that their acknowledgements share a commit.
                                let mut batch = vec![command];
                                batch.extend(std::iter::from_fn(|| commands.try_recv().ok()).take(super::MAX_WAITING));
                                self.run(batch).await;
                            }
                        }
        }
    }

    /// Releases the jobs that it holds, and leaves the group.
    pub(super) async fn close(self) {
        drop(self.held);
        // The locks also end by themselves.
        let _ = timeout(CLOSE_TIMEOUT, self.consumer.close()).await;
    }

    /// How many records to fetch: what the waiting requests want, within `queue.jobs.max`. At that limit it is still 1,
    /// because only the end of a poll responds to those requests.
    fn wanted(&self) -> usize {
        let wanted: usize = self.waiters.iter().map(|waiter| waiter.max_jobs).sum();
        wanted.min(self.shared.config.max_jobs.saturating_sub(self.held.len()).max(1))
    }

    /// Gives the records of a poll, which may be none, to the waiting requests in order. Then it ends the requests that
    /// cannot wait any longer.
    fn hand_out(&mut self, records: Vec<ShareRecord>) {
        let now = Instant::now();
        self.last_receive = now;

        // Brokers before Kafka 4.2 return whole batches, and then the last request takes what is left. This is decided
        // before the requests of departed callers are removed, so their records do not count as such an excess. A
        // record that no request takes is dropped, and so released.
        let is_oversized = records.len() > self.waiters.iter().map(|waiter| waiter.max_jobs).sum();
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        let mut records = VecDeque::from(records);
        while !records.is_empty()
            && let Some(waiter) = self.waiters.pop_front()
        {
            let takes_all = is_oversized && self.waiters.is_empty();
            let count = if takes_all { records.len() } else { waiter.max_jobs.min(records.len()) };
            let jobs = records.drain(..count).map(|record| self.hold(record, now)).collect();
            // The caller has just left, so its jobs are released.
            if let Err(Ok(jobs)) = waiter.reply.send(Ok(jobs)) {
                for job in jobs.iter() {
                    drop(self.held.remove(&job.number));
                }
            }
        }

        // A new member has no partitions yet. `ready_at` keeps its requests from timing out, so that a queue with jobs
        // does not look empty.
        if self.joined_at.is_some_and(|at| now < at + JOIN_TIMEOUT) && self.consumer.assignment().is_empty() {
            self.ready_at = now + FIRST_FETCH_TIMEOUT;
        }

        // Acquired jobs must be handed out, so a full memory budget fails the requests with 429 before the next fetch.
        if !self.waiters.is_empty()
            && let Err(error) = self.shared.budget.check()
        {
            for waiter in self.waiters.drain(..) {
                drop(waiter.reply.send(Err(error.clone())));
            }
        }

        // A request gets an empty list at its deadline, or at once if the member holds `queue.jobs.max` jobs.
        let is_full = self.held.len() >= self.shared.config.max_jobs;
        for waiter in std::mem::take(&mut self.waiters) {
            match is_full || now >= waiter.deadline.max(self.ready_at) {
                true => drop(waiter.reply.send(Ok(Vec::new()))),
                false => self.waiters.push_back(waiter),
            }
        }
    }

    /// Numbers a record and keeps its lock. The content moves to the job, so a held record takes little memory.
    fn hold(&mut self, mut record: ShareRecord, now: Instant) -> Job {
        self.jobs += 1;
        let lock_timeout = record.lock_timeout();
        let job = Job {
            number: self.jobs,
            delivery_count: record.delivery_count(),
            lock_timeout,
            record: record.take_content(),
        };
        self.held.insert(job.number, (record, now + lock_timeout));
        job
    }

    /// Acknowledgements of all requests share one round trip to each broker.
    async fn run(&mut self, batch: Vec<Command>) {
        let mut settled = Vec::new();
        for command in batch {
            match command {
                Command::Receive(waiter) => self.admit(waiter),
                Command::Settle(verdict, numbers, reply) => {
                    settled
                        .push((Vec::from_iter(numbers.into_iter().map(|number| self.settle(number, verdict))), reply));
                }
            }
        }
        if settled.is_empty() {
            return;
        }
        // `failures` has the error code of each partition whose acknowledgements have failed.
        let failures = self.consumer.commit().await.err().map(|error| error.partitions).unwrap_or_default();
        for (partitions, reply) in settled {
            // A job without a partition was no longer held. INVALID_RECORD_STATE means the same at the broker.
            let result = |partition: Option<_>| match failures.get(&partition.ok_or_else(lock_ended)?) {
                None => Ok(()),
                Some(ErrorCode::InvalidRecordState) => Err(lock_ended()),
                Some(code) => Err(Code::Retriable
                    .with(format_args!("the result is unknown ({code}); the job may be delivered again"))),
            };
            drop(reply.send(partitions.into_iter().map(result).collect()));
        }
    }

    /// Queues a request for jobs, and joins the group if necessary. It rejects the request while `queue.jobs.max` jobs
    /// are held.
    fn admit(&mut self, waiter: Waiter) {
        // Requests whose callers have left must not pile up.
        if self.waiters.len() >= super::MAX_WAITING {
            self.waiters.retain(|waiter| !waiter.reply.is_closed());
        }
        if self.held.len() >= self.shared.config.max_jobs {
            // `at_limit` reports that the limit was reached, and returns the error for the status 429.
            return drop(waiter.reply.send(Err(self.shared.monitor.at_limit("queue.jobs.max"))));
        }
        self.last_receive = Instant::now();
        if self.joined_at.is_none() {
            self.consumer.subscribe([&self.topic]);
            self.joined_at = Some(self.last_receive);
        }
        self.waiters.push_back(waiter);
    }

    /// Applies the verdict to a job, for the next commit to send. Returns the job's partition, unless its lock has
    /// ended.
    fn settle(&mut self, number: u64, verdict: Verdict) -> Option<vltava_client::TopicPartition> {
        let now = Instant::now();
        let (record, lock_end) = self.held.get_mut(&number).filter(|(_, lock_end)| now < *lock_end)?;
        let partition = record.partition.clone();
        match verdict {
            Verdict::Renew => {
                record.renew();
                *lock_end = now + record.lock_timeout();
            }
            Verdict::Acknowledge => self.held.remove(&number)?.0.accept(),
            Verdict::Release => self.held.remove(&number)?.0.release(),
            Verdict::Reject => self.held.remove(&number)?.0.reject(),
        }
        Some(partition)
    }

    /// Forgets jobs whose locks have ended, and returns whether the member is still needed.
    async fn sweep(&mut self) -> bool {
        let now = Instant::now();
        let count = self.held.len();
        self.held.retain(|_, (_, lock_end)| now < *lock_end);
        if self.held.len() < count {
            // Dropping the records has released them, and the broker rejects that after a lock's end. They get a commit
            // of their own, so that they do not fail the acknowledgements of other jobs.
            let _ = self.consumer.commit().await;
        }
        let is_unused = self.waiters.is_empty() && now >= self.last_receive + self.shared.config.queue_timeout;
        if is_unused {
            // A slow leader has responded after the last request ended. Releasing its jobs uses up an attempt, so they
            // have waited for another request until now.
            self.consumer.release_buffered();
        }
        // A member may be the only one of a partition, which it would block. So it leaves, by an empty subscription,
        // even while its last jobs are still in progress.
        if is_unused && self.joined_at.take().is_some() {
            self.consumer.subscribe([""; 0]);
        }
        !is_unused || !self.held.is_empty()
    }
}
