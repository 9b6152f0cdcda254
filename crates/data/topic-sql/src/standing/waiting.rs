//! Decides when a step may run: after its delay, the producers' backlog of an outage, and open transactions.
//!
//! A standing query runs once for each step, a period of time that ends at `end_ms`. A step is due when the schedule's
//! delay has passed after that end. `topics` has the topics that the query follows step by step.

use std::sync::Arc;
use std::time::Duration;

use super::{OUTAGE_MS, POLL, Standing};
use crate::error::Result;
use crate::table::Table;

/// A transaction that holds back a step for this long gets a warning.
const HELD_BACK_MS: i64 = 5_000;

/// The wait before the next look at such a transaction, until the warning.
const TRANSACTION_POLL: Duration = Duration::from_millis(100);

/// After an outage, producers may take this long to reconnect. It is librdkafka's `reconnect.backoff.max.ms`.
const RECONNECT_MS: i64 = 10_000;

/// After an outage, the query waits for its delay once more, but at most this long. So it runs after another query
/// whose rows it reads.
const MAX_REPEATED_DELAY_MS: i64 = 15_000;

/// Producers have given up older records. It is librdkafka's `message.timeout.ms`.
const BACKLOG_MS: i64 = 300_000;

impl Standing<'_> {
    /// Waits until the step is due, and then looks up the end offsets, unless they were looked up since it became due.
    pub(super) fn wait_for(&mut self, end_ms: i64) -> Result<()> {
        let session = self.session;
        let due_ms = end_ms + self.schedule.delay_ms;
        // Each sleep is short, because the clock may be set meanwhile.
        while let Ok(wait_ms @ 1..) = u64::try_from(due_ms - session.clock.now_ms()) {
            session.sleep(POLL.min(Duration::from_millis(wait_ms)))?;
        }

        let start_ms = session.clock.now_ms();
        for followed in self.topics.values_mut().filter(|followed| followed.seen_at_ms < due_ms) {
            let now_ms = session.clock.now_ms();
            followed.refresh(session)?;
            // The step waits only for the transactions that are open now, because a busy producer always has one.
            followed.awaited.clone_from(&followed.topic.held_back);
            followed.seen_at_ms = now_ms;
        }

        let now_ms = session.clock.now_ms();
        // A restart that comes late, or a slow lookup, shows that an outage has just ended. `wait_for_backlog` then
        // gives the producers time to deliver what they have buffered.
        let is_resuming = std::mem::take(&mut self.is_resuming);
        // `outage` has the warning of an outage, until a step has run again.
        let has_missed_step = is_resuming && (self.outage.is_some() || now_ms - due_ms >= OUTAGE_MS);
        if has_missed_step || now_ms - start_ms >= OUTAGE_MS {
            self.recovered_ms = Some(now_ms);
        }
        Ok(())
    }

    /// After an outage, the earliest time of which producers may still deliver records that the query has not seen.
    /// `None` once the offsets were looked up late enough for all of those to have arrived.
    pub(super) fn backlog_start_ms(&self) -> Option<i64> {
        let recovered_ms = self.recovered_ms?;
        let delivered_ms = recovered_ms + RECONNECT_MS + self.schedule.delay_ms.min(MAX_REPEATED_DELAY_MS);
        let is_early = self.topics.values().any(|followed| followed.seen_at_ms < delivered_ms);
        is_early.then_some(recovered_ms - BACKLOG_MS)
    }

    /// Returns false if the step can run. Otherwise it waits a moment. A query that is back before its topics' producers
    /// would report silence for the steps of an outage, and then all their records in one step.
    pub(super) fn wait_for_backlog(&mut self, end_ms: i64) -> Result<bool> {
        let times = self.times();
        let mut all_steps = self.topics.values().flat_map(|followed| followed.partitions.values());
        // `is_past` means that a later timestamp shows that the partition gets no more records for the step.
        let may_get_records = all_steps.any(|steps| !steps.is_past(end_ms, times));
        if !may_get_records || self.backlog_start_ms().is_none_or(|start_ms| end_ms < start_ms) {
            return Ok(false);
        }

        self.session.sleep(POLL)?;
        // This makes `wait_for` look up the offsets again.
        for followed in self.topics.values_mut() {
            followed.seen_at_ms = i64::MIN;
        }
        Ok(true)
    }

    /// Returns false if no open transaction in the query's `tables` holds back the step. Otherwise it waits a moment,
    /// looks up the offsets again, and returns true. Without the records of such a transaction, a join would miss them,
    /// and a query would take their period for one without records.
    pub(super) fn wait_for_transactions(&mut self, tables: &[Arc<Table>], end_ms: i64) -> Result<bool> {
        let session = self.session;
        let now_ms = session.clock.now_ms();
        let mut is_waiting = false;
        let mut is_long = false;
        for table in tables {
            let name = &table.name;
            let warning =
                format!("the query waits for an open transaction in {name}; `vltava transactions list` shows it");
            let Some(since_ms) = self.held_back_since_ms(table, end_ms) else {
                // This withdraws the warning, if it was reported. `warn_of_wait` reports it only once until then.
                session.resolve(warning)?;
                continue;
            };
            is_waiting = true;
            if now_ms - since_ms >= HELD_BACK_MS {
                is_long = true;
                session.warn_of_wait(warning)?;
            }
        }
        if !is_waiting {
            return Ok(false);
        }

        // `report` sends the caller the position from which the query would resume. Its window is `None` because no
        // step has run.
        if is_long {
            self.report(tables, None)?;
        }
        // Most transactions end soon, so the first polls are frequent. `POLL` is one second.
        session.sleep(if is_long { POLL } else { TRANSACTION_POLL })?;
        let times = self.times();
        for followed in self.topics.values_mut().filter(|followed| followed.is_held_back(end_ms, times)) {
            followed.refresh(session)?;
        }
        Ok(true)
    }

    /// Since when an open transaction keeps the step from running, or `None` if none in this table does.
    pub(super) fn held_back_since_ms(&self, table: &Table, end_ms: i64) -> Option<i64> {
        match self.topics.get(&table.name) {
            Some(followed) => followed.is_held_back(end_ms, self.times()).then_some(followed.seen_at_ms),
            // Only an `@latest` table, which has the last value of each key, is not among `topics`. It tracks its
            // transactions itself.
            None => table.held_back_since_ms(),
        }
    }
}
