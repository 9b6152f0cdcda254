//! Prints records to standard output: where reading ends, and which offsets are committed.
//!
//! ```text
//! poll ─▶ print into memory ─▶ deliver to standard output ─▶ commit what was delivered ─▶ poll …
//! ```
//!
//! **Only delivered records are committed**, also after a closed pipe, Ctrl-C or an unprintable record. At the end, a
//! partition without records gets a commit of its start position, so that the next run does not miss the records that
//! arrive in between.
//!
//! A slow reader of a pipe gets only a part of a poll. The consumer seeks back to the rest, so that it polls in time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use futures_util::FutureExt;
use terminal::exit::Failure;
use terminal::stop::Stop;
use terminal::waiting;
use tokio::time::Instant;
use types::TopicPartition;
use vltava_client::{CommitError, CommittedOffset, Consumer, ConsumerRecord};

use super::delivery::{self, Batch, Delivered, Delivery};
use super::open_transactions;

/// How long one poll waits.
pub(super) const POLL: Duration = Duration::from_millis(200);
/// A member that has no partitions for this long assumes that the other members have them all.
const WITHOUT_PARTITIONS: Duration = Duration::from_secs(10);
/// After this time, a slow reader gets no further record of a poll, because a rebalance waits for the next poll.
const MAX_DELIVERY_TIME: Duration = Duration::from_secs(5);

/// How a member of a group commits.
#[derive(Clone, Copy)]
pub(super) struct Commits {
    pub(super) delivery: Delivery,
    /// The consumer's `max.poll.interval.ms`.
    pub(super) max_poll_interval: Duration,
}

/// Where reading ends.
#[derive(Clone, Debug, Default)]
pub struct Ends {
    /// After this many records.
    pub count: Option<u64>,
    /// Before these offsets; a partition that is not here has no end.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// At the ends that partitions have when they are first read.
    pub at_present_end: bool,
    /// Records with other timestamps are left out, and end nothing.
    pub times_ms: Option<std::ops::Range<i64>>,
    /// When no record has arrived for this long.
    pub idle: Option<Duration>,
    /// How long to wait for an open transaction before the end. Without it, a `read_committed` consumer ends at one.
    pub transaction_timeout: Option<Duration>,
}

/// The result of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Records that were printed.
    pub printed: u64,
    /// The idle timeout has expired.
    pub idle: bool,
    /// Standard output was closed by its reader, or took nothing more after Ctrl-C.
    pub unread: bool,
    /// Ctrl-C has ended it.
    pub(super) is_interrupted: bool,
}

/// Reads and prints for Kafka's console consumer, until one of the ends or Ctrl-C.
pub async fn run(
    consumer: Consumer,
    ends: Ends,
    commits: bool,
    mut print: impl AsyncFnMut(&ConsumerRecord, &mut Vec<u8>) -> Result<(), Failure>,
) -> Result<Outcome, Failure> {
    // A program may read the output of Kafka's tool only after the tool has ended, so the tool never waits for a reader.
    let commits = commits.then_some(Commits { delivery: Delivery::Written, max_poll_interval: Duration::MAX });
    let print = async |record: &ConsumerRecord, output: &mut Vec<u8>| print(record, output).await.map(|()| true);
    run_selected(consumer, ends, commits, print).await
}

/// Like [`run`]. `print` returns false for a record that it leaves out, which does not count.
/// With `commits`, the offsets of the records that are delivered in this way are committed to the consumer's group.
pub(super) async fn run_selected(
    mut consumer: Consumer,
    mut ends: Ends,
    commits: Option<Commits>,
    mut print: impl AsyncFnMut(&ConsumerRecord, &mut Vec<u8>) -> Result<bool, Failure>,
) -> Result<Outcome, Failure> {
    let mut silence = Silence::default();
    // Whether this member has had no partitions for `WITHOUT_PARTITIONS`.
    let mut is_unassigned = false;
    let mut outcome = Outcome { printed: 0, idle: false, unread: false, is_interrupted: false };
    let mut last_printed_at = Instant::now();
    // The partitions from which a poll has returned records. Their positions may be beyond the last printed record, so
    // `commit_positions` leaves them out.
    let mut touched = BTreeSet::new();
    // `stop.asked()` completes on a stop signal. `stop.finish` gives work a grace period after one, and returns `None`
    // if that is not enough.
    let mut stop = Stop::new()?;
    let mut last_assigned_at = Instant::now();
    let mut last_advanced_at = Instant::now();
    // The offsets of printed records whose commit is still due.
    let mut uncommitted: BTreeMap<TopicPartition, CommittedOffset> = BTreeMap::new();

    let result = loop {
        let next = async {
            if ends.at_present_end {
                look_for_ends(&consumer, &mut ends).await?;
            }
            if let Some(timeout) = ends.transaction_timeout {
                let unread = ends.unread(&consumer);
                open_transactions::check_stall(consumer.admin(), unread, last_advanced_at.elapsed(), timeout).await?;
            }
            Ok::<_, Failure>(consumer.poll(POLL).await?)
        };
        let records = tokio::select! {
            biased;
            () = stop.asked() => {
                outcome.is_interrupted = true;
                break Ok(());
            }
            records = next => records,
        };

        // The consumer handles retriable errors internally, so this one is final.
        let records = match records {
            Ok(records) => records,
            Err(failure) => break Err(failure),
        };

        silence.after_poll(&consumer, records.is_empty());
        touched.extend(records.partitions());

        let mut batch = Batch::default();
        let mut printed = Vec::new();
        let mut result = Ok(());
        for record in records.iter().filter(|record| !ends.is_beyond(record)) {
            if ends.count.is_some_and(|count| outcome.printed + printed.len() as u64 >= count) {
                break;
            }

            // Printing waits only to fetch a schema.
            let is_printed = tokio::select! {
                biased;
                result = print(record, &mut batch.text) => result,
                () = stop.asked() => {
                    outcome.is_interrupted = true;
                    break;
                }
            };
            match is_printed {
                Ok(true) => {
                    batch.end_record();
                    printed.push(record);
                }
                Ok(false) => {}
                Err(failure) => {
                    result = Err(failure);
                    break;
                }
            }
        }

        let polled = Polled { records: records.iter().as_slice(), printed: &printed };
        let delivered = match polled.deliver(batch, &mut consumer, commits, &mut uncommitted, &mut stop).await {
            Ok(delivered) => delivered,
            Err(failure) => break Err(failure),
        };
        outcome.printed += delivered.count as u64;
        outcome.unread = delivered.has_reader_left;
        if delivered.count < printed.len() {
            outcome.is_interrupted |= stop.asked().now_or_never().is_some();
            // The reader has not come to an unprintable record yet. A later poll returns that record again.
            result = Ok(());
        }
        if delivered.count > 0 {
            last_printed_at = Instant::now();
        }
        let assigned = consumer.assignment();
        if assigned.is_empty() || records.iter().any(|record| !ends.is_after_end(record)) {
            last_advanced_at = Instant::now();
        }

        // The records before a failed one are written and committed by now.
        if result.is_err() || outcome.unread || outcome.is_interrupted {
            break result;
        }
        if ends.idle.is_some_and(|idle| last_printed_at.elapsed() >= idle) {
            outcome.idle = true;
            break Ok(());
        }
        if ends.are_reached(&consumer, &assigned, outcome.printed) {
            break Ok(());
        }

        // The time without partitions counts only for a member that has joined its group.
        if !assigned.is_empty() || !is_member(&consumer) {
            last_assigned_at = Instant::now();
        }
        let was_unassigned = std::mem::replace(&mut is_unassigned, last_assigned_at.elapsed() >= WITHOUT_PARTITIONS);
        if is_unassigned && !was_unassigned {
            terminal::warn("no partitions are assigned to this consumer: other members of the group have them");
        }
        // Without partitions, `are_reached` would never find the ends.
        if is_unassigned && ends.at_present_end {
            break Ok(());
        }
    };

    let commits_positions = commits.is_some() && result.is_ok();
    let ended = async {
        let kept =
            if commits_positions { commit_positions(&mut consumer, &touched, uncommitted).await } else { Ok(()) };
        let closed = consumer.close().await;
        kept.and(closed.map_err(Failure::from))
    };
    // A stop signal may cut the last commit and the close short, which is not reported as a failure.
    let ended = stop.finish(ended).await.unwrap_or(Ok(()));
    result.and(ended).map(|()| outcome)
}

/// The records of one poll.
struct Polled<'a> {
    records: &'a [ConsumerRecord],
    printed: &'a [&'a ConsumerRecord],
}

impl Polled<'_> {
    /// Writes the printed records, and commits them as they are delivered. The next poll returns the others again.
    async fn deliver(
        &self,
        batch: Batch,
        consumer: &mut Consumer,
        commits: Option<Commits>,
        uncommitted: &mut BTreeMap<TopicPartition, CommittedOffset>,
        stop: &mut Stop,
    ) -> Result<Delivered, Failure> {
        let Some(Commits { delivery, max_poll_interval }) = commits else {
            return Ok(batch.deliver(Delivery::Written)?.wait(stop).await?);
        };
        let poll_interval = max_poll_interval / 3;
        let mut writing = batch.deliver(delivery)?;
        let mut polled_at = Instant::now();
        let mut is_cut_short = false;
        let mut count = 0;
        loop {
            let delivered = writing.wait(stop).await?;
            for record in &self.printed[count..delivered.count] {
                // The epoch lets the next consumer detect a truncated log or a deposed leader.
                let next =
                    CommittedOffset { leader_epoch: record.leader_epoch, ..CommittedOffset::new(record.offset + 1) };
                uncommitted.insert(record.partition.clone(), next);
            }
            count = delivered.count;
            commit(consumer, uncommitted, stop).await?;
            if !delivered.is_pending {
                if is_cut_short {
                    seek_back(consumer, self.records, &self.printed[..count])?;
                }
                return Ok(delivered);
            }

            if polled_at.elapsed() >= poll_interval.min(MAX_DELIVERY_TIME) {
                writing.cut_short();
                is_cut_short = true;
            }
            // This poll keeps the membership. It comes late, because a rebalance in it gives the pending record to
            // another member too.
            if polled_at.elapsed() >= poll_interval {
                let later = consumer.poll(POLL).await?;
                seek_back(consumer, later.iter().as_slice(), &[])?;
                polled_at = Instant::now();
            }
        }
    }
}

/// Moves each assigned partition of `polled` to its first record that is not in `delivered`.
fn seek_back(consumer: &mut Consumer, polled: &[ConsumerRecord], delivered: &[&ConsumerRecord]) -> Result<(), Failure> {
    let mut offsets = BTreeMap::new();
    for record in polled {
        offsets.entry(&record.partition).or_insert(record.offset);
    }
    offsets.extend(delivered.iter().map(|record| (&record.partition, record.offset + 1)));
    let assigned = consumer.assignment();
    for (partition, offset) in offsets.into_iter().filter(|(partition, _)| assigned.contains(*partition)) {
        consumer.seek(partition, offset)?;
    }
    Ok(())
}

/// Commits the offsets, and removes those that need no further attempt.
async fn commit(
    consumer: &mut Consumer,
    uncommitted: &mut BTreeMap<TopicPartition, CommittedOffset>,
    stop: &mut Stop,
) -> Result<(), Failure> {
    let assigned = consumer.assignment();
    // A partition that a rebalance has moved is no longer this member's to commit.
    uncommitted.retain(|partition, _| assigned.contains(partition));
    if uncommitted.is_empty() {
        return Ok(());
    }
    match stop.finish(consumer.commit_offsets(uncommitted.clone())).await {
        Some(Ok(())) => uncommitted.clear(),
        // Do not retry, because that could undo what another member has committed since.
        Some(Err(CommitError::Fenced(_))) => {
            terminal::warn(
                "this consumer is no longer a member of the group: the last printed records will be read again",
            );
            uncommitted.clear();
        }
        // The next poll shows which partitions this member keeps, and those are committed then. Other members print the
        // rest again.
        Some(Err(CommitError::Rebalancing)) => {}
        Some(Err(error)) => return Err(error.into()),
        None => {
            return Err(Failure::new(
                "the offsets of the last printed records were not committed: the cluster did not respond",
            ));
        }
    }
    Ok(())
}

/// Notices that the cluster has stopped responding. Even the fetches of an idle partition get responses.
#[derive(Default)]
struct Silence {
    /// The client's count of responses at the last poll.
    responses: u64,
    /// The time of the empty polls since the last response.
    waited: Duration,
}

impl Silence {
    /// Warns when the polls have brought neither records nor any response for `waiting::SILENCE`.
    fn after_poll(&mut self, consumer: &Consumer, is_empty: bool) {
        let responses = consumer.admin().traffic().responses.value();
        let is_silent = std::mem::replace(&mut self.responses, responses) == responses && is_empty;
        self.waited = if is_silent { self.waited + POLL } else { Duration::ZERO };
        if self.waited < waiting::SILENCE {
            return;
        }
        if !consumer.assignment().is_empty() {
            waiting::report_silence("the brokers do not respond to fetches");
        } else if !consumer.subscription().is_empty() {
            waiting::report_silence("the group has not assigned partitions yet; a rebalance waits for all its members");
        }
    }
}

/// Whether this consumer has joined its group.
fn is_member(consumer: &Consumer) -> bool {
    consumer.group_metadata().is_some_and(|member| member.generation_id >= 0)
}

/// Commits the start positions of the partitions without records, and the offsets whose commit has failed before.
/// `touched` are the partitions that had records.
async fn commit_positions(
    consumer: &mut Consumer,
    touched: &BTreeSet<TopicPartition>,
    uncommitted: BTreeMap<TopicPartition, CommittedOffset>,
) -> Result<(), Failure> {
    let mut offsets = consumer.positions();
    offsets.retain(|partition, _| !touched.contains(partition));
    offsets.extend(uncommitted);
    if !offsets.is_empty() {
        consumer.commit_offsets(offsets).await?;
    }
    Ok(())
}

/// Adds to `ends` the current end offset of each assigned partition that has no end yet.
pub(super) async fn look_for_ends(consumer: &Consumer, ends: &mut Ends) -> Result<(), Failure> {
    let new: Vec<TopicPartition> =
        consumer.assignment().into_iter().filter(|partition| !ends.offsets.contains_key(partition)).collect();
    if !new.is_empty() {
        let offsets = ends.look_up(consumer, new).await?;
        ends.offsets.extend(offsets);
    }
    Ok(())
}

impl Ends {
    /// The offsets at which these partitions end now.
    pub(super) async fn look_up(
        &self,
        consumer: &Consumer,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        match self.transaction_timeout {
            Some(_) => open_transactions::high_watermarks(consumer.admin(), partitions).await,
            None => Ok(consumer.end_offsets(partitions).await?),
        }
    }

    /// The offsets from the position to the end, for each partition that has not reached it.
    fn unread(&self, consumer: &Consumer) -> BTreeMap<TopicPartition, std::ops::Range<i64>> {
        let ranges = consumer.positions().into_iter().filter_map(|(partition, position)| {
            let range = position.offset..*self.offsets.get(&partition)?;
            (!range.is_empty()).then_some((partition, range))
        });
        ranges.collect()
    }

    fn is_after_end(&self, record: &ConsumerRecord) -> bool {
        self.offsets.get(&record.partition).is_some_and(|end| record.offset >= *end)
    }

    /// Whether a record is outside the requested offsets or times, and so is not printed.
    fn is_beyond(&self, record: &ConsumerRecord) -> bool {
        self.is_after_end(record) || self.times_ms.as_ref().is_some_and(|times| !times.contains(&record.timestamp_ms))
    }

    /// Whether the count is reached, or every assigned partition is at its end. A partition without an end never is.
    fn are_reached(&self, consumer: &Consumer, assigned: &BTreeSet<TopicPartition>, printed: u64) -> bool {
        if self.count.is_some_and(|count| printed >= count) {
            return true;
        }
        if self.offsets.is_empty() {
            return false;
        }
        let positions = consumer.positions();
        !assigned.is_empty()
            && assigned.iter().all(|partition| {
                let position = positions.get(partition).map(|position| position.offset);
                self.offsets.get(partition).zip(position).is_some_and(|(end, position)| position >= *end)
            })
    }
}

/// Writes all bytes. Returns false if the reader has closed the pipe. A full pipe blocks another thread, without
/// holding the lock of standard output, so heartbeats continue and Ctrl-C still works.
pub async fn write(bytes: Vec<u8>) -> io::Result<bool> {
    if bytes.is_empty() {
        return Ok(true);
    }
    let mut out = io::PipeWriter::from(io::stdout().as_fd().try_clone_to_owned()?);
    tokio::task::spawn_blocking(move || delivery::write_all(&mut out, &bytes)).await?
}
