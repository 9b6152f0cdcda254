//! The poll loop: handles events, starts lookups and fetches, and returns records.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::error::ConsumerError;
use super::fetcher::Fetcher;
use super::position::Position;
use super::records::{ConsumerRecord, ConsumerRecords};
use super::stream::RecordStream;
use super::{Consumer, Event, IDLE_SLEEP, Subscribed};

impl Consumer {
    /// Returns up to `max.poll.records` records as soon as any are available, or none after `timeout`.
    ///
    /// Rebalances, listener calls and automatic commits happen during this call. A group member must poll at least once
    /// every `max.poll.interval.ms`, or it loses its partitions.
    ///
    /// It is cancel safe: dropping the future loses no records. After an error, polling can continue unless
    /// [`ConsumerError::is_fatal`] is true.
    pub async fn poll(&mut self, timeout: Duration) -> Result<ConsumerRecords, ConsumerError> {
        // While this guard exists, the time does not count towards `max.poll.interval.ms`.
        let _polling = self.group.as_ref().map(|group| group.shared.start_polling());
        let max_records = self.config.max_poll_records;
        // Disable the fast path of `poll_records`, so that every poll handles the events and the automatic commit.
        self.returned_records = usize::MAX;
        let mut records = Vec::new();
        let polled = std::future::poll_fn(|context| self.poll_records(context, max_records, &mut records));
        // A timeout returns no records.
        tokio::time::timeout(timeout, polled).await.unwrap_or(Ok(()))?;
        Ok(ConsumerRecords(records))
    }

    /// Returns a stream that yields one record at a time. For automatic commits, a record counts as consumed when the
    /// next one is requested.
    pub fn stream(&mut self) -> RecordStream<'_> {
        RecordStream::new(self)
    }

    /// Moves up to `max_records` records into `records`, which must be empty.
    pub(super) fn poll_records(
        &mut self,
        context: &mut Context<'_>,
        max_records: usize,
        records: &mut Vec<ConsumerRecord>,
    ) -> Poll<Result<(), ConsumerError>> {
        if matches!(self.subscribed, Subscribed::Nothing) {
            let text = "the consumer has no subscription or assignment: subscribe to topics or assign partitions first";
            return Poll::Ready(Err(ConsumerError::WrongUse(text.to_owned())));
        }

        // Fast path for streams: return buffered records without running the whole loop. Pending events and notices,
        // which are the queued changes of the group's assignment, disable it, so that a rebalance is not delayed.
        let nothing_new = self.events.is_empty() && self.notices.is_empty();
        // The whole loop also runs after every `max.poll.records` records, as it would for `poll`.
        if nothing_new && self.returned_records < self.config.max_poll_records {
            self.collect(max_records, records);
            if !records.is_empty() {
                self.returned_records += records.len();
                return Poll::Ready(Ok(()));
            }
        }

        self.drive(context);
        // `failed` is a fatal group error. It is cloned because every poll returns it until the next subscription.
        if let Some(error) = self.next_error().or_else(|| self.failed.clone()) {
            return Poll::Ready(Err(error));
        }
        self.collect(max_records, records);
        if records.is_empty() {
            // `due` means that something has changed since the fetcher last checked for partitions to fetch.
            if self.fetcher.due {
                // The response had no records to return, for example only a transaction marker. Fetch what follows.
                self.fetch();
                // Run the loop again, because the fetch may have left work, such as a reset, that no event would
                // trigger.
                context.waker().wake_by_ref();
            }
            return self.next_error().map_or(Poll::Pending, |error| Poll::Ready(Err(error)));
        }

        self.returned_records = records.len();
        // Prefetch for the drained partitions while the application processes these records.
        self.fetch();
        Poll::Ready(Ok(()))
    }

    /// Takes the next error to report to the application. It skips those of partitions that are not assigned.
    pub(super) fn next_error(&mut self) -> Option<ConsumerError> {
        self.pending_errors.take(|partition| self.states.contains_key(partition))
    }

    /// Moves buffered records into `records` and advances the positions.
    fn collect(&mut self, max_records: usize, records: &mut Vec<ConsumerRecord>) {
        if !self.fetcher.ready.is_empty() {
            // A poll usually returns about as many records as the previous one.
            records.reserve(self.last_poll_size.min(max_records));
        }

        // `ready` has one entry for each partition's part of a response. `index` moves only past the entries that must
        // stay buffered, because the others are removed.
        let mut index = 0;
        while records.len() < max_records {
            let Some(fetched) = self.fetcher.ready.get_mut(index) else { break };
            let state = self.states.get_mut(&fetched.partition);
            // An entry is usable only if it continues at the partition's position. Its `next_offset` is the offset
            // after the last record that it has returned or skipped.
            let Some(state) = state.filter(|state| state.offset() == Some(fetched.next_offset())) else {
                // The partition was revoked or a seek moved its position since the fetch. Setting `due` makes the
                // fetcher check again which partitions to fetch.
                self.fetcher.ready.remove(index);
                self.fetcher.due = true;
                continue;
            };
            // The offsets of a partition that is being revoked are being committed, so its position must not advance.
            if state.paused || self.phase.is_revoking(&fetched.partition) {
                index += 1;
                continue;
            }

            let mut is_exhausted = false;
            while records.len() < max_records {
                match fetched.next() {
                    Some(Ok(record)) => records.push(record),
                    Some(Err(error)) => self.pending_errors.add(error),
                    None => {
                        is_exhausted = true;
                        break;
                    }
                }
            }

            // The position can move without any record, past markers and aborted batches. If it has not moved, it keeps
            // its epoch.
            if state.offset() != Some(fetched.next_offset()) {
                state.position = Position::At { offset: fetched.next_offset(), epoch: fetched.leader_epoch() };
            }
            if is_exhausted {
                self.fetcher.ready.remove(index);
                self.fetcher.due = true;
            }
        }

        if !records.is_empty() {
            self.last_poll_size = records.len();
        }
    }

    /// Handles all pending events and starts the requests that are due.
    fn drive(&mut self, context: &mut Context<'_>) {
        loop {
            self.receive_events(context);
            while let Some(notice) = self.notices.pop_front() {
                self.handle_notice(notice);
            }
            // Check changed metadata for new pattern matches and partition counts, which may start a rebalance.
            self.watch_topics();
            self.maybe_auto_commit();
            // Repeat if a retry or the automatic commit became due meanwhile.
            if self.start_requests(context, self.auto_commit_time()) {
                return;
            }
        }
    }

    /// Like `drive`, for a position lookup. The application may still be processing its records, so this neither
    /// commits automatically nor changes the assignment.
    pub(super) fn drive_positions(&mut self, context: &mut Context<'_>) {
        loop {
            self.receive_events(context);
            let auto_commit_time = None;
            if self.start_requests(context, auto_commit_time) {
                return;
            }
        }
    }

    /// Handles received responses, events and metadata changes.
    fn receive_events(&mut self, context: &mut Context<'_>) {
        // The timer may have expired since the last iteration or poll. Retry the partitions that waited for it.
        self.fetcher.due |= self.timer.is_elapsed();
        while let Poll::Ready(Some((tag, outcome))) = self.responses.poll_recv(context) {
            let errors = self.fetcher.handle_response(tag, outcome, &mut self.states);
            for error in errors {
                self.pending_errors.add(error);
            }
            self.fetcher.due = true;
        }

        while let Poll::Ready(Some(event)) = self.events.poll_recv(context) {
            self.handle_event(event);
            self.fetcher.due = true;
        }
        // This channel also signals that the brokers have rejected the client's credentials.
        while let Poll::Ready(Some(())) = self.metadata_changed.poll_recv(context) {
            if let Some(error) = self.cluster.authentication_failure() {
                self.pending_errors.add(error.into());
            }
            self.fetcher.due = true;
        }
    }

    /// Starts lookups and fetches, and sets the timer to the next retry or to `latest`, whichever is earlier. Returns
    /// false if that time has already passed.
    fn start_requests(&mut self, context: &mut Context<'_>, latest: Option<Instant>) -> bool {
        // Read the clock first, so that a backoff that ends during these calls still sets the timer.
        let now = Instant::now();
        self.look_up();
        self.fetch();
        if self.fetcher.due {
            // The fetcher has reset a position, and nothing else would wake the consumer to look it up.
            self.look_up();
        }

        let retry = Fetcher::next_retry(&self.states, now);
        let next = [latest, retry].into_iter().flatten().min().unwrap_or(now + IDLE_SLEEP);
        // A timer that fires too early costs only a spare wakeup, so a later deadline does not reset it.
        if self.timer.deadline() > next || self.timer.is_elapsed() {
            self.timer.as_mut().reset(next);
        }
        let is_timer_pending = self.timer.as_mut().poll(context).is_pending();
        self.fetcher.due |= !is_timer_pending;
        is_timer_pending
    }

    /// Applies the result of a background task. A group notice is only queued, because only a poll may change the
    /// assignment.
    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Group(notice) => self.notices.push_back(notice),
            Event::Connected(node, outcome) => self.fetcher.connected(node, outcome, &mut self.states),
            Event::Failed(error) => self.pending_errors.add(error),
            Event::Committed(requested, outcome) => self.handle_committed_offsets(&requested, outcome),
            Event::Listed(requested, outcomes) => self.handle_listed_offsets(&requested, outcomes),
            Event::EpochEnds(validations, ends) => self.handle_epoch_ends(validations, ends),
            Event::AutoCommitted(offsets, outcome) => self.finish_auto_commit(&offsets, outcome),
        }
    }
}
