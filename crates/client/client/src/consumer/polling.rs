//! Polling: what has happened is worked on, what is to be done is started, and records are handed out.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::error::ConsumerError;
use super::fetcher::Fetcher;
use super::position::Position;
use super::records::{ConsumerRecord, ConsumerRecords};
use super::stream::RecordStream;
use super::{Consumer, Event, LONG, Subscribed};

impl Consumer {
    /// The next records, at most `max.poll.records`; none where there are none within this time. May be given up at any moment
    /// without losing anything.
    pub async fn poll(&mut self, timeout: Duration) -> Result<ConsumerRecords, ConsumerError> {
        let _polling = self.group.as_ref().map(|group| group.shared.polls());
        let most = self.config.max_poll_records;
        self.handed_out = usize::MAX;
        let mut records = Vec::new();
        let polled = std::future::poll_fn(|context| self.poll_records(context, most, &mut records));
        // When the time is over there are none.
        tokio::time::timeout(timeout, polled).await.unwrap_or(Ok(()))?;
        Ok(ConsumerRecords(records))
    }

    /// The records one by one, for as long as the stream is polled. A record counts as read when the next one is asked for.
    pub fn stream(&mut self) -> RecordStream<'_> {
        RecordStream::new(self)
    }

    /// Puts the next records, at most so many, into an empty vector.
    pub(super) fn poll_records(
        &mut self,
        context: &mut Context<'_>,
        most: usize,
        records: &mut Vec<ConsumerRecord>,
    ) -> Poll<Result<(), ConsumerError>> {
        if matches!(self.subscribed, Subscribed::Nothing) {
            let text = "the consumer has no subscription or assignment: subscribe to topics or assign partitions first";
            return Poll::Ready(Err(ConsumerError::WrongUse(text.to_owned())));
        }
        // One by one, what is at hand is given out without looking at everything else each time. A group must not wait for that.
        let nothing_new = self.events.is_empty() && self.notices.is_empty();
        if nothing_new && self.handed_out < self.config.max_poll_records {
            self.collect(most, records);
            if !records.is_empty() {
                self.handed_out += records.len();
                return Poll::Ready(Ok(()));
            }
        }
        self.drive(context);
        if let Some(error) = self.next_error().or_else(|| self.failed.clone()) {
            return Poll::Ready(Err(error));
        }
        self.collect(most, records);
        if records.is_empty() {
            if self.fetcher.due {
                // What came held nothing for the program, such as the marker of a transaction: what follows must be asked for.
                self.fetch();
                context.waker().wake_by_ref();
            }
            return self.next_error().map_or(Poll::Pending, |error| Poll::Ready(Err(error)));
        }
        self.handed_out = records.len();
        // What has been emptied is asked for now, so that more is on its way while the program works.
        self.fetch();
        Poll::Ready(Ok(()))
    }

    /// What the program has to know next of what went wrong.
    pub(super) fn next_error(&mut self) -> Option<ConsumerError> {
        self.untold.take(|partition| self.readings.contains_key(partition))
    }

    /// Takes records that have arrived.
    fn collect(&mut self, most: usize, records: &mut Vec<ConsumerRecord>) {
        if !self.fetcher.ready.is_empty() {
            // One poll brings about as many as the one before.
            records.reserve(self.usual.min(most));
        }
        let mut place = 0;
        while records.len() < most {
            let Some(fetched) = self.fetcher.ready.get_mut(place) else { break };
            let reading = self.readings.get_mut(&fetched.partition);
            let Some(reading) = reading.filter(|reading| reading.offset() == Some(fetched.next_offset())) else {
                // Given up, or sought elsewhere, since it was asked for.
                self.fetcher.ready.remove(place);
                self.fetcher.due = true;
                continue;
            };
            if reading.paused || self.phase.gives_up(&fetched.partition) {
                place += 1;
                continue;
            }
            let mut ended = false;
            while records.len() < most {
                match fetched.next() {
                    Some(Ok(record)) => records.push(record),
                    Some(Err(error)) => self.untold.add(error),
                    None => {
                        ended = true;
                        break;
                    }
                }
            }
            if reading.offset() != Some(fetched.next_offset()) {
                reading.position = Position::At { offset: fetched.next_offset(), epoch: fetched.leader_epoch() };
            }
            if ended {
                self.fetcher.ready.remove(place);
                self.fetcher.due = true;
            }
        }
        if !records.is_empty() {
            self.usual = records.len();
        }
    }

    /// Works on everything that has happened, and starts what is to be done.
    fn drive(&mut self, context: &mut Context<'_>) {
        loop {
            self.hear(context);
            while let Some(notice) = self.notices.pop_front() {
                self.noticed(notice);
            }
            self.watch_topics();
            self.commit_by_itself();
            if self.go_on(context, self.auto_commit_time()) {
                return;
            }
        }
    }

    /// The same for somebody who only wants to know a position. The program may still be at work on the records that it has: nothing
    /// is committed by itself, and the assignment changes with the next poll.
    pub(super) fn drive_positions(&mut self, context: &mut Context<'_>) {
        loop {
            self.hear(context);
            if self.go_on(context, None) {
                return;
            }
        }
    }

    /// Takes in what has come.
    fn hear(&mut self, context: &mut Context<'_>) {
        // It may have run out since the last turn, or between two polls: whoever waited for it is asked again.
        self.fetcher.due |= self.timer.is_elapsed();
        while let Poll::Ready(Some((tag, outcome))) = self.answers.poll_recv(context) {
            let errors = self.fetcher.answered(tag, outcome, &mut self.readings);
            errors.into_iter().for_each(|error| self.untold.add(error));
            self.fetcher.due = true;
        }
        while let Poll::Ready(Some(event)) = self.events.poll_recv(context) {
            self.happened(event);
            self.fetcher.due = true;
        }
        while let Poll::Ready(Some(())) = self.news.poll_recv(context) {
            if let Some(error) = self.cluster.rejected_login() {
                self.untold.add(error.into());
            }
            self.fetcher.due = true;
        }
    }

    /// Asks for positions and records, and sleeps until something is due, at this time at the latest. `false` where that is now.
    fn go_on(&mut self, context: &mut Context<'_>, latest: Option<Instant>) -> bool {
        // Before it is looked at what may be asked again: what may a moment later is not forgotten.
        let now = Instant::now();
        self.look_up();
        self.fetch();
        if self.fetcher.due {
            // The fetcher has reset a position, and nothing else would wake the consumer to look it up.
            self.look_up();
        }
        let retry = Fetcher::next_retry(&self.readings, now);
        let next = [latest, retry].into_iter().flatten().min().unwrap_or(now + LONG);
        if self.timer.deadline() > next || self.timer.is_elapsed() {
            self.timer.as_mut().reset(next);
        }
        let sleeps = self.timer.as_mut().poll(context).is_pending();
        self.fetcher.due |= !sleeps;
        sleeps
    }

    pub(super) fn happened(&mut self, event: Event) {
        match event {
            Event::Group(notice) => self.notices.push_back(notice),
            Event::Connected(node, outcome) => self.fetcher.connected(node, outcome, &mut self.readings),
            Event::Failed(error) => self.untold.add(error),
            Event::Committed(asked, outcome) => self.take_committed(&asked, outcome),
            Event::Listed(asked, outcomes) => self.take_listed(&asked, outcomes),
            Event::EpochEnds(doubts, ends) => self.take_epoch_ends(doubts, ends),
            Event::AutoCommitted(offsets, outcome) => self.committed_by_itself(&offsets, outcome),
        }
    }
}
