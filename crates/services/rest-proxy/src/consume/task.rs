//! The task of an instance. It runs one request at a time, and polls between requests, so that it follows rebalances.
//! While a response is unconfirmed it does not, so a rebalance waits for the caller.
//!
//! An instance is a consumer of API v2. A response with records has a number, its cursor, and is unconfirmed until a
//! later request shows that the caller has it. That evidence is the request's `Arrival`: its time and its cursor. The
//! ledger holds the polled and the unconfirmed records, which no commit may pass.

mod commit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http_server::{Operation, Outcome, Resource, Tracker};
use parking_lot::Mutex;
use runtime::Random;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use vltava_client::{
    Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, GroupProtocol, OffsetSpec, TopicPartition,
};

use self::commit::Commit;
use super::ledger::{Ledger, Listener, Offsets};
use super::sent::{Arrival, LastResponse, Sent};
use crate::callers::Who;
use crate::error::{Code, Error, Result};
use crate::format::Printer;
use crate::prefetch::{Prefetch, detached, memory, payload, unread};
use crate::schemas::Schemas;
use crate::shared::Shared;

/// How long a read that has records waits for those of other partitions.
const LINGER: Duration = Duration::from_millis(20);
/// Some load balancers reset every connection. Their callers would never advance, so this many in a row are an error.
const MAX_RESETS: u32 = 3;
const RESET_REMEDY: &str = "If a load balancer resets every connection, make it keep them (for HAProxy: `http-reuse \
    always` and `option abortonclose`), or pass the header Vltava-Cursor back as `?cursor=`";
/// How long an automatic commit may delay requests. It continues in the background.
const AUTO_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an idle instance waits for a fetch in flight before it looks at its group.
const FETCH_TIMEOUT: Duration = Duration::from_millis(100);
/// The least time that a read waits for records which were dropped. Reads that are shorter than a fetch would never get them.
const REFETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The part of `max.poll.interval.ms` for which a rebalance may wait for the confirmation of a response.
const REBALANCE_DELAY_FRACTION: f64 = 0.9;
const ERROR_PAUSE: Duration = Duration::from_millis(200);
const MEMBER_ID_TIMEOUT: Duration = Duration::from_secs(1);

/// The DELETE that has closed an instance.
#[derive(Default)]
pub(super) struct Deletion {
    pub(super) arrival: Option<Arrival>,
    /// Why confirmed records have not been committed.
    pub(super) failure: Option<Error>,
}

pub(super) enum Command {
    /// The result is `None` if a newer read has taken this one's place.
    Read(Read, oneshot::Sender<Result<Option<Page>>>),
    /// The result is the body of the response, if it has one.
    Change(Action, oneshot::Sender<Result<Option<Value>>>),
}

pub(super) struct Read {
    pub(super) who: Who,
    pub(super) timeout: Duration,
    pub(super) min_bytes: usize,
    pub(super) max_bytes: usize,
    /// The limit of a forwarding proxy.
    pub(super) max_page_bytes: usize,
    pub(super) schemas: Option<Arc<Schemas>>,
    pub(super) is_forwarded: bool,
    pub(super) arrival: Arrival,
    /// Cancelled by the next read. The caller has probably given up on this one, behind a load balancer that still waits.
    pub(super) superseded: CancellationToken,
}

pub(super) enum Action {
    /// The request has named neither topics nor a pattern, and changes nothing.
    Nothing,
    Subscribe(Mode, Arrival),
    Subscription,
    Assignment,
    Commit(Offsets),
    CommitReceived(Arrival),
    Committed(Vec<TopicPartition>),
    Seek(BTreeMap<TopicPartition, Target>),
    /// An empty set stands for all assigned partitions.
    SeekAll(BTreeSet<TopicPartition>, OffsetSpec),
}

pub(super) enum Target {
    Offset(i64),
    Lookup(OffsetSpec),
}

/// What an instance reads.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Mode {
    Nothing,
    Topics(Vec<String>),
    Pattern(String),
    Partitions(BTreeSet<TopicPartition>),
}

/// The response to a read.
pub(super) struct Page {
    pub(super) body: Bytes,
    /// The cursor of a response with records.
    pub(super) cursor: Option<u64>,
    /// Makes the HTTP server report whether the response was delivered. It is present if this proxy writes the records
    /// to a caller that uses no cursors.
    pub(super) tracker: Option<Tracker>,
}

pub(super) struct Task {
    shared: Arc<Shared>,
    consumer: Consumer,
    printer: Printer,
    mode: Mode,
    ledger: Arc<Mutex<Ledger>>,
    last_response: LastResponse,
    deletion: Arc<Mutex<Deletion>>,
    /// The cursor of the last response with records. It starts at a random number, so that another instance's cursor
    /// confirms nothing.
    cursor: u64,
    requires_cursor: bool,
    /// Charges the buffered records to the memory budget, and drops them when they are too old or too many.
    prefetch: Prefetch,
    /// Whether a newer read has replaced the last one. The next may be replaced too, so it does not wait for more records.
    was_superseded: bool,
    /// How many responses in a row were sent again after a reset connection.
    resets: u32,
    /// An error of a poll that no read has returned yet.
    failure: Option<ConsumerError>,
    /// `None` without automatic commits.
    commit_interval: Option<Duration>,
    /// The offsets of the last automatic commit.
    committed: Offsets,
    closing: CancellationToken,
}

impl Task {
    pub(super) fn new(
        shared: Arc<Shared>,
        mut config: ConsumerConfig,
        printer: Printer,
        last_response: LastResponse,
        deletion: Arc<Mutex<Deletion>>,
        closing: CancellationToken,
    ) -> Result<Task> {
        // The task makes the automatic commits, because the consumer would also commit records that the caller lacks.
        let commits = std::mem::take(&mut config.auto_commit);
        // The lower bound keeps an interval of 0 from occupying the loop in `run`.
        let commit_interval = commits.then_some(config.auto_commit_interval.max(LINGER));
        let mut consumer = Consumer::new(config).map_err(|error| Code::InvalidConsumerConfig.with(error))?;
        let ledger = Arc::<Mutex<Ledger>>::default();
        consumer.on_rebalance(Listener { ledger: ledger.clone(), commits });
        Ok(Task {
            prefetch: Prefetch::new(shared.budget.clone(), &mut consumer),
            requires_cursor: shared.config.requires_cursor,
            shared,
            consumer,
            printer,
            mode: Mode::Nothing,
            ledger,
            last_response,
            deletion,
            // JavaScript's numbers have 53 bits. Starting with at most 52 leaves room to count.
            cursor: Random::system().next_u64() >> 12,
            was_superseded: false,
            resets: 0,
            failure: None,
            commit_interval,
            committed: Offsets::new(),
            closing,
        })
    }

    /// Serves requests until the instance is deleted or has expired, and leaves the group.
    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let closing = self.closing.clone();
        let mut expiry = Instant::now() + self.shared.config.instance_timeout;
        let mut next_commit = Instant::now();

        loop {
            self.prefetch.charge_or_drop(&mut self.consumer, &mut self.ledger.lock().buffer);
            let prefetch_expired = self.prefetch.expired();
            let commits = self.commit_interval.is_some();
            tokio::select! {
                biased;
                () = closing.cancelled() => break,
                () = sleep_until(next_commit), if commits => {
                    self.auto_commit(AUTO_COMMIT_TIMEOUT).await;
                    next_commit = Instant::now() + self.commit_interval.unwrap_or_default();
                }
                Some(command) = commands.recv() => {
                    self.serve(command).await;
                    expiry = Instant::now() + self.shared.config.instance_timeout;
                }
                () = sleep_until(expiry) => break,
                // The next round drops the buffered records.
                () = prefetch_expired => {}
                () = self.follow_group() => {}
            }
        }

        // This fails the waiting requests. After a DELETE, its request waits for the result of the last commit.
        drop(commands);
        let delete_arrival = self.deletion.lock().arrival.take();
        if let Some(arrival) = delete_arrival {
            let failure = Box::pin(self.confirm_before_leaving(arrival)).await.err();
            self.deletion.lock().failure = failure;
        }

        self.until_member_id().await;
        if let Err(error) = self.consumer.close().await {
            tracing::debug!(%error, "a consumer instance has not closed cleanly");
        }
    }

    /// Runs one command and sends its result. A caller that has left gets no result.
    async fn serve(&mut self, command: Command) {
        match command {
            Command::Read(_, reply) if reply.is_closed() => {}
            Command::Read(read, mut reply) => {
                let page = self.read(&read, &mut reply).await;
                self.was_superseded = matches!(page, Ok(None));
                // The caller is still reading, so the buffered records are kept longer.
                self.prefetch.renew();
                // The caller left before it got a page with records, so the next read must return them again.
                if let Err(Ok(Some(Page { cursor: Some(_), .. }))) = reply.send(page)
                    && let Some(sent) = self.last_response.lock().as_ref()
                {
                    sent.delivery.report(Outcome::Lost);
                }
            }
            // The box keeps this large future out of the task's own.
            Command::Change(action, reply) => drop(reply.send(Box::pin(self.change(action)).await)),
        }
    }

    /// Polls with all partitions paused. A new partition is not paused yet, so it can add one poll to the buffer.
    async fn follow_group(&mut self) {
        // A fetch in flight is received first. A poll would buffer its response without returning, and so without a
        // charge to the memory budget.
        let poll_timeout = match timeout(FETCH_TIMEOUT, self.consumer.receive_fetch()).await {
            // A response was buffered, and `run` charges it.
            Ok(true) => return,
            // No fetch is in flight, so the poll can last until `run` cancels it.
            Ok(false) => Duration::from_hours(1),
            // The fetch is still in flight, so the poll only looks at the group.
            Err(_) => Duration::ZERO,
        };
        if let Mode::Nothing = self.mode {
            return sleep(poll_timeout).await;
        }
        // A rebalance would hand the records of an unconfirmed response to another member, so it waits for the caller.
        let sent_at = self.last_response.lock().as_ref().map(|sent| sent.at);
        let sent_at = sent_at.filter(|_| !self.ledger.lock().unconfirmed.is_empty());
        let max_delay = self.shared.config.consumer.max_poll_interval.mul_f64(REBALANCE_DELAY_FRACTION);
        let delay = sent_at.map_or(Duration::ZERO, |at| max_delay.saturating_sub(at.elapsed()));
        if !delay.is_zero() {
            return sleep(delay.min(poll_timeout)).await;
        }
        self.pause();
        if self.poll(poll_timeout).await.is_none() {
            sleep(ERROR_PAUSE).await;
        }
    }

    /// Pauses all partitions, so that a poll follows the group without returning records.
    fn pause(&mut self) {
        let assignment = Vec::from_iter(self.consumer.assignment());
        // It fails only for partitions that are not assigned.
        let _ = self.consumer.pause(&assignment);
    }

    /// Adds one poll to the buffer, and returns the memory that it takes. It is cancel safe.
    /// After an error it returns `None`, and keeps the error in `failure` for a read.
    async fn poll(&mut self, timeout: Duration) -> Option<usize> {
        match self.consumer.poll(timeout).await {
            Ok(records) => {
                let bytes = records.iter().map(memory).sum();
                // `detached` copies a record out of its fetch response, which it would otherwise keep allocated as a
                // whole.
                self.ledger.lock().buffer.extend(records.into_iter().map(detached));
                Some(bytes)
            }
            Err(error) => {
                self.failure = Some(error);
                None
            }
        }
    }

    /// Rejects a request without a cursor if cursors are required. Once a caller has sent one, it relies on them.
    fn check_cursor(&mut self, arrival: Arrival) -> Result<()> {
        self.requires_cursor |= arrival.cursor.is_some();
        match self.requires_cursor && arrival.cursor.is_none() {
            true => Err(Code::Invalid.with(
                "this instance needs the query parameter `cursor`, because it has been given one or because of \
                 read.cursor.required. Send the header Vltava-Cursor of the last read that arrived, or cursor=0 at first",
            )),
            false => Ok(()),
        }
    }

    /// Confirms the last response, or goes back to its first records.
    async fn confirm(&mut self, arrival: Arrival) -> Result<()> {
        let Some(outcome) = self.last_response.lock().as_ref().map(|sent| sent.outcome(arrival)) else { return Ok(()) };
        let outcome = outcome.await;
        *self.last_response.lock() = None;
        // A client that dies before it reads a response resets its connection, and so does a load balancer that has
        // read it. A repetition is the lesser harm. `planted` is a deliberate bug that only tests turn on.
        let is_reset = outcome == Outcome::Reset
            && self.shared.config.redelivers_after_reset
            && !types::canary::planted("proxy-confirms-after-reset");
        self.resets = if is_reset { self.resets + 1 } else { 0 };
        if outcome == Outcome::Lost || is_reset {
            self.shared.monitor.counters.lost.add(1);
            let offsets = self.ledger.lock().rewind();
            self.seek(offsets)?;
        } else {
            self.ledger.lock().unconfirmed.clear();
        }
        if self.resets == MAX_RESETS {
            self.resets = 0;
            let message = format!(
                "the connections of the last {MAX_RESETS} reads were reset, so the next read returns their records again. \
                 {RESET_REMEDY}"
            );
            tracing::warn!("{message}");
            return Err(Code::Retriable.with(message));
        }
        Ok(())
    }

    /// Confirms the last response before the instance gives up partitions, and commits it if commits are automatic.
    async fn confirm_before_leaving(&mut self, arrival: Arrival) -> Result<()> {
        // Without evidence, the last response stays unconfirmed and is not committed.
        let has_evidence = arrival.cursor.is_some() || !self.requires_cursor;
        if has_evidence && self.last_response.lock().as_ref().is_some_and(|sent| sent.may_be_confirmed_by(arrival)) {
            // After an error the records stay uncommitted, and are delivered again.
            let _ = self.confirm(arrival).await;
            // A job that reads once and leaves never reaches `MAX_RESETS`.
            if self.resets > 0 {
                tracing::warn!(
                    "the connection of an instance's last read was reset, so its records are delivered again. \
                     {RESET_REMEDY}"
                );
            }
        }
        if self.commit_interval.is_some() { self.last_commit().await } else { Ok(()) }
    }

    /// Moves the consumer to these offsets. It drops the buffered records and a pending error of those partitions,
    /// which belong to the old positions.
    fn seek(&mut self, offsets: BTreeMap<TopicPartition, i64>) -> Result<()> {
        self.ledger.lock().seek(&offsets);
        self.failure.take_if(|error| error.partition().is_some_and(|partition| offsets.contains_key(partition)));
        Ok(offsets.iter().try_for_each(|(partition, offset)| self.consumer.seek(partition, *offset))?)
    }

    /// Confirms the previous response, waits for records and prints a page, which is their JSON body. `None` if a newer
    /// read has replaced this one. `reply` only shows whether the caller has left.
    async fn read(&mut self, read: &Read, reply: &mut oneshot::Sender<Result<Option<Page>>>) -> Result<Option<Page>> {
        self.check_cursor(read.arrival)?;
        if read.superseded.is_cancelled() {
            return Ok(None);
        }

        self.confirm(read.arrival).await?;
        if let Mode::Nothing = self.mode {
            return Err(Code::IllegalState.with("the instance has no subscription and no assignment"));
        }

        if !self.ledger.lock().buffer.is_empty() {
            // A caller that is served from the buffer alone must not hold up a rebalance, so the consumer is polled
            // once without waiting. The pause keeps that poll from adding records.
            self.pause();
            self.poll(Duration::ZERO).now_or_never();
        }

        // A registry client with the request's credentials replaces the earlier one.
        self.printer.schemas = read.schemas.clone().or(self.printer.schemas.take());
        let closing = self.closing.clone();
        let start = Instant::now();
        loop {
            // A partition is lost when the instance has been removed from its group. After a rejoin, the consumer
            // starts at the committed offset, so `resume_lost` skips what the caller has already received. Its result
            // says whether records are delivered again all the same, which matters only to a commit.
            self.resume_lost().await?;
            self.consumer.resume(&Vec::from_iter(self.consumer.assignment()))?;
            tokio::select! {
                biased;
                () = reply.closed() => return Err(Code::TooSlow.with("the caller has left")),
                () = closing.cancelled() => return Err(super::not_found()),
                () = read.superseded.cancelled() => return Ok(None),
                () = self.fill_buffer(read, start) => {}
            }
            // `can_resume` is true if the instance has lost partitions and rejoined during the wait.
            if !self.ledger.lock().can_resume() {
                break;
            }
        }

        // Buffered records go first. The error waits for a read that has none.
        if self.ledger.lock().buffer.is_empty()
            && let Some(error) = self.failure.take()
        {
            if error.is_fatal() {
                // Subscribing again lets a later read succeed, for example after an ACL is added.
                self.subscribe(self.mode.clone()).await?;
            }
            return Err(error.into());
        }

        // The buffer leaves the ledger, because its lock cannot be held while `print` waits for a schema.
        let mut buffer = std::mem::take(&mut self.ledger.lock().buffer);
        let printed = self.print(read, buffer.make_contiguous()).await;
        self.ledger.lock().buffer = buffer;
        if read.superseded.is_cancelled() {
            return Ok(None);
        }

        // The printed records become the unconfirmed ones. An error is returned only after the buffer is trimmed.
        let count = printed.as_ref().map_or(0, |(_, count)| *count);
        self.ledger.lock().hand_out(count);
        self.trim_buffer();

        let mut page = Page { body: printed?.0, cursor: None, tracker: None };
        if count > 0 {
            self.cursor += 1;
            // `Sent` remembers the response until the next request confirms it.
            let sent = Sent::new(self.cursor, read.is_forwarded);
            page.cursor = Some(self.cursor);
            // A cursor makes the tracker needless, and a forwarding proxy tracks its own connection.
            page.tracker = (!read.is_forwarded && !self.requires_cursor).then(|| sent.delivery.tracker());
            *self.last_response.lock() = Some(sent);
            self.shared.monitor.counters.read.add(count);
        }
        Ok(Some(page))
    }

    /// The size at which a response takes no more records, by the budgets of this proxy and of a forwarding one.
    fn page_bytes(&self, read: &Read) -> usize {
        self.shared.budget.page_bytes().min(read.max_page_bytes)
    }

    /// Polls until the buffer has a page, the read's time is up, or a poll fails. With `min_bytes` buffered, it only
    /// continues while more records keep coming.
    async fn fill_buffer(&mut self, read: &Read, start: Instant) {
        // `first_timeout` applies while the buffer is empty.
        let first_timeout = if self.prefetch.has_dropped() { read.timeout.max(REFETCH_TIMEOUT) } else { read.timeout };
        let max_bytes = read.max_bytes.min(self.page_bytes(read));
        let mut bytes: usize = self.ledger.lock().buffer.iter().map(memory).sum();
        let mut charge = self.shared.budget.reader_charge();
        while bytes < max_bytes && self.failure.is_none() {
            // A rebalance may have emptied the buffer.
            let has_records = !self.ledger.lock().buffer.is_empty();
            let left = if has_records { read.timeout } else { first_timeout }.saturating_sub(start.elapsed());
            if left.is_zero() || (has_records && self.was_superseded) {
                break;
            }
            let has_enough = has_records && bytes >= read.min_bytes;
            match self.poll(if has_enough { left.min(LINGER) } else { left }).await {
                Some(added @ 1..) if charge.grow(added).is_ok() => bytes += added,
                // The poll was empty or has failed, or the memory budget is full.
                _ => break,
            }
        }
    }

    /// Prints the first record, and then as many as the limits allow. An error ends the page, or fails an empty one.
    /// Returns the JSON array and the number of records in it.
    async fn print(&mut self, read: &Read, records: &[ConsumerRecord]) -> Result<(Bytes, usize)> {
        let page_bytes = self.page_bytes(read);
        let mut charge = self.shared.budget.reader_charge();
        let mut out = vec![b'['];
        let mut payload_bytes = 0;
        let mut count = 0;

        for record in records {
            // `max_bytes` limits the keys and values, and `page_bytes` limits the printed JSON.
            payload_bytes += payload(record);
            if count > 0 && (payload_bytes > read.max_bytes || out.len() >= page_bytes) {
                break;
            }

            let start = out.len();
            // A caller can lose its permission after it has subscribed.
            let mut printed = read.who.require(Operation::Read, Resource::topic(&record.partition.topic));
            if printed.is_ok() {
                printed = self.printer.print(record, &mut out).await.and_then(|()| charge.grow(out.len() - start));
            }
            match printed {
                // The printer leaves the object open.
                Ok(()) => out.extend_from_slice(b"},"),
                Err(error) if count == 0 && error.is(Code::Undecodable) => return Err(with_remedy(record, &error)),
                Err(error) if count == 0 => return Err(error),
                Err(_) => {
                    out.truncate(start);
                    break;
                }
            }
            count += 1;
        }

        out.pop_if(|last| *last == b',');
        out.push(b']');
        // `hold` keeps the body charged to the memory budget until the server has written it.
        Ok((charge.hold(out), count))
    }

    /// Between requests an instance keeps about one poll.
    fn trim_buffer(&mut self) {
        let buffer = &mut self.ledger.lock().buffer;
        if buffer.len() > self.shared.config.consumer.max_poll_records {
            // This empties the buffer, and moves the consumer back so that it fetches the records again.
            unread(&mut self.consumer, buffer);
        }
        buffer.shrink_to(self.shared.config.consumer.max_poll_records);
    }

    /// Runs an action other than a read. Returns the body of the response, or `None` for 204.
    async fn change(&mut self, action: Action) -> Result<Option<Value>> {
        let name = |partition: &TopicPartition| json!({"topic": &*partition.topic, "partition": partition.partition});
        Ok(match action {
            Action::Nothing => None,
            // Subscribing again would start a rebalance, which returns to the committed offsets.
            Action::Subscribe(mode, _) if mode == self.mode && self.failure.is_none() => None,
            Action::Subscribe(mode, arrival) => {
                let committed = self.confirm_before_leaving(arrival).await;
                self.subscribe(mode).await?;
                // Only unsubscribing reports a failed commit. An error for a new subscription would suggest that the
                // subscription has failed.
                if self.mode == Mode::Nothing {
                    committed?;
                }
                None
            }
            Action::Seek(targets) => self.seek_to(targets).await.map(|()| None)?,
            Action::SeekAll(partitions, spec) => {
                let partitions = if partitions.is_empty() { self.consumer.assignment() } else { partitions };
                self.seek_to(partitions.into_iter().map(|partition| (partition, Target::Lookup(spec))).collect())
                    .await
                    .map(|()| None)?
            }
            Action::Subscription => Some(json!({"topics": self.consumer.subscription()})),
            Action::Assignment => {
                Some(json!({"partitions": Vec::from_iter(self.consumer.assignment().iter().map(name))}))
            }
            Action::Commit(offsets) => self.commit(Commit::Given(offsets)).await.map(|()| Some(json!([])))?,
            Action::CommitReceived(arrival) => {
                self.check_cursor(arrival)?;
                // A request that cannot confirm the last response leaves it open: it may still be on its way, and the
                // next read decides.
                if self.last_response.lock().as_ref().is_some_and(|sent| sent.may_be_confirmed_by(arrival)) {
                    self.confirm(arrival).await?;
                }
                self.commit(Commit::Confirmed).await?;
                Some(json!([]))
            }
            Action::Committed(partitions) => {
                let admin = self.consumer.admin().clone();
                let group = self.consumer.group_metadata().map(|metadata| metadata.group_id).unwrap_or_default();
                let committed = admin.list_group_offsets(&group, Some(&partitions)).await?;
                let committed = committed.into_iter().map(|(partition, offset)| Ok((partition, offset?)));
                let committed = committed.collect::<Result<BTreeMap<_, _>>>()?;
                // Partitions without a committed offset are left out.
                let entries = partitions.iter().filter_map(|partition| {
                    let found = committed.get(partition)?.as_ref()?;
                    Some(crate::json::merged(
                        name(partition),
                        json!({"offset": found.offset, "metadata": found.metadata}),
                    ))
                });
                Some(json!({"offsets": Vec::from_iter(entries)}))
            }
        })
    }

    /// Waits briefly for the member id before the consumer leaves its group. A consumer that abandons its first
    /// JoinGroup never learns that id and cannot leave. The group would wait for it until the session timeout.
    async fn until_member_id(&mut self) {
        let deadline = Instant::now() + MEMBER_ID_TIMEOUT;
        let is_classic = self.shared.config.consumer.group_protocol == GroupProtocol::Classic;
        while is_classic
            && !self.consumer.subscription().is_empty()
            && self.consumer.group_metadata().is_some_and(|member| member.member_id.is_empty())
            && Instant::now() < deadline
        {
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Replaces the subscription or the assignment, or ends it with `Mode::Nothing`.
    async fn subscribe(&mut self, mode: Mode) -> Result<()> {
        self.until_member_id().await;
        let is_other_kind = std::mem::discriminant(&mode) != std::mem::discriminant(&self.mode);
        match (&self.mode, &mode) {
            (_, Mode::Nothing) => {
                self.mode = Mode::Nothing;
                // The instance has left in any case. A failed automatic commit only repeats records.
                if let Err(error) = self.consumer.unsubscribe().await {
                    tracing::debug!(%error, "the last commit of a subscription has failed");
                }
                *self.ledger.lock() = Ledger::default();
            }
            (Mode::Topics(_) | Mode::Pattern(_) | Mode::Partitions(_), _) if is_other_kind => {
                let text = "topics, a pattern and an assignment exclude each other: delete the subscription first";
                return Err(Code::IllegalState.with(text));
            }
            (_, Mode::Topics(topics)) => self.consumer.subscribe(topics.clone())?,
            (_, Mode::Pattern(pattern)) => {
                self.consumer.subscribe_pattern(pattern).map_err(|error| Code::Invalid.with(error))?
            }
            (_, Mode::Partitions(partitions)) => {
                self.consumer.assign(partitions.clone())?;
                self.ledger.lock().forget(|partition| !partitions.contains(partition));
            }
        }
        self.mode = mode;
        self.failure = None;
        Ok(())
    }

    /// Looks the offsets up first, so that the request has either its whole effect or none.
    async fn seek_to(&mut self, targets: BTreeMap<TopicPartition, Target>) -> Result<()> {
        let assignment = self.consumer.assignment();
        let mut offsets = BTreeMap::new();
        let mut lookups = Vec::new();
        for (partition, target) in targets {
            match target {
                _ if !assignment.contains(&partition) => {
                    return Err(Code::IllegalState.with(format_args!("{partition} is not assigned to the instance")));
                }
                Target::Offset(offset) => drop(offsets.insert(partition, offset)),
                Target::Lookup(spec) => lookups.push((partition, spec)),
            }
        }
        let admin = self.consumer.admin().clone();
        let isolation = self.shared.config.consumer.isolation_level;
        while !lookups.is_empty() {
            for (partition, listed) in admin.list_offsets(std::mem::take(&mut lookups), isolation).await {
                match listed?.offset {
                    Some(offset) => drop(offsets.insert(partition, offset)),
                    // No record is that recent, so the next round looks up the end, which always has an offset. The 0
                    // is a placeholder that limits each partition to one such round.
                    None if offsets.insert(partition.clone(), 0).is_none() => {
                        lookups.push((partition, OffsetSpec::Latest))
                    }
                    None => {}
                }
            }
        }
        self.seek(offsets)
    }
}

/// Adds to a decoding error how to skip the record. Every read fails at an undecodable record until the caller seeks
/// past it.
fn with_remedy(record: &ConsumerRecord, error: &Error) -> Error {
    let partition = &record.partition;
    let next = json!({"topic": &*partition.topic, "partition": partition.partition, "offset": record.offset + 1});
    Code::Undecodable.with(format_args!(
        "{}. An instance with the format binary can read it. To skip it, POST to this instance's /positions: {}",
        error.message,
        json!({"offsets": [next]})
    ))
}
